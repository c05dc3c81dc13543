//! The search form, the address, the results and their export agree.

use qiang_tests::{Browser, Node};

#[test]
fn a_search_shows_and_exports_what_its_form_names() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    for id in ["green-tea", "old-tea", "rice"] {
        node.promotion(id).create();
    }
    node.delete("/v1/promotions/old-tea").expect(200);
    node.grab("o-rita", "rita").of("green-tea", 1).granted();
    node.grab("o-sam", "sam").of("rice", 1).granted();

    page.open(&node, "orders?order=o-rita").sees("Customer ID rita");
    page.fill("Customer ID", "sam").press("Search").sees("o-sam").does_not_see("rita");
    page.sees_in("Order ID", "");

    // The field has the focus, as after Enter.
    page.until("field('Customer ID').focus(); return true");
    page.fill("Customer ID", "rita").press("Search").sees("o-rita");
    page.back().sees("o-sam").sees_in("Customer ID", "sam");

    page.open(&node, "orders?promotion=rice").sees_in("Promotion ID", "rice");
    page.fill("Order ID", "o-rita").press("Search").sees("Customer ID rita");
    page.sees_in("Promotion ID", "");

    page.open(&node, "promotions?search=TEA").sees("Starts green-tea");
    let file = page.press("Export").press("Export CSV").downloaded();
    let ids: Vec<_> = file.lines().skip(1).filter_map(|line| line.split(',').next()).collect();
    assert_eq!(ids, ["green-tea"]);
}
