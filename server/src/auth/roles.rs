//! Roles, and the tokens that have them.
//!
//! Invariant: tokens are compared in constant time.

use subtle::ConstantTimeEq;

use super::Denied;
use crate::settings::tokens::TOKEN_BYTES_MAX;

/// The permissions of a token. A higher role includes the lower one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// Grabs, order operations and all reads.
    Client,
    /// Everything.
    Admin,
}

/// A token, zero-padded to the maximum length and stored as 128-bit words. Comparing words takes a
/// sixteenth as many steps as comparing bytes.
type Padded = [u128; TOKEN_BYTES_MAX / size_of::<u128>()];

/// The valid tokens and their roles.
#[derive(Default)]
pub(crate) struct TokenTable(Vec<(Padded, Role)>);

impl TokenTable {
    /// Grants `role` to each of `tokens`.
    ///
    /// # Errors
    /// One of the tokens already has another role.
    pub(crate) fn add(&mut self, role: Role, tokens: &[String]) -> Result<(), RoleConflict> {
        for token in tokens {
            match self.role_of(token.as_bytes()) {
                Some(known) if known == role => {}
                Some(_) => return Err(RoleConflict),
                None => {
                    let token = padded(token.as_bytes());
                    let token = token.expect("a token that was checked is not too long");
                    self.0.push((token, role));
                }
            }
        }
        Ok(())
    }

    /// Checks that the presented token has the needed role.
    ///
    /// # Errors
    /// 401 if the token is missing or unknown, 403 if its role is not sufficient.
    pub(crate) fn check(
        &self,
        needed: Option<Role>,
        presented: Option<&[u8]>,
    ) -> Result<(), Denied> {
        let Some(needed) = needed else {
            return Ok(());
        };
        let presented = presented.ok_or(Denied::NoToken)?;
        match self.role_of(presented) {
            Some(role) if role >= needed => Ok(()),
            Some(_) => Err(Denied::Forbidden),
            None => Err(Denied::UnknownToken),
        }
    }

    /// The role of a token, or `None` if it is unknown.
    pub(crate) fn role_of(&self, presented: &[u8]) -> Option<Role> {
        let presented = padded(presented)?;
        let mut known = self.0.iter();
        let (_, role) = known.find(|(token, _)| token.ct_eq(&presented).into())?;
        Some(*role)
    }
}

/// A token already has another role.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RoleConflict;

/// Pads a token, or returns `None` if it is too long. Padding is unambiguous, because a header
/// cannot contain zero bytes.
fn padded(token: &[u8]) -> Option<Padded> {
    let mut bytes = [0; TOKEN_BYTES_MAX];
    bytes.get_mut(..token.len())?.copy_from_slice(token);
    let (words, _) = bytes.as_chunks();
    Some(std::array::from_fn(|index| {
        u128::from_ne_bytes(words[index])
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_has_one_role() {
        let mut token_table = TokenTable::default();
        let tokens = ["admin-0123456789abcdef0123456789ab".to_owned()];
        token_table.add(Role::Admin, &tokens).unwrap();
        assert_eq!(token_table.add(Role::Admin, &tokens), Ok(()));
        assert_eq!(token_table.add(Role::Client, &tokens), Err(RoleConflict));
    }
}
