//! Explains why TLS has refused a certificate, and what to change. Nodes, sinks and commands all
//! use it, because rustls names most causes only by an identifier.

use std::error::Error;
use std::io;

use tokio_rustls::rustls::{self, CertificateError};

/// The TLS error that has caused `error`, or `error` itself if it is one.
pub fn tls_error_in<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    let cause_of = |error: &&'a (dyn Error + 'static)| -> Option<&'a (dyn Error + 'static)> {
        // `io::Error::source` skips the wrapped error, so use `get_ref`.
        match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(inner) => Some(inner),
            None => (*error).source(),
        }
    };
    std::iter::successors(Some(error), cause_of).find_map(|error| error.downcast_ref())
}

/// The cause and the remedy, if `error` is the refusal of a certificate. `ca_setting` is the option
/// that names the trusted certificate authorities (CAs).
pub fn explain_refused_certificate(
    error: &(dyn Error + 'static),
    ca_setting: &str,
) -> Option<String> {
    let rustls::Error::InvalidCertificate(refusal) = tls_error_in(error)? else {
        return None;
    };

    let (cause, remedy) = match refusal {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            return Some(format!(
                "no trusted CA has signed the certificate; give the certificate of its CA with \
                 {ca_setting}, and put any intermediate certificates after it in its file"
            ));
        }
        CertificateError::NotValidForNameContext { expected, .. } => {
            return Some(format!(
                "the certificate is not for the host {}; connect to a host that its \
                 subjectAltName lists, or issue it again with this one",
                expected.to_str()
            ));
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            ("has expired", "renew it, or correct this machine's clock")
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            ("is not valid yet", "check the clocks of this machine and of its issuer")
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => (
            "is for another purpose",
            "issue it again with the extended key usage serverAuth, and for a peer also clientAuth",
        ),
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => (
            "uses an unsupported algorithm",
            "issue it again with SHA-256, and with RSA of at least 2048 bits or the curve P-256",
        ),
        CertificateError::Other(other) => match other.0.downcast_ref() {
            Some(webpki::Error::CaUsedAsEndEntity) => (
                "is that of a CA, as `openssl req -x509` makes by default",
                "issue it again with `-addext basicConstraints=critical,CA:FALSE`",
            ),
            Some(webpki::Error::EndEntityUsedAsCa) => (
                "was signed by an intermediate certificate that is not a CA",
                "issue the intermediate one again with basicConstraints=CA:TRUE",
            ),
            Some(webpki::Error::UnsupportedCertVersion) => (
                "has X.509 version 1, which lacks extensions",
                "issue it again with a subjectAltName",
            ),
            _ => return Some(unusual(&other.0)),
        },
        refusal => return Some(unusual(refusal)),
    };
    Some(format!("the certificate {cause}; {remedy}"))
}

fn unusual(cause: &dyn std::fmt::Display) -> String {
    format!(
        "the certificate is invalid ({cause}); inspect it with `openssl x509 -text`, and issue it \
         again"
    )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn explain(refusal: CertificateError) -> String {
        let wrapped = io::Error::other(io::Error::other(rustls::Error::from(refusal)));
        explain_refused_certificate(&wrapped, "--ca").unwrap()
    }

    #[test]
    fn only_an_unknown_issuer_is_blamed_on_the_trusted_authorities() {
        assert!(explain(CertificateError::UnknownIssuer).contains("--ca"));

        let other =
            |error: webpki::Error| CertificateError::Other(rustls::OtherError(Arc::new(error)));
        for (refusal, remedy) in [
            (CertificateError::Expired, "renew"),
            (other(webpki::Error::CaUsedAsEndEntity), "CA:FALSE"),
            (other(webpki::Error::UnsupportedCertVersion), "subjectAltName"),
            (other(webpki::Error::NameConstraintViolation), "(NameConstraintViolation)"),
        ] {
            let text = explain(refusal);
            assert!(text.contains(remedy) && !text.contains("--ca"), "{text}");
        }
    }

    #[test]
    fn another_error_is_not_explained() {
        assert_eq!(explain_refused_certificate(&io::Error::other("no route"), "--ca"), None);
        assert_eq!(explain_refused_certificate(&rustls::Error::DecryptError, "--ca"), None);
    }
}
