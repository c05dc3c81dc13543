//! Reloads the tokens and the certificates of a running node. SIGHUP reloads all of them. A
//! certificate is also reloaded when its files change, because an automatic renewal sends no
//! signal.
//!
//! Invariant: the tokens and each certificate are reloaded independently. If one is unusable, its
//! previous version stays in use.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jiff::Timestamp;
use qiang_engine::UnixMs;
use qiang_raft::peer::{Tls, TlsError};
use qiang_raft::{CertificateExpiry, ReloadStatus};
use tokio::signal::unix::Signal;
use tokio::task::spawn_blocking;

use crate::access_log::AccessLog;
use crate::auth::{Auth, Certificate};
use crate::settings::node_config::NodeConfig;

/// How often the certificate files are compared with those in use.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Everything that can be reloaded.
pub(super) struct Reloadable {
    pub config: NodeConfig,
    pub auth: Arc<Auth>,
    pub peer_tls: Option<Tls>,
    pub access_log: Option<AccessLog>,
    /// The error of each part whose last reload has failed.
    pub failures: Mutex<BTreeMap<&'static str, String>>,
}

impl Reloadable {
    /// Reloads on every SIGHUP, until the task is dropped.
    pub async fn reload_on_signal(self: Arc<Self>, mut hang_up: Signal) {
        while hang_up.recv().await.is_some() {
            self.reload();
        }
    }

    /// Reloads everything, and reopens the access log. Returns a message for each failure.
    pub fn reload(&self) -> Vec<String> {
        self.access_log.iter().for_each(AccessLog::reopen);
        if self.peer_tls.is_some() {
            log_reload("peers", &self.reload_peer_certificate());
        }
        self.reload_for_clients();

        let describe = |(part, error): (&&str, &String)| format!("cannot reload {part}: {error}");
        self.failures().iter().map(describe).collect()
    }

    /// The state for the node's report. It omits the errors, which may quote a file.
    pub fn status(&self) -> ReloadStatus {
        ReloadStatus {
            tokens_fingerprint: self.auth.tokens_fingerprint(),
            failed: self.failures().keys().map(|&part| part.to_owned()).collect(),
        }
    }

    /// Records the result of reloading `part`, and returns it.
    fn record(&self, part: &'static str, result: Result<(), impl ToString>) -> Result<(), String> {
        let result = result.map_err(|error| error.to_string());
        match &result {
            Ok(()) => self.failures().remove(part),
            Err(error) => self.failures().insert(part, error.clone()),
        };
        result
    }

    fn failures(&self) -> MutexGuard<'_, BTreeMap<&'static str, String>> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reloads each certificate when its files have changed, until the task is dropped.
    pub async fn reload_on_change(self: Arc<Self>) {
        let NodeConfig { http, peer, .. } = &self.config;
        let clients = [&*http.tls_certificate, &*http.tls_key];
        let peers = [&*peer.tls_certificate, &*peer.tls_key, &*peer.tls_authority];

        tokio::join!(
            watch_files("clients", &clients, || self.reload_client_certificate()),
            watch_files("peers", &peers, || self.reload_peer_certificate()),
        );
    }

    /// Reloads the tokens and the certificate for clients. Only clients with a revoked token lose
    /// access.
    fn reload_for_clients(&self) {
        let tokens = self.record("the tokens", self.auth.reload_tokens(&self.config.http));
        match &tokens {
            Ok(()) => {
                for warning in self.auth.token_warnings() {
                    tracing::warn!("{warning}");
                }
            }
            Err(error) => {
                tracing::error!(%error, "cannot reload the tokens for clients; the previous ones stay in use");
            }
        }

        let certificate = self.reload_client_certificate();
        if certificate.is_err() {
            log_reload("clients", &certificate);
        }

        let reloaded = match (tokens, certificate) {
            (Ok(()), Ok(())) => "the tokens and the certificate",
            (Ok(()), Err(_)) if self.auth.needs_tokens() => "the tokens",
            (Err(_), Ok(())) if self.auth.uses_tls() => "the certificate",
            _ => return,
        };
        tracing::info!("reloaded {reloaded} for clients");
    }

    fn reload_client_certificate(&self) -> Result<(), String> {
        let address = self.config.http_address();
        let reloaded = self.auth.reload_certificate(&self.config.http, host_of(&address));
        self.record("the certificate for clients", reloaded)
    }

    fn reload_peer_certificate(&self) -> Result<(), String> {
        self.record("the certificate for peers", self.replace_peer_certificate())
    }

    /// Open connections keep running, and new ones use the new files.
    fn replace_peer_certificate(&self) -> Result<(), String> {
        let (Some(tls), Some(files)) = (&self.peer_tls, self.config.peer_tls()) else {
            return Ok(());
        };

        let next = Tls::load(&files).map_err(|error| error.to_string())?;

        let [new, present] = [&next, tls].map(|tls| Certificate::read_chain(&tls.chain()));
        let address = self.config.peer_address();
        let is_for_host = new.zip(present).map_or(Ok(()), |(new, present)| {
            new.check_replacement(&present, host_of(&address), Timestamp::now())
        });

        let replaced = is_for_host.and_then(|()| tls.replace_with(&next));
        let path = files.certificate;
        replaced.map_err(|why| TlsError::Certificate { path, why }.to_string())
    }

    /// When the certificates in use expire.
    pub fn expiries(&self) -> Vec<CertificateExpiry> {
        let expiry = |der: &[u8]| Some(Certificate::read(der)?.not_after());
        let tls = self.peer_tls.as_ref();
        let peer_certificate = tls.and_then(|tls| Certificate::read_chain(&tls.chain()));
        // A CA that was renewed with the same key may be listed twice. The later expiry counts.
        let authorities = tls.into_iter().flat_map(Tls::own_authorities);

        let expiries = [
            ("client", self.auth.certificate_expiry()),
            ("peer", peer_certificate.map(|certificate| certificate.not_after())),
            ("peer_authority", authorities.filter_map(|der| expiry(&der)).max()),
        ];
        expiries
            .into_iter()
            .filter_map(|(name, at)| {
                Some(CertificateExpiry {
                    name: name.to_owned(),
                    at: UnixMs(u64::try_from(at?.as_millisecond()).unwrap_or(0)),
                })
            })
            .collect()
    }
}

/// Checks the files periodically, and calls `reload` if they have changed since the last successful
/// load. A failure is retried, because the files may be only partly replaced, or the new
/// certificate may not be valid yet.
async fn watch_files(purpose: &str, paths: &[&Path], reload: impl Fn() -> Result<(), String>) {
    if paths.iter().any(|path| path.as_os_str().is_empty()) {
        return;
    }

    let read = || {
        let paths: Vec<_> = paths.iter().map(|path| path.to_path_buf()).collect();
        let read =
            move || -> Vec<_> { paths.iter().map(|path| std::fs::read(path).ok()).collect() };
        async { spawn_blocking(read).await.unwrap_or_default() }
    };

    let mut loaded = read().await;
    let mut last_result: Result<(), String> = Ok(());
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let on_disk = read().await;

        // Putting the previous files back must clear the failure.
        if on_disk == loaded && last_result.is_ok() {
            continue;
        }

        let result = reload();
        if result.is_ok() || result != last_result {
            log_reload(purpose, &result);
        }

        if result.is_ok() {
            loaded = on_disk;
        }
        last_result = result;
    }
}

fn log_reload(purpose: &str, result: &Result<(), String>) {
    match result {
        Ok(()) => tracing::info!("reloaded the certificate for {purpose}"),
        Err(error) => {
            tracing::error!(%error, "cannot reload the certificate for {purpose}; the previous one stays in use");
        }
    }
}

fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn changed_files_are_reloaded_until_that_succeeds() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (calls, mut called) = mpsc::unbounded_channel();
        let results = std::sync::Mutex::new(vec![Ok(()), Err("half done".to_owned())]);
        let reload = || {
            calls.send(()).unwrap();
            results.lock().unwrap().pop().expect("no third reload")
        };
        let renew = async {
            tokio::time::sleep(3 * CHECK_INTERVAL).await;
            assert!(called.is_empty(), "nothing has changed");
            std::fs::write(file.path(), "renewed").unwrap();
            tokio::time::sleep(5 * CHECK_INTERVAL).await;
            assert_eq!(called.recv_many(&mut Vec::new(), 9).await, 2);
        };
        let paths = [file.path()];
        tokio::select! {
            () = watch_files("peers", &paths, reload) => panic!("it watches for ever"),
            () = renew => {}
        }
    }
}
