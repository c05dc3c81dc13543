//! The short encoding of the records of a purchase. A short record leaves out the fields that equal
//! those of the short records before it in the same section.
//!
//! ```text
//! every record   tag, [order id], [promotion id], [time], and then:
//! grant          pin, address, channel, quantity, revision or 0, [payment timeout]
//! payment        quantity
//! posting        [total]
//! ```
//! The tag holds the kind of record, and one bit for each field in brackets that is stored. Every
//! field has the encoding of [`crate::codec`]. A long record starts with its variant index, which
//! is less than any tag. So a section may hold both.
//!
//! Invariant: a short record decodes to the record that was written, and is smaller than that
//! record's long encoding.

// Every replica copies, writes and reads each byte of the log several times. LZ4 for RocksDB's
// table files would save only the last copy. Repeating fields across log entries would help single
// requests, but an entry could then not be read by itself.

use std::num::NonZeroU64;
use std::ops::Range;

use serde::Serialize;

use super::purchase::{take_channel, take_ip, take_total};
use super::{ByteReader, FlowRecord, GrantRecord, PurchaseRecord, PurchaseStep};
use crate::codec;
use crate::ids::{OrderId, PromotionId, UnixMs, are_equal};
use crate::model::money::{Amount, Posting, Total};
use crate::model::order::{Item, OrderState};

// The kinds of record, in the high bits of a tag.
const GRANT: u8 = 0x80;
const PAYMENT: u8 = 0xa0;
const POSTING: u8 = 0xc0;
const KIND_BITS: u8 = 0xe0;

// The low bits of a tag. Each is set if its field is stored.
const HAS_ORDER: u8 = 1;
const HAS_PROMOTION: u8 = 1 << 1;
const HAS_TIME: u8 = 1 << 2;
const HAS_TIMEOUT: u8 = 1 << 3;
const HAS_TOTAL: u8 = 1 << 4;

/// Writes the short records of one section.
#[derive(Debug, Default)]
pub(crate) struct ShortWriter {
    /// Where the last ids are encoded in the section. A copy of a long id would need an allocation.
    order_id: Range<usize>,
    promotion_id: Range<usize>,
    at: LastValue<UnixMs>,
    pay_within_ms: LastValue<u32>,
    total: LastValue<Total>,
    /// How much larger the records would be in the long encoding, in bytes.
    pub(crate) omitted_bytes: usize,
}

impl ShortWriter {
    /// Appends `record` to the section `out`, if it has a short encoding. Returns whether it has.
    pub(crate) fn put(&mut self, record: &FlowRecord, out: &mut Vec<u8>) -> bool {
        match record {
            // Only serde reads the placeholder of an erased account.
            FlowRecord::Granted(grant @ GrantRecord { cart: None, .. })
                if let [item] = &grant.items[..]
                    && !grant.pin.is_erased() =>
            {
                self.put_grant(grant, item, out);
            }

            FlowRecord::Confirmed { order_id, lines, from: OrderState::Held, at }
                if let [item] = &lines[..] =>
            {
                self.put_payment(order_id, item, *at, out);
            }

            FlowRecord::Posted(posting) if let Some(amount) = plain_amount_of(posting) => {
                self.put_posting(posting, amount, out);
            }

            _ => return false,
        }
        true
    }

    fn put_grant(&mut self, grant: &GrantRecord, item: &Item, out: &mut Vec<u8>) {
        let tag_at = self.put_start(GRANT, &grant.order_id, &item.promotion_id, grant.at, out);
        let revision = grant.revision.map_or(0, NonZeroU64::get);
        codec::put(&(&grant.pin, grant.ip, &grant.channel, item.quantity, revision), out);
        if self.pay_within_ms.put_if_new(&grant.pay_within_ms, out, &mut self.omitted_bytes) {
            out[tag_at] |= HAS_TIMEOUT;
        }

        // A long grant counts its items, and has a marker on each side of a revision.
        self.omitted_bytes += if grant.revision.is_some() { 3 } else { 1 };
    }

    fn put_payment(&mut self, order_id: &OrderId, item: &Item, at: UnixMs, out: &mut Vec<u8>) {
        self.put_start(PAYMENT, order_id, &item.promotion_id, at, out);
        codec::put(&item.quantity, out);

        // A long payment counts its lines, and has the order's previous state.
        self.omitted_bytes += 2;
    }

    fn put_posting(&mut self, posting: &Posting, amount: &Amount, out: &mut Vec<u8>) {
        let Posting { order_id, at, .. } = posting;
        let tag_at = self.put_start(POSTING, order_id, &amount.promotion_id, *at, out);
        if self.total.put_if_new(&amount.total, out, &mut self.omitted_bytes) {
            out[tag_at] |= HAS_TOTAL;
        }

        // A long posting counts its amounts, and has a marker for its refund.
        self.omitted_bytes += 2;
    }

    /// Appends the fields that every record starts with. Returns the position of the tag.
    fn put_start(
        &mut self,
        kind: u8,
        order_id: &OrderId,
        promotion_id: &PromotionId,
        at: UnixMs,
        out: &mut Vec<u8>,
    ) -> usize {
        let tag_at = out.len();
        out.push(kind);

        let omitted_bytes = &mut self.omitted_bytes;
        if put_id_if_new(order_id.as_bytes(), &mut self.order_id, out, omitted_bytes) {
            out[tag_at] |= HAS_ORDER;
        }
        if put_id_if_new(promotion_id.as_bytes(), &mut self.promotion_id, out, omitted_bytes) {
            out[tag_at] |= HAS_PROMOTION;
        }
        if self.at.put_if_new(&at, out, omitted_bytes) {
            out[tag_at] |= HAS_TIME;
        }
        tag_at
    }
}

/// The amount of a posting that has only one, fits 64 bits, and has no other fields.
fn plain_amount_of(posting: &Posting) -> Option<&Amount> {
    let ([amount], None) = (&posting.amounts[..], &posting.refund) else {
        return None;
    };

    let Total { paid, refunded, .. } = amount.total;
    let fits = u64::try_from(paid.0.max(refunded.0)).is_ok();
    (fits && amount.moved == 0).then_some(amount)
}

/// Like [`LastValue::put_if_new`], for an id. The previous id is the range `last` of `out`.
#[inline]
fn put_id_if_new(
    id: &[u8],
    last: &mut Range<usize>,
    out: &mut Vec<u8>,
    omitted_bytes: &mut usize,
) -> bool {
    if are_equal(&out[last.clone()], id) {
        *omitted_bytes += 1 + id.len();
        return false;
    }

    out.push(u8::try_from(id.len()).expect("an id has at most 128 bytes"));
    *last = out.len()..out.len() + id.len();
    out.extend_from_slice(id);
    true
}

/// The value that a field had when it was last stored.
#[derive(Debug)]
pub(crate) struct LastValue<T> {
    value: Option<T>,
    encoded_bytes: usize,
}

impl<T> Default for LastValue<T> {
    fn default() -> Self {
        LastValue { value: None, encoded_bytes: 0 }
    }
}

impl<T: Clone + PartialEq + Serialize> LastValue<T> {
    /// The size of the encoded `value`, if it is the last one.
    #[inline]
    pub(crate) fn repeated_bytes(&self, value: &T) -> Option<usize> {
        (self.value.as_ref() == Some(value)).then_some(self.encoded_bytes)
    }

    pub(crate) fn put(&mut self, value: &T, out: &mut Vec<u8>) {
        let start = out.len();
        codec::put(value, out);
        *self = LastValue { value: Some(value.clone()), encoded_bytes: out.len() - start };
    }

    /// Appends a new value, and returns true. A repeated one only counts towards `omitted_bytes`.
    #[inline]
    fn put_if_new(&mut self, value: &T, out: &mut Vec<u8>, omitted_bytes: &mut usize) -> bool {
        if let Some(bytes) = self.repeated_bytes(value) {
            *omitted_bytes += bytes;
            return false;
        }

        self.put(value, out);
        true
    }
}

/// Reads the records of purchases in one section, in both encodings. It holds the fields that the
/// next short record may repeat.
#[derive(Default)]
pub(crate) struct PurchaseReader<'a> {
    order_id: Option<&'a [u8]>,
    promotion_id: Option<&'a [u8]>,
    at: Option<UnixMs>,
    pay_within_ms: Option<u32>,
    total: Option<Total>,
}

#[expect(clippy::inline_always, reason = "only inlining keeps the record in registers")]
impl<'a> PurchaseReader<'a> {
    /// Takes the next record. If it declines a short one, serde reports an unknown variant.
    #[inline(always)]
    pub(crate) fn take(&mut self, reader: &mut ByteReader<'a>) -> Option<PurchaseRecord<'a>> {
        match reader.take_small()? {
            variant @ ..GRANT => PurchaseRecord::take_long(variant, reader),
            tag => self.take_short(tag, reader),
        }
    }

    #[inline(always)]
    fn take_short(&mut self, tag: u8, reader: &mut ByteReader<'a>) -> Option<PurchaseRecord<'a>> {
        let has = |field: u8| tag & field != 0;
        if has(HAS_ORDER) {
            self.order_id = Some(reader.take_text()?);
        }
        if has(HAS_PROMOTION) {
            self.promotion_id = Some(reader.take_text()?);
        }
        if has(HAS_TIME) {
            self.at = Some(UnixMs(reader.take_u64()?));
        }

        let step = match tag & KIND_BITS {
            GRANT => {
                let pin = reader.take_text()?;
                let ip = take_ip(reader)?;
                let channel = take_channel(reader)?;
                let quantity = reader.take_u32()?;
                let revision = NonZeroU64::new(reader.take_u64()?);
                if has(HAS_TIMEOUT) {
                    self.pay_within_ms = Some(reader.take_u32()?);
                }

                let pay_within_ms = self.pay_within_ms?;
                PurchaseStep::Grant { quantity, pin, ip, channel, pay_within_ms, revision }
            }

            PAYMENT => PurchaseStep::Payment { quantity: reader.take_u32()? },

            POSTING => {
                if has(HAS_TOTAL) {
                    self.total = Some(take_total(reader)?);
                }
                PurchaseStep::Posting(self.total?)
            }

            _ => return None,
        };

        Some(PurchaseRecord {
            order_id: self.order_id?,
            promotion_id: self.promotion_id?,
            step,
            at: self.at?,
        })
    }
}
