//! Encodes grabs as Redis script calls, for `compare`.
//!
//! Invariant: Redis gets the same order id, pin, IP address and promotion as qiang would.
//!
//! Grabs are pipelined in groups, called rounds. If Redis has replicas, each round ends with a
//! `WAIT` command. The codec reports it if too few replicas acknowledge the round.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use super::{BadResponse, Codec, ResponseCode, ResponseStatus};
use crate::ids::{RunId, push_number, push_pin};
use crate::workload::{LoadStep, Workload};

/// The rate limit, per-pin limit and per-IP limit. As in qiang's promotions, they are so high that
/// the checks run but never fail.
const ATTEMPTS: u64 = 1 << 40;
const PIN_LIMIT: u64 = 1_000;
const IP_LIMIT: u64 = 1_000_000_000;

/// The timeout of `WAIT`, in milliseconds.
const WAIT_MS: u64 = 5_000;

/// The Lua script that decides a grab.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RedisScript {
    /// `q.lua`, which uses four hashes.
    Full,
    /// `q_min.lua`, which uses one hash and the fewest calls.
    Minimal,
}

/// The RESP encoder and decoder of one connection.
#[derive(Debug)]
pub struct RespCodec {
    run: RunId,
    workload: Arc<Workload>,
    script: RedisScript,
    sha: String,
    /// The number of replicas that must acknowledge each round of pipelined grabs.
    replicas: Option<u64>,
    /// Grabs per round, which equals the pipeline depth.
    round: usize,
    /// The numbers of grabs sent and replies received in the current round.
    sent: usize,
    received: usize,
    /// Buffer for the command argument that is being built.
    part: Vec<u8>,
    /// The cached Unix time, which `q_min.lua` takes as an argument.
    seconds: u64,
    /// Commands left until the cached time is refreshed.
    commands_until_refresh: u32,
}

impl RespCodec {
    /// Creates a codec that calls the loaded script `sha`.
    pub fn new(
        run: RunId,
        workload: Arc<Workload>,
        script: RedisScript,
        sha: &str,
        replicas: Option<u64>,
        round: usize,
    ) -> Self {
        Self {
            run,
            workload,
            script,
            sha: sha.to_owned(),
            replicas,
            round,
            sent: 0,
            received: 0,
            part: Vec::new(),
            seconds: 0,
            commands_until_refresh: 0,
        }
    }

    /// The Redis keys of a promotion, as documented in the scripts' header comments.
    pub fn keys(run: &RunId, script: RedisScript, promotion: u32) -> Vec<String> {
        let ends: &[&str] = match script {
            RedisScript::Full => &["S", "P", "I", "R"],
            RedisScript::Minimal => &["S"],
        };
        let key = |end| format!("C_{{{}}}_{end}", run.promotion(promotion));
        ends.iter().map(key).collect()
    }

    fn push_part(&mut self, out: &mut Vec<u8>) {
        push_bulk(&self.part, out);
        self.part.clear();
    }

    fn push_text(&mut self, prefix: &[u8], write: impl FnOnce(&mut Vec<u8>), out: &mut Vec<u8>) {
        self.part.extend_from_slice(prefix);
        write(&mut self.part);
        self.push_part(out);
    }

    fn push_keys(&mut self, promotion: u32, out: &mut Vec<u8>) {
        let ends: &[u8] = match self.script {
            RedisScript::Full => b"SPIR",
            RedisScript::Minimal => b"S",
        };
        let run = self.run;
        for end in ends {
            self.part.extend_from_slice(b"C_{");
            run.push_promotion(promotion, &mut self.part);
            self.part.extend_from_slice(b"}_");
            self.part.push(*end);
            self.push_part(out);
        }
    }

    fn now(&mut self) -> u64 {
        if self.commands_until_refresh == 0 {
            let since = SystemTime::now().duration_since(UNIX_EPOCH);
            self.seconds = since.map_or(0, |since| since.as_secs());
            self.commands_until_refresh = 256;
        }
        self.commands_until_refresh -= 1;
        self.seconds
    }
}

fn push_bulk(part: &[u8], out: &mut Vec<u8>) {
    out.push(b'$');
    push_number(part.len() as u64, out);
    out.extend_from_slice(b"\r\n");
    out.extend_from_slice(part);
    out.extend_from_slice(b"\r\n");
}

/// Encodes a complete Redis command.
pub(crate) fn command(parts: &[&[u8]]) -> Vec<u8> {
    let mut out = Vec::new();
    out.push(b'*');
    push_number(parts.len() as u64, &mut out);
    out.extend_from_slice(b"\r\n");
    for part in parts {
        push_bulk(part, &mut out);
    }
    out
}

impl Codec for RespCodec {
    fn encode(&mut self, step: &LoadStep, out: &mut Vec<u8>) {
        let LoadStep::Grab { order } = *step else {
            unreachable!("compare sends only single grabs to Redis");
        };
        let item = self.workload.items(order)[0];
        let is_full = self.script == RedisScript::Full;
        let (keys, arguments) = if is_full { (4, 7) } else { (1, 8) };
        out.push(b'*');
        push_number(3 + keys + arguments, out);
        out.extend_from_slice(b"\r\n");
        push_bulk(b"EVALSHA", out);
        push_bulk(self.sha.as_bytes(), out);
        push_bulk(if is_full { b"4" } else { b"1" }, out);
        self.push_keys(item.promotion, out);
        let prefix = |name: &'static [u8]| if is_full { &b""[..] } else { name };
        let run = self.run;
        self.push_text(prefix(b"r:"), |part| run.push_order(order, part), out);
        self.push_text(prefix(b"p:"), |part| push_pin(order, part), out);
        let ip = self.workload.ip(order);
        let push_ip = |part: &mut Vec<u8>| {
            part.extend_from_slice(b"10");
            for byte in ip {
                part.push(b'.');
                push_number(u64::from(byte), part);
            }
        };
        self.push_text(prefix(b"i:"), push_ip, out);
        for number in [u64::from(item.quantity), ATTEMPTS, PIN_LIMIT, IP_LIMIT] {
            self.push_text(b"", |part| push_number(number, part), out);
        }
        if !is_full {
            let now = self.now();
            self.push_text(b"", |part| push_number(now, part), out);
        }
        self.sent = (self.sent + 1) % self.round;
        if let Some(replicas) = self.replicas
            && self.sent == 0
        {
            out.extend_from_slice(b"*3\r\n$4\r\nWAIT\r\n");
            self.push_text(b"", |part| push_number(replicas, part), out);
            self.push_text(b"", |part| push_number(WAIT_MS, part), out);
        }
    }

    fn decode(
        &mut self,
        _: &LoadStep,
        input: &[u8],
        responses: &mut Vec<ResponseStatus>,
    ) -> Result<Option<usize>, BadResponse> {
        let Some((grabbed, mut end)) = reply(input)? else {
            return Ok(None);
        };
        let mut response = status_of_reply(grabbed);
        if let Some(wanted) = self.replicas
            && self.received + 1 == self.round
        {
            let Some((have, length)) = reply(&input[end..])? else {
                return Ok(None);
            };
            end += length;
            if response.is_success() && have.is_none_or(|have| have < wanted.cast_signed()) {
                response = ResponseStatus {
                    status: 504,
                    code: ResponseCode::NOT_REPLICATED,
                };
            }
        }
        self.received = (self.received + 1) % self.round;
        responses.push(response);
        Ok(Some(end))
    }
}

/// Parses the reply at the start of `input`. Returns its integer (`None` for an error reply) and
/// its length, or `None` if it is incomplete.
fn reply(input: &[u8]) -> Result<Option<(Option<i64>, usize)>, BadResponse> {
    let Some(end) = memchr::memchr(b'\n', input) else {
        return Ok(None);
    };
    let line = String::from_utf8_lossy(&input[..end]);
    let line = line.trim_end();
    match (line.chars().next(), line.get(1..)) {
        (Some(':'), Some(digits)) => match digits.parse() {
            Ok(number) => Ok(Some((Some(number), end + 1))),
            Err(_) => Err(BadResponse(format!(
                "invalid integer in a Redis reply: {line}"
            ))),
        },
        (Some('-'), _) => Ok(Some((None, end + 1))),
        _ => Err(BadResponse(format!("unsupported Redis reply: {line}"))),
    }
}

fn status_of_reply(grabbed: Option<i64>) -> ResponseStatus {
    let (status, code) = match grabbed {
        Some(1) => (200, ResponseCode::GRANTED),
        Some(-1) => (429, ResponseCode::of(b"rate_limited")),
        Some(-2) => (409, ResponseCode::of(b"pin_limit")),
        Some(-3) => (409, ResponseCode::of(b"ip_limit")),
        Some(-4) => (409, ResponseCode::SOLD_OUT),
        Some(-5) => (404, ResponseCode::of(b"promotion_not_found")),
        Some(-6) => (422, ResponseCode::of(b"order_mismatch")),
        Some(_) => (400, ResponseCode::OTHER),
        None => (500, ResponseCode::REDIS_ERROR),
    };
    ResponseStatus { status, code }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::WorkloadKind;

    fn resp(script: RedisScript, replicas: Option<u64>) -> RespCodec {
        let workload = Arc::new(Workload::new(WorkloadKind::Hot, 1));
        RespCodec::new(RunId::now(), workload, script, "abc", replicas, 1)
    }

    fn parts(bytes: &[u8]) -> Vec<String> {
        let text = std::str::from_utf8(bytes).unwrap();
        let parts = text
            .split("\r\n")
            .filter(|part| !part.is_empty() && !part.starts_with('$') && !part.starts_with('*'));
        parts.map(str::to_owned).collect()
    }

    #[test]
    fn a_call_has_the_keys_and_arguments_of_its_script() {
        let mut out = Vec::new();
        resp(RedisScript::Full, None).encode(&LoadStep::Grab { order: 9 }, &mut out);
        let is_full = parts(&out);
        assert!(out.starts_with(b"*14\r\n"));
        assert_eq!(
            (is_full.len(), &is_full[2][..], &is_full[8][..]),
            (14, "4", "b9")
        );
        out.clear();
        resp(RedisScript::Minimal, None).encode(&LoadStep::Grab { order: 9 }, &mut out);
        let minimal = parts(&out);
        assert!(out.starts_with(b"*12\r\n"));
        assert_eq!((minimal.len(), &minimal[5][..]), (12, "p:b9"));
    }

    #[test]
    fn a_replicated_grab_needs_its_replicas() {
        let mut resp = resp(RedisScript::Minimal, Some(2));
        let mut read = |input: &[u8]| {
            let mut responses = Vec::new();
            let end = resp.decode(&LoadStep::Grab { order: 0 }, input, &mut responses);
            (
                end,
                responses.first().map(|response| response.code.as_str()),
            )
        };
        assert_eq!(read(b":1\r\n:2\r\n"), (Ok(Some(8)), Some("granted")));
        assert_eq!(read(b":1\r\n:1\r\n"), (Ok(Some(8)), Some("not_replicated")));
        assert_eq!(read(b":-4\r\n:0\r\n"), (Ok(Some(9)), Some("sold_out")));
        assert_eq!(read(b":1\r\n"), (Ok(None), None));
        let error = read(b"-NOSCRIPT no\r\n:0\r\n");
        assert_eq!(error, (Ok(Some(18)), Some("redis_error")));
    }

    #[test]
    fn a_round_of_grabs_waits_once_for_its_replicas() {
        let mut resp = resp(RedisScript::Minimal, Some(2));
        resp.round = 2;
        let step = LoadStep::Grab { order: 0 };
        let mut waits = || {
            let mut out = Vec::new();
            resp.encode(&step, &mut out);
            parts(&out).contains(&"WAIT".to_owned())
        };
        assert_eq!(
            [waits(), waits(), waits(), waits()],
            [false, true, false, true]
        );
        let mut read = |input: &[u8]| {
            let mut responses = Vec::new();
            let end = resp.decode(&step, input, &mut responses);
            (
                end,
                responses.first().map(|response| response.code.as_str()),
            )
        };
        assert_eq!(read(b":1\r\n:1\r\n"), (Ok(Some(4)), Some("granted")));
        assert_eq!(read(b":1\r\n"), (Ok(None), None));
        assert_eq!(read(b":1\r\n:1\r\n"), (Ok(Some(8)), Some("not_replicated")));
    }
}
