//! The stored forms that cannot be derived: those of a grant, a call-off and a return.
//!
//! A [`GrantRecord`] is stored as its fields in order, with the link as an [`EncodedLink`]. The
//! link's encoding needs the time of the grant, which a derived implementation cannot pass to it.
//! Converting the whole record to another type instead would copy every grab once more.

use std::fmt;
use std::num::NonZeroU64;

use serde::de::{self, SeqAccess, Visitor};
use serde::ser::SerializeTuple;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{CallOff, Cutoff, GrantRecord};
use crate::ids::{PromotionId, UnixMs};
use crate::model::order::legacy::EncodedLink;

const FIELD_COUNT: usize = 8;

/// The last field of a grant. The first two variants are encoded like an optional link.
#[derive(Serialize, Deserialize)]
enum MoreGrant<L> {
    Nothing,
    Cart(L),
    Revision(NonZeroU64, Option<L>),
}

impl Serialize for GrantRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_tuple(FIELD_COUNT)?;
        fields.serialize_element(&self.order_id)?;
        fields.serialize_element(&self.pin)?;
        fields.serialize_element(&self.ip)?;
        fields.serialize_element(&self.channel)?;
        fields.serialize_element(&self.items)?;
        fields.serialize_element(&self.at)?;
        fields.serialize_element(&self.pay_within_ms)?;

        let cart = self.cart.as_ref().map(|link| link.encoded(self.at));
        fields.serialize_element(&match self.revision {
            Some(revision) => MoreGrant::Revision(revision, cart),
            None => cart.map_or(MoreGrant::Nothing, MoreGrant::Cart),
        })?;
        fields.end()
    }
}

impl<'de> Deserialize<'de> for GrantRecord {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(FIELD_COUNT, GrantVisitor)
    }
}

struct GrantVisitor;

impl<'de> Visitor<'de> for GrantVisitor {
    type Value = GrantRecord;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the fields of a grant")
    }

    #[inline]
    fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<GrantRecord, A::Error> {
        let missing = <A::Error as de::Error>::missing_field;
        let order_id = fields.next_element()?.ok_or_else(|| missing("order_id"))?;
        let pin = fields.next_element()?.ok_or_else(|| missing("pin"))?;
        let ip = fields.next_element()?.ok_or_else(|| missing("ip"))?;
        let channel = fields.next_element()?.ok_or_else(|| missing("channel"))?;
        let items = fields.next_element()?.ok_or_else(|| missing("items"))?;
        let at = fields.next_element()?.ok_or_else(|| missing("at"))?;
        let pay_within_ms = fields.next_element()?.ok_or_else(|| missing("pay_within_ms"))?;
        let more: MoreGrant<EncodedLink> = fields.next_element()?.ok_or_else(|| missing("cart"))?;

        let (revision, cart) = match more {
            MoreGrant::Nothing => (None, None),
            MoreGrant::Cart(cart) => (None, Some(cart)),
            MoreGrant::Revision(revision, cart) => (Some(revision), cart),
        };
        Ok(GrantRecord {
            order_id,
            pin,
            ip,
            channel,
            items,
            at,
            pay_within_ms,
            cart: cart.map(|link| Box::new(link.decoded(at))),
            revision,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct EncodedCallOff {
    promotion_id: PromotionId,
    refund: bool,
    effect: CallOffEffect,
    at: UnixMs,
}

/// The first two variants are encoded like the flag `ends`.
#[derive(Serialize, Deserialize)]
enum CallOffEffect {
    Nothing,
    Ends,
    Cutoff(bool, Cutoff),
}

impl From<CallOff> for EncodedCallOff {
    fn from(call_off: CallOff) -> Self {
        EncodedCallOff {
            promotion_id: call_off.promotion_id,
            refund: call_off.refund,
            effect: match (call_off.ends, call_off.cutoff) {
                (false, None) => CallOffEffect::Nothing,
                (true, None) => CallOffEffect::Ends,
                (ends, Some(cutoff)) => CallOffEffect::Cutoff(ends, cutoff),
            },
            at: call_off.at,
        }
    }
}

impl From<EncodedCallOff> for CallOff {
    fn from(stored: EncodedCallOff) -> Self {
        let (ends, cutoff) = match stored.effect {
            CallOffEffect::Nothing => (false, None),
            CallOffEffect::Ends => (true, None),
            CallOffEffect::Cutoff(ends, cutoff) => (ends, Some(cutoff)),
        };
        CallOff {
            promotion_id: stored.promotion_id,
            refund: stored.refund,
            ends,
            cutoff,
            at: stored.at,
        }
    }
}

/// The fields of [`FlowRecord::Returned`](super::FlowRecord::Returned) in order. The reason and the
/// missing items form one value.
pub(super) mod returned {
    use std::borrow::Cow;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::ids::{OrderId, PromotionId, UnixMs};
    use crate::log::record::ReturnedFrom;
    use crate::model::order::{Items, ReturnReason};

    /// The first five variants are encoded like a [`ReturnReason`], so old data still decodes.
    #[derive(Serialize, Deserialize)]
    enum Cause<'a> {
        User,
        Stock,
        Downstream,
        Expired,
        NotServed,
        Missing(ReturnReason, Cow<'a, [PromotionId]>),
    }

    type Fields = (OrderId, Items, ReturnReason, Vec<PromotionId>, ReturnedFrom, UnixMs);

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes each field by reference")]
    pub(crate) fn serialize<S: Serializer>(
        order_id: &OrderId,
        lines: &Items,
        reason: &ReturnReason,
        missing: &[PromotionId],
        from: &ReturnedFrom,
        at: &UnixMs,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let cause = match reason {
            _ if !missing.is_empty() => Cause::Missing(*reason, missing.into()),
            ReturnReason::User => Cause::User,
            ReturnReason::Stock => Cause::Stock,
            ReturnReason::Downstream => Cause::Downstream,
            ReturnReason::Expired => Cause::Expired,
            ReturnReason::NotServed => Cause::NotServed,
        };
        (order_id, lines, cause, from, at).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Fields, D::Error> {
        let (order_id, lines, cause, from, at) = Deserialize::deserialize(deserializer)?;
        let (reason, missing) = match cause {
            Cause::User => (ReturnReason::User, Vec::new()),
            Cause::Stock => (ReturnReason::Stock, Vec::new()),
            Cause::Downstream => (ReturnReason::Downstream, Vec::new()),
            Cause::Expired => (ReturnReason::Expired, Vec::new()),
            Cause::NotServed => (ReturnReason::NotServed, Vec::new()),
            Cause::Missing(reason, missing) => (reason, missing.into_owned()),
        };
        Ok((order_id, lines, reason, missing, from, at))
    }
}
