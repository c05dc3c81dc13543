//! The fields of the former two-phase commit, and the stored form of a link, which still has them.
//!
//! A cart is decided on all its shards at once, so its links have none of these fields in memory.
//! The encoding writes fixed values for them: the attempt id 0, the time of the grant as the
//! deadline, and nothing told.
//!
//! Invariant: decoding a link and encoding it again gives the same bytes.

use serde::{Deserialize, Serialize};

use super::{CartRole, GrantedItems, OrderState, SubOrderLink};
use crate::ids::{PromotionId, TryId, UnixMs};

/// The attempt id of an order that was decided on all its shards at once.
const ATOMIC_TRY: TryId = TryId(0);

/// What a sub-order knows about the two-phase commit that granted its order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TwoPhaseCommit {
    /// The id of the attempt to grant the order. All sub-orders of the order have the same id.
    pub try_id: TryId,
    /// The deadline of the tentative sub-orders.
    pub tentative_until: UnixMs,
    /// Only the first shard keeps it. On other shards, it is [`Told::Nothing`].
    pub told: Told,
}

/// The latest outcome that all other shards of an order have acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Told {
    /// None yet.
    Nothing,
    /// The grant.
    Sealed,
    /// The payment.
    Confirmed,
    /// The return.
    Returned,
}

impl Told {
    /// The outcome that the other shards must acknowledge for an order in this state.
    pub(crate) fn expected_in(state: OrderState) -> Self {
        match state {
            OrderState::Tentative | OrderState::Waiting { .. } => Told::Nothing,
            OrderState::Held => Told::Sealed,
            OrderState::Confirmed { .. } => Told::Confirmed,
            OrderState::Returned { .. } => Told::Returned,
        }
    }
}

impl TwoPhaseCommit {
    /// The stored values of an order that did not use two-phase commit.
    fn unused(granted_at: UnixMs) -> Self {
        TwoPhaseCommit { try_id: ATOMIC_TRY, tentative_until: granted_at, told: Told::Nothing }
    }
}

impl SubOrderLink {
    /// The fields as they are stored, and as flows show them, for a grant at `granted_at`.
    pub fn legacy_fields(&self, granted_at: UnixMs) -> TwoPhaseCommit {
        self.legacy.as_deref().copied().unwrap_or(TwoPhaseCommit::unused(granted_at))
    }

    /// The commit that granted the order. `None` if it was decided on all its shards at once.
    pub(crate) fn two_phase_commit(&self) -> Option<&TwoPhaseCommit> {
        self.legacy.as_deref().filter(|commit| commit.try_id != ATOMIC_TRY)
    }

    /// Whether two sub-orders with the same order id belong to one order. Legacy orders may share
    /// an order id, but not an attempt id.
    pub(crate) fn is_same_order(&self, other: &SubOrderLink) -> bool {
        let try_id = |link: &Self| link.legacy.as_ref().map_or(ATOMIC_TRY, |commit| commit.try_id);
        try_id(self) == try_id(other)
    }

    /// A link for a sub-order of the same order. `self` is the link of the first sub-order.
    pub(super) fn with_role(&self, role: CartRole) -> Self {
        let mut legacy = self.legacy.clone();
        if let (Some(commit), CartRole::Other { .. }) = (&mut legacy, &role) {
            commit.told = Told::Nothing;
        }
        SubOrderLink { role, legacy }
    }

    /// The stored form, which borrows the items.
    pub(crate) fn encoded(&self, granted_at: UnixMs) -> EncodedLink<&GrantedItems, &PromotionId> {
        let fields = self.legacy_fields(granted_at);
        let told = fields.told;
        let role = match &self.role {
            CartRole::First { items } => EncodedRole::First { items, told },
            CartRole::Other { first_promotion } => EncodedRole::Other { first_promotion },
        };
        EncodedLink::new(fields, role)
    }

    /// Like [`SubOrderLink::encoded`], but the result owns the items.
    pub(super) fn into_encoded(self, granted_at: UnixMs) -> EncodedLink {
        let fields = self.legacy_fields(granted_at);
        let told = fields.told;
        let role = match self.role {
            CartRole::First { items } => EncodedRole::First { items, told },
            CartRole::Other { first_promotion } => EncodedRole::Other { first_promotion },
        };
        EncodedLink::new(fields, role)
    }
}

/// The stored form of a [`SubOrderLink`]. The order of the fields is the stored format (see
/// [`crate::codec`]).
#[derive(Serialize, Deserialize)]
pub(crate) struct EncodedLink<Items = GrantedItems, Id = PromotionId> {
    try_id: TryId,
    tentative_until: UnixMs,
    role: EncodedRole<Items, Id>,
}

#[derive(Serialize, Deserialize)]
enum EncodedRole<Items, Id> {
    First { items: Items, told: Told },
    Other { first_promotion: Id },
}

impl<Items, Id> EncodedLink<Items, Id> {
    fn new(fields: TwoPhaseCommit, role: EncodedRole<Items, Id>) -> Self {
        EncodedLink { try_id: fields.try_id, tentative_until: fields.tentative_until, role }
    }
}

impl EncodedLink {
    /// The link of a sub-order that was granted at `granted_at`.
    pub(crate) fn decoded(self, granted_at: UnixMs) -> SubOrderLink {
        let (role, told) = match self.role {
            EncodedRole::First { items, told } => (CartRole::First { items }, told),
            EncodedRole::Other { first_promotion } => {
                (CartRole::Other { first_promotion }, Told::Nothing)
            }
        };

        let fields =
            TwoPhaseCommit { try_id: self.try_id, tentative_until: self.tentative_until, told };
        let legacy = (fields != TwoPhaseCommit::unused(granted_at)).then(|| Box::new(fields));
        SubOrderLink { role, legacy }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    const GRANTED_AT: UnixMs = UnixMs(7);

    #[test]
    fn only_a_link_with_other_values_than_a_new_cart_keeps_the_fields() {
        // Each link has its attempt id, its deadline, the first role, no items, and what was told.
        for (bytes, has_fields) in [
            ([0, 7, 0, 0, 0], false),
            ([9, 7, 0, 0, 0], true),
            ([0, 8, 0, 0, 0], true),
            ([0, 7, 0, 0, 1], true),
        ] {
            let stored: EncodedLink = codec::take(&mut &bytes[..]).unwrap();
            let link = stored.decoded(GRANTED_AT);
            assert_eq!(link.legacy.is_some(), has_fields, "{bytes:?}");
            let mut written = Vec::new();
            codec::put(&link.encoded(GRANTED_AT), &mut written);
            codec::put(&link.into_encoded(GRANTED_AT), &mut written);
            assert_eq!(written, [bytes, bytes].concat());
        }
    }
}
