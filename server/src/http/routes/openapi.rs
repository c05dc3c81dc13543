//! `GET /openapi.json`: the public interface for programs, as OpenAPI 3.1.
//!
//! Invariant: the document has the routes, methods, parameters, members of bodies and codes that
//! the code has, and no others. Its tests read both.

use crate::api::reply::response::{Media, Reply};

/// The document, which is a file of the sources.
const DOCUMENT: &str = include_str!("../../../openapi.json");

/// The document as an answer.
pub(crate) fn document() -> Reply {
    Reply::new(200, Media::Json, DOCUMENT)
}

#[cfg(test)]
#[path = "openapi_tests.rs"]
mod tests;
