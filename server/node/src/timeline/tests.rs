//! Cases that are too slow for black-box tests: ageing over days, a full store, and file
//! corruption.

use std::fs;

use qiang_engine::change_set_scan::ScannedRecord;
use qiang_engine::command::Code;
use qiang_engine::{PromotionId, Rejection, UnixMs};
use qiang_testkit::{GoldenFolder, golden};

use super::file::{StoreFile, block};
use super::kind::RefusalReason;
use super::refusals::RefusalCounts;
use super::series::{DAY, HOUR, MINUTE, Second, second_of};
use super::*;

const TOO_LATE: CountKind = CountKind::Refused(RefusalReason::SoldOut);

/// The time `second` seconds after a fixed midnight.
fn at(second: Second) -> UnixMs {
    UnixMs(u64::from(21_000 * DAY + second) * 1000)
}

fn id(name: &str) -> PromotionId {
    name.parse().unwrap()
}

fn grant(store: &mut TimelineStore, promotion_id: &str, quantity: u32, second: Second) {
    store.apply(ScannedRecord::Grant { promotion_id, quantity, at: at(second) }, 1);
    store.end_entry();
}

/// A refusal of `A` in each of these seconds.
fn too_late(seconds: impl IntoIterator<Item = Second>) -> RefusalCounts {
    let refusals = Refusals::default();
    let rejection = Rejection::new(Code::SoldOut { remaining: 0 }, Some(id("A")));
    for second in seconds {
        refusals.count(&Refusal::Rejected(rejection.clone()), at(second));
    }
    refusals.take().remove(0)
}

/// Ten units of `A`, sold in the seconds 1 and 2.
fn sold_out() -> TimelineStore {
    let mut store = TimelineStore::default();
    store.create(&id("A"), 10, at(0));
    grant(&mut store, "A", 6, 1);
    grant(&mut store, "A", 4, 2);
    store
}

fn timeline_query(range: Option<(Second, Second)>) -> TimelineQuery {
    TimelineQuery {
        promotion_id: Some(id("A")),
        from: range.map(|(from, _)| at(from)),
        to: range.map(|(_, to)| at(to)),
        steps_max: 3600,
    }
}

/// The merged timeline of `A`, which has no stock left.
fn merged(stores: &[&TimelineStore], range: Option<(Second, Second)>) -> MergedTimeline {
    let part = |store: &&TimelineStore| {
        NodeTimeline::of(store, &timeline_query(range), &[(id("A"), 0)], &Memberships::new())
    };
    MergedTimeline::of(&timeline_query(range), stores.iter().map(part).collect())
}

#[test]
fn next_morning_the_rush_and_the_last_hour_are_in_seconds_and_the_night_in_minutes() {
    let mut store = sold_out();
    store.add_refusals(&too_late(2..9 * HOUR));
    store.compact(usize::MAX, second_of(at(9 * HOUR)));
    let rush = merged(&[&store], Some((0, 4)));
    assert_eq!(rush.remaining, [10, 4, 0, 0]);
    assert_eq!(rush.counts[&TOO_LATE], [0, 0, 1, 1]);
    assert_eq!(rush.sold_out_at, Some(at(2)));
    let night = merged(&[&store], Some((HOUR + 5, HOUR + 65)));
    assert_eq!((night.from, night.step_ms), (Some(at(HOUR)), 60_000));
    assert_eq!(night.counts[&TOO_LATE], [60, 60]);
    let last_hour = merged(&[&store], Some((8 * HOUR, 9 * HOUR)));
    assert_eq!(last_hour.counts[&TOO_LATE], vec![1; 3600]);
}

#[test]
fn minutes_stay_for_a_month_and_sums_for_ever() {
    let mut store = sold_out();
    store.add_refusals(&too_late((0..33 * DAY).step_by(60)));
    store.compact(usize::MAX, second_of(at(33 * DAY)));
    let month_ago = merged(&[&store], Some((2 * DAY, 2 * DAY + 2 * MINUTE)));
    assert_eq!(month_ago.counts[&TOO_LATE], [1, 1]);
    assert_eq!(merged(&[&store], None).counts[&TOO_LATE], [1440; 33]);
}

#[test]
fn a_full_store_keeps_its_limit_the_busiest_sale_and_the_total() {
    const WEIGHT_MAX: usize = 4000;
    let mut store = sold_out();
    store.add_refusals(&too_late([2; 100]));
    let before = merged(&[&store], None);
    for number in 0..10_000 {
        grant(&mut store, &format!("p{}", number % 1000), 1, number / 100);
        if store.weight > WEIGHT_MAX {
            store.compact(WEIGHT_MAX, second_of(at(100)));
        }
        let sales = store.promotions.values();
        assert!(sales.map(sale::Sale::weight).sum::<usize>() <= WEIGHT_MAX);
    }
    assert_eq!(merged(&[&store], None), before);
    assert_eq!(store.all.grabs_since(0), 10_102);
}

#[test]
fn unknown_promotion_ids_use_no_memory() {
    let refusals = Refusals::default();
    for number in 0..1000 {
        let rejection = Rejection::new(Code::PromotionNotFound, Some(id(&number.to_string())));
        refusals.count(&Refusal::Rejected(rejection), at(0));
    }
    let mut store = TimelineStore::default();
    store.add_refusals(&refusals.take()[0]);
    assert_eq!((store.weight, store.all.grabs_since(0)), (1, 1000));
}

#[test]
fn a_full_memory_and_full_disks_have_their_own_codes() {
    let counted = |code| {
        let refusals = Refusals::default();
        refusals.count(&Refusal::Rejected(Rejection::new(code, None)), at(0));
        let tally = refusals.take().remove(0);
        let kind = tally.unnamed.cells().iter().map(|cell| cell.kind).next();
        match kind {
            Some(CountKind::Refused(reason)) => reason.as_str(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(counted(Code::MemoryFull), "memory_full");
    assert_eq!(counted(Code::DiskFull), "disk_full");
    assert_eq!(counted(Code::ShardFull), "overloaded");
}

#[test]
fn flows_come_from_the_most_advanced_node_and_refusals_from_all() {
    let (mut ahead, mut behind) = (sold_out(), TimelineStore::default());
    behind.create(&id("A"), 10, at(0));
    grant(&mut behind, "A", 6, 1);
    ahead.add_refusals(&too_late([2]));
    behind.add_refusals(&too_late([3, 2 * HOUR]));
    let both = merged(&[&ahead, &behind], None);
    assert_eq!(both, merged(&[&behind, &ahead], None));
    assert_eq!((both.step_ms, both.remaining.len()), (5000, 1441));
    assert_eq!(both.counts[&CountKind::Granted][0], 10);
    assert_eq!(both.counts[&TOO_LATE][0], 2);
    assert_eq!(both.counts[&TOO_LATE][1440], 1);
}

#[test]
fn after_a_gap_past_stock_is_derived_from_current_stock() {
    let mut store = TimelineStore::default();
    store.create(&id("A"), 100, at(0));
    store.skip_to(50);
    grant(&mut store, "A", 6, 1);
    grant(&mut store, "A", 4, 2);
    assert_eq!(merged(&[&store], None), merged(&[&sold_out()], None));
    let mut earlier = sold_out();
    earlier.skip_to(50);
    assert_eq!(merged(&[&earlier], None).sold_out_at, Some(at(2)));
}

#[test]
fn a_reused_id_starts_a_new_timeline() {
    let mut store = sold_out();
    store.add_refusals(&too_late([3]));
    store.create(&id("A"), 5, at(DAY));
    grant(&mut store, "A", 1, DAY);
    let rebuilt = merged(&[&store], None);
    assert_eq!((rebuilt.remaining, rebuilt.sold_out_at), (vec![4], None));
}

const STORED: GoldenFolder = GoldenFolder::Binary("tests/data");

#[test]
fn the_peer_message_format_is_stable() {
    let mut store = sold_out();
    store.add_refusals(&too_late([2]));
    let timeline_query = timeline_query(Some((0, 4)));
    let part = NodeTimeline::of(&store, &timeline_query, &[(id("A"), 0)], &Memberships::new());
    let message = codec::encode(&(timeline_query, part));
    assert_eq!(golden(STORED, "timeline_part_1", &message), message);
    let newer_reasons = (RefusalReason::MemoryFull, RefusalReason::DiskFull);
    let reasons = codec::encode(&newer_reasons);
    assert_eq!(golden(STORED, "timeline_reasons_16", &reasons), reasons);
}

#[test]
fn the_file_format_is_stable_and_corruption_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let (mut file, mut store) = (StoreFile::in_dir(dir.path()), sold_out());
    let first = block(&store);
    file.replace(&first).unwrap();
    file.append(&too_late([2, 3]));
    store.add_refusals(&too_late([2, 3]));
    assert_eq!(file.load().unwrap().promotions, store.promotions);
    let whole = fs::read(&file.path).unwrap();
    for position in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[position] ^= 1;
        for damaged in [&flipped[..], &whole[..position]] {
            fs::write(&file.path, damaged).unwrap();
            let expected = (position >= first.len()).then(|| sold_out().promotions);
            assert_eq!(file.load().ok().map(|store| store.promotions), expected);
        }
    }
    assert_eq!(golden(STORED, "timeline_1", &whole), whole);
}
