//! The published Lua script gives the same replies on a real Redis and on a node.

use super::serving;
use qiang_tests::{FakeClock, Node, Random, RedisClient, RedisServer, skip_missing, wait_until};
use serde_json::json;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

const KEYS: &str = "4 C_{A}_S C_{A}_P C_{A}_I C_{A}_R";

/// The text of a published script.
fn text(name: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/redis");
    fs::read_to_string(folder.join(name)).expect("a published script")
}

/// Loads a script and returns its SHA-1.
#[track_caller]
fn load(redis: &mut RedisClient, name: &str) -> String {
    let sha = redis.call_args(&["SCRIPT", "LOAD", &text(name)]);
    assert_eq!(sha.len(), 40, "{sha}");
    sha
}

#[test]
fn redis_and_a_node_give_the_same_replies_to_the_same_script_calls() {
    let Some(server) = RedisServer::start() else {
        return skip_missing("redis-server");
    };
    let (node, address) = serving(Node::builder());
    // The two windows of attempts would end at different calls, so both outlast the test.
    let rate = json!({"window_ms": 3_600_000, "attempts": 100_000});
    node.promotion("A").quantity(40).with("rate", rate).create();
    let mut both = [server.address(), &address].map(RedisClient::connect);
    assert_eq!(both[0].call("HSET C_{A}_S o 40 b 40 w 9999999999"), "3");
    let [grab, rollback] = ["grab.lua", "rollback.lua"].map(|name| {
        let shas = both.each_mut().map(|redis| load(redis, name));
        assert_eq!(shas[0], shas[1]);
        shas[0].clone()
    });
    let mut random = Random::from_environment();
    let mut reached = BTreeSet::new();
    for call in 0..3_000 {
        // Move the range of order ids forward, because old ids get used up.
        let order = call / 10 + random.below(20);
        let call = if random.below(5) == 0 {
            format!("EVALSHA {rollback} {KEYS} o-{order}")
        } else {
            let (pin, ip) = (random.below(8), random.below(4));
            let quantity = random.below(4);
            // Some calls pass lower limits than others.
            let attempts = random.pick(&[10_000, 10_000, 300]);
            let (per_pin, per_ip) = (4 + random.below(4), 8 + random.below(6));
            format!(
                "EVALSHA {grab} {KEYS} o-{order} p-{pin} 203.0.113.{ip} {quantity} {attempts} {per_pin} {per_ip}"
            )
        };
        let responses = both.each_mut().map(|redis| redis.call(&call));
        assert_eq!(responses[0], responses[1], "{call}");
        reached.insert(responses[0].clone());
    }
    let counters = both.each_mut().map(|redis| redis.call("HMGET C_{A}_S o b c"));
    assert_eq!(counters[0], counters[1]);
    for number in ["1", "0", "-1", "-2", "-3", "-4", "-6", "-7", "-8"] {
        assert!(reached.contains(number), "no call returned {number}: {reached:?}");
    }
}

#[test]
fn redis_and_a_node_give_the_same_replies_to_the_unpaid_carts_of_one_buyer() {
    const PROMOTIONS: [&str; 4] = ["A", "B", "C", "D"];
    let Some(server) = RedisServer::start() else {
        return skip_missing("redis-server");
    };
    let (node, address) = serving(Node::builder());
    let mut both = [server.address(), &address].map(RedisClient::connect);
    // With more stock, some seeds would sell out no promotion.
    for id in PROMOTIONS {
        node.promotion(id).quantity(20).create();
        both[0].call(&format!("HSET C_{{{id}}}_S o 20 b 20"));
    }
    let [grab, rollback] = ["grab.lua", "rollback.lua"]
        .map(|name| both.each_mut().map(|redis| load(redis, name))[0].clone());
    let mut call = |call: String| {
        let responses = both.each_mut().map(|redis| redis.call(&call));
        assert_eq!(responses[0], responses[1], "{call}");
        responses[0].clone()
    };
    let keys = |id: &str| KEYS.replace('A', id);
    let mut random = Random::from_environment();
    let mut reached = BTreeSet::new();
    for order in 0..60 {
        // Once a cart has no item left, its id is spent for all promotions. Redis differs there.
        let mut held = BTreeSet::new();
        for _ in 0..12 {
            let id = PROMOTIONS[random.below(4) as usize];
            if !held.is_empty() && random.below(3) == 0 {
                reached.insert(call(format!("EVALSHA {rollback} {} o-{order}", keys(id))));
                held.remove(id);
                if held.is_empty() {
                    break;
                }
            } else {
                let (quantity, per_pin) = (1 + order % 3, random.pick(&[1, 99, 99]));
                let arguments = format!("o-{order} ann 203.0.113.9 {quantity} 9999 {per_pin} 9999");
                let result = call(format!("EVALSHA {grab} {} {arguments}", keys(id)));
                held.extend((result == "1").then_some(id));
                reached.insert(result);
            }
        }
    }
    for id in PROMOTIONS {
        call(format!("HMGET C_{{{id}}}_S o b c"));
    }
    for number in ["1", "0", "-2", "-4", "-7"] {
        assert!(reached.contains(number), "no call returned {number}");
    }
}

#[test]
fn a_cart_takes_no_item_of_another_buyer_or_after_its_payment() {
    let (node, address) = serving(Node::builder());
    for id in ["A", "B", "C"] {
        node.promotion(id).create();
    }
    let mut redis = RedisClient::connect(&address);
    let sha = load(&mut redis, "grab.lua");
    let mut grab = |id: &str, pin: &str| {
        let keys = KEYS.replace('A', id);
        redis.call(&format!("EVALSHA {sha} {keys} o-1 {pin} 203.0.113.9 1 9 9 9"))
    };
    assert_eq!([grab("A", "ann"), grab("B", "bob"), grab("B", "ann")], ["1", "-6", "1"]);
    node.order("o-1").confirm().expect(200);
    assert_eq!([grab("B", "ann"), grab("C", "ann")], ["1", "-6"]);
    assert_eq!(node.promotion_by_id("B").number("confirmed"), 1);
}

#[test]
fn only_the_published_scripts_are_accepted() {
    let (node, address) = serving(Node::builder());
    node.promotion("A").quantity(2).create();
    let mut redis = RedisClient::connect(&address);
    let sha = load(&mut redis, "grab.lua");
    assert_eq!(redis.call(&format!("SCRIPT EXISTS {sha} {}", "0".repeat(40))), "[1, 0]");
    let unknown = redis.call(&format!("EVALSHA {} 0", "0".repeat(40)));
    assert!(unknown.starts_with("-NOSCRIPT "), "{unknown}");
    for other in ["return 1", &text("grab.lua").to_uppercase()] {
        for command in [&["EVAL", other, "0"][..], &["SCRIPT", "LOAD", other]] {
            let refused = redis.call_args(command);
            assert!(refused.starts_with("-ERR this is qiang"), "{refused}");
        }
    }
    // A shell strips the trailing newline.
    let text = text("grab.lua");
    let call = format!("{KEYS} o-1 alice 203.0.113.9 1 9 9 9");
    let words: Vec<&str> = ["EVAL", text.trim_end()].into_iter().chain(call.split(' ')).collect();
    assert_eq!(redis.call_args(&words), "1");
    let elsewhere = call.replace("{A}", "{B}").replace("o-1", "o-2");
    assert_eq!(redis.call(&format!("EVALSHA {sha} {elsewhere}")), "-5");
    let wrong = redis.call(&format!("EVALSHA {sha} {}", call.replace("C_{A}_I", "C_{B}_I")));
    assert!(wrong.starts_with("-INVALID_REQUEST keys: "), "{wrong}");
}

#[test]
fn a_script_call_can_tighten_a_limit_but_not_loosen_it() {
    let (node, address) = serving(Node::builder());
    node.promotion("A").quantity(9).per_pin(2).create();
    let mut redis = RedisClient::connect(&address);
    let sha = load(&mut redis, "grab.lua");
    let mut grab = |order: &str, per_pin: u32| {
        let call = format!("EVALSHA {sha} {KEYS} {order} alice 203.0.113.9 1 100 {per_pin} 100");
        redis.call(&call)
    };
    assert_eq!(grab("o-1", 1), "1");
    assert_eq!(grab("o-2", 1), "-2");
    assert_eq!(grab("o-2", 9), "1");
    assert_eq!(grab("o-3", 9), "-2");
}

#[test]
fn a_rollback_before_the_promotion_exists_blocks_the_grab() {
    let (mut node, address) = serving(Node::builder());
    let mut redis = RedisClient::connect(&address);
    let [grab, rollback] = ["grab.lua", "rollback.lua"].map(|name| load(&mut redis, name));
    for order in ["o-1", "o-2", "o-2"] {
        assert_eq!(redis.call(&format!("EVALSHA {rollback} {KEYS} {order}")), "0");
    }
    node.kill();
    node.restart();
    node.promotion("A").quantity(5).create();
    let mut redis = RedisClient::connect(&address);
    for (order, expected) in [("o-1", "-7"), ("o-2", "-7"), ("o-3", "1")] {
        let call = format!("EVALSHA {grab} {KEYS} {order} alice 203.0.113.9 1 9 9 9");
        assert_eq!(redis.call(&call), expected, "{order}");
    }
    let holder = node.promotion_by_id("qiang-early-rollbacks");
    assert_eq!(holder.state(), "ended");
}

#[test]
fn an_early_rollback_outlasts_a_short_order_retention() {
    let Some(clock) = FakeClock::ahead(-120) else {
        return;
    };
    let (mut node, address) = serving(clock.apply_to(Node::builder()));
    node.cli(&["config", "set", "order_retention_ms=60000", "--yes"]).ok();
    let call = |script: &str, arguments: &str| {
        let mut redis = RedisClient::connect(&address);
        let sha = load(&mut redis, script);
        redis.call(&format!("EVALSHA {sha} {KEYS} {arguments}"))
    };
    assert_eq!(call("rollback.lua", "o-1"), "0");
    // This younger order shows when the retention has passed.
    let other = node.promotion("B").create();
    node.grab("younger", "bob").of("B", 1).granted();
    node.order("younger").confirm().expect(200);
    other.delete().expect(200);
    clock.restart_ahead(&mut node, 0);
    wait_until(Duration::from_mins(2), "the order is purged", || {
        let status = node.order("younger").response().status;
        (status == 404).then_some(()).ok_or(status.to_string())
    });
    assert_eq!(call("rollback.lua", "o-2"), "0");
    node.promotion("A").quantity(5).create();
    for order in ["o-1", "o-2"] {
        let arguments = format!("{order} alice 203.0.113.9 1 9 9 9");
        assert_eq!(call("grab.lua", &arguments), "-7", "{order}");
    }
}

#[test]
fn a_script_with_crlf_or_a_byte_order_mark_is_accepted() {
    let (node, address) = serving(Node::builder());
    node.promotion("A").create();
    let mut redis = RedisClient::connect(&address);
    let (lf, crlf) = (text("grab.lua"), text("grab.lua").replace('\n', "\r\n"));
    let mut shas = BTreeSet::new();
    for source in [lf.as_str(), &crlf, crlf.trim_end(), crlf.trim_end_matches('\n')] {
        for mark in ["", "\u{feff}"] {
            let sha = redis.call_args(&["SCRIPT", "LOAD", &format!("{mark}{source}")]);
            let call = format!("EVALSHA {sha} {KEYS} o-1 alice 203.0.113.9 1 9 9 9");
            assert_eq!(redis.call(&call), "1");
            assert!(shas.insert(sha), "each form has its own SHA-1");
        }
    }
}

#[test]
fn a_key_prefix_is_ignored() {
    let (node, address) = serving(Node::builder());
    node.promotion("A").quantity(5).create();
    let mut redis = RedisClient::connect(&address);
    let (sha, keys) = (load(&mut redis, "grab.lua"), KEYS.replace("C_", "shop:C_"));
    let call = format!("EVALSHA {sha} {keys} o-1 alice 203.0.113.9 1 9 9 9");
    assert_eq!(redis.call(&call), "1");
    for key in ["shop:C_{A}_S", "shop:C_A_0", "B2C_C_A_0"] {
        assert_eq!(redis.call(&format!("HGET {key} b")), "4", "{key}");
    }
}
