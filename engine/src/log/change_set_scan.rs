//! A fast scan of an encoded change set, for readers that count orders and units. It skips the ids
//! in the records of a purchase (`PurchaseRecord`) and in their order details. It also reports a
//! run of equal grants or payments at once.
//!
//! Invariant: the scan reports the same values as [`ChangeSet::decode`], without the postings.

use crate::codec::{self, DecodeError};
use crate::ids::UnixMs;
use crate::log::change_set::{ChangeSet, encoded_details_of, sections_in};
use crate::log::details::{OrderDetails, SHORT_WITH_PIN, SHORT_WITHOUT_PIN};
use crate::log::record::{ByteReader, FlowRecord, PurchaseReader, PurchaseStep};

/// The marker in the last field of order details that says that a release and extras follow.
const WITH_EXTRAS: u8 = 2;

/// The marker in an order's extras that says that the order has a checkout.
const WITH_CHECKOUT: u8 = 3;

/// The size of a currency code.
const CURRENCY_BYTES: usize = 3;

/// A record, possibly only partly decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScannedRecord<'a> {
    /// An order of one item was granted.
    Grant { promotion_id: &'a str, quantity: u32, at: UnixMs },
    /// A held order with one item on this shard was paid.
    Payment { promotion_id: &'a str, quantity: u32, at: UnixMs },
    /// Any other record.
    Record(&'a FlowRecord),
}

/// Calls `visit` for the records of an encoded change set, each with how often it occurs in a row.
/// Returns whether any of the records belongs to an order that has pools.
pub fn scan_change_set(
    change_set: &[u8],
    mut visit: impl FnMut(ScannedRecord<'_>, u64),
) -> Result<bool, DecodeError> {
    ChangeSet::peek(change_set)?;

    let mut has_pools = false;
    for section in sections_in(change_set) {
        let (shard, mut bytes) = section?;
        let mut needs_details = false;
        let mut purchases = PurchaseReader::default();
        let mut run: Option<(Step<'_>, u64)> = None;

        for _ in 0..codec::take::<usize>(&mut bytes)? {
            if let Some(record) = ByteReader::attempt(&mut bytes, |reader| purchases.take(reader)) {
                let (is_grant, quantity) = match record.step {
                    PurchaseStep::Grant { quantity, .. } => (true, quantity),
                    PurchaseStep::Payment { quantity } => (false, quantity),
                    PurchaseStep::Posting(_) => continue,
                };
                needs_details |= !is_grant;

                let step =
                    Step { is_grant, quantity, at: record.at, promotion_id: record.promotion_id };
                match &mut run {
                    Some((first, times)) if *first == step => *times += 1,
                    _ => report(run.replace((step, 1)), &mut visit)?,
                }
                continue;
            }

            report(run.take(), &mut visit)?;
            let record = codec::take(&mut bytes)?;
            match &record {
                FlowRecord::Placed(placed) => has_pools |= !placed.pools.is_empty(),
                FlowRecord::OrderReplaced(replaced) => {
                    has_pools |= !replaced.after.extras().pools.is_empty();
                }
                FlowRecord::Posted(_) => continue,
                _ => needs_details = true,
            }
            visit(ScannedRecord::Record(&record), 1);
        }
        report(run, &mut visit)?;

        if needs_details && !has_pools {
            has_pools = have_pools(encoded_details_of(shard, change_set)?)?;
        }
    }
    Ok(has_pools)
}

/// A grant or a payment, without its order and its buyer.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Step<'a> {
    is_grant: bool,
    quantity: u32,
    at: UnixMs,
    promotion_id: &'a [u8],
}

/// Passes a run of equal steps to `visit`, if there is one.
fn report(
    run: Option<(Step<'_>, u64)>,
    visit: &mut impl FnMut(ScannedRecord<'_>, u64),
) -> Result<(), DecodeError> {
    let Some((Step { is_grant, quantity, at, promotion_id }, times)) = run else {
        return Ok(());
    };
    let promotion_id = str::from_utf8(promotion_id)
        .map_err(|inner| bincode::error::DecodeError::Utf8 { inner })?;

    let record = if is_grant {
        ScannedRecord::Grant { promotion_id, quantity, at }
    } else {
        ScannedRecord::Payment { promotion_id, quantity, at }
    };
    visit(record, times);
    Ok(())
}

/// Whether any of these encoded order details has pools.
fn have_pools(mut bytes: &[u8]) -> Result<bool, DecodeError> {
    while !bytes.is_empty() {
        if ByteReader::attempt(&mut bytes, skip_details_without_pools).is_none() {
            let (_, details): (usize, OrderDetails) = codec::take(&mut bytes)?;
            if details.extras().is_some_and(|extras| !extras.pools.is_empty()) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Skips a record's position and its [`OrderDetails`].
fn skip_details_without_pools(reader: &mut ByteReader<'_>) -> Option<()> {
    let _position = reader.take_u64()?;
    let marker = reader.take_small()?;
    if matches!(marker, 1 | SHORT_WITH_PIN) {
        let _pin = reader.take_text()?;
    }
    if matches!(marker, SHORT_WITHOUT_PIN | SHORT_WITH_PIN) {
        return Some(());
    }

    for _item in 0..reader.take_small()? {
        let _promotion_id = reader.take_text()?;
        let _quantity = reader.take_u32()?;
    }

    for _price in 0..reader.take_small()? {
        if reader.take_small()? == 1 {
            let _cents = reader.take_u64()?;
            let _currency = reader.take::<CURRENCY_BYTES>()?;
        }
    }

    match reader.take_small()? {
        0 => Some(()),
        WITH_EXTRAS => reader.skip(0).and_then(|()| skip_checkout(reader)),
        _ => None,
    }
}

/// Skips an order's extras, if they have a checkout and nothing else.
fn skip_checkout(reader: &mut ByteReader<'_>) -> Option<()> {
    // The order has no listing.
    reader.skip(0)?;

    // It has a checkout, without missing items or key owners.
    reader.skip(WITH_CHECKOUT)?;
    reader.skip(0)?;
    reader.skip(0)?;
    let _revision = reader.take_u64()?;
    let _reuse = reader.take_small()?;

    // The lengths of `earlier_unpaid`, `pools`, `keys`, `additions` and `abandoned`.
    (reader.take()? == [0; 5]).then_some(())
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::ids::{ShardIndex, TryId};
    use crate::log::change_set::ChangeSetId;
    use crate::log::record::GrantRecord;
    use crate::model::money::{Amount, Cents, Currency, Posting, Total};
    use crate::model::order::legacy::{Told, TwoPhaseCommit};
    use crate::model::order::{CartRole, Item, OrderState, SubOrderLink};

    fn grants() -> impl Strategy<Value = (ShardIndex, FlowRecord)> {
        let id = "[a-z抢]{1,40}";
        let item = (id, 0..32_u32)
            .prop_map(|(id, bits)| Item { promotion_id: id.parse().unwrap(), quantity: 1 << bits });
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
    fn a_posting_of_any_size_is_followed_by_the_next_record() {
        let posted = |paid| {
            let total =
                Total { currency: Currency(*b"CNY"), paid: Cents(paid), refunded: Cents(0) };
            let amount = Amount { promotion_id: "a".parse().unwrap(), total, moved: 0 };
            let posting = Posting {
                order_id: "1".parse().unwrap(),
                amounts: [amount].into(),
                refund: None,
                at: UnixMs(1),
            };
            (ShardIndex(0), FlowRecord::Posted(posting))
        };
        let item = Item { promotion_id: "a".parse().unwrap(), quantity: 2 };
        let payment = FlowRecord::Confirmed {
            order_id: "1".parse().unwrap(),
            lines: [item].into(),
            from: OrderState::Held,
            at: UnixMs(1),
        };
        let paid = |cents| [(ShardIndex(0), payment.clone()), posted(cents)];
        let records = [250, u64::MAX.into(), 1 << 80, 251].map(paid).concat();
        let id = ChangeSetId::default();
        let (bytes, mut runs) = (ChangeSet::of(id, id, &records).encode(), Vec::new());
        scan_change_set(&bytes, |_, times| runs.push(times)).unwrap();
        assert_eq!(runs, [3, 1]);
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
            scan_change_set(&bytes, |found, times| {
                (0..times).for_each(|_| assert_eq!(Some(found), expected.next()));
            }).unwrap();
            assert_eq!(expected.next(), None);
        }
    }
}
