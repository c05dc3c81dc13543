//! Basic authentication at the receiver. The user is in the URL, and the password is not.

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hyper::header::HeaderValue;
use percent_encoding::percent_decode_str;

use crate::program::{Failure, Password};

/// The variable with the receiver's password.
pub(super) const PASSWORD: &str = "QIANG_WEBHOOK_PASSWORD";

pub(super) struct Login {
    /// Percent-encoded, as in the URL.
    user: String,
    password: Password,
    header: Mutex<HeaderValue>,
}

impl Login {
    /// Returns `None` if the URL has no user. A user without a password gets an empty one.
    pub(super) fn new(user: Option<&str>, file: Option<&Path>) -> Result<Option<Self>, Failure> {
        let password = Password::read(file, PASSWORD)?;
        let Some(user) = user else {
            if password.current().is_some_and(|password| !password.is_empty()) {
                return Err(Failure::Usage(format!(
                    "{PASSWORD} or --password-file is set, but the URL has no user: write \
                     https://USER@HOST/PATH"
                )));
            }
            return Ok(None);
        };

        let header = Mutex::new(header_of(user, &password));
        Ok(Some(Login { user: user.to_owned(), password, header }))
    }

    /// The value of `Authorization`.
    pub(super) fn header(&self) -> HeaderValue {
        self.header.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reads the password's file again, because the receiver has refused the login.
    pub(super) fn reload(&self) {
        let header = header_of(&self.user, &self.password);
        *self.header.lock().unwrap_or_else(PoisonError::into_inner) = header;
    }
}

fn header_of(user: &str, password: &Password) -> HeaderValue {
    let mut credentials: Vec<u8> = percent_decode_str(user).collect();
    credentials.push(b':');
    credentials.extend(password.current().unwrap_or_default().bytes());

    let text = format!("Basic {}", BASE64_STANDARD.encode(credentials));
    let mut value = HeaderValue::from_str(&text).expect("base64 is valid in a header");
    value.set_sensitive(true);
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_user_is_decoded_and_the_password_follows_its_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let basic = |text: &str| format!("Basic {}", BASE64_STANDARD.encode(text));

        std::fs::write(&file, "a%2F/b\n").unwrap();
        let login = Login::new(Some("ann%40shop"), Some(file.path())).unwrap().unwrap();
        assert_eq!(login.header(), basic("ann@shop:a%2F/b"));

        std::fs::write(&file, "rotated").unwrap();
        login.reload();
        assert_eq!(login.header(), basic("ann@shop:rotated"));

        assert!(Login::new(None, Some(file.path())).is_err());
    }
}
