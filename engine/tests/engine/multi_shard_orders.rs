//! Multi-shard orders, compared with a reference model: a map of orders and the remaining units.
//! Every order is granted, paid, returned and expired atomically, even if the log refuses a change
//! set. A follower that applies the same log has the same state after every entry.

use std::collections::BTreeMap;

use proptest::prelude::*;

use qiang_engine::change_set::ChangeSet;
use qiang_engine::command::{Code, Grab, OrderChange};
use qiang_engine::limits::{BATCH_ITEMS_MAX, BATCH_RECORDS_MAX, ITEMS_MAX};
use qiang_engine::order::{Item, OrderState, ReturnReason};
use qiang_engine::promotion::Terms;
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::shard::{DecisionContext, Retention, ShardSet};
use qiang_engine::{Answer, Command, FlowRecord, Refusal, ShardIndex, UnixMs};

use crate::driver::{Driver, Performed};
use crate::support::{self, create, grab, order_id, promotion_id};

/// The promotions are on four shards. The first two share one.
const PROMOTIONS: [&str; 5] = ["A", "B", "C", "D", "E"];

/// The quantity of each promotion. It is small, so that they sell out.
const OFFERED: u32 = 5;

/// The per-pin limit of the last promotion.
const PER_PIN: u32 = 2;

const PAY_MS: u64 = 1_000;

const RETENTION_MS: u64 = 5_000;

const ORDERS: usize = 5;

const PINS: [&str; 2] = ["alice", "bob"];

/// How a deadline is rounded up, in milliseconds.
const BUCKET_MS: u64 = 64;

fn shard_index_of(promotion: &str) -> ShardIndex {
    ShardIndex(u8::try_from(shard_of(&promotion_id(promotion)).0).unwrap())
}

/// Generated items: distinct indexes into `PROMOTIONS`, with quantities.
type GeneratedItems = Vec<(usize, u32)>;

#[derive(Debug, Clone)]
enum Step {
    Grab(usize, usize, GeneratedItems),
    Confirm(usize),
    Cancel(usize, bool, Vec<usize>),
    Read(usize),
    /// Reduces some items of an order, and may transfer it to another pin.
    Change(usize, GeneratedItems, bool, Option<usize>),
    Wait(u64),
    Delete(usize),
    /// The log refuses the next change set.
    Refuse,
}

fn items() -> impl Strategy<Value = GeneratedItems> {
    let all: Vec<usize> = (0..PROMOTIONS.len()).collect();
    let some = proptest::sample::subsequence(all, 1..=4).prop_shuffle();
    (some, proptest::collection::vec(1..=2u32, 4))
        .prop_map(|(shard_indexes, quantities)| shard_indexes.into_iter().zip(quantities).collect())
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let named = proptest::collection::vec(0..PROMOTIONS.len(), 0..3);
    let all: Vec<usize> = (0..PROMOTIONS.len()).collect();
    let kept =
        (proptest::sample::subsequence(all, 0..=2), 0..=1u32).prop_map(|(shard_indexes, keeps)| {
            let kept = shard_indexes.into_iter().map(|shard_index| (shard_index, keeps));
            kept.collect::<GeneratedItems>()
        });
    let step = prop_oneof![
        8 => (0..ORDERS, 0..PINS.len(), items())
            .prop_map(|(order, pin, items)| Step::Grab(order, pin, items)),
        3 => (0..ORDERS).prop_map(Step::Confirm),
        3 => (0..ORDERS, any::<bool>(), named)
            .prop_map(|(order, refund, named)| Step::Cancel(order, refund, named)),
        2 => (0..ORDERS).prop_map(Step::Read),
        4 => (0..ORDERS, kept, any::<bool>(), proptest::option::of(0..PINS.len()))
            .prop_map(|(order, kept, restock, pin)| Step::Change(order, kept, restock, pin)),
        3 => (1..2_000u64).prop_map(Step::Wait),
        1 => (0..PROMOTIONS.len()).prop_map(Step::Delete),
        1 => Just(Step::Refuse),
    ];
    proptest::collection::vec(step, 1..60)
}

/// An order in the reference model.
#[derive(Debug, Clone)]
struct ModelOrder {
    pin: usize,
    items: GeneratedItems,
    /// The pin and the items of the original grant.
    granted: (usize, GeneratedItems),
    state: OrderState,
    pay_by: u64,
}

struct Shop {
    driver: Driver,
    now: u64,
    refuses: bool,
    orders: BTreeMap<usize, ModelOrder>,
    left: [u32; PROMOTIONS.len()],
    deleted: BTreeMap<usize, u64>,
}

impl Shop {
    fn new() -> Self {
        let mut shop = Shop {
            driver: Driver::with_follower(SHARDS.into()),
            now: 1_750_000_000_000,
            refuses: false,
            orders: BTreeMap::new(),
            left: [OFFERED; PROMOTIONS.len()],
            deleted: BTreeMap::new(),
        };
        for name in PROMOTIONS {
            let mut terms = Terms { payment_timeout_ms: PAY_MS, ..Terms::default() };
            terms.limits.per_pin = (name == "E").then_some(PER_PIN);
            let create = Command::CreatePromotion {
                promotion_id: promotion_id(name),
                quantity: OFFERED.into(),
                terms: Box::new(terms),
            };
            shop.ask(shard_index_of(name), &create).unwrap();
        }
        shop
    }

    /// Runs maintenance and decides the command, if there is one.
    fn batch(
        &mut self,
        command: Option<(ShardIndex, &Command)>,
    ) -> Option<Result<Answer, Refusal>> {
        let driver = &mut self.driver;
        driver.begin_batch(DecisionContext::at(UnixMs(self.now)));
        if let Some((shard_index, command)) = command {
            driver.decide_on(shard_index, vec![command.clone()]);
        } else {
            driver.maintain(Retention::of(RETENTION_MS));
        }
        if driver.end_batch().is_some() && std::mem::take(&mut self.refuses) {
            driver.refuse_newest();
            driver.begin_write_session();
        }
        let result = driver.commit().pop();
        assert!(driver.replica().shards().eq(driver.follower().shards()));
        result
    }

    /// Runs one batch with many grabs and with expiry.
    fn grab_all(&mut self, grabs: impl Iterator<Item = Grab>) {
        let driver = &mut self.driver;
        driver.begin_batch(DecisionContext::at(UnixMs(self.now)));
        driver.decide(&grabs.map(Command::Grab).collect::<Vec<_>>());
        driver.sequencer.expire_orders(0).unwrap();
        driver.end_batch();
        driver.commit();
    }

    fn ask(&mut self, shard_index: ShardIndex, command: &Command) -> Result<Answer, Refusal> {
        self.batch(Some((shard_index, command))).expect("an answer")
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Refuse => self.refuses = true,
            Step::Wait(ms) => self.wait(*ms),
            Step::Delete(at) => {
                let name = PROMOTIONS[*at];
                let promotion_id = promotion_id(name);
                let deleted =
                    self.ask(shard_index_of(name), &Command::DeletePromotion { promotion_id });
                if deleted.is_ok() {
                    self.deleted.entry(*at).or_insert(self.now);
                }
            }
            Step::Grab(order, pin, items) => {
                let expected = self.expect_grab(*order, *pin, items);
                let named: Vec<(&str, u32)> =
                    items.iter().map(|(at, quantity)| (PROMOTIONS[*at], *quantity)).collect();
                let command = Command::Grab(grab(&id(*order), PINS[*pin], "1.2.3.4", &named));
                let refuses = self.refuses;
                let answer = self.ask(shard_index_of(named[0].0), &command);
                self.take_grab((*order, *pin, items), expected, answer, refuses);
            }
            Step::Confirm(order) => {
                let command = Command::Confirm {
                    order_id: order_id(&id(*order)),
                    promotion_hint: None,
                    payment: None,
                };
                let expected = match self.orders.get(order).map(|known| known.state) {
                    None => Err(Code::OrderNotFound),
                    Some(OrderState::Returned { .. }) => Err(Code::OrderReturned),
                    Some(_) => Ok(OrderState::Confirmed { at: UnixMs(self.now) }),
                };
                self.close(*order, &command, expected);
            }
            Step::Cancel(order, refund, named) => self.cancel(*order, *refund, named),
            Step::Change(order, kept, restock, pin) => self.change(*order, kept, *restock, *pin),
            Step::Read(order) => {
                let command =
                    Command::GetOrder { order_id: order_id(&id(*order)), promotion_hint: None };
                match (self.ask(ShardIndex(3), &command), self.orders.get(order)) {
                    (Ok(Answer::Order(found)), Some(known)) => {
                        assert_eq!(found.state, known.state);
                        let items = found.items.iter();
                        let items: Vec<_> =
                            items.map(|item| (item.promotion_id.as_str(), item.quantity)).collect();
                        let left = known.items.iter();
                        let left: Vec<_> = left.map(|(at, n)| (PROMOTIONS[*at], *n)).collect();
                        assert_eq!(items, left);
                        if let Some(buyer) = &found.buyer {
                            assert_eq!(buyer.pin.as_str(), PINS[known.pin]);
                        }
                    }
                    (Err(Refusal::Rejected(rejection)), None) => {
                        assert_eq!(rejection.code, Code::OrderNotFound);
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
        self.check();
    }

    /// The expected result of a grab: whether it is an idempotent replay, or the rejection code.
    fn expect_grab(&self, order: usize, pin: usize, items: &GeneratedItems) -> Result<bool, Code> {
        if let Some(known) = self.orders.get(&order) {
            let sorted = |items: &GeneratedItems| {
                let mut items = items.clone();
                items.sort_unstable();
                items
            };
            let is_tombstone = known.granted.1.is_empty();
            let (granted_to, granted) = &known.granted;
            let is_same = *granted_to == pin && sorted(granted) == sorted(items);
            return match known.state {
                _ if !is_tombstone && !is_same => Err(Code::OrderMismatch),
                OrderState::Returned { .. } => Err(Code::OrderReturned),
                _ => Ok(true),
            };
        }
        for (at, quantity) in items {
            if self.is_purged(*at) {
                return Err(Code::PromotionNotFound);
            }
            if self.deleted.contains_key(at) {
                return Err(Code::Deleted);
            }
            if PROMOTIONS[*at] == "E" {
                let of_buyer = self.orders.values().filter(|known| known.pin == pin);
                let live = of_buyer.filter(|known| known.state.live());
                let units = live.flat_map(|known| &known.items);
                let units = units.filter(|(other, _)| other == at);
                if units.map(|(_, n)| n).sum::<u32>() + quantity > PER_PIN {
                    return Err(Code::PinLimit);
                }
            }
            let remaining = self.left[*at];
            if remaining < *quantity {
                let remaining = remaining.into();
                return Err(Code::SoldOut { remaining });
            }
        }
        Ok(false)
    }

    fn take_grab(
        &mut self,
        (order, pin, items): (usize, usize, &GeneratedItems),
        expected: Result<bool, Code>,
        answer: Result<Answer, Refusal>,
        refuses: bool,
    ) {
        match (expected, answer) {
            (Ok(replayed), Ok(Answer::Granted(granted))) => {
                assert_eq!(granted.replayed, replayed);
                if replayed {
                    return;
                }
                for ((at, quantity), granted) in items.iter().zip(&granted.items) {
                    self.left[*at] -= quantity;
                    assert_eq!(granted.promotion_id.as_str(), PROMOTIONS[*at]);
                    assert_eq!(granted.remaining, u64::from(self.left[*at]));
                }
                let known = ModelOrder {
                    pin,
                    items: items.clone(),
                    granted: (pin, items.clone()),
                    state: OrderState::Held,
                    pay_by: self.now + PAY_MS,
                };
                self.orders.insert(order, known);
            }
            (Ok(false), Err(Refusal::Unavailable)) if refuses => {}
            (Err(code), Err(Refusal::Rejected(rejection))) => assert_eq!(code, rejection.code),
            other => panic!("{other:?}"),
        }
    }

    fn cancel(&mut self, order: usize, refund: bool, named: &[usize]) {
        let command = Command::Cancel {
            order_id: order_id(&id(order)),
            reason: ReturnReason::User,
            refund,
            promotion_ids: named.iter().map(|at| promotion_id(PROMOTIONS[*at])).collect(),
            promotion_hint: None,
            scope: None,
        };
        let returned = OrderState::Returned { at: UnixMs(self.now), reason: ReturnReason::User };
        let Some(known) = self.orders.get(&order) else {
            if named.is_empty() {
                return self.close(order, &command, Err(Code::OrderNotFound));
            }
            if named.iter().any(|at| self.is_purged(*at)) {
                return self.close(order, &command, Err(Code::PromotionNotFound));
            }
            let refuses = self.refuses;
            match self.ask(ShardIndex(0), &command) {
                Ok(Answer::Order(cancelled)) => assert_eq!(cancelled.state, returned),
                Err(Refusal::Unavailable) if refuses => return,
                other => panic!("{other:?}"),
            }
            let tombstone = ModelOrder {
                pin: 0,
                items: vec![(named[0], 0)],
                granted: (0, Vec::new()),
                state: returned,
                pay_by: 0,
            };
            self.orders.insert(order, tombstone);
            return;
        };
        let is_tombstone = known.granted.1.is_empty();
        let is_named = |(at, quantity): &(usize, u32)| *quantity == 0 || named.contains(at);
        let is_other = !is_tombstone && !named.is_empty() && !known.items.iter().all(is_named);
        let expected = match known.state {
            _ if is_other => Err(Code::OrderMismatch),
            OrderState::Confirmed { .. } if !refund => Err(Code::OrderConfirmed),
            _ => Ok(returned),
        };
        self.close(order, &command, expected);
    }

    fn change(&mut self, order: usize, kept: &GeneratedItems, restock: bool, pin: Option<usize>) {
        let named = kept.iter().map(|(at, quantity)| (PROMOTIONS[*at], *quantity));
        let named: Vec<_> = named.collect();
        let command = change(order, &named, restock, pin.map(|pin| PINS[pin]));
        let expected = self.expect_change(order, kept, restock, pin);
        let refuses = self.refuses;
        match (self.ask(ShardIndex(2), &command), expected) {
            (Ok(Answer::Order(found)), Ok(known)) => {
                assert_eq!(found.state, known.state);
                let before = self.orders.insert(order, known.clone()).unwrap();
                if !before.state.live() {
                    return;
                }
                for ((at, before), (_, after)) in before.items.iter().zip(&known.items) {
                    let is_over = before > &0 && !known.state.live() && before == after;
                    let back = if is_over { *before } else { before - after };
                    self.left[*at] += if restock { back } else { 0 };
                }
            }
            (Err(Refusal::Rejected(rejection)), Err(code)) => assert_eq!(rejection.code, code),
            (Err(Refusal::Unavailable), Ok(_)) if refuses => {}
            other => panic!("{other:?}"),
        }
    }

    /// The expected result of reducing an order's items, or the rejection code.
    fn expect_change(
        &self,
        order: usize,
        kept: &GeneratedItems,
        restock: bool,
        pin: Option<usize>,
    ) -> Result<ModelOrder, Code> {
        let mut known = self.orders.get(&order).ok_or(Code::OrderNotFound)?.clone();
        if !known.state.live() {
            let mut had = known.items.iter().filter(|(_, quantity)| *quantity > 0);
            let is_tombstone = known.granted.1.is_empty();
            let has_none = |(at, wanted): &(usize, u32)| {
                let mut items = known.items.iter().filter(|(other, _)| other == at);
                let is_back = |(_, quantity): &(usize, u32)| restock || *quantity == 0;
                *wanted == 0 && if is_tombstone { restock } else { items.any(is_back) }
            };
            let is_named = |at: &usize| kept.iter().any(|(named, _)| named == at);
            let names_all = !kept.is_empty() && had.all(|(at, _)| is_named(at));
            let is_done = kept.iter().all(has_none) && (pin.is_none() || names_all);
            return if is_done { Ok(known) } else { Err(Code::OrderReturned) };
        }
        let before = known.items.clone();
        for (at, quantity) in kept {
            let line = known.items.iter_mut().find(|(other, _)| other == at);
            let ordered = line.as_ref().map_or(0, |line| line.1);
            match line {
                Some(line) if line.1 >= *quantity => line.1 = *quantity,
                _ => return Err(Code::MoreThanOrdered { ordered }),
            }
        }
        if known.items != before && known.items.iter().all(|(_, quantity)| *quantity == 0) {
            if restock {
                known.items = before;
            }
            known.state = OrderState::Returned { at: UnixMs(self.now), reason: ReturnReason::User };
            return Ok(known);
        }
        if let Some(pin) = pin.filter(|pin| *pin != known.pin) {
            let of_last = |known: &ModelOrder| {
                let items = known.items.iter();
                let items = items.filter(|(at, _)| PROMOTIONS[*at] == "E");
                items.map(|(_, quantity)| quantity).sum::<u32>()
            };
            let others = self.orders.values();
            let others = others.filter(|other| other.pin == pin && other.state.live());
            if of_last(&known) > 0 && others.map(of_last).sum::<u32>() + of_last(&known) > PER_PIN {
                return Err(Code::PinLimit);
            }
            known.pin = pin;
        }
        Ok(known)
    }

    /// Checks that the command closes the order as expected, or that it was closed already.
    fn close(&mut self, order: usize, command: &Command, expected: Result<OrderState, Code>) {
        let refuses = self.refuses;
        let answer = self.ask(ShardIndex(7), command);
        match (answer, expected) {
            (Ok(Answer::Order(found)), Ok(state)) => {
                let known = self.orders.get_mut(&order).unwrap();
                let is_done =
                    std::mem::discriminant(&known.state) == std::mem::discriminant(&state);
                if !is_done {
                    if !state.live() {
                        for (at, quantity) in &known.items {
                            self.left[*at] += quantity;
                        }
                    }
                    known.state = state;
                }
                assert_eq!(found.state, known.state);
            }
            (Err(Refusal::Rejected(rejection)), Err(code)) => assert_eq!(rejection.code, code),
            (Err(Refusal::Unavailable), Ok(_)) if refuses => {}
            other => panic!("{other:?}"),
        }
    }

    /// Advances the clock and runs all expiry and maintenance that is due.
    fn wait(&mut self, ms: u64) {
        self.now += ms;
        self.refuses = false;
        // The purge scan continues where the last one stopped.
        self.batch(None);
        self.batch(None);
        // A promotion is purged after its last order, whose first shard may be scanned later.
        self.batch(None);
        for known in self.orders.values_mut() {
            let due = (known.pay_by / BUCKET_MS + 1) * BUCKET_MS;
            if known.state == OrderState::Held && due <= self.now {
                for (at, quantity) in &known.items {
                    self.left[*at] += quantity;
                }
                known.state =
                    OrderState::Returned { at: UnixMs(self.now), reason: ReturnReason::Expired };
            }
        }
        let (now, deleted) = (self.now, &self.deleted);
        let is_past = |at: u64| now >= at + RETENTION_MS;
        self.orders.retain(|_, known| {
            let all_closed = || {
                let mut items = known.items.iter();
                items.all(|(at, _)| deleted.get(at).is_some_and(|closed| is_past(*closed)))
            };
            let closed = known.state.closed_at().is_some_and(|at| is_past(at.0));
            !closed || known.state.live() && !all_closed()
        });
    }

    /// Whether a deleted promotion is past its retention and has no orders.
    fn is_purged(&self, at: usize) -> bool {
        let mut items = self.orders.values().flat_map(|known| &known.items);
        let deleted = self.deleted.get(&at);
        deleted.is_some_and(|since| self.now >= since + RETENTION_MS)
            && items.all(|(of, _)| *of != at)
    }

    /// All parts of an order are in the state that the model knows, and no unit is lost.
    fn check(&self) {
        let mut parts = BTreeMap::new();
        for order in self.driver.follower().shards().flat_map(qiang_engine::Shard::orders) {
            parts.entry(order.order_id).or_insert_with(Vec::new).push(order.state);
        }
        assert_eq!(parts.len(), self.orders.len());
        for (order, known) in &self.orders {
            let shards = known.items.iter().map(|(at, _)| shard_index_of(PROMOTIONS[*at]));
            let shards: std::collections::BTreeSet<ShardIndex> = shards.collect();
            let states = &parts[&order_id(&id(*order))];
            assert_eq!(*states, vec![known.state; shards.len()]);
        }
        for (at, name) in PROMOTIONS.iter().enumerate() {
            let shard = self.driver.follower().shard(shard_index_of(name));
            let promotion = shard.promotion(&promotion_id(name));
            assert_eq!(promotion.is_none(), self.is_purged(at), "{name}");
            if let Some(promotion) = promotion {
                assert!(promotion.counters.balanced());
                assert_eq!(promotion.counters.remaining, u64::from(self.left[at]));
            }
        }
    }
}

fn id(order: usize) -> String {
    format!("o-{order}")
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]

    #[test]
    fn a_multi_shard_order_behaves_like_a_single_shard_order(steps in steps()) {
        let mut shop = Shop::new();
        for step in &steps {
            shop.step(step);
        }
    }
}

#[test]
fn the_promotions_of_these_tests_are_on_four_shards() {
    assert_eq!(PROMOTIONS.map(|name| shard_index_of(name).0), [4, 4, 5, 8, 9]);
}

#[test]
fn an_order_is_not_found_by_a_promotion_that_it_does_not_have() {
    let mut shop = Shop::new();
    let order_id = order_id(&id(0));
    let of_a = Command::Grab(grab(&id(0), "alice", "1.2.3.4", &[("A", 1)]));
    shop.ask(shard_index_of("A"), &of_a).unwrap();
    let read = |name: &str| Command::GetOrder {
        order_id: order_id.clone(),
        promotion_hint: Some(promotion_id(name)),
    };
    // The first of these promotions is on the same shard as A, and the second is on another.
    for other in ["B", "C"] {
        let cancel = |named: &[&str]| Command::Cancel {
            order_id: order_id.clone(),
            reason: ReturnReason::User,
            refund: true,
            promotion_ids: named.iter().map(|name| promotion_id(name)).collect(),
            promotion_hint: Some(promotion_id(other)),
            scope: None,
        };
        let confirm = Command::Confirm {
            order_id: order_id.clone(),
            promotion_hint: Some(promotion_id(other)),
            payment: None,
        };
        for (command, code) in [
            (read(other), Code::OrderNotFound),
            (confirm, Code::OrderNotFound),
            (cancel(&[]), Code::OrderNotFound),
            (cancel(&[other]), Code::OrderMismatch),
        ] {
            match shop.ask(ShardIndex(0), &command) {
                Err(Refusal::Rejected(rejection)) => assert_eq!(rejection.code, code),
                answer => panic!("{command:?}: {answer:?}"),
            }
        }
    }
    match shop.ask(ShardIndex(0), &read("A")) {
        Ok(Answer::Order(found)) => assert_eq!(found.state, OrderState::Held),
        answer => panic!("{answer:?}"),
    }
}

#[test]
fn a_cancel_that_came_first_is_found_by_each_promotion_that_it_named() {
    let mut shop = Shop::new();
    let cancel = Command::Cancel {
        order_id: order_id(&id(0)),
        reason: ReturnReason::User,
        refund: false,
        promotion_ids: vec![promotion_id("A"), promotion_id("C")],
        promotion_hint: None,
        scope: None,
    };
    shop.ask(ShardIndex(0), &cancel).unwrap();
    for name in ["A", "C"] {
        let read = Command::GetOrder {
            order_id: order_id(&id(0)),
            promotion_hint: Some(promotion_id(name)),
        };
        match shop.ask(ShardIndex(0), &read) {
            Ok(Answer::Order(found)) => assert!(!found.state.live()),
            answer => panic!("{answer:?}"),
        }
    }
}

/// A command that reduces an order to the `kept` items and may transfer it.
fn change(order: usize, kept: &[(&str, u32)], restock: bool, pin: Option<&str>) -> Command {
    let item = |(name, quantity): &(&str, u32)| Item {
        promotion_id: promotion_id(name),
        quantity: *quantity,
    };
    Command::ChangeOrder(Box::new(OrderChange {
        order_id: order_id(&id(order)),
        promotion_hint: None,
        items: kept.iter().map(item).collect(),
        reason: ReturnReason::User,
        refund: true,
        restock,
        pay_by: None,
        pin: pin.map(support::pin),
        exchange: None,
        keep_price: false,
        to_front: false,
    }))
}

#[test]
fn units_of_an_already_returned_order_cannot_be_withdrawn_from_sale() {
    let mut shop = Shop::new();
    let none_left = [("A", 0), ("C", 0)];
    for order in 0..4 {
        let items = [("A", 1), ("C", 1)];
        let cart = Command::Grab(grab(&id(order), "alice", "1.2.3.4", &items));
        shop.ask(shard_index_of("A"), &cart).unwrap();
    }
    let broken = |order| change(order, &none_left, false, None);
    shop.ask(ShardIndex(0), &broken(0)).unwrap();
    shop.ask(ShardIndex(0), &cancel(1, &[])).unwrap();
    shop.ask(ShardIndex(0), &change(2, &none_left, true, None)).unwrap();
    // The last one expires.
    shop.now += 2 * PAY_MS;
    shop.batch(None);
    shop.ask(ShardIndex(0), &broken(0)).unwrap();
    for order in 1..4 {
        match shop.ask(ShardIndex(0), &broken(order)) {
            Err(Refusal::Rejected(rejection)) => assert_eq!(rejection.code, Code::OrderReturned),
            answer => panic!("{answer:?}"),
        }
    }
    for name in ["A", "C"] {
        let shard = shop.driver.follower().shard(shard_index_of(name));
        let counters = shard.promotion(&promotion_id(name)).unwrap().counters;
        assert_eq!(counters.remaining, u64::from(OFFERED) - 1);
    }
}

#[test]
fn a_change_that_emptied_the_order_can_be_retried() {
    let mut shop = Shop::new();
    for (order, restock) in [true, false].into_iter().enumerate() {
        let items = [("A", 1), ("C", 1)];
        let cart = Command::Grab(grab(&id(order), "alice", "1.2.3.4", &items));
        shop.ask(shard_index_of("A"), &cart).unwrap();
        let all_back = change(order, &[("A", 0), ("C", 0)], restock, Some("bob"));
        let first = shop.ask(ShardIndex(0), &all_back).unwrap();
        assert_eq!(shop.ask(ShardIndex(0), &all_back), Ok(first));
        let only_handed_on = change(order, &[], true, Some("bob"));
        assert!(shop.ask(ShardIndex(0), &only_handed_on).is_err());
    }
}

#[test]
fn a_change_can_be_retried_after_the_rest_of_the_order_was_returned() {
    let mut shop = Shop::new();
    let items = [("A", 1), ("C", 1)];
    let cart = Command::Grab(grab(&id(0), "alice", "1.2.3.4", &items));
    shop.ask(shard_index_of("A"), &cart).unwrap();
    let without = |name, restock| change(0, &[(name, 0)], restock, None);
    shop.ask(ShardIndex(0), &without("A", false)).unwrap();
    let returned = shop.ask(ShardIndex(0), &cancel(0, &[])).unwrap();
    assert_eq!(shop.ask(ShardIndex(0), &without("A", false)), Ok(returned));
    // The first item was restocked, and the order never had the other.
    assert!(shop.ask(ShardIndex(0), &without("C", false)).is_err());
    assert!(shop.ask(ShardIndex(0), &without("D", true)).is_err());
}

/// How many order parts a scan of `A`'s shard purges after `ms` milliseconds.
fn purged_after(shop: &Shop, ms: u64, orders_max: usize) -> usize {
    let retention = Retention { closed_ms: 1_000, while_open_ms: 10_000 };
    let all = ShardSet::new(shop.driver.replica().shards());
    let now = UnixMs(shop.now + ms);
    let (records, _) = all.purge_records(shard_index_of("A"), 0, now, retention, orders_max);
    let orders = records.iter().map(|(_, record)| match record {
        FlowRecord::Forgotten { orders, .. } => orders.len(),
        other => panic!("{other:?}"),
    });
    orders.sum()
}

/// Cancels an order, even one whose grab has not arrived.
fn cancel(order: usize, promotions: &[&str]) -> Command {
    Command::Cancel {
        order_id: order_id(&id(order)),
        reason: ReturnReason::User,
        refund: false,
        promotion_ids: promotions.iter().map(|id| promotion_id(id)).collect(),
        promotion_hint: None,
        scope: None,
    }
}

#[test]
fn the_id_of_a_cancelled_order_is_kept_for_longer_while_its_promotion_sells() {
    let mut shop = Shop::new();
    let of_a = Command::Grab(grab(&id(0), "alice", "1.2.3.4", &[("A", 1)]));
    shop.ask(shard_index_of("A"), &of_a).unwrap();
    // The second order's grab has not arrived yet.
    for order in [0, 1] {
        shop.ask(ShardIndex(0), &cancel(order, &["A"])).unwrap();
    }
    let promotion_id = promotion_id("A");
    let end = Command::EndPromotion { promotion_id: promotion_id.clone() };
    let delete = Command::DeletePromotion { promotion_id };
    assert_eq!(purged_after(&shop, 9_999, 10), 0);
    assert_eq!(purged_after(&shop, 10_000, 10), 2);
    // An ended promotion can be reopened.
    shop.ask(shard_index_of("A"), &end).unwrap();
    assert_eq!(purged_after(&shop, 9_999, 10), 0);
    assert_eq!(purged_after(&shop, 10_000, 10), 2);
    shop.ask(shard_index_of("A"), &delete).unwrap();
    assert_eq!(purged_after(&shop, 999, 10), 0);
    assert_eq!(purged_after(&shop, 1_000, 10), 2);
}

#[test]
fn the_id_of_a_paid_order_is_kept_for_longer_while_its_promotion_can_be_reopened() {
    let mut shop = Shop::new();
    let of_a = Command::Grab(grab(&id(0), "alice", "1.2.3.4", &[("A", 1)]));
    shop.ask(shard_index_of("A"), &of_a).unwrap();
    let (order_id, promotion_hint) = (order_id(&id(0)), None);
    shop.ask(ShardIndex(0), &Command::Confirm { order_id, promotion_hint, payment: None }).unwrap();
    let promotion_id = promotion_id("A");
    let end = Command::EndPromotion { promotion_id: promotion_id.clone() };
    shop.ask(shard_index_of("A"), &end).unwrap();
    assert_eq!(purged_after(&shop, 9_999, 10), 0);
    assert_eq!(purged_after(&shop, 10_000, 10), 1);
    let delete = Command::DeletePromotion { promotion_id };
    shop.ask(shard_index_of("A"), &delete).unwrap();
    assert_eq!(purged_after(&shop, 999, 10), 0);
    assert_eq!(purged_after(&shop, 1_000, 10), 1);
}

#[test]
fn all_parts_of_an_order_count_towards_the_purge_budget() {
    let mut shop = Shop::new();
    for order in 0..3 {
        let items = [("A", 1), ("C", 1), ("D", 1)];
        let cart = Command::Grab(grab(&id(order), "alice", "1.2.3.4", &items));
        shop.ask(shard_index_of("A"), &cart).unwrap();
        shop.ask(ShardIndex(0), &cancel(order, &["A", "C", "D"])).unwrap();
    }
    for (orders_max, purged) in [(0, 0), (1, 3), (3, 3), (4, 6), (100, 9)] {
        assert_eq!(purged_after(&shop, 10_000, orders_max), purged);
    }
}

#[test]
fn commands_that_overfill_one_entry_are_split_into_two() {
    let mut shop = Shop::new();
    let create = Command::CreatePromotion {
        promotion_id: promotion_id("F"),
        quantity: 100_000,
        terms: Box::default(),
    };
    shop.ask(shard_index_of("F"), &create).unwrap();
    shop.driver.begin_batch(DecisionContext::at(UnixMs(shop.now)));
    for order in 0..=BATCH_RECORDS_MAX {
        let of_f = Command::Grab(grab(&id(order), "alice", "1.2.3.4", &[("F", 1)]));
        assert_eq!(shop.driver.sequencer.batch_full(), order == BATCH_RECORDS_MAX);
        if shop.driver.sequencer.batch_full() {
            shop.driver.end_batch();
        }
        shop.driver.decide_on(shard_index_of("F"), vec![of_f]);
    }
    shop.driver.end_batch();
    let records = shop.driver.performed.iter().map(|action| match action {
        Performed::Propose(bytes) => ChangeSet::decode(bytes).unwrap().records().count(),
        other => panic!("nothing is committed yet: {other:?}"),
    });
    assert_eq!(records.collect::<Vec<_>>(), [BATCH_RECORDS_MAX, 1]);
}

#[test]
fn changes_of_many_items_fill_an_entry_as_their_grabs_do() {
    let mut shop = Shop::new();
    let names = (0..).map(|number| format!("N{number}"));
    let on_one_shard = names.filter(|name| shard_index_of(name) == ShardIndex(0));
    let names: Vec<String> = on_one_shard.take(ITEMS_MAX).collect();
    for name in &names {
        shop.ask(ShardIndex(0), &create(name, 100_000)).unwrap();
    }
    let items: Vec<(&str, u32)> = names.iter().map(|name| (name.as_str(), 1)).collect();
    let full = BATCH_ITEMS_MAX / ITEMS_MAX;
    shop.grab_all((0..=full).map(|order| grab(&id(order), "alice", "1.2.3.4", &items)));
    shop.driver.begin_batch(DecisionContext::at(UnixMs(shop.now)));
    for order in 0..=full {
        assert_eq!(shop.driver.sequencer.batch_full(), order == full);
        let handed_on = change(order, &[], true, Some("bob"));
        shop.driver.decide_on(ShardIndex(0), vec![handed_on]);
    }
}

#[test]
fn cart_expiry_keeps_up_with_new_grabs() {
    const CARTS: usize = 1_000;
    const BUYERS: usize = 4_096;
    let mut shop = Shop::new();
    let on_shard = |shard: u16| {
        let mut names = (0..).map(|number| format!("N{number}"));
        names.find(|name| shard_of(&promotion_id(name)).0 == shard)
    };
    let names: Vec<String> = (0..SHARDS).filter_map(on_shard).collect();
    for name in &names {
        let terms = Terms { payment_timeout_ms: PAY_MS, ..Terms::default() };
        let create = Command::CreatePromotion {
            promotion_id: promotion_id(name),
            quantity: CARTS as u64,
            terms: Box::new(terms),
        };
        shop.ask(shard_index_of(name), &create).unwrap();
    }
    shop.ask(shard_index_of("Z"), &create("Z", 1_000_000)).unwrap();
    let items: Vec<(&str, u32)> = names.iter().map(|name| (name.as_str(), 1)).collect();
    for half in [0, CARTS / 2] {
        let carts = (half..half + CARTS / 2).map(|cart| format!("cart-{cart}"));
        shop.grab_all(carts.map(|id| grab(&id, "alice", "1.2.3.4", &items)));
    }
    let held = |shop: &Shop| {
        let shard = shop.driver.replica().shard(ShardIndex(0));
        let promotion = shard.promotion(&promotion_id(&names[0]));
        promotion.expect("it is on sale").counters.held
    };
    assert_eq!(held(&shop), CARTS as u64);
    shop.now += 2 * PAY_MS;
    let mut batches = 0;
    while held(&shop) > 0 {
        batches += 1;
        let buyers = (0..BUYERS).map(|buyer| format!("buyer-{batches}-{buyer}"));
        shop.grab_all(buyers.map(|id| grab(&id, "bob", "1.2.3.4", &[("Z", 1)])));
    }
    let records = CARTS * names.len();
    assert_eq!(batches, records.div_ceil(BUYERS));
}
