//! The wire protocols.
//!
//! Invariant: sending a request allocates nothing. It is written into the connection's buffer, and
//! the response is parsed in place. The generator shares the machine with the server that it
//! measures, so it must use little CPU.

mod address;
mod admin;
mod batch;
mod body;
mod commands;
mod credentials;
mod decoder;
mod fields;
mod head;
mod http;
mod library;
mod postgres;
mod resp;
mod response;
mod script;
mod transport;

pub use address::TargetAddress;
pub use admin::AdminClient;
pub use commands::CommandCodec;
pub use credentials::Credentials;
pub use http::HttpCodec;
pub use library::LibraryCodec;
pub use postgres::PostgresCodec;
pub(crate) use resp::{command, push_key};
pub(crate) use response::CODES;
pub use response::{OrderState, ResponseCode, ResponseStatus};
pub use script::{LoadedScripts, RedisScript, ScriptCodec};
pub use transport::Endpoint;
pub(crate) use transport::Transport;

use crate::workload::LoadStep;

/// Encodes requests and decodes responses for one wire protocol.
pub trait Codec {
    /// Appends the encoded request `step` to `out`.
    fn encode(&mut self, step: &LoadStep, out: &mut Vec<u8>);

    /// Decodes the response to the request `step` from the start of `input`. Pushes one result, or
    /// one per grab for a batch. Returns the number of bytes consumed, or `None` if the response is
    /// incomplete.
    ///
    /// # Errors
    /// The input is not a valid response to this request. The connection must be closed.
    fn decode(
        &mut self,
        step: &LoadStep,
        input: &[u8],
        responses: &mut Vec<ResponseStatus>,
    ) -> Result<Option<usize>, BadResponse>;

    /// Called when the connection was lost, before the next request is encoded.
    fn on_reconnect(&mut self) {}
}

/// A response is malformed or does not match its request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unexpected response: {0}")]
pub struct BadResponse(pub String);
