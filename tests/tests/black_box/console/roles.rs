//! The console offers only what its token may do.

use crate::http::roles::{RoleNode, token};
use qiang_tests::{Browser, Node, rfc3339};
use serde_json::json;

#[test]
fn each_role_sees_its_own_tabs_and_buttons() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let RoleNode { node, .. } = RoleNode::start(Node::builder());
    let admin = node.with_token(&token("admin"));
    admin.grab("o-1", "alice").of("A", 1).granted();
    let mut signed_in: Option<String> = None;
    let mut sign_in = |role: &str| {
        if let Some(label) = &signed_in {
            page.press(label);
        }
        page.fill("Access token", &format!("{} ", token(role))).press("Sign in");
        page.sees(signed_in.insert(format!("{role} ({role})")));
    };
    // Waits until the element's links and buttons are exactly these.
    let offers = |selector: &str, expected: &str| {
        page.until(&format!(
            "const all = document.querySelectorAll('{selector} :is(a, button)');
            return [...all].map((one) => one.innerText).join(', ') === '{expected}'"
        ));
    };

    page.open(&node, "promotion?id=A");
    page.fill("Access token", "mistyped").press("Sign in").sees("does not accept this token");
    sign_in("merchandiser");
    offers("header nav", "Promotions, Calendar");
    offers(
        "main .actions",
        "Duplicate, Adjust stock, Edit, Stop, Full period, Launch, Last hour, Last 5 minutes",
    );
    page.does_not_see("forbidden");
    page.open(&node, "orders").sees("do not have permission");

    sign_in("support");
    offers("header nav", "Promotions, Calendar, Orders");
    page.sees("alice").press("o-1");
    offers("main .actions", "Edit, Cancel order");
    page.press("A").sees("Details");
    offers("main .actions", "Orders");
    page.does_not_see("forbidden");

    page.open(&node, "orders?order=o-1");
    sign_in("checkout");
    offers("main .actions", "Confirm payment, Cancel order");

    page.open(&node, "config");
    sign_in("monitor");
    offers("header nav", "Promotions, Calendar, Cluster, Configuration");
    page.sees("Version").does_not_see("Turn on load shedding");
    page.press("Cluster").sees("Node 1").does_not_see("Rebalance");

    sign_in("admin");
    offers("header nav", "Promotions, Calendar, Orders, Cluster, Configuration");
    page.sees("Rebalance");

    page.press("Sign out").sees("Sign in with an access token");
    page.until("return sessionStorage.length === 0");
}

#[test]
fn support_erases_a_buyer_from_the_list_of_its_orders() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let RoleNode { node, .. } = RoleNode::start(Node::builder());
    let admin = node.with_token(&token("admin"));
    admin.grab("o-1", "alice").of("A", 1).granted();
    let hold = json!({"version": 0, "expiry_held_until": rfc3339(3_600_000)});
    admin.put("/v1/config", &hold).expect(200);

    page.open(&node, "orders?pin=alcie");
    page.fill("Access token", &token("support")).press("Sign in").sees("Expiry is held until");
    page.press("Erase personal data").press("Erase permanently");
    page.sees("No order has this customer ID").press("Close");

    page.fill("Customer ID", "alice").press("Search");
    page.sees("o-1").press("Erase personal data").press("Erase permanently");
    page.sees("has unpaid or waiting orders. Cancel them first");

    admin.order("o-1").confirm().expect(200);
    page.press("Erase permanently").sees("Personal data erased from 1 order.");
    assert!(admin.order("o-1").view()["pin"].is_null());
    page.sees_in("Customer ID", "").until("return location.hash === '#orders'");

    page.press("o-1").sees("support Personal data erased");

    // The browser's history has both searches, but not the account that was erased.
    page.back().sees("Payment due").back();
    page.until("return location.hash.includes('buyer=') && !location.hash.includes('alice')");
    page.sees_in("Customer ID", "")
        .until("return !JSON.stringify(sessionStorage).includes('alice')");

    a_sign_out_and_a_revocation_leave_no_account_behind(&page, &node);
}

fn a_sign_out_and_a_revocation_leave_no_account_behind(page: &Browser, node: &Node) {
    node.with_token(&token("admin")).grab("o-2", "bob").of("A", 1).granted();
    page.fill("Customer ID", "bob").press("Search").press("o-2").sees("Customer ID bob");

    page.press("Sign out").fill("Access token", &token("support")).press("Sign in");
    page.sees("support (support)").back();
    page.until("return location.hash.includes('buyer=') && !location.hash.includes('bob')");
    page.sees("this tab does not know which").does_not_see("o-1").sees_in("Customer ID", "");

    page.open(node, "orders?order=o-2").sees("Customer ID bob");
    page.press("Edit").sees_in("Customer ID", "bob");
    page.until("sessionStorage.setItem('qiang.token', 'revoked'); return true");
    page.sees("Sign in with an access token");
    page.until(
        "return !document.querySelector('[name=pin]') && !document.body.innerText.includes('bob')",
    );
    assert_eq!(page.until("return Object.keys(sessionStorage).join()"), "qiang.token");
}
