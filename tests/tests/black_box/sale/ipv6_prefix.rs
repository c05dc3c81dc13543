//! A new limit per IP address counts a household's IPv6 network as one address, however the
//! promotion gets it. Repeating the request changes nothing.

use qiang_tests::Node;
use serde_json::{Value, json};

fn prefix(node: &Node, id: &str) -> Value {
    node.promotion_by_id(id).view()["limits"]["ipv6_prefix"].clone()
}

/// Each way to state a limit per IP address without a prefix.
fn ip_limits() -> [Value; 3] {
    [
        json!({"limits": {"per_ip": 1}}),
        json!({"limits": {"per_ip": 1, "ipv6_prefix": null}}),
        json!({"rate": {"window_ms": 3_600_000, "per_ip": 1}}),
    ]
}

fn offer(id: &str, terms: &Value) -> Value {
    let mut offer = terms.clone();
    offer["promotion_id"] = id.into();
    offer["quantity"] = 9.into();
    offer
}

fn import(node: &Node, query: &str, line: &Value) -> Value {
    node.post_text(&format!("/v1/promotions/import?{query}"), &line.to_string()).json()
}

#[test]
fn a_household_shares_the_limit_of_a_new_promotion() {
    let node = Node::start();
    for (number, (terms, refusal)) in ip_limits().iter().zip([409, 409, 429]).enumerate() {
        let id = format!("P{number}");
        let created = node.post("/v1/promotions", &offer(&id, terms)).expect(201);
        assert_eq!(created["limits"]["ipv6_prefix"], 64);
        assert_eq!(node.post("/v1/promotions", &offer(&id, terms)).expect(200), created);

        let mut exported = offer(&id, terms);
        exported["limits"]["ipv6_prefix"] = 64.into();
        assert_eq!(node.post("/v1/promotions", &exported).expect(200), created);

        let status =
            |ip: &str| node.grab(&format!("{id}-{ip}"), ip).of(&id, 1).ip(ip).response().status;
        let ips = ["2001:db8::1", "2001:db8::2", "2001:db8:0:1::1"];
        assert_eq!(ips.map(status), [200, refusal, 200], "{terms}");
    }
}

#[test]
fn a_limit_that_is_added_later_counts_the_earlier_orders_of_the_household() {
    let node = Node::start();
    for (number, terms) in ip_limits().iter().enumerate() {
        let id = format!("P{number}");
        let sale = node.promotion(&id).create();
        node.grab(&id, "ann").of(&id, 1).ip("2001:db8::1").granted();
        for _ in 0..2 {
            let changed = sale.patch(terms).expect(200);
            assert_eq!(
                [&changed["limits"]["ipv6_prefix"], &changed["version"]],
                [64, 2],
                "{terms}"
            );
            assert_eq!(changed.get("warnings"), None);
        }
    }
    node.grab("o-2", "bob").of("P0", 1).ip("2001:db8::2").refused(409, "ip_limit");
}

#[test]
fn a_stated_prefix_stays_until_null_restores_the_default() {
    let node = Node::start();
    let sale =
        node.promotion("A").with("limits", json!({"per_ip": 1, "ipv6_prefix": 128})).create();
    sale.patch(&json!({"rate": {"window_ms": 1000, "per_ip": 9}})).expect(200);
    assert_eq!(prefix(&node, "A"), 128);

    sale.patch(&json!({"limits": {"ipv6_prefix": null}})).expect(200);
    assert_eq!(prefix(&node, "A"), 64);

    sale.patch(&json!({"limits": {"ipv6_prefix": 128}})).expect(200);
    import(&node, "update=true", &offer("A", &json!({"limits": {"ipv6_prefix": null}})));
    assert_eq!(prefix(&node, "A"), 64);
}

#[test]
fn an_import_that_creates_the_limit_can_be_repeated_in_every_mode() {
    let node = Node::start();
    for (number, terms) in ip_limits().iter().enumerate() {
        let modes = ["update=false", "update=true", "plan=weekly"];
        for (mode, first) in modes.into_iter().enumerate() {
            let id = format!("P{number}-{mode}");
            let line = offer(&id, terms);
            assert_eq!(import(&node, first, &line)["outcome"], "created");
            for again in modes {
                assert_eq!(import(&node, again, &line)["outcome"], "exists", "{again}: {line}");
            }
            assert_eq!(prefix(&node, &id), 64);
        }
    }
}

#[test]
fn an_import_that_adds_the_limit_reports_the_prefix_once() {
    let node = Node::start();
    let added = json!({"field": "limits.ipv6_prefix", "old": null, "new": 64});
    for (number, terms) in ip_limits().iter().enumerate() {
        for (mode, query) in ["update=true", "plan=weekly"].into_iter().enumerate() {
            let id = format!("P{number}-{mode}");
            import(&node, query, &offer(&id, &json!({})));

            let line = offer(&id, terms);
            let predicted = import(&node, &format!("{query}&dry_run=true"), &line);
            assert_eq!(predicted["changes"][0], added, "{predicted}");
            assert_eq!(predicted["live"]["limits"]["ipv6_prefix"], 64, "{predicted}");
            assert_eq!(import(&node, query, &line)["changes"], predicted["changes"]);
            assert_eq!(import(&node, query, &line)["outcome"], "exists", "{query}: {line}");
            assert_eq!(prefix(&node, &id), 64);
        }
    }

    // The default is no edit by hand.
    let wider = offer("P0-1", &json!({"limits": {"per_ip": 1, "ipv6_prefix": 56}}));
    assert_eq!(import(&node, "plan=weekly", &wider).get("overrides"), None);
    assert_eq!(prefix(&node, "P0-1"), 56);
}

#[test]
fn clearing_the_purchase_limits_keeps_the_prefix_of_a_rate_limit() {
    let node = Node::start();
    let rate = json!({"window_ms": 3_600_000, "per_ip": 1});
    let sale = node.promotion("A").per_pin(1).with("rate", rate).create();

    sale.patch(&json!({"limits": null})).expect(200);
    assert!(sale.view()["limits"]["per_pin"].is_null());
    assert_eq!(prefix(&node, "A"), 64);

    sale.patch(&json!({"limits": null, "rate": null})).expect(200);
    assert!(prefix(&node, "A").is_null());
}
