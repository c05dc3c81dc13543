//! What stands between strangers and the first request: TLS, and the tokens that callers must show.
//!
//! Invariant: a door that has tokens or TLS keeps them as long as the node runs. They can be
//! renewed, and what cannot be used changes nothing.

use std::path::PathBuf;
use std::sync::{PoisonError, RwLock};

use hyper::Method;
use jiff::Timestamp;
use qiang_raft::peer::{TlsError, certificates};
use tokio_rustls::TlsAcceptor;

use super::certificate::Certificate;
use super::host::{is_origin_of, is_public_name};
use super::roles::{Access, OtherRole, Role};
use super::{Caller, Denied, tls};
use crate::settings::node_config::HttpSection;
use crate::settings::tokens;

/// Why nobody can be let in as the settings say.
#[derive(Debug, thiserror::Error)]
pub enum DoorError {
    /// Tokens of a role cannot be used.
    #[error("{key}: {source}")]
    Tokens {
        /// The setting.
        key: &'static str,
        /// What is wrong.
        source: tokens::Error,
    },
    /// Nobody could say what its holder may do.
    #[error("http.client_tokens and http.admin_tokens share a token: give each role its own")]
    BothRoles,
    /// The certificate cannot be used.
    #[error("no TLS for clients: {0}")]
    Tls(#[from] TlsError),
}

/// How callers come in.
#[derive(Default)]
pub struct Door {
    access: Option<RwLock<Access>>,
    tls: Option<RwLock<Tls>>,
}

/// TLS as it is spoken, and the certificate that it shows.
struct Tls {
    acceptor: TlsAcceptor,
    certificate: Certificate,
    path: PathBuf,
}

impl Tls {
    fn unusable(&self, why: String) -> TlsError {
        let path = self.path.clone();
        TlsError::Certificate { path, why }
    }
}

impl Door {
    /// Reads the tokens and the certificate that the settings name.
    ///
    /// # Errors
    /// A file cannot be read, or what is in it cannot be used.
    pub fn load(section: &HttpSection) -> Result<Self, DoorError> {
        let access = read_tokens(section)?;
        Ok(Door {
            access: section.has_tokens().then(|| RwLock::new(access)),
            tls: read_tls(section)?.map(RwLock::new),
        })
    }

    /// Reads them again and goes on with what is there now. Connections stay; their next requests
    /// need a token that is known now. `host` is the one that this node tells clients to ask.
    ///
    /// # Errors
    /// As [`Self::load`], or the certificate is not valid now, or another host's; nothing has
    /// changed then.
    pub fn renew(&self, section: &HttpSection, host: &str) -> Result<(), DoorError> {
        let (new_access, new_tls) = (read_tokens(section)?, read_tls(section)?);
        if let (Some(tls), Some(new)) = (&self.tls, new_tls) {
            let mut tls = tls.write().unwrap_or_else(PoisonError::into_inner);
            let (next, present) = (&new.certificate, &tls.certificate);
            let checked = next.check_after(present, host, Timestamp::now());
            checked.map_err(|why| new.unusable(why))?;
            *tls = new;
        }
        if let Some(access) = &self.access {
            *access.write().unwrap_or_else(PoisonError::into_inner) = new_access;
        }
        Ok(())
    }

    /// What to tell operators where the certificate is not valid now. A node runs with it all the
    /// same: the cluster may need its vote.
    pub fn certificate_out_of_time(&self) -> Option<String> {
        let tls = self.tls.as_ref()?.read();
        let tls = tls.unwrap_or_else(PoisonError::into_inner);
        let why = tls.certificate.check_time(Timestamp::now()).err()?;
        let path = tls.path.display();
        Some(format!(
            "clients will refuse the certificate in {path}: {why}; replace it and reload"
        ))
    }

    /// Whether callers must show a token.
    pub fn needs_tokens(&self) -> bool {
        self.access.is_some()
    }

    /// Whether TLS is spoken.
    pub fn is_secured(&self) -> bool {
        self.tls.is_some()
    }

    /// TLS for a new connection, where it is spoken.
    pub(crate) fn tls(&self) -> Option<TlsAcceptor> {
        let tls = self.tls.as_ref()?.read();
        Some(tls.unwrap_or_else(PoisonError::into_inner).acceptor.clone())
    }

    /// Whether the caller may do everything.
    pub(crate) fn is_admin(&self, caller: &Caller<'_>) -> bool {
        self.access.as_ref().is_none_or(|access| {
            let access = access.read().unwrap_or_else(PoisonError::into_inner);
            caller.token().and_then(|token| access.role_of(token)) == Some(Role::Admin)
        })
    }

    /// Whether a request may be answered. Without tokens whoever reaches this node may ask, but no
    /// page of another site that a browser on this machine happens to show.
    ///
    /// # Errors
    /// 401 or 403.
    pub(crate) fn check(
        &self,
        needed: Option<Role>,
        method: &Method,
        caller: &Caller<'_>,
    ) -> Result<(), Denied> {
        if self.access.is_none() {
            return refuse_foreign_page(method, caller);
        }
        self.check_token(needed, caller.token())
    }

    /// The same of a caller who shows this token, whatever protocol it speaks.
    ///
    /// # Errors
    /// 401 or 403.
    pub(crate) fn check_token(
        &self,
        needed: Option<Role>,
        shown: Option<&[u8]>,
    ) -> Result<(), Denied> {
        let Some(access) = &self.access else {
            return Ok(());
        };
        let access = access.read().unwrap_or_else(PoisonError::into_inner);
        access.check(needed, shown)
    }

    /// Whether this is a token that the door knows.
    pub(crate) fn knows(&self, token: &[u8]) -> bool {
        self.access.as_ref().is_some_and(|access| {
            let access = access.read().unwrap_or_else(PoisonError::into_inner);
            access.role_of(token).is_some()
        })
    }
}

/// Refuses what a page of another site would change. Browsers say so, and let no page say
/// otherwise. But they take a page for one of this node whose own name was made to lead here: so a
/// name that others give out is refused altogether.
fn refuse_foreign_page(method: &Method, caller: &Caller<'_>) -> Result<(), Denied> {
    let only_reads = matches!(*method, Method::GET | Method::HEAD);
    if !only_reads && is_foreign_page(caller) || caller.host.is_some_and(is_public_name) {
        return Err(Denied::ForeignPage);
    }
    Ok(())
}

/// Browsers send `Sec-Fetch-Site` only over TLS and to loopback addresses, and `Origin` with every
/// change. The first holds also behind a gateway that sends a `Host` of its own.
fn is_foreign_page(caller: &Caller<'_>) -> bool {
    let is_own = |origin| caller.host.is_some_and(|host| is_origin_of(host, origin));
    match caller.fetch_site {
        Some(b"same-origin") => false,
        Some(b"none") | None => !caller.origin.is_none_or(is_own),
        Some(_) => true,
    }
}

fn read_tokens(section: &HttpSection) -> Result<Access, DoorError> {
    let mut access = Access::default();
    for (role, key, list) in [
        (Role::Client, "http.client_tokens", &section.client_tokens),
        (Role::Admin, "http.admin_tokens", &section.admin_tokens),
    ] {
        let tokens = list.load();
        let tokens = tokens.map_err(|source| DoorError::Tokens { key, source })?;
        let admitted = access.admit(role, &tokens);
        admitted.map_err(|OtherRole| DoorError::BothRoles)?;
    }
    Ok(access)
}

fn read_tls(section: &HttpSection) -> Result<Option<Tls>, TlsError> {
    let Some((path, key)) = section.tls() else {
        return Ok(None);
    };
    let chain = certificates(path)?;
    let certificate = chain.first().and_then(|own| Certificate::read(own));
    let acceptor = tls::acceptor(chain, path, key)?;
    let certificate = certificate.ok_or_else(|| TlsError::Certificate {
        path: path.to_owned(),
        why: "the time for which it is valid cannot be read".to_owned(),
    })?;
    Ok(Some(Tls {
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

    fn asked(door: &Door, token: &str) -> bool {
        let request = Request::get("/v1/config").header("authorization", format!("Bearer {token}"));
        let (head, ()) = request.body(()).unwrap().into_parts();
        let caller = Caller::of(&head.headers);
        door.check(Some(Role::Client), &head.method, &caller)
            .is_ok()
    }

    #[test]
    fn a_token_with_two_roles_is_refused() {
        let both = section(&format!(
            "client_tokens = \"{TOKEN}\"\nadmin_tokens = \"{TOKEN}\""
        ));
        assert!(matches!(Door::load(&both), Err(DoorError::BothRoles)));
    }

    #[test]
    fn renewed_tokens_take_the_place_of_the_old_ones_unless_they_cannot_be_used() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let write = |text: &str| std::fs::write(file.path(), text).unwrap();
        let settings = section(&format!("client_tokens = \"@{}\"", file.path().display()));
        let next = TOKEN.to_uppercase();
        write(TOKEN);
        let door = Door::load(&settings).unwrap();
        assert!(door.needs_tokens() && !door.is_secured());
        assert!(asked(&door, TOKEN) && !asked(&door, &next));
        write(&next);
        door.renew(&settings, "node").unwrap();
        assert!(!asked(&door, TOKEN) && asked(&door, &next));
        for unusable in ["", "short"] {
            write(unusable);
            door.renew(&settings, "node").unwrap_err();
            assert!(asked(&door, &next));
        }
    }

    #[test]
    fn without_tokens_a_node_answers_to_no_name_that_others_give_out() {
        let door = Door::default();
        let answers_to = |host: &str| {
            let caller = Caller {
                host: Some(host.as_bytes()),
                ..Caller::default()
            };
            door.check(Some(Role::Client), &Method::GET, &caller)
                .is_ok()
        };
        for host in [
            "127.0.0.1:7400",
            "localhost:7400",
            "[::1]:7400",
            "shop.localhost",
            "qiang",
        ] {
            assert!(answers_to(host), "{host}");
        }
        for host in [
            "evil.example:7400",
            "EVIL.example.",
            "127.0.0.1.evil.example",
        ] {
            assert!(!answers_to(host), "{host}");
        }
    }

    #[test]
    fn without_tokens_everybody_may_ask() {
        assert!(asked(&Door::default(), "any"));
    }
}
