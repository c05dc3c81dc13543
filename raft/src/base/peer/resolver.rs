//! Resolves host names in the background, and keeps the last good addresses of each.
//!
//! Invariant: once a name has been resolved, a slow or failing name server delays a connection by
//! at most `FRESH_WAIT`. A lookup runs to its end even if its caller has timed out.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long a caller waits for a running lookup before it uses the last good addresses. The value
/// is enough for a healthy name server, and leaves most of the connect timeout for connecting.
const FRESH_WAIT: Duration = Duration::from_millis(100);

/// Maximum number of cached names. This is far more than a cluster has nodes.
const NAMES_MAX: usize = 1024;

/// A blocking lookup of `host:port`.
type Lookup = fn(&str) -> io::Result<Vec<SocketAddr>>;

/// A cache of host names. Clones share it.
#[derive(Debug, Clone)]
pub struct Resolver {
    lookup: Lookup,
    names: Arc<Mutex<BTreeMap<String, watch::Sender<NameState>>>>,
}

#[derive(Debug, Default)]
struct NameState {
    /// The result of the last successful lookup.
    addresses: Vec<SocketAddr>,
    /// Why the last failed lookup failed.
    error: String,
    /// When the running lookup started, if one is running.
    running_since: Option<Instant>,
}

impl Default for Resolver {
    fn default() -> Self {
        Resolver {
            lookup: |address| Ok(address.to_socket_addrs()?.collect()),
            names: Arc::default(),
        }
    }
}

impl Resolver {
    /// The addresses of `host:port`. There is at least one.
    pub async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }

        let mut name = self.refresh(address);

        // Wait only briefly for the lookup if an earlier one has left addresses to fall back on.
        let deadline = {
            let state = name.borrow();
            if state.addresses.is_empty() {
                None
            } else {
                state.running_since.map(|since| since + FRESH_WAIT)
            }
        };

        let finished = async { drop(name.wait_for(|state| state.running_since.is_none()).await) };
        match deadline {
            Some(deadline) => drop(timeout_at(deadline, finished).await),
            None => finished.await,
        }

        let state = name.borrow();
        if state.addresses.is_empty() {
            let why = format!("cannot resolve {address}: {}", state.error);
            return Err(io::Error::new(io::ErrorKind::NotFound, why));
        }
        Ok(state.addresses.clone())
    }

    /// Starts a lookup, unless one is running for this name.
    fn refresh(&self, address: &str) -> watch::Receiver<NameState> {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        if names.len() >= NAMES_MAX && !names.contains_key(address) {
            names.pop_first();
        }

        let name = names.entry(address.to_owned()).or_default();
        if name.borrow().running_since.is_none() {
            name.send_modify(|state| state.running_since = Some(Instant::now()));
            let lookup = self.lookup;
            let address = address.to_owned();
            let sender = name.clone();

            // Use a plain thread. A blocking task with a hung lookup would delay tokio's shutdown.
            let thread = std::thread::Builder::new().name("resolver".to_owned());
            if let Err(error) = thread.spawn(move || finish(&sender, lookup(&address))) {
                finish(name, Err(error));
            }
        }

        name.subscribe()
    }
}

fn finish(name: &watch::Sender<NameState>, result: io::Result<Vec<SocketAddr>>) {
    name.send_modify(|state| {
        state.running_since = None;
        match result {
            Ok(addresses) if addresses.is_empty() => {
                "it has no address".clone_into(&mut state.error);
            }
            Ok(addresses) => state.addresses = addresses,
            Err(error) => state.error = error.to_string(),
        }
    });
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU16, Ordering};

    use super::*;

    fn resolver(lookup: Lookup) -> Resolver {
        Resolver { lookup, ..Resolver::default() }
    }

    fn at(port: u16) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, 1], port))]
    }

    #[tokio::test]
    async fn the_last_good_addresses_are_used_while_the_name_server_fails_or_hangs() {
        static LOOKUPS: AtomicU16 = AtomicU16::new(0);
        let resolver = resolver(|_| match LOOKUPS.fetch_add(1, Ordering::Relaxed) {
            0 | 2 => Err(io::Error::other("no such name")),
            1 => Ok(at(1)),
            _ => loop {
                std::thread::park();
            },
        });
        let error = resolver.resolve("node:1").await.unwrap_err();
        assert_eq!(error.to_string(), "cannot resolve node:1: no such name");
        for _ in 0..5 {
            assert_eq!(resolver.resolve("node:1").await.unwrap(), at(1));
        }
        assert!(LOOKUPS.load(Ordering::Relaxed) <= 4, "one lookup at a time");
    }

    #[tokio::test]
    async fn new_addresses_replace_the_old_ones() {
        static LOOKUPS: AtomicU16 = AtomicU16::new(1);
        let resolver = resolver(|_| Ok(at(LOOKUPS.fetch_add(1, Ordering::Relaxed).min(2))));
        assert_eq!(resolver.resolve("node:1").await.unwrap(), at(1));
        let changed = async {
            while resolver.resolve("node:1").await.unwrap() != at(2) {
                tokio::task::yield_now().await;
            }
        };
        let within = Duration::from_secs(30);
        tokio::time::timeout(within, changed).await.unwrap();
    }
}
