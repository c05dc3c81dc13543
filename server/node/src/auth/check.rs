//! Access control: the TLS configuration and the token checks.
//!
//! Invariant: tokens and TLS cannot be turned off while the node runs. They are reloaded
//! independently, so an unusable certificate never prevents revoking a token.

use std::path::PathBuf;
use std::sync::{PoisonError, RwLock};

use hyper::Method;
use jiff::Timestamp;
use qiang_api::reply::availability_view::Disclosure;
use qiang_api::tokens;
use qiang_raft::peer::{TlsError, certificates};
use tokio_rustls::TlsAcceptor;

use super::certificate::Certificate;
use super::local::refuse_foreign_page;
use super::token_table::TokenTable;
use super::tokens::Tokens;
use super::{Caller, ClientIdentity, Denied, Permission, TokenCache, tls};
use crate::settings::node_config::HttpSection;
use crate::settings::origins::Origins;

/// Why the authentication settings cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AuthError {
    /// The tokens of a setting cannot be used.
    #[error("{key}: {source}")]
    Tokens {
        /// The name of the setting.
        key: &'static str,
        /// The cause.
        source: tokens::TokenError,
    },
    /// The certificate cannot be used.
    #[error("no TLS for clients: {0}")]
    Tls(#[from] TlsError),
}

/// The tokens and the TLS configuration of the client interface.
#[derive(Default)]
pub struct Auth {
    tokens: Option<Tokens>,
    tls: Option<RwLock<ServerTls>>,
    /// Whether a node without tokens serves requests that a proxy has forwarded.
    gateway_authenticates: bool,
    /// What anyone may learn from `/v1/availability`. `None` if the route is not public.
    pub(crate) availability_public: Option<Disclosure>,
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
        let table = TokenTable::read(section)?;
        Ok(Auth {
            // Tokens are required if a token setting is present, even if its file is empty.
            tokens: section.has_tokens().then(|| Tokens::new(table)),
            gateway_authenticates: section.gateway_authenticates,
            tls: read_tls(section)?.map(RwLock::new),
            availability_public: section.availability_public.then(|| Disclosure {
                preview_ms: section.availability_preview_ms.0,
                count_max: section.availability_count_max.0.unwrap_or(u64::MAX),
                hides_unrevealed: section.availability_hide_unrevealed,
                refuses_stale: section.availability_refuse_stale,
            }),
            availability_origins: section.availability_origins.clone(),
        })
    }

    /// Reloads the tokens.
    ///
    /// # Errors
    /// A token file cannot be read, or its content is invalid. All tokens then stay as they are.
    pub fn reload_tokens(&self, section: &HttpSection) -> Result<(), AuthError> {
        if let Some(tokens) = &self.tokens {
            tokens.replace(TokenTable::read(section)?);
        }
        Ok(())
    }

    /// Reloads the certificate. `host` is the host that this node advertises to clients.
    ///
    /// # Errors
    /// The certificate or its key is unusable, or the certificate is not currently valid or belongs
    /// to another host. The current certificate then stays in use.
    pub fn reload_certificate(&self, section: &HttpSection, host: &str) -> Result<(), AuthError> {
        if let (Some(tls), Some(new)) = (&self.tls, read_tls(section)?) {
            let mut tls = tls.write().unwrap_or_else(PoisonError::into_inner);
            new.certificate
                .check_replacement(&tls.certificate, host, Timestamp::now())
                .map_err(|why| new.unusable(why))?;
            *tls = new;
        }
        Ok(())
    }

    /// A number that changes with every reload of the tokens.
    pub(crate) fn token_generation(&self) -> u64 {
        self.tokens.as_ref().map_or(0, Tokens::generation)
    }

    /// A checksum of the accepted tokens and their roles, or 0 if no token is required.
    pub(crate) fn tokens_fingerprint(&self) -> u32 {
        self.tokens.as_ref().map_or(0, Tokens::fingerprint)
    }

    /// A warning for each token setting whose files are empty.
    pub fn token_warnings(&self) -> Vec<String> {
        self.tokens.iter().flat_map(Tokens::warnings).collect()
    }

    /// A warning for operators if the certificate is not currently valid. The node still runs,
    /// because the cluster may need its vote.
    pub fn certificate_warning(&self) -> Option<String> {
        let tls = self.tls.as_ref()?.read().unwrap_or_else(PoisonError::into_inner);
        let why = tls.certificate.check_time(Timestamp::now()).err()?;
        let path = tls.path.display();
        Some(format!("clients will refuse the certificate in {path}: {why}; replace it and reload"))
    }

    /// When the certificate expires, if TLS is enabled.
    pub(crate) fn certificate_expiry(&self) -> Option<Timestamp> {
        let tls = self.tls.as_ref()?.read().unwrap_or_else(PoisonError::into_inner);
        Some(tls.certificate.not_after())
    }

    /// Whether clients must present a token.
    pub fn needs_tokens(&self) -> bool {
        self.tokens.is_some()
    }

    /// Whether TLS is enabled.
    pub fn uses_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// The acceptor for a new connection, if TLS is enabled.
    pub(crate) fn tls(&self) -> Option<TlsAcceptor> {
        let tls = self.tls.as_ref()?.read().unwrap_or_else(PoisonError::into_inner);
        Some(tls.acceptor.clone())
    }

    /// Identifies the sender of a request. `cache` belongs to the request's connection.
    pub(crate) fn identify<'a>(
        &self,
        token: Option<&[u8]>,
        cache: &'a mut TokenCache,
    ) -> &'a ClientIdentity {
        match (&self.tokens, token) {
            (None, _) => &ClientIdentity::Local,
            (Some(_), None) => &ClientIdentity::NoToken,
            (Some(tokens), Some(token)) => tokens.identify(token, cache),
        }
    }

    /// The current identity of the token in `cache`. A reload may have changed it.
    pub(crate) fn identify_again<'a>(&self, cache: &'a mut TokenCache) -> &'a ClientIdentity {
        match &self.tokens {
            None => &ClientIdentity::Local,
            Some(tokens) => tokens.identify_again(cache),
        }
    }

    /// Returns a future that completes when `identity` loses `permission` in a token reload.
    /// Returns `None` if `identity` has no known token.
    pub(crate) fn revocation(
        &self,
        identity: &ClientIdentity,
        permission: Permission,
    ) -> Option<impl Future<Output = Denied> + use<>> {
        let ClientIdentity::Token(token) = identity else {
            return None;
        };
        Some(self.tokens.as_ref()?.revocation(token.hash, permission))
    }

    /// On a node without tokens, checks that an HTTP request really comes from this machine. A
    /// connection from a loopback address is not enough: a local browser or proxy can send a
    /// request on behalf of a remote party.
    ///
    /// # Errors
    /// 403.
    pub(crate) fn check_local(
        &self,
        method: &Method,
        caller: &Caller<'_>,
        is_health_check: bool,
    ) -> Result<(), Denied> {
        if self.needs_tokens() {
            return Ok(());
        }
        refuse_foreign_page(method, caller)?;
        if caller.is_proxied && !self.gateway_authenticates && !is_health_check {
            return Err(Denied::Proxied);
        }
        Ok(())
    }
}

fn read_tls(section: &HttpSection) -> Result<Option<ServerTls>, TlsError> {
    let Some((path, key)) = section.tls() else {
        return Ok(None);
    };

    let chain = certificates(path)?;
    let certificate = Certificate::read_chain(&chain);
    let acceptor = tls::acceptor(chain, path, key)?;

    let certificate = certificate.ok_or_else(|| TlsError::Certificate {
        path: path.to_owned(),
        why: "it is not a valid X.509 certificate".to_owned(),
    })?;
    Ok(Some(ServerTls { acceptor, certificate, path: path.to_owned() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123456789abcdef0123456789abcdef";

    fn section(toml: &str) -> HttpSection {
        toml::from_str(toml).unwrap()
    }

    fn is_allowed(auth: &Auth, token: &str) -> bool {
        let mut cache = TokenCache::default();
        let identity = auth.identify(Some(token.as_bytes()), &mut cache);
        identity.may(Permission::Grab)
    }

    #[test]
    fn reloaded_tokens_replace_the_old_ones_unless_they_are_invalid() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let write = |text: &str| std::fs::write(file.path(), text).unwrap();
        let settings = section(&format!("admin_tokens = \"@{}\"", file.path().display()));
        let next = TOKEN.to_uppercase();
        write(TOKEN);
        let auth = Auth::load(&settings).unwrap();
        assert!(auth.needs_tokens() && !auth.uses_tls());
        assert!(is_allowed(&auth, TOKEN) && !is_allowed(&auth, &next));
        write(&next);
        auth.reload_tokens(&settings).unwrap();
        assert!(!is_allowed(&auth, TOKEN) && is_allowed(&auth, &next));
        write("short");
        auth.reload_tokens(&settings).unwrap_err();
        assert!(is_allowed(&auth, &next));
    }

    #[test]
    fn an_empty_file_admits_nobody_at_a_reload_and_at_a_start() {
        for (key, prefix) in [("admin_tokens", ""), ("tokens", "shop checkout ")] {
            let file = tempfile::NamedTempFile::new().unwrap();
            let settings = section(&format!("{key} = \"@{}\"", file.path().display()));
            std::fs::write(&file, format!("{prefix}{TOKEN}")).unwrap();
            let reloaded = Auth::load(&settings).unwrap();
            assert!(is_allowed(&reloaded, TOKEN) && reloaded.token_warnings().is_empty());
            std::fs::write(&file, format!("# {prefix}{TOKEN}")).unwrap();
            reloaded.reload_tokens(&settings).unwrap();
            for auth in [reloaded, Auth::load(&settings).unwrap()] {
                assert!(auth.needs_tokens() && !is_allowed(&auth, TOKEN), "{key}");
                assert!(auth.token_warnings()[0].contains(key));
            }
        }
    }

    #[test]
    fn a_name_may_have_several_tokens_but_a_token_has_one_name() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let load = |lines: &str, others: &str| {
            std::fs::write(&file, lines).unwrap();
            let settings = format!("tokens = \"@{}\"\n{others}", file.path().display());
            Auth::load(&section(&settings)).map_err(|error| error.to_string())
        };
        let (line, next) = (format!("shop checkout {TOKEN}\n"), TOKEN.to_uppercase());
        let auth = load(&format!("{line}{line}shop checkout {next}"), "").unwrap();
        assert!(is_allowed(&auth, TOKEN) && is_allowed(&auth, &next));
        let error = load(&format!("{line}\nops admin {TOKEN}"), "").err().unwrap();
        assert!(error.contains("line 3: this token is already given as `shop`"));
        let error = load(&line, &format!("admin_tokens = \"{TOKEN}\"")).err();
        assert!(error.unwrap().contains("given as `admin_tokens`"));
    }

    #[test]
    fn the_hash_of_an_empty_string_admits_nobody() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let hash = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        std::fs::write(&file, format!("ops admin sha256:{hash}")).unwrap();
        let settings = section(&format!("tokens = \"@{}\"", file.path().display()));
        let auth = Auth::load(&settings).unwrap();
        for token in ["", hash, &format!("sha256:{hash}")] {
            assert!(!is_allowed(&auth, token), "{token}");
        }
    }

    #[test]
    fn without_tokens_every_client_is_allowed() {
        assert!(is_allowed(&Auth::default(), "any"));
    }
}
