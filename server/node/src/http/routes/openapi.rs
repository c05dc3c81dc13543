//! `GET /openapi.json`: the API description in `OpenAPI` 3.1.
//!
//! Invariant: the document has exactly the routes, methods, parameters, body fields and error codes
//! of the code. The tests compare them.

use qiang_api::reply::response::{Media, Reply};

/// The document, embedded from the source tree.
const DOCUMENT: &str = include_str!("../../../../openapi.json");

/// The response that serves the document.
pub(crate) fn document() -> Reply {
    Reply::new(200, Media::Json, DOCUMENT)
}

#[cfg(test)]
mod tests;
