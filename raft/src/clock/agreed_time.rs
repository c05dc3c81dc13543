//! The time that this node decides by: its wall clock, as long as nothing speaks against that.
//!
//! Two things can. The monotonic clock shows that the wall clock has jumped, and the other nodes
//! say what their clocks show. Every clock is kept as its *origin*: what it showed, by its own
//! count, when this process began. An origin stays the same until somebody sets the clock.
//!
//! Invariant: the time is within [`CLOCK_TOLERANCE_MS`] of the middle one of the clocks that were
//! heard, this node's included. Where two are in the middle, it is as near to its own as they let.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use qiang_engine::UnixMs;
use qiang_engine::limits::CLOCK_TOLERANCE_MS;
use qiang_storage::node_number;
use tokio::time::Instant;

use crate::runtime::Clock;

/// How long a jump of the wall clock must last to be followed, unless most clocks say the same.
/// Longer than a slip of the hand or of a time service; and short, for a machine that was
/// suspended is right to jump.
pub const CLOCK_JUMP_ACCEPTED_AFTER: Duration = Duration::from_secs(10);

/// How long what a node said of its clock is fresh: longer than a restart or a pause of that node.
const READING_TTL: Duration = Duration::from_secs(10);

/// The time. Clones share it.
#[derive(Debug, Clone)]
pub struct AgreedTime(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    node_id: u64,
    wall: Clock,
    began: Instant,
    /// The origin that the clocks agree on, in milliseconds of Unix time as all origins are.
    agreed: AtomicI64,
    clocks: Mutex<Clocks>,
}

#[derive(Debug)]
struct Clocks {
    /// The origin of the wall clock, but for a jump that is not believed yet.
    own: i64,
    /// Where the wall clock has jumped to, and when.
    jump: Option<Reading>,
    others: BTreeMap<u64, Reading>,
    /// Nodes whose clocks the log has called wrong.
    to_error: BTreeSet<u64>,
}

#[derive(Debug)]
struct Reading {
    origin: i64,
    at: Instant,
}

impl AgreedTime {
    /// That of a node which has heard nobody yet.
    pub fn new(node_id: u64, wall: Clock) -> Self {
        let own = wall.now().0.cast_signed();
        AgreedTime(Arc::new(Shared {
            node_id,
            wall,
            began: Instant::now(),
            agreed: AtomicI64::new(own),
            clocks: Mutex::new(Clocks {
                own,
                jump: None,
                others: BTreeMap::new(),
                to_error: BTreeSet::new(),
            }),
        }))
    }

    /// The time.
    pub fn now(&self) -> UnixMs {
        let wall = self.wall();
        let agreed = self.0.agreed.load(Ordering::Relaxed);
        let agreed = agreed.saturating_add(self.age_ms(Instant::now()));
        if agree(wall.0.cast_signed(), agreed) {
            wall
        } else {
            UnixMs(agreed.max(0).cast_unsigned())
        }
    }

    /// What the wall clock shows, be it right or wrong.
    pub fn wall(&self) -> UnixMs {
        self.0.wall.now()
    }

    /// Notes that the clock of another node showed `shown` at some moment since `asked_at`. Of all
    /// such moments the one is taken that makes it differ least: a slow answer accuses no clock.
    pub fn record(&self, node: u64, reported: UnixMs, requested_at: Instant) {
        let at = Instant::now();
        let origin_if = |moment| reported.0.cast_signed().saturating_sub(self.age_ms(moment));
        let agreed = self.0.agreed.load(Ordering::Relaxed);
        let origin = agreed.clamp(origin_if(at), origin_if(requested_at));
        let mut clocks = self.lock();
        clocks.others.insert(node, Reading { origin, at });
        self.0.agreed.store(clocks.median(), Ordering::Relaxed);
    }

    /// Looks at the wall clock, and tells the log which clocks are wrong. Called with every beat.
    pub fn compare(&self) {
        let mut clocks = self.lock();
        // It takes two to overrule this node. With fewer, what a silent node said last still
        // counts: else a clock that is known to be wrong would be believed while another node is
        // down.
        if clocks
            .others
            .values()
            .filter(|reading| reading.is_fresh())
            .count()
            >= 2
        {
            clocks.others.retain(|_, reading| reading.is_fresh());
        }
        let wall = self.wall_origin();
        clocks.follow(wall);
        self.0.agreed.store(clocks.median(), Ordering::Relaxed);
        let offsets = self.offsets_of(&clocks, wall);
        clocks.log_skew(&offsets);
    }

    /// Forgets the clocks of nodes that are no longer members.
    pub fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.lock().others.retain(|node, _| is_member(*node));
    }

    /// How much earlier it is by half of the clocks, in milliseconds, where these disagree with the
    /// other half.
    pub fn uncertainty_ms(&self) -> u64 {
        let clocks = self.lock();
        let ([earlier, _], median) = (clocks.median_pair(), clocks.median());
        if agree(median, earlier) {
            0
        } else {
            median.abs_diff(earlier)
        }
    }

    /// Whether it is known what the clock of a node shows.
    pub fn has_reading(&self, node: u64) -> bool {
        node == self.0.node_id || self.lock().others.contains_key(&node)
    }

    /// How far the clock of each node that was heard lately, and this one's, is ahead of the time,
    /// in milliseconds.
    pub fn offsets_ms(&self) -> BTreeMap<u64, i64> {
        self.offsets_of(&self.lock(), self.wall_origin())
    }

    fn offsets_of(&self, clocks: &Clocks, wall: i64) -> BTreeMap<u64, i64> {
        let agreed = self.0.agreed.load(Ordering::Relaxed);
        let others = clocks
            .others
            .iter()
            .filter(|(_, reading)| reading.is_fresh());
        let others = others.map(|(node, reading)| (*node, reading.origin));
        let all = others.chain([(self.0.node_id, wall)]);
        all.map(|(node, origin)| (node, origin.saturating_sub(agreed)))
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
    /// Takes the wall clock's origin for this node's own, unless it has only just jumped there.
    fn follow(&mut self, wall: i64) {
        let same = self.jump.take().filter(|jump| agree(wall, jump.origin));
        let at = same.map_or_else(Instant::now, |jump| jump.at);
        let is_accepted = agree(wall, self.own)
            || agree(wall, self.median())
            || at.elapsed() >= CLOCK_JUMP_ACCEPTED_AFTER;
        if !is_accepted {
            self.jump = Some(Reading { origin: wall, at });
            return;
        }
        if !agree(wall, self.own) {
            tracing::warn!(by_ms = wall - self.own, "this node's wall clock has jumped");
        }
        self.own = wall;
    }

    /// This node's origin, moved as far as more than half of all clocks say that it is wrong.
    fn median(&self) -> i64 {
        let [earlier, later] = self.median_pair();
        self.own.clamp(earlier, later)
    }

    /// The origins in the middle of all: of an odd number the same one twice.
    fn median_pair(&self) -> [i64; 2] {
        let others = self.others.values().map(|reading| reading.origin);
        let mut origins: Vec<i64> = others.chain([self.own]).collect();
        origins.sort_unstable();
        let count = origins.len();
        [origins[(count - 1) / 2], origins[count / 2]]
    }

    /// Logs a clock that has become wrong, and one that is well within the tolerance again.
    fn log_skew(&mut self, offsets: &BTreeMap<u64, i64>) {
        self.to_error.retain(|node| offsets.contains_key(node));
        for (&id, &ahead_ms) in offsets {
            let node = node_number(id);
            if !agree(ahead_ms, 0) && self.to_error.insert(id) {
                tracing::warn!(
                    node,
                    ahead_ms,
                    "clock skew: a node's clock differs from the agreed time; check the time service on its machine"
                );
            } else if agree(ahead_ms.saturating_mul(2), 0) && self.to_error.remove(&id) {
                tracing::info!(node, "clock skew is back within the tolerance");
            }
        }
    }
}

fn agree(one: i64, other: i64) -> bool {
    one.abs_diff(other) <= CLOCK_TOLERANCE_MS
}

#[cfg(test)]
#[path = "agreed_time_tests.rs"]
mod tests;
