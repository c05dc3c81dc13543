//! The peer transport: requests and responses over one connection per pair of nodes and traffic
//! class.
//!
//! A connection starts with a `handshake` and then carries frames (`frame`). A frame holds many
//! messages under one checksum. The connecting side (`peers`) sends requests, and has a `link` and
//! a `dialler` for each traffic class. The accepting side (`serve`) handles requests in arrival
//! order, and sends responses as they become ready. Each traffic class has its own connection, so
//! that a snapshot or a burst of forwarded grabs never delays a heartbeat.
//!
//! Invariants:
//! - A request gets at most one response, and its caller always gets a result.
//! - `NotSent` means that the request certainly never left this node.
//! - Every queue is bounded.
//! - An unknown client causes at most one log line, whatever it sends.
//! - After a protocol upgrade, a node sends nothing more on connections of the older protocol.

mod address_book;
mod any_name;
mod dialler;
mod frame;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz_tests;
mod handshake;
mod link;
mod listener;
mod peers;
mod probe;
mod refused_certificate;
mod rejection_log;
mod resolver;
pub mod rpc;
mod serve;
mod tcp;
mod tls;

use std::future::Future;
use std::io;
use std::pin::Pin;

use tokio::io::{AsyncRead, AsyncWrite};

pub use any_name::AnyNameVerifier;
pub(crate) use frame::{FRAME_BYTES_MAX, fits};
pub use handshake::{Credentials, Exclusion, ForeignCall, PROTOCOLS, PeerIdentity};
pub(crate) use handshake::{HANDSHAKE_BYTES_MAX, protocol_of, removal_message};
pub(crate) use link::{ConnectFailure, transfer_time};
pub(crate) use listener::accept_peers;
pub use peers::{Call, CallError, Peers};
pub(crate) use probe::{ProbeConnection, within};
pub use refused_certificate::{explain_refused_certificate, tls_error_in};
pub use serve::{Handler, Incoming, Responder, serve};
pub use tcp::Tcp;
pub use tls::{Tls, TlsError, TlsFiles, authorities, certificates, crypto_provider, private_key};

/// What a connection is for.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub enum TrafficClass {
    /// Log entries.
    Log,
    /// Heartbeats, votes and other small, urgent messages.
    Control,
    /// Client commands that are forwarded to the leader.
    Forward,
    /// Snapshots.
    Bulk,
    /// Disaster recovery, during which nodes may be in different incarnations.
    Recovery,
}

/// A bidirectional byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Opens connections: over TCP, with TLS or without, or through a simulated network.
pub trait Dial: Send + Sync + 'static {
    /// Opens a connection to `address`, `host:port`, for `class`.
    fn dial(&self, address: &str, class: TrafficClass) -> BoxFuture<io::Result<Box<dyn Stream>>>;

    /// Like [`Dial::dial`], but the peer's certificate need not be valid for the host in `address`.
    fn dial_unnamed(&self, address: &str) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        self.dial(address, TrafficClass::Control)
    }

    /// All addresses that `address` resolves to. There is at least one.
    fn resolve(&self, address: &str) -> BoxFuture<io::Result<Vec<String>>> {
        Box::pin(std::future::ready(Ok(vec![address.to_owned()])))
    }
}
