//! The orders of one waiting list, in a B-tree. Each node stores its order count and its smallest
//! quantity. So it takes logarithmic time to find an order's position, or the first order that
//! wants at most a given number of units.
//!
//! Nodes are removed when they become empty, and never merged. Orders mostly leave from the front.
//!
//! Invariant: a node's `from` is at most its first key, and greater than all keys in earlier nodes.
//! This does not hold for the first child of a node, because that child also receives lower keys.

use super::numbers::OrderSlot;

/// The most orders of a leaf, and the most children of any other node.
const FANOUT: usize = 32;

/// The sort key of an order. The order's slot makes it unique.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RankKey {
    pub(crate) rank: [u64; 2],
    pub(crate) slot: OrderSlot,
}

#[derive(Debug, Clone, Copy)]
struct RankedOrder {
    key: RankKey,
    units: u32,
}

/// A sorted set of orders, or a subtree of one.
#[derive(Debug, Clone)]
pub(crate) struct RankTree {
    from: RankKey,
    len: u32,
    /// The smallest quantity of any order in this subtree.
    units_min: u32,
    children: Children,
}

#[derive(Debug, Clone)]
enum Children {
    Orders(Vec<RankedOrder>),
    Trees(Vec<RankTree>),
}

impl Default for RankTree {
    fn default() -> Self {
        Self::of(Children::Orders(Vec::new()))
    }
}

impl RankTree {
    fn of(children: Children) -> Self {
        let from = match &children {
            Children::Orders(orders) => orders.first().map(|order| order.key),
            Children::Trees(trees) => trees.first().map(|tree| tree.from),
        };

        let mut tree =
            RankTree { from: from.unwrap_or_default(), len: 0, units_min: u32::MAX, children };
        tree.recount();
        tree
    }

    pub(crate) fn len(&self) -> u32 {
        self.len
    }

    /// Adds an order whose key is new.
    pub(crate) fn insert(&mut self, key: RankKey, units: u32) {
        if let Some(right) = self.insert_and_split(RankedOrder { key, units }) {
            *self = Self::of(Children::Trees(vec![std::mem::take(self), right]));
        }
    }

    /// Returns the upper half of this node if it had to be split.
    fn insert_and_split(&mut self, order: RankedOrder) -> Option<Self> {
        self.len += 1;
        self.units_min = self.units_min.min(order.units);

        let upper = match &mut self.children {
            Children::Orders(orders) => {
                orders.insert(count_while(orders, |other| other.key < order.key), order);
                Children::Orders(split_if_full(orders)?)
            }
            Children::Trees(trees) => {
                let child = child_for(trees, order.key);
                let right = trees[child].insert_and_split(order)?;
                trees.insert(child + 1, right);
                Children::Trees(split_if_full(trees)?)
            }
        };

        self.recount();
        Some(Self::of(upper))
    }

    /// Removes the order with this key, if there is one.
    pub(crate) fn remove(&mut self, key: RankKey) {
        match &mut self.children {
            Children::Orders(orders) => orders.retain(|order| order.key != key),
            Children::Trees(trees) => {
                let child = child_for(trees, key);
                trees[child].remove(key);

                if trees[child].len == 0 {
                    trees.remove(child);
                }
                if trees.is_empty() {
                    self.children = Children::Orders(Vec::new());
                }
            }
        }

        self.recount();
    }

    /// The position of the order with this key, from 1.
    pub(crate) fn position(&self, key: RankKey) -> u32 {
        // Count from the end, which is cheapest for a new order because it is usually last.
        self.len - self.count_after(key)
    }

    fn count_after(&self, key: RankKey) -> u32 {
        match &self.children {
            Children::Orders(orders) => {
                (orders.len() - count_while(orders, |order| order.key <= key)) as u32
            }
            Children::Trees(trees) => {
                let child = child_for(trees, key);
                let later: u32 = trees[child + 1..].iter().map(|tree| tree.len).sum();
                later + trees[child].count_after(key)
            }
        }
    }

    /// Whether an order has at most this many units.
    pub(crate) fn has_fit(&self, units_max: u32) -> bool {
        self.len > 0 && self.units_min <= units_max
    }

    /// The smallest quantity of any order.
    pub(crate) fn units_min(&self) -> u32 {
        self.units_min
    }

    /// The first order that has at most this many units.
    pub(crate) fn first_fit(&self, units_max: u32) -> Option<RankKey> {
        self.next_fit(None, units_max).map(|(key, _)| key)
    }

    /// The first order behind `after` that has at most `units_max` units, and its units.
    pub(crate) fn next_fit(
        &self,
        after: Option<RankKey>,
        units_max: u32,
    ) -> Option<(RankKey, u32)> {
        match &self.children {
            Children::Orders(orders) => orders
                .iter()
                .map(|order| (order.key, order.units))
                .find(|(key, units)| *units <= units_max && Some(*key) > after),
            Children::Trees(trees) => {
                let later = &trees[after.map_or(0, |after| child_for(trees, after))..];
                later
                    .iter()
                    .filter(|tree| tree.has_fit(units_max))
                    .find_map(|tree| tree.next_fit(after, units_max))
            }
        }
    }

    /// All orders, sorted.
    pub(crate) fn keys(&self) -> impl Iterator<Item = RankKey> {
        std::iter::successors(self.find(|_| true), |last| self.find(|key| key > *last))
    }

    /// The first order that satisfies `is_reached`. All later orders must satisfy it too.
    pub(crate) fn find(&self, is_reached: impl Fn(RankKey) -> bool + Copy) -> Option<RankKey> {
        match &self.children {
            Children::Orders(orders) => {
                orders.iter().map(|order| order.key).find(|key| is_reached(*key))
            }
            Children::Trees(trees) => {
                let child = count_while(&trees[1..], |tree| !is_reached(tree.from));
                trees[child..].iter().find_map(|tree| tree.find(is_reached))
            }
        }
    }

    pub(crate) fn last(&self) -> Option<RankKey> {
        match &self.children {
            Children::Orders(orders) => orders.last().map(|order| order.key),
            Children::Trees(trees) => trees.last()?.last(),
        }
    }

    fn recount(&mut self) {
        let add = |(len, min): (u32, u32), (more, units): (u32, u32)| (len + more, min.min(units));
        (self.len, self.units_min) = match &self.children {
            Children::Orders(orders) => {
                orders.iter().map(|order| (1, order.units)).fold((0, u32::MAX), add)
            }
            Children::Trees(trees) => {
                trees.iter().map(|tree| (tree.len, tree.units_min)).fold((0, u32::MAX), add)
            }
        };
    }
}

/// The child that holds this key, or would hold it.
fn child_for(trees: &[RankTree], key: RankKey) -> usize {
    count_while(&trees[1..], |tree| tree.from <= key)
}

/// A binary search that tries the end first, where new orders usually belong.
fn count_while<T>(sorted: &[T], is_before: impl Fn(&T) -> bool) -> usize {
    if sorted.last().is_none_or(&is_before) {
        sorted.len()
    } else {
        sorted.partition_point(is_before)
    }
}

/// Splits off the upper half of a full node.
fn split_if_full<T>(children: &mut Vec<T>) -> Option<Vec<T>> {
    if children.len() < FANOUT {
        return None;
    }

    let mut upper = Vec::with_capacity(FANOUT);
    upper.extend(children.drain(FANOUT / 2..));
    Some(upper)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::routing::murmur_hash_64a;

    fn depth(tree: &RankTree) -> usize {
        match &tree.children {
            Children::Orders(_) => 1,
            Children::Trees(trees) => 1 + trees.iter().map(depth).max().unwrap(),
        }
    }

    #[test]
    fn the_tree_agrees_with_a_sorted_map_while_it_grows_and_empties() {
        let (mut tree, mut model) = (RankTree::default(), BTreeMap::new());
        for step in 0..12_000_u64 {
            let random = |salt| murmur_hash_64a(&step.to_le_bytes(), salt);
            // The first half mostly inserts, and the second half mostly removes.
            let inserts = (random(0) % 8 == 0) == (step >= 5_000);
            let key = RankKey {
                rank: [if step % 3 == 0 { u64::MAX } else { random(1) }, step],
                slot: OrderSlot::MIN,
            };
            if inserts {
                let units = 1 + (random(2) % 500) as u32;
                tree.insert(key, units);
                model.insert(key, units);
            } else if let Some((&key, _)) = model.range(key..).chain(&model).next() {
                assert_eq!(tree.position(key) as usize, model.range(..=key).count());
                tree.remove(key);
                model.remove(&key);
            }
            let units_max = (random(3) % 12) as u32;
            let fit = model.iter().find(|(_, units)| **units <= units_max);
            assert_eq!(tree.first_fit(units_max), fit.map(|(key, _)| *key));
            assert_eq!(tree.has_fit(units_max), fit.is_some());
            let mut later = model.range(key..).map(|(key, units)| (*key, *units));
            let next = later.find(|(other, units)| *other > key && *units <= units_max);
            assert_eq!(tree.next_fit(Some(key), units_max), next);
            let from_key = model.range(key..).next().map(|(key, _)| *key);
            assert_eq!(tree.find(|other| other >= key), from_key);
            assert_eq!(tree.last(), model.keys().next_back().copied());
            assert_eq!(tree.len() as usize, model.len());
            if step == 5_000 {
                assert_eq!(depth(&tree), 3);
            }
        }
        assert!(model.len() < 10);
    }
}
