//! How an upgrade counts the revenue of promotions from before the cluster wrote bookings.
//!
//! After every entry, a follower starts again from a snapshot, and must still equal the leader.

use qiang_engine::codec::Since;
use qiang_engine::command::{CommandResult, Exchange, OrderChange, PromotionChange};
use qiang_engine::executor::SingleThread;
use qiang_engine::limits::REVENUE_SCAN_BUDGET;
use qiang_engine::money::Revenue;
use qiang_engine::order::{Item, Items, ReturnReason};
use qiang_engine::promotion::{Price, Promotion, Terms};
use qiang_engine::protocol::{EXACT_MONEY, FAIR_SALES};
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::shard::{DecisionContext, Retention};
use qiang_engine::{ChangeSet, Command, FlowRecord, Refusal, Replica, Shard, UnixMs};

use super::{BEGINS_AT, NO_PURGE_MS};
use crate::driver::{Driver, Schedule};
use crate::old_logs::freeze;
use crate::support::{self, order_id, promotion_id};

const PAYMENT_TIMEOUT_MS: u64 = 1_000;

struct Cluster {
    leader: Driver,
    follower: Replica,
    context: DecisionContext,
    retention: Retention,
    log: Vec<bytes::Bytes>,
}

impl Cluster {
    /// A cluster that has run these commands with the protocol before the bookings.
    fn before_upgrade(commands: &[Command]) -> Self {
        let mut cluster = Cluster {
            leader: Driver::leader(Schedule::Parallel(1)),
            follower: Replica::new(SHARDS.into(), 2),
            context: DecisionContext {
                protocol_version: FAIR_SALES,
                ..DecisionContext::at(UnixMs(BEGINS_AT))
            },
            retention: Retention::of(NO_PURGE_MS),
            log: Vec::new(),
        };
        cluster.run(commands);
        cluster
    }

    fn run(&mut self, commands: &[Command]) {
        let results = self.batch(commands);
        assert!(results.iter().all(Result::is_ok), "{results:?}");
    }

    /// Decides a batch and makes the log refuse it. Then decides the batch again and commits it.
    fn batch(&mut self, commands: &[Command]) -> Vec<CommandResult> {
        self.leader.propose(commands, self.context, self.retention);
        if self.leader.refuse_newest().is_some() {
            self.leader.begin_write_session();
            assert!(self.leader.replica().shards().eq(self.follower.shards()));
        }
        let entry = self.leader.propose(commands, self.context, self.retention);
        if let Some(entry) = &entry {
            for (_, record) in ChangeSet::decode(entry).unwrap().records() {
                assert!(record.min_protocol_version() <= self.context.protocol_version);
            }
            self.log.push(entry.clone());
            let entries = [(1, entry.clone())];
            self.follower.apply_entries(&entries, &SingleThread).unwrap();
        }
        let mut saved = Vec::new();
        self.follower.save(&mut saved, &SingleThread).unwrap();
        self.follower = Replica::load(&mut saved.as_slice(), 3, &SingleThread).unwrap();
        assert!(self.leader.replica().shards().eq(self.follower.shards()));
        self.leader.commit()
    }

    fn wait(&mut self, ms: u64) {
        self.context.now = self.context.now.plus_ms(ms);
        self.run(&[]);
    }

    /// Switches the protocol. The commands are decided before the count.
    fn switch(&mut self, commands: &[Command]) {
        self.context.protocol_version = EXACT_MONEY;
        self.run(commands);
    }

    fn promotion(&self, name: &str) -> Promotion {
        self.leader.published[&promotion_id(name)].promotion()
    }

    /// The paid and the refunded cents, and whether they are incomplete.
    fn revenue(&self, name: &str) -> (Vec<(u64, u64)>, bool) {
        let promotion = self.promotion(name);
        let totals = promotion.revenue.totals().iter();
        let totals = totals.map(|total| (total.paid.shown(), total.refunded.shown()));
        (totals.collect(), promotion.is_revenue_incomplete())
    }
}

fn price(cents: u64) -> Price {
    Price { original_cents: cents, promotion_cents: cents, currency: "CNY".to_owned() }
}

fn create(name: &str, cents: u64, pools: &[&str]) -> Command {
    Command::CreatePromotion {
        promotion_id: promotion_id(name),
        quantity: 1 << 31,
        terms: Box::new(Terms {
            price: Some(price(cents)),
            pools: pools.iter().copied().map(promotion_id).collect(),
            payment_timeout_ms: PAYMENT_TIMEOUT_MS,
            ..Terms::default()
        }),
    }
}

fn reprice(name: &str, cents: u64) -> Command {
    Command::ChangePromotion {
        promotion_id: promotion_id(name),
        change: Box::new(PromotionChange {
            price: Some(Some(price(cents))),
            ..PromotionChange::default()
        }),
    }
}

fn grab(order: &str, items: &[(&str, u32)]) -> Command {
    Command::Grab(support::grab(order, "alice", "1.2.3.4", items))
}

fn confirm(order: &str) -> Command {
    Command::Confirm { order_id: order_id(order), promotion_hint: None, payment: Since(None) }
}

fn cancel(order: &str) -> Command {
    Command::Cancel {
        order_id: order_id(order),
        reason: ReturnReason::User,
        refund: true,
        promotion_ids: Vec::new(),
        promotion_hint: None,
        scope: Since(None),
    }
}

fn take(order: &str, name: &str, quantity: u32) -> Command {
    let item = Item { promotion_id: promotion_id(name), quantity };
    Command::ChangeOrder(Box::new(OrderChange {
        order_id: order_id(order),
        promotion_hint: None,
        items: Items::new(),
        reason: ReturnReason::User,
        refund: true,
        restock: true,
        pay_by: None,
        pin: None,
        exchange: Since(Some(Exchange { take: [item].into(), ..Exchange::default() })),
        options: Since(None),
    }))
}

/// Two units of A are paid, at 100 each.
fn one_payment() -> Cluster {
    Cluster::before_upgrade(&[create("A", 100, &[]), grab("1", &[("A", 2)]), confirm("1")])
}

#[test]
fn no_amount_is_stored_before_the_switch() {
    let mut cluster = one_payment();
    freeze("payment", &cluster.log);
    cluster.run(&[cancel("1")]);
    freeze("payment_refunded", &cluster.log);
    assert_eq!(cluster.promotion("A").revenue, Revenue::default());
    assert_eq!(cluster.revenue("A"), (vec![], true));
    let mut orders = cluster.follower.shards().flat_map(Shard::orders);
    assert_eq!(orders.next().unwrap().refund, None);
}

#[test]
fn earlier_payments_are_counted_at_their_own_prices_and_later_ones_are_added() {
    let mut cluster = one_payment();
    cluster.run(&[reprice("A", 10), take("1", "A", 3), grab("2", &[("A", 5)])]);
    cluster.wait(2 * PAYMENT_TIMEOUT_MS);
    cluster.run(&[grab("3", &[("A", 4)])]);
    freeze("payment_repriced", &cluster.log);
    cluster.leader = cluster.leader.restarted();
    cluster.switch(&[]);
    assert_eq!(cluster.revenue("A"), (vec![(210, 0)], false));
    cluster.run(&[confirm("3"), take("1", "A", 1)]);
    assert_eq!(cluster.revenue("A"), (vec![(250, 110)], false));
}

#[test]
fn a_pool_is_counted_without_the_units_of_its_members() {
    assert_ne!(shard_of(&promotion_id("A")), shard_of(&promotion_id("C")));
    let mut cluster = Cluster::before_upgrade(&[create("A", 100, &[]), create("C", 7, &["A"])]);
    cluster.run(&[grab("1", &[("C", 3)]), grab("2", &[("C", 2), ("A", 1)])]);
    cluster.run(&[confirm("1"), confirm("2"), grab("3", &[("C", 1)]), cancel("3")]);
    freeze("payments_in_a_pool", &cluster.log);
    cluster.switch(&[]);
    assert_eq!(cluster.revenue("A"), (vec![(100, 0)], false));
    assert_eq!(cluster.revenue("C"), (vec![(35, 0)], false));
}

#[test]
fn earlier_refunds_are_counted_by_a_leader_that_has_applied_them() {
    let mut cluster = one_payment();
    cluster.run(&[reprice("A", 10), take("1", "A", 4), take("1", "A", 1)]);
    cluster.run(&[grab("2", &[("A", 3)]), confirm("2"), take("2", "A", 2), cancel("2")]);
    cluster.run(&[grab("3", &[("A", 7)]), cancel("3")]);
    freeze("payments_with_refunds", &cluster.log);
    cluster.switch(&[]);
    assert_eq!(cluster.revenue("A"), (vec![(250, 150)], false));
}

#[test]
fn a_return_before_the_leaders_snapshot_makes_the_revenue_incomplete() {
    let mut cluster = one_payment();
    cluster.run(&[take("1", "A", 1)]);
    freeze("payment_reduced", &cluster.log);
    cluster.leader = cluster.leader.restarted();
    cluster.switch(&[]);
    assert_eq!(cluster.revenue("A"), (vec![(100, 0)], true));
}

#[test]
fn an_earlier_purge_of_a_paid_order_makes_the_revenue_incomplete() {
    let mut cluster = one_payment();
    let promotion_id = promotion_id("A");
    cluster.run(&[grab("2", &[("A", 1)]), Command::EndPromotion { promotion_id }]);
    cluster.retention = Retention::of(100);
    cluster.wait(200);
    freeze("payment_purged", &cluster.log);
    cluster.switch(&[confirm("2")]);
    assert_eq!(cluster.revenue("A"), (vec![(100, 0)], true));
}

#[test]
fn money_that_moves_between_the_switch_and_the_count_is_counted_once() {
    let mut cluster = one_payment();
    cluster.switch(&[grab("2", &[("A", 1)]), confirm("2"), cancel("1")]);
    assert_eq!(cluster.revenue("A"), (vec![(300, 200)], false));
}

#[test]
fn a_large_shard_is_counted_in_steps_while_its_orders_change() {
    let mut cluster = one_payment();
    cluster.run(&[grab("2", &[("A", 3)]), confirm("2"), grab("3", &[("A", 5)])]);
    freeze("payments_and_a_hold", &cluster.log);
    let others = (0..2 * REVENUE_SCAN_BUDGET).map(|number| format!("other-{number}"));
    let others: Vec<_> = others.map(|order| grab(&order, &[("A", 1)])).collect();
    cluster.run(&others);
    // This takes two steps, because the first entry is refused.
    cluster.switch(&[confirm("other-0")]);
    assert!(!cluster.promotion("A").revenue.is_counted());
    // These orders are counted already. No entry is refused now, because the count would restart.
    let changes = [cancel("1"), take("2", "A", 1), confirm("3")];
    let leader = &mut cluster.leader;
    leader.propose(&changes, cluster.context, cluster.retention);
    leader.commit();
    assert_eq!(cluster.revenue("A"), (vec![(1_100, 400)], false));
}

#[test]
fn a_leader_that_has_not_noticed_the_switch_accepts_no_payment_without_booking_it() {
    let mut cluster = one_payment();
    cluster.switch(&[grab("2", &[("A", 1)])]);
    cluster.context.protocol_version = FAIR_SALES;
    assert_eq!(cluster.batch(&[confirm("2")]), [Err(Refusal::Unavailable)]);
}

#[test]
fn a_total_beyond_64_bits_is_shown_as_the_largest_number_and_as_incomplete() {
    let mut cluster = Cluster::before_upgrade(&[]);
    cluster.switch(&[create("A", 1 << 52, &[]), grab("1", &[("A", 1 << 30)])]);
    cluster.run(&[confirm("1")]);
    let largest = i64::MAX.unsigned_abs();
    assert_eq!(cluster.revenue("A"), (vec![(largest, 0)], true));
}

/// A cluster whose paid order was loaded without its price, after `changes`.
fn without_price(changes: &[Command]) -> Cluster {
    let mut cluster = one_payment();
    cluster.run(changes);
    if !changes.is_empty() {
        freeze("payment_and_two_prices", &cluster.log);
    }
    let shard = shard_of(&promotion_id("A")).shard_index();
    let shard = cluster.follower.shard_mut(shard);
    let mut orders = vec![shard.order(&order_id("1")).unwrap()];
    orders[0].prices.clear();
    let (tries, at) = (Vec::new(), UnixMs(BEGINS_AT));
    let purge = FlowRecord::Forgotten { orders, tries, at };
    shard.apply(&purge).unwrap();
    shard.revert(&purge).unwrap();
    cluster.leader = Driver::leader_from(100, cluster.follower.clone(), Schedule::Serial);
    cluster.switch(&[]);
    cluster
}

#[test]
fn an_order_that_was_stored_without_its_price_gets_it_only_if_there_was_no_other() {
    assert_eq!(without_price(&[]).revenue("A"), (vec![(200, 0)], false));
    let changed_back = [reprice("A", 10), reprice("A", 100)];
    assert_eq!(without_price(&changed_back).revenue("A"), (vec![], true));
}
