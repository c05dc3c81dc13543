use proptest::prelude::*;

use super::*;
use crate::codec;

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
            FlowRecord::Booked(Box::new(Booking {
                order_id: order_id(),
                amounts: [amount].into(),
                refund: None,
                at,
            })),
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
    let record = ByteReader::attempt(&mut bytes, PurchaseRecord::take)?;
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
                for byte in (0..=5).chain(250..=255).chain([b' ']) {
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
