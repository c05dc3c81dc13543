//! openraft's type configuration, and the encoding of log entries.
//!
//! A stored entry is `[version][term u64][node u64][kind][payload]`, little-endian. Its index is
//! its key. The version byte comes first, so that the layout can change.

use std::fmt;
use std::io;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use openraft::entry::RaftEntry;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::impls::{BoxedErrorSource, InlineBatch, Vote};
use openraft::raft::responder::Responder;
use openraft::type_config::alias::{EntryOf, LogIdOf, StoredMembershipOf};
use openraft::vote::RaftLeaderId;
use openraft::{ChangeMembers, EntryPayload, Membership, OptionalSend, RaftTypeConfig};
use qiang_engine::codec;
use qiang_engine::sites::SiteSwitch;
use serde::{Deserialize, Serialize};

use crate::base::cluster::member::NodeInfo;
use crate::base::cluster::state::EntryOutcome;
use crate::base::runtime::Runtime;

/// The payload of a normal entry: a change set, a site switch, or a command of the meta group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payload(pub Bytes);

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// The types with which qiang instantiates openraft.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = Payload;
    type R = EntryOutcome;
    type NodeId = u64;
    /// Shared, because openraft clones the membership several times for each append.
    type Node = Arc<NodeInfo>;
    type Term = u64;
    type LeaderId = LeaderId<u64, u64>;
    type Vote = Vote<Self::LeaderId>;
    type Membership = Membership<u64, Self::Node>;
    type MembershipEdit = ChangeMembers<u64, Self::Node>;
    type Payload = EntryPayload<Payload, Self::Membership>;
    type Entry = openraft::Entry<<Self::LeaderId as RaftLeaderId>::Committed, Self::Payload>;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = ProposalCallback<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = BoxedErrorSource;
}

/// A proposal's completion callback. It is called exactly once: with the result, or with `None` if
/// Raft drops it.
pub struct ProposalCallback<T>(Option<Box<dyn FnOnce(Option<T>) + Send>>);

impl<T> ProposalCallback<T> {
    /// Wraps the callback.
    pub fn new(callback: impl FnOnce(Option<T>) + Send + 'static) -> Self {
        ProposalCallback(Some(Box::new(callback)))
    }

    fn complete(&mut self, result: Option<T>) {
        if let Some(callback) = self.0.take() {
            callback(result);
        }
    }
}

impl<T: OptionalSend + 'static> Responder<TypeConfig, T> for ProposalCallback<T> {
    fn on_complete(mut self, result: T) {
        self.complete(Some(result));
    }
}

impl<T> Drop for ProposalCallback<T> {
    fn drop(&mut self) {
        self.complete(None);
    }
}

pub type LogId = LogIdOf<TypeConfig>;
pub type Entry = EntryOf<TypeConfig>;
pub type StoredMembership = StoredMembershipOf<TypeConfig>;

const HEADER_BYTES: usize = 18;

/// The current version of the entry layout.
const ENTRY_VERSION: u8 = 1;

fn malformed(what: impl fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("a stored log entry {what}"))
}

/// Encodes an entry for storage.
pub fn encode_entry(entry: &Entry) -> Bytes {
    let (header, payload) = entry_parts(entry);
    [&header[..], &payload].concat().into()
}

/// The header and the payload of an encoded entry.
pub fn entry_parts(entry: &Entry) -> ([u8; HEADER_BYTES], Bytes) {
    let (leader, _) = entry.log_id_parts();
    let (kind, payload) = match &entry.payload {
        EntryPayload::Blank => (0, None),
        EntryPayload::Normal(payload) => (1, Some(payload.0.clone())),
        EntryPayload::Membership(membership) => (2, Some(Bytes::from(codec::encode(membership)))),
    };

    let mut header = [0; HEADER_BYTES];
    let mut bytes = &mut header[..];
    bytes.put_u8(ENTRY_VERSION);
    bytes.put_u64_le(leader.term);
    bytes.put_u64_le(leader.node_id);
    bytes.put_u8(kind);
    (header, payload.unwrap_or_default())
}

/// The log id of the stored entry at `index`.
pub fn decode_log_id(index: u64, bytes: &[u8]) -> io::Result<LogId> {
    if bytes.len() < HEADER_BYTES {
        return Err(malformed("is shorter than its header"));
    }
    if bytes[0] != ENTRY_VERSION {
        return Err(malformed(format_args!(
            "has version {}, but this binary supports only {ENTRY_VERSION}: use a newer one",
            bytes[0]
        )));
    }

    let number = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
    let leader_id = LeaderId { term: number(1), node_id: number(9) };
    Ok(LogId { leader_id, index })
}

/// Decodes the stored entry at `index`.
pub fn decode_entry(index: u64, bytes: &Bytes) -> io::Result<Entry> {
    let log_id = decode_log_id(index, bytes)?;
    let payload = match bytes[HEADER_BYTES - 1] {
        0 => EntryPayload::Blank,
        1 => EntryPayload::Normal(Payload(bytes.slice(HEADER_BYTES..))),
        2 => EntryPayload::Membership(codec::decode(&bytes[HEADER_BYTES..]).map_err(malformed)?),
        kind => return Err(malformed(format_args!("has the unknown kind {kind}"))),
    };
    Ok(Entry { log_id, payload })
}

/// The encoded change set in the stored entry at `index`, if it has one.
pub fn change_set_in(index: u64, bytes: &Bytes) -> io::Result<Option<Bytes>> {
    Ok(payload_in(index, bytes)?.filter(|payload| !SiteSwitch::is_in(payload)))
}

/// The site switch in the stored entry at `index`, if it has one.
pub fn switch_in(index: u64, bytes: &Bytes) -> io::Result<Option<SiteSwitch>> {
    let payload = payload_in(index, bytes)?.unwrap_or_default();
    SiteSwitch::decode(&payload).map_err(malformed)
}

/// The payload of the stored entry at `index`. `None` unless it is a normal entry.
fn payload_in(index: u64, bytes: &Bytes) -> io::Result<Option<Bytes>> {
    decode_log_id(index, bytes)?;
    Ok((bytes[HEADER_BYTES - 1] == 1).then(|| bytes.slice(HEADER_BYTES..)))
}

/// The membership in the stored entry at `index`. `None` unless it is a membership entry.
pub fn membership_in(index: u64, bytes: &Bytes) -> io::Result<Option<StoredMembership>> {
    let entry = decode_entry(index, bytes)?;
    let log_id = entry.log_id;
    Ok(entry.get_membership().map(|membership| StoredMembership::new(Some(log_id), membership)))
}
