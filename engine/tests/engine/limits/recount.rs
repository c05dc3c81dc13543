//! Random sales, in which every limit is compared with a recount of the test's own list of orders.
//! The leader reverts some batches, and the follower replays the log and restarts from snapshots.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng};

use qiang_engine::command::{Basis, CallerLimits, Code, Exchange, Grab};
use qiang_engine::order::{OrderState, ReturnReason};
use qiang_engine::promotion::{Limits, Terms};
use qiang_engine::shard::{DecisionContext, ShardSet};
use qiang_engine::waiting_list::WaitingList;
use qiang_engine::{Answer, Command, UnixMs};

use super::sale::{self, Sale, card, per_card, with_options};
use crate::support::{grab, order_id, pin, promotion_id, shard_index_of};

/// `A` and `B` share a shard. `B` has a waiting list, and `C` takes its units from the pool `D`
/// too.
const PROMOTIONS: [&str; 4] = ["A", "B", "C", "D"];
const PINS: [&str; 3] = ["alice", "bob", "carol"];
const IPS: [&str; 4] = ["203.0.113.9", "2001:db8::1", "2001:db8::2", "2001:db8:1::1"];
const CARDS: [&str; 3] = ["visa", "amex", "jcb"];

#[derive(Debug, Default)]
struct Line {
    /// The time and the units of each grant, oldest first.
    grants: Vec<(u64, u32)>,
    card: Option<String>,
    is_abandoned: bool,
}

#[derive(Debug)]
struct KnownOrder {
    pin: String,
    ip: IpAddr,
    state: OrderState,
    lines: BTreeMap<String, Line>,
}

impl Line {
    fn units(&self) -> u32 {
        self.grants.iter().map(|(_, units)| units).sum()
    }

    /// Adds units as a new grant, or releases the newest ones.
    fn set_units(&mut self, target: u32, now: u64) {
        self.grants.push((now, target.saturating_sub(self.units())));
        let mut left = target;
        for (_, units) in &mut self.grants {
            *units = left.min(*units);
            left -= *units;
        }
    }
}

struct Run {
    sale: Sale,
    random: TestRng,
    limits: BTreeMap<String, Limits>,
    orders: BTreeMap<String, KnownOrder>,
    placed: u32,
    /// The cases that occurred.
    reached: BTreeSet<String>,
}

impl Run {
    fn new(seed: u8) -> Self {
        let mut run = Run {
            sale: Sale::new(),
            random: TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]),
            limits: BTreeMap::new(),
            orders: BTreeMap::new(),
            placed: 0,
            reached: BTreeSet::new(),
        };
        for name in ["D", "A", "B", "C"] {
            let terms = Terms {
                limits: run.any_limits(),
                payment_timeout_ms: 3_000,
                waiting_list: (name == "B").then_some(WaitingList::of(5)),
                pools: Vec::from_iter((name == "C").then(|| promotion_id("D"))),
                ..Terms::default()
            };
            run.note_limits(name, terms.limits.clone());
            let quantity = if name == "B" { 3 } else { 100 };
            run.sale.create(name, quantity, terms);
        }
        run
    }

    /// Records the limits that a promotion was given. A new `per_ip` gets the default prefix.
    fn note_limits(&mut self, name: &str, mut limits: Limits) {
        let before = self.limits.get(name).and_then(|limits| limits.per_ip);
        if before.is_none() && limits.per_ip.is_some() {
            limits.ipv6_prefix.get_or_insert(64);
        }
        self.limits.insert(name.to_owned(), limits);
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.random.next_u32() as usize % values.len()]
    }

    fn any_limits(&mut self) -> Limits {
        let units = [None, None, Some(3), Some(5)];
        Limits {
            per_order: None,
            per_pin: self.pick(&units),
            per_ip: self.pick(&units),
            unpaid_per_pin: self.pick(&[None, Some(1), Some(2), Some(3)]),
            ipv6_prefix: self.pick(&[None, Some(64), Some(32)]),
            per_key: self.pick(&units).map_or_default(per_card),
            period_ms: self.pick(&[None, Some(1_000), Some(2_500)]),
            unpaid_counts_cancels: self.pick(&[false, true, true]),
            ignores_waiting: false,
        }
    }

    fn any_grab(&mut self, order: &str, promotions: &[&str]) -> Grab {
        let items = promotions.iter().map(|name| (*name, self.pick(&[1, 1, 2, 3])));
        let items: Vec<_> = items.collect();
        let grab = grab(order, self.pick(&PINS), self.pick(&IPS), &items);
        with_options(grab, true, card(self.pick(&CARDS)))
    }

    /// A command about one of the last orders, a new grab, or new limits.
    fn any_command(&mut self) -> Command {
        let age = self.pick(&[0, 0, 1, 2, 3, 5, 8]);
        let order = format!("o-{}", self.placed.saturating_sub(age));
        let mut change = sale::change_of(&order);
        let items = sale::items(self.pick(&PROMOTIONS[..3]), self.pick(&[0, 0, 1, 2, 3]));
        change.restock = self.pick(&[true, false]) || items[0].promotion_id.as_str() == "B";
        match self.random.next_u32() % 16 {
            0..6 => {
                self.placed += 1;
                let carts: [&[&str]; 6] = [&["A"], &["B"], &["B"], &["C"], &["D"], &["A", "C"]];
                let cart = self.pick(&carts);
                return Command::Grab(self.any_grab(&format!("o-{}", self.placed), cart));
            }
            6 => return sale::confirm(&order),
            7 | 8 => {
                let reasons = [ReturnReason::User, ReturnReason::User, ReturnReason::Stock];
                return sale::cancel(&order, self.pick(&reasons));
            }
            9 => return sale::set_limits(self.pick(&PROMOTIONS), self.any_limits()),
            10 => change.pin = Some(pin(self.pick(&PINS))),
            11 | 12 => change.items = items,
            _ => {
                let (take, keys) = (items, card(self.pick(&CARDS)));
                change.exchange = Some(Exchange { take, keys });
            }
        }
        Command::ChangeOrder(Box::new(change))
    }

    /// Proposes other limits and a few more batches, and then reverts them all.
    fn lose_leadership(&mut self) {
        for _ in 0..2 {
            let change = sale::set_limits(self.pick(&PROMOTIONS), self.any_limits());
            for command in [change, self.any_command(), self.any_command()] {
                self.sale.propose(Some(&command));
            }
            self.sale.propose(None);
        }
        self.sale.driver.begin_write_session();
    }

    fn step(&mut self) {
        if self.random.next_u32().is_multiple_of(12) {
            self.lose_leadership();
        }
        let commits = !self.random.next_u32().is_multiple_of(6);
        if self.random.next_u32().is_multiple_of(5) {
            self.sale.now += self.pick(&[1, 499, 500, 500, 1_000, 1_000, 8_000]);
            self.sale.batch(None, commits);
        } else {
            let command = self.any_command();
            let outcome = self.sale.batch(Some(&command), commits);
            if let Some(Ok(answer)) = outcome.filter(|_| commits) {
                self.note(&command, &answer);
            }
        }
        self.note_states();
        if self.random.next_u32().is_multiple_of(24) {
            self.sale.restart_follower();
        }
    }

    /// Notes the effect of a command that succeeded.
    fn note(&mut self, command: &Command, answer: &Answer) {
        let (order_id, targets, keys, is_restocked) = match command {
            Command::Grab(grab) => {
                let order = KnownOrder {
                    pin: grab.pin.to_string(),
                    ip: grab.ip,
                    state: OrderState::Tentative,
                    lines: BTreeMap::new(),
                };
                self.orders.insert(grab.order_id.to_string(), order);
                (&grab.order_id, &grab.items, &grab.keys[..], true)
            }
            Command::ChangeOrder(change) => {
                let exchange = change.exchange.as_ref();
                let targets = exchange.map_or(&change.items, |exchange| &exchange.take);
                let keys = exchange.map_or(&[][..], |exchange| &exchange.keys);
                let order = self.orders.get_mut(change.order_id.as_str()).unwrap();
                if let Some(pin) = &change.pin {
                    order.pin = pin.to_string();
                }
                (&change.order_id, targets, keys, change.restock)
            }
            Command::ChangePromotion { promotion_id, change } => {
                self.note_limits(promotion_id.as_str(), change.limits.clone().unwrap());
                return;
            }
            _ => return,
        };
        let order = self.orders.get_mut(order_id.as_str()).unwrap();
        let is_returned = matches!(answer, Answer::Order(order) if !order.state.live());
        if is_returned && (is_restocked || !order.state.live()) {
            return;
        }
        let mut changes = Vec::new();
        for target in targets {
            let name = target.promotion_id.as_str();
            let had = order.lines.get(name).map_or(0, Line::units);
            let change = target.quantity.cast_signed() - had.cast_signed();
            changes.push((name, change));
            changes.extend((name == "C").then_some(("D", change)));
        }
        for (name, change) in changes.into_iter().filter(|(_, change)| *change != 0) {
            let line = order.lines.entry(name.to_owned()).or_default();
            if change > 0 && !self.limits[name].per_key.is_empty() && line.card.is_none() {
                line.card = Some(keys[0].value.clone());
            }
            if change > 0 && line.units() > 0 {
                self.reached.insert("added".to_owned());
            }
            line.set_units(line.units().saturating_add_signed(change), self.sale.now);
        }
    }

    /// Notes which orders were served, paid, returned or purged.
    fn note_states(&mut self) {
        self.orders.retain(|id, known| {
            let mut shards = self.sale.driver.follower().shards();
            let Some(order) = shards.find_map(|shard| shard.order(&order_id(id))) else {
                self.reached.insert("purged".to_owned());
                return false;
            };
            for (name, line) in &mut known.lines {
                match (known.state, order.state) {
                    (OrderState::Waiting { .. }, OrderState::Held) => {
                        line.grants = vec![(self.sale.now, line.units())];
                        self.reached.insert("served".to_owned());
                    }
                    (OrderState::Held, OrderState::Returned { reason, .. }) => {
                        let is_emptied = reason == ReturnReason::Expired && line.units() == 0;
                        line.is_abandoned = self.limits[name].unpaid_counts_cancels
                            && (reason == ReturnReason::User || is_emptied);
                    }
                    _ => {}
                }
            }
            known.state = order.state;
            true
        });
    }

    /// The rejection that the recount expects for a grab of one item, and the orders that cause it.
    fn expected(&self, grab: &Grab) -> Option<(Code, BTreeSet<&str>)> {
        let (name, quantity) = (grab.items[0].promotion_id.as_str(), grab.items[0].quantity);
        let limits = &self.limits[name];
        let lines = || {
            let orders = self.orders.iter();
            orders.filter_map(|(id, order)| Some((id.as_str(), order, order.lines.get(name)?)))
        };
        let counted = |order: &KnownOrder, line: &Line| -> u32 {
            let counts = |at: u64| match order.state {
                OrderState::Waiting { .. } => true,
                OrderState::Returned { .. } => false,
                _ => limits.period_ms.is_none_or(|ms| self.sale.now < at + ms),
            };
            let grants = line.grants.iter().filter(|(at, _)| counts(*at));
            grants.map(|(_, units)| units).sum()
        };
        let over =
            |code, limits: [Option<u32>; 2], is_buyer: &dyn Fn(&KnownOrder, &Line) -> bool| {
                let own = || lines().filter(|(_, order, line)| is_buyer(order, line));
                let units: u32 = own().map(|(_, order, line)| counted(order, line)).sum();
                let holders = own().filter(|(_, order, line)| counted(order, line) > 0);
                let limit = limits.into_iter().flatten().min()?;
                (units + quantity > limit).then(|| (code, holders.map(|(id, ..)| id).collect()))
            };
        let network = |ip: IpAddr| match ip {
            IpAddr::V4(ip) => u128::from(ip.to_bits()),
            IpAddr::V6(ip) => ip.to_bits() >> (128 - limits.ipv6_prefix.unwrap_or(128)),
        };
        let is_unpaid = |(_, order, line): &(&str, &KnownOrder, &Line)| {
            let has_expired = matches!(order.state, OrderState::Returned { reason, .. }
                if reason == ReturnReason::Expired && line.units() > 0);
            order.pin == grab.pin.as_str()
                && (has_expired || line.is_abandoned && limits.unpaid_counts_cancels)
        };
        let unpaid = u32::try_from(lines().filter(is_unpaid).count()).unwrap();
        let unpaid = limits.unpaid_per_pin.filter(|limit| unpaid >= *limit);
        let per_pin = [limits.per_pin, grab.caller_limits.per_pin];
        let per_ip = [limits.per_ip, grab.caller_limits.per_ip];
        let per_key = [limits.per_key.first().map(|limit| limit.units), None];
        let card = Some(&grab.keys[0].value);
        over(Code::PinLimit, per_pin, &|order, _| order.pin == grab.pin.as_str())
            .or(unpaid.map(|_| (Code::UnpaidLimit, BTreeSet::new())))
            .or(over(Code::IpLimit, per_ip, &|order, _| network(order.ip) == network(grab.ip)))
            .or(over(Code::KeyLimit, per_key, &|_, line| line.card.as_ref() == card))
    }

    /// Decides a grab on the leader and on the follower, without applying it.
    fn probe(&mut self, name: &str) {
        let mut grab = self.any_grab("probe", &[name]);
        let units = [None, None, None, Some(1), Some(2), Some(4)];
        grab.caller_limits =
            CallerLimits { attempts: None, per_pin: self.pick(&units), per_ip: self.pick(&units) };
        let (id, context) = (promotion_id(name), DecisionContext::at(UnixMs(self.sale.now)));
        let (expected, command) = (self.expected(&grab), Command::Grab(grab.clone()));
        let has_period = self.limits[name].period_ms.is_some();
        for replica in [self.sale.driver.replica(), self.sale.driver.follower()] {
            let shards = ShardSet::new(replica.shards());
            let decided = shards.decide(shard_index_of(&id), &command, &context);
            let rejection = decided.err().filter(|rejection| {
                rejection.promotion_id.as_ref() == Some(&id)
                    && !matches!(rejection.code, Code::SoldOut { .. } | Code::WaitingListFull)
            });
            assert_eq!(
                rejection.as_ref().map(|rejection| rejection.code),
                expected.as_ref().map(|(code, _)| *code),
                "{grab:?} {:?} at {} with {:#?}",
                self.limits[name],
                self.sale.now,
                self.orders
            );
            match rejection.map(|rejection| rejection.basis).zip(expected.as_ref()) {
                Some((Basis::Holders(ids), (_, holders))) if has_period => {
                    assert_eq!(ids.len(), holders.len().min(10));
                    assert!(ids.iter().all(|id| holders.contains(id.as_str())));
                }
                Some((Basis::Key(name), _)) => assert_eq!(name, "card"),
                _ => {}
            }
        }
        let code = expected.map(|(code, _)| code);
        self.reached.insert(format!("{code:?} {has_period}"));
    }
}

#[test]
fn every_limit_agrees_with_a_recount_after_reverts_snapshots_and_replay() {
    let mut reached = BTreeSet::new();
    for seed in 0..30 {
        println!("seed {seed}");
        let mut run = Run::new(seed);
        for _ in 0..150 {
            run.step();
            for name in PROMOTIONS.repeat(3) {
                run.probe(name);
            }
        }
        let leader = run.sale.driver.replica();
        assert!(leader.shards().eq(run.sale.driver.follower().shards()));
        reached.append(&mut run.reached);
    }
    // Four codes and a success, each with and without a period, and three cases of orders.
    assert_eq!(reached.len(), 5 * 2 + 3, "{reached:?}");
}
