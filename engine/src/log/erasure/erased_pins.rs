//! The list of erased accounts. It stores a hash of each account, never the account itself.
//!
//! Invariant: a clone is an immutable view. Cloning only increments a reference count. Changing the
//! original afterwards copies only one path of the tree.

use std::fmt;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::ids::Pin;
use crate::routing::murmur_hash_64a;

/// The memory of an entry and its tree node, which are two allocations of 48 bytes.
const ENTRY_BYTES: usize = 96;

/// The SHA-256 hash of [`PinHash::PREFIX`] followed by an account id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PinHash([u8; 32]);

impl PinHash {
    /// Makes the hash differ from the plain hashes of email addresses that other systems keep.
    pub const PREFIX: &str = "qiang-erased:";

    pub fn of(pin: &str) -> Self {
        let hash = Sha256::new().chain_update(Self::PREFIX).chain_update(pin);
        PinHash(hash.finalize().into())
    }

    /// This list entry's contribution to the shard's digest.
    pub(crate) fn digest_term(self, through: u64) -> u64 {
        murmur_hash_64a(&self.0, through)
    }
}

impl fmt::Display for PinHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// For each erased account, the log index up to which it is redacted.
#[derive(Debug, Clone, Default)]
pub struct ErasedPins {
    entries: RedBlackTreeMapSync<PinHash, u64>,
    /// An upper bound on all stored indexes. Readers of later log entries can skip hashing the pin.
    through_max: u64,
}

impl ErasedPins {
    /// The log index up to which the account is redacted, if it was erased.
    pub fn through(&self, hash: PinHash) -> Option<u64> {
        self.entries.get(&hash).copied()
    }

    /// Whether the account must be redacted in the log entry at `index`.
    pub(crate) fn covers(&self, index: u64, pin: &Pin) -> bool {
        index <= self.through_max && self.through(PinHash::of(pin.as_str())) >= Some(index)
    }

    /// Sets an account's index, or removes the account. Returns its previous index.
    pub fn set(&mut self, hash: PinHash, through: Option<u64>) -> Option<u64> {
        let before = self.through(hash);
        self.through_max = self.through_max.max(through.unwrap_or_default());
        if let Some(through) = through {
            self.entries.insert_mut(hash, through);
        } else {
            self.entries.remove_mut(&hash);
        }
        before
    }

    /// All entries, sorted by hash.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (PinHash, u64)> {
        self.entries.iter().map(|(hash, through)| (*hash, *through))
    }

    /// The approximate memory of the list.
    pub(crate) fn bytes(&self) -> usize {
        self.entries.size() * ENTRY_BYTES
    }

    /// Whether `other` is a clone of this list, and neither has changed since.
    pub fn is_clone_of(&self, other: &ErasedPins) -> bool {
        self.entries.ptr_eq(&other.entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clone_keeps_its_entries_when_the_original_changes() {
        let [alice, bob] = ["alice", "bob"].map(PinHash::of);
        let mut list = ErasedPins::default();
        assert_eq!(list.set(alice, Some(3)), None);
        for (hash, through) in [(alice, Some(5)), (bob, Some(7)), (alice, None), (bob, None)] {
            let (view, before) = (list.clone(), list.through(hash));
            assert!(view.is_clone_of(&list));
            assert_eq!(list.set(hash, through), before);
            assert!(!view.is_clone_of(&list));
            assert_eq!((view.through(hash), list.through(hash)), (before, through));
            assert_eq!(list.bytes(), list.iter().count() * ENTRY_BYTES);
        }
    }
}
