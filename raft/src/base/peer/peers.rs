//! The client side of the peer transport: one link per node and traffic class.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::address_book::AddressBook;
use super::dialler::Dialler;
use super::handshake::{Credentials, PeerIdentity, send_handshake};
use super::link::{ConnectFailure, Link};
use super::probe::{ProbeConnection, within};
use super::{Dial, Stream, TrafficClass};
use crate::base::runtime::{NodeRuntime, spawn};

/// Timeout of connecting, including the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a request got no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request certainly never left this node.
    #[error("not sent: {0}")]
    NotSent(Arc<str>),
    /// The request was sent, and the connection broke before the response.
    #[error("the connection broke before the response arrived")]
    Broken,
    /// The response did not arrive in time. The request may have been sent.
    #[error("timed out waiting for the response")]
    TimedOut,
}

/// A request in flight. Dropping it discards the response, but does not cancel the request.
pub struct Call(oneshot::Receiver<Result<Bytes, CallError>>);

impl Call {
    /// Waits at most `time_limit` for the response.
    pub async fn with_timeout(self, time_limit: Duration) -> Result<Bytes, CallError> {
        timeout(time_limit, self).await.unwrap_or(Err(CallError::TimedOut))
    }
}

impl Future for Call {
    type Output = Result<Bytes, CallError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0)
            .poll(context)
            .map(|received| received.unwrap_or(Err(CallError::Broken)))
    }
}

/// All links of a node. Clones share them.
#[derive(Clone)]
pub struct Peers(Arc<PeersState>);

struct PeersState {
    credentials: Credentials,
    dial: Arc<dyn Dial>,
    node_runtime: NodeRuntime,
    addresses: AddressBook,
    links: Mutex<BTreeMap<(u64, TrafficClass), Arc<Link>>>,
}

impl Drop for PeersState {
    fn drop(&mut self) {
        self.close();
    }
}

impl PeersState {
    fn close(&self) {
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        let links = std::mem::take(&mut *links);
        for link in links.values() {
            link.close();
        }
    }
}

impl Peers {
    /// Creates links that authenticate with `credentials` and run on the current runtime.
    pub fn new(credentials: Credentials, dial: Arc<dyn Dial>) -> Self {
        Peers(Arc::new(PeersState {
            credentials,
            dial,
            node_runtime: NodeRuntime::current(),
            addresses: AddressBook::default(),
            links: Mutex::default(),
        }))
    }

    /// This node's handshake credentials.
    pub fn credentials(&self) -> &Credentials {
        &self.0.credentials
    }

    /// Creates a separate set of links, which use this node's newest supported protocol.
    #[must_use]
    pub fn with_newest_protocol(&self) -> Self {
        Self::new(self.credentials().with_newest_protocol(), self.0.dial.clone())
    }

    /// Switches to a new incarnation. Requests that were queued in the old incarnation are dropped,
    /// because the receiver would attribute them to the new one.
    pub fn begin_incarnation(&self, incarnation: u64) {
        self.credentials().set_incarnation(incarnation);
        let links = self.0.links.lock().unwrap_or_else(PoisonError::into_inner);
        for ((_, class), link) in links.iter() {
            if *class != TrafficClass::Recovery {
                link.drop_waiting("the cluster is being recovered".into());
            }
        }
    }

    /// Sets a node's address for future connections.
    pub fn set_address(&self, node: u64, address: &str) {
        self.0.addresses.register(node, address);
    }

    /// The addresses at which the other nodes are dialled.
    pub(crate) fn addresses(&self) -> &AddressBook {
        &self.0.addresses
    }

    /// Sends a request. The request is queued before this function returns, so requests on one
    /// traffic class are sent in call order.
    pub fn call(&self, node: u64, class: TrafficClass, kind: u8, payload: &[u8]) -> Call {
        let (caller, call) = oneshot::channel();
        self.link(node, class).enqueue(kind, payload, caller);
        Call(call)
    }

    /// Why this node cannot connect to `node` for heartbeats, if it cannot.
    pub(crate) fn connect_failure(&self, node: u64) -> Option<ConnectFailure> {
        let links = self.0.links.lock().unwrap_or_else(PoisonError::into_inner);
        links.get(&(node, TrafficClass::Control))?.connect_failure()
    }

    fn link(&self, node: u64, class: TrafficClass) -> Arc<Link> {
        let mut links = self.0.links.lock().unwrap_or_else(PoisonError::into_inner);
        let open_link = links.get(&(node, class)).filter(|link| !link.is_closed());
        if let Some(link) = open_link {
            return link.clone();
        }

        let link = Arc::new(Link::default());
        let peers = WeakPeers(Arc::downgrade(&self.0));
        let dialler = Dialler::new(peers, node, class, link.clone());
        self.0.node_runtime.enter(|| spawn(dialler.run()));
        links.insert((node, class), link.clone());
        link
    }

    /// Sends one request to `address` over a separate connection, for nodes whose id is not known
    /// yet.
    pub async fn call_address(
        &self,
        address: &str,
        kind: u8,
        payload: &[u8],
        time_limit: Duration,
    ) -> io::Result<(PeerIdentity, Bytes)> {
        let class = if kind == super::rpc::MessageKind::Recover as u8 {
            TrafficClass::Recovery
        } else {
            TrafficClass::Control
        };

        let response = async {
            let stream = self.0.dial.dial(address, class).await?;
            let probe = ProbeConnection::open(stream, &self.0.credentials, class).await?;
            Ok((probe.identity.clone(), probe.call(kind, payload).await?))
        };
        within(time_limit, response).await
    }

    /// Closes every link. Requests in flight fail with `Broken`.
    pub fn close(&self) {
        self.0.close();
    }
}

/// A weak reference to a node's links.
pub struct WeakPeers(Weak<PeersState>);

impl WeakPeers {
    /// Whether the node has not upgraded beyond `protocol`.
    pub fn is_protocol_current(&self, protocol: u16) -> bool {
        self.0.upgrade().is_some_and(|state| state.credentials.active_protocol() <= protocol)
    }

    /// Connects to `node` and performs the handshake. Returns the stream and its protocol.
    pub async fn connect(
        &self,
        node: u64,
        class: TrafficClass,
    ) -> io::Result<(Box<dyn Stream>, u16)> {
        let peers = Peers(self.0.upgrade().ok_or(io::ErrorKind::ConnectionAborted)?);
        let address = peers
            .addresses()
            .address(node)
            .ok_or_else(|| io::Error::other("its address is not known"))?;

        let connection = async {
            let mut stream = peers.0.dial.dial(&address, class).await?;
            let (_, protocol) =
                send_handshake(stream.as_mut(), peers.credentials(), Some(node), class).await?;
            Ok((stream, protocol))
        };

        let timeout_error =
            || io::Error::new(io::ErrorKind::TimedOut, format!("{address} does not answer"));
        timeout(CONNECT_TIMEOUT, connection)
            .await
            .unwrap_or_else(|_| Err(timeout_error()))
            .inspect(|_| peers.addresses().record_success(node))
            .inspect_err(|_| peers.addresses().record_failure(node, &address))
    }
}

#[cfg(test)]
mod tests;
