//! The decisions about a waiting order that involve its buyer or its sub-orders: joining a list,
//! being served and being dismissed. [`WaitingRules`] chooses the order.

use super::close_order::Closing;
use super::purchase_limits::{LimitRules, holders_at};
use super::shard_set::{Records, ShardSet};
use super::stock::view::{ListRef, ShardStock};
use super::stock::waiting::{NextOrder, WaitingRules};
use super::sub_orders::SubOrderRef;
use crate::ids::UnixMs;
use crate::log::record::{FlowRecord, OrderReplaced};
use crate::model::command::{Basis, Code, Grab, Rejection};
use crate::model::order::{
    CartRole, GrantedItem, OrderState, ReturnReason, UnitPrice, listed_prices,
};
use crate::model::promotion::Promotion;
use crate::model::waiting_list::Ticket;
use crate::shard::state::numbers::PromotionNumber;
use crate::shard::{DecisionContext, Shard};

const NOT_SERVED: Closing = Closing::Returned(ReturnReason::NotServed);

impl ShardSet<'_> {
    /// The ticket for a grab that joins a waiting list. A *source* is the promotion or one of its
    /// pools. The grab is rejected in two cases:
    ///
    /// - The pin is already on the list, and the limits of a source ignore waiting orders.
    /// - The list is full.
    pub(super) fn ticket_for(
        &self,
        shard: &Shard,
        number: PromotionNumber,
        grab: &Grab,
        now: UnixMs,
    ) -> Result<Ticket, Rejection> {
        let promotion @ Promotion { id, terms, .. } = &shard.promotions[number];
        let pools = terms.pools.iter().filter_map(|pool| self.shard_of(pool).promotion(pool));
        let mut sources = [promotion].into_iter().chain(pools);
        if sources.any(|source| source.terms.limits.ignores_waiting)
            && let Some(usage) = shard.buyers.of_pin(number, &grab.pin)
            && let basis @ Basis::Holders(_) =
                holders_at(&shard.orders, shard.waiting.orders_of_pin(usage))
        {
            let rejection = Rejection::new(Code::PinLimit, Some(id.clone()));
            return Err(Rejection { basis, ..rejection });
        }

        WaitingRules::of(self).next_ticket(ShardStock::of(shard), number, now)
    }

    /// The records that grant a waiting order its units, at current prices. If the grant would
    /// exceed a limit, the records close the order as `NotServed` instead.
    pub(crate) fn serving_records(&self, order: NextOrder, context: &DecisionContext) -> Records {
        let now = context.now;
        let first = SubOrderRef { shard_index: order.list.shard_index, slot: order.slot };
        let sub_orders = self.sub_orders_of(first);

        let is_over = |sub_order: &SubOrderRef| {
            LimitRules::of(self.shard(sub_order.shard_index))
                .is_waiting_over_limit(sub_order.slot, now)
        };
        if sub_orders.iter().any(is_over) {
            return self.close_sub_orders(&sub_orders, NOT_SERVED, now);
        }

        self.grant_of_waiting(first, order.units, None, now)
    }

    /// The records that grant a waiting order its `units`. `paid_price` replaces the current price.
    pub(super) fn grant_of_waiting(
        &self,
        first: SubOrderRef,
        units: u32,
        paid_price: Option<UnitPrice>,
        now: UnixMs,
    ) -> Records {
        let sub_orders = self.sub_orders_of(first);
        let first_shard = self.shard(first.shard_index);
        let terms =
            &first_shard.promotions[first_shard.orders.get(first.slot).line.promotion].terms;
        let offer_ms = terms.waiting_list.and_then(|list| list.payment_timeout_ms);
        let pay_by = now.plus_ms(offer_ms.unwrap_or(terms.payment_timeout_ms));

        let is_shrunk = first_shard.orders.original_grant(first.slot).is_some();
        let grant = |item: &mut GrantedItem| {
            let promotion = self.shard_of(&item.promotion_id).promotion(&item.promotion_id);
            let remaining = promotion.map_or(0, |promotion| promotion.counters.remaining);
            item.remaining = remaining.saturating_sub(u64::from(units));
        };

        let record = |sub_order: &SubOrderRef| {
            let shard = self.shard(sub_order.shard_index);
            let before = shard.order_at(sub_order.slot).to_sub_order();
            let mut after = before.clone();
            after.state = OrderState::Held;
            after.granted_at = now;
            after.pay_by = pay_by;

            after.items.iter_mut().for_each(grant);
            if let Some(requested) = &mut after.as_granted {
                requested.items.iter_mut().for_each(grant);
            }
            if let Some(cart) = &mut after.cart
                && let CartRole::First { items } = &mut cart.role
            {
                items.iter_mut().for_each(grant);
            }

            let mut item_price = if *sub_order == first { paid_price } else { None };
            let prices = after.all_items().iter().map(|item| {
                item_price.take().or_else(|| shard.promotions.price_now(&item.promotion_id))
            });
            after.prices = listed_prices(prices);

            if let Some(listing) = after.extras.as_mut().and_then(|extras| extras.listing.as_mut())
            {
                listing.served = true;
                listing.is_offer = offer_ms.is_some();
                listing.is_shrunk = is_shrunk;
                listing.served_units = is_shrunk.then_some(units);
            }

            let replaced = OrderReplaced {
                before: Some(before),
                after,
                sub_orders: sub_orders.len() as u8,
                at: now,
            };
            (sub_order.shard_index, FlowRecord::OrderReplaced(Box::new(replaced)))
        };

        sub_orders.iter().map(record).collect()
    }

    /// The records that dismiss one order, if the list can never be served.
    pub(crate) fn dismissal_records(&self, list: ListRef, now: UnixMs) -> Option<Records> {
        let order = WaitingRules::of(self).order_to_dismiss(list)?;
        Some(self.close_sub_orders(&self.sub_orders_of(order), NOT_SERVED, now))
    }
}
