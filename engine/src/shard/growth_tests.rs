//! The work of a rare command does not grow with the orders and promotions that it leaves alone.

mod erasure;

use std::net::{IpAddr, Ipv6Addr};

use super::key_filter::Filters;
use super::rules::promotions::{find_holders, list_promotions};
use super::state::buyers::KEY_HASHES;
use super::state::discarded::Discards;
use super::state::numbers::{OrderSlot, PromotionNumber};
use super::state::slab::SLOT_READS;
use super::{Decision, DecisionContext, PROMOTION_READS, Shard, ShardSet};
use crate::ids::{PromotionId, ShardIndex, UnixMs};
use crate::limits::PROMOTIONS_SCAN_BUDGET;
use crate::model::command::{
    Answer, Code, Command, Grab, NewestPosition, OrderFilter, OrderSearch, OrderStage, Position,
    PromotionChange, Rejection, sum_items,
};
use crate::model::promotion::{Channel, Limits, PromotionState, Terms};
use crate::model::waiting_list::WaitingList;

/// The number of unrelated orders or promotions. It is far above the work that the tests allow.
const OTHERS: usize = 2_000;

fn context() -> DecisionContext {
    DecisionContext::at(UnixMs(1_000))
}

fn execute(shard: &mut Shard, command: &Command) -> Result<Answer, Rejection> {
    match ShardSet::new([&*shard]).decide(ShardIndex(0), command, &context())? {
        Decision::Answer(answer) => Ok(answer),
        Decision::Records(records) | Decision::Paid(records, _) => {
            for (_, record) in &records {
                shard.apply(record).unwrap();
            }
            Ok(ShardSet::new([&*shard]).answer_to(&records, &context()))
        }
    }
}

/// Returns the result of `work`, and how many slots and promotions it read and keys it looked up.
fn count_work<T>(work: impl FnOnce() -> T) -> (T, u64) {
    let total = || SLOT_READS.get() + PROMOTION_READS.get() + KEY_HASHES.get();
    let before = total();
    (work(), total() - before)
}

fn create(shard: &mut Shard, id: &str, quantity: u64, terms: Terms) {
    let create = Command::CreatePromotion {
        promotion_id: id.parse().unwrap(),
        quantity,
        terms: Box::new(terms),
    };
    execute(shard, &create).unwrap();
}

fn shard_with(ids: &[&str]) -> Shard {
    let mut shard = Shard::new(1);
    for id in ids {
        create(&mut shard, id, 1_000_000, Terms::default());
    }
    shard
}

fn grab(id: &str, order: &str, pin: &str) -> Grab {
    Grab::new(
        order.parse().unwrap(),
        pin.parse().unwrap(),
        [10, 0, 0, 1].into(),
        Channel::App,
        sum_items([(id.parse().unwrap(), 1)]).unwrap(),
    )
}

fn hold(shard: &mut Shard, id: &str, order: &str, pin: &str) {
    execute(shard, &Command::Grab(grab(id, order, pin))).unwrap();
}

fn buy(shard: &mut Shard, id: &str, order: &str, pin: &str) {
    hold(shard, id, order, pin);
    let confirm =
        Command::Confirm { order_id: order.parse().unwrap(), promotion_hint: None, payment: None };
    execute(shard, &confirm).unwrap();
}

/// Grants [`OTHERS`] orders, each to another account on another IPv6 network.
fn hold_others(shard: &mut Shard, id: &str) {
    for number in 0..OTHERS {
        let name = format!("other-{number}");
        let ip = IpAddr::V6(Ipv6Addr::from_bits((number as u128 + 1) << 64));
        let grab = grab(id, &name, &name);
        execute(shard, &Command::Grab(Grab { ip, ..grab })).unwrap();
    }
}

/// Removes an order, as a purge does.
fn remove(shard: &mut Shard, order: &str) {
    shard.take_order(shard.orders.slot_of(&order.parse().unwrap()).unwrap());
}

fn change_of_limits(id: &str, limits: Limits) -> Command {
    Command::ChangePromotion {
        promotion_id: id.parse().unwrap(),
        change: Box::new(PromotionChange { limits: Some(limits), ..PromotionChange::default() }),
    }
}

/// Changes a promotion's limits. Returns the work that it took.
fn set_limits(shard: &mut Shard, id: &str, limits: Limits) -> u64 {
    count_work(|| execute(shard, &change_of_limits(id, limits)).unwrap()).1
}

fn refusal_of(shard: &mut Shard, grab: Grab) -> Option<Code> {
    let rejection = execute(shard, &Command::Grab(grab)).err();
    rejection.map(|rejection| rejection.code)
}

#[test]
fn a_change_of_count_waiting_reads_only_the_orders_of_its_promotion() {
    let mut shard = shard_with(&["B"]);
    create(&mut shard, "pool", 9, Terms::default());
    let terms = Terms {
        waiting_list: Some(WaitingList::of(9)),
        pools: vec!["pool".parse().unwrap()],
        ..Terms::default()
    };
    create(&mut shard, "member", 0, terms);
    for order in ["o-1", "o-2"] {
        let mut order = grab("member", order, "alice");
        order.wait = true;
        execute(&mut shard, &Command::Grab(order)).unwrap();
    }
    hold_others(&mut shard, "B");
    for id in ["member", "pool"] {
        for (ignores_waiting, expected) in [(true, 0), (false, 2)] {
            let limits = Limits { ignores_waiting, ..Limits::default() };
            let work = set_limits(&mut shard, id, limits);
            assert!(work < 500, "{work} for {id}");
            let own = shard.pin_units().filter(|(of, ..)| of.as_str() == id);
            assert_eq!(own.map(|(.., units)| units).sum::<u32>(), expected, "{id}");
        }
    }
}

#[test]
fn a_new_ipv6_prefix_reads_no_addresses_that_were_purged() {
    let mut shard = shard_with(&["A", "B"]);
    let from = |order, ip: &str| Grab { ip: ip.parse().unwrap(), ..grab("A", order, order) };
    hold_others(&mut shard, "B");
    assert_eq!(refusal_of(&mut shard, from("o-1", "2001:db8::1")), None);
    // With more orders than addresses, the recount reads the addresses.
    assert_eq!(refusal_of(&mut shard, from("o-0", "2001:db8::1")), None);
    for number in 0..OTHERS {
        remove(&mut shard, &format!("other-{number}"));
    }
    let limits = Limits { per_ip: Some(1), ipv6_prefix: Some(64), ..Limits::default() };
    let work = set_limits(&mut shard, "A", limits);
    assert!(work < 500, "{work}");
    let refusal = refusal_of(&mut shard, from("o-2", "2001:db8::2"));
    assert_eq!(refusal, Some(Code::IpLimit));
}

#[test]
fn a_new_period_reads_only_the_orders_of_its_promotion() {
    let mut shard = shard_with(&["A", "B"]);
    hold(&mut shard, "A", "o-0", "bob");
    hold_others(&mut shard, "B");
    hold(&mut shard, "A", "o-1", "alice");
    let limits = Limits { per_pin: Some(1), period_ms: Some(60_000), ..Limits::default() };
    let work = set_limits(&mut shard, "A", limits);
    assert!(work < 500, "{work}");
    let refusal = refusal_of(&mut shard, grab("A", "o-2", "alice"));
    assert_eq!(refusal, Some(Code::PinLimit));
}

#[test]
fn a_new_ipv6_prefix_reads_only_the_addresses_of_its_promotion() {
    let mut shard = shard_with(&["A", "B"]);
    let from = |order, ip: &str| Grab { ip: ip.parse().unwrap(), ..grab("A", order, order) };
    assert_eq!(refusal_of(&mut shard, from("o-1", "2001:db8::1")), None);
    hold_others(&mut shard, "B");
    let limits = Limits { per_ip: Some(1), ipv6_prefix: Some(64), ..Limits::default() };
    let work = set_limits(&mut shard, "A", limits);
    assert!(work < 500, "{work}");
    let refusal = refusal_of(&mut shard, from("o-2", "2001:db8::2"));
    assert_eq!(refusal, Some(Code::IpLimit));
}

/// The newest order after the cursor `after`, and the work of finding it in one step.
fn newest(shard: &mut Shard, after: Option<u64>) -> (String, u64) {
    let search = Command::FindOrders(Box::new(OrderSearch {
        filter: OrderFilter::default(),
        after: after.map(|time| (UnixMs(time), None)),
        from: Some(Position::Newest(NewestPosition::START)),
        wanted: 1,
    }));
    match count_work(|| execute(shard, &search).unwrap()) {
        (Answer::FoundOrders { orders, .. }, work) => (orders[0].order_id.to_string(), work),
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_work_of_finding_the_newest_orders_does_not_grow_with_the_older_ones() {
    let mut shard = shard_with(&["A"]);
    let hold_at = |shard: &mut Shard, number: u64| {
        let name = format!("o-{number}");
        let grab = Command::Grab(grab("A", &name, &name));
        let context = DecisionContext::at(UnixMs(number));
        let decided = ShardSet::new([&*shard]).decide(ShardIndex(0), &grab, &context);
        let Ok(Decision::Records(records)) = decided else {
            panic!("{name} is not granted");
        };
        for (_, record) in &records {
            shard.apply(record).unwrap();
        }
    };
    (1..=2_048).for_each(|number| hold_at(&mut shard, number));
    let (_, work_at_first) = newest(&mut shard, None);
    (2_049..=8_192).for_each(|number| hold_at(&mut shard, number));
    assert_eq!(newest(&mut shard, None), ("o-8192".to_owned(), work_at_first));

    // After a purge, the newest order has one of the first slots.
    remove(&mut shard, "o-7");
    hold_at(&mut shard, 9_000_000);
    assert_eq!(newest(&mut shard, None).0, "o-9000000");
    let (found, work) = newest(&mut shard, Some(3_000));
    assert_eq!(found, "o-2999");
    assert!(work < 2 * work_at_first, "{work}");
}

#[test]
fn a_search_and_a_call_off_read_only_the_paid_orders_of_their_promotion() {
    let mut shard = shard_with(&["A", "B"]);
    buy(&mut shard, "A", "o-1", "alice");
    hold_others(&mut shard, "B");
    buy(&mut shard, "A", "o-2", "bob");
    let promotion_id: PromotionId = "A".parse().unwrap();
    let search = Command::FindOrders(Box::new(OrderSearch {
        filter: OrderFilter {
            promotion_id: Some(promotion_id.clone()),
            state: Some(OrderStage::Confirmed),
            ..OrderFilter::default()
        },
        after: None,
        from: None,
        wanted: 9,
    }));
    let (found, work) = count_work(|| execute(&mut shard, &search).unwrap());
    assert!(matches!(found, Answer::FoundOrders { orders, next: None, .. } if orders.len() == 2));
    assert!(work < 500, "{work}");

    execute(&mut shard, &Command::EndPromotion { promotion_id }).unwrap();
    let (found, work) = count_work(|| {
        find_holders(&shard.promotions, &shard.orders, PromotionNumber(0), true, OrderSlot::MIN)
    });
    assert!(matches!(found, Answer::Holders { order_ids, next: None } if order_ids.len() == 2));
    assert!(work < 500, "{work}");
}

/// A sequencer's shard, whose promotion `A` has many orders, a period and an IPv6 prefix.
fn live_shard_with_limits() -> Shard {
    let mut shard = shard_with(&["A"]);
    let limits = Limits {
        per_ip: Some(1),
        ipv6_prefix: Some(64),
        period_ms: Some(60_000),
        ..Limits::default()
    };
    set_limits(&mut shard, "A", limits);
    hold_others(&mut shard, "A");
    shard.register_keys(&Filters::sized_for([&shard].into_iter()), ShardIndex(0));
    shard
}

#[test]
fn the_tables_of_removed_limits_are_left_for_another_thread_to_free() {
    let mut live = live_shard_with_limits();
    let mut replayed = live.clone();
    replayed.discards = Discards::default();
    let discarded = [&mut live, &mut replayed].map(|shard| {
        set_limits(shard, "A", Limits::default());
        for limit in shard.take_removed_limits() {
            shard.free_table_of(limit);
        }
        assert_eq!(shard.buyers.optional_limits_bytes(), 0);
        shard.take_discarded().len()
    });
    assert_eq!(discarded, [2, 0]);
}

#[test]
fn reverting_the_removal_of_limits_reads_no_orders() {
    let mut shard = live_shard_with_limits();
    let removal = change_of_limits("A", Limits::default());
    let decision = ShardSet::new([&shard]).decide(ShardIndex(0), &removal, &context());
    let Ok(Decision::Records(records)) = decision else {
        panic!("{decision:?}");
    };
    shard.apply(&records[0].1).unwrap();
    // Filters that are rebuilt meanwhile must still know the networks.
    let filters = Filters::sized_for([&shard].into_iter());
    shard.register_keys(&filters, ShardIndex(0));
    let ((), work) = count_work(|| shard.revert(&records[0].1).unwrap());
    assert!(work < 500, "{work}");
    let (buyers, network) = (filters.buyers(ShardIndex(0)), Ipv6Addr::from_bits(7 << 64));
    assert!(buyers.may_have(buyers.network(&"A".parse().unwrap(), network)));
    let ip = Ipv6Addr::from_bits(network.to_bits() + 1).into();
    let neighbour = grab("A", "o-1", "alice");
    let refusal = refusal_of(&mut shard, Grab { ip, ..neighbour });
    assert_eq!(refusal, Some(Code::IpLimit));
}

#[test]
fn a_list_by_state_ends_at_its_scan_limit_and_is_resumed_without_a_loss() {
    let mut shard = Shard::new(1);
    let ids: Vec<String> =
        (0..4 * PROMOTIONS_SCAN_BUDGET).map(|number| format!("p-{number:05}")).collect();
    let is_sold_out = |number: &usize| number % 1_500 == 1_023;
    for (number, id) in ids.iter().enumerate() {
        create(&mut shard, id, (!is_sold_out(&number)).into(), Terms::default());
    }
    let list = |after: Option<PromotionId>| {
        let (state, shards) = (Some(PromotionState::SoldOut), ShardSet::new([&shard]));
        list_promotions(&shard, &shards, state, None, after.as_ref(), 9, &context())
    };
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let (page, work) = count_work(|| list(after));
        assert!(work < 3 * PROMOTIONS_SCAN_BUDGET as u64, "{work}");
        let (views, next) = match page {
            Answer::PromotionsUpTo { views, scanned_to } => (views, Some(scanned_to)),
            Answer::Promotions(views) => (views, None),
            other => panic!("not a page: {other:?}"),
        };
        found.extend(views);
        after = next;
        if after.is_none() {
            break;
        }
    }
    let found_ids: Vec<_> = found.iter().map(|view| view.promotion.id.as_str()).collect();
    assert_eq!(found_ids, ["p-01023", "p-02523", "p-04023"]);
}
