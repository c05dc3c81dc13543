//! Decides a confirm that names what the buyer paid for. A settle uses the same rules.
//!
//! If the order does not hold exactly those units, the confirm has two steps in one log entry. It
//! first replaces the order: it releases the unpaid units, or holds an expired order again. Then it
//! pays the order like any other. So readers count the money once, in the usual record.

use super::checks::{check_totals, known_promotion, reject};
use super::close_order::Closing;
use super::purchase_limits::{LimitRules, Purchase};
use super::shard_set::{Decision, ShardSet};
use super::sub_orders::SubOrderRef;
use crate::ids::UnixMs;
use crate::log::record::FlowRecord;
use crate::model::command::{Answer, CallerLimits, Code, Payment, Rejection};
use crate::model::keys::OrderKey;
use crate::model::order::{Item, Items, Order, OrderLines, OrderState, items_of};
use crate::shard::DecisionContext;

impl ShardSet<'_> {
    pub(super) fn decide_payment(
        &self,
        first: SubOrderRef,
        payment: &Payment,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let before = self.whole_order(first);
        let check_prices = |order: &Order| {
            check_totals(&payment.items, &payment.totals, |item| order.total_of(&item.promotion_id))
        };

        match before.state {
            // A payment that matches the paid order is a retry.
            OrderState::Confirmed { .. }
                if before.holds_exactly(&payment.items) && check_prices(&before).is_ok() =>
            {
                Ok(self.answer(first))
            }
            OrderState::Confirmed { .. } => reject(Code::OrderConfirmed, None),
            OrderState::Waiting { .. } => reject(Code::OrderWaiting, None),
            OrderState::Returned { .. } if !before.accepts_late_payment(context.now) => {
                reject(Code::OrderReturned, None)
            }

            _ => {
                let changed = self.order_to_pay(first, &before, &payment.items, &[], context)?;
                check_prices(changed.as_ref().unwrap_or(&before))?;
                self.pay(first, before, changed, |paid| Answer::Order(Box::new(paid)), context)
            }
        }
    }

    /// The order that holds exactly the paid items, with the [changed keys](Self::changed_keys).
    /// `None` if that is `before`, which must be held or accept a late payment.
    pub(super) fn order_to_pay(
        &self,
        first: SubOrderRef,
        before: &Order,
        items: &Items,
        changed_keys: &[OrderKey],
        context: &DecisionContext,
    ) -> Result<Option<Order>, Rejection> {
        if changed_keys.is_empty() && before.holds_exactly(items) {
            return Ok(None);
        }

        let is_lacking = |item: &&Item| item.quantity > before.quantity_of(&item.promotion_id);
        if let Some(item) = items.iter().find(is_lacking) {
            return reject(Code::NotHeld, Some(&item.promotion_id));
        }

        let mut order = self.with_items(first, before, items, &[], changed_keys, context)?;
        if !order.state.live() {
            self.check_late_payment(&order, context.now)?;
            hold_for_payment(&mut order, context.now);
        }
        Ok(Some(order))
    }

    /// Pays an order. `changed` is the result of [`Self::order_to_pay`]. If the order is paid as it
    /// is, `respond` builds the response from it, which saves reading it again.
    pub(super) fn pay(
        &self,
        first: SubOrderRef,
        mut before: Order,
        changed: Option<Order>,
        respond: impl FnOnce(Order) -> Answer,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        if changed.is_some() || !before.extras().earlier_unpaid.is_empty() {
            return self.replace_and_pay(first, changed.unwrap_or(before), context.now, context);
        }

        let sub_orders = self.sub_orders_of(first);
        let at = context.now;
        let mut records = self.close_sub_orders(&sub_orders, Closing::Confirmed, at);
        if self.may_move_money(first, &records[0].1) {
            self.post(first, &before, &mut records, context);
        }

        before.state = OrderState::Confirmed { at };
        before.prepare_response(|| None);
        Ok(Decision::Paid(records, respond(before)))
    }

    /// Pays all units of a held order, without reading the whole order unless that is needed.
    pub(super) fn pay_held(
        &self,
        first: SubOrderRef,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let sub_orders = self.sub_orders_of(first);
        let has_earlier_holds = sub_orders
            .iter()
            .filter_map(|sub_order| self.order_at(*sub_order).rare_extras())
            .any(|extras| !extras.earlier_unpaid.is_empty());
        if has_earlier_holds {
            return self.replace_and_pay(first, self.whole_order(first), context.now, context);
        }

        let confirmed = self.close_sub_orders(&sub_orders, Closing::Confirmed, context.now);
        Ok(self.with_postings(first, confirmed, context))
    }

    /// Replaces the stored order with `order`, which is held, and pays it. Its earlier holds then
    /// no longer count as unpaid.
    ///
    /// Only the payment's record has the time `paid_at`. It is never the first record on its shard,
    /// which matters because retention reads the time of a log entry from its first record.
    pub(super) fn replace_and_pay(
        &self,
        first: SubOrderRef,
        mut order: Order,
        paid_at: UnixMs,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        if let Some(extras) = &mut order.extras {
            extras.earlier_unpaid.clear();
        }

        let mut records = self.replacement_records(first, &order, context.now)?;
        for position in 0..records.len() {
            if let (shard_index, FlowRecord::OrderReplaced(replaced)) = &records[position] {
                let confirmed = FlowRecord::Confirmed {
                    order_id: order.order_id.clone(),
                    lines: items_of(&replaced.after.items),
                    from: order.state,
                    at: paid_at,
                };
                records.push((*shard_index, confirmed));
            }
        }

        self.post(first, &order, &mut records, context);
        Ok(Decision::Records(records))
    }

    /// Checks that an expired order may take the units of all its lines again.
    fn check_late_payment(&self, order: &Order, now: UnixMs) -> Result<(), Rejection> {
        let buyer = order.buyer.as_ref().expect("a reusable order has a buyer");
        for line in order.lines().iter().filter(|line| line.quantity > 0) {
            let id = &line.promotion_id;
            let shard = self.shard_of(id);
            let number = known_promotion(&shard.promotions, id)?;
            shard.promotions[number]
                .check_late_payment(order.granted_at, now)
                .or_else(|code| reject(code, Some(id)))?;

            let purchase = Purchase {
                pin: &buyer.pin,
                ip: buyer.ip,
                keys: &[],
                caller_limits: CallerLimits::default(),
                order_units: line.quantity,
                new_units: line.quantity,
                now,
            };
            LimitRules::of(shard).check_paid(number, &purchase, &order.extras().keys)?;
            self.check_stock(shard, number, line.quantity, now)?;
        }

        Ok(())
    }
}

/// Grants an expired order its units again, at their old prices. Limits per period count them from
/// now.
fn hold_for_payment(order: &mut Order, now: UnixMs) {
    order.state = OrderState::Held;
    order.granted_at = now;
    order.pay_by = now;

    let extras = order.extras.get_or_insert_default();
    extras.abandoned.clear();
    for added in &mut extras.additions {
        added.at = now;
    }

    let mut lines = OrderLines::from(order.lines());
    for line in &mut lines {
        line.granted_quantity = line.quantity;
    }
    order.set_lines(lines);
}
