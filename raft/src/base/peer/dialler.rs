//! The background task of a link. It keeps a connection open while there are requests.
//!
//! Invariant: a failed connection is retried with exponential backoff. Meanwhile every request
//! fails at once with `NotSent`, so no caller spins on a node that is down.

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
use super::{Stream, TrafficClass};
use crate::base::runtime::{random_below, yield_to_others};

/// The initial backoff after a failed connection.
pub const BACKOFF_MIN: Duration = Duration::from_millis(20);
/// The maximum backoff. It limits how long it takes to reach a restarted node again.
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// Maintains the connection of a link.
pub struct Dialler {
    peers: WeakPeers,
    node: u64,
    class: TrafficClass,
    link: Arc<Link>,
    backoff: Duration,
}

/// Closes the link whenever the dialler's task ends, even if the task is aborted.
impl Drop for Dialler {
    fn drop(&mut self) {
        self.link.close();
    }
}

impl Dialler {
    /// The dialler of the link to `node` on `class`.
    pub fn new(peers: WeakPeers, node: u64, class: TrafficClass, link: Arc<Link>) -> Self {
        Dialler { peers, node, class, link, backoff: BACKOFF_MIN }
    }

    /// Connects whenever there are requests, until the link is closed.
    pub async fn run(mut self) {
        while self.link.wait_for_requests().await {
            match self.peers.connect(self.node, self.class).await {
                Ok((stream, protocol)) => {
                    self.backoff = BACKOFF_MIN;
                    self.exchange(stream, protocol).await;
                }
                Err(error) => self.back_off(&error).await,
            }
        }
    }

    /// Backs off after a failed connection. Meanwhile every request fails at once.
    async fn back_off(&mut self, error: &io::Error) {
        // The event log reports a lost peer once, for all its links.
        tracing::debug!(node = node_number(self.node), class = ?self.class, %error, "cannot connect to a peer");
        let why: Arc<str> = error.to_string().into();
        self.link.record_failure(why.clone());
        self.link.mark_down(why);

        sleep(self.backoff + random_below(self.backoff)).await;
        self.backoff = (self.backoff * 2).min(BACKOFF_MAX);
        self.link.mark_up();
    }

    /// Sends requests and delivers responses until the connection ends.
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
            tracing::debug!(node = node_number(self.node), class = ?self.class, "closed a connection on which the peer stopped responding");
            // The queued requests are outdated by now.
            self.link.drop_waiting("the peer stopped responding".into());
        }
    }

    /// Sends requests until the connection ends. Returns whether it ended because the peer was
    /// silent.
    async fn send_requests(&self, mut writer: WriteHalf<Box<dyn Stream>>, protocol: u16) -> bool {
        let link = &self.link;
        let is_current = || self.peers.is_protocol_current(protocol);
        let mut ticker = interval(SILENCE_MAX / 4);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            tokio::select! {
                biased;
                is_open = link.wait_for_requests() => {
                    // Let other tasks queue their requests, so that one frame carries them all.
                    yield_to_others().await;

                    // After a protocol upgrade, the queued requests use a new connection.
                    if !is_open || !is_current() {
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

/// Writes all queued frames. Fails if the peer accepts no bytes for too long.
async fn send_frames(
    link: &Link,
    writer: &mut WriteHalf<Box<dyn Stream>>,
    is_current: impl Fn() -> bool,
) -> io::Result<()> {
    while let Some(mut frame) = link.take_frame() {
        // Check the protocol only after taking the frame. An upgrade may have happened just before,
        // and the frame may then hold messages of the newer protocol.
        if !is_current() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }

        while !frame.is_empty() {
            let mut write = pin!(writer.write(&frame));
            // A write that completes at once has only filled the kernel's buffer, and does not
            // prove that the peer is alive. So only a write that had to wait counts as progress.
            let written_bytes = if let Some(written_bytes) = write.as_mut().now_or_never() {
                written_bytes?
            } else {
                let written_bytes = timeout(SILENCE_MAX, write).await??;
                link.record_progress();
                written_bytes
            };

            if written_bytes == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            frame.advance(written_bytes);
        }
    }

    timeout(SILENCE_MAX, writer.flush()).await?
}

/// Delivers responses until the connection ends.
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
