//! An erasure finds an account's orders, and the work of each step is bounded.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::model::command::{Basis, ErasureStep, OrderChange};
use crate::model::order::OrderState;
use crate::shard::rules::purchase_limits::LISTED_MAX;
use crate::shard::state::buyers::PIN_GROUPS;

/// With few groups of promotions, a test fills each group quickly.
const FEW_GROUPS: u32 = 2;

/// With this many promotions, each of the few groups has more orders than one step erases.
const MANY: usize = 260 * FEW_GROUPS as usize;

fn transfer(shard: &mut Shard, order: &str, pin: &str) {
    let change =
        OrderChange { pin: Some(pin.parse().unwrap()), ..OrderChange::of(&order.parse().unwrap()) };
    execute(shard, &Command::ChangeOrder(Box::new(change))).unwrap();
}

fn erase(shard: &mut Shard, pin: &str) -> Result<Answer, Rejection> {
    let erase =
        Command::ErasePin { pin: pin.parse().unwrap(), is_resumed: false, may_complete: false };
    execute(shard, &erase)
}

fn erased(orders: u32) -> Answer {
    Answer::Erased(ErasureStep::Orders(orders))
}

/// Creates promotions, in each of which `alice` pays an order with the promotion's id.
fn buy_from_many(shard: &mut Shard, promotions: usize) {
    for number in 0..promotions {
        let id = format!("p-{number}");
        create(shard, &id, 9, Terms::default());
        buy(shard, &id, &id, "alice");
    }
}

#[test]
fn an_erasure_does_not_visit_the_promotions_of_other_buyers() {
    let mut shard = shard_with(&["first"]);
    for number in 0..OTHERS {
        let name = format!("other-{number}");
        create(&mut shard, &name, 9, Terms::default());
        hold(&mut shard, &name, &name, &name);
    }
    buy(&mut shard, "first", "o-1", "alice");
    buy(&mut shard, "other-1999", "o-2", "alice");
    let (step, work) = count_work(|| erase(&mut shard, "alice"));
    assert_eq!(step, Ok(erased(2)));
    assert!(work < 500, "{work}");
}

#[test]
fn an_erasure_reads_no_other_orders_after_the_oldest_of_many_was_purged() {
    let work_beside = |has_others| {
        let mut shard = shard_with(&["A", "B"]);
        for number in 0..100 {
            buy(&mut shard, "A", &format!("o-{number}"), "alice");
        }
        if has_others {
            hold_others(&mut shard, "B");
        }
        remove(&mut shard, "o-0");
        let (step, work) = count_work(|| erase(&mut shard, "alice"));
        assert_eq!(step, Ok(erased(99)));
        work
    };
    assert_eq!(work_beside(true), work_beside(false));
}

#[test]
fn an_erasure_reads_only_the_changed_orders_that_were_granted_to_its_account() {
    let mut shard = shard_with(&["A"]);
    for number in 0..OTHERS {
        let name = format!("other-{number}");
        hold(&mut shard, "A", &name, &name);
        transfer(&mut shard, &name, "bob");
    }
    let visited = shard.orders.with_traces_of(&"other-1999".parse().unwrap()).count();
    assert_eq!(visited, 1);
    assert_eq!(erase(&mut shard, "other-1999"), Ok(erased(1)));
    assert_eq!(erase(&mut shard, "other-1999"), Ok(erased(0)));
}

#[test]
fn an_account_keeps_all_its_orders_in_short_chains_whichever_are_removed() {
    let mut shard = shard_with(&["A"]);
    let mut kept: Vec<String> = Vec::new();
    // The number of orders grows, then stays between two multiples of the chain length, then falls.
    for turn in 0..1_200 {
        if turn < 1_000 {
            kept.push(format!("o-{turn}"));
            hold(&mut shard, "A", &format!("o-{turn}"), "alice");
        }
        if turn >= 200 {
            let position = if turn % 5 == 0 { turn * 31 % kept.len() } else { 0 };
            let order = kept.remove(position);
            let ((), work) = count_work(|| remove(&mut shard, &order));
            assert!(work < 300, "{work} in turn {turn}");
        }
        let alice = "alice".parse().unwrap();
        let usage = shard.buyers.of_pin(PromotionNumber(0), &alice).into_iter();
        let slots = usage.flat_map(|usage| shard.buyers.orders_of(usage, &shard.orders));
        let ids = slots.map(|slot| shard.orders.id(slot).to_string());
        assert!(ids.eq(kept.iter().rev().cloned()), "in turn {turn}");
    }
    assert_eq!(shard.buyers.bytes(), 0);
}

#[test]
fn an_open_order_behind_many_closed_ones_prevents_an_erasure() {
    let mut shard = shard_with(&["A"]);
    buy(&mut shard, "A", "purged", "alice");
    hold(&mut shard, "A", "open", "alice");
    for number in 0..300 {
        buy(&mut shard, "A", &format!("o-{number}"), "alice");
    }
    remove(&mut shard, "purged");
    let basis = erase(&mut shard, "alice").unwrap_err().basis;
    assert_eq!(basis, Basis::Holders(vec!["open".parse().unwrap()]));
}

#[test]
fn the_first_step_of_an_erasure_does_not_read_all_closed_orders_of_its_account() {
    let work_with = |orders| {
        let mut shard = shard_with(&["A"]);
        for number in 0..orders {
            buy(&mut shard, "A", &format!("o-{number}"), "alice");
        }
        count_work(|| erase(&mut shard, "alice").unwrap()).1
    };
    assert_eq!(work_with(4 * OTHERS), work_with(OTHERS));
}

#[test]
fn an_old_order_whose_payment_was_reverted_prevents_an_erasure() {
    let mut shard = shard_with(&["A"]);
    buy(&mut shard, "A", "reverted", "alice");
    for number in 0..600 {
        buy(&mut shard, "A", &format!("o-{number}"), "alice");
    }
    shard.move_order(OrderSlot(0), OrderState::Held).unwrap();
    let basis = erase(&mut shard, "alice").unwrap_err().basis;
    assert_eq!(basis, Basis::Holders(vec!["reverted".parse().unwrap()]));
}

#[test]
fn an_account_is_found_in_all_its_promotions_after_the_index_was_split() {
    let mut shard = Shard::new(1);
    for number in 0..20_000 {
        let (id, name) = (format!("p-{}", number / 100), format!("other-{number}"));
        if number % 100 == 0 {
            create(&mut shard, &id, 101, Terms::default());
            buy(&mut shard, &id, &id, "alice");
        }
        hold(&mut shard, &id, &name, &name);
    }
    assert_eq!(erase(&mut shard, "alice"), Ok(erased(200)));
}

#[test]
fn a_later_step_of_an_erasure_reads_only_the_promotions_that_it_erases() {
    let step_with = |promotions, hash_seed| {
        let mut shard = Shard::with_pin_groups(hash_seed, FEW_GROUPS);
        buy_from_many(&mut shard, promotions);
        let erase = Command::ErasePin {
            pin: "alice".parse().unwrap(),
            is_resumed: true,
            may_complete: false,
        };
        count_work(|| ShardSet::new([&shard]).decide(ShardIndex(0), &erase, &context()))
    };
    let (step, work) = step_with(MANY, 1);
    assert_eq!(step_with(4 * MANY, 1).1, work);
    assert!(matches!(step, Ok(Decision::Records(_))));
    assert_eq!(step_with(MANY, 2).0, step, "the hash seed has no effect");
}

#[test]
fn the_first_step_of_an_erasure_does_not_read_all_promotions_of_its_account() {
    let work_with = |promotions| {
        let mut shard = Shard::with_pin_groups(1, FEW_GROUPS);
        buy_from_many(&mut shard, promotions);
        let (step, work) = count_work(|| erase(&mut shard, "alice"));
        assert_eq!(step, Ok(erased(256)));
        work
    };
    assert_eq!(work_with(4 * MANY), work_with(MANY));
}

#[test]
fn an_open_order_among_many_promotions_prevents_an_erasure() {
    let mut shard = Shard::with_pin_groups(1, FEW_GROUPS);
    buy_from_many(&mut shard, MANY);
    hold(&mut shard, &format!("p-{}", MANY - 1), "open", "alice");
    // The head of that order's group no longer has an order.
    remove(&mut shard, &format!("p-{}", FEW_GROUPS - 1));
    let basis = erase(&mut shard, "alice").unwrap_err().basis;
    assert_eq!(basis, Basis::Holders(vec!["open".parse().unwrap()]));
}

#[test]
fn a_limit_per_account_holds_in_every_promotion_of_a_group() {
    let mut shard = Shard::new(1);
    let mut terms = Terms::default();
    terms.limits.per_pin = Some(1);
    let ids: Vec<_> = (0..3 * PIN_GROUPS).map(|at| format!("p-{at}")).collect();
    for id in &ids {
        create(&mut shard, id, 9, terms.clone());
        hold(&mut shard, id, id, "alice");
    }
    for id in &ids {
        let refusal = refusal_of(&mut shard, grab(id, "again", "alice"));
        assert_eq!(refusal, Some(Code::PinLimit), "{id}");
        remove(&mut shard, id);
        assert_eq!(refusal_of(&mut shard, grab(id, "again", "alice")), None);
        remove(&mut shard, "again");
    }
    shard.orders.assert_empty();
    assert_eq!(shard.buyers.bytes(), 0);
}

const PINS: [&str; 2] = ["alice", "bob"];

/// Compares what an erasure would find with a scan of all orders.
fn assert_orders_are_found(shard: &Shard, pin: &str) {
    let own = || {
        let orders = shard.orders();
        orders.filter(|order| order.buyer.as_ref().unwrap().pin.as_str() == pin)
    };
    let open = own().filter(|order| order.state.closed_at().is_none());
    let open: BTreeSet<_> = open.map(|order| order.order_id).collect();
    let units = own().flat_map(|order| order.items).count();
    let counted = shard.pin_units().filter(|(_, of, _)| of.as_str() == pin);
    assert_eq!(counted.map(|(.., units)| units as usize).sum::<usize>(), units);
    let mut shard = shard.clone();
    match erase(&mut shard, pin) {
        Err(Rejection { basis: Basis::Holders(listed), .. }) => {
            assert_eq!(listed.len(), open.len().min(LISTED_MAX));
            assert!(listed.iter().all(|order_id| open.contains(order_id)));
        }
        step => {
            assert!(open.is_empty(), "{step:?} despite {open:?}");
            while erase(&mut shard, pin).unwrap() != erased(0) {}
            let mut pins = shard.orders().map(|order| order.buyer.unwrap().pin);
            assert!(pins.all(|left| left.as_str() != pin));
        }
    }
}

/// Grants, removes, transfers or reopens an order.
fn change_an_order(shard: &mut Shard, orders: &mut Vec<String>, new: String, choice: [usize; 3]) {
    let [action, pick, pin] = choice;
    let pin = PINS[pin % PINS.len()];
    let picked = pick.checked_rem(orders.len());
    match (action % 10, picked) {
        (0 | 1, Some(at)) => remove(shard, &orders.remove(at)),
        (2 | 3, Some(at)) => transfer(shard, &orders[at], pin),
        (4, Some(at)) => {
            let slot = shard.orders.slot_of(&orders[at].parse().unwrap()).unwrap();
            shard.move_order(slot, OrderState::Held).unwrap();
        }
        _ => {
            // The first three promotions share a group.
            let numbers = [0, PIN_GROUPS, 2 * PIN_GROUPS, 1].into_iter().cycle();
            let numbers = numbers.skip(pick % 4).take(1 + pick / 4 % 2);
            let items = numbers.map(|number| (format!("p-{number}").parse().unwrap(), 1));
            let items = sum_items(items).unwrap();
            let grab = grab("p-0", &new, pin);
            execute(shard, &Command::Grab(Grab { items, ..grab })).unwrap();
            orders.push(new);
        }
    }
}

fn pay_all(shard: &mut Shard) {
    for slot in (0..shard.order_slots()).map(OrderSlot) {
        let order = shard.orders.get(slot);
        if order.taken() && order.state() == OrderState::Held {
            let paid = OrderState::Confirmed { at: context().now };
            shard.move_order(slot, paid).unwrap();
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 4,
        rng_seed: RngSeed::Fixed(63),
        ..ProptestConfig::default()
    })]

    #[test]
    fn an_erasure_finds_the_same_orders_as_a_scan(
        choices in prop::collection::vec(any::<[usize; 3]>(), 400)
    ) {
        let (mut shard, mut orders) = (Shard::new(1), Vec::new());
        for number in 0..=2 * PIN_GROUPS {
            create(&mut shard, &format!("p-{number}"), 9_999, Terms::default());
        }
        for (turn, choice) in choices.into_iter().enumerate() {
            change_an_order(&mut shard, &mut orders, format!("o-{turn}"), choice);
            if turn % 10 == 0 {
                for pin in PINS {
                    assert_orders_are_found(&shard, pin);
                }
                pay_all(&mut shard);
            }
            if turn % 50 == 0 {
                assert_orders_are_found(&shard, PINS[0]);
            }
        }
        for order in orders {
            remove(&mut shard, &order);
        }
        shard.orders.assert_empty();
        assert_eq!(shard.buyers.bytes(), 0);
        }
}
