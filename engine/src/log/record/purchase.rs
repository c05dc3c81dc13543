//! A fast decoder for the records of a purchase of one item: its grant, its payment and the
//! payment's booking. They are nearly all records of a sale, and every replica reads them.
//!
//! Invariant: serde decodes the same record from the same bytes. Anything else, valid or not, is
//! left to serde, which also reports the errors.

use std::net::IpAddr;
use std::num::NonZeroU64;
use std::str::FromStr;

use super::{ByteReader, FlowRecord, GrantRecord};
use crate::ids::{PromotionId, UnixMs};
use crate::model::money::{Amount, Booking, Currency, Total};
use crate::model::order::{Item, OrderState};
use crate::model::promotion::Channel;

// The stored variant indexes of `FlowRecord`.
const GRANTED: u8 = 3;
const CONFIRMED: u8 = 5;
const BOOKED: u8 = 20;

/// The variant index of [`Channel::Declared`]. The channel's name is stored after it.
const DECLARED_CHANNEL: u8 = 4;

/// The variant index of [`OrderState::Held`].
const HELD: u8 = 1;

/// The marker in the last field of a grant that says that a revision comes before the link.
const REVISION: u8 = 2;

/// A record whose ids are borrowed and not validated yet. The ids cost the most to decode, and a
/// reader that only counts needs few of them.
pub(crate) struct PurchaseRecord<'a> {
    order_id: &'a [u8],
    pub(crate) promotion_id: &'a [u8],
    pub(crate) step: PurchaseStep<'a>,
    pub(crate) at: UnixMs,
}

pub(crate) enum PurchaseStep<'a> {
    Grant {
        quantity: u32,
        pin: &'a [u8],
        ip: IpAddr,
        channel: Channel,
        pay_within_ms: u32,
        revision: Option<NonZeroU64>,
    },
    Payment {
        quantity: u32,
    },
    Booking(Total),
}

#[expect(
    clippy::inline_always,
    reason = "only inlining keeps the record in registers, and drops the fields that a caller ignores"
)]
impl<'a> PurchaseRecord<'a> {
    #[inline(always)]
    pub(crate) fn take(reader: &mut ByteReader<'a>) -> Option<Self> {
        let (variant, order_id) = (reader.take_small()?, reader.take_text()?);
        let (promotion_id, at);
        let step = match variant {
            GRANTED => {
                let pin = reader.take_text()?;
                let (ip, channel) = (take_ip(reader)?, take_channel(reader)?);
                promotion_id = take_only_promotion(reader)?;
                let quantity = reader.take_u32()?;
                at = reader.take_u64()?;
                let pay_within_ms = reader.take_u32()?;
                let mut revision = None;
                let mut has_cart = reader.take_small()?;
                if has_cart == REVISION {
                    revision = Some(NonZeroU64::new(reader.take_u64()?)?);
                    has_cart = reader.take_small()?;
                }
                (has_cart == 0).then_some(PurchaseStep::Grant {
                    quantity,
                    pin,
                    ip,
                    channel,
                    pay_within_ms,
                    revision,
                })?
            }
            CONFIRMED => {
                promotion_id = take_only_promotion(reader)?;
                let (quantity, _from) = (reader.take_u32()?, reader.skip(HELD)?);
                at = reader.take_u64()?;
                PurchaseStep::Payment { quantity }
            }
            BOOKED => {
                promotion_id = take_only_promotion(reader)?;
                let (total, _refund) = (take_total(reader)?, reader.skip(0)?);
                at = reader.take_u64()?;
                PurchaseStep::Booking(total)
            }
            _ => return None,
        };
        Some(PurchaseRecord { order_id, promotion_id, step, at: UnixMs(at) })
    }

    /// Validates the ids. Consecutive records mostly name one promotion, so `last_promotion` keeps
    /// the id that was validated last.
    #[inline(always)]
    pub(crate) fn validate(self, last_promotion: &mut Option<PromotionId>) -> Option<FlowRecord> {
        if last_promotion.as_ref().map(PromotionId::as_bytes) != Some(self.promotion_id) {
            *last_promotion = parse(self.promotion_id);
        }
        let (order_id, promotion_id, at) =
            (parse(self.order_id)?, last_promotion.clone()?, self.at);
        Some(match self.step {
            PurchaseStep::Grant { quantity, pin, ip, channel, pay_within_ms, revision } => {
                FlowRecord::Granted(GrantRecord {
                    order_id,
                    pin: parse(pin)?,
                    ip,
                    channel,
                    items: [Item { promotion_id, quantity }].into(),
                    at,
                    pay_within_ms,
                    cart: None,
                    revision,
                })
            }
            PurchaseStep::Payment { quantity } => FlowRecord::Confirmed {
                order_id,
                lines: [Item { promotion_id, quantity }].into(),
                from: OrderState::Held,
                at,
            },
            PurchaseStep::Booking(total) => FlowRecord::Booked(Box::new(Booking {
                order_id,
                amounts: [Amount { promotion_id, total, moved: 0 }].into(),
                refund: None,
                at,
            })),
        })
    }
}

#[inline]
fn take_ip(reader: &mut ByteReader<'_>) -> Option<IpAddr> {
    match reader.take_small()? {
        0 => reader.take::<4>().map(IpAddr::from),
        1 => reader.take::<16>().map(IpAddr::from),
        _ => None,
    }
}

#[inline]
fn take_channel(reader: &mut ByteReader<'_>) -> Option<Channel> {
    match reader.take_small()? {
        DECLARED_CHANNEL => parse(reader.take_text()?).filter(Channel::is_declared),
        built_in => Channel::ALL.get(usize::from(built_in)).copied(),
    }
}

/// The start of a list of one item or amount.
#[inline]
fn take_only_promotion<'a>(reader: &mut ByteReader<'a>) -> Option<&'a [u8]> {
    reader.skip(1)?;
    reader.take_text()
}

#[inline]
fn take_total(reader: &mut ByteReader<'_>) -> Option<Total> {
    Some(Total {
        currency: Currency(reader.take()?),
        paid: reader.take_u64()?.into(),
        refunded: reader.take_u64()?.into(),
    })
}

#[inline]
fn parse<T: FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

#[cfg(test)]
#[path = "purchase_tests.rs"]
mod tests;
