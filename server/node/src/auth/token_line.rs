//! One line of a file of named tokens: `NAME ROLE[,ROLE…] TOKEN`, where the token may be given as
//! `sha256:HEX`.
//!
//! Invariant: an error never quotes the line, because any of its words may be a token.

use hex::FromHex as _;
use qiang_api::tokens::check_token;

use super::Roles;
use super::identity::{KnownToken, TokenHash, hash_token};

/// The prefix that marks the hash of a token. A token cannot contain a colon.
const HASH_PREFIX: &str = "sha256:";

/// Maximum length of a token's name. It fits an email address, and keeps log lines short.
const NAME_BYTES_MAX: usize = 64;

/// The name of all tokens in `http.admin_tokens`.
pub(super) const ADMIN_TOKENS: &str = "admin_tokens";

/// The prefix of generated tokens. It lets secret scanners recognize them.
const GENERATED_PREFIX: &str = "qiang_";

/// Parses a line that is neither empty nor a comment.
pub(super) fn parse(line: &str) -> Result<KnownToken, String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [name, roles, token] = words[..] else {
        return Err(format!(
            "expected the 3 words NAME ROLE[,ROLE…] TOKEN, but found {}: `qiang token new` prints such a line",
            words.len()
        ));
    };

    check_token_name(name)?;
    let roles = roles.split(',').map(str::parse).collect::<Result<_, _>>()?;

    let hash = if let Some(digits) = token.strip_prefix(HASH_PREFIX) {
        TokenHash::from_hex(digits)
            .map_err(|_| "`sha256:` must be followed by 64 hexadecimal digits")?
    } else {
        check_token(token)?;
        hash_token(token.as_bytes())
    };

    Ok(KnownToken { name: name.to_owned(), roles, hash })
}

/// Validates the name of a token.
///
/// # Errors
/// A description of the rule that the name breaks.
pub fn check_token_name(name: &str) -> Result<(), String> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._@".contains(&byte);
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(allowed) {
        return Err(format!(
            "a token's name must have 1 to {NAME_BYTES_MAX} of the characters A-Z a-z 0-9 - . _ @"
        ));
    }

    if name == ADMIN_TOKENS {
        return Err(format!("the name {ADMIN_TOKENS} is reserved for the tokens of that setting"));
    }
    Ok(())
}

/// Generates a token of 256 random bits. Returns the token and its line for the token file. The
/// line contains the token's hash instead of the token.
///
/// # Errors
/// The operating system provides no random numbers.
pub fn generate_token(
    name: &str,
    roles: Roles,
) -> Result<(String, String), ring::error::Unspecified> {
    let random: [u8; 32] = ring::rand::generate(&ring::rand::SystemRandom::new())?.expose();
    let token = format!("{GENERATED_PREFIX}{}", hex::encode(random));

    let hash = hex::encode(hash_token(token.as_bytes()));
    let line = format!("{name} {} {HASH_PREFIX}{hash}", roles.names().join(","));
    Ok((token, line))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::Role;

    const TOKEN: &str = "secret-0123456789abcdef0123456789abcdef";

    /// From `printf %s "$TOKEN" | sha256sum`.
    const HASH: &str = "3783272df6d0c9e93401dc39c6a3f8b546f10ce0057f672a3f4809946921946d";

    #[test]
    fn a_token_and_its_hash_mean_the_same() {
        let plain = parse(&format!("li.lei@example.com\tsupport,monitor  {TOKEN}")).unwrap();
        assert_eq!(plain.name, "li.lei@example.com");
        assert_eq!(plain.roles.names(), ["monitor", "support"]);
        for hash in [HASH.to_owned(), HASH.to_uppercase()] {
            let line = format!("li.lei@example.com monitor,support sha256:{hash}");
            assert_eq!(parse(&line).unwrap(), plain);
        }
    }

    #[test]
    fn a_generated_line_matches_its_token_and_does_not_contain_it() {
        let (token, line) = generate_token("shop", Role::Checkout.into()).unwrap();
        assert_eq!(parse(&line), parse(&format!("shop checkout {token}")));
        assert!(parse(&line).is_ok() && !line.contains(&token[GENERATED_PREFIX.len()..]));
        assert_ne!(generate_token("shop", Roles::default()).unwrap().0, token);
    }

    #[test]
    fn errors_name_the_cause_and_never_quote_the_line() {
        for (line, cause) in [
            (TOKEN.to_owned(), "found 1"),
            (format!("shop checkout, monitor {TOKEN}"), "found 4"),
            (format!("shop {TOKEN} checkout"), "unknown role"),
            (format!("shop client {TOKEN}"), "unknown role"),
            (format!("shop checkout, {TOKEN}"), "unknown role"),
            (format!("{TOKEN}= checkout shop"), "name must have"),
            (format!("{} admin {TOKEN}", "n".repeat(65)), "1 to 64"),
            (format!("admin_tokens monitor {TOKEN}"), "reserved"),
            ("shop checkout secret".to_owned(), "of 6 characters"),
            (format!("shop checkout sha256:{TOKEN}"), "64 hexadecimal"),
            (format!("shop checkout sha256:{HASH}00"), "64 hexadecimal"),
            (format!("shop feed sha256:+{}", &HASH[1..]), "hexadecimal"),
            (format!("shop feed sha256:é{}", &HASH[2..]), "hexadecimal"),
        ] {
            let error = parse(&line).unwrap_err();
            assert!(error.contains(cause), "{line}: {error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
