//! Whole orders: their items, their encoding in responses, and the limits of their exchanges.

use qiang_engine::command::{Code, Rejection};
use qiang_engine::limits::{ITEMS_MAX, ORDER_LINES_MAX};
use qiang_engine::order::{Order, SubOrder};
use qiang_engine::routing::shard_of;
use qiang_engine::shard::ShardSet;
use qiang_engine::{Answer, Refusal, codec};

use crate::sale_script::SaleScript;
use crate::script::ScriptLine;
use crate::transcripts::Script;

/// Runs a line, and checks its entry on a follower. Returns the order `o` with all its lines.
#[track_caller]
fn accept(sale: &mut SaleScript, line: &str) -> Option<Order> {
    let results = sale.play(line);
    let is_accepted = |result: &String| {
        let starts = ["order ", "granted", "created", "|"];
        starts.iter().any(|start| result.starts_with(start)) || result.contains(" offered = ")
    };
    assert!(results.iter().all(is_accepted), "{line}: {results:?}");
    let shards = ShardSet::new(sale.driver.replica().shards());
    let mut orders = shards.all_orders();
    orders.find(|order| order.order_id.as_str() == "o")
}

fn refusal(sale: &mut SaleScript, line: &str) -> Code {
    match sale.batch(vec![ScriptLine::of(line).command()]).0.remove(0) {
        Err(Refusal::Rejected(rejection)) => rejection.code,
        other => panic!("{line}: {other:?}"),
    }
}

/// The items that have units, such as `A:1 B:2`.
fn held(order: &Order) -> String {
    let items = order.items.iter().filter(|item| item.quantity > 0);
    let items = items.map(|item| format!("{}:{}", item.promotion_id, item.quantity));
    items.collect::<Vec<_>>().join(" ")
}

fn with_pools() -> SaleScript {
    let mut sale = SaleScript::new();
    accept(&mut sale, "create hall quantity=999; create day quantity=999");
    sale
}

#[test]
fn an_order_can_change_its_seat_any_number_of_times() {
    let mut sale = with_pools();
    for seat in 0..100 {
        accept(&mut sale, &format!("create s{seat} quantity=1 pools=hall,day"));
    }
    accept(&mut sale, "grab o ann 10.0.0.1 s0:1");
    // The second round takes the same seats again, after their lines were dropped.
    for step in 1..150 {
        let (from, to) = ((step - 1) % 100, step % 100);
        let change = format!("patch o keep=s{from}:0 take=s{to}:1");
        let order = accept(&mut sale, &change).unwrap();
        assert_eq!(held(&order), format!("s{to}:1"));
        let pools = order.pool_units().into_iter().map(|(_, units)| units);
        assert_eq!(pools.collect::<Vec<_>>(), [1, 1]);
        assert!(order.lines().len() + order.extras().pools.len() <= ORDER_LINES_MAX);
        assert_eq!(accept(&mut sale, &change), Some(order), "a retry");
    }
    assert!(sale.play("grab o ann 10.0.0.1 s0:1")[0].contains("s0:1"));
    assert!(sale.play("promotion hall")[0].contains("998 remaining + 1 held"));
}

#[test]
fn an_order_can_grow_any_number_of_times_and_keeps_its_prices() {
    let mut sale = with_pools();
    accept(&mut sale, "create A quantity=999 pools=hall,day price=10");
    accept(&mut sale, "grab o ann 10.0.0.1 A:1");
    for units in 2..100 {
        let change = format!("change A price={}; patch o take=A:{units}", 20 + units / 50);
        accept(&mut sale, &change);
    }
    let order = accept(&mut sale, "order o").unwrap();
    let units_at = |cents| {
        let additions = order.additions_to(&order.items[0]);
        let priced = additions.filter(|added| added.price.unwrap().cents == cents);
        priced.map(|added| added.quantity).sum::<u32>()
    };
    assert_eq!((held(&order), units_at(20), units_at(21)), ("A:99".into(), 48, 50));
}

#[test]
fn a_full_cart_can_swap_an_item_but_not_add_one() {
    let mut sale = SaleScript::new();
    for item in 0..=ITEMS_MAX {
        accept(&mut sale, &format!("create p{item} quantity=1"));
    }
    let items: Vec<_> = (1..=ITEMS_MAX).map(|item| format!("p{item}:1")).collect();
    accept(&mut sale, &format!("grab o ann 10.0.0.1 {}", items.join(" ")));
    assert_eq!(refusal(&mut sale, "patch o take=p0:1"), Code::TooManyItems);
    accept(&mut sale, "patch o keep=p1:0 take=p0:1");
}

/// An order that was granted a unit of a pool, and has exchanged it for a member on another shard.
fn moved_from_pool_to_member() -> (SaleScript, Order) {
    assert_ne!(shard_of(&"hall".parse().unwrap()), shard_of(&"A".parse().unwrap()));
    let mut sale = with_pools();
    accept(&mut sale, "create A quantity=9 pools=hall price=10");
    accept(&mut sale, "grab o ann 10.0.0.1 hall:1");
    let order = accept(&mut sale, "patch o keep=hall:0 take=A:1").unwrap();
    (sale, order)
}

#[test]
fn an_order_keeps_its_first_promotion_when_that_becomes_the_pool_of_its_item() {
    let (_, order) = moved_from_pool_to_member();
    assert_eq!(order.first_promotion().as_str(), "hall");
    assert_eq!(held(&order), "A:1");
    assert!(order.has_units_of(order.first_promotion()));
    let lines = order.lines().iter().map(|line| line.quantity);
    assert_eq!(lines.collect::<Vec<_>>(), [1, 1]);
}

#[test]
fn older_nodes_decode_a_response_as_a_sub_order_with_the_buyers_items() {
    let (mut sale, _) = moved_from_pool_to_member();
    let (mut results, _) = sale.batch(vec![ScriptLine::of("order o").command()]);
    let Ok(Answer::Order(order)) = results.remove(0) else { panic!("no order") };
    let older: SubOrder = codec::decode(&codec::encode(&order)).unwrap();
    assert_eq!(older.lines(), order.items);
    assert_eq!(older.extras, order.extras);
}

#[test]
fn units_of_a_pool_keep_their_prices_when_the_order_takes_a_member() {
    let mut sale = SaleScript::new();
    accept(&mut sale, "create X quantity=9 price=100");
    accept(&mut sale, "create M quantity=9 pools=X price=7");
    accept(&mut sale, "grab o ann 10.0.0.1 X:1; confirm o");
    accept(&mut sale, "change X price=500; patch o take=X:2");
    let steps = [
        ("patch o take=M:2", (600, 0)),
        ("patch o keep=M:1 refund", (600, 0)),
        ("patch o keep=X:1 refund", (600, 500)),
        ("patch o keep=X:0 refund", (600, 600)),
        ("change X price=30; patch o take=X:1", (630, 600)),
    ];
    for (line, expected) in steps {
        accept(&mut sale, line);
        let id = "X".parse().unwrap();
        let shard = sale.driver.replica().shard(shard_of(&id).shard_index());
        let total = shard.promotion(&id).unwrap().revenue.totals()[0];
        assert_eq!((total.paid.0, total.refunded.0), expected, "{line}");
    }
}

/// Moves a paid order to a new seat until that is refused. Returns the last seat and the refusal.
fn swap_paid_seats(terms: fn(usize) -> String) -> (usize, Option<Refusal>) {
    let mut sale = SaleScript::new();
    let create = |seat| format!("create s{seat} quantity=1 {}", terms(seat));
    accept(&mut sale, &format!("{}; grab o ann 10.0.0.1 s0:1; confirm o", create(0)));
    for seat in 1..=140 {
        let swap = format!("patch o keep=s{}:0 take=s{seat}:1 refund", seat - 1);
        let commands = [create(seat), swap].map(|line| ScriptLine::of(&line).command());
        if let Err(refusal) = sale.batch(commands.into()).0.remove(1) {
            return (seat, Some(refusal));
        }
    }
    (140, None)
}

#[test]
fn a_paid_order_forgets_emptied_lines_unless_they_have_a_refund() {
    let counted = |_| "counts_cancels=true".to_owned();
    assert_eq!(swap_paid_seats(counted), (140, None));
    assert_eq!(swap_paid_seats(|_| "price=10".to_owned()), (140, None));
    let cheaper = |seat| format!("price={}", 200 - seat);
    let full = Rejection::new(Code::TooManyItems, "s128".parse().ok());
    assert_eq!(swap_paid_seats(cheaper), (ORDER_LINES_MAX, Some(Refusal::Rejected(full))));
}
