//! Early refusal: rejects grabs from the read view, without waking the sequencer. It absorbs the
//! rush before a sale starts and after it sells out.
//!
//! Invariant: an early refusal is the response that the shard actor would have given at some point
//! after the request arrived. This holds because:
//!
//! - The read view holds only committed state, and is updated before any reply is sent.
//! - The read view has all earlier commits before a new leader period is announced.
//! - An uncommitted batch may become visible on other nodes first, so grabs of an unsettled
//!   promotion go to the sequencer.
//! - The lease proves that no other leader has committed anything newer.
//! - Grabs with keys that a shard may know, committed or pending, go to the sequencer.

use std::sync::atomic::Ordering;

use qiang_engine::command::Grab;
use qiang_engine::shard::DecisionContext;
use qiang_engine::{Rejection, ShardIndex, UnixMs, early_refusal};

use crate::clock::agreed_time::AgreedTime;
use crate::commands::read_view::ReadView;
use crate::group::shard_group::ShardGroup;
use crate::lease::liveness::Lease;
use crate::options::PolicyCell;

/// The inputs of an early refusal.
#[derive(Clone)]
pub struct EarlyRefusalCheck {
    pub read_view: ReadView,
    pub policy: PolicyCell,
    pub clock: AgreedTime,
    /// The duration of the leader lease.
    pub lease: Lease,
}

impl EarlyRefusalCheck {
    /// Refuses a grab at once if the rejection is certain. `None` means that the grab must go to
    /// the sequencer.
    pub fn refuse(
        &self,
        group: &ShardGroup,
        shard_index: ShardIndex,
        grab: &Grab,
    ) -> Option<Rejection> {
        let term = group.leader_term()?;
        // Those commands arrived first. One may free a unit, or be this same grab.
        if group.mailbox.has_undecided() {
            return None;
        }
        let item = grab.items.first()?;
        let policy = self.policy.get();
        // The sequencer's time does not follow a small backward step of the clock.
        let decided_at = UnixMs(group.decided_at.load(Ordering::Acquire));
        let context = DecisionContext {
            now: self.clock.now().max(decided_at),
            default_rate: policy.default_rate,
            rate_percent: policy.rate_percent,
            protocol: group.protocol(),
        };
        self.read_view
            .with_promotion(&item.promotion_id, |published| {
                let refused = early_refusal::refuse(
                    published,
                    grab,
                    (&group.known_keys, shard_index),
                    &context,
                )?;
                // Check the lease after reading the view, and for the term that was read before.
                // That proves that no other node was leader in between.
                if !group.is_confirmed_leader(term, self.lease.get()) {
                    return None;
                }
                if refused.counts_as_attempt {
                    published.attempts().count_early();
                }
                Some(refused.rejection)
            })?
    }
}
