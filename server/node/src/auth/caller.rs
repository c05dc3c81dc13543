//! The request headers that identify the caller. If a header is repeated, the first value is used.

use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HOST, HeaderValue, ORIGIN};

/// How the requesting page's site relates to the target site. See [Fetch
/// Metadata](https://www.w3.org/TR/fetch-metadata/).
pub(crate) const SEC_FETCH_SITE: &str = "sec-fetch-site";

/// The headers in which proxies pass on their client's address.
const PROXY_HEADERS: [&str; 3] = ["forwarded", "x-forwarded-for", "x-real-ip"];

/// The headers that identify the sender of a request.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Caller<'a> {
    pub(crate) authorization: Option<&'a [u8]>,
    pub(crate) host: Option<&'a [u8]>,
    /// True if an earlier check has found that `host` is not a public domain name.
    pub(crate) is_host_private: bool,
    pub(crate) origin: Option<&'a [u8]>,
    pub(crate) fetch_site: Option<&'a [u8]>,
    /// Whether the request has a header that proxies add.
    pub(crate) is_proxied: bool,
}

impl<'a> Caller<'a> {
    /// Extracts the caller from request headers.
    pub(crate) fn of(headers: &'a HeaderMap) -> Self {
        let value = |name| headers.get(name).map(HeaderValue::as_bytes);
        Caller {
            authorization: value(&AUTHORIZATION),
            host: value(&HOST),
            is_host_private: false,
            origin: value(&ORIGIN),
            fetch_site: headers.get(SEC_FETCH_SITE).map(HeaderValue::as_bytes),
            is_proxied: PROXY_HEADERS.iter().any(|name| headers.contains_key(*name)),
        }
    }

    /// Whether a header of this name shows that a proxy has forwarded the request.
    #[inline]
    pub(crate) fn is_proxy_header(name: &str) -> bool {
        PROXY_HEADERS.iter().any(|known| name.eq_ignore_ascii_case(known))
    }

    /// The token of `Authorization: Bearer TOKEN`.
    pub(crate) fn token(&self) -> Option<&'a [u8]> {
        const SCHEME: &[u8] = b"bearer ";
        let (scheme, token) = self.authorization?.split_at_checked(SCHEME.len())?;
        scheme.eq_ignore_ascii_case(SCHEME).then(|| token.trim_ascii_start())
    }
}
