//! A fast scan of an encoded change set, for readers that only count. Nearly all records are grants
//! of one item. For those, the scan skips the order id and the buyer, which cost the most to
//! decode.
//!
//! Invariant: the scan reports the same values as [`ChangeSet::decode`].

use crate::change_set::{ChangeSet, details_of, sections_in};
use crate::codec::{self, DecodeError};
use crate::ids::UnixMs;
use crate::record::FlowRecord;

/// The variant index of [`FlowRecord::Granted`] in the stored format.
const GRANTED: u64 = 3;

/// The variant index of [`Channel::Declared`](crate::promotion::Channel::Declared). The channel's
/// name is stored after it.
const DECLARED_CHANNEL: u64 = 4;

/// The marker in the last field of a grant that says that a revision comes before the link.
const REVISION: u64 = 2;

/// A record, possibly only partly decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScannedRecord<'a> {
    /// An order of one item was granted.
    Grant {
        promotion_id: &'a str,
        quantity: u32,
        at: UnixMs,
    },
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
            let mut rest = ByteReader(bytes);
            if let Some(grant) = rest.take_grant() {
                bytes = rest.0;
                visit(grant);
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
            let details = details_of(shard, change_set)?;
            let mut extras = details.iter().filter_map(|(_, details)| details.extras());
            has_pools = extras.any(|extras| !extras.pools.is_empty());
        }
    }
    Ok(has_pools)
}

/// Bytes that are still to be read.
struct ByteReader<'a>(&'a [u8]);

impl<'a> ByteReader<'a> {
    fn take_grant(&mut self) -> Option<ScannedRecord<'a>> {
        self.take_number().filter(|kind| *kind == GRANTED)?;
        let (_order_id, _pin) = (self.take_text()?, self.take_text()?);
        let ip_bytes = if self.take_number()? == 0 { 4 } else { 16 };
        let (_ip, channel) = (self.0.split_off(..ip_bytes)?, self.take_number()?);
        if channel == DECLARED_CHANNEL {
            self.take_text()?;
        }
        self.take_number().filter(|items| *items == 1)?;
        let promotion_id = str::from_utf8(self.take_text()?).ok()?;
        let quantity = self.take_number()?.try_into().ok()?;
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

    fn take_text(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.take_number()?).ok()?;
        self.0.split_off(..length)
    }

    /// Reads a bincode varint: either one byte, or a size marker followed by the number.
    fn take_number(&mut self) -> Option<u64> {
        Some(match self.take()? {
            [251] => u16::from_le_bytes(self.take()?).into(),
            [252] => u32::from_le_bytes(self.take()?).into(),
            [253] => u64::from_le_bytes(self.take()?),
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
