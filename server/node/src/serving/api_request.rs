//! The request type that route handlers receive.

use std::time::Instant;

use hyper::Method;
use hyper::header::HeaderMap;

use super::connection::idle::OpenConnection;
use crate::access_log::request_trace::RequestTrace;
use crate::auth::ClientIdentity;

/// A fully received request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ApiRequest<'a> {
    pub(crate) method: &'a Method,
    pub(crate) path: &'a str,
    pub(crate) query: Option<&'a str>,
    pub(crate) headers: &'a HeaderMap,
    pub(crate) body: &'a [u8],
    /// The connection that the request arrived on.
    pub(crate) tracker: &'a OpenConnection,
    /// The sender, with the name and the roles of its token.
    pub(crate) identity: &'a ClientIdentity,
    pub(crate) trace: &'a RequestTrace,
    /// When the headers arrived.
    pub(crate) started_at: Instant,
}

impl<'a> ApiRequest<'a> {
    /// The name of the token, for the audit trail.
    pub(crate) fn by(&self) -> Option<&'a str> {
        self.identity.name()
    }
}
