//! The model of waiting lists and draws. A list is the waiting orders of a promotion, sorted again
//! for every question.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use qiang_engine::command::{Basis, CallerLimits, Code};
use qiang_engine::order::{OrderExtras, OrderState, ReturnReason, SubOrder};
use qiang_engine::promotion::PromotionState;
use qiang_engine::shard::DecisionContext;
use qiang_engine::waiting_list::{Listing, Ticket};
use qiang_engine::{Command, OrderId, PromotionId, Rejection, UnixMs};
use sha2::{Digest, Sha256};

use super::limits::Demand;
use super::pools::Units;
use super::{Model, refuse, waits};

fn size(waiting: &SubOrder) -> u64 {
    waiting.items[0].quantity.into()
}

fn is_in_draw(waiting: &SubOrder) -> bool {
    waiting.extras().listing.is_some_and(|listing| listing.in_draw)
}

impl Model {
    /// Puts a new order on the list of its only item.
    pub(super) fn join(&mut self, mut order: SubOrder, now: UnixMs) -> Result<(), Rejection> {
        let id = &order.items[0].promotion_id;
        let terms = &self.sales[id].terms;
        let pin = |order: &SubOrder| order.buyer.as_ref().unwrap().pin.clone();
        let own = self.waiting_orders(id).into_iter().filter(|waiting| pin(waiting) == pin(&order));
        let own: Vec<OrderId> = own.map(|waiting| waiting.order_id.clone()).collect();
        let ignores = |id: &PromotionId| self.sales[id].terms.limits.ignores_waiting;
        if !own.is_empty() && self.promotions_of(&order).iter().any(ignores) {
            return Err(Rejection {
                basis: Basis::Holders(own),
                ..Rejection::new(Code::PinLimit, Some(id.clone()))
            });
        }

        if self.waiting_orders(id).len() >= terms.waiting_list.unwrap().max as usize {
            return refuse(Code::WaitingListFull, Some(id));
        }

        let listing = Listing {
            in_draw: terms.draw.is_some_and(|draw| !draw.drawn && now < draw.at),
            ..Listing::default()
        };
        let extras = OrderExtras { listing: Some(listing), ..OrderExtras::default() };
        // The model sorts its waiting orders without tickets.
        order.state = OrderState::Waiting { ticket: Ticket(0) };
        order.extras = extras.boxed();
        self.store(order);
        Ok(())
    }

    /// The orders of a list: the moved ones, those of its draw by rank, and the others by arrival.
    pub(super) fn waiting_orders(&self, id: &PromotionId) -> Vec<&SubOrder> {
        let is_listed = |order: &&SubOrder| waits(order) && order.items[0].promotion_id == *id;
        let mut waiting_orders: Vec<&SubOrder> = self.orders.values().filter(is_listed).collect();
        waiting_orders.sort_by_cached_key(|waiting| {
            let notes = &self.notes[&waiting.order_id];
            (Reverse(notes.moved), !is_in_draw(waiting), self.rank(waiting), notes.arrival)
        });
        waiting_orders
    }

    /// The rank of an order of a draw that has taken place.
    fn rank(&self, waiting: &SubOrder) -> Option<[u8; 32]> {
        let draw = self.sales[&waiting.items[0].promotion_id].terms.draw?;
        let seed = draw.revealed_seed().filter(|_| is_in_draw(waiting))?;
        Some(Sha256::digest([&seed, waiting.order_id.as_bytes()].concat()).into())
    }

    pub(super) fn position(&self, order: &SubOrder) -> Option<u32> {
        let id = &order.items[0].promotion_id;
        if !waits(order) || self.sales[id].terms.draw.is_some_and(|draw| !draw.drawn) {
            return None;
        }
        let mut waiting_orders = (1..).zip(self.waiting_orders(id));
        let found = waiting_orders.find(|(_, waiting)| waiting.order_id == order.order_id);
        found.map(|(position, _)| position)
    }

    /// Whether the promotion has a list, and it and all its pools may grant units now.
    fn can_serve(&self, id: &PromotionId, now: UnixMs) -> bool {
        self.may_grant(id, now) && self.may_claim_pools(id, now)
    }

    /// Like `can_serve`, but ignores the promotion's own start and end time.
    fn may_claim_pools(&self, id: &PromotionId, now: UnixMs) -> bool {
        let sale = &self.sales[id];
        sale.terms.waiting_list.is_some()
            && sale.terms.pending_draw().is_none()
            && sale.closed.is_none()
            && !sale.stopped
            && self.pools_of(id).iter().all(|pool| self.may_grant(pool, now))
    }

    fn may_grant(&self, id: &PromotionId, now: UnixMs) -> bool {
        self.sales.get(id).is_some_and(|sale| {
            let state = self.state(id, now);
            matches!(state, PromotionState::Active | PromotionState::SoldOut)
                && sale.terms.draw.is_none_or(|draw| draw.drawn)
        })
    }

    /// The first order that fits `free` units. For a strict list, the first that could ever fit.
    fn next_order(&self, list: &PromotionId, free: u64) -> Option<&SubOrder> {
        let totals =
            self.then_pools(std::slice::from_ref(list)).into_iter().map(|id| self.total_of(&id));
        let most = if self.is_strict(list) { totals.min()? } else { free };
        self.waiting_orders(list).into_iter().find(|waiting| size(waiting) <= most)
    }

    /// The pool units that a strict list withholds from grabs for its head. The engine indexes only
    /// the list's first eight decreasing sizes. If all eight exceed a pool's total quantity, the
    /// eighth stands for the smaller head.
    fn kept_for(&self, list: &PromotionId, head: &SubOrder) -> u64 {
        let sizes: Vec<u64> = self.waiting_orders(list).into_iter().map(size).collect();
        let first_below = |limit: &u64| sizes.iter().copied().find(|size| size < limit);
        let mut decreasing = successors(first_below(&(self.total_of(list) + 1)), first_below);
        size(head).max(decreasing.nth(7).unwrap_or(0))
    }

    fn total_of(&self, id: &PromotionId) -> u64 {
        let sale = &self.sales[id];
        sale.original.saturating_add_signed(sale.added)
    }

    /// Checks that these units remain, besides those that waiting orders are going to get at the
    /// end of the batch.
    pub(super) fn check_stock(
        &self,
        id: &PromotionId,
        units: u64,
        now: UnixMs,
    ) -> Result<(), Rejection> {
        let mut remaining = self.remaining(id);
        let is_in_stock = remaining >= units;

        // By set of pools: the units that could be served, and those that strict lists keep.
        let mut by_pools = BTreeMap::<_, (u64, u64)>::new();
        for list in self.sales.keys().filter(|_| is_in_stock) {
            if list == id && self.can_serve(list, now)
                || self.pools_of(list).contains(id) && self.may_claim_pools(list, now)
            {
                let Some(next) = self.next_order(list, self.available(list)) else {
                    continue;
                };

                let pools = self.pools_of(list).iter().cloned();
                let (served, kept) = by_pools.entry(pools.collect::<BTreeSet<_>>()).or_default();
                let wanted = self.waiting_orders(list).into_iter().map(size).sum();
                *served += self.available(list).min(wanted);
                if self.is_strict(list) && list != id {
                    *kept += self.kept_for(list, next).min(self.remaining(list));
                }
            }
        }

        for (pools, (served, kept)) in by_pools {
            let stocks = pools.iter().map(|pool| self.remaining(pool));
            remaining = remaining.saturating_sub(stocks.fold(served, u64::min).max(kept));
        }

        if remaining < units {
            return refuse(Code::SoldOut { remaining }, Some(id));
        }
        Ok(())
    }

    /// Whether a command would reopen a promotion or restore a list while orders that this should
    /// have returned are still waiting.
    pub fn interrupts_dismissal(&self, command: &Command, context: &DecisionContext) -> bool {
        let Command::ChangePromotion { promotion_id: id, .. } = command else {
            return false;
        };
        let mut changed = self.clone();
        if changed.execute(command, context).is_err() {
            return false;
        }
        let (before, after) = (&self.sales[id], &changed.sales[id]);
        let reopens = before.closed.is_some() && after.closed.is_none();
        let restores = before.terms.waiting_list.is_none() && after.terms.waiting_list.is_some();
        let is_affected = |list: &&PromotionId| {
            *list == id && (reopens || restores) || reopens && self.pools_of(list).contains(id)
        };
        let mut lists = self.sales.keys().filter(is_affected);
        lists.any(|list| !self.waiting_orders(list).is_empty())
    }

    /// The end of a batch: performs the draws that are due, returns the orders of closed lists,
    /// and serves the others.
    pub fn end_batch(&mut self, now: UnixMs) {
        for sale in self.sales.values_mut().filter(|sale| sale.closed.is_none()) {
            let draw = sale.terms.draw.as_mut();
            if let Some(draw) = draw.filter(|draw| !draw.drawn && draw.at <= now) {
                draw.drawn = true;
                sale.version += 1;
            }
        }
        let is_dismissed =
            |order: &SubOrder| waits(order) && self.is_over(&order.items[0].promotion_id);
        for order_id in self.order_ids(is_dismissed) {
            let reason = ReturnReason::NotServed;
            self.set(&order_id, OrderState::Returned { at: now, reason });
        }
        self.serve(now);
    }

    /// Grants the oldest order that fits, until none does. Returns the served orders.
    pub fn serve(&mut self, now: UnixMs) -> Vec<OrderId> {
        let (mut served, mut kept, mut blocked) = (Vec::new(), Units::new(), BTreeSet::new());
        loop {
            let free = |list: &PromotionId| {
                let sources = self.then_pools(std::slice::from_ref(list)).into_iter();
                let free = sources.map(|id| self.remaining(&id) - kept.get(&id).unwrap_or(&0));
                free.min().unwrap()
            };
            let next = |list| self.next_order(list, free(list));
            let lists = self.sales.keys();
            let lists = lists.filter(|list| self.can_serve(list, now) && !blocked.contains(*list));
            let oldest = lists.filter_map(next).min_by_key(|waiting| self.age(waiting));
            let Some(waiting) = oldest.cloned() else {
                return served;
            };

            let list = waiting.items[0].promotion_id.clone();
            let free = free(&list);
            if free < size(&waiting) {
                let wanted = size(&waiting).min(self.remaining(&list));
                for id in self.promotions_of(&waiting) {
                    let remaining = self.remaining(&id);
                    let kept = kept.entry(id).or_default();
                    *kept = remaining.min(*kept + wanted);
                }
                blocked.insert(list);
            } else if self.is_over_limit(&waiting, now) {
                let reason = ReturnReason::NotServed;
                self.set(&waiting.order_id, OrderState::Returned { at: now, reason });
            } else {
                served.push(waiting.order_id.clone());
                self.grant(waiting, now);
            }
        }
    }

    /// Whether serving the lists now would return an order because it is over a limit.
    pub fn would_return_a_waiting_order(&self, now: UnixMs) -> bool {
        let mut after = self.clone();
        let served = after.serve(now).len();
        after.order_ids(waits).len() + served < self.order_ids(waits).len()
    }

    pub fn is_strict(&self, id: &PromotionId) -> bool {
        let list = self.sales[id].terms.waiting_list;
        list.is_some_and(|list| list.strict)
    }

    /// Whether a list can never be served.
    pub fn is_over(&self, list: &PromotionId) -> bool {
        let is_closed = |id| self.sales.get(id).is_none_or(|sale| sale.closed.is_some());
        is_closed(list)
            || self.pools_of(list).iter().any(is_closed)
            || self.sales[list].terms.waiting_list.is_none()
    }

    /// Whether an order exceeds a limit that has not counted it.
    fn is_over_limit(&self, waiting: &SubOrder, now: UnixMs) -> bool {
        self.promotions_of(waiting).iter().any(|id| {
            let keys = self.notes[&waiting.order_id].keys.iter();
            let keys = keys.filter(|(of, _)| of == id).map(|(_, key)| key.clone());
            let demand = Demand {
                promotion_id: id,
                order_id: &waiting.order_id,
                buyer: waiting.buyer.as_ref().unwrap(),
                keys: &keys.collect::<Vec<_>>(),
                total: size(waiting),
                added: size(waiting),
                caller_limits: CallerLimits::default(),
            };
            !self.counts(waiting, id) && self.check_usage(&demand, now).is_err()
        })
    }

    /// Between lists, an order of a draw is as old as the draw. Simultaneous draws are mixed.
    fn age(&self, waiting: &SubOrder) -> impl Ord + use<> {
        let notes = &self.notes[&waiting.order_id];
        let joined = match self.sales[&waiting.items[0].promotion_id].terms.draw {
            Some(draw) if is_in_draw(waiting) => (draw.at, 0, self.rank(waiting)),
            _ => (waiting.granted_at, notes.arrival, None),
        };
        (Reverse(notes.moved), joined)
    }

    /// The promotions that share stock with this one, including itself.
    pub fn competitors(&self, id: &PromotionId) -> Vec<&PromotionId> {
        let sources = |id: &PromotionId| self.then_pools(std::slice::from_ref(id));
        let competes =
            |other: &&PromotionId| sources(other).iter().any(|s| sources(id).contains(s));
        self.sales.keys().filter(competes).collect()
    }

    /// Moves an order ahead of all that compete with it. Returns whether any was ahead of it.
    pub(super) fn move_to_front(&mut self, waiting: &SubOrder) -> Result<bool, Rejection> {
        let id = &waiting.items[0].promotion_id;
        let is_drawn = |id: &&PromotionId| self.sales[*id].terms.pending_draw().is_none();
        if !is_drawn(&id) {
            return refuse(Code::DrawPending, Some(id));
        }
        let lists = self.competitors(id).into_iter().filter(is_drawn);
        let mut others = lists.flat_map(|list| self.waiting_orders(list));
        let is_behind = others.any(|other| self.age(other) < self.age(waiting));
        drop(others);
        if is_behind {
            self.arrivals += 1;
            self.notes.get_mut(&waiting.order_id).unwrap().moved = self.arrivals;
        }
        Ok(is_behind)
    }
}
