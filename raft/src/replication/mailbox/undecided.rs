//! Tracks the commands that are queued or being decided. An early refusal rejects a grab without
//! queueing it, so it overtakes these commands. It relies on the Bloom filters and the read view,
//! which do not reflect them yet. So it is allowed only if none of them can change the outcome.
//!
//! Commands are numbered from 1 in queue order, and are decided in that order. So tracking a
//! command costs one atomic store when it is queued, and nothing when it is decided.
//!
//! Invariant: a refusal never overtakes a command that may free stock, change a promotion or join a
//! waiting list. It also never overtakes an earlier attempt of the same grab, because that attempt
//! may still be granted.
//!
//! The exceptions are another order's grab with `replace`, its confirm with items and its settle.
//! They may free stock, but hardly ever do. They have no response yet, so the refusal is still
//! linearizable.

// Without overtaking, one false positive of a filter would send all later grabs to the sequencer.
// That is also the reason for the exceptions: only a filter could tell a `replace` from a first
// grab. Tracking grabs by pin and IP address would cost every grab two more hashes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use qiang_engine::routing::murmur_hash_64a;
use qiang_engine::{Command, OrderId};

/// Log2 of the number of hash buckets for order ids. A grab is not refused early while another grab
/// in its bucket is undecided. With 100 undecided grabs, this affects 0.3 % of all refusals.
const BUCKETS_LOG2: u32 = 15;

pub(super) struct Undecided {
    /// Held while commands are numbered and queued, so that the numbers are in queue order.
    queueing: Mutex<()>,
    /// Three command numbers: the last one queued, the last one taken by the sequencer, and the
    /// last one decided.
    queued: AtomicU64,
    taken: AtomicU64,
    decided: AtomicU64,
    /// The number of the last command that blocks all early refusals.
    last_change: AtomicU64,
    /// For each bucket of order ids, the command number of the last grab in that bucket.
    last_grabs: Box<[AtomicU64]>,
}

/// Which early refusals a command blocks while it is undecided.
#[derive(PartialEq, Eq)]
enum HoldsBack<'a> {
    Nothing,
    Order(&'a OrderId),
    All,
}

fn holds_back(command: &Command) -> HoldsBack<'_> {
    match command.inner() {
        // This grab may join a waiting list. Its units would then count towards the limits of the
        // sold-out promotion and of that promotion's pools.
        Command::Grab(grab) if grab.waits() => HoldsBack::All,
        // This grab empties its order.
        Command::Grab(grab) if grab.items.is_empty() => HoldsBack::All,
        Command::Grab(grab) => HoldsBack::Order(&grab.order_id),
        Command::Confirm { .. } | Command::Settle(_) => HoldsBack::Nothing,
        command if command.is_read() => HoldsBack::Nothing,
        _ => HoldsBack::All,
    }
}

impl Undecided {
    pub(super) fn new() -> Self {
        Undecided {
            queueing: Mutex::default(),
            queued: AtomicU64::new(0),
            taken: AtomicU64::new(0),
            decided: AtomicU64::new(0),
            last_change: AtomicU64::new(0),
            last_grabs: (0..1 << BUCKETS_LOG2).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    /// Assigns numbers to commands. The caller must queue them before it drops the returned guard.
    pub(super) fn add<'a>(
        &self,
        commands: impl Iterator<Item = &'a Command>,
    ) -> MutexGuard<'_, ()> {
        let queueing = self.queueing.lock().unwrap_or_else(PoisonError::into_inner);

        let mut number = self.queued.load(Ordering::Relaxed);
        for command in commands {
            number += 1;
            match holds_back(command) {
                HoldsBack::Nothing => {}
                HoldsBack::Order(id) => self.last_grab(id).store(number, Ordering::Release),
                HoldsBack::All => self.last_change.store(number, Ordering::Release),
            }
        }

        self.queued.store(number, Ordering::Release);
        queueing
    }

    /// Records that the sequencer has taken the next `count` commands.
    pub(super) fn on_taken(&self, count: usize) {
        self.taken.fetch_add(count as u64, Ordering::Relaxed);
    }

    /// Records that all commands taken so far are decided or refused.
    pub(super) fn on_decided(&self) {
        let taken = self.taken.load(Ordering::Relaxed);
        self.decided.store(taken, Ordering::Release);
    }

    /// See [`Mailbox::overtaken_by`](super::Mailbox::overtaken_by).
    pub(super) fn overtaken_by(&self, order_id: &OrderId) -> Option<u64> {
        let decided = self.decided.load(Ordering::Acquire);
        let count = self.queued.load(Ordering::Acquire) - decided;

        let is_undecided = |last: &AtomicU64| last.load(Ordering::Acquire) > decided;
        let must_wait = count > 0
            && (is_undecided(&self.last_change) || is_undecided(self.last_grab(order_id)));
        (!must_wait).then_some(count)
    }

    fn last_grab(&self, order_id: &OrderId) -> &AtomicU64 {
        // The hash needs no secret seed. If a client provokes collisions, the only effect is that
        // more grabs go to the sequencer.
        let hash = murmur_hash_64a(order_id.as_bytes(), 0);
        &self.last_grabs[(hash >> (u64::BITS - BUCKETS_LOG2)) as usize]
    }
}

/// Whether the refusal of a grab may overtake commands that are not queued yet.
pub(crate) fn may_overtake(order_id: &OrderId, unsubmitted: &[Command]) -> bool {
    let blockers = [HoldsBack::All, HoldsBack::Order(order_id)];
    !unsubmitted.iter().map(holds_back).any(|held_back| blockers.contains(&held_back))
}
