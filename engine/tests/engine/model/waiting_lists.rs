//! The model of waiting lists and draws. A list is the waiting orders of a promotion, sorted again
//! for every question.

use qiang_engine::command::Code;
use qiang_engine::order::{OrderExtras, OrderState, ReturnReason, SubOrder};
use qiang_engine::promotion::PromotionState;
use qiang_engine::shard::DecisionContext;
use qiang_engine::waiting_list::{Listing, Ticket};
use qiang_engine::{Command, OrderId, PromotionId, Rejection, UnixMs};
use sha2::{Digest, Sha256};

use super::{Model, refuse, waits};

fn size(entry: &SubOrder) -> u64 {
    entry.items[0].quantity.into()
}

fn is_in_draw(entry: &SubOrder) -> bool {
    entry
        .extras()
        .listing
        .is_some_and(|listing| listing.in_draw)
}

impl Model {
    /// Puts a new order on the list of its only item.
    pub(super) fn join(&mut self, mut order: SubOrder, now: UnixMs) -> Result<(), Rejection> {
        let id = &order.items[0].promotion_id;
        let terms = &self.sales[id].terms;
        if self.entries(id).len() >= terms.waiting_list.unwrap().max as usize {
            return refuse(Code::WaitingListFull, Some(id));
        }
        let listing = Listing {
            in_draw: terms.draw.is_some_and(|draw| !draw.drawn && now < draw.at),
            served: false,
        };
        let extras = OrderExtras {
            listing: Some(listing),
            ..OrderExtras::default()
        };
        // The model orders its entries without tickets.
        order.state = OrderState::Waiting { ticket: Ticket(0) };
        order.extras = extras.boxed();
        self.store(order);
        Ok(())
    }

    /// The entries of a list: those of its draw by rank, and then the others by arrival.
    pub(super) fn entries(&self, id: &PromotionId) -> Vec<&SubOrder> {
        let is_entry = |order: &&SubOrder| waits(order) && order.items[0].promotion_id == *id;
        let mut entries: Vec<&SubOrder> = self.orders.values().filter(is_entry).collect();
        entries.sort_by_cached_key(|entry| {
            let arrival = self.notes[&entry.order_id].arrival;
            (!is_in_draw(entry), self.rank(entry), arrival)
        });
        entries
    }

    /// The rank of an entry of a draw that has taken place.
    fn rank(&self, entry: &SubOrder) -> Option<[u8; 32]> {
        let draw = self.sales[&entry.items[0].promotion_id].terms.draw?;
        let seed = draw.revealed_seed().filter(|_| is_in_draw(entry))?;
        Some(Sha256::digest([&seed, entry.order_id.as_bytes()].concat()).into())
    }

    pub(super) fn position(&self, order: &SubOrder) -> Option<u32> {
        let id = &order.items[0].promotion_id;
        if !waits(order) || self.sales[id].terms.draw.is_some_and(|draw| !draw.drawn) {
            return None;
        }
        let mut entries = (1..).zip(self.entries(id));
        let found = entries.find(|(_, entry)| entry.order_id == order.order_id);
        found.map(|(position, _)| position)
    }

    /// Whether the promotion has a list, and it and all its pools may grant units now.
    fn can_serve(&self, id: &PromotionId, now: UnixMs) -> bool {
        let may_grant = |id: &PromotionId| {
            self.sales.get(id).is_some_and(|sale| {
                let state = self.state(id, now);
                matches!(state, PromotionState::Active | PromotionState::SoldOut)
                    && sale.terms.draw.is_none_or(|draw| draw.drawn)
            })
        };
        self.sales[id].terms.waiting_list.is_some()
            && may_grant(id)
            && self.pools_of(id).iter().all(may_grant)
    }

    /// Checks that these units remain, besides those that waiting entries are going to get at the
    /// end of the batch.
    pub(super) fn check_stock(
        &self,
        id: &PromotionId,
        units: u64,
        now: UnixMs,
    ) -> Result<(), Rejection> {
        let mut remaining = self.remaining(id);
        let is_in_stock = remaining >= units;
        for list in self.sales.keys().filter(|_| is_in_stock) {
            if (list == id || self.pools_of(list).contains(id)) && self.can_serve(list, now) {
                let (entries, available) = (self.entries(list), self.available(list));
                if entries.iter().any(|entry| size(entry) <= available) {
                    let wanted = entries.into_iter().map(size).sum();
                    remaining = remaining.saturating_sub(available.min(wanted));
                }
            }
        }
        if remaining < units {
            return refuse(Code::SoldOut { remaining }, Some(id));
        }
        Ok(())
    }

    /// Whether a command would reopen a promotion or restore a list while entries that this should
    /// have returned are still waiting.
    pub fn interrupts_dismissal(&self, command: &Command, context: &DecisionContext) -> bool {
        let Command::ChangePromotion {
            promotion_id: id, ..
        } = command
        else {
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
        lists.any(|list| !self.entries(list).is_empty())
    }

    /// The end of a batch: performs the draws that are due, returns the entries of closed lists,
    /// and serves the others.
    pub fn end_batch(&mut self, now: UnixMs) {
        for sale in self.sales.values_mut().filter(|sale| sale.closed.is_none()) {
            let draw = sale.terms.draw.as_mut();
            if let Some(draw) = draw.filter(|draw| !draw.drawn && draw.at <= now) {
                draw.drawn = true;
                sale.version += 1;
            }
        }
        let is_dismissed = |order: &SubOrder| {
            let sale = &self.sales[&order.items[0].promotion_id];
            let is_closed = |id| self.sales.get(id).is_none_or(|pool| pool.closed.is_some());
            waits(order)
                && (sale.closed.is_some()
                    || sale.terms.pools.iter().any(is_closed)
                    || sale.terms.waiting_list.is_none())
        };
        for order_id in self.order_ids(is_dismissed) {
            let reason = ReturnReason::NotServed;
            self.set(&order_id, OrderState::Returned { at: now, reason });
        }
        self.serve(now);
    }

    /// Grants the oldest entry that fits, until none does. Returns the served orders.
    pub fn serve(&mut self, now: UnixMs) -> Vec<OrderId> {
        let mut served = Vec::new();
        while let Some(mut entry) = self.oldest_that_fits(now).cloned() {
            served.push(entry.order_id.clone());
            entry
                .extras
                .as_mut()
                .unwrap()
                .listing
                .as_mut()
                .unwrap()
                .served = true;
            self.grant(entry, now);
        }
        served
    }

    /// Between lists, an entry of a draw is as old as the draw. Simultaneous draws are mixed.
    fn oldest_that_fits(&self, now: UnixMs) -> Option<&SubOrder> {
        let first_that_fits = |id| {
            let mut entries = self.entries(id).into_iter();
            entries.find(|entry| size(entry) <= self.available(id) && self.can_serve(id, now))
        };
        let age = |entry: &&SubOrder| match self.sales[&entry.items[0].promotion_id].terms.draw {
            Some(draw) if is_in_draw(entry) => (draw.at, 0, self.rank(entry)),
            _ => (entry.granted_at, self.notes[&entry.order_id].arrival, None),
        };
        let candidates = self.sales.keys().filter_map(first_that_fits);
        candidates.min_by_key(age)
    }
}
