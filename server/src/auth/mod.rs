//! Authentication, roles and TLS for clients.

mod caller;
mod certificate;
mod check;
pub(crate) mod host;
mod roles;
pub(crate) mod tls;

pub(crate) use caller::{Caller, SEC_FETCH_SITE};
pub use check::{Auth, AuthError};
pub(crate) use roles::Role;

/// Why a request is not allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Denied {
    NoToken,
    UnknownToken,
    /// The token's role is not sufficient.
    Forbidden,
    /// A cross-origin request from a browser (CSRF, DNS rebinding).
    ForeignPage,
}
