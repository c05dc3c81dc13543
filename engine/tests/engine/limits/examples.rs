//! Single cases of the limits by key, by period and on unpaid orders.

use qiang_engine::command::{Basis, Code, Exchange, Grab, OrderChange};
use qiang_engine::limits::ORDERS_INDEXED_MAX;
use qiang_engine::order::ReturnReason;
use qiang_engine::promotion::{Limits, Terms};
use qiang_engine::shard::Shard;
use qiang_engine::waiting_list::WaitingList;
use qiang_engine::{Answer, Command, Refusal, Replica};

use super::sale::{self, RETENTION_MS, Sale, card, code, per_card, with_options};
use crate::support::{DrivenShard, create, grab, pin};

const IP: &str = "203.0.113.9";
const PAY_MS: u64 = 5_000;

fn sale_of(quantity: u64, limits: &Limits) -> Sale {
    let mut sale = Sale::new();
    for name in ["A", "C"] {
        let terms = Terms {
            limits: limits.clone(),
            payment_timeout_ms: PAY_MS,
            waiting_list: Some(WaitingList::of(9)),
            ..Terms::default()
        };
        sale.create(name, quantity, terms);
    }
    sale
}

fn one(order: &str, buyer: &str) -> Grab {
    grab(order, buyer, IP, &[("A", 1)])
}

fn paying(order: &str, buyer: &str, value: &str) -> Grab {
    with_options(one(order, buyer), false, card(value))
}

fn change(sale: &mut Sale, change: OrderChange) -> Option<Code> {
    code(&sale.execute(&Command::ChangeOrder(Box::new(change))))
}

fn taking(order: &str, quantity: u32) -> OrderChange {
    let (take, keys) = (sale::items("A", quantity), card("visa"));
    OrderChange { exchange: Some(Exchange { take, keys }), ..sale::change_of(order) }
}

fn one_per_card() -> Limits {
    Limits { per_key: per_card(1), ..Limits::default() }
}

fn one_unpaid() -> Limits {
    Limits { unpaid_per_pin: Some(1), unpaid_counts_cancels: true, ..Limits::default() }
}

#[test]
fn a_key_limits_all_accounts_until_its_order_is_returned() {
    let mut sale = sale_of(9, &one_per_card());
    assert_eq!(sale.grab(one("o-0", "alice")), Some(Code::MissingKey));
    assert_eq!(sale.grab(paying("o-1", "alice", "visa")), None);
    let refused = sale.execute(&Command::Grab(paying("o-2", "bob", "visa")));
    let Err(Refusal::Rejected(refused)) = refused else { panic!("{refused:?}") };
    assert_eq!(refused.code, Code::KeyLimit);
    assert_eq!(refused.basis, Basis::Key("card".to_owned()));
    assert_eq!(sale.grab(paying("o-3", "bob", "amex")), None);
    assert_eq!(change(&mut sale, taking("o-1", 2)), Some(Code::KeyLimit));
    let cancel = sale::cancel("o-1", ReturnReason::User);
    sale.execute(&cancel).unwrap();
    assert_eq!(sale.grab(paying("o-2", "bob", "visa")), None);
}

#[test]
fn an_exchange_that_gives_a_line_its_first_key_is_checked_with_all_its_units() {
    let mut sale = sale_of(9, &Limits::default());
    assert_eq!(sale.grab(one("o-1", "alice")), None);
    sale.execute(&sale::set_limits("A", one_per_card())).unwrap();
    assert_eq!(change(&mut sale, taking("o-1", 2)), Some(Code::KeyLimit));
}

#[test]
fn a_grant_counts_for_exactly_one_period_also_after_a_transfer() {
    let limits = Limits { per_pin: Some(1), period_ms: Some(1_000), ..Limits::default() };
    let mut sale = sale_of(9, &limits);
    assert_eq!(sale.grab(one("o-1", "alice")), None);
    sale.wait(999);
    assert_eq!(change(&mut sale, taking("o-1", 2)), Some(Code::PinLimit));
    assert_eq!(sale.grab(one("o-2", "bob")), None);
    let to = |buyer| OrderChange { pin: Some(pin(buyer)), ..sale::change_of("o-1") };
    assert_eq!(change(&mut sale, to("bob")), Some(Code::PinLimit));
    assert_eq!(change(&mut sale, to("carol")), None);
    assert_eq!(sale.grab(one("o-3", "carol")), Some(Code::PinLimit));
    sale.wait(1);
    assert_eq!(sale.grab(one("o-3", "carol")), None);
    sale.wait(999);
    assert_eq!(change(&mut sale, to("bob")), None);
}

#[test]
fn too_many_orders_prevent_a_new_period_or_prefix_but_not_a_new_length_or_limit() {
    let mut driven = DrivenShard::new(1);
    let period = |period_ms| {
        let limits = Limits { period_ms, ..Limits::default() };
        sale::set_limits("A", limits)
    };
    driven.at(1, &create("A", 1 << 20)).unwrap();
    for order in 0..=ORDERS_INDEXED_MAX {
        if order == ORDERS_INDEXED_MAX {
            driven.at(1, &period(Some(10))).unwrap();
        }
        let grab = Command::Grab(one(&order.to_string(), "alice"));
        driven.at(1, &grab).unwrap();
    }
    driven.at(1, &period(Some(20))).unwrap();

    // The period's index depends on the prefix, so the new limit applies without its default one.
    let per_ip = Limits { per_ip: Some(1), period_ms: Some(20), ..Limits::default() };
    let answer = driven.at(1, &sale::set_limits("A", per_ip.clone())).unwrap();
    let Answer::Promotion { view, .. } = answer else { panic!("{answer:?}") };
    assert_eq!(view.promotion.terms.limits, per_ip);
    let stated = sale::set_limits("A", Limits { ipv6_prefix: Some(64), ..per_ip });
    assert_eq!(driven.at(1, &stated).unwrap_err().code, Code::AlreadyStarted);

    driven.at(1, &period(None)).unwrap();
    let refused = driven.at(1, &period(Some(10))).unwrap_err();
    assert_eq!(refused.code, Code::AlreadyStarted);
}

#[test]
fn the_units_of_waiting_orders_may_exceed_32_bits() {
    let limits = Limits { ipv6_prefix: Some(64), ..Limits::default() };
    let mut sale = sale_of(0, &limits);
    for order in ["o-1", "o-2", "o-3"] {
        let most = grab(order, "alice", "2001:db8::1", &[("A", 1 << 31)]);
        assert_eq!(sale.grab(with_options(most, true, Vec::new())), None);
    }
    for order in ["o-1", "o-2", "o-3"] {
        let cancel = sale::cancel(order, ReturnReason::User);
        sale.execute(&cancel).unwrap();
    }
    let mut shards = sale.driver.follower().shards();
    assert!(shards.all(|shard| shard.pin_units().count() == 0));
}

#[test]
fn only_a_buyers_own_return_of_an_unpaid_order_counts_as_unpaid() {
    let patch = |restock| {
        Command::ChangeOrder(Box::new(OrderChange {
            items: sale::items("A", 0),
            restock,
            ..sale::change_of("o-1")
        }))
    };
    let grow = Command::ChangeOrder(Box::new(taking("o-1", 2)));
    let cancel = |reason| sale::cancel("o-1", reason);
    let cases = [
        (9, vec![cancel(ReturnReason::User)], true),
        (9, vec![patch(true)], true),
        (9, vec![patch(false)], true),
        (9, vec![grow, patch(false)], true),
        (9, vec![cancel(ReturnReason::Stock)], false),
        (9, vec![cancel(ReturnReason::Downstream)], false),
        (9, vec![sale::confirm("o-1"), cancel(ReturnReason::User)], false),
        (9, vec![sale::confirm("o-1"), patch(false)], false),
        // Without stock, the order waits, and the cancel leaves the list.
        (0, vec![cancel(ReturnReason::User)], false),
    ];
    for (quantity, commands, counts) in cases {
        let mut sale = sale_of(quantity, &one_unpaid());
        let waiting = |order| with_options(one(order, "alice"), true, Vec::new());
        assert_eq!(sale.grab(waiting("o-1")), None);
        for command in &commands {
            let Ok(Answer::Order(order)) = sale.execute(command) else { panic!("{command:?}") };
            assert!(order.extras().abandoned.is_empty());
        }
        let expected = counts.then_some(Code::UnpaidLimit);
        assert_eq!(sale.grab(waiting("o-2")), expected, "{commands:?}");
    }
}

#[test]
fn emptying_an_item_before_its_cart_expires_does_not_evade_the_limit() {
    let mut sale = sale_of(9, &one_unpaid());
    let cart = grab("o-1", "alice", IP, &[("A", 9), ("C", 1)]);
    assert_eq!(sale.grab(cart), None);
    assert_eq!(change(&mut sale, taking("o-1", 0)), None);
    sale.wait(2 * PAY_MS);
    assert_eq!(sale.grab(one("o-2", "alice")), Some(Code::UnpaidLimit));
    (0..32).for_each(|_| sale.wait(RETENTION_MS));
    assert_eq!(sale.grab(one("o-2", "alice")), None, "it was purged");
}

#[test]
fn the_table_of_a_limit_is_freed_when_its_removal_is_committed() {
    let only_prefix = Limits { per_ip: Some(9), ipv6_prefix: Some(64), ..Limits::default() };
    let both = Limits { period_ms: Some(60_000), ..only_prefix.clone() };
    let mut sale = sale_of(9, &both);
    for (order, promotion) in [("o-1", "A"), ("o-2", "C")] {
        let grab = grab(order, "alice", "2001:db8::1", &[(promotion, 1)]);
        assert_eq!(sale.grab(grab), None);
    }
    let freed = |sale: &mut Sale| sale.driver.sequencer.take_discarded().len();
    freed(&mut sale);
    for limits in [only_prefix, Limits::default()] {
        sale.propose(Some(&sale::set_limits("A", limits)));
    }
    assert_eq!(sale.driver.proposed.len(), 2);
    assert_eq!(freed(&mut sale), 0);
    // A later batch is always pending, as it is under load.
    sale.propose(Some(&sale::confirm("o-1")));
    for _ in 0..2 {
        sale.driver.commit_oldest();
        assert_eq!(freed(&mut sale), 1);
    }

    // A revert restores removed limits, and removes added ones.
    sale.propose(Some(&sale::set_limits("C", Limits::default())));
    sale.propose(Some(&sale::set_limits("A", both)));
    sale.driver.begin_write_session();
    sale.propose(Some(&sale::confirm("o-2")));
    sale.driver.begin_write_session();
    assert_eq!(freed(&mut sale), 2);
    let bytes = |replica: &Replica| replica.shards().map(Shard::heap_bytes).sum::<usize>();
    assert_eq!(bytes(sale.driver.replica()), bytes(sale.driver.follower()));
}
