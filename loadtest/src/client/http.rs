//! Encodes the load test's requests as HTTP/1.1 and decodes their responses.

use std::sync::Arc;

use hyper::header::HeaderValue;

use super::decoder::HttpDecoder;
use super::{BadResponse, Codec, ResponseStatus};
use crate::ids::{RunId, push_ip, push_number, push_pin};
use crate::workload::{LoadStep, OrderItem, Workload};

/// Digits reserved for a request's `content-length`. Bodies are smaller than 1 MiB.
const LENGTH_DIGITS: usize = 7;

/// The HTTP/1.1 encoder and decoder of one connection.
#[derive(Debug)]
pub struct HttpCodec {
    run: RunId,
    workload: Arc<Workload>,
    /// The header lines sent with every request.
    headers: Vec<u8>,
    decoder: HttpDecoder,
}

impl HttpCodec {
    /// Creates a codec for the node at `host`.
    pub fn new(run: RunId, workload: Arc<Workload>, host: &str) -> Self {
        Self {
            run,
            workload,
            headers: format!(" HTTP/1.1\r\nhost: {host}\r\n").into_bytes(),
            decoder: HttpDecoder::new(run),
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
        out.extend_from_slice(b"\",\"ip\":\"");
        push_ip(self.workload.ip(order), out);
        out.extend_from_slice(b"\",\"channel\":\"app\",\"items\":");

        let mut separator = b'[';
        for OrderItem { promotion, quantity } in self.workload.items(order) {
            out.push(separator);
            separator = b',';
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
}

impl Codec for HttpCodec {
    fn encode(&mut self, step: &LoadStep, out: &mut Vec<u8>) {
        match *step {
            LoadStep::Grab { order } | LoadStep::Repeat { order } => self.post(
                |out| out.extend_from_slice(b"/v1/grabs"),
                out,
                |this, out| this.push_grab(order, out),
            ),

            LoadStep::Batch { first, count, stride } => self.post(
                |out| out.extend_from_slice(b"/v1/batch"),
                out,
                |this, out| {
                    out.extend_from_slice(b"{\"requests\":");
                    let mut separator = b'[';
                    for index in 0..u64::from(count) {
                        out.push(separator);
                        separator = b',';
                        out.extend_from_slice(b"{\"grab\":");
                        this.push_grab(first + index * stride, out);
                        out.push(b'}');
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

            LoadStep::Reserve { .. } | LoadStep::Settle { .. } => {
                unreachable!("`purchase` imitates the client libraries")
            }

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
        let is_batch = matches!(step, LoadStep::Batch { .. });
        self.decoder.decode(step, is_batch, input, responses)
    }
}

#[cfg(test)]
mod tests;
