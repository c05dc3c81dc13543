//! Answers commands on the leader without waking the sequencer. The answers come from the read
//! view, which is the committed state of every promotion. This module serves promotion reads. It
//! also refuses grabs before a sale starts and after the sale sells out (early refusal).
//!
//! Invariant: the shard actor would have given the same response at some point after the request
//! arrived. This holds because:
//!
//! - The read view holds only committed state, and is updated before any reply is sent.
//! - A new leader answers nothing early until its read view has all earlier commits.
//! - If a promotion has an uncommitted change, its grabs go to the sequencer. That change may
//!   become visible on other nodes first.
//! - A read goes to the sequencer if a client may have seen an entry that the read view lacks.
//! - The lease proves that no other leader has committed anything newer.
//! - A grab goes to the sequencer if a shard may already know its order id, or the promotion its
//!   buyer, even from an uncommitted change.
//! - A refusal may overtake a queued command only if neither can change the other's result.

use std::sync::atomic::Ordering;

use qiang_engine::command::{Code, CommandResult, Grab};
use qiang_engine::shard::{DecisionContext, PublishedPromotion};
use qiang_engine::{
    Answer, Command, PromotionId, Refusal, Rejection, ShardIndex, UnixMs, early_refusal,
};

use crate::base::options::PolicyCell;
use crate::replication::clock::agreed_time::AgreedTime;
use crate::replication::commands::read_view::ReadView;
use crate::replication::group::shard_group::ShardGroup;
use crate::replication::lease::liveness::Lease;
use crate::replication::mailbox::command_list::{PerCommand, shard_index_of};
use crate::replication::mailbox::undecided::may_overtake;

/// How many grabs in a row are checked in vain before only a sample is checked: at the start, and
/// after an early refusal.
const FIRST_CHECKS: i64 = 4;
const CHECKS_AFTER_REFUSAL: i64 = 64;

/// The sample has the first command of each list, and one in this many grabs.
const CHECK_ONE_IN: i64 = 32;

/// No grab is checked behind this many commands, because a refusal is compared with all of them.
const UNSUBMITTED_MAX: usize = 256;

/// Selects the grabs that are checked for an early refusal. While stock is available, the check
/// only costs time.
#[derive(Debug)]
pub struct RefusalSampler {
    /// Negative while only a sample is checked.
    checks_left: i64,
}

impl Default for RefusalSampler {
    fn default() -> Self {
        RefusalSampler { checks_left: FIRST_CHECKS }
    }
}

impl RefusalSampler {
    /// Whether to check the next grab, which follows `unsubmitted` commands in its list.
    #[inline]
    pub fn selects(&mut self, unsubmitted: usize) -> bool {
        self.checks_left -= 1;
        let is_due = self.checks_left >= 0 || self.checks_left % CHECK_ONE_IN == 0;
        unsubmitted == 0 || is_due && unsubmitted < UNSUBMITTED_MAX
    }

    /// Records that the selected grab was refused.
    #[inline]
    pub fn on_refused(&mut self) {
        self.checks_left = CHECKS_AFTER_REFUSAL;
    }
}

/// The inputs of an early response.
#[derive(Clone)]
pub struct EarlyResponder {
    pub read_view: ReadView,
    pub policy: PolicyCell,
    pub clock: AgreedTime,
    /// The duration of the leader lease.
    pub lease: Lease,
}

impl EarlyResponder {
    /// Answers a command at once if the result is certain. `None` means that the command must go to
    /// the sequencer. `sent_to` is the shard that the command is addressed to, if any.
    /// `unsubmitted` holds earlier commands that the caller has not queued yet. A grab is refused
    /// early only if it may overtake them.
    pub fn answer(
        &self,
        group: &ShardGroup,
        sent_to: Option<ShardIndex>,
        command: &Command,
        unsubmitted: &[Command],
    ) -> Option<CommandResult> {
        match command {
            Command::Grab(grab) => {
                let shard_index = shard_index_of(sent_to, command);
                let count = |promotion: &PublishedPromotion, now| {
                    promotion.count_early_attempt(grab, now);
                };
                let rejection = self.refuse(group, shard_index, grab, unsubmitted, 0, count)?;
                Some(Err(Refusal::Rejected(rejection)))
            }
            Command::GetPromotion { promotion_id } => self.read(group, promotion_id),
            _ => None,
        }
    }

    /// Answers all commands from one state of the read view, or none of them. This is possible for
    /// a list of only reads, or of only grabs.
    pub fn answer_all(
        &self,
        group: &ShardGroup,
        commands: &[Command],
    ) -> Option<PerCommand<CommandResult>> {
        let revealed_index = || group.revealed_index.load(Ordering::Acquire);
        let revealed_before = revealed_index();
        if !group.is_read_view_current() {
            return None;
        }

        let only_reads = commands.first()?.is_read();
        let mut attempts = Vec::new();
        let mut results = PerCommand::new();

        for command in commands {
            results.push(match command {
                Command::GetPromotion { promotion_id } if only_reads => {
                    self.read(group, promotion_id)?
                }
                Command::Grab(grab) if !only_reads => {
                    let shard = shard_index_of(None, command);
                    let uncounted = attempts.len();
                    let defer = |_: &PublishedPromotion, now| attempts.push((grab, now));
                    let rejection = self.refuse(group, shard, grab, &[], uncounted, defer)?;
                    Err(Refusal::Rejected(rejection))
                }
                _ => return None,
            });
        }

        if revealed_index() != revealed_before {
            return None;
        }

        // Only now is it certain that no actor will count these attempts too.
        for (grab, now) in attempts {
            let count = |promotion: &PublishedPromotion| promotion.count_early_attempt(grab, now);
            self.read_view.with_promotion(&grab.items[0].promotion_id, count);
        }
        Some(results)
    }

    fn read(&self, group: &ShardGroup, promotion_id: &PromotionId) -> Option<CommandResult> {
        let term = group.leader_term()?;
        let revealed_index = || group.revealed_index.load(Ordering::Acquire);
        let revealed_before = revealed_index();
        if !group.is_read_view_current() {
            return None;
        }

        let context = self.decision_context(group);
        let view = self.read_view.with_promotion(promotion_id, |published| {
            published.view(published.attempts().at(published.terms(), &context))
        });
        let mut view = view.map(|view| self.read_view.with_pools(view));
        if let Some(view) = &mut view {
            view.limit_to_protocol(context.protocol_version);
        }

        // A promotion's waiting list and pools are read in separate steps. The results are
        // consistent only if no entry was published between those steps.
        let has_parts = view
            .as_ref()
            .is_some_and(|view| view.waiting.is_some() || view.pool_remaining.is_some());
        if has_parts && revealed_index() != revealed_before {
            return None;
        }

        // As for a refusal, the lease is checked after reading the view.
        if !group.is_confirmed_leader(term, self.lease.get()) {
            return None;
        }

        let not_found = || Rejection::new(Code::PromotionNotFound, Some(promotion_id.clone()));
        let answer = view.map(|view| Answer::Promotion { view: Box::new(view), created: false });
        Some(answer.ok_or_else(|| Refusal::Rejected(not_found())))
    }

    /// Calls `on_attempt` if the refused grab counts towards the rate limit. `uncounted` is the
    /// number of earlier attempts that the caller has yet to count.
    fn refuse(
        &self,
        group: &ShardGroup,
        shard_index: ShardIndex,
        grab: &Grab,
        unsubmitted: &[Command],
        uncounted: usize,
        on_attempt: impl FnOnce(&PublishedPromotion, UnixMs),
    ) -> Option<Rejection> {
        let term = group.leader_term()?;
        let overtaken =
            group.mailbox.overtaken_by(&grab.order_id)? + (unsubmitted.len() + uncounted) as u64;

        let item = grab.items.first()?;
        let context = self.decision_context(group);
        let (mut rejection, has_pools) =
            self.read_view.with_promotion(&item.promotion_id, |published| {
                let refused = early_refusal::refuse(
                    published,
                    grab,
                    (&group.known_keys, shard_index),
                    &context,
                )?;

                if overtaken > refused.overtakes_max || !may_overtake(&grab.order_id, unsubmitted) {
                    return None;
                }

                // The order matters: `term` was read first, then the view, and the lease is
                // checked last. A valid lease for `term` then proves that no other node was
                // leader in between.
                if !group.is_confirmed_leader(term, self.lease.get()) {
                    return None;
                }

                if refused.counts_as_attempt {
                    on_attempt(published, context.now);
                }
                Some((refused.rejection, !published.terms().pools.is_empty()))
            })??;

        if has_pools
            && matches!(rejection.code, Code::RateLimited { .. })
            && let Some(view) = self.read_view.view(&item.promotion_id)
        {
            let terms = &view.promotion.terms;
            rejection.note_sell_out(grab, terms, view.available());
        }

        group.buyer_contact.record();
        Some(rejection)
    }

    fn decision_context(&self, group: &ShardGroup) -> DecisionContext {
        let policy = self.policy.get();
        // The sequencer's time does not go back when the clock takes a small backward step. Do the
        // same here: never use a time before the sequencer's last decision.
        let decided_at = UnixMs(group.decided_at.load(Ordering::Acquire));
        DecisionContext {
            now: self.clock.now().max(decided_at),
            default_rate: policy.default_rate,
            rate_percent: policy.rate_percent,
            protocol_version: group.protocol_version(),
            ..DecisionContext::at(decided_at)
        }
    }
}
