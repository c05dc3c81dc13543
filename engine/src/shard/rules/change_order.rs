//! Decides a change of a held or paid order: return or add some units, move the payment deadline,
//! or transfer it to another pin. All changes in one command are atomic, and an immediate retry
//! changes nothing.
//!
//! Invariant: a returned order lists the quantities that it had just before the return. If a change
//! released them without putting them back in stock, it lists 0 instead.

use super::checks::{check_capacity, check_room, known_promotion, reject};
use super::close_order::Closing;
use super::exchange::TargetLines;
use super::promotions::quantity_changed;
use super::purchase_limits::LimitRules;
use super::shard_set::{Decision, Records, ShardSet};
use super::stock::pools::links_of;
use super::sub_orders::SubOrderRef;
use crate::ids::{Pin, ShardIndex, UnixMs};
use crate::limits::{ITEMS_MAX, PAYMENT_TIMEOUT_MS_MAX};
use crate::log::record::{FlowRecord, OrderChanged};
use crate::model::command::{Code, OrderChange, Rejection};
use crate::model::order::pool::{PoolLink, units_in, with_pools};
use crate::model::order::{Item, Items, OrderState};
use crate::shard::DecisionContext;
use crate::shard::read::order::OrderView;

/// What a change does to the lines of an order.
struct ChangedLines {
    /// The lines that the order will have, including those of pools.
    kept: Items,
    /// The units that the order gives back, including those of pools.
    released: Items,
    /// The requested items that get more units.
    grown: Items,
    pools: Vec<PoolLink>,
}

impl ShardSet<'_> {
    pub(crate) fn decide_change_order(
        &self,
        change: &OrderChange,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let first = self.find(&change.order_id, change.promotion_hint.as_ref())?;
        self.decide_change_of(first, change, context)
    }

    /// Decides a change of the order whose first sub-order is `first`.
    pub(super) fn decide_change_of(
        &self,
        first: SubOrderRef,
        change: &OrderChange,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let view = self.order_at(first);
        let state = view.state();
        if !state.live() {
            return if is_retry(view, change) {
                Ok(self.answer(first))
            } else {
                reject(Code::OrderReturned, None)
            };
        }
        if !state.holds_units() {
            return self.decide_change_waiting(first, change, context);
        }

        let ChangedLines { kept, released, grown, pools } =
            self.changed_lines(view, change, context)?;
        let grows = !grown.is_empty();

        let is_emptied = !released.is_empty() && kept.iter().all(|item| item.quantity == 0);
        let returned = || {
            let returned = Closing::Returned(change.reason);
            self.close_sub_orders(&self.sub_orders_of(first), returned, context.now)
        };
        if is_emptied && change.restock {
            return Ok(self.with_postings(first, returned(), context));
        }

        let mut changed = OrderChanged {
            order_id: change.order_id.clone(),
            lines: Items::new(),
            order_lines: released.clone(),
            state,
            pay_by: None,
            pin: None,
            at: context.now,
        };

        if !is_emptied {
            self.add_new_terms(view, change, &kept, &mut changed)?;
            if !grows && released.is_empty() && changed.pay_by.is_none() && changed.pin.is_none() {
                return Ok(self.answer(first));
            }
        }

        // A change that adds units, or that releases units of an order with additions, replaces the
        // sub-orders.
        let withdrawn = if change.restock { &[] } else { &released[..] };
        let extras = view.rare_extras();
        let has_additions = extras.is_some_and(|extras| !extras.additions.is_empty());
        let mut records = if grows || has_additions && !released.is_empty() {
            let target = TargetLines { lines: &kept, pools, withdrawn, grown: &grown };
            self.exchange_records(first, change, &target, context)?
        } else {
            // An emptied order's quantities are set to 0 before it is returned, so that a retry of
            // this change can be recognised.
            let mut records = self.change_sub_orders(first, &changed);
            if is_emptied {
                records.extend(returned().into_iter().map(without_units));
            }
            records
        };

        let withdraw = |item: &Item| self.withdrawal_record(item, context.now);
        records.extend(withdrawn.iter().map(withdraw));
        Ok(self.with_postings(first, records, context))
    }

    /// Works out the lines of a held or paid order after the change. Rejects a release of paid
    /// units without `refund`, and a swap that only takes, only releases, or exchanges unpaid
    /// units.
    fn changed_lines(
        &self,
        view: OrderView<'_>,
        change: &OrderChange,
        context: &DecisionContext,
    ) -> Result<ChangedLines, Rejection> {
        let mut kept = view.requested_items();
        let mut pools = view.pool_links().to_vec();
        let mut released = reduce_items(&mut kept, &change.items)?;
        let grown = self.take_items(change, &mut kept, &mut released, &mut pools)?;
        let grows = !grown.is_empty();
        if grows {
            check_room(context)?;
        }

        let is_paid = matches!(view.state(), OrderState::Confirmed { .. });
        let releases = !released.is_empty();
        if is_paid && releases && !change.refund {
            return reject(Code::OrderConfirmed, None);
        }

        let is_swap = change.keep_price;
        if is_swap && (grows != releases || grows && !is_paid) {
            return reject(Code::UnevenSwap, None);
        }

        let kept = with_pools(&kept, &pools);
        let mut released = with_pools(&released, &pools);
        released.retain(|line| line.quantity > 0);
        Ok(ChangedLines { kept, released, grown, pools })
    }

    /// Checks the change's deadline and pin, and adds them to `changed` if they are new. A paid
    /// order ignores a deadline. `kept` has the lines that the order will have.
    fn add_new_terms(
        &self,
        view: OrderView<'_>,
        change: &OrderChange,
        kept: &Items,
        changed: &mut OrderChanged,
    ) -> Result<(), Rejection> {
        let order = view.stored();
        let is_paid = matches!(changed.state, OrderState::Confirmed { .. });
        if !is_paid
            && let Some(pay_by) = change.pay_by
            && pay_by != order.pay_by()
        {
            check_pay_by(pay_by, order.granted_at(), changed.at)?;
            changed.pay_by = Some((order.pay_by(), pay_by));
        }

        let old_pin = view.pin();
        if let Some(pin) = change.pin.as_ref().filter(|pin| **pin != old_pin) {
            self.check_new_pin(kept, pin, changed.at)?;
            changed.pin = Some((old_pin, pin.clone()));
        }
        Ok(())
    }

    /// Sets the target quantities of an exchange in `kept`. Adds the units that it gives back to
    /// `released`, and the pools of new items to `pools`. Returns the items that grow.
    pub(super) fn take_items(
        &self,
        change: &OrderChange,
        kept: &mut Items,
        released: &mut Items,
        pools: &mut Vec<PoolLink>,
    ) -> Result<Items, Rejection> {
        let mut grown = Items::new();
        for target in change.exchange.iter().flat_map(|exchange| &exchange.take) {
            let id = &target.promotion_id;
            let old_quantity = units_in(kept, id);
            if target.quantity < old_quantity {
                released.extend(reduce_items(kept, std::slice::from_ref(target))?);
            } else if target.quantity > old_quantity {
                grown.push(target.clone());
                if let Some(item) = kept.iter_mut().find(|item| item.promotion_id == *id) {
                    item.quantity = target.quantity;
                } else {
                    let shard = self.shard_of(id);
                    pools.extend(links_of(
                        &shard.promotions[known_promotion(&shard.promotions, id)?],
                    ));
                    kept.push(target.clone());
                }
            }
        }

        // As in a grab, `ITEMS_MAX` limits the number of items plus the number of their pools.
        let is_pool = |item: &Item| pools.iter().any(|link| link.pool == item.promotion_id);
        let items = kept.iter().filter(|item| item.quantity > 0 && !is_pool(item));
        let links = pools.iter().filter(|link| units_in(kept, &link.member) > 0);
        if !grown.is_empty() && items.count() + links.count() > ITEMS_MAX {
            return reject(Code::TooManyItems, None);
        }

        Ok(grown)
    }

    /// The records that change all sub-orders of an order, starting with the first sub-order. The
    /// sub-orders of a legacy order may have been paid at different times, so each record uses the
    /// state of its own sub-order.
    fn change_sub_orders(&self, first: SubOrderRef, whole: &OrderChanged) -> Records {
        let sub_orders = self.sub_orders_of(first);
        let is_cart = self.order_at(first).cart().is_some();

        let released = |item: Item| Item {
            quantity: units_in(&whole.order_lines, &item.promotion_id),
            ..item
        };

        let record = |sub_order: &SubOrderRef| {
            let view = self.order_at(*sub_order);
            let order = view.stored();
            let lines = view.local_items();
            let state = order.state();

            let changed = OrderChanged {
                lines: lines.into_iter().map(released).collect(),
                order_lines: if is_cart && *sub_order == first {
                    whole.order_lines.clone()
                } else {
                    Items::new()
                },
                state,
                pay_by: whole.pay_by.map(|(_, after)| (order.pay_by(), after)),
                ..whole.clone()
            };
            let record = FlowRecord::OrderChanged(Box::new(changed));
            state.live().then_some((sub_order.shard_index, record))
        };

        sub_orders.iter().filter_map(record).collect()
    }

    /// Checks that the new pin's limits allow these items.
    fn check_new_pin(&self, items: &Items, pin: &Pin, now: UnixMs) -> Result<(), Rejection> {
        for item in items.iter().filter(|item| item.quantity > 0) {
            let shard = self.shard(self.shard_index_of(&item.promotion_id));
            let number = known_promotion(&shard.promotions, &item.promotion_id)?;
            LimitRules::of(shard).check_pin(number, item.quantity, pin, None, now)?;
            check_capacity(shard)?;
        }
        Ok(())
    }

    /// The record that withdraws returned units from sale.
    pub(super) fn withdrawal_record(&self, item: &Item, at: UnixMs) -> (ShardIndex, FlowRecord) {
        let shard_index = self.shard_index_of(&item.promotion_id);
        let units = -i64::from(item.quantity);
        let record =
            quantity_changed(&self.shard(shard_index).promotions, &item.promotion_id, units, at);
        (shard_index, record)
    }
}

/// Sets the quantities in a `Returned` record to 0, for an order that was emptied just before.
fn without_units((shard_index, mut record): (ShardIndex, FlowRecord)) -> (ShardIndex, FlowRecord) {
    if let FlowRecord::Returned { lines, .. } = &mut record {
        lines.iter_mut().for_each(|item| item.quantity = 0);
    }
    (shard_index, record)
}

/// Reduces `items` to the quantities in `remaining`, and returns the removed units.
pub(super) fn reduce_items(items: &mut Items, remaining: &[Item]) -> Result<Items, Rejection> {
    let mut removed = Items::new();
    for Item { promotion_id, quantity } in remaining {
        let item = items.iter_mut().find(|item| item.promotion_id == *promotion_id);
        let ordered = item.as_ref().map_or(0, |item| item.quantity);
        let item = match item {
            Some(item) if *quantity <= ordered => item,
            _ => return reject(Code::MoreThanOrdered { ordered }, Some(promotion_id)),
        };

        item.quantity = *quantity;
        if *quantity < ordered {
            removed.push(Item { promotion_id: promotion_id.clone(), quantity: ordered - quantity });
        }
    }
    Ok(removed)
}

/// Checks that the deadline is in the future, and at most `PAYMENT_TIMEOUT_MS_MAX` after the grant.
fn check_pay_by(pay_by: UnixMs, granted_at: UnixMs, now: UnixMs) -> Result<(), Rejection> {
    if pay_by > now && pay_by.ms_since(granted_at) <= PAYMENT_TIMEOUT_MS_MAX {
        Ok(())
    } else {
        reject(Code::PayByOutOfBounds, None)
    }
}

/// Whether `change` is a retry, because this returned order already reflects it. Only a change
/// that removes all of the order's units can be such a retry.
fn is_retry(order: OrderView<'_>, change: &OrderChange) -> bool {
    let items = order.requested_items();
    let take = change.exchange.iter().flat_map(|exchange| &exchange.take);
    let targets = change.items.iter().chain(take);
    let is_named =
        |item: &Item| targets.clone().any(|target| target.promotion_id == item.promotion_id);

    // A change that removes all units ignores any new pin, deadline or list position.
    let mut items_with_units = items.iter().filter(|item| item.quantity > 0);
    let keeps_nothing = targets.clone().next().is_some() && items_with_units.all(is_named);
    let wants_more = change.pay_by.is_some() || change.pin.is_some() || change.to_front;

    // A returned order still lists the units that were restocked, and lists 0 for the others.
    // The items of a tombstone are unknown.
    let is_tombstone = order.stored().tombstone();
    let is_returned = |named: &Item| {
        let item = items.iter().find(|item| item.promotion_id == named.promotion_id);
        let is_not_sold_again = || !is_tombstone && item.is_some_and(|item| item.quantity == 0);
        named.quantity == 0
            && (is_tombstone || item.is_some())
            && (change.restock || is_not_sold_again())
    };

    targets.clone().all(is_returned) && (keeps_nothing || !wants_more)
}
