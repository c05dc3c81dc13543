//! Decides a grab, over all shards that its items are on.
//!
//! The order id is checked first. Without `replace`, a retry of a granted grab gets the original
//! response, even if the promotions have changed since. With `replace`, a retry has its SKUs
//! checked again in [`super::replace`], so it is refused if one of them has left the sale.
//!
//! The other checks run item by item, in the documented order: the promotion's state, the channel,
//! the rate limit, the purchase limits, then the stock. The pools of the items, the capacity and
//! the SKUs are checked last. A grab with `wait` joins the waiting list if it fails only the stock
//! check.
//!
//! After a sell-out, [`crate::early_refusal`] rejects most grabs before they get here.
//!
//! Invariant: no grab takes the units that waiting orders claim.

use super::checks::{check_on_sale, reject};
use super::placement::{Placement, grant_record};
use super::purchase_limits::{LimitRules, Purchase};
use super::rate_limit::check_rate_limit;
use super::shard_set::{Decision, Records, ShardSet};
use super::stock::view::ShardStock;
use super::stock::waiting::WaitingRules;
use super::sub_orders::SubOrderRef;
use crate::ids::{ShardIndex, UnixMs};
use crate::limits::ITEMS_MAX;
use crate::log::record::FlowRecord;
use crate::model::command::{Answer, CallerLimits, Code, CurrentOrder, Grab, Rejection};
use crate::model::keys::OrderKey;
use crate::model::order::pool::with_pools;
use crate::model::order::{Item, copy_of, items_of};
use crate::shard::read::order::OrderView;
use crate::shard::state::numbers::PromotionNumber;
use crate::shard::{DecisionContext, Shard};

impl ShardSet<'_> {
    #[inline]
    pub(crate) fn decide_grab(
        &self,
        first_shard: ShardIndex,
        grab: &Grab,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        if let Some(replace) = grab.replace.as_deref() {
            return self.decide_replace(first_shard, grab, replace, context);
        }
        if grab.is_cart_item
            && let Some(first) = self.granted_order(&grab.order_id)
        {
            return self.decide_cart_item(first, grab, context);
        }

        if let Some(first) = self.check_order_id(grab)? {
            return Ok(Decision::Answer(self.answer_retry(first)));
        }

        self.decide_new_order(first_shard, grab, Vec::new(), context)
    }

    /// Runs all checks of a grab in their fixed sequence. Items are checked in request order.
    /// `keys` are those that the order already has, if it is held again.
    pub(super) fn decide_new_order(
        &self,
        first_shard: ShardIndex,
        grab: &Grab,
        keys: Vec<OrderKey>,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let now = context.now;
        grab.check_channel()?;

        // Check each item against its promotion, and note its shard and its pools.
        let mut placement = Placement::with_keys(keys);
        for (shard_index, item) in self.items_with_shards(first_shard, grab) {
            let shard = self.shard(shard_index);
            let id = &item.promotion_id;
            let purchase = purchase_of(grab, item, now);

            let number = check_on_sale(&shard.promotions, id, &grab.channel, grab.waits(), now)?;
            check_rate_limit(&shard.promotions, number, grab, context)
                .map_err(|rejection| self.noting_sell_out(rejection, grab))?;
            LimitRules::of(shard).check_limits(number, &purchase, &mut placement.keys)?;

            placement.allow_waiting(grab, &shard.promotions, number);
            self.check_stock(shard, number, item.quantity, now)
                .or_else(|sold_out| placement.wait_instead(sold_out))?;

            placement.add_item(shard_index, shard, number);
        }

        if placement.has_pools() {
            self.check_pools(grab, &mut placement, now)?;
        }

        let ticket = self.ticket_if_waiting(first_shard, grab, &placement, now)?;
        placement.check_capacity(context)?;
        self.check_skus(grab)?;

        // A waiting order needs other records, and so does an order with several shards, pools or
        // keys.
        if ticket.is_some() || !placement.is_plain() {
            let records = self.other_records(first_shard, grab, &mut placement, ticket, context);
            return Ok(Decision::Records(records));
        }

        let items = copy_of(&grab.items);
        let granted = grant_record(grab, items, None, placement.pay_within_ms, context);
        let record = (first_shard, FlowRecord::Granted(granted));
        Ok(Decision::Records(Records::inline([record])))
    }

    /// Rejects with `SoldOut` unless the promotion has `units` in stock that no waiting order
    /// claims.
    #[expect(clippy::inline_always, reason = "the call costs a plain grab 1 % of its instructions")]
    #[inline(always)]
    pub(super) fn check_stock(
        &self,
        shard: &Shard,
        number: PromotionNumber,
        units: u32,
        now: UnixMs,
    ) -> Result<(), Rejection> {
        let promotion = &shard.promotions[number];
        let mut remaining = promotion.counters.remaining;
        if remaining >= u64::from(units) && shard.waiting.depends_on(number) {
            remaining = WaitingRules::of(self).unclaimed(ShardStock::of(shard), number, units, now);
        }

        if remaining < u64::from(units) {
            return reject(Code::SoldOut { remaining }, Some(&promotion.id));
        }
        Ok(())
    }

    /// Checks each pool like an item, with the units of all its members. A pool has no rate limit,
    /// and the caller's limits do not apply to it.
    #[inline(never)]
    fn check_pools(
        &self,
        grab: &Grab,
        placement: &mut Placement,
        now: UnixMs,
    ) -> Result<(), Rejection> {
        if grab.items.len() + placement.pools.len() > ITEMS_MAX {
            return reject(Code::TooManyItems, None);
        }

        let lines = with_pools(&grab.items, &placement.pools);
        for line in &lines {
            let id = &line.promotion_id;
            if !placement.pools.iter().any(|link| link.pool == *id) {
                continue;
            }

            let shard_index = self.shard_index_of(id);
            let shard = self.shard(shard_index);
            let purchase =
                Purchase { caller_limits: CallerLimits::default(), ..purchase_of(grab, line, now) };

            let number = check_on_sale(&shard.promotions, id, &grab.channel, false, now)?;
            LimitRules::of(shard).check_limits(number, &purchase, &mut placement.keys)?;
            self.check_stock(shard, number, line.quantity, now)
                .or_else(|sold_out| placement.wait_instead(sold_out))?;

            placement.add_shard(shard_index, shard);
        }

        placement.lines_with_pools = Some(lines);
        Ok(())
    }

    /// Returns `None` for a new order id, and the existing order for a retry. Otherwise rejects the
    /// grab.
    fn check_order_id(&self, grab: &Grab) -> Result<Option<SubOrderRef>, Rejection> {
        let mut refused = Ok(None);
        for sub_order in self.orders(&grab.order_id) {
            let view = self.order_at(sub_order);
            let order = view.stored();
            if order.tombstone() {
                refused = refused.and(reject(Code::OrderReturned, None));
            } else if !is_same_grab(view, grab) {
                refused = Err(self.mismatch(sub_order));
            } else if order.state().live() {
                return Ok(Some(sub_order));
            } else {
                return reject(Code::OrderReturned, None);
            }
        }

        refused
    }

    /// The original response. If the order has changed since, the response also has the order.
    #[inline(never)]
    fn answer_retry(&self, first: SubOrderRef) -> Answer {
        let view = self.order_at(first);
        let mut answer = self.complete(view.granted_answer(true));
        if let Answer::Granted(granted) = &mut answer
            && view.original_grant().is_some()
        {
            let order = self.order_response(first);
            let is_changed =
                order.granted_pin.is_some() || !order.holds_exactly(&items_of(&granted.items));
            granted.current = is_changed.then(|| Box::new(CurrentOrder { order, is_changed }));
        }

        answer
    }
}

pub(super) fn purchase_of<'a>(grab: &'a Grab, line: &Item, now: UnixMs) -> Purchase<'a> {
    Purchase {
        pin: &grab.pin,
        ip: grab.ip,
        keys: &grab.keys,
        caller_limits: grab.caller_limits,
        order_units: line.quantity,
        new_units: line.quantity,
        now,
    }
}

/// Whether `grab` is a retry of the order with this first sub-order. A retry has the
/// same pin and the same items, in any sequence. The IP address and the channel may differ,
/// because a buyer may retry from another network or device.
fn is_same_grab(order: OrderView<'_>, grab: &Grab) -> bool {
    let pin = match order.original_grant() {
        Some(granted) => granted.pin.as_bytes(),
        None => order.pin_bytes(),
    };
    let items = items_of(&order.items_as_granted());

    pin == grab.pin.as_bytes()
        && items.len() == grab.items.len()
        && items.iter().all(|item| grab.items.contains(item))
}
