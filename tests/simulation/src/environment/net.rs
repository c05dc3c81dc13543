//! The simulated network. It delays, drops, duplicates and reorders frames, and it can cut links.
//!
//! This is harsher than TCP, which never drops a frame in mid-stream, so a protocol that is correct
//! here is correct on TCP. There is one exception: client commands that are forwarded to a leader
//! are never duplicated. A duplicated grab could be rejected the first time and granted the second,
//! after units were released.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use qiang_raft::peer::{BoxFuture, Dial, Handler, Stream, TrafficClass};
use qiang_raft::runtime::{Random, SimProcess};
use qiang_raft::{Node, WaitingNode};
use qiang_storage::node_number;
use rand::RngExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use crate::environment::binaries::Release;
use crate::trace::Trace;

/// The buffer size on each side of a connection.
const BUFFER_BYTES: usize = 1 << 20;

/// How often a closed connection checks whether its cut link has healed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The name that resolves to every published node.
pub const ALL_HOSTS: &str = "hosts:7500";

/// The peer port of a node whose address has never changed.
const FIRST_PORT: u16 = 7500;

/// The delay and error rates of the network.
#[derive(Debug, Clone, Copy)]
pub struct Quality {
    /// The minimum and maximum delay.
    pub delay_us: (u64, u64),
    /// Dropped frames per million.
    pub lost_ppm: u32,
    /// Duplicated frames per million.
    pub duplicated_ppm: u32,
    /// Reordered frames per million.
    pub reordered_ppm: u32,
}

impl Quality {
    /// A fast network without errors.
    pub const GOOD: Quality =
        Quality { delay_us: (100, 1_500), lost_ppm: 0, duplicated_ppm: 0, reordered_ppm: 0 };

    /// A slow, lossy network.
    pub const BAD: Quality = Quality {
        delay_us: (100, 30_000),
        lost_ppm: 10_000,
        duplicated_ppm: 10_000,
        reordered_ppm: 20_000,
    };

    fn delay(self) -> Duration {
        Duration::from_micros(Random.random_range(self.delay_us.0..=self.delay_us.1))
    }
}

/// A TCP connection over a network that loses packets. Every frame arrives, in order, but a lost
/// frame delays all later ones.
#[derive(Debug, Clone, Copy)]
pub struct LossyTcp {
    /// The one-way delay.
    pub delay: Duration,
    /// Lost packets per million.
    pub lost_ppm: u32,
}

impl LossyTcp {
    /// Linux adds at least this much to the round trip to get the retransmission timeout.
    const RETRANSMIT_AFTER_MIN: Duration = Duration::from_millis(200);

    /// The time until a frame arrives. Real TCP is often faster, because later packets reveal a
    /// loss before the timeout.
    fn transit_time(self) -> Duration {
        let (mut time, mut timeout) = (self.delay, Self::RETRANSMIT_AFTER_MIN + 2 * self.delay);
        while chance(self.lost_ppm) {
            time += timeout;
            timeout *= 2;
        }
        time
    }
}

fn chance(ppm: u32) -> bool {
    Random.random_range(0..1_000_000) < ppm
}

/// The state of all links. Clones share it.
#[derive(Clone)]
pub struct Net(Arc<Mutex<State>>);

struct State {
    quality: Quality,
    /// The (sender, receiver) pairs whose frames are dropped.
    cuts: BTreeSet<(u64, u64)>,
    /// The extra delay per (sender, receiver) pair.
    extra_delay: BTreeMap<(u64, u64), Duration>,
    /// The (sender, receiver) pairs whose packets are lost and retransmitted.
    lossy: BTreeMap<(u64, u64), LossyTcp>,
    listening: BTreeMap<u64, (SimProcess, Listener)>,
    /// The ports of the nodes whose addresses have changed.
    ports: BTreeMap<u64, u16>,
    /// The nodes that DNS knows.
    published: BTreeSet<u64>,
    trace: Trace,
}

/// What serves a peer port.
#[derive(Clone)]
enum Listener {
    /// All connections share the handler, as in a real node.
    Member(Node, Arc<dyn Handler>),
    Waiting(WaitingNode),
}

impl Net {
    pub fn new(trace: Trace) -> Self {
        Net(Arc::new(Mutex::new(State {
            quality: Quality::GOOD,
            cuts: BTreeSet::new(),
            extra_delay: BTreeMap::new(),
            lossy: BTreeMap::new(),
            listening: BTreeMap::new(),
            ports: BTreeMap::new(),
            published: BTreeSet::new(),
            trace,
        })))
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A node's peer address. A replacement node with the same number has the same address.
    pub fn address(node: u64) -> String {
        format!("node-{}:{FIRST_PORT}", node_number(node))
    }

    /// Like [`Net::address`], but follows [`Net::change_address`].
    pub fn current_address(&self, number: u64) -> String {
        let port = self.lock().ports.get(&number).copied();
        format!("node-{number}:{}", port.unwrap_or(FIRST_PORT))
    }

    /// Gives a node a new address. Connections to its earlier ones are refused.
    pub fn change_address(&self, number: u64) {
        *self.lock().ports.entry(number).or_insert(FIRST_PORT) += 1;
    }

    /// A name that resolves to the node's current address, once the node is published.
    pub fn name(number: u64) -> String {
        format!("host-{number}:{FIRST_PORT}")
    }

    /// Adds a node to DNS.
    pub fn publish(&self, number: u64) {
        self.lock().published.insert(number);
    }

    pub fn set_quality(&self, quality: Quality) {
        self.lock().quality = quality;
    }

    pub fn quality(&self) -> Quality {
        self.lock().quality
    }

    /// Drops all frames from `from` to `to`.
    pub fn cut(&self, from: u64, to: u64) {
        let link = (node_number(from), node_number(to));
        self.lock().cuts.insert(link);
    }

    /// Adds a delay to all later frames from `from` to `to`.
    pub fn add_delay(&self, from: u64, to: u64, by: Duration) {
        let link = (node_number(from), node_number(to));
        self.lock().extra_delay.insert(link, by);
    }

    /// Sends all later frames from `from` to `to` over `tcp`.
    pub fn set_lossy_tcp(&self, from: u64, to: u64, tcp: LossyTcp) {
        let link = (node_number(from), node_number(to));
        self.lock().lossy.insert(link, tcp);
    }

    fn extra_delay(&self, from: u64, to: u64) -> Duration {
        let (state, link) = (self.lock(), (from, to));
        let transit_time = state.lossy.get(&link).map(|tcp| tcp.transit_time());
        state.extra_delay.get(&link).copied().unwrap_or_default() + transit_time.unwrap_or_default()
    }

    /// Restores all cut links. Returns whether there were any.
    pub fn heal(&self) -> bool {
        !std::mem::take(&mut self.lock().cuts).is_empty()
    }

    pub fn listen(&self, id: u64, life: SimProcess, node: Node) {
        let handler = node.peer_handler();
        let listener = (life, Listener::Member(node, handler));
        self.lock().listening.insert(node_number(id), listener);
    }

    pub fn listen_waiting(&self, number: u64, life: SimProcess, node: WaitingNode) {
        let listener = (life, Listener::Waiting(node));
        self.lock().listening.insert(number, listener);
    }

    pub fn stop_listening(&self, id: u64) {
        self.lock().listening.remove(&node_number(id));
    }

    /// The dialer for a node's outgoing connections. `release` is set if it runs an older binary.
    pub fn dialer(&self, from: u64, release: Option<&'static Release>) -> Arc<dyn Dial> {
        Arc::new(Dialer { net: self.clone(), from: node_number(from), release })
    }

    fn is_cut(&self, from: u64, to: u64) -> bool {
        self.lock().cuts.contains(&(from, to))
    }
}

struct Dialer {
    net: Net,
    from: u64,
    release: Option<&'static Release>,
}

impl Dial for Dialer {
    fn resolve(&self, name: &str) -> BoxFuture<io::Result<Vec<String>>> {
        let mut numbers = self.net.lock().published.clone();
        numbers.retain(|number| name == ALL_HOSTS || name == Net::name(*number));
        let addresses = numbers.iter().map(|number| self.net.current_address(*number));
        let addresses = (!numbers.is_empty()).then(|| addresses.collect());
        Box::pin(std::future::ready(addresses.ok_or_else(|| io::Error::other("no such name"))))
    }

    fn dial(&self, address: &str, class: TrafficClass) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let (net, from, release) = (self.net.clone(), self.from, self.release);
        let number = address.strip_prefix("node-").and_then(|rest| rest.split(':').next());
        let to: Option<u64> = number.and_then(|number| number.parse().ok());
        let address = address.to_owned();

        Box::pin(async move {
            let to = to.ok_or_else(|| io::Error::other("no such address"))?;
            sleep(net.quality().delay() * 2).await;
            if net.is_cut(from, to) || net.is_cut(to, from) {
                return std::future::pending().await;
            }

            let listening = net.lock().listening.get(&to).cloned();
            let listening = listening.filter(|_| address == net.current_address(to));
            let Some((life, listener)) = listening.filter(|(life, _)| life.is_alive()) else {
                return Err(io::ErrorKind::ConnectionRefused.into());
            };

            let (client, near) = duplex(BUFFER_BYTES);
            let (far, server) = duplex(BUFFER_BYTES);
            let (near_read, near_write) = split(near);
            let (far_read, far_write) = split(far);

            // The forwarding tasks belong to no process, because the network outlives processes.
            let may_duplicate = class != TrafficClass::Forward;
            let requests = Direction {
                from,
                to,
                may_duplicate,
                receiver_release: if let Listener::Member(node, _) = &listener {
                    Release::supporting(&node.options().protocols)
                } else {
                    None
                },
            };
            let responses =
                Direction { from: to, to: from, may_duplicate: true, receiver_release: release };
            tokio::spawn(carry(net.clone(), requests, near_read, far_write));
            tokio::spawn(carry(net, responses, far_read, near_write));

            let server = Box::new(server);
            match listener {
                Listener::Member(node, handler) => life.spawn(node.serve_peer(server, handler)),
                Listener::Waiting(node) => life.spawn(node.serve_peer(server)),
            };
            Ok(Box::new(client) as Box<dyn Stream>)
        })
    }
}

/// One direction of a connection.
#[derive(Clone, Copy)]
struct Direction {
    from: u64,
    to: u64,
    /// Whether frames may be duplicated.
    may_duplicate: bool,
    /// Set if the receiver runs an older binary.
    receiver_release: Option<&'static Release>,
}

/// Forwards frames in one direction until the sender closes the connection.
async fn carry<T: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + 'static>(
    net: Net,
    direction: Direction,
    mut read: ReadHalf<T>,
    write: WriteHalf<T>,
) {
    let (sender, frames) = mpsc::unbounded_channel();
    tokio::spawn(deliver(net.clone(), direction, frames, write));

    let mut last = Instant::now();
    while let Ok(frame) = read_frame(&mut read).await {
        if let Some(release) = direction.receiver_release
            && let Err(what) = release.check_frame(&frame)
        {
            let Direction { from, to, .. } = direction;
            let trace = net.lock().trace.clone();
            trace.violate(format_args!("{from} sends {what} to the older binary on {to}"));
        }

        let quality = net.quality();
        if chance(quality.lost_ppm) {
            continue;
        }

        let is_duplicated = chance(quality.duplicated_ppm) && direction.may_duplicate;
        let copies = if is_duplicated { 2 } else { 1 };
        for _ in 0..copies {
            let mut at =
                Instant::now() + quality.delay() + net.extra_delay(direction.from, direction.to);
            if !chance(quality.reordered_ppm) {
                at = at.max(last);
                last = at;
            }
            if sender.send((at, frame.clone())).is_err() {
                return;
            }
        }
    }
}

async fn read_frame(read: &mut (impl tokio::io::AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; 8];
    read.read_exact(&mut frame).await?;
    let length = u32::from_le_bytes(frame[0..4].try_into().expect("four bytes")) as usize;
    frame.resize(8 + length, 0);
    read.read_exact(&mut frame[8..]).await?;
    Ok(frame)
}

async fn deliver<T: tokio::io::AsyncWrite>(
    net: Net,
    Direction { from, to, .. }: Direction,
    mut frames: mpsc::UnboundedReceiver<(Instant, Vec<u8>)>,
    mut write: WriteHalf<T>,
) {
    let mut under_way: BTreeMap<(Instant, u64), Vec<u8>> = BTreeMap::new();
    let mut number = 0;
    let mut open = true;

    while open || !under_way.is_empty() {
        let next = under_way.keys().next().map(|(at, _)| *at);
        tokio::select! {
            biased;
            frame = frames.recv(), if open => match frame {
                Some((at, frame)) => {
                    number += 1;
                    under_way.insert((at, number), frame);
                }
                None => open = false,
            },
            () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {
                let Some((_, frame)) = under_way.pop_first() else { continue };
                if !net.is_cut(from, to) && write.write_all(&frame).await.is_err() {
                    return;
                }
            }
        }
    }

    // A close does not cross a cut link either.
    while net.is_cut(from, to) {
        sleep(POLL_INTERVAL).await;
    }
    // The receiver may have closed too.
    let _ = write.shutdown().await;
}
