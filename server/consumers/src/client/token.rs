//! The client's token. A token file is read again when a node rejects the token, so a sink or an
//! archiver continues after a rotation.

use std::fmt;
use std::sync::{Mutex, PoisonError};

use hyper::header::HeaderValue;
use qiang_api::tokens::TokenSource;

use crate::program::Failure;

pub(super) struct Token {
    source: TokenSource,
    header: Mutex<HeaderValue>,
}

/// Omits the token.
impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").finish_non_exhaustive()
    }
}

impl Token {
    pub(super) fn read(source: &TokenSource) -> Result<Self, Failure> {
        Ok(Token { source: source.clone(), header: Mutex::new(authorization(source)?) })
    }

    /// The value of `Authorization`.
    pub(super) fn header(&self) -> HeaderValue {
        self.header.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reads the token again. Returns the new header, unless it is the `rejected` one.
    pub(super) fn replace(&self, rejected: &HeaderValue) -> Option<HeaderValue> {
        let next = authorization(&self.source).ok().filter(|next| next != rejected)?;
        *self.header.lock().unwrap_or_else(PoisonError::into_inner) = next.clone();
        Some(next)
    }
}

/// Builds the `Authorization` header from a token, or from the first token in a file.
fn authorization(token: &TokenSource) -> Result<HeaderValue, Failure> {
    let tokens = token.read().map_err(|error| Failure::Usage(error.to_string()))?;
    let token = tokens.first().map_or("", |token| token.trim());

    let mut value = HeaderValue::from_str(&format!("Bearer {token}")).map_err(|_| {
        let why = "the token of --token or QIANG_TOKEN contains invalid characters";
        Failure::Usage(why.to_owned())
    })?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_sent_but_never_printed() {
        let given = |text: &str| authorization(&text.into());
        let value = given("abc").unwrap();
        assert_eq!(value.as_bytes(), b"Bearer abc");
        assert!(!format!("{value:?}").contains("abc"));
        let failure = given("a\nb").unwrap_err();
        assert_eq!(failure.exit_code(), 2);
        assert!(!failure.to_string().contains("a\nb"));
        assert_eq!(given("@/no/such/file").unwrap_err().exit_code(), 2);
    }
}
