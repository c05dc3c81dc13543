//! Encodes requests as calls of Redis scripts, for `compare`.
//!
//! Invariant: Redis gets the same order id, pin, IP address and promotion as qiang would, as far as
//! its script takes them.
//!
//! Grabs are pipelined in groups, called rounds. If Redis has replicas, each round ends with a
//! `WAIT` command. The codec reports it if too few replicas acknowledge the round.
//! A batch of reserves or settles is one pipeline, or one call of a batch script. It has no result
//! before its `WAIT` has one.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use super::resp::{RespReply, push_bulk, push_header, push_key, push_stock_read, push_written};
use super::{BadResponse, Codec, ResponseCode, ResponseStatus};
use crate::ids::{RunId, push_ip, push_number, push_pin};
use crate::workload::{LoadStep, OrderRange, PAYMENT_MS, Workload};

/// The rate limit, per-pin limit and per-IP limit. As in qiang's promotions, they are so high that
/// the checks run but never fail.
const ATTEMPTS: &[u8] = b"1099511627776";
const PIN_LIMIT: &[u8] = b"1000";
const IP_LIMIT: &[u8] = b"1000000000";

/// The timeout of `WAIT`, in milliseconds.
const WAIT_MS: &[u8] = b"5000";

/// The Lua script that decides a grab.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RedisScript {
    /// `q.lua`, which uses four hashes.
    Full,
    /// `q_min.lua`, which uses one hash and the fewest calls.
    Minimal,
    /// `hold.lua`, which checks only the order id, the pin and the stock, and sets a deadline.
    Hold,
    /// `hold_batch.lua`, which is `hold.lua` for a whole batch of one promotion.
    HoldBatch,
}

impl RedisScript {
    /// Whether the script keeps the deadlines of unpaid orders, as a purchase needs.
    pub fn has_deadlines(self) -> bool {
        matches!(self, Self::Hold | Self::HoldBatch)
    }
}

/// The SHA-1 digests of the scripts that a server has loaded.
#[derive(Debug, Clone)]
pub struct LoadedScripts {
    /// Which script decides a grab.
    pub script: RedisScript,
    /// The digest of that script.
    pub grab: String,
    /// The digest of the script that confirms an order. Empty if there is none.
    pub confirm: String,
}

/// The constant start of a script call, and the suffixes of the keys that follow it.
#[derive(Debug)]
struct ScriptCall {
    start: Vec<u8>,
    keys: &'static [u8],
    /// The number of arguments that every call has.
    arguments: usize,
}

impl ScriptCall {
    fn new(sha: &str, keys: &'static [u8], arguments: usize) -> Self {
        let mut start = Vec::new();
        push_bulk(b"EVALSHA", &mut start);
        push_bulk(sha.as_bytes(), &mut start);
        push_bulk(keys.len().to_string().as_bytes(), &mut start);
        Self { start, keys, arguments }
    }

    /// Appends the call up to its first argument.
    fn push(&self, run: RunId, promotion: u32, out: &mut Vec<u8>) {
        self.push_with(0, run, promotion, out);
    }

    /// The same, for a call with `further` arguments beyond those of every call.
    fn push_with(&self, further: usize, run: RunId, promotion: u32, out: &mut Vec<u8>) {
        push_header(3 + self.keys.len() + self.arguments + further, out);
        out.extend_from_slice(&self.start);
        for suffix in self.keys {
            push_written(out, |out| push_key(run, promotion, *suffix, out));
        }
    }
}

/// The encoder and decoder of one connection that calls scripts.
#[derive(Debug)]
pub struct ScriptCodec {
    run: RunId,
    workload: Arc<Workload>,
    script: RedisScript,
    grab: ScriptCall,
    confirm: ScriptCall,
    /// The encoded limits, which are arguments of every grab.
    limits: Vec<u8>,
    /// The number of replicas that must acknowledge each round of pipelined grabs.
    replicas: Option<u64>,
    /// Grabs per round, which equals the pipeline depth.
    round: usize,
    /// The numbers of grabs sent and replies received in the current round.
    sent: usize,
    received: usize,
    /// The cached Unix time, for the scripts that take a time.
    seconds: u64,
    /// Commands left until the cached time is refreshed.
    commands_until_refresh: u32,
}

impl ScriptCodec {
    /// Creates a codec that calls the loaded scripts.
    pub fn new(
        run: RunId,
        workload: Arc<Workload>,
        scripts: &LoadedScripts,
        replicas: Option<u64>,
        round: usize,
    ) -> Self {
        let (keys, arguments, values): (&[u8], _, &[&[u8]]) = match scripts.script {
            RedisScript::Full => (b"SPIR", 7, &[ATTEMPTS, PIN_LIMIT, IP_LIMIT]),
            RedisScript::Minimal => (b"S", 8, &[ATTEMPTS, PIN_LIMIT, IP_LIMIT]),
            RedisScript::Hold => (b"SPRD", 5, &[PIN_LIMIT]),
            RedisScript::HoldBatch => (b"SPRD", 2, &[PIN_LIMIT]),
        };
        let confirm_arguments = usize::from(scripts.script == RedisScript::Hold);

        let mut limits = Vec::new();
        for value in values {
            push_bulk(value, &mut limits);
        }

        Self {
            run,
            workload,
            script: scripts.script,
            grab: ScriptCall::new(&scripts.grab, keys, arguments),
            confirm: ScriptCall::new(&scripts.confirm, b"RD", confirm_arguments),
            limits,
            replicas,
            round,
            sent: 0,
            received: 0,
            seconds: 0,
            commands_until_refresh: 0,
        }
    }

    fn push_grab(&mut self, order: u64, out: &mut Vec<u8>) {
        let item = self.workload.items(order)[0];
        let is_minimal = self.script == RedisScript::Minimal;
        // `q_min.lua` keeps everything in one hash, so its field names have prefixes.
        let prefix = |name: &[u8; 2], out: &mut Vec<u8>| {
            if is_minimal {
                out.extend_from_slice(name);
            }
        };

        self.grab.push(self.run, item.promotion, out);
        push_written(out, |out| {
            prefix(b"r:", out);
            self.run.push_order(order, out);
        });
        push_written(out, |out| {
            prefix(b"p:", out);
            push_pin(order, out);
        });
        if matches!(self.script, RedisScript::Full | RedisScript::Minimal) {
            push_written(out, |out| {
                prefix(b"i:", out);
                push_ip(self.workload.ip(order), out);
            });
        }

        push_written(out, |out| push_number(u64::from(item.quantity), out));
        out.extend_from_slice(&self.limits);
        if is_minimal {
            push_written(out, |out| push_number(self.now(), out));
        } else if self.script == RedisScript::Hold {
            push_written(out, |out| push_number(self.now() + PAYMENT_MS / 1000, out));
        }
    }

    /// Appends one call of `hold_batch.lua`. All orders must be for the same promotion.
    fn push_hold_batch(&mut self, orders: OrderRange, out: &mut Vec<u8>) {
        let promotion = self.workload.items(orders.first)[0].promotion;
        self.grab.push_with(3 * orders.count as usize, self.run, promotion, out);
        out.extend_from_slice(&self.limits);
        push_written(out, |out| push_number(self.now() + PAYMENT_MS / 1000, out));

        self.push_order_ids(orders, out);
        for order in orders.numbers() {
            push_written(out, |out| push_pin(order, out));
        }
        for order in orders.numbers() {
            let quantity = self.workload.items(order)[0].quantity;
            push_written(out, |out| push_number(u64::from(quantity), out));
        }
    }

    fn push_order_ids(&self, orders: OrderRange, out: &mut Vec<u8>) {
        for order in orders.numbers() {
            push_written(out, |out| self.run.push_order(order, out));
        }
    }

    /// Decodes the scripts' replies to `step`. Returns their length, or `None` if they are
    /// incomplete.
    fn decode_replies(
        &self,
        step: &LoadStep,
        input: &[u8],
        responses: &mut Vec<ResponseStatus>,
    ) -> Result<Option<usize>, BadResponse> {
        let unfit =
            |reply: RespReply<'_>| BadResponse(format!("{reply:?} is no reply to {step:?}"));
        let count = step.responses();
        let mut end = 0;

        if self.script == RedisScript::HoldBatch {
            match RespReply::parse(input)? {
                None => return Ok(None),
                Some((RespReply::Array(results), length))
                    if usize::try_from(results) == Ok(count) =>
                {
                    end = length;
                }
                // The whole batch has failed.
                Some((RespReply::Error(message), length)) => {
                    let failure = ResponseStatus::of_redis_error(message);
                    responses.extend(std::iter::repeat_n(failure, count));
                    return Ok(Some(length));
                }
                Some((reply, _)) => return Err(unfit(reply)),
            }
        }

        for _ in 0..count {
            let Some((reply, length)) = RespReply::parse(&input[end..])? else {
                return Ok(None);
            };
            responses.push(status_of(step, reply).ok_or_else(|| unfit(reply))?);
            end += length;
        }
        Ok(Some(end))
    }

    fn now(&mut self) -> u64 {
        if self.commands_until_refresh == 0 {
            self.seconds =
                SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
            self.commands_until_refresh = 256;
        }

        self.commands_until_refresh -= 1;
        self.seconds
    }
}

impl Codec for ScriptCodec {
    fn encode(&mut self, step: &LoadStep, out: &mut Vec<u8>) {
        let run = self.run;
        let takes_batches = self.script == RedisScript::HoldBatch;

        match *step {
            LoadStep::Reserve { orders } if takes_batches => self.push_hold_batch(orders, out),
            LoadStep::Settle { orders, .. } if takes_batches => {
                let promotion = self.workload.items(orders.first)[0].promotion;
                self.confirm.push_with(orders.count as usize, run, promotion, out);
                self.push_order_ids(orders, out);
            }
            // The grabs of a preload are for different promotions, so each is a batch of its own.
            LoadStep::Grab { order } if takes_batches => {
                let orders = OrderRange { first: order, count: 1, stride: 1 };
                self.push_hold_batch(orders, out);
            }

            LoadStep::Grab { order } | LoadStep::Repeat { order } => self.push_grab(order, out),
            LoadStep::Reserve { orders } => {
                for order in orders.numbers() {
                    self.push_grab(order, out);
                }
            }
            LoadStep::Settle { orders, .. } => {
                for order in orders.numbers() {
                    self.confirm.push(run, self.workload.items(order)[0].promotion, out);
                    push_written(out, |out| run.push_order(order, out));
                }
            }

            LoadStep::ReadPromotion { promotion } => push_stock_read(run, promotion, out),
            LoadStep::Batch { .. }
            | LoadStep::Confirm { .. }
            | LoadStep::Cancel { .. }
            | LoadStep::ReadOrder { .. } => unreachable!("no row sends {step:?} to a script"),
        }

        if let Some(replicas) = self.replicas {
            self.sent = (self.sent + 1) % self.round;
            if self.sent == 0 {
                out.extend_from_slice(b"*3\r\n$4\r\nWAIT\r\n");
                push_written(out, |out| push_number(replicas, out));
                push_bulk(WAIT_MS, out);
            }
        }
    }

    fn decode(
        &mut self,
        step: &LoadStep,
        input: &[u8],
        responses: &mut Vec<ResponseStatus>,
    ) -> Result<Option<usize>, BadResponse> {
        let first = responses.len();
        let Some(mut end) = self.decode_replies(step, input, responses)? else {
            responses.truncate(first);
            return Ok(None);
        };

        if let Some(wanted) = self.replicas {
            if self.received + 1 == self.round {
                let Some((wait_reply, length)) = RespReply::parse(&input[end..])? else {
                    responses.truncate(first);
                    return Ok(None);
                };
                end += length;

                let wanted = wanted.cast_signed();
                let is_replicated =
                    matches!(wait_reply, RespReply::Integer(count) if count >= wanted);
                for response in &mut responses[first..] {
                    if response.is_success() && !is_replicated {
                        *response = ResponseStatus::new(504, ResponseCode::NOT_REPLICATED);
                    }
                }
            }
            self.received = (self.received + 1) % self.round;
        }
        Ok(Some(end))
    }
}

/// The meaning of a reply, as the scripts' headers define it. `None` if it does not fit the step.
fn status_of(step: &LoadStep, reply: RespReply<'_>) -> Option<ResponseStatus> {
    let refused = |status, code: &[u8]| ResponseStatus::new(status, ResponseCode::of(code));
    Some(match (step, reply) {
        (_, RespReply::Error(message)) => ResponseStatus::of_redis_error(message),
        (
            LoadStep::Grab { .. } | LoadStep::Repeat { .. } | LoadStep::Reserve { .. },
            RespReply::Integer(1),
        ) => ResponseStatus::new(200, ResponseCode::GRANTED),
        (LoadStep::Settle { .. }, RespReply::Integer(1))
        | (LoadStep::ReadPromotion { .. }, RespReply::Bulk(_)) => {
            ResponseStatus::new(200, ResponseCode::OK)
        }
        (_, RespReply::Integer(-1)) => refused(429, b"rate_limited"),
        (_, RespReply::Integer(-2)) => refused(409, b"pin_limit"),
        (_, RespReply::Integer(-3)) => refused(409, b"ip_limit"),
        (_, RespReply::Integer(-4)) => ResponseStatus::new(409, ResponseCode::SOLD_OUT),
        (_, RespReply::Integer(-5)) | (LoadStep::ReadPromotion { .. }, RespReply::Nil) => {
            refused(404, b"promotion_not_found")
        }
        (_, RespReply::Integer(-6)) => refused(422, b"order_mismatch"),
        (_, RespReply::Integer(-7)) => refused(409, b"order_returned"),
        (_, RespReply::Integer(-8)) => refused(400, b"invalid_request"),
        (_, RespReply::Integer(-9)) => refused(404, b"order_not_found"),
        _ => return None,
    })
}

#[cfg(test)]
mod tests;
