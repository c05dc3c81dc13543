//! Early refusal: rejects grabs without waking the sequencer. It uses the read view, which is the
//! published state of every promotion. It absorbs the rush before a sale starts and after it sells
//! out.
//!
//! Invariant: an early refusal is the response that the shard actor would have given at some point
//! after the request arrived. This holds because:
//!
//! - The read view holds only committed state, and is updated before any reply is sent.
//! - A new leader refuses nothing early until its read view has all earlier commits.
//! - If a promotion has an uncommitted change, its grabs go to the sequencer. That change may
//!   become visible on other nodes first.
//! - The lease proves that no other leader has committed anything newer.
//! - A grab goes to the sequencer if a shard may already know its order id, pin or IP address, even
//!   from an uncommitted change.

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
        // The undecided commands arrived before this grab. One of them may free a unit, or may be
        // an earlier attempt of this grab.
        if group.mailbox.has_undecided() {
            return None;
        }
        let item = grab.items.first()?;
        let policy = self.policy.get();
        // The sequencer ignores a small backward step of the clock. To match it, never use a time
        // before its last decision.
        let decided_at = UnixMs(group.decided_at.load(Ordering::Acquire));
        let context = DecisionContext {
            now: self.clock.now().max(decided_at),
            default_rate: policy.default_rate,
            rate_percent: policy.rate_percent,
            protocol_version: group.protocol_version(),
        };
        self.read_view
            .with_promotion(&item.promotion_id, |published| {
                let refused = early_refusal::refuse(
                    published,
                    grab,
                    (&group.known_keys, shard_index),
                    &context,
                )?;
                // Check the lease after reading the view, for the `term` that was read before the
                // view. A valid lease then proves that no other node was leader in between.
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
