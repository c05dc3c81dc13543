//! Grabs that are refused from the board, without waking their shard: the stampede after the last
//! unit, and the one before the start.
//!
//! Invariant: an early refusal is what the actor would have answered at some moment since it
//! was asked for. The board holds what is committed, and shows it before anybody is told, and
//! all that was committed before this stint before that is known to have begun; what is on its way
//! may be committed, and seen on other nodes, before the board shows it, so an unsettled promotion
//! goes to the actor; the lease says that nobody else has committed more; and what the shard has
//! met, pending or not, goes to the actor.

use std::sync::atomic::Ordering;

use qiang_engine::command::Grab;
use qiang_engine::shard::DecisionContext;
use qiang_engine::{Rejection, ShardIndex, UnixMs, early};

use crate::clock::agreed_time::AgreedTime;
use crate::commands::read_view::ReadView;
use crate::group::shard_group::ShardGroup;
use crate::lease::liveness::Lease;
use crate::options::PolicyCell;

/// What early refusals rest on.
#[derive(Clone)]
pub struct EarlyRefusals {
    pub read_view: ReadView,
    pub policy: PolicyCell,
    pub clock: AgreedTime,
    /// How long a quorum's answer is trusted.
    pub lease: Lease,
}

impl EarlyRefusals {
    /// Refuses a grab on the shard at `place` at once, if that is certain; otherwise
    /// the actor is to decide.
    pub fn refuse(&self, group: &ShardGroup, place: ShardIndex, grab: &Grab) -> Option<Rejection> {
        // What waits came first. One of it may be the same grab.
        let term = group.leader_term()?;
        if group.mailbox.depth() > 0 {
            return None;
        }
        let item = grab.items.first()?;
        let policy = self.policy.get();
        // An actor's time stands still while its clock goes back a little.
        let decided_at = UnixMs(group.decided_at.load(Ordering::Acquire));
        let moment = DecisionContext {
            now: self.clock.now().max(decided_at),
            default_rate: policy.default_rate,
            rate_percent: policy.rate_percent,
            protocol: group.protocol(),
        };
        self.read_view.with_promotion(&item.promotion_id, |shown| {
            let refused = early::refuse(shown, grab, (&group.known_keys, place), &moment)?;
            // Asked after the board was read, of the term that was seen before:
            // nobody else has led in between.
            if !group.is_confirmed_leader(term, self.lease.get()) {
                return None;
            }
            if refused.counts {
                shown.attempts().count_early();
            }
            Some(refused.rejection)
        })?
    }
}
