//! The figures that the console computes itself: revenue, activity, selling hours and latency.

use qiang_tests::{Browser, Node, wait_until};
use serde_json::json;
use std::time::Duration;

const WITHIN: Duration = Duration::from_mins(2);

/// The text of the first link in the table.
const FIRST_ROW: &str = "return front.querySelector('tbody a').textContent";

/// All steps share one browser, because starting it takes longer than they do.
#[test]
fn a_sale_is_shown_with_its_revenue_activity_hours_and_latency() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    page.move_to_noon();
    let node = Node::start();
    node.promotion("apple").quantity(10_000).create();
    let tea = node.promotion("tea").with("title", "Green tea");
    tea.quantity(10).price(2900, 1950).create();
    for order in ["o-1", "o-2", "o-3"] {
        node.grab(order, order).of("tea", 2).granted();
    }
    for order in ["o-1", "o-2"] {
        node.order(order).confirm().expect(200);
    }

    the_list_shows_titles_and_sorts_by_activity(&page, &node);
    the_day_opens_on_its_selling_hours(&page);
    the_revenue_keeps_the_prices_paid(&page, &node);
    a_paid_swap_does_not_lower_the_payment_rate(&page, &node);
    a_refund_is_found_behind_a_thousand_other_orders(&page);
    page.open(&node, "promotions");
    the_cluster_page_draws_latency_and_disk(&page, &node);
    quantiles_come_from_the_difference_of_two_readings(&page);
}

fn the_list_shows_titles_and_sorts_by_activity(page: &Browser, node: &Node) {
    page.open(node, "promotions").sees("Green tea tea On sale 4 of 10 2 4 66% CN¥78.00");
    assert_eq!(page.until(FIRST_ROW), "apple");
    page.fill("Sort by", "activity").until(&format!("{FIRST_ROW} === 'Green tea'"));
    // `apple` gets no reserved units, so only its recent grabs can move it up.
    let mut orders = 0;
    wait_until(WITHIN, "the selling promotion is first", || {
        orders += 1;
        let order = format!("a-{orders}");
        node.grab(&order, "bob").of("apple", 1).granted();
        node.order(&order).cancel("user").expect(200);
        let first = page.until(FIRST_ROW);
        (first == "apple").then_some(()).ok_or(first)
    });
}

fn the_day_opens_on_its_selling_hours(page: &Browser) {
    page.press("Calendar")
        .sees("Revenue CN¥78.00 CN¥78.00 paid, CN¥0.00 refunded")
        .sees("Paid 4 Expired 0")
        .does_not_see("00:00:00 –");
    page.press("Full period").sees("00:00:00 –");
}

fn the_revenue_keeps_the_prices_paid(page: &Browser, node: &Node) {
    page.open(node, "promotion?id=tea").sees("Revenue CN¥78.00").sees("Payment rate 66%");
    assert_eq!(page.until("return front.querySelector('h1').textContent"), "Green tea");
    let change = json!({"price": {"promotion_cents": 1000}});
    node.promotion_by_id("tea").merge(&change).expect(200);
    let refund = json!({"reason": "user", "refund": true});
    node.post("/v1/orders/o-2/cancel", &refund).expect(200);
    page.sees("Revenue CN¥39.00 CN¥78.00 paid, CN¥39.00 refunded");
    page.open(node, "orders?order=o-2")
        .sees("Refunded CN¥39.00 (Green tea)")
        .sees("Order refunded")
        .sees("Quantity of Green tea (tea): 2 → 0");
}

fn a_paid_swap_does_not_lower_the_payment_rate(page: &Browser, node: &Node) {
    for size in ["medium", "large"] {
        node.promotion(size).quantity(10).price(900, 500).create();
    }
    for order in ["kept", "swapped"] {
        node.grab(order, order).of("medium", 1).granted();
        node.order(order).confirm().expect(200);
    }
    node.grab("unpaid", "carol").of("medium", 1).granted();
    let swap = json!({"keep_price": true, "take": [
        {"promotion_id": "medium", "quantity": 0}, {"promotion_id": "large", "quantity": 1},
    ]});
    node.patch("/v1/orders/swapped", &swap).expect(200);
    page.open(node, "promotions").sees("medium On sale 8 of 10 1 1 50%");
    page.open(node, "promotion?id=medium").sees("Payment rate 50%");
}

fn a_refund_is_found_behind_a_thousand_other_orders(page: &Browser) {
    let node = Node::start();
    node.promotion("A").quantity(2000).create();
    let mut requests = Vec::new();
    for number in 0..=1000 {
        let id = format!("o-{number}");
        requests.push(json!({"grab": {
            "order_id": id, "pin": id, "ip": "203.0.113.9", "channel": "app",
            "items": [{"promotion_id": "A", "quantity": 1}],
        }}));
        requests.push(json!({"cancel": {"order_id": id, "reason": "user"}}));
    }
    node.post("/v1/batch", &json!({"requests": requests})).expect(200);
    node.grab("late", "bob").of("A", 1).granted();
    node.order("late").confirm().expect(200);
    let refund = json!({"reason": "user", "refund": true});
    node.post("/v1/orders/late/cancel", &refund).expect(200);
    page.open(&node, "orders?state=refunded").sees("late Refunded");
    page.open(&node, "orders")
        .sees("Payment due late Refunded")
        .sees("Next page")
        .does_not_see("are sorted");
}

fn the_cluster_page_draws_latency_and_disk(page: &Browser, node: &Node) {
    page.press("Cluster").sees("Node 1 performance");
    let mut orders = 0;
    wait_until(WITHIN, "all six series have a value", || {
        orders += 1;
        let grab = node.grab(&format!("b-{orders}"), "bob");
        grab.of("apple", 1).granted();
        let drawn = page.until(
            "return `${[...front.querySelectorAll('.line')].filter((line) => line.getBBox().y < 0).length}`",
        );
        (drawn == "6").then_some(()).ok_or(drawn)
    });
    page.press("中文").sees("磁盘同步延迟");
}

fn quantiles_come_from_the_difference_of_two_readings(page: &Browser) {
    let script = "import('./console/cluster/samples.js').then((module) => { window.samples = module; });
        const { addSample, perStep, quantileMs } = window.samples;
        const reading = (written, ...counts) => `qiang_storage_bytes_total ${written}\\n` + counts.flatMap((count, at) =>
            ['sale', 'request'].map((kind) => `qiang_${kind}_duration_seconds_bucket{le=\"${['0.01', '0.02', '+Inf'][at]}\"} ${kind === 'sale' ? count : written * at}\\n`)).join('');
        addSample(reading(10, 500, 500, 500), 0);
        addSample(reading(20, 580, 600, 600), 2000);
        addSample(reading(20, 580, 600, 600), 4000);
        addSample(reading(30, 580, 600, 601), 6000);
        const all = addSample(reading(5, 900, 900, 900), 8000);
        return JSON.stringify([0.5, 0.9].map((quantile) => perStep(all, 0, (before, after) =>
            quantileMs(quantile, before.requests, after.requests)).slice(0, 5).map((ms) => ms && +ms.toFixed(2))))";
    // The steps have 100 requests, none, one beyond the last bucket, a restart, and no reading.
    assert_eq!(page.until(script), "[[6.25,null,20,null,null],[15,null,20,null,null]]");
}
