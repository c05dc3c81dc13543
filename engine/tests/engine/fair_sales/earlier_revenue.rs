//! How an upgrade counts the revenue of promotions from before the cluster wrote postings.
//!
//! Each test starts from a stored log of protocol 14, and its comment says what that log holds.
//! After every later entry, a follower starts again from a snapshot, and must equal the leader.

use qiang_engine::command::{CommandResult, Exchange, OrderChange};
use qiang_engine::executor::SingleThread;
use qiang_engine::limits::REVENUE_SCAN_BUDGET;
use qiang_engine::money::Revenue;
use qiang_engine::order::{Item, Items, ReturnReason};
use qiang_engine::promotion::{Price, Promotion, Terms};
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::shard::{DecisionContext, Retention};
use qiang_engine::{Command, FlowRecord, Replica, Shard, UnixMs};

use super::{BEGINS_AT, NO_PURGE_MS};
use crate::driver::{Driver, Schedule, reloaded};
use crate::old_logs::stored;
use crate::support::{self, order_id, promotion_id};

const PAYMENT_TIMEOUT_MS: u64 = 1_000;

struct Cluster {
    leader: Driver,
    follower: Replica,
    context: DecisionContext,
    retention: Retention,
}

impl Cluster {
    /// A cluster that has replayed a stored log. Its first batch counts the revenue.
    fn upgraded(log: &str) -> Self {
        let mut leader = Driver::new(Replica::new(SHARDS.into(), 1), Schedule::Parallel(1));
        for entry in stored(log) {
            leader.append(&entry);
        }
        leader.begin_write_session();

        Cluster {
            follower: reloaded(leader.replica(), 2),
            leader,
            context: DecisionContext::at(UnixMs(BEGINS_AT)),
            retention: Retention::of(NO_PURGE_MS),
        }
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
            let entries = [(1, entry.clone())];
            self.follower.apply_entries(&entries, &SingleThread).unwrap();
        }
        let mut saved = Vec::new();
        self.follower.save(&mut saved, &SingleThread).unwrap();
        self.follower = Replica::load(&mut saved.as_slice(), 3, &SingleThread).unwrap();
        assert!(self.leader.replica().shards().eq(self.follower.shards()));
        self.leader.commit()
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

fn create(name: &str, cents: u64) -> Command {
    Command::CreatePromotion {
        promotion_id: promotion_id(name),
        quantity: 1 << 31,
        terms: Box::new(Terms {
            price: Some(price(cents)),
            payment_timeout_ms: PAYMENT_TIMEOUT_MS,
            ..Terms::default()
        }),
    }
}

fn grab(order: &str, items: &[(&str, u32)]) -> Command {
    Command::Grab(support::grab(order, "alice", "1.2.3.4", items))
}

fn confirm(order: &str) -> Command {
    Command::Confirm { order_id: order_id(order), promotion_hint: None, payment: None }
}

fn cancel(order: &str) -> Command {
    Command::Cancel {
        order_id: order_id(order),
        reason: ReturnReason::User,
        refund: true,
        promotion_ids: Vec::new(),
        promotion_hint: None,
        scope: None,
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
        exchange: Some(Exchange { take: [item].into(), ..Exchange::default() }),
        keep_price: false,
        to_front: false,
    }))
}

/// Order 1 has paid two units of A, at 100 each. The logs named `payment_…` continue this one.
const ONE_PAYMENT: &str = "payment";

#[test]
fn the_old_entries_store_no_amount() {
    // Order 1 is refunded.
    let cluster = Cluster::upgraded("payment_refunded");
    assert_eq!(cluster.promotion("A").revenue, Revenue::default());
    assert_eq!(cluster.revenue("A"), (vec![], true));
    let mut orders = cluster.follower.shards().flat_map(Shard::orders);
    assert_eq!(orders.next().unwrap().refund, None);
}

#[test]
fn earlier_payments_are_counted_at_their_own_prices_and_later_ones_are_added() {
    // The price drops to 10, and order 1 takes a third unit. Order 2 expires.
    // Order 3 holds four units.
    let mut cluster = Cluster::upgraded("payment_repriced");
    cluster.context.now = cluster.context.now.plus_ms(2 * PAYMENT_TIMEOUT_MS);
    cluster.leader = cluster.leader.restarted();
    cluster.run(&[]);
    assert_eq!(cluster.revenue("A"), (vec![(210, 0)], false));
    cluster.run(&[confirm("3"), take("1", "A", 1)]);
    assert_eq!(cluster.revenue("A"), (vec![(250, 110)], false));
}

#[test]
fn a_pool_is_counted_without_the_units_of_its_members() {
    assert_ne!(shard_of(&promotion_id("A")), shard_of(&promotion_id("C")));
    // A costs 100, and is the pool of C, which costs 7. Five units of C and one of A are paid.
    let mut cluster = Cluster::upgraded("payments_in_a_pool");
    cluster.run(&[]);
    assert_eq!(cluster.revenue("A"), (vec![(100, 0)], false));
    assert_eq!(cluster.revenue("C"), (vec![(35, 0)], false));
}

#[test]
fn earlier_refunds_are_counted_by_a_leader_that_has_applied_them() {
    // After the one payment, the price drops to 10. Order 1 grows to four units, and shrinks to
    // one. Order 2 pays three units, and is refunded in two steps. Order 3 is cancelled unpaid.
    let mut cluster = Cluster::upgraded("payments_with_refunds");
    cluster.run(&[]);
    assert_eq!(cluster.revenue("A"), (vec![(250, 150)], false));
}

#[test]
fn a_return_before_the_leaders_snapshot_makes_the_revenue_incomplete() {
    // Order 1 returns one unit.
    let mut cluster = Cluster::upgraded("payment_reduced");
    cluster.leader = cluster.leader.restarted();
    cluster.run(&[]);
    assert_eq!(cluster.revenue("A"), (vec![(100, 0)], true));
}

#[test]
fn an_earlier_purge_of_a_paid_order_makes_the_revenue_incomplete() {
    // Order 2 holds one unit, and A ends. After 200 ms, order 1 is purged.
    let mut cluster = Cluster::upgraded("payment_purged");
    cluster.context.now = cluster.context.now.plus_ms(200);
    cluster.retention = Retention::of(100);
    cluster.run(&[confirm("2")]);
    assert_eq!(cluster.revenue("A"), (vec![(100, 0)], true));
}

#[test]
fn money_that_moves_between_the_upgrade_and_the_count_is_counted_once() {
    let mut cluster = Cluster::upgraded(ONE_PAYMENT);
    cluster.run(&[grab("2", &[("A", 1)]), confirm("2"), cancel("1")]);
    assert_eq!(cluster.revenue("A"), (vec![(300, 200)], false));
}

#[test]
fn a_large_shard_is_counted_in_steps_while_its_orders_change() {
    // After the one payment, order 2 pays three units, and order 3 holds five.
    let mut cluster = Cluster::upgraded("payments_and_a_hold");

    // A batch without maintenance counts nothing.
    let others = (0..2 * REVENUE_SCAN_BUDGET).map(|number| format!("other-{number}"));
    let others: Vec<_> = others.map(|order| grab(&order, &[("A", 1)])).collect();
    cluster.leader.begin_batch(cluster.context);
    cluster.leader.decide(&others);
    cluster.leader.end_batch();
    cluster.leader.commit();
    cluster.follower = reloaded(cluster.leader.replica(), 2);

    // This takes two steps, because the first entry is refused.
    cluster.run(&[confirm("other-0")]);
    assert!(!cluster.promotion("A").revenue.is_counted());

    // These orders are counted already. No entry is refused now, because the count would restart.
    let changes = [cancel("1"), take("2", "A", 1), confirm("3")];
    let leader = &mut cluster.leader;
    leader.propose(&changes, cluster.context, cluster.retention);
    leader.commit();
    assert_eq!(cluster.revenue("A"), (vec![(1_100, 400)], false));
}

#[test]
fn a_total_beyond_64_bits_is_shown_as_the_largest_number_and_as_incomplete() {
    let mut cluster = Cluster::upgraded(ONE_PAYMENT);
    cluster.run(&[create("B", 1 << 52), grab("large", &[("B", 1 << 30)])]);
    cluster.run(&[confirm("large")]);
    let largest = i64::MAX.unsigned_abs();
    assert_eq!(cluster.revenue("B"), (vec![(largest, 0)], true));
}

/// A cluster whose paid order was loaded without its price, after a stored log.
fn without_price(log: &str) -> Cluster {
    let mut cluster = Cluster::upgraded(log);
    let shard = shard_of(&promotion_id("A")).shard_index();
    let shard = cluster.follower.shard_mut(shard);
    let mut orders = vec![shard.order(&order_id("1")).unwrap()];
    orders[0].prices.clear();
    let (tries, at) = (Vec::new(), UnixMs(BEGINS_AT));
    let purge = FlowRecord::Forgotten { orders, tries, at };
    shard.apply(&purge).unwrap();
    shard.revert(&purge).unwrap();
    cluster.leader = Driver::leader_from(100, cluster.follower.clone(), Schedule::Serial);
    cluster.run(&[]);
    cluster
}

#[test]
fn an_order_that_was_stored_without_its_price_gets_it_only_if_there_was_no_other() {
    assert_eq!(without_price(ONE_PAYMENT).revenue("A"), (vec![(200, 0)], false));
    // The price drops to 10, and returns to 100.
    assert_eq!(without_price("payment_and_two_prices").revenue("A"), (vec![], true));
}
