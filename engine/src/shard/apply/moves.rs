//! The primitives of `apply` and `revert`: insert an order, remove it, or move it and its units to
//! another state. Each also updates the usage per buyer, the deadline lists, the digest and the set
//! of unresolved legacy orders.

use std::net::IpAddr;

use crate::ids::{OrderId, Pin, UnixMs};
use crate::money::Refund;
use crate::order::{CartRole, OrderExtras, OrderState, ReturnReason, SubOrder, SubOrderLink};
use crate::promotion::Channel;
use crate::shard::ApplyError;
use crate::shard::read::digest;
use crate::shard::state::holders::UsageKind;
use crate::shard::state::index::Vacancy;
use crate::shard::state::orders::{Line, NONE, OrderSlot, stored_remaining};
use crate::shard::state::waiting_lists::WaitingOrder;
use crate::shard::{Shard, ip_bytes};
use crate::waiting_list::Ticket;

pub(crate) struct NewOrder<'a> {
    pub(crate) order_id: &'a OrderId,
    /// The position in the order index at which the id will be inserted. See [`Shard::vacancy`].
    pub(crate) vacancy: Vacancy,
    /// Absent for a tombstone.
    pub(crate) buyer: Option<(&'a Pin, IpAddr, &'a Channel)>,
    pub(crate) granted_at: UnixMs,
    pub(crate) pay_within_ms: u32,
    pub(crate) state: OrderState,
    pub(crate) cart: Option<&'a SubOrderLink>,
    pub(crate) extras: Option<&'a OrderExtras>,
}

/// Where the units of an order are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Units {
    /// In stock, never granted.
    Remaining,
    /// In a tentative or held order.
    Held,
    /// In a paid order.
    Confirmed,
    /// Back in stock from a returned order.
    Returned,
}

impl Units {
    pub(crate) fn of(state: OrderState) -> Self {
        match state {
            OrderState::Tentative | OrderState::Held => Units::Held,
            OrderState::Confirmed { .. } => Units::Confirmed,
            OrderState::Returned { .. } => Units::Returned,
            OrderState::Waiting { .. } => Units::Remaining,
        }
    }
}

impl Shard {
    /// Inserts a saved order without changing the counters of its promotions.
    pub(crate) fn restore_order(&mut self, order: &SubOrder) -> Result<(), ApplyError> {
        let vacancy = self.vacancy(&order.order_id)?;
        let mut lines = smallvec::SmallVec::<[Line; 1]>::new();
        for item in &order.items {
            let mut priced = order.all_items().iter().zip(&order.prices);
            let price = priced.find(|(of, _)| of.promotion_id == item.promotion_id);
            let promotion = self.number(&item.promotion_id)?;
            let price = price.and_then(|(_, price)| *price).or_else(|| {
                let only_price = self.promotion_at(promotion).only_price();
                only_price.filter(|_| order.was_granted())
            });
            lines.push(Line {
                promotion,
                quantity: item.quantity,
                remaining: stored_remaining(item.remaining),
                price: self.prices.number_of(price),
                ..Line::default()
            });
        }
        let new = NewOrder {
            order_id: &order.order_id,
            vacancy,
            buyer: order
                .buyer
                .as_ref()
                .map(|buyer| (&buyer.pin, buyer.ip, &buyer.channel)),
            granted_at: order.granted_at,
            pay_within_ms: u32::try_from(order.pay_by.ms_since(order.granted_at))
                .unwrap_or(u32::MAX),
            state: order.state,
            cart: order.cart.as_deref(),
            extras: order.extras.as_deref(),
        };
        let slot = self.put_order(new, &mut lines);
        self.digest = self.digest.wrapping_add(self.erasure_term(slot));
        if let Some(as_granted) = &order.as_granted {
            self.as_granted.insert(slot, (**as_granted).clone());
        }
        if let Some(refund) = &order.refund {
            self.set_refund(slot, (**refund).clone());
        }
        Ok(())
    }

    /// The index position for the id of a new order. Fails if the order exists.
    pub(crate) fn vacancy(&self, order_id: &OrderId) -> Result<Vacancy, ApplyError> {
        match self.order_slot_or_vacancy(order_id) {
            Ok(_) => Err(ApplyError::OrderThere(order_id.clone())),
            Err(vacancy) => Ok(vacancy),
        }
    }

    /// Inserts an order and updates the usage of its pin and IP address, the deadlines and the
    /// digest. Returns its slot.
    pub(crate) fn put_order(&mut self, new: NewOrder<'_>, lines: &mut [Line]) -> u32 {
        self.register_order(new.order_id);
        let slot = self.orders.next_slot();
        for line in lines.iter_mut() {
            self.promotions.index_order(line.promotion, slot, true);
            (line.pin, line.ip) = (NONE, NONE);
            if let Some((pin, ip, _)) = new.buyer {
                self.register_buyer(line.promotion, pin, ip);
                let (ip, bytes) = ip_bytes(ip);
                line.pin = self.pins.refer(
                    &self.hasher,
                    &mut self.texts,
                    line.promotion,
                    pin.as_bytes(),
                );
                line.ip =
                    self.ips
                        .refer(&self.hasher, &mut self.texts, line.promotion, &ip[..bytes]);
            }
        }
        let id = self.texts.insert(new.order_id.as_bytes());
        if new.buyer.is_some() {
            for line in lines.iter_mut() {
                self.chain_new(slot, line);
            }
        }
        let (first, more) = lines.split_first().expect("an order has an item");
        let channel = new.buyer.map_or(&Channel::App, |(_, _, channel)| channel);
        let built_in = channel.built_in_index();
        if built_in.is_none() {
            self.declared_channels.insert(slot, *channel);
        }
        let mut order = OrderSlot::new(id, new.granted_at, new.pay_within_ms, built_in, *first);
        order.mark(new.cart.is_some(), !more.is_empty());
        if let Some(extras) = new.extras {
            let has_extras = extras.item_count() > 0;
            order.mark_extras(has_extras, extras.listing);
            if has_extras {
                self.extras.insert(slot, extras.clone());
            }
        }
        self.orders.insert(order);
        if !more.is_empty() {
            self.more_lines.insert(slot, more.into());
        }
        if let Some(cart) = new.cart {
            self.carts.insert(slot, cart.clone());
        }
        self.order_index.fill(new.vacancy, slot);
        for line in lines {
            self.count_line(*line, new.state, true);
        }
        self.set_order_state(slot, new.state);
        slot
    }

    /// Removes an order. This is the inverse of [`Shard::put_order`].
    pub(crate) fn take_order(&mut self, slot: u32) {
        self.digest = self.digest.wrapping_sub(self.erasure_term(slot));
        self.set_refund(slot, Refund::default());
        let state = self.orders.get(slot).state();
        self.leave_state(slot, state);
        self.count_usage(slot, state, false);
        let lines: smallvec::SmallVec<[Line; 1]> = self.lines(slot).collect();
        let order = *self.orders.get(slot);
        self.order_index
            .remove(self.hasher.hash(self.texts.get(order.id)), slot);
        for line in &lines {
            self.promotions.index_order(line.promotion, slot, false);
        }
        if !order.tombstone() {
            for line in lines {
                self.unchain(slot, line.promotion, UsageKind::Pin);
                self.unchain(slot, line.promotion, UsageKind::Ip);
                self.pins.release(&self.hasher, &mut self.texts, line.pin);
                self.ips.release(&self.hasher, &mut self.texts, line.ip);
            }
        }
        self.texts.remove(order.id);
        self.more_lines.remove(slot);
        self.carts.remove(slot);
        self.as_granted.remove(slot);
        if order.has_extras() {
            self.extras.remove(slot);
        }
        if order.built_in_channel().is_none() {
            self.declared_channels.remove(&slot);
        }
        self.unsettled.remove(&slot);
        self.orders.remove(slot);
    }

    // State transitions of orders.

    pub(crate) fn slot_in(&self, order_id: &OrderId, state: OrderState) -> Result<u32, ApplyError> {
        let slot = self
            .order_slot(order_id)
            .ok_or_else(|| ApplyError::NoOrder(order_id.clone()))?;
        if self.orders.get(slot).state() == state {
            Ok(slot)
        } else {
            Err(ApplyError::WrongState(order_id.clone()))
        }
    }

    /// Moves an order, its units and its usage to another state.
    pub(crate) fn move_order(&mut self, slot: u32, to: OrderState) -> Result<(), ApplyError> {
        let from = self.orders.get(slot).state();
        let lines: smallvec::SmallVec<[Line; 1]> = self.lines(slot).collect();
        // No units move when a waiting order is closed, because it never held any.
        let moves_units = from.holds_units() || to.holds_units();
        for line in lines.iter().filter(|_| moves_units) {
            self.move_units(
                line.promotion,
                line.quantity,
                Units::of(from),
                Units::of(to),
            )?;
        }
        if from.live() != to.live() {
            self.count_usage(slot, if to.live() { to } else { from }, to.live());
        }
        self.leave_state(slot, from);
        self.set_order_state(slot, to);
        Ok(())
    }

    /// Removes the order from the digest and from its deadline list or waiting list.
    pub(crate) fn leave_state(&mut self, slot: u32, state: OrderState) {
        self.note_change_for_revenue(slot);
        self.count_for_limits(slot, false);
        let order_id = self.texts.get(self.orders.get(slot).id);
        self.digest = self
            .digest
            .wrapping_sub(digest::order_term(order_id, state));
        if state.has_deadline() {
            self.deadlines.unlink(&mut self.orders, slot);
        } else if let OrderState::Waiting { ticket } = state {
            self.index_waiting(slot, ticket, false);
        }
        if has_expired(state) {
            self.count_unpaid(slot, false);
        }
    }

    /// Sets an order's state. The order must already be removed from its deadline list and from the
    /// digest.
    pub(crate) fn set_order_state(&mut self, slot: u32, state: OrderState) {
        self.orders.get_mut(slot).set_state(state);
        let order_id = self.texts.get(self.orders.get(slot).id);
        self.digest = self
            .digest
            .wrapping_add(digest::order_term(order_id, state));
        if state.has_deadline() {
            let due = self.orders.get(slot).pay_by();
            self.deadlines.link(&mut self.orders, slot, due);
        } else if let OrderState::Waiting { ticket } = state {
            self.index_waiting(slot, ticket, true);
        } else if let Some(closed_at) = state.closed_at() {
            self.closing_times.note(slot, closed_at);
        }
        if has_expired(state) {
            self.count_unpaid(slot, true);
        }
        self.count_for_limits(slot, true);
        self.index_open_order(slot);
        self.note_unsettled(slot);
        self.note_change_for_revenue(slot);
    }

    /// Adds a waiting sub-order to the lists, or removes it. The first line of the first sub-order
    /// is the requested item. All other lines belong to that item's pools.
    fn index_waiting(&mut self, slot: u32, ticket: Ticket, add: bool) {
        let order = *self.orders.get(slot);
        let other_shard_of = match self.cart(slot).map(|cart| &cart.role) {
            Some(CartRole::Other { first_promotion }) => Some(first_promotion.clone()),
            _ => None,
        };
        let is_first = other_shard_of.is_none();
        if is_first {
            self.mark_dirty(order.line.promotion);
            let entry = WaitingOrder {
                slot,
                order_id: self.texts.get(order.id),
                ticket,
                item: order.line,
                promotion: &self.promotions[order.line.promotion as usize],
            };
            self.waiting.index_entry(&entry, add);
        }
        if !is_first || order.has_more_lines() {
            let own = || self.promotion_at(order.line.promotion).id.clone();
            let member = other_shard_of.unwrap_or_else(own);
            let pools: Vec<_> = self.lines(slot).skip(usize::from(is_first)).collect();
            for pool in pools {
                self.waiting
                    .index_pool_line(pool.promotion, &member, slot, add);
            }
        }
    }

    /// Adds an expired order to its pin's count of unpaid orders, or removes it.
    fn count_unpaid(&mut self, slot: u32, add: bool) {
        if self.orders.get(slot).is_offer() {
            return;
        }
        let lines: smallvec::SmallVec<[Line; 1]> = self.lines(slot).collect();
        for line in lines.iter().filter(|line| line.quantity > 0) {
            self.pins.count_unpaid(line.pin, add);
        }
    }

    /// Adds an order in this state to the usage of its pin and IP address, or removes it.
    pub(crate) fn count_usage(&mut self, slot: u32, state: OrderState, add: bool) {
        let first = self.orders.get(slot).line;
        self.count_line(first, state, add);
        if self.orders.get(slot).has_more_lines() {
            for at in 0..self.more_lines[slot].len() {
                let line = self.more_lines[slot][at];
                self.count_line(line, state, add);
            }
        }
    }

    pub(crate) fn move_units(
        &mut self,
        number: u32,
        quantity: u32,
        from: Units,
        to: Units,
    ) -> Result<(), ApplyError> {
        let quantity = u64::from(quantity);
        self.change_promotion_at(number, |promotion| {
            let counters = &mut promotion.counters;
            // Units count as granted when they leave the stock, and as returned when an order
            // releases them. Reverting a grant lowers `granted`, and reverting a return lowers
            // `returned`.
            match (from, to) {
                (Units::Remaining, Units::Held) => counters.granted += quantity,
                (Units::Held, Units::Remaining) => {
                    counters.granted = counters.granted.wrapping_sub(quantity);
                }
                (_, Units::Returned) => counters.returned += quantity,
                (Units::Returned, _) => {
                    counters.returned = counters.returned.wrapping_sub(quantity);
                }
                _ => {}
            }
            for (units, add) in [(from, false), (to, true)] {
                let counter = match units {
                    Units::Remaining | Units::Returned => &mut counters.remaining,
                    Units::Held => &mut counters.held,
                    Units::Confirmed => &mut counters.confirmed,
                };
                let moved = if add {
                    counter.checked_add(quantity)
                } else {
                    counter.checked_sub(quantity)
                };
                let Some(moved) = moved else { return false };
                *counter = moved;
            }
            true
        })
    }
}

fn has_expired(state: OrderState) -> bool {
    matches!(state, OrderState::Returned { reason, .. } if reason == ReturnReason::Expired)
}
