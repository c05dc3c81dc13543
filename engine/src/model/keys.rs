//! Limit keys: values such as a payment card or a device, which identify a buyer across accounts.
//!
//! Invariant: raw key values appear only in commands. Records and orders hold salted hashes.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::ids::{Pin, PromotionId};
use crate::model::promotion::Promotion;

/// A key that a request carries.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestKey {
    /// The kind of key, such as `card`. It must pass [`check_name`](crate::ids::check_name).
    pub name: String,
    /// The value. It must pass [`check_id`](crate::ids::check_id).
    pub value: String,
}

impl fmt::Debug for RequestKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestKey").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The first 128 bits of the salted SHA-256 of a key.
pub type KeyHash = [u8; 16];

/// A hashed key. The order's units of this promotion count towards the key's limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderKey {
    pub promotion_id: PromotionId,
    pub name: String,
    pub hash: KeyHash,
    /// The owner whose exchange added the key, unless that is the order's original buyer. An
    /// erasure of this account finds the order even after another transfer. It is encoded with the
    /// order's extras.
    #[serde(skip)]
    pub added_by: Option<Box<Pin>>,
}

impl OrderKey {
    /// Whether this is the order's key of that name for that promotion.
    pub(crate) fn is_of(&self, promotion_id: &PromotionId, name: &str) -> bool {
        self.promotion_id == *promotion_id && self.name == name
    }
}

impl RequestKey {
    /// The key as an order stores it.
    pub fn hashed_for(&self, promotion: &Promotion) -> OrderKey {
        OrderKey {
            promotion_id: promotion.id.clone(),
            name: self.name.clone(),
            hash: self.hash_for(promotion),
            added_by: None,
        }
    }

    /// The salt is the promotion's id and creation time, so equal values cannot be linked across
    /// promotions.
    pub(crate) fn hash_for(&self, promotion: &Promotion) -> KeyHash {
        let mut hasher = Sha256::new().chain_update(promotion.created_at.0.to_be_bytes());
        // None of these strings can contain a zero byte.
        for text in [promotion.id.as_str(), &self.name, &self.value] {
            hasher.update(text);
            hasher.update([0]);
        }

        let mut hash = KeyHash::default();
        hash.copy_from_slice(&hasher.finalize()[..size_of::<KeyHash>()]);
        hash
    }
}
