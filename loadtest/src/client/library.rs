//! Encodes requests as the client libraries do: grabs, reserves and settles go to `/v1/batch`, and
//! a promotion is read through `/v1/availability`.
//!
//! Invariant: a request has the headers and fields of the Java client, in the same order. Only the
//! name in `User-Agent` differs.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use hyper::header::HeaderValue;

use super::decoder::HttpDecoder;
use super::{BadResponse, Codec, ResponseStatus};
use crate::ids::{RunId, push_ip, push_number, push_pin};
use crate::rng::SeededRng;
use crate::workload::{CURRENCY, LoadStep, OrderRange, PRICE_CENTS, Workload};

const USER_AGENT: &str = concat!("qiang-load/", env!("CARGO_PKG_VERSION"));

/// The encoder and decoder of one connection that imitates a client library.
#[derive(Debug)]
pub struct LibraryCodec {
    run: RunId,
    workload: Arc<Workload>,
    /// The constant text before the value of `X-Request-Id`.
    headers: Vec<u8>,
    request_ids: SeededRng,
    /// The body of the request that is being encoded.
    body: Vec<u8>,
    decoder: HttpDecoder,
}

impl LibraryCodec {
    /// Creates a codec for the node at `host`. The workload must send no confirms, cancels or
    /// order lookups.
    pub fn new(
        run: RunId,
        workload: Arc<Workload>,
        host: &str,
        authorization: Option<&HeaderValue>,
    ) -> Self {
        let mut headers = format!("\r\nHost: {host}\r\n").into_bytes();
        if let Some(value) = authorization {
            headers.extend([b"Authorization: ", value.as_bytes(), b"\r\n"].concat());
        }
        headers.extend(format!("User-Agent: {USER_AGENT}\r\nX-Request-Id: ").bytes());

        Self {
            run,
            workload,
            headers,
            request_ids: SeededRng::new(RandomState::new().hash_one(host), 0),
            body: Vec::new(),
            decoder: HttpDecoder::new(run),
        }
    }

    fn write_batch(&mut self, step: &LoadStep) {
        let body = &mut self.body;
        body.extend_from_slice(b"{\"requests\":[");

        for order in (0..step.responses()).filter_map(|index| step.order(index)) {
            let item = self.workload.items(order)[0];
            body.extend_from_slice(b"{\"grab\":{\"order_id\":\"");
            self.run.push_order(order, body);
            body.extend_from_slice(b"\",\"items\":[{\"quantity\":");
            push_number(u64::from(item.quantity), body);
            body.extend_from_slice(b",\"promotion_id\":\"");
            self.run.push_promotion(item.promotion, body);
            body.extend_from_slice(b"\"}],\"pin\":\"");
            push_pin(order, body);
            body.extend_from_slice(b"\",\"ip\":\"");
            push_ip(self.workload.ip(order), body);
            body.extend_from_slice(b"\",\"channel\":\"app\"}},");
        }

        // Remove the last comma.
        body.pop();
        body.extend_from_slice(b"]}");
    }

    /// Writes a batch of reserves if there is a revision, and otherwise of settles.
    fn write_purchases(&mut self, orders: OrderRange, mut revision: Option<u64>) {
        let body = &mut self.body;
        body.extend_from_slice(b"{\"requests\":[");

        for order in orders.numbers() {
            let item = self.workload.items(order)[0];
            body.extend_from_slice(match revision {
                Some(_) => b"{\"grab\":{\"order_id\":\"",
                None => b"{\"settle\":{\"order_id\":\"",
            });
            self.run.push_order(order, body);

            body.extend_from_slice(b"\",\"items\":[{\"promotion_id\":\"");
            self.run.push_promotion(item.promotion, body);
            body.extend_from_slice(b"\",\"quantity\":");
            push_number(u64::from(item.quantity), body);
            body.extend_from_slice(b",\"total_cents\":");
            push_number(u64::from(item.quantity) * PRICE_CENTS, body);
            body.extend_from_slice(b",\"currency\":\"");
            body.extend_from_slice(CURRENCY.as_bytes());
            body.extend_from_slice(b"\"}]");

            if let Some(revision) = &mut revision {
                body.extend_from_slice(b",\"pin\":\"");
                push_pin(order, body);
                body.extend_from_slice(b"\",\"ip\":\"");
                push_ip(self.workload.ip(order), body);
                body.extend_from_slice(b"\",\"channel\":\"app\",\"replace\":true,\"revision\":");
                push_number(*revision, body);
                *revision += 1;
            }
            body.extend_from_slice(b"}},");
        }

        // Remove the last comma.
        body.pop();
        body.extend_from_slice(b"]}");
    }

    /// Appends 32 random hexadecimal digits.
    fn push_request_id(&mut self, out: &mut Vec<u8>) {
        for _ in 0..2 {
            let number = self.request_ids.number();
            let digit = |at: u32| b"0123456789abcdef"[((number >> (4 * at)) & 15) as usize];
            out.extend((0..16).map(digit));
        }
    }
}

impl Codec for LibraryCodec {
    fn encode(&mut self, step: &LoadStep, out: &mut Vec<u8>) {
        self.body.clear();
        match *step {
            LoadStep::ReadPromotion { promotion } => {
                out.extend_from_slice(b"GET /v1/availability?promotion_id=");
                self.run.push_promotion(promotion, out);
            }
            LoadStep::Grab { .. } | LoadStep::Repeat { .. } | LoadStep::Batch { .. } => {
                out.extend_from_slice(b"POST /v1/batch");
                self.write_batch(step);
            }
            LoadStep::Reserve { orders } => {
                out.extend_from_slice(b"POST /v1/batch");
                let now_us = UNIX_EPOCH.elapsed().map_or(1, |now| now.as_micros() as u64);
                self.write_purchases(orders, Some(now_us));
            }
            LoadStep::Settle { orders, .. } => {
                out.extend_from_slice(b"POST /v1/batch");
                self.write_purchases(orders, None);
            }
            LoadStep::Confirm { .. } | LoadStep::Cancel { .. } | LoadStep::ReadOrder { .. } => {
                unreachable!("no workload that imitates the libraries sends this request")
            }
        }

        out.extend_from_slice(b" HTTP/1.1");
        if !self.body.is_empty() {
            out.extend_from_slice(b"\r\nContent-Type: application/json\r\nContent-Length: ");
            push_number(self.body.len() as u64, out);
        }
        out.extend_from_slice(&self.headers);
        self.push_request_id(out);
        out.extend_from_slice(b"\r\n\r\n");
        out.extend_from_slice(&self.body);
    }

    fn decode(
        &mut self,
        step: &LoadStep,
        input: &[u8],
        responses: &mut Vec<ResponseStatus>,
    ) -> Result<Option<usize>, BadResponse> {
        let is_batch = !matches!(step, LoadStep::ReadPromotion { .. });
        self.decoder.decode(step, is_batch, input, responses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::WorkloadKind;

    /// The request for `step`, with `RUN` for the run id and `ID` for the request id.
    fn request(step: &LoadStep, token: Option<&HeaderValue>) -> String {
        let run = RunId::now();
        let workload = Arc::new(Workload::new(WorkloadKind::Rush, 1));
        let mut out = Vec::new();
        LibraryCodec::new(run, workload, "node:1", token).encode(step, &mut out);
        let text = String::from_utf8(out).unwrap();
        let id = &text.split_once("X-Request-Id: ").unwrap().1[..32];
        assert!(id.bytes().all(|digit| digit.is_ascii_hexdigit()), "{id}");
        text.replace(id, "ID").replace(run.as_str(), "RUN")
    }

    #[test]
    fn a_read_is_that_of_the_java_client() {
        let token = "Bearer abc".parse().unwrap();
        let expected = format!(
            "GET /v1/availability?promotion_id=RUN-p0 HTTP/1.1\r\n\
             Host: node:1\r\nAuthorization: Bearer abc\r\n\
             User-Agent: {USER_AGENT}\r\nX-Request-Id: ID\r\n\r\n"
        );
        let read = LoadStep::ReadPromotion { promotion: 0 };
        assert_eq!(request(&read, Some(&token)), expected);
    }

    #[test]
    fn a_reserve_and_a_settle_state_the_same_priced_line() {
        let orders = OrderRange { first: 7, count: 1, stride: 1 };
        let order = r#""order_id":"RUN-7","items":[{"promotion_id":"RUN-p0","quantity":1,"total_cents":100,"currency":"CNY"}]"#;
        let reserve = request(&LoadStep::Reserve { orders }, None);
        assert!(reserve.contains(&format!(r#"[{{"grab":{{{order},"pin":"b7","#)));
        assert!(reserve.contains(r#","replace":true,"revision":"#));
        let settle = request(&LoadStep::Settle { orders, retries: 0 }, None);
        assert!(settle.ends_with(&format!(r#"[{{"settle":{{{order}}}}}]}}"#)));
    }

    #[test]
    fn a_grab_is_a_batch_of_one() {
        let [a, b, c] = Workload::new(WorkloadKind::Rush, 1).ip(7);
        let expected = format!(
            r#"{{"requests":[{{"grab":{{"order_id":"RUN-7","items":[{{"quantity":1,"promotion_id":"RUN-p0"}}],"pin":"b7","ip":"10.{a}.{b}.{c}","channel":"app"}}}}]}}"#
        );
        let text = request(&LoadStep::Grab { order: 7 }, None);
        assert!(text.starts_with("POST /v1/batch HTTP/1.1\r\n"), "{text}");
        assert_eq!(text.split_once("\r\n\r\n").unwrap().1, expected);
    }
}
