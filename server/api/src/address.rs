//! Keeps passwords out of the addresses in flags and settings, and out of errors about them.
//!
//! Invariant: an address with a password is refused before it is split, used or quoted. A password
//! may contain any character, so a part of such a text may be a part of the password.

/// Checks that an address, or a list of them, has no `user:password@`.
///
/// # Errors
/// The text has an `@`. The message does not quote it.
pub fn check_no_password(text: &str) -> Result<(), String> {
    if text.contains('@') {
        return Err("an address cannot contain a user or a password".to_owned());
    }
    Ok(())
}

/// A value as an error may quote it. If it may be a URL with a secret in its password, path or
/// query, everything after its first colon is hidden.
pub fn without_secrets(text: &str) -> String {
    let has_path_or_query =
        text.split_once("://").is_some_and(|(_, address)| address.contains(['/', '?']));

    match text.split_once(':') {
        Some((start, rest)) if rest.contains('@') || has_path_or_query => format!("{start}:***"),
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_value_that_may_have_a_secret_is_hidden() {
        for (text, shown) in [
            ("http://ann:secret@host:1", "http:***"),
            ("ann:se,c/ret@host", "ann:***"),
            ("jdbc:mysql://host/shop?password=secret", "jdbc:***"),
            ("https://host:1", "https://host:1"),
            ("ann@shop.example", "ann@shop.example"),
        ] {
            assert_eq!(without_secrets(text), shown);
        }
    }
}
