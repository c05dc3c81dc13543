//! The entries of one waiting list, in a B-tree. Each node stores its entry count and its smallest
//! quantity. So it takes logarithmic time to find an entry's position, or the first entry that
//! wants at most a given number of units.
//!
//! Nodes are removed when they become empty, and never merged. Entries mostly leave from the front.
//!
//! Invariant: a node's `from` is at most its first key, and greater than all keys in earlier nodes.
//! This does not hold for the first child of a node, because that child also receives lower keys.

use super::numbers::OrderSlot;

/// The most entries of a leaf, and the most children of any other node.
const FANOUT: usize = 32;

/// The sort key of an entry. The order's slot makes it unique.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EntryKey {
    pub(crate) rank: [u64; 2],
    pub(crate) slot: OrderSlot,
}

#[derive(Debug, Clone, Copy)]
struct ListEntry {
    key: EntryKey,
    units: u32,
}

/// A sorted set of entries, or a subtree of one.
#[derive(Debug, Clone)]
pub(crate) struct EntryTree {
    from: EntryKey,
    len: u32,
    /// The smallest quantity of any entry in this subtree.
    units_min: u32,
    children: Children,
}

#[derive(Debug, Clone)]
enum Children {
    Entries(Vec<ListEntry>),
    Trees(Vec<EntryTree>),
}

impl Default for EntryTree {
    fn default() -> Self {
        Self::of(Children::Entries(Vec::new()))
    }
}

impl EntryTree {
    fn of(children: Children) -> Self {
        let from = match &children {
            Children::Entries(entries) => entries.first().map(|entry| entry.key),
            Children::Trees(trees) => trees.first().map(|tree| tree.from),
        };
        let mut tree = EntryTree {
            from: from.unwrap_or_default(),
            len: 0,
            units_min: u32::MAX,
            children,
        };
        tree.recount();
        tree
    }

    pub(crate) fn len(&self) -> u32 {
        self.len
    }

    /// Adds an entry whose key is new.
    pub(crate) fn insert(&mut self, key: EntryKey, units: u32) {
        if let Some(right) = self.insert_and_split(ListEntry { key, units }) {
            *self = Self::of(Children::Trees(vec![std::mem::take(self), right]));
        }
    }

    /// Returns the upper half of this node if it had to be split.
    fn insert_and_split(&mut self, entry: ListEntry) -> Option<Self> {
        self.len += 1;
        self.units_min = self.units_min.min(entry.units);
        let upper = match &mut self.children {
            Children::Entries(entries) => {
                entries.insert(count_while(entries, |other| other.key < entry.key), entry);
                Children::Entries(split_if_full(entries)?)
            }
            Children::Trees(trees) => {
                let child = child_for(trees, entry.key);
                let right = trees[child].insert_and_split(entry)?;
                trees.insert(child + 1, right);
                Children::Trees(split_if_full(trees)?)
            }
        };
        self.recount();
        Some(Self::of(upper))
    }

    /// Removes the entry with this key, if there is one.
    pub(crate) fn remove(&mut self, key: EntryKey) {
        match &mut self.children {
            Children::Entries(entries) => entries.retain(|entry| entry.key != key),
            Children::Trees(trees) => {
                let child = child_for(trees, key);
                trees[child].remove(key);
                if trees[child].len == 0 {
                    trees.remove(child);
                }
                if trees.is_empty() {
                    self.children = Children::Entries(Vec::new());
                }
            }
        }
        self.recount();
    }

    /// The position of the entry with this key, from 1.
    pub(crate) fn position(&self, key: EntryKey) -> u32 {
        // Count from the end, which is cheapest for a new entry because it is usually last.
        self.len - self.count_after(key)
    }

    fn count_after(&self, key: EntryKey) -> u32 {
        match &self.children {
            Children::Entries(entries) => {
                (entries.len() - count_while(entries, |entry| entry.key <= key)) as u32
            }
            Children::Trees(trees) => {
                let child = child_for(trees, key);
                let later: u32 = trees[child + 1..].iter().map(|tree| tree.len).sum();
                later + trees[child].count_after(key)
            }
        }
    }

    /// Whether an entry has at most this many units.
    pub(crate) fn has_fit(&self, units_max: u32) -> bool {
        self.len > 0 && self.units_min <= units_max
    }

    /// The smallest quantity of any entry.
    pub(crate) fn units_min(&self) -> u32 {
        self.units_min
    }

    /// The first entry that has at most this many units.
    pub(crate) fn first_fit(&self, units_max: u32) -> Option<EntryKey> {
        self.next_fit(None, units_max).map(|(key, _)| key)
    }

    /// The first entry behind `after` that has at most `units_max` units, and its units.
    pub(crate) fn next_fit(
        &self,
        after: Option<EntryKey>,
        units_max: u32,
    ) -> Option<(EntryKey, u32)> {
        match &self.children {
            Children::Entries(entries) => {
                let mut entries = entries.iter().map(|entry| (entry.key, entry.units));
                entries.find(|(key, units)| *units <= units_max && Some(*key) > after)
            }
            Children::Trees(trees) => {
                let later = &trees[after.map_or(0, |after| child_for(trees, after))..];
                let mut fitting = later.iter().filter(|tree| tree.has_fit(units_max));
                fitting.find_map(|tree| tree.next_fit(after, units_max))
            }
        }
    }

    /// All entries, in order.
    pub(crate) fn keys(&self) -> impl Iterator<Item = EntryKey> {
        std::iter::successors(self.find(|_| true), |last| self.find(|key| key > *last))
    }

    /// The first entry that satisfies `is_reached`. All later entries must satisfy it too.
    pub(crate) fn find(&self, is_reached: impl Fn(EntryKey) -> bool + Copy) -> Option<EntryKey> {
        match &self.children {
            Children::Entries(entries) => {
                let mut keys = entries.iter().map(|entry| entry.key);
                keys.find(|key| is_reached(*key))
            }
            Children::Trees(trees) => {
                let child = count_while(&trees[1..], |tree| !is_reached(tree.from));
                trees[child..].iter().find_map(|tree| tree.find(is_reached))
            }
        }
    }

    pub(crate) fn last(&self) -> Option<EntryKey> {
        match &self.children {
            Children::Entries(entries) => entries.last().map(|entry| entry.key),
            Children::Trees(trees) => trees.last()?.last(),
        }
    }

    fn recount(&mut self) {
        let add = |(len, min): (u32, u32), (more, units): (u32, u32)| (len + more, min.min(units));
        (self.len, self.units_min) = match &self.children {
            Children::Entries(entries) => {
                let entries = entries.iter().map(|entry| (1, entry.units));
                entries.fold((0, u32::MAX), add)
            }
            Children::Trees(trees) => {
                let trees = trees.iter().map(|tree| (tree.len, tree.units_min));
                trees.fold((0, u32::MAX), add)
            }
        };
    }
}

/// The child that holds this key, or would hold it.
fn child_for(trees: &[EntryTree], key: EntryKey) -> usize {
    count_while(&trees[1..], |tree| tree.from <= key)
}

/// A binary search that tries the end first, where new entries usually belong.
fn count_while<T>(sorted: &[T], is_before: impl Fn(&T) -> bool) -> usize {
    if sorted.last().is_none_or(&is_before) {
        sorted.len()
    } else {
        sorted.partition_point(is_before)
    }
}

/// Splits off the upper half of a full node.
fn split_if_full<T>(children: &mut Vec<T>) -> Option<Vec<T>> {
    (children.len() >= FANOUT).then(|| {
        let mut upper = Vec::with_capacity(FANOUT);
        upper.extend(children.drain(FANOUT / 2..));
        upper
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::routing::murmur_hash_64a;

    fn depth(tree: &EntryTree) -> usize {
        match &tree.children {
            Children::Entries(_) => 1,
            Children::Trees(trees) => 1 + trees.iter().map(depth).max().unwrap(),
        }
    }

    #[test]
    fn the_tree_agrees_with_a_sorted_map_while_it_grows_and_empties() {
        let (mut tree, mut model) = (EntryTree::default(), BTreeMap::new());
        for step in 0..12_000_u64 {
            let random = |salt| murmur_hash_64a(&step.to_le_bytes(), salt);
            // The first half mostly inserts, and the second half mostly removes.
            let inserts = (random(0) % 8 == 0) == (step >= 5_000);
            let key = EntryKey {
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
