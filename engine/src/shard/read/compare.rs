//! Compares two shards by content. The memory layout, attempts and the hash seed are ignored.

use crate::model::order::{SubOrder, listed_prices};
use crate::shard::Shard;

impl PartialEq for Shard {
    fn eq(&self, other: &Self) -> bool {
        self.equals_with(other, |order, other| order == other)
    }
}

impl Shard {
    /// Whether this shard equals `replayed`. This shard was loaded from a snapshot, and `replayed`
    /// was built by replaying the flows.
    ///
    /// Snapshots of data format 5 stored no prices, and later snapshots may still lack some. A
    /// replay derives all prices from the promotions. So prices missing from the snapshot are
    /// ignored.
    pub fn matches_replay(&self, replayed: &Shard) -> bool {
        self.equals_with(replayed, |saved, mut replayed| {
            let price_pairs = saved.prices.iter().zip(&replayed.prices);
            replayed.prices =
                listed_prices(price_pairs.map(|(saved, replayed)| saved.and(*replayed)));
            saved == replayed
        })
    }

    fn equals_with(&self, other: &Shard, is_same: impl Fn(SubOrder, SubOrder) -> bool) -> bool {
        let orders = |shard: &Shard| {
            let mut orders: Vec<SubOrder> = shard.orders().collect();
            orders.sort_unstable_by(|a, b| a.order_id.cmp(&b.order_id));
            orders.into_iter()
        };

        self.digest() == other.digest()
            && self.has_same_promotions(other)
            && self.plans == other.plans
            && self.erased_pins.iter().eq(other.erased_pins.iter())
            && sorted(self.pin_units()) == sorted(other.pin_units())
            && sorted(self.ip_units()) == sorted(other.ip_units())
            && self.order_count() == other.order_count()
            && orders(self).zip(orders(other)).all(|(a, b)| is_same(a, b))
    }
}

fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    items.sort_unstable();
    items
}
