//! Access control: the TLS configuration and the token checks.
//!
//! Invariant: tokens and TLS cannot be turned off while the node runs. They can be reloaded, and a
//! failed reload changes nothing.

use std::path::PathBuf;
use std::sync::{PoisonError, RwLock};

use hyper::Method;
use jiff::Timestamp;
use qiang_raft::peer::{TlsError, certificates};
use tokio_rustls::TlsAcceptor;

use super::certificate::Certificate;
use super::host::{is_origin_of, is_public_name};
use super::roles::{Role, RoleConflict, TokenTable};
use super::{Caller, Denied, tls};
use crate::settings::node_config::HttpSection;
use crate::settings::origins::Origins;
use crate::settings::tokens;

/// Why the authentication settings cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AuthError {
    /// Tokens of a role cannot be used.
    #[error("{key}: {source}")]
    Tokens {
        /// The name of the setting.
        key: &'static str,
        /// The cause.
        source: tokens::TokenError,
    },
    /// One token has both roles.
    #[error("http.client_tokens and http.admin_tokens share a token: give each role its own")]
    BothRoles,
    /// The certificate cannot be used.
    #[error("no TLS for clients: {0}")]
    Tls(#[from] TlsError),
}

/// The tokens and the TLS configuration of the client interface.
#[derive(Default)]
pub struct Auth {
    token_table: Option<RwLock<TokenTable>>,
    tls: Option<RwLock<ServerTls>>,
    /// Whether anyone may read `/v1/availability`.
    pub(crate) availability_public: bool,
    /// The origins whose pages may read `/v1/availability`.
    pub(crate) availability_origins: Origins,
}

/// The TLS acceptor and its certificate.
struct ServerTls {
    acceptor: TlsAcceptor,
    certificate: Certificate,
    path: PathBuf,
}

impl ServerTls {
    fn unusable(&self, why: String) -> TlsError {
        let path = self.path.clone();
        TlsError::Certificate { path, why }
    }
}

impl Auth {
    /// Loads the tokens and the certificate from the settings.
    ///
    /// # Errors
    /// A file cannot be read, or its content is invalid.
    pub fn load(section: &HttpSection) -> Result<Self, AuthError> {
        let token_table = read_tokens(section)?;
        Ok(Auth {
            token_table: section.has_tokens().then(|| RwLock::new(token_table)),
            tls: read_tls(section)?.map(RwLock::new),
            availability_public: section.availability_public,
            availability_origins: section.availability_origins.clone(),
        })
    }

    /// Reloads the tokens and the certificate. Connections stay open, but their next requests need
    /// a currently valid token. `host` is the host that this node advertises to clients.
    ///
    /// # Errors
    /// As [`Self::load`], or the certificate is not currently valid or belongs to another host.
    /// Nothing changes on error.
    pub fn reload(&self, section: &HttpSection, host: &str) -> Result<(), AuthError> {
        let (new_access, new_tls) = (read_tokens(section)?, read_tls(section)?);
        if let (Some(tls), Some(new)) = (&self.tls, new_tls) {
            let mut tls = tls.write().unwrap_or_else(PoisonError::into_inner);
            let (next, present) = (&new.certificate, &tls.certificate);
            let checked = next.check_replacement(present, host, Timestamp::now());
            checked.map_err(|why| new.unusable(why))?;
            *tls = new;
        }
        if let Some(token_table) = &self.token_table {
            *token_table.write().unwrap_or_else(PoisonError::into_inner) = new_access;
        }
        Ok(())
    }

    /// A warning for operators if the certificate is not currently valid. The node still runs,
    /// because the cluster may need its vote.
    pub fn certificate_warning(&self) -> Option<String> {
        let tls = self.tls.as_ref()?.read();
        let tls = tls.unwrap_or_else(PoisonError::into_inner);
        let why = tls.certificate.check_time(Timestamp::now()).err()?;
        let path = tls.path.display();
        Some(format!(
            "clients will refuse the certificate in {path}: {why}; replace it and reload"
        ))
    }

    /// Whether clients must present a token.
    pub fn needs_tokens(&self) -> bool {
        self.token_table.is_some()
    }

    /// Whether TLS is enabled.
    pub fn uses_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// The acceptor for a new connection, if TLS is enabled.
    pub(crate) fn tls(&self) -> Option<TlsAcceptor> {
        let tls = self.tls.as_ref()?.read();
        Some(tls.unwrap_or_else(PoisonError::into_inner).acceptor.clone())
    }

    /// Whether the caller has admin rights. Without tokens, every caller does.
    pub(crate) fn is_admin(&self, caller: &Caller<'_>) -> bool {
        self.token_table.as_ref().is_none_or(|token_table| {
            let token_table = token_table.read().unwrap_or_else(PoisonError::into_inner);
            caller.token().and_then(|token| token_table.role_of(token)) == Some(Role::Admin)
        })
    }

    /// Authorizes an HTTP request. Without tokens, every request is allowed except cross-origin
    /// requests from a browser on this machine.
    ///
    /// # Errors
    /// 401 or 403.
    pub(crate) fn check(
        &self,
        needed: Option<Role>,
        method: &Method,
        caller: &Caller<'_>,
    ) -> Result<(), Denied> {
        if self.token_table.is_none() {
            return refuse_foreign_page(method, caller);
        }
        self.check_token(needed, caller.token())
    }

    /// Authorizes a client of any protocol by its token.
    ///
    /// # Errors
    /// 401 or 403.
    pub(crate) fn check_token(
        &self,
        needed: Option<Role>,
        token: Option<&[u8]>,
    ) -> Result<(), Denied> {
        let Some(token_table) = &self.token_table else {
            return Ok(());
        };
        let token_table = token_table.read().unwrap_or_else(PoisonError::into_inner);
        token_table.check(needed, token)
    }

    /// Whether this token is valid.
    pub(crate) fn knows(&self, token: &[u8]) -> bool {
        self.token_table.as_ref().is_some_and(|token_table| {
            let token_table = token_table.read().unwrap_or_else(PoisonError::into_inner);
            token_table.role_of(token).is_some()
        })
    }
}

/// Rejects cross-origin writes (CSRF). Browsers mark them with headers that a page cannot forge.
/// With DNS rebinding, however, a foreign page appears to be same-origin, so every request whose
/// `Host` is a domain name is rejected too.
fn refuse_foreign_page(method: &Method, caller: &Caller<'_>) -> Result<(), Denied> {
    let only_reads = matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS);
    if !only_reads && is_foreign_page(caller) || caller.host.is_some_and(is_public_name) {
        return Err(Denied::ForeignPage);
    }
    Ok(())
}

/// Browsers send `Sec-Fetch-Site` only over TLS and to loopback addresses, and `Origin` with every
/// write. `Sec-Fetch-Site` takes precedence, because it also works behind a gateway that rewrites
/// `Host`.
fn is_foreign_page(caller: &Caller<'_>) -> bool {
    let is_own = |origin| caller.host.is_some_and(|host| is_origin_of(host, origin));
    match caller.fetch_site {
        Some(b"same-origin") => false,
        Some(b"none") | None => !caller.origin.is_none_or(is_own),
        Some(_) => true,
    }
}

fn read_tokens(section: &HttpSection) -> Result<TokenTable, AuthError> {
    let mut token_table = TokenTable::default();
    for (role, key, list) in [
        (Role::Client, "http.client_tokens", &section.client_tokens),
        (Role::Admin, "http.admin_tokens", &section.admin_tokens),
    ] {
        let tokens = list.load();
        let tokens = tokens.map_err(|source| AuthError::Tokens { key, source })?;
        let admitted = token_table.add(role, &tokens);
        admitted.map_err(|RoleConflict| AuthError::BothRoles)?;
    }
    Ok(token_table)
}

fn read_tls(section: &HttpSection) -> Result<Option<ServerTls>, TlsError> {
    let Some((path, key)) = section.tls() else {
        return Ok(None);
    };
    let chain = certificates(path)?;
    let certificate = chain.first().and_then(|own| Certificate::read(own));
    let acceptor = tls::acceptor(chain, path, key)?;
    let certificate = certificate.ok_or_else(|| TlsError::Certificate {
        path: path.to_owned(),
        why: "cannot read its validity period".to_owned(),
    })?;
    Ok(Some(ServerTls {
        acceptor,
        certificate,
        path: path.to_owned(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::Request;

    const TOKEN: &str = "0123456789abcdef0123456789abcdef";

    fn section(toml: &str) -> HttpSection {
        toml::from_str(toml).unwrap()
    }

    fn is_allowed(auth: &Auth, token: &str) -> bool {
        let request = Request::get("/v1/config").header("authorization", format!("Bearer {token}"));
        let (head, ()) = request.body(()).unwrap().into_parts();
        let caller = Caller::of(&head.headers);
        auth.check(Some(Role::Client), &head.method, &caller)
            .is_ok()
    }

    #[test]
    fn a_token_with_two_roles_is_refused() {
        let both = section(&format!(
            "client_tokens = \"{TOKEN}\"\nadmin_tokens = \"{TOKEN}\""
        ));
        assert!(matches!(Auth::load(&both), Err(AuthError::BothRoles)));
    }

    #[test]
    fn reloaded_tokens_replace_the_old_ones_unless_they_are_invalid() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let write = |text: &str| std::fs::write(file.path(), text).unwrap();
        let settings = section(&format!("client_tokens = \"@{}\"", file.path().display()));
        let next = TOKEN.to_uppercase();
        write(TOKEN);
        let auth = Auth::load(&settings).unwrap();
        assert!(auth.needs_tokens() && !auth.uses_tls());
        assert!(is_allowed(&auth, TOKEN) && !is_allowed(&auth, &next));
        write(&next);
        auth.reload(&settings, "node").unwrap();
        assert!(!is_allowed(&auth, TOKEN) && is_allowed(&auth, &next));
        for unusable in ["", "short"] {
            write(unusable);
            auth.reload(&settings, "node").unwrap_err();
            assert!(is_allowed(&auth, &next));
        }
    }

    #[test]
    fn without_tokens_a_domain_name_as_host_is_rejected() {
        let auth = Auth::default();
        let accepts_host = |host: &str| {
            let caller = Caller {
                host: Some(host.as_bytes()),
                ..Caller::default()
            };
            auth.check(Some(Role::Client), &Method::GET, &caller)
                .is_ok()
        };
        for host in [
            "127.0.0.1:7400",
            "localhost:7400",
            "[::1]:7400",
            "shop.localhost",
            "qiang",
        ] {
            assert!(accepts_host(host), "{host}");
        }
        for host in [
            "evil.example:7400",
            "EVIL.example.",
            "127.0.0.1.evil.example",
        ] {
            assert!(!accepts_host(host), "{host}");
        }
    }

    #[test]
    fn without_tokens_every_client_is_allowed() {
        assert!(is_allowed(&Auth::default(), "any"));
    }
}
