//! TLS for MySQL connections: the `ssl-mode` of MySQL's own client, on top of the driver's options.
//!
//! Invariant: a connection is never less secure than the mode asks for, nor than the rest of its
//! URL would make it.

use std::sync::Once;

use mysql::SslOpts;

use crate::program::terminal::print_warning;

/// A value of `ssl-mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SslMode {
    Disabled,
    Preferred,
    Required,
    /// `VERIFY_CA` and `VERIFY_IDENTITY`. Both check the host name, because the driver always
    /// trusts the public CAs too, from which anybody can get a certificate for another name.
    Verify,
}

/// How a connection uses TLS.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TlsPolicy {
    /// `None` means plain text.
    pub(super) options: Option<SslOpts>,
    /// Plain text is acceptable if the server does not offer TLS.
    pub(super) is_optional: bool,
}

impl SslMode {
    /// Removes `ssl-mode` from a URL, because the driver does not know it.
    pub(super) fn split_from(url: &str) -> Result<(String, Option<Self>), String> {
        let Some((address, parameters)) = url.split_once('?') else {
            return Ok((url.to_owned(), None));
        };

        let mut mode = None;
        let mut rest = Vec::new();
        for parameter in parameters.split('&') {
            match parameter.strip_prefix("ssl-mode=") {
                Some(_) if mode.is_some() => {
                    return Err("the address has ssl-mode twice: remove one".to_owned());
                }
                Some(value) => mode = Some(Self::parse(value)?),
                None => rest.push(parameter),
            }
        }

        Ok((format!("{address}?{}", rest.join("&")), mode))
    }

    fn parse(value: &str) -> Result<Self, String> {
        match value.to_ascii_uppercase().as_str() {
            "DISABLED" => Ok(Self::Disabled),
            "PREFERRED" => Ok(Self::Preferred),
            "REQUIRED" => Ok(Self::Required),
            "VERIFY_CA" | "VERIFY_IDENTITY" => Ok(Self::Verify),
            _ => Err(format!(
                "ssl-mode={value} is invalid: use DISABLED, PREFERRED, REQUIRED, VERIFY_CA or \
                 VERIFY_IDENTITY"
            )),
        }
    }
}

impl TlsPolicy {
    /// Combines the mode with the TLS options that the driver has read from the URL. Fails if they
    /// contradict each other.
    pub(super) fn new(
        mode: Option<SslMode>,
        from_url: Option<&SslOpts>,
        may_use_socket: bool,
    ) -> Result<Self, &'static str> {
        let unverified = || SslOpts::default().with_danger_accept_invalid_certs(true);
        let skips_check =
            |options: &SslOpts| options.accept_invalid_certs() || options.skip_domain_validation();

        let options = match (mode, from_url) {
            (Some(SslMode::Required | SslMode::Verify), _) if may_use_socket => {
                return Err(
                    "ssl-mode asks for TLS, which the sink does not use on a local socket: \
                            remove ssl-mode, or socket and prefer_socket",
                );
            }
            (Some(SslMode::Disabled), Some(_)) => {
                return Err(
                    "ssl-mode=DISABLED contradicts the other TLS parameters: remove it or them",
                );
            }
            (Some(SslMode::Verify), Some(options)) if skips_check(options) => {
                return Err("ssl-mode asks for a check that a danger_ parameter skips: remove one");
            }

            (_, Some(options)) => Some(options.clone()),
            (None | Some(SslMode::Disabled), None) => None,
            (Some(SslMode::Preferred | SslMode::Required), None) => Some(unverified()),
            (Some(SslMode::Verify), None) => Some(SslOpts::default()),
        };

        if mode == Some(SslMode::Required) && from_url.is_none() {
            warn_once();
        }
        let is_optional = mode == Some(SslMode::Preferred) && from_url.is_none();
        Ok(TlsPolicy { options, is_optional })
    }
}

fn warn_once() {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        print_warning(format_args!(
            "ssl-mode=REQUIRED does not verify the database's certificate: add \
             &root_cert_path=FILE with the certificate of its CA, and, if the database's \
             certificate lacks its host name, &danger_skip_domain_validation=true"
        ));
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(parameters: &str) -> Result<TlsPolicy, String> {
        let (url, mode) = SslMode::split_from(&format!("mysql://shop@db/shop?{parameters}"))?;
        let opts = mysql::Opts::from_url(&url).unwrap();
        Ok(TlsPolicy::new(mode, opts.get_ssl_opts(), opts.get_socket().is_some())?)
    }

    #[test]
    fn no_mode_weakens_a_url_with_a_ca_file() {
        let verified = policy("root_cert_path=ca.pem").unwrap();
        assert!(verified.options.is_some() && !verified.is_optional);

        for mode in ["PREFERRED", "required", "VERIFY_CA", "VERIFY_IDENTITY"] {
            let with_mode = policy(&format!("ssl-mode={mode}&root_cert_path=ca.pem"));
            assert_eq!(with_mode.unwrap(), verified, "{mode}");
        }
    }

    #[test]
    fn an_unknown_or_contradicted_mode_is_refused() {
        for (parameters, named) in [
            ("ssl-mode=yes", "VERIFY_IDENTITY"),
            ("ssl-mode=REQUIRED&ssl-mode=DISABLED", "twice"),
            ("ssl-mode=DISABLED&root_cert_path=ca.pem", "contradicts"),
            ("ssl-mode=VERIFY_CA&danger_accept_invalid_certs=true", "danger_"),
            ("ssl-mode=VERIFY_IDENTITY&danger_skip_domain_validation=true", "danger_"),
            ("ssl-mode=REQUIRED&socket=/run/mysqld.sock", "socket"),
        ] {
            assert!(policy(parameters).unwrap_err().contains(named), "{parameters}");
        }
    }
}
