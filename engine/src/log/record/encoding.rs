//! The stored form of a [`GrantRecord`]: its fields in order, with the link as an [`EncodedLink`].
//!
//! The link's encoding needs the time of the grant, which a derived implementation cannot pass to
//! it. Converting the whole record to another type instead would copy every grab once more.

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
