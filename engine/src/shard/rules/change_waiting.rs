//! Decides a change of a waiting order: a lower quantity, or a move to the front of its list.
//!
//! Invariant: an order whose quantity is reduced keeps its position in the list. A retry of its
//! original grab is still recognised.

// A move to any other position would renumber the orders ahead of it.

use super::change_order::reduce_items;
use super::checks::reject;
use super::close_order::Closing;
use super::shard_set::{Decision, ShardSet};
use super::stock::waiting::WaitingRules;
use super::sub_orders::SubOrderRef;
use crate::ids::UnixMs;
use crate::model::command::{Code, OrderChange, Rejection};
use crate::model::order::{OrderLine, OrderState};
use crate::model::waiting_list::Ticket;
use crate::shard::DecisionContext;

impl ShardSet<'_> {
    pub(super) fn decide_change_waiting(
        &self,
        first: SubOrderRef,
        change: &OrderChange,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let to_front = change.to_front;
        let now = context.now;
        let is_for_list = to_front || !change.items.is_empty();
        let needs_units =
            change.exchange.is_some() || change.pay_by.is_some() || change.pin.is_some();
        if !is_for_list || needs_units {
            return reject(Code::OrderWaiting, None);
        }

        let mut items = self.order_at(first).requested_items();
        let shrinks = !reduce_items(&mut items, &change.items)?.is_empty();
        let quantity = items[0].quantity;
        if quantity == 0 {
            let sub_orders = self.sub_orders_of(first);
            let closing = Closing::Returned(change.reason);
            return Ok(Decision::Records(self.close_sub_orders(&sub_orders, closing, now)));
        }

        let mut order = self.whole_order(first);
        if to_front && let Some(ticket) = self.front_ticket(first, now)? {
            order.state = OrderState::Waiting { ticket };
        } else if !shrinks {
            return Ok(self.answer(first));
        }

        let shrunk = |line: &OrderLine| OrderLine { quantity, ..line.clone() };
        order.set_lines(order.lines().iter().map(shrunk).collect());
        self.replacement_records(first, &order, now).map(Decision::Records)
    }

    /// The ticket that puts an order ahead of all others, on its own list and on competing lists.
    /// `None` if the order is already first.
    fn front_ticket(&self, moved: SubOrderRef, now: UnixMs) -> Result<Option<Ticket>, Rejection> {
        let shard = self.shard(moved.shard_index);
        let promotion = &shard.promotions[shard.orders.get(moved.slot).line.promotion];
        if promotion.terms.pending_draw().is_some() {
            return reject(Code::DrawPending, Some(&promotion.id));
        }

        let first_other = WaitingRules::of(self)
            .first_competing_order(promotion)
            .filter(|(index, key)| (*index, key.slot) != (moved.shard_index, moved.slot));
        Ok(first_other.map(|(_, key)| Ticket::ahead_of(key.ticket(), now)))
    }
}
