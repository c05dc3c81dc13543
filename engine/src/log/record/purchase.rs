//! A fast decoder for the records of a purchase of one item: its grant, its payment and the
//! payment's posting. They are nearly all records of a sale, and every replica reads them.
//!
//! Invariant: serde decodes the same record from the same long encoding. Anything else, valid or
//! not, is left to serde, which also reports the errors. `short` has the other encoding.

use std::net::IpAddr;
use std::num::NonZeroU64;
use std::str::FromStr;

use super::{ByteReader, FlowRecord, GrantRecord};
use crate::ids::{PromotionId, UnixMs};
use crate::model::money::{Amount, Currency, Posting, Total};
use crate::model::order::{Item, OrderState};
use crate::model::promotion::Channel;

// The stored variant indexes of `FlowRecord`.
const GRANTED: u8 = 3;
const CONFIRMED: u8 = 5;
const POSTED: u8 = 20;

/// The variant index of [`Channel::Declared`]. The channel's name is stored after it.
const DECLARED_CHANNEL: u8 = 4;

/// The variant index of [`OrderState::Held`].
const HELD: u8 = 1;

/// The marker in the last field of a grant that says that a revision comes before the link.
const REVISION: u8 = 2;

/// A record whose ids are borrowed and not validated yet. The ids cost the most to decode, and a
/// reader that only counts needs few of them.
pub(crate) struct PurchaseRecord<'a> {
    pub(super) order_id: &'a [u8],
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
    Posting(Total),
}

#[expect(
    clippy::inline_always,
    reason = "only inlining keeps the record in registers, and drops the fields that a caller ignores"
)]
impl<'a> PurchaseRecord<'a> {
    /// Takes the rest of a long record, whose variant index was just read.
    #[inline(always)]
    pub(super) fn take_long(variant: u8, reader: &mut ByteReader<'a>) -> Option<Self> {
        let order_id = reader.take_text()?;

        let (promotion_id, at);
        let step = match variant {
            GRANTED => {
                let pin = reader.take_text()?;
                let ip = take_ip(reader)?;
                let channel = take_channel(reader)?;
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
                let quantity = reader.take_u32()?;
                reader.skip(HELD)?;
                at = reader.take_u64()?;
                PurchaseStep::Payment { quantity }
            }

            POSTED => {
                promotion_id = take_only_promotion(reader)?;
                let total = take_total(reader)?;
                // A posting with a refund or moved revenue is left to serde.
                reader.skip(0)?;
                at = reader.take_u64()?;
                PurchaseStep::Posting(total)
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

        let order_id = parse(self.order_id)?;
        let promotion_id = last_promotion.clone()?;
        let at = self.at;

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

            PurchaseStep::Posting(total) => FlowRecord::Posted(Posting {
                order_id,
                amounts: [Amount { promotion_id, total, moved: 0 }].into(),
                refund: None,
                at,
            }),
        })
    }
}

#[inline]
pub(super) fn take_ip(reader: &mut ByteReader<'_>) -> Option<IpAddr> {
    match reader.take_small()? {
        0 => reader.take::<4>().map(IpAddr::from),
        1 => reader.take::<16>().map(IpAddr::from),
        _ => None,
    }
}

#[inline]
pub(super) fn take_channel(reader: &mut ByteReader<'_>) -> Option<Channel> {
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
pub(super) fn take_total(reader: &mut ByteReader<'_>) -> Option<Total> {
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
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::codec;
    use crate::log::record::PurchaseReader;

    /// The three records of a purchase, with numbers of every stored size.
    fn purchases() -> impl Strategy<Value = [FlowRecord; 3]> {
        let id = "[a-z抢]{1,40}";
        let number = || (any::<u64>(), 0..64_u32).prop_map(|(bits, shift)| bits >> shift);
        let channel = "app|wechat|qq|web|[a-z][a-z0-9_-]{0,31}";
        let numbers = [(); 6].map(|()| number());
        ([id; 3], channel, any::<IpAddr>(), numbers).prop_map(|(ids, channel, ip, numbers)| {
            let [quantity, at, pay_within_ms, revision, paid, refunded] = numbers;
            let (order_id, at) = (|| ids[0].parse().unwrap(), UnixMs(at));
            let item = Item { promotion_id: ids[1].parse().unwrap(), quantity: quantity as u32 };
            let amount = Amount {
                promotion_id: item.promotion_id.clone(),
                total: Total {
                    currency: Currency(*b"CNY"),
                    paid: paid.into(),
                    refunded: refunded.into(),
                },
                moved: 0,
            };
            [
                FlowRecord::Granted(GrantRecord {
                    order_id: order_id(),
                    pin: ids[2].parse().unwrap(),
                    ip,
                    channel: channel.parse().unwrap(),
                    items: [item.clone()].into(),
                    at,
                    pay_within_ms: pay_within_ms as u32,
                    cart: None,
                    revision: NonZeroU64::new(revision % 2 * revision),
                }),
                FlowRecord::Confirmed {
                    order_id: order_id(),
                    lines: [item].into(),
                    from: OrderState::Held,
                    at,
                },
                FlowRecord::Posted(Posting {
                    order_id: order_id(),
                    amounts: [amount].into(),
                    refund: None,
                    at,
                }),
            ]
        })
    }

    fn encoded(record: &FlowRecord) -> Vec<u8> {
        let mut bytes = Vec::new();
        codec::put(record, &mut bytes);
        bytes
    }

    /// The record, and how many bytes follow it.
    fn decoded(mut bytes: &[u8], last: &mut Option<PromotionId>) -> Option<(FlowRecord, usize)> {
        let record =
            ByteReader::attempt(&mut bytes, |reader| PurchaseReader::default().take(reader))?;
        Some((record.validate(last)?, bytes.len()))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn no_record_of_a_purchase_is_left_to_serde(first in purchases(), second in purchases()) {
            let mut last = None;
            for record in first.into_iter().chain(second) {
                assert_eq!(decoded(&encoded(&record), &mut last), Some((record, 0)));
            }
        }

        #[test]
        fn a_damaged_record_is_accepted_only_if_serde_decodes_the_same(records in purchases()) {
            let mut last = None;
            for intact in records.iter().map(encoded) {
                for position in 0..intact.len() {
                    assert_eq!(decoded(&intact[..position], &mut last), None);
                    for byte in (0..=5).chain(250..=255).chain(*b" ") {
                        let mut damaged = [&intact[..], &[0; 16]].concat();
                        damaged[position] = byte;
                        if let Some(found) = decoded(&damaged, &mut last) {
                            let mut rest = &damaged[..];
                            assert_eq!(found, (codec::take(&mut rest).unwrap(), rest.len()));
                        }
                    }
                }
            }
        }
    }
}
