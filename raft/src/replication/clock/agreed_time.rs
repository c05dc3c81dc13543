//! Agreed time, which this node uses for decisions. It is the local wall clock, unless there is
//! evidence that the clock is wrong.
//!
//! There are two sources of evidence: the monotonic clock reveals a jump of the wall clock, and the
//! other nodes report their clocks. Each clock is stored as its *origin*: its reading minus the age
//! of this process. An origin changes only when the clock is set.
//!
//! Invariant: the time is within [`CLOCK_TOLERANCE_MS`] of the median of all known clocks,
//! including the local one. With an even number of clocks, any time between the two middle clocks
//! could be the median. Of those times, the one nearest to the local clock is used.
//!
//! Which time a node uses, if its clock:
//!
//! - Differs by more than the tolerance from a majority of the clocks: The median, even while other
//!   nodes are unreachable. A node that becomes the leader right after it starts first waits for
//!   the other nodes' clocks.
//! - Differs from exactly half of the clocks that it has seen since it started, as can happen with
//!   two nodes or two data centres: Its own clock, because it cannot know which half is right.
//!   Orders expire by the half that is behind. A witness breaks the tie.
//! - Jumps by more than the tolerance: The time as it ran before the jump, until a majority of the
//!   clocks agree with the new time or 10 s have passed.
//!
//! If the clock is set back by up to five seconds, the node's time pauses until the clock has
//! caught up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use qiang_engine::UnixMs;
use qiang_engine::limits::CLOCK_TOLERANCE_MS;
use qiang_storage::node_number;
use tokio::time::Instant;

use crate::base::runtime::Clock;

/// How long a jump of the wall clock must persist before it is accepted. A jump is accepted sooner
/// if a majority of clocks confirms it. The delay outlasts a brief mistake by an operator or a time
/// service. It is kept short because a jump can be correct, as when a suspended machine resumes.
pub const CLOCK_JUMP_ACCEPTED_AFTER: Duration = Duration::from_secs(10);

/// How long another node's clock reading stays fresh. This outlasts a restart or pause of that
/// node.
const READING_TTL: Duration = Duration::from_secs(10);

/// The agreed time. Clones share the state.
#[derive(Debug, Clone)]
pub struct AgreedTime(Arc<AgreedTimeState>);

#[derive(Debug)]
struct AgreedTimeState {
    node_id: u64,
    wall: Clock,
    began: Instant,
    /// The agreed origin. Like all origins, it is in milliseconds of Unix time.
    agreed: AtomicI64,
    clocks: Mutex<Clocks>,
}

#[derive(Debug)]
struct Clocks {
    /// The origin of the local wall clock, ignoring a jump that is not accepted yet.
    local_origin: i64,
    /// A jump that is not accepted yet: the new origin, and when it was first seen.
    jump: Option<Reading>,
    others: BTreeMap<u64, Reading>,
    /// Nodes whose clock skew has been logged.
    skewed_nodes: BTreeSet<u64>,
}

#[derive(Debug)]
struct Reading {
    origin: i64,
    at: Instant,
}

impl AgreedTime {
    /// Starts with the local clock only.
    pub fn new(node_id: u64, wall: Clock) -> Self {
        let local_origin = wall.now().0.cast_signed();
        AgreedTime(Arc::new(AgreedTimeState {
            node_id,
            wall,
            began: Instant::now(),
            agreed: AtomicI64::new(local_origin),
            clocks: Mutex::new(Clocks {
                local_origin,
                jump: None,
                others: BTreeMap::new(),
                skewed_nodes: BTreeSet::new(),
            }),
        }))
    }

    pub fn now(&self) -> UnixMs {
        let wall = self.wall();
        let agreed =
            self.0.agreed.load(Ordering::Relaxed).saturating_add(self.age_ms(Instant::now()));

        if agree(wall.0.cast_signed(), agreed) {
            wall
        } else {
            UnixMs(agreed.max(0).cast_unsigned())
        }
    }

    /// The raw wall clock, which may be wrong.
    pub fn wall(&self) -> UnixMs {
        self.0.wall.now()
    }

    /// Records a reading of another node's clock. The reading, `reported`, was taken at an unknown
    /// moment between `requested_at` and now. This function assumes the moment that gives the
    /// smallest skew, so a slow response never makes a clock look wrong.
    pub fn record(&self, node: u64, reported: UnixMs, requested_at: Instant) {
        let at = Instant::now();
        let origin_if = |moment| reported.0.cast_signed().saturating_sub(self.age_ms(moment));
        let agreed = self.0.agreed.load(Ordering::Relaxed);
        let origin = agreed.clamp(origin_if(at), origin_if(requested_at));

        let mut clocks = self.lock();
        clocks.others.insert(node, Reading { origin, at });
        self.0.agreed.store(clocks.median(), Ordering::Relaxed);
    }

    /// Checks the wall clock for jumps and logs clock skew. Called on every heartbeat interval.
    pub fn compare(&self) {
        let mut clocks = self.lock();

        // It takes two other clocks to overrule the local clock. So keep the stale readings unless
        // two are fresh. Otherwise, while another node is down, this node would trust its own clock
        // again even though that clock is known to be wrong.
        if clocks.others.values().filter(|reading| reading.is_fresh()).count() >= 2 {
            clocks.others.retain(|_, reading| reading.is_fresh());
        }

        let wall = self.wall_origin();
        clocks.follow(wall);
        self.0.agreed.store(clocks.median(), Ordering::Relaxed);

        let offsets = self.offsets_of(&clocks, wall);
        clocks.log_skew(&offsets);
    }

    /// Drops the readings of nodes that are no longer members.
    pub fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.lock().others.retain(|node, _| is_member(*node));
    }

    /// How far the agreed time may be ahead of the true time, in milliseconds. Normally this is 0.
    /// If the clocks form two equal groups that disagree, either group may be right. The result is
    /// then the distance from the earlier group's time to the agreed time.
    pub fn uncertainty_ms(&self) -> u64 {
        let clocks = self.lock();
        let [earlier, _] = clocks.median_pair();
        let median = clocks.median();
        if agree(median, earlier) { 0 } else { median.abs_diff(earlier) }
    }

    /// Whether a reading of the clock of `node` is available.
    pub fn has_reading(&self, node: u64) -> bool {
        node == self.0.node_id || self.lock().others.contains_key(&node)
    }

    /// How many milliseconds each clock is ahead of the agreed time. Covers the local clock and all
    /// fresh readings.
    pub fn offsets_ms(&self) -> BTreeMap<u64, i64> {
        self.offsets_of(&self.lock(), self.wall_origin())
    }

    fn offsets_of(&self, clocks: &Clocks, wall: i64) -> BTreeMap<u64, i64> {
        let agreed = self.0.agreed.load(Ordering::Relaxed);
        clocks
            .others
            .iter()
            .filter(|(_, reading)| reading.is_fresh())
            .map(|(node, reading)| (*node, reading.origin))
            .chain([(self.0.node_id, wall)])
            .map(|(node, origin)| (node, origin.saturating_sub(agreed)))
            .collect()
    }

    fn wall_origin(&self) -> i64 {
        self.wall().0.cast_signed() - self.age_ms(Instant::now())
    }

    fn age_ms(&self, at: Instant) -> i64 {
        let age = at.saturating_duration_since(self.0.began);
        i64::try_from(age.as_millis()).expect("a process runs for less than a million years")
    }

    fn lock(&self) -> MutexGuard<'_, Clocks> {
        self.0.clocks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reading {
    fn is_fresh(&self) -> bool {
        self.at.elapsed() < READING_TTL
    }
}

impl Clocks {
    /// Accepts the wall clock's origin as the local origin, unless it is a recent, unconfirmed
    /// jump.
    fn follow(&mut self, wall: i64) {
        let same_jump = self.jump.take().filter(|jump| agree(wall, jump.origin));
        let at = same_jump.map_or_else(Instant::now, |jump| jump.at);
        let is_accepted = agree(wall, self.local_origin)
            || agree(wall, self.median())
            || at.elapsed() >= CLOCK_JUMP_ACCEPTED_AFTER;
        if !is_accepted {
            self.jump = Some(Reading { origin: wall, at });
            return;
        }

        if !agree(wall, self.local_origin) {
            tracing::warn!(by_ms = wall - self.local_origin, "this node's wall clock has jumped");
        }
        self.local_origin = wall;
    }

    /// The median origin. With an even number of clocks, this is the local origin, clamped to the
    /// range between the two middle origins.
    fn median(&self) -> i64 {
        let [earlier, later] = self.median_pair();
        self.local_origin.clamp(earlier, later)
    }

    /// The two middle origins. They are equal if the number of clocks is odd.
    fn median_pair(&self) -> [i64; 2] {
        let mut origins: Vec<i64> =
            self.others.values().map(|reading| reading.origin).chain([self.local_origin]).collect();
        origins.sort_unstable();
        let count = origins.len();
        [origins[(count - 1) / 2], origins[count / 2]]
    }

    /// Logs a warning when a clock's skew exceeds the tolerance. Logs again when the skew has
    /// fallen to half of the tolerance.
    fn log_skew(&mut self, offsets: &BTreeMap<u64, i64>) {
        self.skewed_nodes.retain(|node| offsets.contains_key(node));

        for (&id, &ahead_ms) in offsets {
            let node = node_number(id);
            if !agree(ahead_ms, 0) && self.skewed_nodes.insert(id) {
                tracing::warn!(
                    node,
                    ahead_ms,
                    "clock skew: a node's clock differs from the agreed time; check the time service on its machine"
                );
            } else if agree(ahead_ms.saturating_mul(2), 0) && self.skewed_nodes.remove(&id) {
                tracing::info!(node, "clock skew is back within the tolerance");
            }
        }
    }
}

fn agree(one: i64, other: i64) -> bool {
    one.abs_diff(other) <= CLOCK_TOLERANCE_MS
}

#[cfg(test)]
mod tests;
