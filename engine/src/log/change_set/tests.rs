//! Tests of change set ids, and of the two encodings with arbitrary records.

use std::net::IpAddr;
use std::num::NonZeroU64;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::ids::Pin;
use crate::log::change::events_in;
use crate::log::change_set_scan::scan_change_set;
use crate::log::record::GrantRecord;
use crate::model::money::{Amount, Cents, Currency, Posting, Total};
use crate::model::order::{Item, Items, OrderState};

#[test]
fn the_count_of_client_changes_continues_in_the_next_session() {
    let id = ChangeSetId::default().next(7, 3).next(7, 0);
    assert_eq!((id.position(), id.client_changes()), (2, 3));
    let id = id.next(8, 2);
    assert_eq!((id.position(), id.client_changes()), (1, 5));
    assert_eq!(id.seq, 0x50_0001, "the stored layout");
}

#[test]
fn an_id_does_not_repeat_when_its_position_overflows() {
    let last = ChangeSetId { write_session: 7, seq: (1 << POSITION_BITS) - 1 };
    assert!(last.next(7, 0).seq > last.seq);
}

/// Few ids, so that a record often repeats the one before.
fn ids() -> impl Strategy<Value = String> {
    select(vec!["a".to_owned(), "抢".to_owned(), "z".repeat(128)])
}

/// A number of each stored size.
fn numbers() -> impl Strategy<Value = u64> {
    select(vec![0, 1, 251, 1 << 16, u64::MAX])
}

/// The records of a purchase in any sequence, and similar ones that have no short encoding.
fn records() -> impl Strategy<Value = (ShardIndex, FlowRecord)> {
    let texts = (ids(), ids(), ids(), "app|web|shop");
    let numbers = [(); 4].map(|()| numbers());
    let choices = (0..2_u8, 0..7_u8, 0..24_u8, any::<IpAddr>());

    (texts, numbers, choices).prop_map(|(texts, numbers, choices)| {
        let (order_id, promotion_id, pin, channel) = texts;
        let [quantity, at, timeout_or_paid, revision] = numbers;
        let (shard, kind, oddity, ip) = choices;

        let order_id = order_id.parse().unwrap();
        let at = UnixMs(at);
        let item = Item { promotion_id: promotion_id.parse().unwrap(), quantity: quantity as u32 };
        let count = if oddity == 0 { 2 } else { 1 };
        let items: Items = std::iter::repeat_n(item.clone(), count).collect();

        let record = match kind {
            0 | 1 => FlowRecord::Granted(GrantRecord {
                order_id,
                pin: if oddity == 1 { Pin::erased() } else { pin.parse().unwrap() },
                ip,
                channel: channel.parse().unwrap(),
                items,
                at,
                pay_within_ms: timeout_or_paid as u32,
                cart: None,
                revision: NonZeroU64::new(revision),
            }),

            2 | 3 => {
                let from = if oddity == 1 { OrderState::Tentative } else { OrderState::Held };
                FlowRecord::Confirmed { order_id, lines: items, from, at }
            }

            4 | 5 => {
                let total = Total {
                    currency: Currency(if oddity == 1 { *b"EUR" } else { *b"CNY" }),
                    paid: Cents(u128::from(timeout_or_paid) + u128::from(oddity == 2)),
                    refunded: Cents(u128::from(oddity == 3)),
                };
                let moved = i128::from(oddity == 4);
                let amount = Amount { promotion_id: item.promotion_id, total, moved };
                let amounts = std::iter::repeat_n(amount, count).collect();
                let refund = (oddity == 5).then(Box::default);
                FlowRecord::Posted(Posting { order_id, amounts, refund, at })
            }

            _ => FlowRecord::Checkpoint { digest: revision, at },
        };
        (ShardIndex(shard), record)
    })
}

fn change_sets(records_max: usize) -> impl Strategy<Value = ChangeSet> {
    let id = ChangeSetId::default();
    vec(records(), 0..records_max).prop_map(move |records| ChangeSet::of(id, id, &records))
}

fn scanned(change_set: &[u8]) -> Result<Vec<(String, u64)>, DecodeError> {
    let mut runs = Vec::new();
    scan_change_set(change_set, |record, times| runs.push((format!("{record:?}"), times)))?;
    Ok(runs)
}

proptest! {
    #[test]
    fn both_encodings_have_the_same_records_and_the_same_long_size(change_set in change_sets(40)) {
        let long = change_set.encode();
        let short = change_set.encode_with(Encoding::Short);

        prop_assert_eq!(ChangeSet::decode(&short).unwrap(), change_set);
        prop_assert_eq!(scanned(&short).unwrap(), scanned(&long).unwrap());

        prop_assert!(short.len() <= long.len());
        prop_assert_eq!(ChangeSet::long_bytes(&short), long.len() as u64);
        prop_assert_eq!(ChangeSet::long_bytes(&long), long.len() as u64);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn a_damaged_short_change_set_that_decodes_can_be_scanned(change_set in change_sets(6)) {
        let intact = change_set.encode_with(Encoding::Short);
        for position in 0..intact.len() {
            let cut = ChangeSet::decode(&intact[..position]);
            prop_assert!(cut.ok().as_ref() != Some(&change_set));

            for byte in [0, 2, 0x80, 0xa1, 0xc0, 0xe0, 0xff] {
                let mut damaged = intact.to_vec();
                damaged[position] = byte;
                let scan = scanned(&damaged);

                // Damage can turn records into order details, which only the scan reads.
                let sections = ChangeSet::decode(&damaged).map(|decoded| decoded.sections.len());
                prop_assert!(scan.is_ok() || sections.ok() != Some(change_set.sections.len()));
            }
        }
    }
}

#[test]
fn a_short_record_cannot_repeat_a_field_that_no_record_has_stored() {
    // One record: a posting that stores no field.
    assert!(decode_records(&[1, 0xc0]).is_err());
}

/// A change set with these numbers of equal postings on its shards. Nearly all take one byte.
fn repeated_postings(counts: &[usize]) -> Bytes {
    let total = Total { currency: Currency(*b"CNY"), paid: Cents(1), refunded: Cents(0) };
    let amount = Amount { promotion_id: "a".parse().unwrap(), total, moved: 0 };
    let posting = FlowRecord::Posted(Posting {
        order_id: "1".parse().unwrap(),
        amounts: [amount].into(),
        refund: None,
        at: UnixMs(1),
    });

    let section = |(shard, count): (u8, &usize)| ShardRecords {
        shard_index: ShardIndex(shard),
        records: vec![posting.clone(); *count],
    };
    let sections = (0..).zip(counts).map(section).collect();

    let id = ChangeSetId::default();
    ChangeSet { change_set_id: id, prev_id: id, sections }.encode_with(Encoding::Short)
}

#[test]
fn no_reader_expands_more_records_than_a_log_entry_can_hold() {
    let half = DECODED_RECORDS_MAX / 2;
    let largest = ChangeSet::decode(&repeated_postings(&[half, half])).unwrap();
    assert_eq!(largest.records().count(), DECODED_RECORDS_MAX);

    let too_large = repeated_postings(&[half, half + 1]);
    let errors = [
        ChangeSet::decode(&too_large).err(),
        ChangeSet::records_of(ShardIndex(1), &too_large).err(),
        events_in(&too_large).err(),
    ];
    for error in errors {
        assert_eq!(error.map(|error| error.to_string()), Some(too_many_records().to_string()));
    }
}
