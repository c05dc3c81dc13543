//! Decides promotion commands: create, change, stop, end, delete and read.

use std::sync::Arc;

use smallvec::SmallVec;

use super::checks::{known_promotion, reject};
use super::shard_set::{Decision, ShardSet};
use super::stock::pools::{PoolRules, new_pools};
use crate::ids::{PromotionId, ShardIndex, UnixMs};
use crate::limits::{
    HOLDERS_MAX, HOLDERS_SCAN_BUDGET, ORDERS_INDEXED_MAX, PROMOTIONS_SCAN_BUDGET, QUANTITY_MAX,
};
use crate::log::record::{CallOff, Cutoff, FlowRecord, PromotionChanged};
use crate::model::command::{Answer, Code, Command, PromotionChange, PromotionSearch, Rejection};
use crate::model::money::{Coverage, Revenue};
use crate::model::order::OrderState;
use crate::model::promotion::{CloseReason, Counters, Limits, Promotion, PromotionState, Terms};
use crate::shard::state::buyers::Buyers;
use crate::shard::state::numbers::{OrderSlot, PromotionNumber};
use crate::shard::state::orders::Orders;
use crate::shard::state::promotions::{PromotionStage, Promotions};
use crate::shard::state::waiting_lists::WaitingLists;
use crate::shard::{DecisionContext, Shard};

/// Decides a command about the promotions of one shard.
pub(super) fn decide(
    shards: &ShardSet<'_>,
    shard_index: ShardIndex,
    command: &Command,
    context: &DecisionContext,
) -> Result<Decision, Rejection> {
    let shard = shards.shard(shard_index);
    let rules = PromotionRules::of(shard);
    let respond = |answer| Ok(Decision::Answer(shards.with_pools(answer, context)));

    let decided = match command {
        Command::CreatePromotion { promotion_id, quantity, terms } => {
            rules.decide_create(promotion_id, *quantity, terms, context)
        }
        Command::ChangePromotion { promotion_id, change } => {
            rules.decide_change(promotion_id, change, context)
        }
        Command::StopPromotion { promotion_id, stopped } => {
            rules.decide_stop(promotion_id, *stopped, context)
        }
        Command::DeletePromotion { promotion_id } => {
            rules.decide_close(promotion_id, CloseReason::Deleted, context)
        }
        Command::EndPromotion { promotion_id } => {
            rules.decide_close(promotion_id, CloseReason::Ended, context)
        }
        Command::CallOff { promotion_id, refund } => {
            rules.decide_call_off(promotion_id, *refund, context)
        }

        Command::FindHolders { promotion_id, paid, from } => {
            let number = known_promotion(&shard.promotions, promotion_id)?;
            let from = OrderSlot(*from);
            let page = find_holders(&shard.promotions, &shard.orders, number, *paid, from);
            return respond(page);
        }

        Command::GetPromotion { promotion_id } => {
            let number = known_promotion(&shard.promotions, promotion_id)?;
            let answer = Answer::Promotion {
                view: Box::new(shard.view_with_kept(number, context)),
                created: false,
            };
            return respond(answer);
        }

        Command::ListPromotions { state, after, limit, search } => {
            let search = search.as_deref();
            let page =
                list_promotions(shard, shards, *state, search, after.as_ref(), *limit, context);
            return respond(page);
        }

        Command::Grab(_)
        | Command::Audited(_)
        | Command::ChangeOrder(_)
        | Command::Confirm { .. }
        | Command::Settle(_)
        | Command::Recover(_)
        | Command::Cancel { .. }
        | Command::FindOrders(_)
        | Command::ErasePin { .. }
        | Command::Plan(_)
        | Command::DiscardPromotion { .. }
        | Command::GetOrder { .. } => {
            unreachable!("this command is decided over several shards")
        }
    };

    match decided? {
        PromotionDecision::Record(record) => {
            if let FlowRecord::PromotionCreated { promotion } = &record {
                PoolRules::of(shards).check_no_members(&promotion.id, context)?;
            }
            if let Some((member, pools)) = new_pools(command) {
                PoolRules::of(shards).check_pools(member, pools)?;
            }
            Ok(Decision::Records(SmallVec::from([(shard_index, record)])))
        }
        PromotionDecision::Unchanged(number) => {
            respond(shard.promotion_answer(number, false, context))
        }
    }
}

enum PromotionDecision {
    Record(FlowRecord),
    /// A replay, or something that is already done.
    Unchanged(PromotionNumber),
}

/// The changes of promotions. The other tables show how much work a change of limits would be.
struct PromotionRules<'a> {
    promotions: &'a Promotions,
    buyers: &'a Buyers,
    waiting: &'a WaitingLists,
}

impl<'a> PromotionRules<'a> {
    fn of(shard: &'a Shard) -> Self {
        PromotionRules {
            promotions: &shard.promotions,
            buyers: &shard.buyers,
            waiting: &shard.waiting,
        }
    }

    fn decide_create(
        &self,
        promotion_id: &PromotionId,
        quantity: u64,
        terms: &Terms,
        context: &DecisionContext,
    ) -> Result<PromotionDecision, Rejection> {
        let Some(number) = self.promotions.number_of(promotion_id) else {
            if terms.draw.is_some_and(|draw| draw.drawn || terms.waiting_list.is_none()) {
                return reject(Code::InvalidDraw, Some(promotion_id));
            }

            let created_terms = Arc::new(terms.clone());
            let terms =
                terms.with_default_prefix(None).map_or_else(|| created_terms.clone(), Arc::new);
            let promotion = Promotion {
                id: promotion_id.clone(),
                terms,
                created_terms,
                counters: Counters::offered(quantity),
                stopped: false,
                closed: None,
                version: 1,
                created_at: context.now,
                revenue: Revenue::of([], Coverage::Complete),
                called_off_at: None,
            };
            return Ok(PromotionDecision::Record(FlowRecord::PromotionCreated {
                promotion: Box::new(promotion),
            }));
        };

        // The promotion exists. The command succeeds only as a retry of its creation.
        let existing = &self.promotions[number];
        if matches!(existing.closed, Some((CloseReason::Deleted, _))) {
            return reject(Code::Deleted, Some(promotion_id));
        }
        if !existing.was_created_with(quantity, terms) {
            return reject(Code::PromotionExists, Some(promotion_id));
        }
        Ok(PromotionDecision::Unchanged(number))
    }

    fn decide_change(
        &self,
        promotion_id: &PromotionId,
        change: &PromotionChange,
        context: &DecisionContext,
    ) -> Result<PromotionDecision, Rejection> {
        let number = known_promotion(self.promotions, promotion_id)?;
        let promotion = &self.promotions[number];

        let terms = changed_terms(&promotion.terms, change);
        let has_had_order = self.promotions.has_had_order(number);
        check_change(promotion, change, &terms, has_had_order, context)
            .or_else(|code| reject(code, Some(promotion_id)))?;
        let add = units_to_add(promotion, change, &terms)
            .or_else(|code| reject(code, Some(promotion_id)))?;

        let same_terms = terms == *promotion.terms;
        let undone_close = if reopens(change, context.now) { promotion.closed } else { None };
        if same_terms && add == 0 && undone_close.is_none() {
            return Ok(PromotionDecision::Unchanged(number));
        }

        // A new limit per IP address must still apply if it is too late for its default prefix.
        let terms = terms
            .with_default_prefix(Some(&promotion.terms))
            .filter(|terms| !self.is_too_late_for(number, &terms.limits))
            .unwrap_or(terms);
        if self.is_too_late_for(number, &terms.limits) {
            return reject(Code::AlreadyStarted, Some(promotion_id));
        }

        // Flow consumers recognise a reopening by the terms in the record.
        let includes_terms = !same_terms || undone_close.is_some();
        let changed = Box::new(PromotionChanged {
            promotion_id: promotion_id.clone(),
            terms_before: includes_terms.then(|| promotion.terms.clone()),
            terms_after: includes_terms.then(|| Arc::new(terms)),
            add_quantity: add,
            stopped_before: promotion.stopped,
            stopped_after: promotion.stopped,
            at: context.now,
        });

        Ok(PromotionDecision::Record(match undone_close {
            None => FlowRecord::PromotionChanged(changed),
            Some((_, ended_at)) => FlowRecord::PromotionReopened { changed, ended_at },
        }))
    }

    /// Whether it is too late to give a promotion these limits. Some changes of limits visit the
    /// promotion's existing usage, so they are refused once it has too many orders.
    fn is_too_late_for(&self, number: PromotionNumber, limits: &Limits) -> bool {
        let before = &self.promotions[number].terms.limits;
        let needs_recount = limits.ipv6_prefix != before.ipv6_prefix
            && limits.ipv6_prefix.is_some()
            && self.buyers.ip_count() > ORDERS_INDEXED_MAX;
        let needs_index = limits.reindexes_period(before)
            || limits.ignores_waiting != before.ignores_waiting && self.waiting.depends_on(number);

        (needs_recount || needs_index) && self.promotions.order_count(number) > ORDERS_INDEXED_MAX
    }

    fn decide_stop(
        &self,
        promotion_id: &PromotionId,
        stopped: bool,
        context: &DecisionContext,
    ) -> Result<PromotionDecision, Rejection> {
        let number = self.open_promotion(promotion_id, context)?;
        let promotion = &self.promotions[number];
        if promotion.stopped == stopped {
            return Ok(PromotionDecision::Unchanged(number));
        }

        Ok(PromotionDecision::Record(FlowRecord::PromotionChanged(Box::new(PromotionChanged {
            promotion_id: promotion_id.clone(),
            terms_before: None,
            terms_after: None,
            add_quantity: 0,
            stopped_before: promotion.stopped,
            stopped_after: stopped,
            at: context.now,
        }))))
    }

    /// Closes a promotion. Does nothing if it is deleted, or already closed for the same reason.
    fn decide_close(
        &self,
        promotion_id: &PromotionId,
        reason: CloseReason,
        context: &DecisionContext,
    ) -> Result<PromotionDecision, Rejection> {
        let number = known_promotion(self.promotions, promotion_id)?;
        let before = self.promotions[number].closed;
        if before.is_some_and(|(before, _)| before == reason || before == CloseReason::Deleted) {
            return Ok(PromotionDecision::Unchanged(number));
        }

        let promotion_id = promotion_id.clone();
        Ok(PromotionDecision::Record(FlowRecord::PromotionClosed {
            promotion_id,
            reason,
            before,
            at: context.now,
        }))
    }

    /// Records a call-off, and ends the promotion if it is open. Nothing is recorded if the
    /// promotion is already closed, has no units to release, and has no late payments to refuse.
    fn decide_call_off(
        &self,
        promotion_id: &PromotionId,
        refund: bool,
        context: &DecisionContext,
    ) -> Result<PromotionDecision, Rejection> {
        let number = known_promotion(self.promotions, promotion_id)?;
        let promotion = &self.promotions[number];

        let ends = promotion.closed.is_none();
        let counters = &promotion.counters;
        let has_units = counters.held > 0 || refund && counters.confirmed > 0;

        // A large call-off takes several requests. Only the first one sets its time.
        let is_deleted = matches!(promotion.closed, Some((CloseReason::Deleted, _)));
        let sets_time = !is_deleted && !promotion.has_current_cutoff();
        let stops_late_payments = sets_time && counters.granted > 0;

        let previous = promotion.called_off_at;
        Ok(if ends || has_units || stops_late_payments {
            PromotionDecision::Record(FlowRecord::PromotionCalledOff(CallOff {
                promotion_id: promotion_id.clone(),
                refund,
                ends,
                cutoff: sets_time.then_some(Cutoff { previous }),
                at: context.now,
            }))
        } else {
            PromotionDecision::Unchanged(number)
        })
    }

    /// The number of a promotion that can still be changed.
    fn open_promotion(
        &self,
        promotion_id: &PromotionId,
        context: &DecisionContext,
    ) -> Result<PromotionNumber, Rejection> {
        let number = known_promotion(self.promotions, promotion_id)?;
        match self.promotions[number].state(context.now) {
            PromotionState::Ended => reject(Code::Ended, Some(promotion_id)),
            PromotionState::Deleted => reject(Code::Deleted, Some(promotion_id)),
            _ => Ok(number),
        }
    }
}

/// The record that adds `units` to a promotion's quantity. `units` may be negative.
pub(crate) fn quantity_changed(
    promotions: &Promotions,
    promotion_id: &PromotionId,
    units: i64,
    at: UnixMs,
) -> FlowRecord {
    let stopped = promotions.with_id(promotion_id).is_some_and(|promotion| promotion.stopped);
    FlowRecord::PromotionChanged(Box::new(PromotionChanged {
        promotion_id: promotion_id.clone(),
        terms_before: None,
        terms_after: None,
        add_quantity: units,
        stopped_before: stopped,
        stopped_after: stopped,
        at,
    }))
}

/// One page of the promotions in a state, sorted by id.
pub(crate) fn list_promotions(
    shard: &Shard,
    shards: &ShardSet<'_>,
    state: Option<PromotionState>,
    search: Option<&PromotionSearch>,
    after: Option<&PromotionId>,
    limit: usize,
    context: &DecisionContext,
) -> Answer {
    let matches = |number: &PromotionNumber| {
        let promotion = &shard.promotions[*number];
        search.is_none_or(|search| search.matches(promotion))
            && state.is_none_or(|state| {
                promotion
                    .state_with_pools(PoolRules::of(shards).pool_remaining(promotion), context.now)
                    == state
            })
    };
    let id_of = |number: PromotionNumber| &shard.promotions[number].id;
    let stages = PromotionStage::of_state(state);

    // Only a scan that may skip promotions needs a limit. Only open ones may be in another state.
    let may_skip = |stage: &&PromotionStage| {
        let by_state = state.is_some() && **stage == PromotionStage::Open;
        search.is_some() || by_state
    };
    let last_of = |stage: &_| shard.promotions.after(*stage, after).nth(PROMOTIONS_SCAN_BUDGET - 1);
    let last = stages.iter().filter(may_skip).filter_map(last_of).map(id_of).min();

    let first_of = |stage: &PromotionStage| {
        shard
            .promotions
            .after(*stage, after)
            .take_while(|number| last.is_none_or(|last| id_of(*number) <= last))
            .filter(matches)
            .take(limit)
    };
    let mut numbers: Vec<_> = stages.iter().flat_map(first_of).collect();
    numbers.sort_by_key(|number| id_of(*number));

    let views: Vec<_> = numbers
        .into_iter()
        .take(limit)
        .map(|number| shard.view_with_kept(number, context))
        .collect();

    match last {
        Some(last) if views.len() < limit => {
            Answer::PromotionsUpTo { views, scanned_to: last.clone() }
        }
        _ => Answer::Promotions(views),
    }
}

/// One page of the orders that hold units of a promotion, starting at the slot `from`.
pub(crate) fn find_holders(
    promotions: &Promotions,
    orders: &Orders,
    number: PromotionNumber,
    paid: bool,
    from: OrderSlot,
) -> Answer {
    let mut order_ids = Vec::new();
    // The promotion may have been reopened. Orders placed since then must not be cancelled.
    if promotions[number].closed.is_none() {
        return Answer::Holders { order_ids, next: None };
    }

    let mut slots = promotions.orders_from(number, from);
    for slot in slots.by_ref().take(HOLDERS_SCAN_BUDGET) {
        let holds = match orders.get(slot).state() {
            OrderState::Confirmed { .. } => paid,
            state => state.holds_units(),
        };
        if holds && orders.line(slot, number).quantity > 0 {
            order_ids.push(orders.id(slot));
        }

        if order_ids.len() == HOLDERS_MAX {
            break;
        }
    }

    let next = slots.next().map(u32::from);
    Answer::Holders { order_ids, next }
}

impl Promotion {
    /// Predicts whether a change would be accepted at `now`, for a dry run. Returns the new terms,
    /// and the units that the change adds.
    ///
    /// # Errors
    /// The code of the rejection. Rejections that depend on orders or on other promotions are not
    /// predicted.
    pub fn predict_change(
        &self,
        change: &PromotionChange,
        now: UnixMs,
    ) -> Result<(Terms, i64), Code> {
        let terms = changed_terms(&self.terms, change);
        check_change(self, change, &terms, self.counters.granted > 0, &DecisionContext::at(now))?;
        let added = units_to_add(self, change, &terms)?;
        Ok((terms.with_default_prefix(Some(&self.terms)).unwrap_or(terms), added))
    }
}

/// Whether the change reopens a promotion that has ended.
fn reopens(change: &PromotionChange, now: UnixMs) -> bool {
    change.ends_at.is_some_and(|ends_at| ends_at.is_none_or(|end| now < end))
}

/// Checks that the promotion may be changed to `terms` now. An ended promotion can only be
/// reopened, or lose units that the shop takes back. Until a take-over, it can also get the added
/// units that the cluster has lost, because its lost orders need them.
fn check_change(
    promotion: &Promotion,
    change: &PromotionChange,
    terms: &Terms,
    has_had_order: bool,
    context: &DecisionContext,
) -> Result<(), Code> {
    let now = context.now;
    let version = promotion.version;
    let state = promotion.state(now);
    let is_allowed_after_end = *terms == *promotion.terms
        && change.add_quantity.is_some_and(|add| add < 0 || add > 0 && context.awaits_take_over);
    let has_started = promotion.terms.starts_at.is_none_or(|start| start <= now);
    // A draw cannot be repeated, so a sale that started again after its draw would have none.
    let is_drawn = promotion.terms.draw.is_some_and(|draw| draw.drawn);
    let is_start_fixed = has_started && (has_had_order || is_drawn);

    if state == PromotionState::Deleted {
        Err(Code::Deleted)
    } else if change.expected_version.is_some_and(|expected| expected != version) {
        Err(Code::VersionConflict { version })
    } else if state == PromotionState::Ended && !reopens(change, now) && !is_allowed_after_end {
        Err(Code::Ended)
    } else if is_start_fixed && terms.starts_at != promotion.terms.starts_at {
        Err(Code::AlreadyStarted)
    } else if change.draw_at.is_some_and(|at| terms.draw.is_none_or(|draw| draw.at != at))
        || terms.pending_draw().is_some() && terms.waiting_list.is_none()
    {
        Err(Code::InvalidDraw)
    } else if terms.starts_at.zip(terms.ends_at).is_some_and(|(start, end)| end <= start) {
        Err(Code::EndBeforeStart)
    } else if terms.has_draw_outside_sale() && !promotion.terms.has_draw_outside_sale() {
        Err(Code::InvalidDraw)
    } else if has_had_order && terms.pools != promotion.terms.pools {
        Err(Code::PoolsFixed)
    } else {
        Ok(())
    }
}

/// The units that a change adds: its `add_quantity`, plus the new imported quantity in `terms`,
/// minus the previous imported quantity. A current stock has [its own rule](stock_correction).
fn units_to_add(
    promotion: &Promotion,
    change: &PromotionChange,
    terms: &Terms,
) -> Result<i64, Code> {
    let Counters { original, added, remaining, .. } = promotion.counters;
    let imported = terms.imported_quantity.unwrap_or(original);
    let difference = i128::from(imported) - i128::from(promotion.imported_quantity());

    let correction = if change.caps_remaining && difference != 0 {
        stock_correction(&promotion.counters, imported, difference)
    } else {
        difference
    };

    let add = i128::from(change.add_quantity.unwrap_or(0)) + correction;
    if i128::from(remaining) + add < 0 {
        return Err(Code::InsufficientRemaining { remaining });
    }

    if i128::from(original) + i128::from(added) + add > i128::from(QUANTITY_MAX) {
        return Err(Code::QuantityTooLarge);
    }
    i64::try_from(add).map_err(|_| Code::QuantityTooLarge)
}

/// The units that a shop's changed current `stock` adds, or removes if negative. `difference` is
/// the change since the last import.
///
/// A rise may consist of units that staff have already added here, and the shop may not have
/// subtracted the held units yet. So only the part above the remaining and held units is new. It
/// never adds more than the difference, because the figure may be older than the latest sales.
fn stock_correction(counters: &Counters, stock: u64, difference: i128) -> i128 {
    let above_remaining = i128::from(stock) - i128::from(counters.remaining);
    let new_units = difference.min(above_remaining - i128::from(counters.held)).max(0);
    new_units.min(above_remaining)
}

/// It names every field of the change and of the terms, so that a new field cannot be forgotten.
fn changed_terms(terms: &Terms, change: &PromotionChange) -> Terms {
    let PromotionChange {
        expected_version: _,
        add_quantity: _,
        imported_quantity,
        caps_remaining: _,
        pools,
        title,
        kind,
        sku_ids,
        price,
        starts_at,
        ends_at,
        payment_timeout_ms,
        channels,
        limits,
        rate,
        caller_rate,
        waiting_list,
        draw_at,
    } = change.clone();

    let old = terms.clone();
    let mut draw = old.draw;
    if let Some(pending) = draw.as_mut().filter(|draw| !draw.drawn) {
        pending.at = draw_at.unwrap_or(pending.at);
    }

    Terms {
        kind: kind.unwrap_or(old.kind),
        title: title.unwrap_or(old.title),
        sku_ids: sku_ids.unwrap_or(old.sku_ids),
        starts_at: starts_at.unwrap_or(old.starts_at),
        ends_at: ends_at.unwrap_or(old.ends_at),
        limits: limits.unwrap_or(old.limits),
        rate: rate.unwrap_or(old.rate),
        payment_timeout_ms: payment_timeout_ms.unwrap_or(old.payment_timeout_ms),
        channels: channels.unwrap_or(old.channels),
        price: price.unwrap_or(old.price),
        waiting_list: waiting_list.unwrap_or(old.waiting_list),
        draw,
        pools: pools.unwrap_or(old.pools),
        caller_rate: caller_rate.unwrap_or(old.caller_rate),
        imported_quantity: imported_quantity.or(old.imported_quantity),
    }
}
