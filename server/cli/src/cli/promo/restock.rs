//! Sends a change with `add_quantity`, which needs the promotion's version.
//!
//! Invariant: the change is sent with a newer version only after a conflict, which proves that it
//! had no effect. After an unknown outcome, the user gets a command with the same version.

use std::ffi::OsString;

use qiang_api::reply::promotion_view::PromotionJson;
use qiang_consumers::client::{Client, ClientResponse};
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{printable, shell_quoted};
use serde_json::Value;

/// How often the change is sent while other changes get ahead of it.
const ATTEMPTS_MAX: usize = 16;

/// Sends `change` with the current version of the promotion at `path`. `arguments` is the command
/// line.
pub(super) async fn send(
    client: &Client,
    path: &str,
    mut change: Value,
    arguments: &[OsString],
) -> Result<ClientResponse, Failure> {
    let mut attempts = 0;
    loop {
        let PromotionJson { version, added, .. } = client.get(path).await?.read()?;
        change["expected_version"] = version.into();
        attempts += 1;

        let failure = match client.merge(path, &change).await {
            Ok(changed) => return Ok(changed),
            Err(failure) => failure,
        };

        let is_conflict =
            matches!(failure, Failure::Refused(_)) && failure.has_code("version_conflict");
        if !is_conflict || attempts == ATTEMPTS_MAX {
            return Err(failure.with_outcome_advice(&format!(
                "but with --expected-version, so that it cannot count twice:\n  {}\n\
                 If that gets version_conflict, check `added` with `qiang promo get`. \
                 It was {added} before this command",
                with_version(arguments, version)
            )));
        }
    }
}

/// The command line with `--expected-version`, for a shell. It has a placeholder for a token,
/// because errors end up in logs.
fn with_version(arguments: &[OsString], version: u64) -> String {
    let mut words: Vec<String> = Vec::new();
    for argument in arguments.iter().map(|argument| argument.to_string_lossy()) {
        let (prefix, token) = match argument.strip_prefix("--token=") {
            Some(token) => ("--token=", Some(token)),
            None if words.last().is_some_and(|flag| flag == "--token") => ("", Some(&*argument)),
            None => ("", None),
        };
        words.push(match token {
            Some(token) if !token.starts_with('@') => format!("{prefix}TOKEN"),
            _ => shell_quoted(&argument),
        });
    }

    let end_of_flags = words.iter().position(|word| word == "--").unwrap_or(words.len());
    words.insert(end_of_flags, format!("--expected-version {version}"));
    printable(&words.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_repeated_command_has_the_version_and_no_token() {
        for (given, repeated) in [
            ("qiang|--title|Tea set", "qiang --title 'Tea set' --expected-version 7"),
            ("qiang|--token|secret|A", "qiang --token TOKEN A --expected-version 7"),
            ("qiang|--token=secret", "qiang --token=TOKEN --expected-version 7"),
            ("qiang|--token|@file", "qiang --token @file --expected-version 7"),
            ("qiang|--|-A", "qiang --expected-version 7 -- -A"),
        ] {
            let arguments: Vec<OsString> = given.split('|').map(OsString::from).collect();
            assert_eq!(with_version(&arguments, 7), repeated);
        }
    }
}
