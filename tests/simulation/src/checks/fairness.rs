//! The invariants of pools and waiting lists. They are checked on the change events of every log
//! entry, with counters and lists that this module keeps by itself:
//!
//! - No pool is oversold, and no promotion.
//! - No unit is idle while an entry fits, unless it is kept for a strict list.
//! - No entry is overtaken by a later one of the same or larger size, or on a strict list by any.
//! - An offer has the list's payment timeout.
//!
//! The leader may spread a large release over several log entries. The simulated lists are far
//! shorter than one such step, so every log entry must serve all entries that fit.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use qiang_engine::change::{ChangeEvent, OrderEvent, OrderEventKind};
use qiang_engine::promotion::Terms;
use qiang_engine::record::CallOff;
use qiang_engine::{OrderId, PromotionId, Shard, UnixMs};

use crate::workloads::fair_sales::is_fair_sale;

/// The promotions of the workloads `fair_sales` and `draws`, as far as the change feed has
/// described them.
#[derive(Default)]
pub struct FairnessChecker {
    promotions: BTreeMap<PromotionId, FollowedPromotion>,
    /// The waiting entries of all lists, in the order of their arrival.
    entries: Vec<WaitingEntry>,
    moves: u64,
}

struct FollowedPromotion {
    terms: Arc<Terms>,
    remaining: i64,
    is_stopped: bool,
    is_closed: bool,
}

#[derive(Debug)]
struct WaitingEntry {
    order_id: OrderId,
    list: PromotionId,
    size: i64,
    is_in_draw: bool,
    /// The number of its last move to the front, or 0.
    moved: u64,
}

/// What one log entry has granted so far.
#[derive(Default)]
struct Grants {
    /// The lists that it served.
    served: Vec<PromotionId>,
    /// Each entry that would have fitted when an order got its units without waiting, and that
    /// order.
    overtaken: Vec<(OrderId, OrderId)>,
    /// Each list that had an older entry for the units of a served one, and the description.
    passed_over: Vec<(PromotionId, String)>,
}

impl FairnessChecker {
    /// Applies and checks the events of one log entry.
    pub fn check_entry(&mut self, events: &[ChangeEvent]) -> Result<(), String> {
        let mut grants = Grants::default();
        for event in events {
            match event {
                ChangeEvent::Order(order) => self.apply_order(order, &mut grants)?,
                _ => self.apply_promotion(event),
            }
        }

        // Lists are served last. But the event that stopped or closed a list may come after those
        // of other shards, so only the final state shows which lists could be served.
        let mut passed_over = grants.passed_over.iter();
        if let Some((_, why)) = passed_over.find(|(list, _)| self.is_selling(list)) {
            return Err(why.clone());
        }

        if let Some(event) = events.first() {
            self.check_nothing_is_due(event.at())?;
        }

        for (order_id, later) in &grants.overtaken {
            // A later release in the log entry may have let an older entry of another list fit.
            let is_explained = |entry: &WaitingEntry| {
                !self.is_selling(&entry.list) || grants.served.iter().any(|id| *id != entry.list)
            };
            let mut entries = self.entries.iter();
            let entry = entries.find(|entry| entry.order_id == *order_id);
            if let Some(entry) = entry.filter(|entry| !is_explained(entry)) {
                return Err(format!("{entry:?} was overtaken by order {later}"));
            }
        }
        Ok(())
    }

    fn apply_promotion(&mut self, event: &ChangeEvent) {
        match event {
            ChangeEvent::PromotionCreated(promotion) if is_fair_sale(&promotion.id) => {
                let followed = FollowedPromotion {
                    terms: promotion.terms.clone(),
                    remaining: promotion.counters.original.cast_signed(),
                    is_stopped: false,
                    is_closed: false,
                };
                self.promotions.insert(promotion.id.clone(), followed);
            }
            ChangeEvent::PromotionChanged(changed) => {
                if let Some(promotion) = self.promotions.get_mut(&changed.promotion_id) {
                    promotion.remaining += changed.add_quantity;
                    promotion.is_stopped = changed.stopped_after;
                    if let Some(terms) = &changed.terms_after {
                        promotion.terms = terms.clone();
                    }
                }
            }
            ChangeEvent::PromotionClosed { promotion_id, .. }
            | ChangeEvent::PromotionCalledOff(CallOff { promotion_id, .. }) => {
                if let Some(promotion) = self.promotions.get_mut(promotion_id) {
                    promotion.is_closed = true;
                }
            }
            _ => {}
        }
    }

    fn apply_order(&mut self, event: &OrderEvent, grants: &mut Grants) -> Result<(), String> {
        let mut entries = self.entries.iter();
        let waited = entries.position(|entry| entry.order_id == event.order_id);
        let is_grant = matches!(event.kind, OrderEventKind::Granted { .. });

        if let OrderEventKind::WaitingChanged { is_moved } = event.kind {
            if let Some(entry) = waited.map(|position| &mut self.entries[position]) {
                entry.size = event.items[0].quantity.unwrap_or_default().into();
                if is_moved {
                    self.moves += 1;
                    entry.moved = self.moves;
                    // The entries that fitted at an earlier grant may now have to wait for it.
                    grants.overtaken.clear();
                }
            }
            return Ok(());
        }

        if let Some(position) = waited {
            if let OrderEventKind::Granted { pay_by, .. } = event.kind {
                let terms = &self.promotions[&self.entries[position].list].terms;
                let offer_ms = terms.waiting_list.and_then(|list| list.payment_timeout_ms);
                if pay_by != event.at.plus_ms(offer_ms.unwrap_or(terms.payment_timeout_ms)) {
                    return Err(format!("order {} has the wrong deadline", event.order_id));
                }
                self.check_is_next(position, grants)?;
                grants.served.push(self.entries[position].list.clone());
            }
            self.entries.remove(position);
        }

        // The pools come from the terms, not from the event.
        let mut taken: BTreeMap<PromotionId, i64> = BTreeMap::new();
        for item in &event.items {
            let id = &item.promotion_id;
            let Some(promotion) = self.promotions.get(id) else {
                continue;
            };

            let size = i64::from(item.quantity.unwrap_or_default());
            let units = match event.kind {
                OrderEventKind::Waiting { .. } => {
                    let draw = promotion.terms.draw;
                    self.entries.push(WaitingEntry {
                        order_id: event.order_id.clone(),
                        list: id.clone(),
                        size,
                        is_in_draw: draw.is_some_and(|draw| !draw.drawn && event.at < draw.at),
                        moved: 0,
                    });
                    continue;
                }
                OrderEventKind::Granted { .. } => size,
                _ => i64::from(item.taken) - i64::from(item.released),
            };

            if is_grant && waited.is_none() {
                let entries = self.entries.iter().filter(|entry| entry.list == *id);
                let overtaken = entries
                    .filter(|entry| self.is_strict(id) || entry.size <= units && self.fits(entry));
                let overtaken = overtaken.map(|entry| entry.order_id.clone());
                let by_this = overtaken.map(|order_id| (order_id, event.order_id.clone()));
                grants.overtaken.extend(by_this);
            }

            for source in promotion.terms.pools.iter().chain([id]) {
                *taken.entry(source.clone()).or_default() += units;
            }
        }

        for (id, units) in taken {
            if let Some(promotion) = self.promotions.get_mut(&id) {
                promotion.remaining -= units;
                if promotion.remaining < 0 {
                    return Err(format!("{id} is oversold by order {}", event.order_id));
                }
            }
        }
        Ok(())
    }

    /// Checks that the entry at `position` may be served. Notes the older entries of the same or a
    /// smaller size that could have had its units.
    fn check_is_next(&self, position: usize, grants: &mut Grants) -> Result<(), String> {
        let served = &self.entries[position];
        if self.sources(&served.list).is_some() && !self.is_selling(&served.list) {
            return Err(format!("{served:?} was served while it was not on sale"));
        }

        let terms = |entry: &WaitingEntry| &self.promotions[&entry.list].terms;
        // Moved entries come first, and then those of a draw, by rank.
        let place = |entry: &WaitingEntry, arrival: usize| {
            let draw = terms(entry).draw.filter(|_| entry.is_in_draw);
            let rank = draw.and_then(|draw| draw.revealed_rank(&entry.order_id));
            (Reverse(entry.moved), !entry.is_in_draw, rank, arrival)
        };

        for (arrival, other) in self.entries.iter().enumerate() {
            let mut pools = terms(other).pools.iter();
            let shares_pool = pools.any(|pool| terms(served).pools.contains(pool));
            // Between lists, the age of a draw depends on clocks, which jump here.
            let competes =
                other.list == served.list || shares_pool && !other.is_in_draw && !served.is_in_draw;

            let is_older = place(other, arrival) < place(served, position);
            let is_kept_for = other.list == served.list && self.is_strict(&other.list);
            if competes
                && is_older
                && (is_kept_for || other.size <= served.size && self.fits(other))
            {
                let why = format!("{other:?} was overtaken by {served:?}");
                grants.passed_over.push((other.list.clone(), why));
            }
        }
        Ok(())
    }

    /// At the end of a log entry, no draw is due and no waiting entry can be served or dismissed.
    fn check_nothing_is_due(&self, now: UnixMs) -> Result<(), String> {
        for (id, promotion) in &self.promotions {
            let is_due = promotion.terms.pending_draw().is_some_and(|draw| draw.at <= now);
            if is_due && !promotion.is_closed {
                return Err(format!("the draw of {id} is overdue at {}", now.0));
            }
        }
        for entry in &self.entries {
            if self.fits(entry) && !self.may_be_kept_from(entry) {
                return Err(format!("units are idle although {entry:?} fits"));
            }
            if self.promotions[&entry.list].is_closed {
                return Err(format!("{entry:?} still waits in a closed promotion"));
            }
        }
        Ok(())
    }

    /// A promotion and its pools. `None` if a pool was created in a gap of the feed.
    fn sources(&self, id: &PromotionId) -> Option<Vec<&FollowedPromotion>> {
        let ids = self.promotions[id].terms.pools.iter().chain([id]);
        ids.map(|id| self.promotions.get(id)).collect()
    }

    fn is_selling(&self, id: &PromotionId) -> bool {
        let is_selling = |promotion: &&FollowedPromotion| {
            !promotion.is_stopped
                && !promotion.is_closed
                && promotion.terms.pending_draw().is_none()
        };
        self.sources(id).is_some_and(|all| all.iter().all(is_selling))
    }

    fn is_strict(&self, id: &PromotionId) -> bool {
        let list = self.promotions[id].terms.waiting_list;
        list.is_some_and(|list| list.strict)
    }

    /// Whether an entry of a strict list of the same pools does not fit, and may be ahead of this.
    fn may_be_kept_from(&self, entry: &WaitingEntry) -> bool {
        let pools = |entry: &WaitingEntry| &self.promotions[&entry.list].terms.pools;
        let mut others = self.entries.iter().filter(|other| pools(other) == pools(entry));
        others.any(|other| self.is_strict(&other.list) && !self.fits(other))
    }

    fn fits(&self, entry: &WaitingEntry) -> bool {
        let mut sources = self.sources(&entry.list).into_iter().flatten();
        self.is_selling(&entry.list) && sources.all(|source| source.remaining >= entry.size)
    }
}

/// Checks that the open members of each pool together hold no more units than the pool offers.
/// Unlike the checks above, this needs no complete change feed.
pub fn check_pools(shards: &[Shard]) -> Result<(), String> {
    let open = || {
        let promotions = shards.iter().flat_map(Shard::promotions);
        promotions.filter(|promotion| promotion.closed.is_none() && is_fair_sale(&promotion.id))
    };
    for pool in open() {
        let members = open().filter(|member| member.terms.pools.contains(&pool.id));
        let sold = members.map(|member| member.counters.held + member.counters.confirmed);
        let (sold, counters) = (sold.sum::<u64>(), pool.counters);
        if sold > counters.held + counters.confirmed {
            let id = &pool.id;
            return Err(format!("the members of {id} have {sold} units, but it has {counters:?}"));
        }
    }
    Ok(())
}
