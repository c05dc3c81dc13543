//! Inserts an order, removes it, or changes its state. Each function changes all tables that are
//! affected, and the digest. None of them moves units.

use crate::ids::OrderId;
use crate::model::money::Refund;
use crate::model::order::{CartRole, OrderState, ReturnReason, SubOrder};
use crate::model::waiting_list::Ticket;
use crate::shard::read::digest;
use crate::shard::state::index::Vacancy;
use crate::shard::state::numbers::{OrderSlot, UsageSlot};
use crate::shard::state::orders::{Line, NewOrder, stored_remaining};
use crate::shard::state::waiting_lists::WaitingOrder;
use crate::shard::{ApplyError, Shard};

impl Shard {
    /// Inserts a saved order without changing the counters of its promotions.
    pub(crate) fn restore_order(&mut self, order: &SubOrder) -> Result<(), ApplyError> {
        let vacancy = self.vacancy(&order.order_id)?;

        let mut lines = smallvec::SmallVec::<Line, 1>::new();
        for item in &order.items {
            let saved_price = order
                .all_items()
                .iter()
                .zip(&order.prices)
                .find(|(priced, _)| priced.promotion_id == item.promotion_id)
                .and_then(|(_, price)| *price);
            let promotion = self.number(&item.promotion_id)?;

            // Snapshots of data format 5 stored no prices. See `old_prices`.
            let price = saved_price.or_else(|| {
                let only_price = self.promotions[promotion].only_price();
                if order.was_granted() { only_price } else { None }
            });

            lines.push(Line {
                promotion,
                quantity: item.quantity,
                remaining: stored_remaining(item.remaining),
                price: self.promotions.intern_price(price),
                ..Line::default()
            });
        }

        let new_order = NewOrder {
            order_id: &order.order_id,
            vacancy,
            buyer: order.buyer.as_ref().map(|buyer| (&buyer.pin, buyer.ip, &buyer.channel)),
            granted_at: order.granted_at,
            pay_within_ms: u32::try_from(order.pay_by.ms_since(order.granted_at))
                .unwrap_or(u32::MAX),
            state: order.state,
            cart: order.cart.as_deref(),
            extras: order.extras.as_deref(),
            checkout: order.extras().checkout,
        };

        let slot = self.put_order(new_order, &mut lines)?;
        self.digest = self.digest.wrapping_add(self.erasure_term(slot));

        if let Some(as_granted) = &order.as_granted {
            self.orders.keep_original_grant(slot, (**as_granted).clone());
        }
        if let Some(refund) = &order.refund {
            self.set_refund(slot, (**refund).clone());
        }
        Ok(())
    }

    /// The index position for the id of a new order. Fails if the order exists.
    pub(crate) fn vacancy(&self, order_id: &OrderId) -> Result<Vacancy, ApplyError> {
        match self.orders.find(order_id) {
            Ok(_) => Err(ApplyError::OrderThere(order_id.clone())),
            Err(vacancy) => Ok(vacancy),
        }
    }

    /// Inserts an order and updates the usage of its pin and IP address, the deadlines and the
    /// digest. Returns its slot.
    pub(crate) fn put_order(
        &mut self,
        new: NewOrder<'_>,
        lines: &mut [Line],
    ) -> Result<OrderSlot, ApplyError> {
        if lines.is_empty() {
            return Err(ApplyError::NoItems(new.order_id.clone()));
        }

        let slot = self.orders.next_slot();
        let state = new.state;
        for line in lines.iter_mut() {
            self.promotions.index_order(line.promotion, slot, true);
            let Some((pin, ip, _)) = new.buyer else {
                (line.pin, line.ip) = (UsageSlot::MAX, UsageSlot::MAX);
                continue;
            };

            self.buyers.add_line(slot, line, (pin, ip), &self.orders, &self.promotions);
            if line.counts(state, &self.promotions) {
                self.buyers.count_units(*line, line.quantity, true, &self.promotions);
            }
        }

        self.orders.insert(new, lines);
        self.count_state(slot, state, true);
        self.buyers.index_open_order(slot, &self.orders);
        Ok(slot)
    }

    /// Removes an order. This is the inverse of [`Shard::put_order`].
    pub(crate) fn take_order(&mut self, slot: OrderSlot) {
        self.digest = self.digest.wrapping_sub(self.erasure_term(slot));
        self.set_refund(slot, Refund::default());

        let state = self.orders.get(slot).state();
        self.count_state(slot, state, false);
        self.buyers.count_usage(slot, state, false, &self.orders, &self.promotions);

        let lines: smallvec::SmallVec<Line, 1> = self.orders.lines(slot).collect();
        let has_buyer = !self.orders.get(slot).tombstone();
        for line in lines {
            self.promotions.index_order(line.promotion, slot, false);
            if has_buyer {
                self.buyers.remove_line(slot, line, &mut self.orders);
            }
        }

        self.orders.remove(slot);
    }

    // State transitions of orders.

    pub(crate) fn slot_in(
        &self,
        order_id: &OrderId,
        state: OrderState,
    ) -> Result<OrderSlot, ApplyError> {
        let slot =
            self.orders.slot_of(order_id).ok_or_else(|| ApplyError::NoOrder(order_id.clone()))?;
        if self.orders.get(slot).state() == state {
            Ok(slot)
        } else {
            Err(ApplyError::WrongState(order_id.clone()))
        }
    }

    /// Changes an order's state without moving its units.
    pub(crate) fn change_state(&mut self, slot: OrderSlot, from: OrderState, to: OrderState) {
        self.count_state(slot, from, false);
        self.orders.set_state(slot, to);
        self.count_state(slot, to, true);
        self.buyers.index_open_order(slot, &self.orders);
    }

    /// Adds an order to everything outside its table that depends on its state, or subtracts it.
    fn count_state(&mut self, slot: OrderSlot, state: OrderState, add: bool) {
        let term = digest::order_term(self.orders.id_bytes(slot), state);
        let term = if add { term } else { term.wrapping_neg() };
        self.digest = self.digest.wrapping_add(term);

        match state {
            OrderState::Waiting { ticket } => self.index_waiting(slot, ticket, add),
            OrderState::Returned { reason: ReturnReason::Expired, .. } => {
                self.buyers.count_expired(slot, add, &self.orders);
            }
            _ => {}
        }

        self.buyers.count_for_limits(slot, add, &self.orders, &self.promotions);
        self.note_change_for_revenue(slot);
    }

    /// Adds a waiting sub-order to the lists, or removes it. The first line of the first sub-order
    /// is the requested item. All other lines belong to that item's pools.
    pub(super) fn index_waiting(&mut self, slot: OrderSlot, ticket: Ticket, add: bool) {
        let order = *self.orders.get(slot);
        let other_shard_of = match self.orders.cart(slot).map(|cart| &cart.role) {
            Some(CartRole::Other { first_promotion }) => Some(first_promotion.clone()),
            _ => None,
        };
        let is_first = other_shard_of.is_none();

        if is_first {
            self.mark_dirty(order.line.promotion);
            let waiting = WaitingOrder {
                slot,
                order_id: self.orders.id_bytes(slot),
                ticket,
                item: order.line,
                promotion: &self.promotions[order.line.promotion],
            };
            self.waiting.index_order(&waiting, add);
        }

        if !is_first || order.has_more_lines() {
            let member =
                other_shard_of.unwrap_or_else(|| self.promotions[order.line.promotion].id.clone());
            let pools: Vec<_> = self.orders.lines(slot).skip(usize::from(is_first)).collect();
            for pool in pools {
                self.waiting.index_pool_line(pool.promotion, &member, slot, add);
            }
        }
    }
}
