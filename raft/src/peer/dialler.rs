//! The task of a link: it keeps a connection while there is something to say.
//!
//! Invariant: a connection that fails is tried again only after a pause that doubles; meanwhile
//! every question ends at once with `NotSent`, so nobody spins on a node that is down.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Buf;
use futures::FutureExt;
use qiang_storage::node_number;
use tokio::io::{AsyncWriteExt, BufReader, ReadHalf, WriteHalf, split};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::frame::{FRAME_BYTES_MAX, read_frame};
use super::link::{Link, SILENCE_MAX};
use super::peers::WeakPeers;
use super::{Lane, Stream};
use crate::runtime::{random_below, yield_to_others};

/// The pause after a failed connection: the first, and the longest. A node that restarts is found
/// again within the longest.
pub const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// Keeps the connection of a link.
pub struct Dialler {
    peers: WeakPeers,
    node: u64,
    lane: Lane,
    link: Arc<Link>,
    backoff: Duration,
    /// The last failure that was logged.
    last_logged: Option<String>,
}

/// However its dialler ends, a link ends with it.
impl Drop for Dialler {
    fn drop(&mut self) {
        self.link.close();
    }
}

impl Dialler {
    /// That of the link to `node` on `lane`.
    pub fn new(peers: WeakPeers, node: u64, lane: Lane, link: Arc<Link>) -> Self {
        Dialler {
            peers,
            node,
            lane,
            link,
            backoff: BACKOFF_MIN,
            last_logged: None,
        }
    }

    /// Dials when there is something to say, until the link is closed.
    pub async fn run(mut self) {
        while self.link.wait_for_requests().await {
            match self.peers.connect(self.node, self.lane).await {
                Ok((stream, protocol)) => {
                    if self.last_logged.take().is_some() {
                        tracing::info!(node = node_number(self.node), lane = ?self.lane, "connected again");
                    }
                    self.backoff = BACKOFF_MIN;
                    self.exchange(stream, protocol).await;
                }
                Err(error) => self.back_off(&error).await,
            }
        }
    }

    /// After a failed connection: every question ends at once until the pause is over.
    async fn back_off(&mut self, error: &io::Error) {
        let why = error.to_string();
        if self.last_logged.as_ref() != Some(&why) {
            tracing::warn!(node = node_number(self.node), lane = ?self.lane, why, "cannot connect to a peer");
            self.last_logged = Some(why.clone());
        }
        self.link.mark_down(why.into());
        sleep(self.backoff + random_below(self.backoff)).await;
        self.backoff = (self.backoff * 2).min(BACKOFF_MAX);
        self.link.mark_up();
    }

    /// Sends questions and gives out answers until the connection ends.
    async fn exchange(&self, stream: Box<dyn Stream>, protocol: u16) {
        self.link.begin();
        let (reader, writer) = split(stream);
        let is_silent = tokio::select! {
            biased;
            () = read_responses(reader, &self.link) => false,
            is_silent = self.send_requests(writer, protocol) => is_silent,
        };
        self.link.disconnect();
        if is_silent {
            tracing::debug!(node = node_number(self.node), lane = ?self.lane, "closed a connection on which the peer stopped responding");
            // What still waits was meant for then.
            self.link.drop_waiting("the peer stopped responding".into());
        }
    }

    /// Until the connection ends; whether it does because the other side is silent.
    async fn send_requests(&self, mut writer: WriteHalf<Box<dyn Stream>>, protocol: u16) -> bool {
        let link = &self.link;
        let is_current = || self.peers.is_protocol_current(protocol);
        let mut ticker = interval(SILENCE_MAX / 4);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                open = link.wait_for_requests() => {
                    // One frame carries the questions of many groups.
                    yield_to_others().await;
                    // What waits goes over the next connection, of the newer protocol.
                    if !open || !is_current() {
                        return false;
                    }
                    if let Err(error) = send_frames(link, &mut writer, is_current).await {
                        return error.kind() == io::ErrorKind::TimedOut;
                    }
                }
                _ = ticker.tick() => if link.should_close() {
                    return true;
                },
            }
        }
    }
}

/// Writes what waits, as long as the other side takes some of it now and then.
async fn send_frames(
    link: &Link,
    writer: &mut WriteHalf<Box<dyn Stream>>,
    is_current: impl Fn() -> bool,
) -> io::Result<()> {
    while let Some(mut frame) = link.take_frame() {
        // Asked when it is known what the frame holds.
        if !is_current() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        while !frame.is_empty() {
            let mut write = pin!(writer.write(&frame));
            // The system takes some at once, whether or not anybody is there.
            let taken = if let Some(taken) = write.as_mut().now_or_never() {
                taken?
            } else {
                let taken = timeout(SILENCE_MAX, write).await??;
                link.record_progress();
                taken
            };
            if taken == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            frame.advance(taken);
        }
    }
    timeout(SILENCE_MAX, writer.flush()).await?
}

/// Gives out answers until the connection ends.
async fn read_responses(reader: ReadHalf<Box<dyn Stream>>, link: &Link) {
    let mut reader = BufReader::with_capacity(64 << 10, reader);
    let mut responses = Vec::new();
    loop {
        let read = read_frame(&mut reader, FRAME_BYTES_MAX, |message| {
            responses.push(message);
        })
        .await;
        match read {
            Ok(true) => link.deliver_responses(&mut responses),
            Ok(false) => return,
            Err(error) => {
                tracing::debug!(%error, "a peer's connection ended");
                return;
            }
        }
    }
}
