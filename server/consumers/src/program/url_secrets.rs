//! Finds and hides the secrets of URLs in a command's arguments.
//!
//! Invariants:
//! - A URL with a password is refused, because the process list shows it to every local user.
//! - No usage error quotes a URL's user, password, path or query, because services log errors.

use std::ffi::OsStr;
use std::marker::PhantomData;
use std::str::FromStr;

use clap::builder::TypedValueParser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use qiang_api::address::{check_no_password, without_secrets};

/// A URL without a password: `SCHEME://USER@HOSTS/PATH?QUERY`. Nothing is percent-decoded.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct UrlParts<'a> {
    pub(crate) user: Option<&'a str>,
    /// One host with its optional port, or several with commas between them.
    pub(crate) hosts: &'a str,
    /// The path and the query.
    pub(crate) tail: &'a str,
}

impl<'a> UrlParts<'a> {
    /// Splits what follows a URL's `://`. `variable` is the one that takes the password instead.
    ///
    /// # Errors
    /// The URL has a password, or may have one.
    pub(crate) fn split(rest: &'a str, variable: &str) -> Result<Self, String> {
        let (authority, tail) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let parts = match authority.rsplit_once('@') {
            Some((user, hosts)) => UrlParts { user: Some(user), hosts, tail },
            None => UrlParts { user: None, hosts: authority, tail },
        };

        if parts.has_password() || parts.may_have_cut_password() {
            return Err(password_refusal(variable));
        }
        Ok(parts)
    }

    fn path(&self) -> &'a str {
        self.tail.split_once('?').map_or(self.tail, |(path, _)| path)
    }

    /// The name and the value of each parameter.
    pub(crate) fn parameters(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let (_, query) = self.tail.split_once('?').unwrap_or_default();
        query.split('&').map(|parameter| parameter.split_once('=').unwrap_or((parameter, "")))
    }

    fn has_password(&self) -> bool {
        self.user.is_some_and(|user| user.contains(':'))
    }

    /// A `/`, `?` or `#` in a password ends the authority early. The user then looks like a host,
    /// the start of the password like its port, and the `@` is in the path or the query.
    fn may_have_cut_password(&self) -> bool {
        let ports: Vec<&str> = self
            .hosts
            .split(',')
            .filter(|host| !host.ends_with(']'))
            .filter_map(|host| Some(host.rsplit_once(':')?.1))
            .collect();
        if ports.is_empty() {
            // The user itself may be a secret token.
            return self.path().replace("/@", "").contains('@');
        }

        let has_user = self.user.is_some() || self.parameters().any(|(name, _)| name == "user");
        let is_plausible = has_user && ports.iter().all(|port| port.parse::<u16>().is_ok());
        let is_cut = |(name, value): (&str, &str)| {
            name.contains('@') || value.contains('@') && !is_plausible
        };
        self.path().contains('@') || self.parameters().any(is_cut)
    }
}

/// Why a URL with a password is refused.
pub(crate) fn password_refusal(variable: &str) -> String {
    format!(
        "a password in a URL is visible to every user of this machine: give it in {variable} or \
         --password-file. Write an @ after the host as %40"
    )
}

/// Parses a URL for clap, whose own errors would quote it.
#[derive(Debug, Clone)]
pub struct UrlParser<T>(PhantomData<T>);

impl<T> Default for UrlParser<T> {
    fn default() -> Self {
        UrlParser(PhantomData)
    }
}

impl<T: FromStr<Err = String> + Clone + Send + Sync + 'static> TypedValueParser for UrlParser<T> {
    type Value = T;

    fn parse_ref(
        &self,
        command: &clap::Command,
        _: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<T, clap::Error> {
        value.to_string_lossy().parse().map_err(|why| {
            command.clone().error(ErrorKind::ValueValidation, format!("invalid URL: {why}"))
        })
    }
}

/// Hides the secrets of a misplaced URL that `error` quotes: everything after its first colon.
pub fn hide_in(error: &mut clap::Error) {
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand]
    {
        if let Some(ContextValue::String(text)) = error.get(kind) {
            error.insert(kind, ContextValue::String(without_secrets(text)));
        }
    }
}

/// Parses a flag whose addresses another program or a node checks.
///
/// # Errors
/// The text may have a password, which that program's errors would repeat.
pub fn address_without_password(text: &str) -> Result<String, String> {
    check_no_password(text)?;
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_refused_wherever_a_delimiter_cuts_it() {
        for start in ["", "12", "secret"] {
            for end in ["", "@x", "/x", "/", "?x", "?x=y", "#x", "/x?y=z"] {
                for hosts in ["host", "host:80", "a:1,b:2", "[::1]"] {
                    let url = format!("shop:{start}{end}@{hosts}/shop");
                    let why = UrlParts::split(&url, "VARIABLE").expect_err(&url);
                    assert!(why.contains("VARIABLE") && !why.contains("secret"), "{why}");
                }
            }
        }
        assert!(UrlParts::split("to/ken@host/", "").is_err());
    }

    #[test]
    fn a_url_without_a_password_keeps_its_hosts() {
        for (url, user, hosts) in [
            ("shop@a:5432,b:5432/shop?sslrootcert=/a@b", Some("shop"), "a:5432,b:5432"),
            ("db:5432/shop?user=shop@db", None, "db:5432"),
            ("ann@shop.example@[::1]:8080", Some("ann@shop.example"), "[::1]:8080"),
            ("[::1]/@shop", None, "[::1]"),
            ("host/a%40b?to=a@b", None, "host"),
        ] {
            let parts = UrlParts::split(url, "").expect(url);
            assert_eq!((parts.user, parts.hosts), (user, hosts));
        }
    }
}
