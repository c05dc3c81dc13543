//! A setting that stops sales or deletes orders is questioned, and a stop is shown.

use crate::http::roles::{RoleNode, token};
use qiang_tests::{Browser, Node};
use serde_json::json;

const CONFIRMATION: &str = "I have reviewed these warnings";

#[test]
fn a_setting_that_stops_sales_or_deletes_orders_is_questioned() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let RoleNode { node, .. } = RoleNode::start(Node::builder());
    let config = || node.with_token(&token("admin")).get("/v1/config").expect(200);
    page.open(&node, "config").fill("Access token", &token("admin")).press("Sign in");

    page.sees("Longest expiry hold after an outage 2 min");
    page.press("Edit").fill("Closed order retention (days)", "0.001").press("Apply");
    page.sees("kept for 1 minute 26 seconds instead of 30 days. Older ones are deleted");
    page.fill("Change feed retention (days)", "0.25").press("Apply");
    page.sees("kept for 6 hours instead of 90 days").fill("Change feed retention (days)", "90");

    page.fill("Closed order retention (days)", "30").press("Apply").sees("not changed anything");
    page.fill("Concurrent requests per node", "2").press("Apply");
    page.sees("at most 2 requests at a time instead of 20,000");
    page.fill("Concurrent requests per node", "20000");

    page.fill("Custom channels", "kiosk");
    page.fill("Requests per window", "0").fill("Rate limit window (ms)", "1000").press("Apply");
    page.sees("A default rate limit of 0 stops every sale");
    assert_eq!(config()["version"], 0);

    page.press(CONFIRMATION).press("Apply").sees("Default rate limit: No limit → 0");
    page.sees("admin Custom channels: None → kiosk");
    page.press("Cluster").sees("Sales are stopped, because the default rate limit is 0");
    page.sees("Only sales with a rate limit of their own").does_not_see("All systems operational");

    // A merchandiser may not read the configuration.
    page.press("admin (admin)").fill("Access token", &token("merchandiser")).press("Sign in");
    page.sees("merchandiser (merchandiser)").open(&node, "promotion?id=A");
    page.sees("Blocked The cluster's default rate limit is 0").sees("Sales are stopped");
    page.press("merchandiser (merchandiser)").fill("Access token", &token("admin"));
    page.press("Sign in").sees("admin (admin)");

    page.open(&node, "config").sees("Current Version 0").press("Edit");
    page.fill("Custom channels", "").press("Apply").sees("channels will be declined: kiosk");
    page.press(CONFIRMATION).press("Apply").sees("Configuration version 2 applied");
    assert_eq!(config()["channels"], json!([]));

    page.press("Edit").fill("Closed order retention (days)", "180").press("Apply");
    page.sees("Current Version 2").press("Roll back").press("Roll back");
    page.sees("kept for 30 days instead of 180 days");
    assert_eq!(config()["version"], 3);

    // A duration that the form shows rounded is saved as it was.
    let short = json!({"version": 3, "order_retention_ms": 360_000});
    node.with_token(&token("admin")).put("/v1/config", &short).expect(200);
    page.press("Close").sees("Current Version 3").press("Edit");
    page.sees_in("Closed order retention (days)", "0.0042").fill("Custom channels", "kiosk");
    page.press("Apply").sees("Configuration version 5 applied");
    assert_eq!(config()["order_retention_ms"], 360_000);
}
