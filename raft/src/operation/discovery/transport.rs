//! Sends and receives discovery requests, and authenticates them with the shared secret.
//!
//! Invariant: a node with a secret acts only on requests and responses that are signed with that
//! secret (HMAC-SHA256). The secret itself is never sent. A response is bound to its request by a
//! nonce. Requests may be replayed, so each of them is idempotent.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use qiang_engine::codec;
use ring::hmac;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::messages::{DiscoveryRequest, Greeting};
use crate::base::cluster::desired_state::NODES_MAX;
use crate::base::options::NodeOptions;
use crate::base::peer::rpc::{MessageKind, decode_response, encode_public_response};
use crate::base::peer::{Credentials, Dial, PeerIdentity, ProbeConnection, TrafficClass, within};
use crate::base::runtime::random_u64;
use crate::operation::lineage::card::Card;

/// Timeout of connecting, and of a request that needs at most one write to disk.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the address of a node that sent a greeting is remembered. A node that is looking for
/// others repeats its greeting far more often.
const CALLER_KEPT_FOR: Duration = Duration::from_secs(30);

/// Maximum decoded bytes of a message. It covers the addresses of several full clusters.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// The first byte of the signed data, which gives the message's direction. It prevents an attacker
/// from sending a signed request back as a response.
const REQUEST: u8 = 0;
const RESPONSE: u8 = 1;

/// A request or response with its authentication.
#[derive(Serialize, Deserialize)]
pub(crate) struct SignedMessage {
    nonce: u64,
    body: Vec<u8>,
    /// The HMAC. Empty if the sender has no secret.
    tag: Vec<u8>,
}

/// The connections, secrets and recent callers of one node.
pub struct DiscoveryTransport {
    pub dial: Arc<dyn Dial>,
    /// This node's advertised peer address.
    pub address: String,
    credentials: Credentials,
    /// Messages are signed with the first key. A message that is signed with any key is accepted.
    keys: Vec<hmac::Key>,
    /// The advertised addresses of nodes that have sent a greeting, and when they last did.
    callers: Mutex<BTreeMap<String, Instant>>,
}

impl DiscoveryTransport {
    pub fn new(options: &NodeOptions, dial: Arc<dyn Dial>) -> Self {
        let key = |secret: &String| hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
        DiscoveryTransport {
            dial,
            address: options.info.peer_address.clone(),
            credentials: Credentials::of_non_member(options.protocols.clone()),
            keys: options.discovery.secrets.iter().map(key).collect(),
            callers: Mutex::default(),
        }
    }

    /// Credentials that name no cluster.
    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Connects to whichever node has this address.
    pub async fn connect(&self, address: &str) -> io::Result<ProbeConnection> {
        let connect = async {
            let stream = self.dial.dial_unnamed(address).await?;
            ProbeConnection::open(stream, &self.credentials, TrafficClass::Control).await
        };
        within(CALL_TIMEOUT, connect).await
    }

    /// Asks a node to describe itself.
    pub async fn greet(&self, probe: ProbeConnection) -> Result<Greeting, String> {
        let from = self.address.clone();
        self.send(probe, &DiscoveryRequest::Hello { from }, CALL_TIMEOUT).await
    }

    /// Sends `card` to whichever node has this address. Returns that node's identity, and its card.
    /// There is none if it has another lineage or another secret, or if the call has failed.
    pub async fn meet(&self, address: &str, card: Card) -> Option<(PeerIdentity, Option<Card>)> {
        let probe = self.connect(address).await.ok()?;
        let peer = probe.identity.clone();

        let request = DiscoveryRequest::Meet(Box::new(card));
        let reply = self.send::<Option<Card>>(probe, &request, CALL_TIMEOUT).await;
        Some((peer, reply.ok().flatten()))
    }

    /// Sends a request to a node's advertised address. With TLS, the node's certificate must be
    /// valid for that address.
    pub async fn call<T: DeserializeOwned>(
        &self,
        address: &str,
        request: &DiscoveryRequest,
        time_limit: Duration,
    ) -> Result<T, String> {
        let connect = async {
            let stream = self.dial.dial(address, TrafficClass::Control).await?;
            ProbeConnection::open(stream, &self.credentials, TrafficClass::Control).await
        };
        let probe = within(CALL_TIMEOUT, connect).await.map_err(|error| error.to_string())?;

        self.send(probe, request, time_limit).await
    }

    async fn send<T: DeserializeOwned>(
        &self,
        probe: ProbeConnection,
        request: &DiscoveryRequest,
        time_limit: Duration,
    ) -> Result<T, String> {
        let nonce = random_u64();
        let request = codec::encode(&self.sign(REQUEST, nonce, codec::encode(request)));

        let response = probe.call(MessageKind::Discover as u8, &request);
        let response = within(time_limit, response).await.map_err(|error| {
            if error.kind() == io::ErrorKind::UnexpectedEof {
                return "it closed the connection, and may run a version without --peers"
                    .to_owned();
            }
            error.to_string()
        })?;

        let response: SignedMessage =
            decode_response(Ok(response)).map_err(|error| error.to_string())?;
        if response.nonce != nonce || !self.is_authentic(RESPONSE, &response) {
            return Err("it does not have the same peer.secret".to_owned());
        }
        decode::<Result<T, String>>(&response.body)?
    }

    /// Verifies a received request, passes it to `handle`, and signs the response. `handle` returns
    /// the output of [`response_body`].
    pub async fn respond<F: Future<Output = Vec<u8>>>(
        &self,
        payload: &[u8],
        handle: impl FnOnce(DiscoveryRequest) -> F,
    ) -> Bytes {
        let response = async {
            let signed: SignedMessage = decode(payload)?;
            if !self.is_authentic(REQUEST, &signed) {
                return Err("it requires another peer.secret".to_owned());
            }

            let request = decode(&signed.body)?;
            if let DiscoveryRequest::Hello { from } = &request {
                self.record_caller(from);
            }
            Ok(self.sign(RESPONSE, signed.nonce, handle(request).await))
        };

        encode_public_response(&response.await)
    }

    fn sign(&self, direction: u8, nonce: u64, body: Vec<u8>) -> SignedMessage {
        let sign = |key| hmac::sign(key, &signed_bytes(direction, nonce, &body));
        let tag = self.keys.first().map(sign).map_or_else(Vec::new, |tag| tag.as_ref().to_vec());
        SignedMessage { nonce, body, tag }
    }

    fn is_authentic(&self, direction: u8, message: &SignedMessage) -> bool {
        let signed = signed_bytes(direction, message.nonce, &message.body);
        let verifies = |key| hmac::verify(key, &signed, &message.tag).is_ok();
        self.keys.is_empty() || self.keys.iter().any(verifies)
    }

    fn record_caller(&self, address: &str) {
        let mut callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
        callers.retain(|_, at| at.elapsed() < CALLER_KEPT_FOR);
        let has_space = callers.len() < NODES_MAX || callers.contains_key(address);
        if has_space && address != self.address {
            callers.insert(address.to_owned(), Instant::now());
        }
    }

    /// The addresses of the nodes that have recently sent a greeting.
    pub fn callers(&self) -> Vec<String> {
        let callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
        callers
            .iter()
            .filter(|(_, at)| at.elapsed() < CALLER_KEPT_FOR)
            .map(|(address, _)| address.clone())
            .collect()
    }
}

/// Encodes the result of a request, before it is signed.
pub fn response_body<T: Serialize>(result: &Result<T, String>) -> Vec<u8> {
    codec::encode(result)
}

fn signed_bytes(direction: u8, nonce: u64, body: &[u8]) -> Vec<u8> {
    [&[direction][..], &nonce.to_le_bytes(), body].concat()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    codec::decode_within::<MESSAGE_BYTES_MAX, T>(bytes)
        .map_err(|error| format!("cannot decode a discovery message: {error}"))
}
