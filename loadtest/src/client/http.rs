//! Encodes the load test's requests as HTTP/1.1 and decodes their responses.
//!
//! Invariant: a response counts as a grant only if it names the requested order.

use std::sync::Arc;

use hyper::header::HeaderValue;

use super::batch::read_batch;
use super::fields::{FieldFinder, starts_with_order};
use super::{BadResponse, Codec, ResponseCode, ResponseStatus};
use crate::ids::{RunId, push_number, push_pin};
use crate::workload::{LoadStep, OrderItem, Workload};

/// Maximum number of headers in a response.
const HEADERS_MAX: usize = 32;

/// The start of a grant's body, up to the order id.
const GRANT: &[u8] = b"{\"order_id\":\"";

/// Digits reserved for a request's `content-length`. Bodies are smaller than 1 MiB.
const LENGTH_DIGITS: usize = 7;

/// The HTTP/1.1 encoder and decoder of one connection.
#[derive(Debug)]
pub struct HttpCodec {
    run: RunId,
    workload: Arc<Workload>,
    /// The header lines sent with every request.
    headers: Vec<u8>,
    /// Buffer for the order id that a response must contain.
    order: Vec<u8>,
    fields: FieldFinder,
    /// Whether to check the order id of each grant.
    checks_order_ids: bool,
}

impl HttpCodec {
    /// Creates a codec for the node at `host`.
    pub fn new(run: RunId, workload: Arc<Workload>, host: &str) -> Self {
        Self {
            run,
            workload,
            headers: format!(" HTTP/1.1\r\nhost: {host}\r\n").into_bytes(),
            order: Vec::new(),
            fields: FieldFinder::default(),
            checks_order_ids: true,
        }
    }

    /// Adds the `Authorization` header, if one is given.
    #[must_use]
    pub fn authorized(mut self, authorization: Option<&HeaderValue>) -> Self {
        if let Some(value) = authorization {
            let parts = [b"authorization: ", value.as_bytes(), b"\r\n"];
            self.headers.extend(parts.concat());
        }
        self
    }

    /// Disables the order id check, for a server that sends a constant response.
    #[must_use]
    pub fn without_order_id_check(mut self) -> Self {
        self.checks_order_ids = false;
        self
    }

    /// Appends a POST request whose body `write` produces. The length is filled in afterwards,
    /// padded with leading spaces, which HTTP allows.
    fn post(
        &self,
        path: impl FnOnce(&mut Vec<u8>),
        out: &mut Vec<u8>,
        write: impl FnOnce(&Self, &mut Vec<u8>),
    ) {
        out.extend_from_slice(b"POST ");
        path(out);
        out.extend_from_slice(&self.headers);
        out.extend_from_slice(b"content-length:");
        let length_at = out.len();
        out.extend_from_slice(&[b' '; LENGTH_DIGITS]);
        out.extend_from_slice(b"\r\n\r\n");
        let body_at = out.len();
        write(self, out);
        let mut digits = itoa::Buffer::new();
        let length = digits.format(out.len() - body_at).as_bytes();
        let end = length_at + LENGTH_DIGITS;
        out[end - length.len()..end].copy_from_slice(length);
    }

    fn push_grab(&self, order: u64, out: &mut Vec<u8>) {
        out.extend_from_slice(b"{\"order_id\":\"");
        self.run.push_order(order, out);
        out.extend_from_slice(b"\",\"pin\":\"");
        push_pin(order, out);
        out.extend_from_slice(b"\",\"ip\":\"10");
        for part in self.workload.ip(order) {
            out.push(b'.');
            push_number(u64::from(part), out);
        }
        out.extend_from_slice(b"\",\"channel\":\"app\",\"items\":");
        let mut between = b'[';
        for OrderItem {
            promotion,
            quantity,
        } in self.workload.items(order)
        {
            out.push(between);
            between = b',';
            out.extend_from_slice(b"{\"promotion_id\":\"");
            self.run.push_promotion(promotion, out);
            out.extend_from_slice(b"\",\"quantity\":");
            push_number(u64::from(quantity), out);
            out.push(b'}');
        }
        out.extend_from_slice(b"]}");
    }

    fn push_order_path(&self, order: u64, verb: &[u8], promotion: u32, out: &mut Vec<u8>) {
        out.extend_from_slice(b"/v1/orders/");
        self.run.push_order(order, out);
        out.extend_from_slice(verb);
        out.extend_from_slice(b"?promotion_id=");
        self.run.push_promotion(promotion, out);
    }

    fn read_one(
        &mut self,
        step: &LoadStep,
        status: u16,
        body: &[u8],
    ) -> Result<ResponseStatus, BadResponse> {
        let code = match (status, step) {
            (200, LoadStep::Grab { order } | LoadStep::Repeat { order }) => {
                self.order.clear();
                self.run.push_order(*order, &mut self.order);
                if self.checks_order_ids && !starts_with_order(body, GRANT, &self.order) {
                    let (run, body) = (self.run, String::from_utf8_lossy(body));
                    return Err(BadResponse(format!(
                        "expected a grant of order {run}-{order}, but received: {body}"
                    )));
                }
                self.fields.grant(body)
            }
            (200..300, _) => ResponseCode::OK,
            _ => self.fields.code(body),
        };
        Ok(ResponseStatus { status, code })
    }
}

impl Codec for HttpCodec {
    fn encode(&mut self, step: &LoadStep, out: &mut Vec<u8>) {
        match *step {
            LoadStep::Grab { order } | LoadStep::Repeat { order } => self.post(
                |out| out.extend_from_slice(b"/v1/grabs"),
                out,
                |this, out| this.push_grab(order, out),
            ),
            LoadStep::Batch {
                first,
                count,
                stride,
            } => self.post(
                |out| out.extend_from_slice(b"/v1/grabs/batch"),
                out,
                |this, out| {
                    out.extend_from_slice(b"{\"grabs\":");
                    let mut between = b'[';
                    for index in 0..u64::from(count) {
                        out.push(between);
                        between = b',';
                        this.push_grab(first + index * stride, out);
                    }
                    out.extend_from_slice(b"]}");
                },
            ),
            LoadStep::Confirm { order, promotion } => self.post(
                |out| self.push_order_path(order, b"/confirm", promotion, out),
                out,
                |_, _| {},
            ),
            LoadStep::Cancel { order, item, ahead } => self.post(
                |out| self.push_order_path(order, b"/cancel", item.promotion, out),
                out,
                |this, out| {
                    out.extend_from_slice(b"{\"reason\":\"user\"");
                    if ahead {
                        out.extend_from_slice(b",\"promotion_ids\":[\"");
                        this.run.push_promotion(item.promotion, out);
                        out.extend_from_slice(b"\"]");
                    }
                    out.push(b'}');
                },
            ),
            LoadStep::ReadPromotion { promotion } => {
                out.extend_from_slice(b"GET /v1/promotions/");
                self.run.push_promotion(promotion, out);
                out.extend_from_slice(&self.headers);
                out.extend_from_slice(b"\r\n");
            }
            LoadStep::ReadOrder { order, promotion } => {
                out.extend_from_slice(b"GET ");
                self.push_order_path(order, b"", promotion, out);
                out.extend_from_slice(&self.headers);
                out.extend_from_slice(b"\r\n");
            }
        }
    }

    fn decode(
        &mut self,
        step: &LoadStep,
        input: &[u8],
        responses: &mut Vec<ResponseStatus>,
    ) -> Result<Option<usize>, BadResponse> {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut head = httparse::Response::new(&mut headers);
        let parsed = head
            .parse(input)
            .map_err(|error| BadResponse(format!("cannot parse the headers: {error}")))?;
        let httparse::Status::Complete(body_at) = parsed else {
            return Ok(None);
        };
        let status = head.code.expect("a complete head has a status");
        let length = head
            .headers
            .iter()
            .find(|header| header.name.eq_ignore_ascii_case("content-length"))
            .and_then(|header| std::str::from_utf8(header.value).ok()?.parse().ok());
        let length: usize = length.ok_or_else(|| {
            BadResponse("the content-length header is missing or invalid".to_owned())
        })?;
        let end = body_at + length;
        let Some(body) = input.get(body_at..end) else {
            return Ok(None);
        };
        match step {
            LoadStep::Batch { count, .. } if status == 200 => {
                let expected = |index: usize, out: &mut Vec<u8>| {
                    let order = step.order(index).expect("a batch has orders");
                    self.run.push_order(order, out);
                };
                read_batch(body, *count, expected, &self.fields, responses)?;
            }
            // If the whole batch was refused, every grab in it gets the same result.
            LoadStep::Batch { count, .. } => {
                let code = self.fields.code(body);
                responses.extend((0..*count).map(|_| ResponseStatus { status, code }));
            }
            _ => responses.push(self.read_one(step, status, body)?),
        }
        Ok(Some(end))
    }
}

#[cfg(test)]
#[path = "http_tests.rs"]
mod tests;
