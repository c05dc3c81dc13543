//! Authentication, roles and TLS for clients.
//!
//! [`Auth`] turns the token of a request into a `ClientIdentity`. An identity has roles, and each
//! role has a fixed set of permissions. `serving/authorization.rs` defines the permission that
//! each operation requires.

// Tokens are hashed with SHA-256. A slow password hash would let anyone keep the cores busy, and
// random tokens need none. A cancel's role depends on its `refund` flag and not on the order's
// state, because a payment could arrive after the check.

mod caller;
mod certificate;
mod check;
pub(crate) mod host;
mod identity;
mod local;
mod roles;
pub(crate) mod tls;
mod token_line;
mod token_table;
mod tokens;

pub(crate) use caller::{Caller, SEC_FETCH_SITE};
pub(crate) use certificate::Certificate;
pub use certificate::SHARED_NAME;
pub use check::{Auth, AuthError};
pub(crate) use identity::{ClientIdentity, Intent};
pub(crate) use roles::Permission;
pub use roles::{Role, Roles};
pub use token_line::{check_token_name, generate_token};
pub(crate) use tokens::TokenCache;

/// Why a request is not allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Denied {
    NoToken,
    UnknownToken,
    /// The request needs one of the roles `needed`, and the token has only the roles `held`.
    Forbidden {
        needed: Roles,
        held: Roles,
    },
    /// A cross-origin request from a browser (CSRF, DNS rebinding).
    ForeignPage,
    /// A proxy forwarded the request to a node without tokens.
    Proxied,
}
