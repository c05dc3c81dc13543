//! A snapshot for a new node: its progress is reported, and it is sent only once.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use qiang_raft::peer::{BoxFuture, Dial, Stream, TrafficClass};
use qiang_raft::{Environment, StartMode};
use qiang_storage::GroupId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, duplex, split};
use tokio::sync::Notify;

use super::{Cluster, ENTRIES_FOR_SNAPSHOT, until};

/// The message kinds of a snapshot's chunk and of the request to install it.
const CHUNK: u8 = 5;
const INSTALL: u8 = 6;

/// Holds the first request to install a snapshot until it is released. Then it delivers the
/// request, and breaks the connection before the response.
#[derive(Clone, Default)]
struct BreakingLink(Arc<Traffic>);

#[derive(Default)]
struct Traffic {
    chunks: AtomicUsize,
    installs: AtomicUsize,
    release: Notify,
}

impl Dial for BreakingLink {
    fn dial(&self, address: &str, class: TrafficClass) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let connecting = Environment::default().dial.dial(address, class);
        if class != TrafficClass::Bulk {
            return connecting;
        }
        let traffic = self.0.clone();
        Box::pin(async move {
            let (mut responses, to_follower) = split(connecting.await?);
            let (own, other) = duplex(1 << 20);
            let (requests, mut to_leader) = split(other);
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = traffic.forward(requests, to_follower) => {}
                    _ = copy(&mut responses, &mut to_leader) => {}
                }
            });
            Ok(Box::new(own) as Box<dyn Stream>)
        })
    }
}

impl Traffic {
    async fn forward(
        &self,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        loop {
            // A frame has its length and a checksum. Its first message has an id and a kind.
            let length = from.read_u32_le().await?;
            let mut rest = vec![0; 4 + length as usize];
            from.read_exact(&mut rest).await?;
            let kind = rest[12];
            self.chunks.fetch_add(usize::from(kind == CHUNK), Ordering::SeqCst);
            let breaks = kind == INSTALL && self.installs.fetch_add(1, Ordering::SeqCst) == 0;
            if breaks {
                self.release.notified().await;
            }
            to.write_all(&[&length.to_le_bytes()[..], &rest].concat()).await?;
            if breaks {
                return Ok(());
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_not_sent_again_if_the_connection_breaks_while_it_is_loaded() {
    let link = BreakingLink::default();
    let mut cluster = Cluster::of(1).await;
    cluster.stop(1).await;
    cluster.dial = Arc::new(link.clone());
    cluster.start(1, StartMode::Existing).await;
    cluster.create(1, "A", 100_000).await;
    for number in 0..ENTRIES_FOR_SNAPSHOT {
        let order = format!("o-{number}");
        cluster.grab(1, &order, "A").await.expect("a grab");
    }
    until("a snapshot replaces the first entries", async || {
        let log = cluster.nodes[&1].store().log(GroupId(0)).expect("its log");
        log.floor().map(drop).ok_or_else(String::new)
    })
    .await;

    let first = cluster.addresses[&1].clone();
    cluster.start(2, StartMode::Join(vec![first])).await;
    cluster.add(1, 2).await;
    let progress = || cluster.nodes[&2].status().report().snapshot_progress;
    let received = until("the snapshot arrives", async || progress().ok_or_else(String::new)).await;
    assert!(received > ENTRIES_FOR_SNAPSHOT, "{received}");
    link.0.release.notify_one();

    cluster.settle().await;
    cluster.agree("A", 100_000 - ENTRIES_FOR_SNAPSHOT).await;
    assert_eq!(link.0.chunks.load(Ordering::SeqCst), 1);
    assert!(link.0.installs.load(Ordering::SeqCst) >= 2);
    assert_eq!(progress(), None);
}
