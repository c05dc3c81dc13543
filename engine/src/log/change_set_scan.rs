//! A fast scan of an encoded change set, for readers that only count. Nearly all records belong to
//! the purchase of one item: its grant, its payment and the payment's booking. For those and for
//! their order details, the scan skips the ids, which cost the most to decode. It leaves anything
//! else to the decoder.
//!
//! Invariant: the scan reports the same values as [`ChangeSet::decode`].

use crate::change_set::{ChangeSet, encoded_details_of, sections_in};
use crate::codec::{self, DecodeError};
use crate::details::OrderDetails;
use crate::ids::UnixMs;
use crate::record::FlowRecord;

// The stored variant indexes of `FlowRecord`.
const GRANTED: u64 = 3;
const CONFIRMED: u64 = 5;
const BOOKED: u64 = 20;

/// The variant index of [`Channel::Declared`](crate::promotion::Channel::Declared). The channel's
/// name is stored after it.
const DECLARED_CHANNEL: u64 = 4;

/// The variant index of [`OrderState::Held`](crate::order::OrderState::Held).
const HELD: u64 = 1;

/// The marker in the last field of a grant that says that a revision comes before the link.
const REVISION: u64 = 2;

/// The marker in the last field of order details that says that a release and extras follow.
const WITH_EXTRAS: u64 = 2;

/// The marker in an order's extras that says that the order has a checkout.
const WITH_CHECKOUT: u64 = 3;

/// The size of a currency code.
const CURRENCY_BYTES: usize = 3;

/// A record, possibly only partly decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScannedRecord<'a> {
    /// An order of one item was granted.
    Grant {
        promotion_id: &'a str,
        quantity: u32,
        at: UnixMs,
    },
    /// A held order with one item on this shard was paid.
    Payment {
        promotion_id: &'a str,
        quantity: u32,
        at: UnixMs,
    },
    /// The booking of one amount, without a refund of the order or an exchange.
    Booking,
    /// Any other record.
    Record(&'a FlowRecord),
}

/// Calls `visit` for each record of an encoded change set. Returns whether any of the records
/// belongs to an order that has pools.
pub fn scan_change_set(
    change_set: &[u8],
    mut visit: impl FnMut(ScannedRecord<'_>),
) -> Result<bool, DecodeError> {
    ChangeSet::peek(change_set)?;
    let mut has_pools = false;
    for section in sections_in(change_set) {
        let (shard, mut bytes) = section?;
        let mut needs_details = false;
        for _ in 0..codec::take::<usize>(&mut bytes)? {
            if let Some(record) = skim(&mut bytes, ByteReader::take_record) {
                needs_details |= matches!(record, ScannedRecord::Payment { .. });
                visit(record);
                continue;
            }
            let record = codec::take(&mut bytes)?;
            match &record {
                FlowRecord::Placed(placed) => has_pools |= !placed.pools.is_empty(),
                FlowRecord::OrderReplaced(replaced) => {
                    has_pools |= !replaced.after.extras().pools.is_empty();
                }
                _ => needs_details = true,
            }
            visit(ScannedRecord::Record(&record));
        }
        if needs_details && !has_pools {
            has_pools = have_pools(encoded_details_of(shard, change_set)?)?;
        }
    }
    Ok(has_pools)
}

/// Whether any of these encoded order details has pools.
fn have_pools(mut bytes: &[u8]) -> Result<bool, DecodeError> {
    while !bytes.is_empty() {
        if skim(&mut bytes, ByteReader::skip_details_without_pools).is_none() {
            let (_, details): (usize, OrderDetails) = codec::take(&mut bytes)?;
            if details.extras().is_some_and(|it| !it.pools.is_empty()) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Takes a value off the front of `bytes`. If `read` declines, `bytes` stays as it is.
fn skim<'a, T>(
    bytes: &mut &'a [u8],
    read: impl FnOnce(&mut ByteReader<'a>) -> Option<T>,
) -> Option<T> {
    let mut reader = ByteReader(bytes);
    let value = read(&mut reader)?;
    *bytes = reader.0;
    Some(value)
}

/// Bytes that are still to be read. Each method returns `None` for anything but the common case.
struct ByteReader<'a>(&'a [u8]);

impl<'a> ByteReader<'a> {
    fn take_record(&mut self) -> Option<ScannedRecord<'a>> {
        match self.take_number()? {
            GRANTED => self.take_grant(),
            CONFIRMED => self.take_payment(),
            BOOKED => self.take_booking(),
            _ => None,
        }
    }

    fn take_grant(&mut self) -> Option<ScannedRecord<'a>> {
        let (_order_id, _pin) = (self.take_text()?, self.take_text()?);
        let ip_bytes = if self.take_number()? == 0 { 4 } else { 16 };
        let (_ip, channel) = (self.0.split_off(..ip_bytes)?, self.take_number()?);
        if channel == DECLARED_CHANNEL {
            self.take_text()?;
        }
        let (promotion_id, quantity) = self.take_only_item()?;
        let (at, _pay_within_ms) = (self.take_number()?, self.take_number()?);
        let has_cart = match self.take_number()? {
            REVISION => self.take_number().and_then(|_| self.take_number())?,
            has_cart => has_cart,
        };
        (has_cart == 0).then_some(ScannedRecord::Grant {
            promotion_id,
            quantity,
            at: UnixMs(at),
        })
    }

    fn take_payment(&mut self) -> Option<ScannedRecord<'a>> {
        let (_order_id, (promotion_id, quantity)) = (self.take_text()?, self.take_only_item()?);
        self.skip(HELD)?;
        Some(ScannedRecord::Payment {
            promotion_id,
            quantity,
            at: UnixMs(self.take_number()?),
        })
    }

    fn take_booking(&mut self) -> Option<ScannedRecord<'a>> {
        let (_order_id, _amounts) = (self.take_text()?, self.skip(1)?);
        let (_promotion_id, _currency) = (self.take_text()?, self.take::<CURRENCY_BYTES>()?);
        let (_paid, _refunded) = (self.take_number()?, self.take_number()?);
        let (_more, _at) = (self.skip(0)?, self.take_number()?);
        Some(ScannedRecord::Booking)
    }

    /// Skips a record's position and its [`OrderDetails`].
    fn skip_details_without_pools(&mut self) -> Option<()> {
        let _position = self.take_number()?;
        if self.take_number()? == 1 {
            let _pin = self.take_text()?;
        }
        for _item in 0..self.take_number()? {
            let (_promotion_id, _quantity) = (self.take_text()?, self.take_number()?);
        }
        for _price in 0..self.take_number()? {
            if self.take_number()? == 1 {
                let (_cents, _currency) = (self.take_number()?, self.take::<CURRENCY_BYTES>()?);
            }
        }
        match self.take_number()? {
            0 => Some(()),
            WITH_EXTRAS => self.skip(0).and_then(|()| self.skip_checkout()),
            _ => None,
        }
    }

    /// Skips an order's extras, if they have a checkout and nothing else.
    fn skip_checkout(&mut self) -> Option<()> {
        let (_listing, _more) = (self.skip(0)?, self.skip(WITH_CHECKOUT)?);
        let (_missing, _key_owners) = (self.skip(0)?, self.skip(0)?);
        let (_revision, _reuse) = (self.take_number()?, self.take_number()?);
        // The lengths of `earlier_unpaid`, `pools`, `keys`, `additions` and `abandoned`.
        (self.take()? == [0; 5]).then_some(())
    }

    fn take_only_item(&mut self) -> Option<(&'a str, u32)> {
        self.skip(1)?;
        let promotion_id = str::from_utf8(self.take_text()?).ok()?;
        Some((promotion_id, self.take_number()?.try_into().ok()?))
    }

    fn take_text(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.take_number()?).ok()?;
        self.0.split_off(..length)
    }

    /// Skips a length or a variant index, if it has this value.
    fn skip(&mut self, expected: u64) -> Option<()> {
        (self.take_number()? == expected).then_some(())
    }

    /// Reads a bincode varint of up to 64 bits: one byte, or a size marker followed by the number.
    fn take_number(&mut self) -> Option<u64> {
        Some(match self.take()? {
            [251] => u16::from_le_bytes(self.take()?).into(),
            [252] => u32::from_le_bytes(self.take()?).into(),
            [253] => u64::from_le_bytes(self.take()?),
            [254 | 255] => return None,
            [small] => small.into(),
        })
    }

    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::change_set::ChangeSetId;
    use crate::ids::{ShardIndex, TryId};
    use crate::money::{Amount, Booking, Cents, Currency, Total};
    use crate::order::legacy::{Told, TwoPhaseCommit};
    use crate::order::{CartRole, Item, SubOrderLink};
    use crate::record::GrantRecord;

    fn grants() -> impl Strategy<Value = (ShardIndex, FlowRecord)> {
        let id = "[a-z抢]{1,40}";
        let item = (id, 0..32_u32).prop_map(|(id, bits)| Item {
            promotion_id: id.parse().unwrap(),
            quantity: 1 << bits,
        });
        (
            id,
            vec(item, 1..3),
            "app|web|[a-z][a-z0-9_-]{0,31}",
            any::<(std::net::IpAddr, u64, u32, bool)>(),
        )
            .prop_map(|(id, items, channel, rest)| {
                let (ip, at, pay_within_ms, is_cart) = rest;
                let first_promotion = id.parse().unwrap();
                let cart = Box::new(SubOrderLink {
                    legacy: Some(Box::new(TwoPhaseCommit {
                        try_id: TryId(at),
                        tentative_until: UnixMs(!at),
                        told: Told::Nothing,
                    })),
                    role: CartRole::Other { first_promotion },
                });
                let granted = GrantRecord {
                    order_id: id.parse().unwrap(),
                    pin: id.parse().unwrap(),
                    ip,
                    channel: channel.parse().unwrap(),
                    items: items.into(),
                    at: UnixMs(at),
                    pay_within_ms,
                    cart: is_cart.then_some(cart),
                    revision: std::num::NonZeroU64::new(at % 2 * (at >> (pay_within_ms % 64))),
                };
                (ShardIndex((at % 3) as u8), FlowRecord::Granted(granted))
            })
    }

    /// An amount of more than 64 bits has a size marker that no other number has.
    #[test]
    fn a_booking_of_any_size_is_followed_by_the_next_record() {
        let booked = |paid| {
            let total = Total {
                currency: Currency(*b"CNY"),
                paid: Cents(paid),
                refunded: Cents(0),
            };
            let amount = Amount {
                promotion_id: "a".parse().unwrap(),
                total,
                moved: 0,
            };
            let booking = Booking {
                order_id: "1".parse().unwrap(),
                amounts: [amount].into(),
                refund: None,
                at: UnixMs(1),
            };
            (ShardIndex(0), FlowRecord::Booked(Box::new(booking)))
        };
        let records = [250, u64::MAX.into(), 1 << 80, 251].map(booked);
        let id = ChangeSetId::default();
        let (bytes, mut skimmed) = (ChangeSet::of(id, id, &records).encode(), Vec::new());
        scan_change_set(&bytes, |it| skimmed.push(it == ScannedRecord::Booking)).unwrap();
        assert_eq!(skimmed, [true, true, false, true]);
    }

    proptest! {
        #[test]
        fn the_scan_agrees_with_decoding(decided in vec(grants(), 0..8)) {
            let bytes = ChangeSet::of(ChangeSetId::default(), ChangeSetId::default(), &decided).encode();
            let change_set = ChangeSet::decode(&bytes).unwrap();
            let mut expected = change_set.records().map(|(_, record)| match record {
                FlowRecord::Granted(one) if one.items.len() == 1 && one.cart.is_none() => {
                    ScannedRecord::Grant {
                        promotion_id: one.items[0].promotion_id.as_str(),
                        quantity: one.items[0].quantity,
                        at: one.at,
                    }
                }
                other => ScannedRecord::Record(other),
            });
            scan_change_set(&bytes, |found| assert_eq!(Some(found), expected.next())).unwrap();
            assert_eq!(expected.next(), None);
        }
    }
}
