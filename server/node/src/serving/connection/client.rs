//! The state of a connection that the listener passes to the serving thread.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;

use super::idle::OpenConnection;

/// The state that accompanies a connection's stream.
pub(crate) struct ClientInfo {
    pub(crate) tracker: Arc<OpenConnection>,
    /// Counts the connection against the connection limit.
    _permit: OwnedSemaphorePermit,
    /// Whether the client has sent a request.
    pub(crate) has_sent_request: bool,
    /// Bytes already read from the stream but not yet processed.
    pub(crate) read: Bytes,
}

impl ClientInfo {
    /// The state of a new connection.
    pub(crate) fn new(tracker: Arc<OpenConnection>, permit: OwnedSemaphorePermit) -> Self {
        ClientInfo { tracker, _permit: permit, has_sent_request: false, read: Bytes::new() }
    }
}
