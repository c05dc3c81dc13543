//! The list of erased accounts. It stores a hash of each account, never the account itself.
//!
//! Invariant: a clone is an immutable view. Cloning only increments a reference count. Changing the
//! original afterwards copies only about 1/256 of the entries.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::ids::Pin;
use crate::routing::murmur_hash_64a;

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
    /// The entries, grouped by the first byte of their hash.
    groups: Arc<BTreeMap<u8, Arc<BTreeMap<PinHash, u64>>>>,
    /// An upper bound on all stored indexes. Readers of later log entries can skip hashing the pin.
    through_max: u64,
}

impl ErasedPins {
    /// The log index up to which the account is redacted, if it was erased.
    pub fn through(&self, hash: PinHash) -> Option<u64> {
        self.groups.get(&hash.0[0])?.get(&hash).copied()
    }

    /// Whether the account must be redacted in the log entry at `index`.
    pub(super) fn covers(&self, index: u64, pin: &Pin) -> bool {
        index <= self.through_max && self.through(PinHash::of(pin.as_str())) >= Some(index)
    }

    /// Sets an account's index, or removes the account. Returns its previous index.
    pub fn set(&mut self, hash: PinHash, through: Option<u64>) -> Option<u64> {
        let group = Arc::make_mut(&mut self.groups).entry(hash.0[0]);
        let group = Arc::make_mut(group.or_default());
        self.through_max = self.through_max.max(through.unwrap_or_default());
        match through {
            Some(through) => group.insert(hash, through),
            None => group.remove(&hash),
        }
    }

    /// All entries, sorted by hash.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (PinHash, u64)> {
        let entries = self.groups.values().flat_map(|group| group.iter());
        entries.map(|(hash, through)| (*hash, *through))
    }

    /// Whether `other` is a clone of this list, and neither has changed since.
    pub fn is_clone_of(&self, other: &ErasedPins) -> bool {
        Arc::ptr_eq(&self.groups, &other.groups)
    }
}
