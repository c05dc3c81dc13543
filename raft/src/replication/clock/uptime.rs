//! Detects outages, and holds expiry after one, so that the shop can deliver the confirmations that
//! failed meanwhile.
//!
//! The leader records the time up to which it has served. Heartbeats copy the newest record to
//! every node, and every node keeps it in a file. A leader that finds a gap since that time holds
//! expiry for as long as the gap lasted. No log entry is needed, so an idle cluster stays idle.
//!
//! Invariant: a lost or outdated record can only lengthen a hold. So the file is never synced.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use qiang_engine::UnixMs;
use qiang_engine::limits::CLOCK_TOLERANCE_MS;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::base::options::{ExpiryPolicy, Timing};
use crate::base::runtime::{blocking, sleep_to_tick};

/// The file in the data directory. It has one line of constant length: the format, the two times of
/// the record, and a checksum of the preceding text.
const FILE: &str = "uptime";
const FORMAT: &str = "1";

/// How often the file is written. After a restart of all nodes, the outage seems up to this much
/// longer than it was.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// A shorter gap is an election, not an outage. Clients retry for longer than this by themselves.
const OUTAGE_MIN: Duration = Duration::from_secs(2);

/// What a leader last recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UptimeRecord {
    /// The leader accepted writes and had a quorum at this time.
    pub served_at: UnixMs,
    /// The end of the hold that followed the last outage.
    pub held_until: UnixMs,
}

/// A hold of expiry: no unpaid order expires before it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpiryHold {
    /// When the hold ends.
    pub until: UnixMs,
    /// Whether an operator has set it. Otherwise it follows an outage.
    pub is_manual: bool,
    /// When the hold after an outage ends, if one is running. An operator's hold may outlast it.
    pub outage_until: Option<UnixMs>,
}

/// What the leader knows at the start of a batch.
#[derive(Debug, Clone, Copy)]
pub struct Serving {
    /// The agreed time.
    pub now: UnixMs,
    /// When a quorum last confirmed this leader.
    pub quorum_at: Instant,
    /// A shorter gap is only the wait for a slow commit. Zero while the disks are fast.
    pub commit_time: Duration,
    /// Without unpaid orders, an outage has cost no confirmation, and nothing is held.
    pub has_unpaid_orders: bool,
    /// Whether buyers are kept out. That is an outage of unknown length, however well the leader
    /// serves.
    pub awaits_take_over: bool,
    /// `None` while the cluster's configuration is unknown.
    pub policy: Option<ExpiryPolicy>,
}

/// This node's knowledge of when the cluster last served. Clones share it.
#[derive(Debug, Clone)]
pub struct Uptime(Arc<Mutex<UptimeState>>);

#[derive(Debug)]
struct UptimeState {
    started_at: UnixMs,
    /// The shortest gap that counts as an outage.
    outage_min: Duration,
    /// `None` on a new, restored or upgraded node, until it leads or hears from another node.
    record: Option<UptimeRecord>,
    /// When this process last served as the leader.
    served_here_at: Option<Instant>,
}

impl Uptime {
    /// Continues from `record` in a process that started at `started_at`.
    pub fn new(record: Option<UptimeRecord>, started_at: UnixMs, timing: Timing) -> Self {
        Uptime(Arc::new(Mutex::new(UptimeState {
            started_at,
            // An election with a split vote takes up to three of the longest election timeouts.
            outage_min: OUTAGE_MIN.max(2 * timing.quorum_timeout()),
            record,
            served_here_at: None,
        })))
    }

    /// The newest record that this node knows.
    pub fn record(&self) -> Option<UptimeRecord> {
        self.lock().record
    }

    /// Records that this node serves as the leader, and starts a hold if that ends an outage.
    /// Returns whether orders may expire now.
    pub fn record_serving(&self, serving: Serving) -> bool {
        // The configuration may hold expiry, and it limits the hold after an outage. So an outage
        // does not end before the configuration is known.
        if serving.policy.is_none() && serving.has_unpaid_orders {
            return false;
        }

        self.lock().record_serving(serving);
        let is_free = |policy| self.hold(policy, serving.now).is_none();
        serving.policy.is_some_and(is_free) && !serving.awaits_take_over
    }

    /// Adopts another node's record, if it is newer. A record from the future was made with a wrong
    /// clock, and counts as older than any other.
    pub fn merge(&self, other: UptimeRecord, now: UnixMs) {
        let mut state = self.lock();
        let local_record = state.record.filter(|local_record| !local_record.is_ahead_of(now));
        if !other.is_ahead_of(now)
            && local_record.is_none_or(|local_record| local_record.served_at < other.served_at)
        {
            state.record = Some(other);
        }
    }

    /// The hold that is in effect. If there are two, the one that ends later.
    pub fn hold(&self, policy: ExpiryPolicy, now: UnixMs) -> Option<ExpiryHold> {
        let latest = now.plus_ms(policy.outage_hold_ms_max);
        let automatic = self.lock().held_until().min(latest);
        let manual = policy.held_until.filter(|until| *until >= automatic);
        let until = manual.unwrap_or(automatic);

        let outage_until = (automatic > now).then_some(automatic);
        (until > now).then_some(ExpiryHold { until, is_manual: manual.is_some(), outage_until })
    }

    /// Keeps the file in `dir` up to date until the task is dropped.
    pub async fn run_saver(self, dir: PathBuf) {
        let mut saved = None;
        loop {
            if let Some(record) = self.record().filter(|record| Some(*record) != saved) {
                saved = Some(record);
                let dir = dir.clone();
                if let Err(error) = blocking(move || record.save(&dir)).await.flatten() {
                    tracing::debug!(%error, "cannot write the file `uptime`");
                }
            }

            sleep_to_tick(SAVE_INTERVAL).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, UptimeState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl UptimeState {
    fn held_until(&self) -> UnixMs {
        self.record.map_or(UnixMs(0), |record| record.held_until)
    }

    fn record_serving(&mut self, serving: Serving) {
        let Serving { now, quorum_at, .. } = serving;
        if self.served_here_at.is_some_and(|at| at > quorum_at) {
            return;
        }

        let quorum_age_ms = u64::try_from(quorum_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        let served_at = UnixMs(now.0.saturating_sub(quorum_age_ms));

        let limit_ms = serving.policy.map_or(0, |policy| policy.outage_hold_ms_max);
        let mut held_until = self.held_until().min(now.plus_ms(limit_ms));
        let outage_ms = self.outage_ms(served_at, &serving);
        let hold_ms = outage_ms.unwrap_or(u64::MAX).min(limit_ms);
        if hold_ms > 0 && serving.has_unpaid_orders {
            held_until = held_until.max(now.plus_ms(hold_ms));
        }

        self.served_here_at = Some(quorum_at);
        self.record = Some(UptimeRecord { served_at, held_until });
    }

    /// The length of the outage that ends now: 0 if there was none, and `None` if it is unknown.
    /// `served_at` is `serving.quorum_at` on the agreed clock.
    fn outage_ms(&self, served_at: UnixMs, serving: &Serving) -> Option<u64> {
        if serving.awaits_take_over {
            return None;
        }

        let gap_min = self.outage_min.max(serving.commit_time);
        // The monotonic clock tells a jump of the wall clock from an outage.
        let is_recent = |at: Instant| serving.quorum_at.duration_since(at) < gap_min;
        if self.served_here_at.is_some_and(is_recent) {
            return Some(0);
        }

        let last = self.record.filter(|last| !last.is_ahead_of(served_at))?;
        let gap_ms = served_at.ms_since(last.served_at);
        // If nobody has served since this process started, all nodes may have been restarted.
        let is_restart = last.served_at < self.started_at;
        let is_outage = is_restart || Duration::from_millis(gap_ms) >= self.outage_min;
        Some(if is_outage { gap_ms } else { 0 })
    }
}

impl UptimeRecord {
    /// The record of a node that has just founded a cluster alone.
    pub fn first(now: UnixMs) -> Self {
        UptimeRecord { served_at: now, held_until: UnixMs(0) }
    }

    /// Reads the file in `dir`. `None` if it is missing or damaged. Blocks on the disk.
    pub fn load(dir: &Path) -> Option<Self> {
        Self::parse(&fs::read_to_string(dir.join(FILE)).ok()?)
    }

    /// Overwrites the file in place, which needs no free space.
    fn save(self, dir: &Path) -> io::Result<()> {
        let mut file =
            OpenOptions::new().write(true).create(true).truncate(false).open(dir.join(FILE))?;
        let text = self.text();
        file.write_all(text.as_bytes())?;
        file.set_len(text.len() as u64)
    }

    fn text(self) -> String {
        let words = format!("{FORMAT} {:020} {:020}", self.served_at.0, self.held_until.0);
        format!("{words} {:08x}\n", crc32c::crc32c(words.as_bytes()))
    }

    fn parse(text: &str) -> Option<Self> {
        let mut times = text.split(' ').skip(1).map(|word| word.parse().ok());
        let record =
            UptimeRecord { served_at: UnixMs(times.next()??), held_until: UnixMs(times.next()??) };
        // Encoding it again verifies the format and the checksum.
        (record.text() == text).then_some(record)
    }

    /// Whether the record is later than any correct clock could show at `now`.
    fn is_ahead_of(self, now: UnixMs) -> bool {
        self.served_at > now.plus_ms(2 * CLOCK_TOLERANCE_MS)
    }
}

#[cfg(test)]
mod tests;
