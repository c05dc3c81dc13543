//! Prefetches the memory that commands or records will read. A shard with a million orders does not
//! fit in the CPU cache, so each table lookup of a grab is a cache miss. The prefetcher collects
//! the locations for several grabs and then loads them back to back, so that the misses overlap.
//!
//! This is only an optimisation and does not affect any response.

// Also prefetching a settle's order, pin, address and checkout, and the boxed parts of commands,
// gained nothing.

use std::hint::black_box;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use smallvec::SmallVec;

use crate::ids::{OrderId, Pin, PromotionId};
use crate::log::record::FlowRecord;
use crate::model::command::{Command, Grab};
use crate::model::order::{Item, SubOrder};
use crate::model::promotion::{Promotion, Terms};
use crate::shard::key_filter::{Key, KeyFilter};
use crate::shard::state::index::Search;
use crate::shard::state::numbers::PromotionNumber;
use crate::shard::{Attempts, Shard, ip_bytes};

/// Commands or records whose memory is fetched together.
pub const PREFETCH_MAX: usize = 16;

/// Keys of a grab of one item: an order id, a pin and an ip.
const GRAB_KEYS: usize = 3;

/// Memory locations that will be read soon.
#[derive(Debug, Default)]
pub struct Prefetcher<'a> {
    searches: SmallVec<Search<'a>, { GRAB_KEYS * PREFETCH_MAX }>,
    /// Each promotion by its shard and number.
    promotions: SmallVec<(&'a Shard, PromotionNumber), PREFETCH_MAX>,
    /// During a rebuild, each key is in two filters.
    filters: SmallVec<&'a AtomicU64, { 2 * GRAB_KEYS * PREFETCH_MAX }>,
}

impl<'a> Prefetcher<'a> {
    /// Adds the memory that a command will read on `shard`.
    pub(crate) fn command(&mut self, shard: &'a Shard, command: &Command) {
        if let Command::Grab(grab) = command {
            let promotions = grab.items.iter().map(|item| &item.promotion_id);
            self.grab(shard, &grab.order_id, &grab.pin, grab.ip, promotions);
        } else if let Some(order_id) = command.order_id() {
            self.order(shard, order_id);
        }
    }

    /// Adds the memory that one item of a grab will read on its shard.
    pub(crate) fn item(&mut self, shard: &'a Shard, grab: &Grab, item: &Item) {
        let promotion = std::iter::once(&item.promotion_id);
        self.grab(shard, &grab.order_id, &grab.pin, grab.ip, promotion);
    }

    /// Adds the memory that `shard` will read to apply `record`.
    pub fn record(&mut self, shard: &'a Shard, record: &FlowRecord) {
        if let Some(granted) = record.new_sub_order() {
            let promotions = granted.items.iter().map(|item| &item.promotion_id);
            return self.grab(shard, &granted.order_id, &granted.pin, granted.ip, promotions);
        }

        match record {
            FlowRecord::Confirmed { order_id, .. } | FlowRecord::Returned { order_id, .. } => {
                self.order(shard, order_id);
            }
            FlowRecord::OrderChanged(changed) => self.order(shard, &changed.order_id),
            _ => {}
        }
    }

    /// Adds the memory that `shard` will read to insert a saved order.
    pub(crate) fn saved_order(&mut self, shard: &'a Shard, order: &SubOrder) {
        let Some(buyer) = &order.buyer else {
            return self.order(shard, &order.order_id);
        };
        let promotions = order.items.iter().map(|item| &item.promotion_id);
        self.grab(shard, &order.order_id, &buyer.pin, buyer.ip, promotions);
    }

    /// Loads all collected locations. Index partitions and promotions are loaded first, because
    /// they hold the pointers to the index entries and to the terms.
    pub fn fetch(&self) {
        let searches = || self.searches.iter().copied();
        let filters = self.filters.iter().map(|word| word.load(Ordering::Relaxed));
        load_all(searches().map(Search::prefetch_partition).chain(filters));

        let promotions =
            || self.promotions.iter().map(|(shard, number)| &shard.promotions[*number]);
        let attempts =
            self.promotions.iter().map(|(shard, number)| shard.promotions.attempts(*number));
        load_all(attempts.map(Attempts::prefetch));
        load_all(promotions().map(load_promotion));
        load_all(searches().map(Search::prefetch_entries));
        load_all(promotions().map(|promotion| load_terms(&promotion.terms)));
        load_all(self.promotions.iter().copied().map(load_order_index));
    }

    /// Adds the lookup of an order id on `shard`.
    pub(crate) fn order(&mut self, shard: &'a Shard, order_id: &OrderId) {
        self.searches.push(shard.orders.search(order_id));
    }

    fn grab<'p>(
        &mut self,
        shard: &'a Shard,
        order_id: &OrderId,
        pin: &Pin,
        ip: IpAddr,
        promotions: impl Iterator<Item = &'p PromotionId>,
    ) {
        self.order(shard, order_id);
        let (ip, bytes) = ip_bytes(ip);
        let ip = &ip[..bytes];

        // Comparing the promotion ids would cost a cache miss. A wrong match is harmless.
        for id in promotions {
            let Some(number) = shard.promotions.likely_number_of(id) else {
                continue;
            };

            let pin = pin.as_bytes();
            let [of_pin, of_ip] = shard.buyers.searches(number, pin, ip);
            self.searches.push(of_pin);
            self.searches.push(of_ip);
            self.promotion(shard, number);

            for buyers in shard.buyers.filters().iter() {
                self.filter_key(buyers, buyers.pin(id, pin));
                self.filter_key(buyers, buyers.ip(id, ip));
            }
        }

        for (_, orders) in shard.orders.filters().iter() {
            self.filter_key(orders, orders.order(order_id));
        }
    }

    /// Adds a promotion, unless it is already there. In a sale, many grabs name the same one.
    fn promotion(&mut self, shard: &'a Shard, number: PromotionNumber) {
        let is_same = |listed: &(&Shard, PromotionNumber)| {
            listed.1 == number && std::ptr::eq(listed.0, shard)
        };
        if !self.promotions.iter().any(is_same) {
            self.promotions.push((shard, number));
        }
    }

    fn filter_key(&mut self, filter: &'a KeyFilter, key: Key) {
        if let Some(word) = filter.word_for(key) {
            self.filters.push(word);
        }
    }
}

/// Loads the memory that each filter will read to insert its keys. All words are located first, so
/// that the loads follow each other closely and more of their cache misses overlap.
pub(crate) fn prefetch_keys(filters: [(&KeyFilter, &[Key]); 2]) {
    let mut words = Vec::with_capacity(filters.iter().map(|(_, keys)| keys.len()).sum());
    for (filter, keys) in filters {
        words.extend(keys.iter().filter_map(|key| filter.word_for(*key)));
    }
    load_all(words.iter().map(|word| word.load(Ordering::Relaxed)));
}

/// Reads the fields that a grab reads. They span several cache lines.
fn load_promotion(promotion: &Promotion) -> u64 {
    promotion.id.as_bytes().len() as u64 ^ promotion.counters.remaining ^ promotion.version
}

/// Searches the index of a promotion's orders for the position of the next order.
fn load_order_index((shard, number): (&Shard, PromotionNumber)) -> u64 {
    u64::from(shard.promotions.has_order(number, shard.orders.next_slot()))
}

/// Reads the terms that a grab reads. They span several cache lines.
fn load_terms(terms: &Terms) -> u64 {
    let is_set = terms.starts_at.is_some()
        ^ terms.ends_at.is_some()
        ^ terms.rate.is_some()
        ^ terms.caller_rate.is_some()
        ^ terms.price.is_some()
        ^ terms.pools.is_empty()
        ^ terms.limits.per_pin.is_some()
        ^ terms.limits.per_key.is_empty();
    terms.payment_timeout_ms ^ u64::from(is_set)
}

/// Forces the CPU to load all these words.
fn load_all(words: impl Iterator<Item = u64>) {
    black_box(words.fold(0, |all, word| all ^ word));
}
