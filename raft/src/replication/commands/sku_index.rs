//! The promotions of each SKU. The index is derived from the read view, and is never stored.
//!
//! Invariants:
//! - A promotion is listed under exactly the SKUs of its published terms.
//! - While a promotion is replaced, a reader of a SKU that it keeps finds it exactly once.

// An index in the shards would need sixteen commands for each SKU, on the leader. It would also be
// copied for every snapshot. A search that must be linearizable asks the leader for its index,
// under its lease.

use std::collections::BTreeSet;
use std::sync::Arc;

use dashmap::DashMap;
use fxhash::FxBuildHasher;
use qiang_engine::promotion::Terms;
use qiang_engine::{PromotionId, UnixMs};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// The number of hash tables. Each grows by itself, so a rehash moves only about a thousandth of
/// the SKUs.
const STRIPES: usize = 1_024;

/// Which promotions of a SKU to find.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SkuSelection {
    /// Of those that have not ended at `now`: the last `limit` that have started, and the first
    /// `limit` that start later, but by `starts_by`. A sold-out sale may never end, so the oldest
    /// ones must not crowd out the others.
    Current { now: UnixMs, starts_by: UnixMs, limit: usize },
    /// Those in any state whose id follows `after`. They are sorted by id.
    All { after: Option<PromotionId>, limit: usize },
}

/// A promotion as the index needs it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Indexed<'a> {
    pub terms: &'a Terms,
    pub is_closed: bool,
}

impl Indexed<'_> {
    /// Whether both have the same listing under the same SKUs. A payment publishes its promotion
    /// again with the same terms, so that case needs no comparison.
    fn is_listed_like(self, other: Indexed<'_>) -> bool {
        let has_same_terms = std::ptr::eq(self.terms, other.terms)
            || self.terms.starts_at == other.terms.starts_at
                && self.terms.ends_at == other.terms.ends_at
                && self.terms.sku_ids == other.terms.sku_ids;
        has_same_terms && self.is_closed == other.is_closed
    }
}

/// One promotion in the index. All its SKUs share it.
#[derive(Debug)]
struct Listing {
    id: PromotionId,
    starts_at: Option<UnixMs>,
    ends_at: Option<UnixMs>,
    is_closed: bool,
}

impl Listing {
    fn start_order(&self) -> (Option<UnixMs>, &PromotionId) {
        (self.starts_at, &self.id)
    }
}

/// The promotions of one SKU. Most SKUs have one or two, so sorted lists are smaller than trees.
#[derive(Debug, Default)]
struct Listings {
    /// All of them, sorted by id.
    all: SmallVec<Arc<Listing>, 2>,
    /// Those that are not closed, sorted by start time and id.
    open: SmallVec<Arc<Listing>, 2>,
}

impl Listings {
    /// Adds a listing, in place of any other with its id.
    fn insert(&mut self, new: &Arc<Listing>) {
        self.remove(&new.id);

        let at = self.all.partition_point(|other| other.id < new.id);
        self.all.insert(at, new.clone());
        if !new.is_closed {
            self.open.insert(self.open_position(new), new.clone());
        }
    }

    fn remove(&mut self, id: &PromotionId) {
        if let Ok(at) = self.all.binary_search_by(|other| other.id.cmp(id)) {
            let old = self.all.remove(at);
            if !old.is_closed {
                self.open.remove(self.open_position(&old));
            }
        }
    }

    fn open_position(&self, listing: &Listing) -> usize {
        let precedes = |other: &Arc<Listing>| other.start_order() < listing.start_order();
        self.open.partition_point(precedes)
    }

    fn select(&self, selection: &SkuSelection, mut visit: impl FnMut(&PromotionId)) {
        match selection {
            SkuSelection::Current { now, starts_by, limit } => {
                let split = self.open.partition_point(|listing| listing.starts_at <= Some(*now));
                let (started, later) = self.open.split_at(split);

                // The record that closes a promotion is written shortly after its end time.
                let is_current =
                    |listing: &&Arc<Listing>| listing.ends_at.is_none_or(|end| *now < end);
                let running = started.iter().rev().filter(is_current).take(*limit);
                let upcoming = later
                    .iter()
                    .take_while(|listing| listing.starts_at <= Some(*starts_by))
                    .filter(is_current)
                    .take(*limit);
                running.chain(upcoming).for_each(|listing| visit(&listing.id));
            }

            SkuSelection::All { after, limit } => {
                let is_skipped = |listing: &Arc<Listing>| Some(&listing.id) <= after.as_ref();
                let start = self.all.partition_point(is_skipped);
                self.all[start..].iter().take(*limit).for_each(|listing| visit(&listing.id));
            }
        }
    }
}

/// The index. One thread changes it, and any thread may read it.
#[derive(Debug)]
pub(super) struct SkuIndex(DashMap<Box<str>, Listings, FxBuildHasher>);

impl Default for SkuIndex {
    fn default() -> Self {
        let tables = DashMap::with_hasher_and_shard_amount(FxBuildHasher, STRIPES);
        SkuIndex(tables)
    }
}

impl SkuIndex {
    /// Records that the promotion `id` was added, changed or removed.
    pub fn replace(&self, id: &PromotionId, old: Option<Indexed<'_>>, new: Option<Indexed<'_>>) {
        if let (Some(old), Some(new)) = (old, new)
            && old.is_listed_like(new)
        {
            return;
        }

        if let Some(new) = new.filter(|new| !new.terms.sku_ids.is_empty()) {
            let listing = Arc::new(Listing {
                id: id.clone(),
                starts_at: new.terms.starts_at,
                ends_at: new.terms.ends_at,
                is_closed: new.is_closed,
            });
            for sku_id in &new.terms.sku_ids {
                let mut listings = self.0.entry(sku_id.as_str().into()).or_default();
                listings.insert(&listing);
            }
        }

        let Some(old) = old else {
            return;
        };
        let kept_skus: BTreeSet<&String> = new.iter().flat_map(|new| &new.terms.sku_ids).collect();
        for sku_id in old.terms.sku_ids.iter().filter(|sku_id| !kept_skus.contains(sku_id)) {
            self.0.remove_if_mut(sku_id.as_str(), |_, listings| {
                listings.remove(id);
                listings.all.is_empty()
            });
        }
    }

    /// Calls `visit` for each selected promotion of a SKU, while it holds a lock on the index.
    #[inline]
    pub fn find(&self, sku_id: &str, selection: &SkuSelection, visit: impl FnMut(&PromotionId)) {
        if let Some(listings) = self.0.get(sku_id) {
            listings.select(selection, visit);
        }
    }

    pub fn clear(&self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// A promotion's terms, and whether it is closed.
    type Stored = (Terms, bool);

    fn indexed((terms, is_closed): &Stored) -> Indexed<'_> {
        let is_closed = *is_closed;
        Indexed { terms, is_closed }
    }

    fn stored() -> impl Strategy<Value = Stored> {
        let time = || prop::option::of((0..6_u64).prop_map(UnixMs));
        let sku_ids = prop::collection::vec((0..3_u8).prop_map(|sku| sku.to_string()), 0..4);
        let terms = (sku_ids, time(), time()).prop_map(|(sku_ids, starts_at, ends_at)| Terms {
            sku_ids,
            starts_at,
            ends_at,
            ..Terms::default()
        });
        (terms, any::<bool>())
    }

    fn find(index: &SkuIndex, sku_id: &str, selection: &SkuSelection) -> Vec<PromotionId> {
        let mut found = Vec::new();
        index.find(sku_id, selection, |id| found.push(id.clone()));
        found
    }

    proptest! {
        #[test]
        fn after_any_edits_the_index_equals_a_scan(
            edits in prop::collection::vec((0..6_u8, prop::option::weighted(0.8, stored())), 1..40),
            limit in 1..4_usize,
        ) {
            let index = SkuIndex::default();
            let mut promotions: BTreeMap<PromotionId, Stored> = BTreeMap::new();
            for (number, new) in edits {
                let id = PromotionId::new(&number.to_string()).unwrap();
                let old = promotions.remove(&id);
                index.replace(&id, old.as_ref().map(indexed), new.as_ref().map(indexed));
                promotions.extend(new.map(|new| (id, new)));
            }
            let now = UnixMs(2);
            let starts_by = UnixMs(4);
            let after = PromotionId::new("0").ok();
            for sku_id in ["0", "1", "2"].map(str::to_owned) {
                let scan = promotions.iter().filter(|(_, it)| it.0.sku_ids.contains(&sku_id));
                prop_assert_eq!(index.0.contains_key(sku_id.as_str()), scan.clone().count() > 0);

                let ids = scan.clone().map(|(id, _)| id.clone());
                let all: Vec<_> = ids.filter(|id| id.as_str() != "0").take(limit).collect();
                let selection = SkuSelection::All { after: after.clone(), limit };
                prop_assert_eq!(find(&index, &sku_id, &selection), all);

                let mut current: Vec<_> = scan.collect();
                current.retain(|(_, (terms, is_closed))| {
                    let has_ended = terms.ends_at.is_some_and(|end| end <= now);
                    let is_later = terms.starts_at.is_some_and(|start| start > starts_by);
                    !(*is_closed || has_ended || is_later)
                });
                current.sort_by_key(|(_, (terms, _))| terms.starts_at);
                let (started, later): (Vec<_>, Vec<_>) =
                    current.into_iter().partition(|(_, (terms, _))| terms.starts_at <= Some(now));
                let current = started.iter().rev().take(limit).chain(later.iter().take(limit));
                let current: Vec<_> = current.map(|it| it.0.clone()).collect();
                let selection = SkuSelection::Current { now, starts_by, limit };
                prop_assert_eq!(find(&index, &sku_id, &selection), current);
            }
        }
    }
}
