//! The nodes that a client may use, and the choice between them.
//!
//! A request alone does not reveal a bad node: a frozen node still accepts connections, and a node
//! without a quorum still responds to long polls. So the client checks `/readyz` before a request,
//! and again while it waits for the response. It stays with one node while that node is ready.
//!
//! Invariant: a client of a single node sends no health checks.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::address::ServerAddress;
use super::transport::{CONNECT_ADVICE, ClientRequest, NodeReply, Transport};
use crate::program::Failure;
use crate::program::terminal::print_warning;

/// How long the result of a health check is reused. Concurrent requests share one check.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A node that does not respond to a health check within this time counts as down.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// How long to wait for the health check of the node in use, before checking the other nodes too.
const HEAD_START: Duration = Duration::from_secs(1);

/// The result of a health check, best first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    Ready,
    /// The node responds, but has no quorum, is draining or has left the cluster.
    NotReady,
    /// The node does not respond. Holds the reason.
    Down(String),
}

#[derive(Debug)]
struct KnownNode {
    address: ServerAddress,
    name: String,
    /// The last health check, and when it ended.
    last_check: Mutex<Option<(Instant, Health)>>,
}

/// One or more nodes. A node is identified by its position in the list.
#[derive(Debug)]
pub(super) struct NodeList {
    transport: Transport,
    list: Vec<KnownNode>,
    current: AtomicUsize,
}

impl NodeList {
    /// `None` if there is no address. A repeated address counts once.
    pub(super) fn new(transport: Transport, addresses: &[ServerAddress]) -> Option<Self> {
        let mut list: Vec<KnownNode> = Vec::new();
        for address in addresses {
            if list.iter().all(|known| known.address != *address) {
                list.push(KnownNode {
                    address: address.clone(),
                    name: address.to_string(),
                    last_check: Mutex::default(),
                });
            }
        }

        (!list.is_empty()).then(|| NodeList { transport, list, current: AtomicUsize::new(0) })
    }

    /// All nodes except one. `None` if there is no other.
    pub(super) fn without(&self, node: usize) -> Option<Self> {
        let addresses: Vec<_> =
            self.others(node).map(|other| self.list[other].address.clone()).collect();
        Self::new(self.transport.clone(), &addresses)
    }

    /// One node alone. `None` if there is no such node.
    pub(super) fn only(&self, node: usize) -> Option<Self> {
        let address = &self.list.get(node)?.address;
        Self::new(self.transport.clone(), std::slice::from_ref(address))
    }

    pub(super) fn count(&self) -> usize {
        self.list.len()
    }

    pub(super) fn current(&self) -> usize {
        self.current.load(Ordering::Relaxed)
    }

    pub(super) fn name(&self, node: usize) -> &str {
        &self.list[node].name
    }

    pub(super) fn named(&self, name: &str) -> Option<usize> {
        self.list.iter().position(|node| node.name == name)
    }

    fn others(&self, node: usize) -> impl Iterator<Item = usize> {
        (0..self.count()).filter(move |other| *other != node)
    }

    pub(super) async fn send(
        &self,
        node: usize,
        call: &ClientRequest<'_>,
    ) -> Result<NodeReply, Failure> {
        self.transport.send(&self.list[node].address, call).await
    }

    /// Chooses a node that is not in `tried`. Prefers a ready node, and otherwise takes any node
    /// that responds. `tried` must not contain all nodes.
    ///
    /// # Errors
    /// None of them responds.
    pub(super) async fn choose(&self, tried: &[usize]) -> Result<usize, Failure> {
        if self.count() == 1 {
            return Ok(0);
        }

        let current = self.current();
        let mut candidates = [current]
            .into_iter()
            .chain(self.others(current))
            .filter(|node| !tried.contains(node))
            .collect::<Vec<_>>()
            .into_iter();

        // Check the first candidate alone. The others are checked only if it is not ready after its
        // head start.
        let check = |node: usize| async move { (self.health(node).await, node) };
        let mut checks = FuturesUnordered::new();
        checks.extend(candidates.next().map(check));
        let mut results = Vec::new();
        results.extend(timeout(HEAD_START, checks.next()).await.ok().flatten());

        checks.extend(candidates.map(check));
        while !matches!(results.last(), Some((Health::Ready, _))) {
            let Some(next) = checks.next().await else {
                break;
            };
            results.push(next);
        }

        results.sort_by_key(|(health, node)| (health.clone(), *node != current, *node));
        if let Some((Health::Ready | Health::NotReady, node)) = results.first() {
            self.switch(current, *node);
            return Ok(*node);
        }

        let reason = |(health, node): &(Health, usize)| self.describe(*node, health);
        let reasons = results.iter().map(reason).collect::<Vec<_>>().join("; ");
        Err(Failure::Connect(format!("no node responds: {reasons}")))
    }

    /// Makes `to` the node in use, unless a concurrent request has already switched.
    fn switch(&self, from: usize, to: usize) {
        let swapped = self.current.compare_exchange(from, to, Ordering::Relaxed, Ordering::Relaxed);
        if from != to && swapped.is_ok() {
            let (from, to) = (self.name(from), self.name(to));
            print_warning(format_args!("{from} is not available; using {to}"));
        }
    }

    /// Completes when `node` has become unhealthy and another node is in a better state. A request
    /// that waits for `node` should then be abandoned.
    pub(super) async fn lost(&self, node: usize) -> Failure {
        if self.count() == 1 {
            return std::future::pending().await;
        }

        loop {
            sleep(CHECK_INTERVAL).await;
            let health = self.health(node).await;
            if health == Health::Ready {
                continue;
            }

            let checks: Vec<_> = self.others(node).map(|other| self.health(other)).collect();
            let is_better = |other: &Health| !matches!(other, Health::Down(_)) && *other < health;
            if join_all(checks).await.iter().any(is_better) {
                return Failure::Server(self.describe(node, &health));
            }
        }
    }

    fn describe(&self, node: usize, health: &Health) -> String {
        match health {
            Health::Down(reason) => reason.clone(),
            Health::Ready | Health::NotReady => format!("{} is not ready", self.name(node)),
        }
    }

    async fn health(&self, node: usize) -> Health {
        let mut last_check = self.list[node].last_check.lock().await;
        if let Some((at, health)) = &*last_check
            && at.elapsed() < CHECK_INTERVAL
        {
            return health.clone();
        }

        let call = ClientRequest::get("/readyz");
        let health = match timeout(CHECK_TIMEOUT, self.send(node, &call)).await {
            Ok(Ok(reply)) if reply.status.is_success() => Health::Ready,
            Ok(Ok(_)) => Health::NotReady,
            Ok(Err(failure)) => Health::Down(failure.to_string().replace(CONNECT_ADVICE, "")),
            Err(_) => {
                let name = self.name(node);
                let seconds = CHECK_TIMEOUT.as_secs();
                Health::Down(format!("{name} did not respond within {seconds} s"))
            }
        };

        *last_check = Some((Instant::now(), health.clone()));
        health
    }
}
