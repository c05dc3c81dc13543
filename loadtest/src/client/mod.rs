//! The wire protocols.
//!
//! Invariant: sending a request allocates nothing. It is written into the connection's buffer, and
//! the response is parsed in place. The generator shares the machine with the server that it
//! measures, so it must use little CPU.

mod address;
mod answer;
mod batch;
mod http;
mod members;
mod plain;
mod resp;

pub use address::Address;
pub(crate) use answer::CODES;
pub use answer::{Answer, Code};
pub use http::Http;
pub use plain::Plain;
pub(crate) use resp::command;
pub use resp::{Resp, Script as RedisScript};

use crate::workload::Step;

/// Encodes steps as requests and decodes their responses.
pub trait Protocol {
    /// Appends the request for a step.
    fn encode(&mut self, step: &Step, out: &mut Vec<u8>);

    /// Decodes the response to `step` from the start of `input`. Pushes one result per operation in
    /// the step and returns the bytes consumed, or `None` if the response is incomplete.
    ///
    /// # Errors
    /// The input is not a valid response to this step. The connection must be closed.
    fn decode(
        &mut self,
        step: &Step,
        input: &[u8],
        answers: &mut Vec<Answer>,
    ) -> Result<Option<usize>, Broken>;
}

/// A response is malformed or does not match its request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unexpected response: {0}")]
pub struct Broken(pub String);
