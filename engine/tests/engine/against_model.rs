//! Runs random scenarios against the engine and the reference model. Responses and counters must
//! match.

use std::collections::BTreeMap;
use std::fmt::Debug;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use qiang_engine::command::Basis;
use qiang_engine::limits::DEADLINE_BUCKET_MS_LOG2;
use qiang_engine::order::{OrderState, SubOrder};
use qiang_engine::shard::DecisionContext;
use qiang_engine::{Answer, Command, FlowRecord, OrderId, PromotionId, Rejection, Shard, UnixMs};

use crate::model::Model;
use crate::scenario::{self, Listener, RETENTION_MS};

/// An order expires within one deadline bucket, 64 ms, of its deadline.
const SLACK_MS: u64 = 64;

#[derive(Default)]
struct ModelChecker(Model);

impl Listener for ModelChecker {
    fn on_command(
        &mut self,
        command: &Command,
        context: &DecisionContext,
        answer: &Result<Answer, Rejection>,
    ) {
        let mut answer = answer.clone();
        match &mut answer {
            Ok(Answer::Holders { order_ids, .. })
            | Err(Rejection { basis: Basis::Holders(order_ids), .. }) => order_ids.sort(),
            Ok(Answer::FoundOrders { orders, state, .. }) => {
                *state = 0;
                let held = orders.iter().map_while(|order| {
                    let bucket = order.pay_by.0 >> DEADLINE_BUCKET_MS_LOG2;
                    (order.state == OrderState::Held).then_some(bucket)
                });
                assert!(held.is_sorted(), "the soonest first: {orders:?}");
                orders.sort_by(|a, b| a.order_id.cmp(&b.order_id));
            }
            _ => {}
        }
        assert_eq!(answer, self.0.execute(command, context), "{command:?} at {context:?}");
    }

    fn on_due(&mut self, order_id: &OrderId, now: UnixMs) {
        self.0.expire(order_id, now);
    }

    fn on_end(&mut self, promotion_id: &PromotionId, now: UnixMs) {
        self.0.end(promotion_id, now);
    }

    fn on_time(&mut self, now: UnixMs) {
        let late = self.0.late(now, SLACK_MS);
        assert!(late.is_empty(), "not expired by {now:?}: {late:?}");
        assert_eq!(self.0.overdue(now), [], "promotions past their end");
    }

    fn on_orders_purged(&mut self, mut orders: Vec<SubOrder>, now: UnixMs) {
        orders.sort_by(|a, b| a.order_id.cmp(&b.order_id));
        assert_eq!(orders, self.0.purge(now, RETENTION_MS));
    }

    fn on_promotions_purged(&mut self, mut ids: Vec<PromotionId>, now: UnixMs) {
        ids.sort();
        assert_eq!(ids, self.0.purge_promotions(now, RETENTION_MS));
    }

    fn on_step(&mut self, shard: &Shard, context: &DecisionContext) {
        same_promotions(shard, &self.0, context);
        same_orders(shard, &self.0);
        same_usage(shard, &self.0);
    }
}

fn same_promotions(shard: &Shard, model: &Model, context: &DecisionContext) {
    assert_eq!(shard.promotion_count(), model.promotion_ids().count());
    for promotion_id in model.promotion_ids() {
        let view = shard.view(promotion_id, context).unwrap();
        assert_eq!(view, model.view(promotion_id, context));
        let counters = view.promotion.counters;
        assert!(counters.balanced(), "{counters:?}");
        let offered = counters.original.checked_add_signed(counters.added).unwrap();
        assert!(counters.held + counters.confirmed <= offered, "oversold: {counters:?}");
    }
}

fn same_orders(shard: &Shard, model: &Model) {
    let mut orders: Vec<_> = shard.orders().collect();
    orders.sort_by(|a, b| a.order_id.cmp(&b.order_id));
    assert_eq!(orders, model.orders.values().cloned().collect::<Vec<_>>());
    assert_eq!(shard.order_count(), orders.len());
    for order in orders {
        assert_eq!(shard.order(&order.order_id).as_ref(), Some(&order));
    }
}

/// The units of every pin and ip are the sum over its live orders; none is listed without units.
fn same_usage(shard: &Shard, model: &Model) {
    for (promotion_id, pin, units) in shard.pin_units() {
        assert_eq!(
            u64::from(units),
            model.pin_units(&promotion_id, &pin),
            "{pin} in {promotion_id}"
        );
    }
    for (promotion_id, ip, units) in shard.ip_units() {
        assert_eq!(u64::from(units), model.ip_units(&promotion_id, ip), "{ip} in {promotion_id}");
    }
    let live =
        model.orders.values().filter(|order| !matches!(order.state, OrderState::Returned { .. }));
    let live: u64 = live.flat_map(|order| &order.items).map(|item| u64::from(item.quantity)).sum();
    assert_eq!(live, shard.pin_units().map(|(_, _, units)| u64::from(units)).sum::<u64>());
    assert_eq!(live, shard.ip_units().map(|(_, _, units)| u64::from(units)).sum::<u64>());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, ..ProptestConfig::default() })]

    #[test]
    fn responses_and_counters_match_the_reference_model(
        steps in scenario::steps(),
        default_rate in scenario::default_rate(),
    ) {
        scenario::run(&steps, default_rate, &mut ModelChecker::default());
    }
}

/// Counts the cases that scenarios cover, so that the test cannot pass without exercising them.
#[derive(Default)]
struct Coverage(BTreeMap<String, u32>);

impl Coverage {
    fn note(&mut self, what: &impl Debug) {
        let name = format!("{what:?}");
        let end = name.find(|c: char| !c.is_alphanumeric());
        self.count(&name[..end.unwrap_or(name.len())]);
    }

    fn count(&mut self, name: &str) {
        *self.0.entry(name.to_owned()).or_default() += 1;
    }
}

impl Listener for Coverage {
    fn on_command(
        &mut self,
        command: &Command,
        _: &DecisionContext,
        answer: &Result<Answer, Rejection>,
    ) {
        match answer {
            Err(rejection) => self.note(&rejection.code),
            Ok(Answer::Granted(granted)) if granted.replayed => self.count("Replayed"),
            Ok(_) => self.note(command),
        }
    }

    fn on_due(&mut self, _: &OrderId, _: UnixMs) {
        self.count("Due");
    }

    fn on_record(&mut self, record: &FlowRecord, _: &Shard) {
        self.count(&format!("record_{}", record.type_name()));
    }
}

#[test]
fn scenarios_cover_every_rule() {
    let mut runner = TestRunner::deterministic();
    let mut reached = Coverage::default();
    let all = "Grab Confirm Cancel GetOrder CreatePromotion ChangePromotion StopPromotion \
        DeletePromotion GetPromotion ListPromotions Replayed Due PromotionNotFound NotStarted Ended \
        Stopped Deleted ChannelClosed RateLimited OrderMismatch OrderReturned OrderLimit PinLimit \
        IpLimit SoldOut OrderNotFound OrderConfirmed PromotionExists InsufficientRemaining \
        QuantityTooLarge EndBeforeStart ChangeOrder EndPromotion FindHolders FindOrders \
        VersionConflict AlreadyStarted MoreThanOrdered PayByOutOfBounds UnpaidLimit \
        record_promotion_created record_promotion_changed record_promotion_reopened \
        record_promotion_closed record_granted record_confirmed record_returned record_forgotten \
        record_checkpoint record_order_changed record_promotion_forgotten \
        ErasePin OpenOrders record_orders_erased record_pin_erased record_booked";
    let mut rare: Vec<&str> = all.split_whitespace().collect();
    for _ in 0..4_000 {
        let steps = scenario::steps().new_tree(&mut runner).unwrap().current();
        scenario::run(&steps, None, &mut reached);
        rare.retain(|name| reached.0.get(*name).copied().unwrap_or_default() < 10);
        if rare.is_empty() {
            return;
        }
    }
    panic!("{rare:?} were reached fewer than 10 times: {:?}", reached.0);
}
