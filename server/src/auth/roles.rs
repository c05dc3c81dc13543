//! Roles, and the tokens that have them.
//!
//! Invariant: tokens are compared in constant time.

use subtle::ConstantTimeEq;

use super::Denied;
use crate::settings::tokens::TOKEN_BYTES_MAX;

/// What the holder of a token may do. Whoever may do more may also do less.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// Grabs, orders, and everything that only reads.
    Client,
    /// Everything.
    Admin,
}

/// A token with zeros up to the length of the longest, as words: comparing these
/// takes a sixteenth of the steps.
type Padded = [u128; TOKEN_BYTES_MAX / size_of::<u128>()];

/// The tokens that are known, each with its role.
#[derive(Default)]
pub(crate) struct TokenTable(Vec<(Padded, Role)>);

impl TokenTable {
    /// Lets in whoever shows one of `tokens`, for what `role` may do.
    ///
    /// # Errors
    /// One of them is known already, with another role.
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

    /// Whether a request may be answered whose caller shows this token.
    ///
    /// # Errors
    /// 401 where it shows no token that is known, 403 where that is not enough.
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

    /// What the holder of a token may do, if it is known.
    pub(crate) fn role_of(&self, presented: &[u8]) -> Option<Role> {
        let presented = padded(presented)?;
        let mut known = self.0.iter();
        let (_, role) = known.find(|(token, _)| token.ct_eq(&presented).into())?;
        Some(*role)
    }
}

/// A token is known with another role.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RoleConflict;

/// `None` if it is longer than any token. No two have the same: a header has no zeros.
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
