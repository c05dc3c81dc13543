//! The members of each pool. The index is derived from the read view, and is never stored.
//!
//! Invariant: a promotion is listed under exactly the pools of its published terms.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Mutex, MutexGuard, PoisonError};

use qiang_engine::PromotionId;

type MembersByPool = BTreeMap<PromotionId, BTreeSet<PromotionId>>;

/// The index. One thread changes it, and any thread may read it.
#[derive(Debug, Default)]
pub(super) struct PoolIndex(Mutex<MembersByPool>);

impl PoolIndex {
    /// Records that the pools of `member` have changed. A promotion that does not exist has none.
    pub fn replace(&self, member: &PromotionId, old: &[PromotionId], new: &[PromotionId]) {
        // A payment publishes its promotion again, and must not wait for a reader.
        if old == new {
            return;
        }

        let mut by_pool = self.lock();
        for pool in old {
            if let Some(members) = by_pool.get_mut(pool)
                && members.remove(member)
                && members.is_empty()
            {
                by_pool.remove(pool);
            }
        }
        for pool in new {
            by_pool.entry(pool.clone()).or_default().insert(member.clone());
        }
    }

    /// The first `limit` members of any of these pools whose ids follow `after`, sorted by id.
    pub fn find(
        &self,
        pools: &BTreeSet<PromotionId>,
        after: Option<&PromotionId>,
        limit: usize,
    ) -> Vec<PromotionId> {
        let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);

        let by_pool = self.lock();
        let found: BTreeSet<&PromotionId> = pools
            .iter()
            .filter_map(|pool| by_pool.get(pool))
            .flat_map(|members| members.range::<PromotionId, _>(range).take(limit))
            .collect();
        found.into_iter().take(limit).cloned().collect()
    }

    /// Removes all members. They are freed without the lock.
    pub fn clear(&self) {
        let by_pool = std::mem::take(&mut *self.lock());
        drop(by_pool);
    }

    fn lock(&self) -> MutexGuard<'_, MembersByPool> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn id(count: u8) -> impl Strategy<Value = PromotionId> {
        (0..count).prop_map(|number| PromotionId::new(&number.to_string()).unwrap())
    }

    fn pools() -> impl Strategy<Value = BTreeSet<PromotionId>> {
        prop::collection::btree_set(id(4), 0..3)
    }

    proptest! {
        #[test]
        fn after_any_edits_the_index_equals_a_scan(
            edits in prop::collection::vec((id(8), pools()), 1..40),
            wanted in pools(),
            after in prop::option::of(id(8)),
            limit in 1..6_usize,
        ) {
            let index = PoolIndex::default();
            let mut stored: BTreeMap<PromotionId, Vec<PromotionId>> = BTreeMap::new();
            for (member, new) in edits {
                let new = Vec::from_iter(new);
                let old = stored.insert(member.clone(), new.clone()).unwrap_or_default();
                index.replace(&member, &old, &new);
            }

            let scan: Vec<PromotionId> = stored
                .iter()
                .filter(|(_, pools)| pools.iter().any(|pool| wanted.contains(pool)))
                .map(|(member, _)| member.clone())
                .filter(|member| Some(member) > after.as_ref())
                .take(limit)
                .collect();
            prop_assert_eq!(index.find(&wanted, after.as_ref(), limit), scan);

            let used: BTreeSet<&PromotionId> = stored.values().flatten().collect();
            prop_assert_eq!(index.lock().len(), used.len());

            index.clear();
            prop_assert!(index.find(&wanted, None, limit).is_empty());
        }
    }
}
