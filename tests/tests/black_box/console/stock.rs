//! Every page shows the same stock and the same payment rate.

use qiang_tests::{Browser, Node, rfc3339};
use serde_json::json;

const DAY_MS: i64 = 86_400_000;

/// All steps share one browser, because starting it takes longer than they do.
#[test]
fn stock_and_rates_agree_on_every_page() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    page.move_to_noon();
    let node = Node::start();

    a_day_counts_only_its_own_slots(&page, &node);
    a_member_shows_what_its_pool_leaves(&page, &node);
    kept_units_are_not_available(&page, &node);
    a_pool_with_a_slow_search_still_lists_its_members(&page, &node);
}

fn a_day_counts_only_its_own_slots(page: &Browser, node: &Node) {
    node.promotion("hall").quantity(5).create();
    node.promotion("first").quantity(5).pools(&["hall"]).create();
    node.grab("o-1", "ann").of("first", 1).granted();
    node.order("o-1").confirm().expect(200);
    node.promotion("second").quantity(5).pools(&["hall"]).create();
    node.grab("o-2", "bob").of("second", 3).granted();

    // No test can wait for the next day, so the page gets a changed copy of the second slot.
    page.open(node, "day").sees("Payment rate 25%").until(&format!(
        "const real = window.realFetch = fetch;
        return window.fetch = async (url, options) => {{
            const response = await real(url, options);
            if (url.pathname !== '/v1/promotions') return response;
            const body = await response.json();
            for (const one of body.promotions) if (one.promotion_id === 'second') one.starts_at = '{}';
            return Response.json(body, response);
        }}",
        rfc3339(DAY_MS)
    ));
    page.sees("2 promotions start").sees("Payment rate 100%");
    page.until("return window.fetch = realFetch");
}

fn a_member_shows_what_its_pool_leaves(page: &Browser, node: &Node) {
    let row = "first On sale 4 of 5 1 available";
    page.open(node, "promotions").sees(row);
    page.open(node, "promotion?id=hall").sees("Members of this pool").sees(row);
    page.open(node, "promotion?id=first").sees("Remaining 4 of 5 Available 1");
    page.open(node, "day").sees("first On sale · 1 left");
}

fn kept_units_are_not_available(page: &Browser, node: &Node) {
    let list = json!({"max": 10, "strict": true});
    node.promotion("concert").quantity(4).with("waiting_list", list).create();
    node.grab("o-3", "cy").of("concert", 2).granted();
    assert_eq!(node.grab("o-4", "di").of("concert", 3).waits(), Some(1));

    page.open(node, "day").sees("concert Sold out · 0 left");
    page.open(node, "promotions").sees("concert Sold out 2 of 4 0 available 1 waiting 2 kept");
    page.open(node, "promotion?id=concert").sees("First sold out at – No units are available");
}

fn a_pool_with_a_slow_search_still_lists_its_members(page: &Browser, node: &Node) {
    page.until(
        "const real = fetch, arrived = new Promise((arrive) => window.arrive = arrive);
        const slowly = () => arrived.then(() => new Promise((resolve) => setTimeout(resolve, 1200)));
        return window.fetch = (url, options) =>
            url.searchParams.has('pool') ? slowly().then(() => real(url, options)) : real(url, options)",
    );

    page.open(node, "promotion?id=hall").sees("Checking whether other promotions use this stock");
    page.until("arrive(); return true");
    page.sees("This is a stock pool").sees("first On sale 4 of 5");
}
