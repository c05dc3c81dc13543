//! Protects a node without tokens from web pages that are open in a browser on its machine.

use hyper::Method;

use super::host::{is_origin_of, is_public_name};
use super::{Caller, Denied};

/// Rejects cross-origin writes (CSRF), which browsers mark with headers that a page cannot forge.
/// Also rejects every request whose `Host` is a domain name. This stops DNS rebinding, in which an
/// attacker's domain resolves to this machine, so the attacker's page looks same-origin.
pub(super) fn refuse_foreign_page(method: &Method, caller: &Caller<'_>) -> Result<(), Denied> {
    let only_reads = matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS);
    let has_public_host = !caller.is_host_private && caller.host.is_some_and(is_public_name);
    if !only_reads && is_foreign_page(caller) || has_public_host {
        return Err(Denied::ForeignPage);
    }
    Ok(())
}

/// Browsers send `Origin` with every write, but `Sec-Fetch-Site` only over TLS or to a loopback
/// address. `Sec-Fetch-Site` takes precedence, because it also works behind a gateway that rewrites
/// `Host`.
fn is_foreign_page(caller: &Caller<'_>) -> bool {
    let is_same_origin = |origin| caller.host.is_some_and(|host| is_origin_of(host, origin));
    match caller.fetch_site {
        Some(b"same-origin") => false,
        Some(b"none") | None => !caller.origin.is_none_or(is_same_origin),
        Some(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_tokens_a_domain_name_as_host_is_rejected() {
        let accepts_host = |host: &str| {
            let caller = Caller { host: Some(host.as_bytes()), ..Caller::default() };
            refuse_foreign_page(&Method::GET, &caller).is_ok()
        };
        for host in ["127.0.0.1:7400", "localhost:7400", "[::1]:7400", "shop.localhost", "qiang"] {
            assert!(accepts_host(host), "{host}");
        }
        for host in ["evil.example:7400", "EVIL.example.", "127.0.0.1.evil.example"] {
            assert!(!accepts_host(host), "{host}");
        }
    }
}
