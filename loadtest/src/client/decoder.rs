//! Decodes HTTP responses into results.

use super::batch::read_batch;
use super::body::BodyReader;
use super::head::{HeadParser, ResponseHead};
use super::{BadResponse, ResponseStatus};
use crate::ids::RunId;
use crate::workload::LoadStep;

/// The response decoder of one HTTP connection.
#[derive(Debug)]
pub(super) struct HttpDecoder {
    run: RunId,
    heads: HeadParser,
    pub(super) bodies: BodyReader,
}

impl HttpDecoder {
    pub(super) fn new(run: RunId) -> Self {
        Self { run, heads: HeadParser::default(), bodies: BodyReader::new(run) }
    }

    /// As [`super::Codec::decode`]. `is_batch` is true if `step` was sent to a batch route.
    pub(super) fn decode(
        &mut self,
        step: &LoadStep,
        is_batch: bool,
        input: &[u8],
        responses: &mut Vec<ResponseStatus>,
    ) -> Result<Option<usize>, BadResponse> {
        let Some(ResponseHead { status, body_at, end }) = self.heads.parse(input)? else {
            return Ok(None);
        };
        let Some(body) = input.get(body_at..end) else {
            return Ok(None);
        };

        if status != 200 {
            // If a whole batch was refused, every grab in it gets the same result.
            let refusal = ResponseStatus::new(status, self.bodies.fields.code(body));
            responses.extend(std::iter::repeat_n(refusal, step.responses()));
        } else if is_batch {
            let expected = |index: usize, out: &mut Vec<u8>| {
                let order = step.order(index).expect("a batch has orders");
                self.run.push_order(order, out);
            };
            let count = step.responses() as u32;
            let has_settles = matches!(step, LoadStep::Settle { .. });
            read_batch(body, count, has_settles, expected, &self.bodies.fields, responses)?;
        } else {
            responses.push(self.bodies.read(step, body)?);
        }
        Ok(Some(end))
    }
}
