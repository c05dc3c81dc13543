//! What an order keeps once a grab with `replace` has stated its items.
//!
//! Invariant: a returned order that is not [reusable](Order::is_reusable) never holds units again.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

use super::{ERASED_IP, Order, OrderExtras, OrderState, ReturnReason};
use crate::ids::{PromotionId, UnixMs};
use crate::limits::LATE_PAYMENT_WINDOW_MS;
use crate::model::keys::OrderKey;

/// Every sub-order of an order has the same value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkout {
    /// The highest revision that was granted.
    pub revision: NonZeroU64,
    pub reuse: Reuse,
}

/// When an order can be held again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reuse {
    /// If it expires. Then a grab or a late payment can hold it again.
    AfterExpiry,
    /// It was emptied, so only a grab can hold it again.
    Emptied,
    /// It was created without `replace`, or was cancelled while it was reusable.
    Never,
}

/// The earlier holds of an order that count towards a promotion's `unpaid_per_pin`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierUnpaid {
    pub promotion_id: PromotionId,
    pub holds: u32,
}

impl Checkout {
    /// The value of an order that a grab with this revision has created, or holds again.
    pub fn granted(revision: NonZeroU64) -> Self {
        Checkout { revision, reuse: Reuse::AfterExpiry }
    }
}

impl Reuse {
    /// The name in flows and snapshots.
    pub fn as_str(self) -> &'static str {
        match self {
            Reuse::AfterExpiry => "after_expiry",
            Reuse::Emptied => "emptied",
            Reuse::Never => "never",
        }
    }
}

impl OrderExtras {
    /// How many earlier holds count as unpaid for a promotion, if any do.
    pub fn earlier_unpaid_of(&self, id: &PromotionId) -> Option<u32> {
        Some(self.earlier_unpaid.iter().find(|count| count.promotion_id == *id)?.holds)
    }
}

impl Order {
    /// Whether the order has expired or was emptied, and can be held again. A transferred or erased
    /// order cannot, because it lacks the address and the keys of its owner.
    pub fn is_reusable(&self) -> bool {
        let has_own_buyer = self.granted_pin.is_none()
            && self.buyer.as_ref().is_some_and(|buyer| buyer.ip != ERASED_IP);
        has_own_buyer
            && match self.reuse() {
                Reuse::AfterExpiry => self.expired_at().is_some(),
                Reuse::Emptied => true,
                Reuse::Never => false,
            }
    }

    pub(crate) fn accepts_late_payment(&self, now: UnixMs) -> bool {
        let is_recent = |at: UnixMs| now < at.plus_ms(LATE_PAYMENT_WINDOW_MS);
        self.is_reusable()
            && self.reuse() == Reuse::AfterExpiry
            && self.expired_at().is_some_and(is_recent)
    }

    pub(crate) fn reuse(&self) -> Reuse {
        self.extras().checkout.map_or(Reuse::Never, |checkout| checkout.reuse)
    }

    pub(crate) fn key(&self, promotion_id: &PromotionId, name: &str) -> Option<&OrderKey> {
        self.extras().keys.iter().find(|key| key.is_of(promotion_id, name))
    }

    /// A copy of the order that has these keys, instead of their earlier values.
    pub(crate) fn with_keys(&self, changed: &[OrderKey]) -> Order {
        let mut order = self.clone();
        for key in changed {
            let keys = &mut order.extras.get_or_insert_default().keys;
            match keys.iter_mut().find(|stored| stored.is_of(&key.promotion_id, &key.name)) {
                Some(stored) => stored.clone_from(key),
                None => keys.push(key.clone()),
            }
        }
        order
    }

    /// The unpaid holds of a returned order, including the one that has ended last.
    pub(crate) fn unpaid_holds(&self) -> Vec<EarlierUnpaid> {
        let extras = self.extras();
        let counts = self.lines().iter().map(|line| {
            let id = &line.promotion_id;
            let is_unpaid =
                self.expired_at().is_some() && line.quantity > 0 || extras.abandoned.contains(id);
            let earlier = extras.earlier_unpaid_of(id).unwrap_or(0);
            EarlierUnpaid {
                promotion_id: id.clone(),
                holds: earlier.saturating_add(is_unpaid.into()),
            }
        });
        counts.filter(|count| count.holds > 0).collect()
    }

    fn expired_at(&self) -> Option<UnixMs> {
        match self.state {
            OrderState::Returned { at, reason } => (reason == ReturnReason::Expired).then_some(at),
            _ => None,
        }
    }
}
