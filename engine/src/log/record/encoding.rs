//! The stored forms that cannot be derived: those of a grant and of a return.
//!
//! A [`GrantRecord`] is stored as its fields in order, with the link as an [`EncodedLink`]. The
//! link's encoding needs the time of the grant, which a derived implementation cannot pass to it.
//! Converting the whole record to another type instead would copy every grab once more.

use std::fmt;

use serde::de::{self, SeqAccess, Visitor};
use serde::ser::SerializeTuple;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::GrantRecord;
use crate::order::legacy::EncodedLink;

const FIELD_COUNT: usize = 8;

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
        fields.serialize_element(&self.cart.as_ref().map(|link| link.encoded(self.at)))?;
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
        let pay_within_ms = fields
            .next_element()?
            .ok_or_else(|| missing("pay_within_ms"))?;
        let cart: Option<EncodedLink> = fields.next_element()?.ok_or_else(|| missing("cart"))?;
        Ok(GrantRecord {
            order_id,
            pin,
            ip,
            channel,
            items,
            at,
            pay_within_ms,
            cart: cart.map(|link| Box::new(link.decoded(at))),
        })
    }
}

/// The fields of [`FlowRecord::Returned`](super::FlowRecord::Returned) in order. The reason and the
/// missing items form one value.
pub(super) mod returned {
    use std::borrow::Cow;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::ids::{OrderId, PromotionId, UnixMs};
    use crate::order::{Items, ReturnReason};
    use crate::record::ReturnedFrom;

    /// The first five variants are encoded like a [`ReturnReason`], so old data still decodes.
    #[derive(Serialize, Deserialize)]
    enum Cause<'a> {
        User,
        Stock,
        Downstream,
        Expired,
        NotServed,
        /// Since protocol 16.
        Missing(ReturnReason, Cow<'a, [PromotionId]>),
    }

    type Fields = (
        OrderId,
        Items,
        ReturnReason,
        Vec<PromotionId>,
        ReturnedFrom,
        UnixMs,
    );

    #[expect(
        clippy::trivially_copy_pass_by_ref,
        reason = "serde passes each field by reference"
    )]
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
