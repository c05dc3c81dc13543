//! Encodes grabs as calls of a prepared statement in PostgreSQL's wire protocol, for `compare`. So
//! PostgreSQL gets its load from the same generator as the other servers.
//!
//! Invariant: each grab is its own transaction, and counts only after its commit.

use std::sync::Arc;

use super::{BadResponse, Codec, ResponseCode, ResponseStatus};
use crate::ids::{RunId, push_number, push_pin};
use crate::rng::SeededRng;
use crate::workload::{LoadStep, Workload};

/// The startup message after its length: protocol 3.0, and a user whom the server trusts.
const STARTUP: &[u8] = b"\0\x03\0\0user\0postgres\0\0";

/// The number of parameters, and the ids of their types: three times `text`, and `bigint`.
const PARAMETER_TYPES: &[u8] = b"\0\x04\0\0\0\x19\0\0\0\x19\0\0\0\x19\0\0\0\x14";

/// The encoder and decoder of one connection to PostgreSQL.
#[derive(Debug)]
pub struct PostgresCodec {
    run: RunId,
    workload: Arc<Workload>,
    statement: &'static str,
    /// Whether the startup message and the statement were sent.
    is_prepared: bool,
}

impl PostgresCodec {
    /// Creates a codec for a statement that inserts one order or none. Its parameters are the order
    /// id, the pin, the promotion id and a random unit.
    pub fn new(run: RunId, workload: Arc<Workload>, statement: &'static str) -> Self {
        Self { run, workload, statement, is_prepared: false }
    }

    fn push_parameters(&self, order: u64, out: &mut Vec<u8>) {
        let promotion = self.workload.items(order)[0].promotion;
        let unit = SeededRng::new(self.workload.seed, order).below(self.workload.quantity.into());

        push_sized(0, out, |out| self.run.push_order(order, out));
        push_sized(0, out, |out| push_pin(order, out));
        push_sized(0, out, |out| self.run.push_promotion(promotion, out));
        push_sized(0, out, |out| push_number(unit, out));
    }
}

impl Codec for PostgresCodec {
    fn encode(&mut self, step: &LoadStep, out: &mut Vec<u8>) {
        let LoadStep::Grab { order } = *step else {
            unreachable!("compare sends only grabs to PostgreSQL");
        };

        if !self.is_prepared {
            self.is_prepared = true;
            push_sized(4, out, |out| out.extend_from_slice(STARTUP));
            push_message(b'P', out, |out| {
                out.extend([b"grab\0", self.statement.as_bytes(), b"\0", PARAMETER_TYPES].concat());
            });
        }

        // Bind four parameters as text, execute, and sync, which commits.
        push_message(b'B', out, |out| {
            out.extend_from_slice(b"\0grab\0\0\0\0\x04");
            self.push_parameters(order, out);
            out.extend_from_slice(b"\0\0");
        });
        push_message(b'E', out, |out| out.extend_from_slice(&[0; 5]));
        push_message(b'S', out, |_| {});
    }

    fn decode(
        &mut self,
        _: &LoadStep,
        input: &[u8],
        responses: &mut Vec<ResponseStatus>,
    ) -> Result<Option<usize>, BadResponse> {
        let mut rest = input;
        let mut completed = None;

        while let Some((kind, body)) = take_message(&mut rest) {
            match (kind, body, completed) {
                (b'C', b"INSERT 0 1\0", _) => {
                    completed = Some(ResponseStatus::new(200, ResponseCode::GRANTED));
                }
                (b'C', b"INSERT 0 0\0", _) => {
                    completed = Some(ResponseStatus::new(409, ResponseCode::SOLD_OUT));
                }
                (b'C' | b'E', ..) => {
                    let text = String::from_utf8_lossy(body).replace('\0', " ");
                    return Err(BadResponse(text));
                }

                // `ReadyForQuery` follows the commit, and also the startup.
                (b'Z', _, Some(response)) => {
                    responses.push(response);
                    return Ok(Some(input.len() - rest.len()));
                }
                _ => {}
            }
        }
        Ok(None)
    }

    fn on_reconnect(&mut self) {
        self.is_prepared = false;
    }
}

fn push_message(kind: u8, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    out.push(kind);
    push_sized(4, out, write);
}

/// Appends a 32-bit length and what `write` produces. The length includes `extra` more bytes.
fn push_sized(extra: usize, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    out.extend_from_slice(&[0; 4]);
    let start = out.len();
    write(out);
    let length = (out.len() - start + extra) as u32;
    out[start - 4..start].copy_from_slice(&length.to_be_bytes());
}

/// Removes the first message, and returns its type and body. `None` if it is incomplete.
fn take_message<'a>(input: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let ([kind, length @ ..], rest) = input.split_first_chunk::<5>()?;
    let length = (u32::from_be_bytes(*length) as usize).saturating_sub(4);
    let (body, rest) = rest.split_at_checked(length)?;
    *input = rest;
    Some((*kind, body))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::WorkloadKind;

    fn decode(messages: &[(u8, &str)], cut: usize) -> Result<Vec<&'static str>, BadResponse> {
        let mut input = Vec::new();
        for (kind, body) in messages {
            push_message(*kind, &mut input, |out| out.extend(body.bytes()));
        }
        let workload = Arc::new(Workload::new(WorkloadKind::Hot, 1));
        let mut codec = PostgresCodec::new(RunId::now(), workload, "");
        let (step, mut responses) = (LoadStep::Grab { order: 0 }, Vec::new());
        let used = codec.decode(&step, &input[..input.len() - cut], &mut responses)?;
        assert_eq!(used, (!responses.is_empty()).then_some(input.len()));
        Ok(responses.iter().map(|one| one.code.as_str()).collect())
    }

    #[test]
    fn a_grab_counts_only_after_its_commit() {
        let (ready, inserted) = ((b'Z', "I"), (b'C', "INSERT 0 1\0"));
        assert_eq!(decode(&[ready, inserted, ready], 0).unwrap(), ["granted"]);
        assert!(decode(&[ready, inserted, ready], 1).unwrap().is_empty());
        let none = (b'C', "INSERT 0 0\0");
        assert_eq!(decode(&[none, ready], 0).unwrap(), ["sold_out"]);
        let failed = decode(&[inserted, (b'E', "Mdisk full\0"), ready], 0);
        assert!(failed.unwrap_err().0.contains("disk full"));
    }
}
