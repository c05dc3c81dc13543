//! Who sent a request, as far as its token shows.

use std::sync::Arc;

use ring::digest::{SHA256, digest};

use super::{Denied, Permission, Role, Roles};

/// The SHA-256 hash of a token.
pub(super) type TokenHash = [u8; 32];

pub(super) fn hash_token(token: &[u8]) -> TokenHash {
    digest(&SHA256, token).as_ref().try_into().expect("a SHA-256 hash has 32 bytes")
}

/// A configured token.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct KnownToken {
    pub(super) name: String,
    pub(super) roles: Roles,
    pub(super) hash: TokenHash,
}

/// The sender of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum ClientIdentity {
    /// The node has tokens, and the client sent none.
    #[default]
    NoToken,
    /// The client's token is unknown or was revoked.
    UnknownToken,
    Token(Arc<KnownToken>),
    /// The node has no tokens, so every client has the role `admin`.
    Local,
}

/// Why a client changes an order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Intent {
    #[default]
    Sale,
    /// It repeats a change that a restore has lost.
    Recovery,
}

impl ClientIdentity {
    /// The token's name. A token from `http.admin_tokens` is named after that setting.
    pub(crate) fn name(&self) -> Option<&str> {
        match self {
            ClientIdentity::Token(token) => Some(&token.name),
            _ => None,
        }
    }

    pub(crate) fn roles(&self) -> Roles {
        match self {
            ClientIdentity::Token(token) => token.roles,
            ClientIdentity::Local => Role::Admin.into(),
            ClientIdentity::NoToken | ClientIdentity::UnknownToken => Roles::default(),
        }
    }

    pub(crate) fn may(&self, permission: Permission) -> bool {
        self.roles().permit(permission)
    }

    /// # Errors
    /// The token is missing or unknown, or none of its roles has `permission`.
    pub(crate) fn check(&self, permission: Permission) -> Result<(), Denied> {
        match self {
            ClientIdentity::NoToken => Err(Denied::NoToken),
            ClientIdentity::UnknownToken => Err(Denied::UnknownToken),
            _ if self.may(permission) => Ok(()),
            _ => Err(Denied::Forbidden { needed: permission.roles(), held: self.roles() }),
        }
    }
}
