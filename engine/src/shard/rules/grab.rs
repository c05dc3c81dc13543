//! Decides a grab, over all shards that its items are on.
//!
//! The order id is checked first. A retry of a granted grab gets the original response, even if the
//! promotions have changed since. The other checks run item by item, in the documented order: the
//! promotion's state, the channel, the rate limit, the purchase limits, then the stock. The pools
//! of the items are checked last. A grab with `wait` joins the waiting list if it fails only the
//! stock check.

use super::checks::{
    attempts_of, check_on_sale, check_open, check_room, grant_record, precedes_attempt, reject,
};
use super::purchase_limits::{LimitRules, Purchase};
use super::shard_set::{Decision, Records, ShardSet};
use super::stock::pools::{PoolRules, links_of};
use super::stock::view::ShardStock;
use super::stock::waiting::WaitingRules;
use super::sub_orders::SubOrderRef;
use crate::command::{Answer, CallerLimits, Code, CurrentOrder, Grab, Rejection};
use crate::ids::{OrderId, ShardIndex, UnixMs};
use crate::keys::OrderKey;
use crate::limits::{ITEMS_MAX, PAYMENT_TIMEOUT_MS_MAX};
use crate::order::pool::{PoolLink, units_in, with_pools};
use crate::order::{
    CartRole, GrantedItem, GrantedItems, Item, Items, SubOrderLink, copy_of, items_of,
};
use crate::protocol;
use crate::record::{FlowRecord, GrantRecord, PlacedOrder};
use crate::shard::read::order::OrderView;
use crate::shard::state::numbers::PromotionNumber;
use crate::shard::{DecisionContext, ShardMask};

/// What the checks of a grab have found so far.
#[derive(Default)]
struct Placement {
    /// The shards of its lines.
    shards: ShardMask,
    lacks_capacity: bool,
    /// The number of the promotion whose waiting list the grab may join.
    list: Option<PromotionNumber>,
    /// Whether the grab cannot be granted now, and so must join the waiting list.
    must_wait: bool,
    pools: Vec<PoolLink>,
    keys: Vec<OrderKey>,
}

pub(super) fn purchase_of<'a>(grab: &'a Grab, line: &Item, now: UnixMs) -> Purchase<'a> {
    Purchase {
        pin: &grab.pin,
        ip: grab.ip,
        keys: grab.keys(),
        caller_limits: grab.caller_limits,
        order_units: line.quantity,
        new_units: line.quantity,
        now,
    }
}

impl ShardSet<'_> {
    /// Counts the attempts of a grab that was decided.
    pub fn count_attempts(
        &self,
        first_shard: ShardIndex,
        grab: &Grab,
        decided: &Result<Decision, Rejection>,
        context: &DecisionContext,
    ) {
        let granted = decided.as_ref();
        let granted = granted.map(|decided| matches!(decided, Decision::Records(_)));
        if let Some(held) = self.replaced_items(grab) {
            // Only the items that would grow are attempts.
            let counts = granted.unwrap_or_else(|rejection| !precedes_attempt(rejection.code));
            for Item {
                promotion_id: id,
                quantity,
            } in &grab.items
            {
                if counts && *quantity > units_in(&held, id) {
                    self.shard_of(id)
                        .promotions
                        .count_attempt(id, grab, context);
                }
            }
            return;
        }
        for (shard_index, item) in self
            .items_with_shards(first_shard, grab)
            .take(attempts_of(grab, granted))
        {
            let shard = self.shard(shard_index);
            shard
                .promotions
                .count_attempt(&item.promotion_id, grab, context);
        }
    }

    /// The items of a grab, each with its shard. The first item is on `first_shard`.
    pub(crate) fn items_with_shards<'g>(
        &self,
        first_shard: ShardIndex,
        grab: &'g Grab,
    ) -> impl Iterator<Item = (ShardIndex, &'g Item)> {
        self.lines_with_shards(first_shard, &grab.items)
    }

    fn lines_with_shards<'g>(
        &self,
        first_shard: ShardIndex,
        lines: &'g [Item],
    ) -> impl Iterator<Item = (ShardIndex, &'g Item)> {
        lines.iter().enumerate().map(move |(position, item)| {
            let shard_index = match position {
                0 => first_shard,
                _ => self.shard_index_of(&item.promotion_id),
            };
            (shard_index, item)
        })
    }

    #[inline]
    pub(crate) fn decide_grab(
        &self,
        first_shard: ShardIndex,
        grab: &Grab,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        if let Some(replace) = grab.replace() {
            return self.decide_replace(first_shard, grab, replace, context);
        }
        if grab.flags().is_cart_item
            && let Some(first) = self.granted_order(&grab.order_id)
        {
            return self.decide_cart_item(first, grab, context);
        }
        if let Some(first) = self.check_order_id(grab)? {
            return Ok(Decision::Answer(self.replay_grab(first, context)));
        }
        self.decide_new_order(first_shard, grab, Vec::new(), context)
    }

    /// The original response. If the order has changed since, the response also has the order.
    #[inline(never)]
    fn replay_grab(&self, first: SubOrderRef, context: &DecisionContext) -> Answer {
        let view = self.order_at(first);
        let mut answer = self.complete(view.granted_answer(true));
        if let Answer::Granted(granted) = &mut answer
            && view.original_grant().is_some()
            && context.protocol_version >= protocol::CHECKOUT
        {
            let order = self.order_response(first);
            let is_changed =
                order.granted_pin.is_some() || !order.holds_exactly(&items_of(&granted.items));
            granted.current.0 = is_changed.then(|| Box::new(CurrentOrder { order, is_changed }));
        }
        answer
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
        grab.check_channel()?;
        let mut placement = Placement {
            keys,
            ..Placement::default()
        };
        let mut pay_within_ms = PAYMENT_TIMEOUT_MS_MAX;
        for (shard_index, item) in self.items_with_shards(first_shard, grab) {
            let shard = self.shard(shard_index);
            let number = check_open(&shard.promotions, item, grab, context)
                .map_err(|rejection| self.noting_sell_out(rejection, grab, context))?;
            let promotion = &shard.promotions[number];
            if grab.waits() && promotion.terms.waiting_list.is_some() {
                placement.list = Some(number);
                placement.must_wait = promotion.terms.pending_draw().is_some();
            }
            let purchase = purchase_of(grab, item, context.now);
            self.check_line(shard_index, number, &purchase, &mut placement)?;
            if !promotion.terms.pools.is_empty() {
                placement.pools.extend(links_of(promotion));
            }
            pay_within_ms = pay_within_ms.min(promotion.terms.payment_timeout_ms);
        }
        let is_plain =
            !placement.must_wait && placement.pools.is_empty() && placement.keys.is_empty();
        if !is_plain {
            let records = self.place(first_shard, grab, placement, pay_within_ms, context)?;
            return Ok(Decision::Records(records));
        }
        if placement.lacks_capacity {
            return reject(Code::ShardFull, None);
        }
        check_room(context)?;
        if !placement.shards.is_single() {
            let grants = self.divide(first_shard, grab, &grab.items, pay_within_ms, context);
            let record =
                |(shard_index, granted)| (shard_index, FlowRecord::GrantedTogether(granted));
            return Ok(Decision::Records(grants.map(record).collect()));
        }
        let granted = grant_record(grab, copy_of(&grab.items), None, pay_within_ms, context);
        let record = (first_shard, FlowRecord::Granted(granted));
        Ok(Decision::Records(Records::from_buf([record])))
    }

    /// If the rejection is for a rate limit, adds whether the promotion is also sold out.
    pub(super) fn noting_sell_out(
        &self,
        mut rejection: Rejection,
        grab: &Grab,
        context: &DecisionContext,
    ) -> Rejection {
        if let (Code::RateLimited { .. }, Some(id)) = (rejection.code, &rejection.promotion_id)
            && let Some(promotion) = self.shard_of(id).promotion(id)
        {
            let pools = PoolRules::of(self)
                .pool_remaining(promotion)
                .unwrap_or(u64::MAX);
            let available = promotion.counters.remaining.min(pools);
            rejection.note_sell_out(grab, &promotion.terms, available, context.protocol_version);
        }
        rejection
    }

    /// The order with this id, if it is the only one and its grab was granted at once.
    fn granted_order(&self, order_id: &OrderId) -> Option<SubOrderRef> {
        let mut orders = self.orders(order_id);
        let first = orders.next().filter(|_| orders.next().is_none())?;
        let order = self.order_at(first).stored();
        (!order.tombstone() && order.listing().is_none()).then_some(first)
    }

    /// Checks the purchase limits and the stock for an item or a pool.
    #[expect(
        clippy::inline_always,
        reason = "the calls cost a plain grab 2 % of its instructions"
    )]
    #[inline(always)]
    fn check_line(
        &self,
        shard_index: ShardIndex,
        number: PromotionNumber,
        purchase: &Purchase<'_>,
        placement: &mut Placement,
    ) -> Result<(), Rejection> {
        let shard = self.shard(shard_index);
        LimitRules::of(shard).check_limits(number, purchase, &mut placement.keys)?;
        let stock = WaitingRules::of(self).check_stock(
            ShardStock::of(shard),
            number,
            purchase.new_units,
            purchase.now,
        );
        if let Err(sold_out) = stock {
            placement.list.ok_or(sold_out)?;
            placement.must_wait = true;
        }
        placement.shards |= ShardMask::of(shard_index);
        placement.lacks_capacity |= !shard.has_capacity();
        Ok(())
    }

    /// Finishes deciding a grab that has pools or keys, or that joins a waiting list. Its items
    /// have already passed their checks.
    #[inline(never)]
    fn place(
        &self,
        first_shard: ShardIndex,
        grab: &Grab,
        mut placement: Placement,
        pay_within_ms: u64,
        context: &DecisionContext,
    ) -> Result<Records, Rejection> {
        let (mut pools, now) = (std::mem::take(&mut placement.pools), context.now);
        if grab.items.len() + pools.len() > ITEMS_MAX {
            return reject(Code::TooManyItems, None);
        }
        let lines = with_pools(&grab.items, &pools);
        for line in lines
            .iter()
            .filter(|line| pools.iter().any(|link| link.pool == line.promotion_id))
        {
            let shard_index = self.shard_index_of(&line.promotion_id);
            let shard = self.shard(shard_index);
            let number = check_on_sale(
                &shard.promotions,
                &line.promotion_id,
                &grab.channel,
                false,
                now,
            )?;
            let purchase = Purchase {
                caller_limits: CallerLimits::default(),
                ..purchase_of(grab, line, now)
            };
            self.check_line(shard_index, number, &purchase, &mut placement)?;
        }
        let list = placement.list.filter(|_| placement.must_wait);
        let ticket = list.map(|number| self.ticket_for(self.shard(first_shard), number, grab, now));
        let ticket = ticket.transpose()?;
        if placement.lacks_capacity {
            return reject(Code::ShardFull, None);
        }
        check_room(context)?;
        let pay_within_ms = if ticket.is_some() { 0 } else { pay_within_ms };
        let mut record = |(shard_index, mut grant): (ShardIndex, GrantRecord)| {
            // A waiting order takes no units, so it records no remaining stock.
            if ticket.is_some()
                && let Some(CartRole::First { items }) =
                    grant.cart.as_mut().map(|cart| &mut cart.role)
            {
                items.iter_mut().for_each(|item| item.remaining = 0);
            }
            let is_here = |key: &mut OrderKey| units_in(&grant.items, &key.promotion_id) > 0;
            let placed = PlacedOrder {
                keys: placement.keys.extract_if(.., is_here).collect(),
                // The first sub-order keeps the pools.
                pools: std::mem::take(&mut pools),
                grant,
                ticket,
            };
            (shard_index, FlowRecord::Placed(Box::new(placed)))
        };
        if placement.shards.is_single() {
            let grant = grant_record(grab, lines, None, pay_within_ms, context);
            return Ok(Records::from_buf([record((first_shard, grant))]));
        }
        let grants = self.divide(first_shard, grab, &lines, pay_within_ms, context);
        Ok(grants.map(record).collect())
    }

    /// Groups the lines of an order by shard. The shards are listed in order of first appearance.
    fn divide(
        &self,
        first_shard: ShardIndex,
        grab: &Grab,
        lines: &[Item],
        pay_within_ms: u64,
        context: &DecisionContext,
    ) -> impl Iterator<Item = (ShardIndex, GrantRecord)> {
        let mut whole = GrantedItems::with_capacity(lines.len());
        let mut sub_orders: Vec<(ShardIndex, Items)> = Vec::with_capacity(lines.len());
        for (shard_index, item) in self.lines_with_shards(first_shard, lines) {
            let promotion = self.shard(shard_index).promotion(&item.promotion_id);
            let remaining = promotion.map_or(0, |promotion| promotion.counters.remaining);
            whole.push(GrantedItem {
                promotion_id: item.promotion_id.clone(),
                quantity: item.quantity,
                remaining: remaining.saturating_sub(u64::from(item.quantity)),
            });
            match sub_orders
                .iter_mut()
                .find(|(known, _)| *known == shard_index)
            {
                Some((_, items)) => items.push(item.clone()),
                None => sub_orders.push((shard_index, Items::from_buf([item.clone()]))),
            }
        }
        let mut whole = Some(whole);
        sub_orders.into_iter().map(move |(shard_index, items)| {
            // The first sub-order keeps the list of all items.
            let role = match whole.take() {
                Some(items) => CartRole::First { items },
                None => CartRole::Other {
                    first_promotion: grab.items[0].promotion_id.clone(),
                },
            };
            let cart = Box::new(SubOrderLink::new(role));
            let granted = grant_record(grab, items, Some(cart), pay_within_ms, context);
            (shard_index, granted)
        })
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
