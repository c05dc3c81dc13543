//! Encodes requests as qiang's own Redis commands (`GRAB`, `GRAB.CONFIRM` and so on), and decodes
//! their replies.
//!
//! Invariant: a command carries the same arguments as the HTTP request for the same step.

use std::sync::Arc;

use super::body::BodyReader;
use super::resp::{RespReply, push_bulk, push_header, push_stock_read, push_written};
use super::{BadResponse, Codec, ResponseCode, ResponseStatus};
use crate::ids::{RunId, push_ip, push_number, push_pin};
use crate::workload::{LoadStep, Workload};

/// The encoder and decoder of one connection to qiang's Redis port.
#[derive(Debug)]
pub struct CommandCodec {
    run: RunId,
    workload: Arc<Workload>,
    bodies: BodyReader,
}

impl CommandCodec {
    /// Creates a codec. The workload must not send batches, which only HTTP has.
    pub fn new(run: RunId, workload: Arc<Workload>) -> Self {
        let bodies = BodyReader::new(run);
        Self { run, workload, bodies }
    }
}

impl Codec for CommandCodec {
    fn encode(&mut self, step: &LoadStep, out: &mut Vec<u8>) {
        let run = self.run;
        let begin = |name: &[u8], order: u64, further: usize, out: &mut Vec<u8>| {
            push_header(2 + further, out);
            push_bulk(name, out);
            push_written(out, |out| run.push_order(order, out));
        };
        let push_promotion = |promotion, out: &mut Vec<u8>| {
            push_written(out, |out| run.push_promotion(promotion, out));
        };

        match *step {
            LoadStep::Grab { order } | LoadStep::Repeat { order } => {
                let items = self.workload.items(order);
                begin(b"GRAB", order, 3 + 2 * items.len(), out);
                push_written(out, |out| push_pin(order, out));
                push_written(out, |out| push_ip(self.workload.ip(order), out));
                push_bulk(b"app", out);
                for item in items {
                    push_promotion(item.promotion, out);
                    push_written(out, |out| push_number(u64::from(item.quantity), out));
                }
            }

            LoadStep::Confirm { order, promotion } => {
                begin(b"GRAB.CONFIRM", order, 1, out);
                push_promotion(promotion, out);
            }

            LoadStep::Cancel { order, item, ahead } => {
                begin(b"GRAB.CANCEL", order, if ahead { 3 } else { 1 }, out);
                push_bulk(b"user", out);
                if ahead {
                    push_bulk(b"OF", out);
                    push_promotion(item.promotion, out);
                }
            }

            LoadStep::ReadOrder { order, promotion } => {
                begin(b"GRAB.ORDER", order, 1, out);
                push_promotion(promotion, out);
            }

            LoadStep::ReadPromotion { promotion } => push_stock_read(run, promotion, out),
            LoadStep::Batch { .. } | LoadStep::Reserve { .. } | LoadStep::Settle { .. } => {
                unreachable!("the command line refuses batches with --redis")
            }
        }
    }

    fn decode(
        &mut self,
        step: &LoadStep,
        input: &[u8],
        responses: &mut Vec<ResponseStatus>,
    ) -> Result<Option<usize>, BadResponse> {
        let Some((reply, end)) = RespReply::parse(input)? else {
            return Ok(None);
        };

        responses.push(match (step, reply) {
            (_, RespReply::Error(message)) => ResponseStatus::of_redis_error(message),
            (LoadStep::ReadPromotion { .. }, RespReply::Bulk(_)) => {
                ResponseStatus::new(200, ResponseCode::OK)
            }
            (LoadStep::ReadPromotion { .. }, RespReply::Nil) => {
                ResponseStatus::new(404, ResponseCode::of(b"promotion_not_found"))
            }
            (_, RespReply::Bulk(body)) => self.bodies.read(step, body)?,
            _ => return Err(BadResponse(format!("{reply:?} is no reply to {step:?}"))),
        });
        Ok(Some(end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::OrderState;
    use crate::workload::WorkloadKind;

    const CONFIRM: LoadStep = LoadStep::Confirm { order: 5, promotion: 0 };

    fn decode(run: RunId, reply: &str) -> Result<ResponseStatus, BadResponse> {
        let mut codec = CommandCodec::new(run, Arc::new(Workload::new(WorkloadKind::Hot, 1)));
        let mut responses = Vec::new();
        let end = codec.decode(&CONFIRM, reply.as_bytes(), &mut responses)?;
        assert_eq!(end, Some(reply.len()));
        Ok(responses[0])
    }

    #[test]
    fn an_order_must_be_the_requested_one() {
        let run = RunId::now();
        let reply = |order| {
            let body = format!(r#"{{"order_id":"{}","state":"held"}}"#, run.order(order));
            decode(run, &format!("${}\r\n{body}\r\n", body.len()))
        };
        assert_eq!(reply(5).unwrap().state, Some(OrderState::Held));
        assert!(reply(50).is_err());
        assert!(decode(run, ":1\r\n").is_err());
    }

    #[test]
    fn an_error_is_a_refusal_only_if_its_code_rules_out_an_effect() {
        for (reply, code, is_unknown) in [
            ("-ORDER_RETURNED expired\r\n", "order_returned", false),
            ("-UNAVAILABLE no leader\r\n", "unavailable", false),
            ("-OUTCOME_UNKNOWN retry\r\n", "outcome_unknown", true),
            ("-INTERNAL a bug\r\n", "internal", true),
            ("-ERR something new\r\n", "redis_error", true),
        ] {
            let response = decode(RunId::now(), reply).unwrap();
            assert!(!response.is_success());
            assert_eq!((response.code.as_str(), response.is_unknown()), (code, is_unknown));
        }
    }
}
