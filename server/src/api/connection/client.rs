//! A client's connection as it goes from whoever accepts it to whoever serves it.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;

use super::idle::OpenConnection;

/// What goes with a connection's stream.
pub(crate) struct ClientInfo {
    pub(crate) tracker: Arc<OpenConnection>,
    /// Its place among all connections.
    pub(crate) permit: OwnedSemaphorePermit,
    /// Whether it has sent a request.
    pub(crate) has_sent_request: bool,
    /// What was read of the stream and is still to be answered.
    pub(crate) read: Bytes,
}

impl ClientInfo {
    /// One that has sent nothing yet.
    pub(crate) fn new(tracker: Arc<OpenConnection>, permit: OwnedSemaphorePermit) -> Self {
        ClientInfo {
            tracker,
            permit,
            has_sent_request: false,
            read: Bytes::new(),
        }
    }
}
