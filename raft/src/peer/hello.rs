//! The handshake: who speaks, to whom, of which life of which cluster, and for what.
//!
//! Invariant: no message passes between nodes of different clusters, of different
//! incarnations of one cluster (but those of recovery itself), or of protocols that do not
//! know each other. So a node of an abandoned past, cut off when the others were recovered
//! without it, is heard by nobody.
//!
//! Two nodes agree on the newest protocol that one of them knows the cluster to speak, and the data
//! directories of both say so before anything else passes. For that the number of a handshake's
//! message is a protocol: in a hello the newest that the node knows, in a welcome the one agreed
//! on. Programs of protocol 12 send 0 there, and do not look at it.

use std::io;
use std::ops::RangeInclusive;
use std::sync::{Arc, PoisonError, RwLock};

use qiang_engine::{codec, protocol};
use qiang_storage::{FORMAT_VERSION, Store, node_number};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncWrite, AsyncWriteExt};

use super::frame::{FrameWriter, read_frame};
use super::{Lane, Stream};
use crate::world::blocking;

/// The protocols between nodes that this program speaks.
pub const PROTOCOLS: RangeInclusive<u16> = protocol::OLDEST..=protocol::NEWEST;

// A data directory has the number of the newest protocol that it may hold something of.
const _: () = assert!(FORMAT_VERSION == protocol::NEWEST as u64);

/// First bytes of every handshake.
const MAGIC: [u8; 5] = *b"QIANG";

/// Bytes of a handshake at most: names are short.
pub(super) const HELLO_BYTES_MAX: usize = 4096;

/// Who a node is to its peers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identified {
    /// The cluster; empty for a node that asks to learn it.
    pub cluster_id: String,
    /// Which life of the cluster.
    pub incarnation: u64,
    /// The node's id.
    pub node_id: u64,
}

/// What the dialling side says first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    magic: [u8; 5],
    /// The protocol that it speaks; once it is welcome, that of the connection.
    pub protocol: u16,
    /// Who it is.
    pub who: Identified,
    /// Whom it wants; `None` for whoever is there.
    pub to: Option<u64>,
    /// What for.
    pub lane: Lane,
}

/// What the accepting side says to that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Welcome {
    /// Go on.
    Yes(Identified),
    /// Not with you, for this reason.
    No {
        /// Why, for people.
        reason: String,
        /// If this is for good, why.
        out: Option<Out>,
    },
}

/// Why a node is out of the cluster for good.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Out {
    /// The cluster lives on in this incarnation, in which the node has no part.
    OutlivedBy(u64),
    /// It was removed.
    Removed,
}

/// What a node shows in handshakes, and whom it lets in. Clones share it.
#[derive(Clone)]
pub struct Credentials(Arc<Shared>);

struct Shared {
    state: RwLock<Standing>,
    /// Has it written down which incarnation outlives this node.
    remember: Box<dyn Fn(u64) + Send + Sync>,
    /// Where it is written down which protocol the node speaks.
    store: Option<Store>,
}

struct Standing {
    who: Identified,
    /// The protocols that the node knows.
    protocols: RangeInclusive<u16>,
    /// The one that it speaks to others.
    speaks: u16,
    /// The nodes of the cluster.
    members: Vec<u64>,
    /// Nodes that were removed: never spoken with again.
    removed: Vec<u64>,
    /// Nodes that were in the cluster, or about to be, when this process began.
    known: Vec<u64>,
    /// Why this node is fenced, if it is, and in a peer's words.
    out: Option<(Out, String)>,
}

impl Credentials {
    /// The credentials of a node.
    pub fn new(cluster_id: &str, incarnation: u64, node_id: u64) -> Self {
        Self::remembering(cluster_id, incarnation, node_id, Box::new(|_| {}), None)
    }

    /// Those of the node that a store belongs to; there it is written down which incarnation
    /// outlives it, and which protocol it speaks.
    pub fn of(store: &Store) -> Self {
        let (identity, written) = (store.identity(), store.clone());
        let remember = move |by| {
            if let Err(error) = written.set_outlived_by(by) {
                tracing::error!(%error, "that this node is outlived was not written down");
            }
        };
        let (incarnation, node_id) = (identity.incarnation, identity.node_id);
        Self::remembering(
            &identity.cluster_id,
            incarnation,
            node_id,
            Box::new(remember),
            Some(store.clone()),
        )
    }

    fn remembering(
        cluster_id: &str,
        incarnation: u64,
        node_id: u64,
        remember: Box<dyn Fn(u64) + Send + Sync>,
        store: Option<Store>,
    ) -> Self {
        let who = Identified {
            cluster_id: cluster_id.to_owned(),
            incarnation,
            node_id,
        };
        let state = RwLock::new(Standing {
            who,
            protocols: PROTOCOLS,
            speaks: store.as_ref().map_or(protocol::OLDEST, protocol_of),
            members: Vec::new(),
            removed: Vec::new(),
            known: Vec::new(),
            out: None,
        });
        Credentials(Arc::new(Shared {
            state,
            remember,
            store,
        }))
    }

    fn read<T>(&self, look: impl FnOnce(&Standing) -> T) -> T {
        let state = self.0.state.read();
        look(&state.unwrap_or_else(PoisonError::into_inner))
    }

    fn write<T>(&self, change: impl FnOnce(&mut Standing) -> T) -> T {
        let state = self.0.state.write();
        change(&mut state.unwrap_or_else(PoisonError::into_inner))
    }

    /// Who the node is.
    pub fn who(&self) -> Identified {
        self.read(|state| state.who.clone())
    }

    /// Says which protocols the node knows; it speaks none before them.
    pub fn set_protocols(&self, protocols: RangeInclusive<u16>) {
        self.write(|state| {
            state.speaks = state.speaks.max(*protocols.start());
            state.protocols = protocols;
        });
    }

    /// The newest protocol that the node knows.
    pub fn newest_protocol(&self) -> u16 {
        self.read(|state| *state.protocols.end())
    }

    /// The protocol that it speaks to others.
    pub fn spoken_protocol(&self) -> u16 {
        self.read(|state| state.speaks)
    }

    /// From now on this is spoken to others, if it is a newer one and known. The data directory
    /// says so first; where that cannot be written, the store takes no more writes.
    pub async fn speak(&self, protocol: u16) -> io::Result<()> {
        let protocol = protocol.min(self.newest_protocol());
        if protocol <= self.spoken_protocol() {
            return Ok(());
        }
        if let Some(store) = self.0.store.clone() {
            let raise = move || {
                let raised = store.raise_format(protocol.into());
                raised.inspect_err(|error| store.stop_writing(&error.to_string()))
            };
            blocking(raise).await?.map_err(io::Error::other)?;
        }
        let raise = |state: &mut Standing| {
            let before = state.speaks;
            state.speaks = before.max(protocol);
            before < protocol
        };
        if self.write(raise) {
            tracing::info!(
                protocol,
                "this node speaks a newer protocol, and no older program opens its data"
            );
        }
        Ok(())
    }

    /// The same node, speaking the newest protocol that it knows.
    #[must_use]
    pub fn ahead(&self) -> Self {
        self.speaking_only(self.newest_protocol())
    }

    /// The same node, speaking the oldest protocol that it knows.
    #[must_use]
    pub fn behind(&self) -> Self {
        self.speaking_only(self.read(|state| *state.protocols.start()))
    }

    fn speaking_only(&self, protocol: u16) -> Self {
        let who = self.who();
        let same = Self::new(&who.cluster_id, who.incarnation, who.node_id);
        same.set_protocols(protocol..=protocol);
        same
    }

    /// Begins the cluster's next life here.
    pub fn set_incarnation(&self, incarnation: u64) {
        self.write(|state| {
            state.who.incarnation = incarnation;
            state.out = None;
        });
    }

    /// Says which nodes are in the cluster, and which were removed.
    pub fn set_nodes(&self, members: Vec<u64>, removed: Vec<u64>) {
        self.write(|state| {
            state.members = members;
            state.removed = removed;
        });
    }

    /// Says which nodes this node's disk knows, before anybody is let in. What the group of the
    /// cluster's state has applied may lack the newest for a while.
    pub fn set_known(&self, known: Vec<u64>) {
        self.write(|state| state.known = known);
    }

    /// Whether a node is in the cluster, as far as is known here. Whoever is not has learned of the
    /// cluster from others: this node may be on a copy from before it had them.
    pub fn is_member(&self, node: u64) -> bool {
        self.read(|state| {
            let known = state.members.iter().chain(&state.known);
            known.into_iter().any(|known| *known == node) && !state.removed.contains(&node)
        })
    }

    /// Why this node is out of the cluster, if it is, in a peer's words.
    pub fn fenced(&self) -> Option<String> {
        self.read(|state| Some(state.out.as_ref()?.1.clone()))
    }

    /// Why this node is out of the cluster, if it is.
    pub fn out(&self) -> Option<Out> {
        self.read(|state| Some(state.out.as_ref()?.0))
    }

    fn set_out(&self, out: Out, reason: &str) {
        let is_news = self.write(|state| {
            // It may have begun that life meanwhile.
            let is_own = matches!(out, Out::OutlivedBy(by) if by <= state.who.incarnation);
            let known = state.out.as_ref().map(|(known, _)| *known);
            let is_news = !is_own && Some(out) > known;
            if is_news {
                state.out = Some((out, reason.to_owned()));
            }
            is_news
        });
        if is_news {
            tracing::error!(
                reason,
                "this node is fenced: the cluster goes on without it"
            );
            if let Out::OutlivedBy(by) = out {
                (self.0.remember)(by);
            }
        }
    }

    /// The answer to a hello of a node that `knows` this protocol at most.
    fn answer(&self, hello: &Hello, knows: u16) -> Welcome {
        self.read(|state| {
            let own = &state.who;
            let number = node_number(own.node_id);
            let no = |reason: String, out: Option<Out>| Welcome::No { reason, out };
            if !state.protocols.contains(&hello.protocol) {
                let newest = state.protocols.end();
                return no(
                    format!(
                        "node {number} speaks protocol {newest}, not {}",
                        hello.protocol
                    ),
                    None,
                );
            }
            if let Some(to) = hello.to.filter(|to| *to != own.node_id) {
                return no(
                    if node_number(to) == number {
                        format!("this is another node {number}, with a data directory of its own")
                    } else {
                        format!("this is node {number}")
                    },
                    None,
                );
            }
            if hello.who.cluster_id.is_empty() {
                return Welcome::Yes(own.clone());
            }
            if hello.who.cluster_id != own.cluster_id {
                return no(
                    format!(
                        "node {number} belongs to cluster {}, not {}",
                        own.cluster_id, hello.who.cluster_id
                    ),
                    None,
                );
            }
            let if_understood = || {
                if !hello.is_of_a_link() || knows >= state.speaks {
                    return Welcome::Yes(own.clone());
                }
                let (spoken, other) = (state.speaks, node_number(hello.who.node_id));
                let reason = format!(
                    "the cluster speaks protocol {spoken}, and node {other} knows {knows} at most: run a newer program there"
                );
                no(reason, None)
            };
            if hello.lane == Lane::Recovery {
                return if_understood();
            }
            if hello.who.incarnation != own.incarnation {
                return no(
                    format!(
                        "node {number} lives in incarnation {} of the cluster, not {}",
                        own.incarnation, hello.who.incarnation
                    ),
                    (hello.who.incarnation < own.incarnation)
                        .then_some(Out::OutlivedBy(own.incarnation)),
                );
            }
            if state.removed.contains(&hello.who.node_id) {
                return no(
                    format!(
                        "node {} was removed from the cluster",
                        node_number(hello.who.node_id)
                    ),
                    Some(Out::Removed),
                );
            }
            if_understood()
        })
    }
}

impl Hello {
    /// Whether a node of a cluster calls one that it knows. Others only ask who is there, and may
    /// do so in a protocol that nobody speaks yet.
    pub(super) fn is_of_a_link(&self) -> bool {
        self.to.is_some() && !self.who.cluster_id.is_empty()
    }
}

/// The protocol that a node had come to speak, by its data directory.
pub(crate) fn protocol_of(store: &Store) -> u16 {
    let format = u16::try_from(store.format()).unwrap_or(u16::MAX);
    format.max(protocol::OLDEST)
}

/// Introduces this node to whom it has dialled: who that is, and the protocol of the connection.
pub async fn introduce(
    stream: &mut dyn Stream,
    credentials: &Credentials,
    to: Option<u64>,
    lane: Lane,
) -> io::Result<(Identified, u16)> {
    let hello = Hello {
        magic: MAGIC,
        protocol: credentials.spoken_protocol(),
        who: credentials.who(),
        to,
        lane,
    };
    send(stream, &hello, credentials.newest_protocol()).await?;
    match receive(stream).await? {
        Some((Welcome::Yes(who), agreed)) => {
            let agreed = agreed.max(hello.protocol);
            credentials.speak(agreed).await?;
            Ok((who, agreed))
        }
        Some((Welcome::No { reason, out }, _)) => {
            if let Some(out) = out {
                credentials.set_out(out, &reason);
            }
            Err(io::Error::new(io::ErrorKind::PermissionDenied, reason))
        }
        None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Takes the introduction of whoever has dialled; `None` if it hung up without a
/// word, as a probe of the port does.
pub async fn receive_introduction(
    stream: &mut dyn Stream,
    credentials: &Credentials,
) -> io::Result<Option<Hello>> {
    let Some((mut hello, knows)) = receive::<Hello>(stream).await? else {
        return Ok(None);
    };
    if hello.magic != MAGIC {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "what was said is no handshake",
        ));
    }
    let knows = knows.max(hello.protocol);
    let answer = credentials.answer(&hello, knows);
    if hello.is_of_a_link() && matches!(answer, Welcome::Yes(_)) {
        credentials.speak(hello.protocol).await?;
        // Where a later one has come to be spoken meanwhile, the connection is over at once.
        hello.protocol = credentials.spoken_protocol().min(knows);
    }
    let own = credentials.who();
    if hello.who.cluster_id == own.cluster_id
        && hello.who.incarnation > own.incarnation
        && hello.lane != Lane::Recovery
    {
        let heard = format!(
            "node {} lives in incarnation {} of the cluster, this one in {}",
            node_number(hello.who.node_id),
            hello.who.incarnation,
            own.incarnation
        );
        credentials.set_out(Out::OutlivedBy(hello.who.incarnation), &heard);
    }
    send(stream, &answer, hello.protocol).await?;
    match answer {
        Welcome::Yes(_) => Ok(Some(hello)),
        Welcome::No { reason, .. } => Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            format!(
                "node {} was turned away: {reason}",
                node_number(hello.who.node_id)
            ),
        )),
    }
}

async fn send(
    stream: &mut (impl AsyncWrite + Unpin + ?Sized),
    what: &impl Serialize,
    protocol: u16,
) -> io::Result<()> {
    let mut frame = FrameWriter::default();
    frame.push(protocol.into(), 0, &codec::encode(what));
    stream.write_all(&frame.finish()).await?;
    stream.flush().await
}

/// What the other side says, and the protocol beside it.
async fn receive<T: serde::de::DeserializeOwned>(
    mut stream: &mut dyn Stream,
) -> io::Result<Option<(T, u16)>> {
    let mut said = None;
    let more = read_frame(&mut stream, HELLO_BYTES_MAX, |message| {
        said = Some(message);
    })
    .await?;
    if !more {
        return Ok(None);
    }
    let said =
        said.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "an empty handshake"))?;
    let what = codec::decode_within::<HELLO_BYTES_MAX, T>(&said.payload).map_err(|error| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("what was said is no handshake: {error}"),
        )
    })?;
    Ok(Some((what, u16::try_from(said.id).unwrap_or(0))))
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use qiang_storage::new_node_id;

    use super::*;

    #[test]
    fn what_outlives_a_node_is_written_down_once_and_only_if_it_is_not_its_own_life() {
        let written = Arc::new(Mutex::new(Vec::new()));
        let write = written.clone();
        let remember = move |by| write.lock().expect("one thread").push(by);
        let node = Credentials::remembering("sale", 2, 1, Box::new(remember), None);
        node.set_out(Out::OutlivedBy(2), "its own life");
        assert_eq!(node.out(), None);
        for by in [4, 4, 3] {
            node.set_out(Out::OutlivedBy(by), "a later life");
        }
        assert_eq!(node.out(), Some(Out::OutlivedBy(4)));
        node.set_out(Out::Removed, "removed");
        node.set_out(Out::OutlivedBy(9), "removed all the same");
        assert_eq!(node.fenced().as_deref(), Some("removed"));
        node.set_incarnation(4);
        node.set_out(Out::OutlivedBy(4), "late word of the life it has begun");
        assert_eq!(node.fenced(), None);
        assert_eq!(*written.lock().expect("one thread"), [4]);
    }

    #[test]
    fn who_has_another_data_directory_is_not_the_node_that_is_called() {
        let node = Credentials::new("sale", 1, new_node_id(2, 1).unwrap());
        let calls = |to| Hello {
            magic: MAGIC,
            protocol: *PROTOCOLS.end(),
            who: Credentials::new("sale", 1, 1).who(),
            to: Some(to),
            lane: Lane::Control,
        };
        for former in [2, 3, new_node_id(2, 2).unwrap()] {
            let answer = node.answer(&calls(former), protocol::NEWEST);
            assert!(
                matches!(answer, Welcome::No { out: None, .. }),
                "{answer:?}"
            );
        }
        let answer = node.answer(&calls(node.who().node_id), protocol::NEWEST);
        assert_eq!(answer, Welcome::Yes(node.who()));
    }
}
