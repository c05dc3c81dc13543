//! The Redis commands of a sale: their replies match HTTP's, and they need the same tokens.

use super::serving;
use qiang_tests::{Node, RedisClient};
use serde_json::Value;
use std::fs;

const CLIENT: &str = "client-0123456789abcdef0123456789abcdef";
const OTHER: &str = "other-0123456789abcdef0123456789abcdef";

fn json(response: &str) -> Value {
    serde_json::from_str(response).unwrap_or_else(|_| panic!("no JSON: {response}"))
}

#[test]
fn an_order_is_grabbed_confirmed_and_cancelled_as_over_http() {
    let (node, address) = serving(Node::builder());
    node.promotion("A").quantity(3).create();
    node.promotion("B").quantity(9).create();
    let mut redis = RedisClient::connect(&address);
    let granted = json(&redis.call("GRAB o-1 alice 203.0.113.9 app A 1 B 2"));
    assert_eq!(granted["outcome"], "granted");
    assert_eq!(granted["items"][1]["remaining"], 7);
    let again = json(&redis.call("grab o-1 alice 203.0.113.9 app A 1 B 2"));
    assert_eq!(again["replayed"], true);
    let shown = json(&redis.call("GRAB.ORDER o-1"));
    assert_eq!(shown, node.get("/v1/orders/o-1").expect(200));
    assert_eq!(json(&redis.call("GRAB.CONFIRM o-1"))["state"], "confirmed");
    let refused = redis.call("GRAB.CANCEL o-1 user");
    assert!(refused.starts_with("-ORDER_CONFIRMED "), "{refused}");
    let returned = json(&redis.call("GRAB.CANCEL o-1 user REFUND"));
    assert_eq!(returned["state"], "returned");
    let early = json(&redis.call("GRAB.CANCEL o-2 stock OF A"));
    assert_eq!(early["pin"], Value::Null);
    for (code, command) in [
        ("SOLD_OUT", "GRAB o-3 bob 203.0.113.9 app A 4"),
        ("ORDER_RETURNED", "GRAB o-2 bob 203.0.113.9 app A 1"),
        ("PROMOTION_NOT_FOUND", "GRAB o-3 bob 203.0.113.9 app C 1"),
        ("ORDER_NOT_FOUND", "GRAB.CONFIRM o-3"),
        ("INVALID_REQUEST", "GRAB o-3 bob 203.0.113.9 fax A 1"),
        ("INVALID_REQUEST", "GRAB o-3 bob 203.0.113.9 app A 1 B"),
        ("INVALID_REQUEST", "GRAB . bob 203.0.113.9 app A 1"),
        ("ERR", "GRAB o-3 bob"),
        ("ERR", "SET A 1"),
    ] {
        let refused = redis.call(command);
        assert!(refused.starts_with(&format!("-{code} ")), "{command}: {refused}");
    }
    let metrics = node.get("/metrics").text;
    let counted = |line: &str| metrics.lines().any(|found| found == line);
    assert!(counted("qiang_grabs_total{result=\"granted\"} 1"), "{metrics}");
}

#[test]
fn counters_are_the_classic_hash() {
    let (node, address) = serving(Node::builder());
    node.promotion("A").quantity(5).create();
    let mut redis = RedisClient::connect(&address);
    json(&redis.call("GRAB o-1 alice 203.0.113.9 app A 2"));
    assert_eq!(redis.call("HGETALL C_A_0"), "[o, 5, b, 3, c, 1]");
    assert_eq!(redis.call("HMGET C_{A}_S b x o"), "[3, nil, 5]");
    assert_eq!(redis.call("HGET C_A_0 b"), "3");
    let of_pin = redis.call("HGET C_{A}_P alice");
    assert!(of_pin.starts_with("-INVALID_REQUEST"), "{of_pin}");
    for unknown in ["C_A_7", "C_B_0", "A"] {
        assert_eq!(redis.call(&format!("HGETALL {unknown}")), "[]");
        assert_eq!(redis.call(&format!("HGET {unknown} b")), "nil");
    }
    assert!(redis.call("HELLO 3").contains("proto: 3"));
    assert_eq!(redis.call("HGETALL C_A_0"), "{o: 5, b: 3, c: 1}");
    assert_eq!(redis.call("HGET C_B_0 b"), "nil");
}

#[test]
fn a_pipeline_gets_its_replies_in_order() {
    let (node, address) = serving(Node::builder());
    node.promotion("A").quantity(400).create();
    let mut redis = RedisClient::connect(&address);
    let commands: Vec<String> = (0..1_000)
        .map(|number| match number % 5 {
            0 => format!("GRAB.CONFIRM o-{}", number - 1),
            1 => format!("ECHO {number}"),
            _ => format!("GRAB o-{number} p-{number} 203.0.113.9 web A 1"),
        })
        .collect();
    let commands: Vec<&str> = commands.iter().map(String::as_str).collect();
    let mut granted = 0;
    for (number, response) in redis.pipeline(&commands).iter().enumerate() {
        let order = match number % 5 {
            1 => {
                assert_eq!(*response, number.to_string());
                continue;
            }
            0 => number.wrapping_sub(1),
            _ => number,
        };
        if response.starts_with('-') {
            let is_right =
                response.starts_with("-SOLD_OUT") || response.starts_with("-ORDER_NOT_FOUND");
            assert!(is_right, "{number}: {response}");
        } else {
            assert_eq!(json(response)["order_id"], format!("o-{order}"));
            granted += u32::from(number % 5 != 0);
        }
    }
    assert_eq!(granted, 400);
}

#[test]
fn connection_setup_commands_are_supported() {
    let (_node, address) = serving(Node::builder());
    let mut redis = RedisClient::connect(&address);
    let responses = [
        ("PING", "PONG"),
        ("PING hello", "hello"),
        ("SELECT 0", "OK"),
        ("SELECT 1", "-ERR DB index is out of range: there is only 0"),
        ("CLIENT SETINFO LIB-NAME jedis", "OK"),
        ("CLIENT GETNAME", "nil"),
        ("CLIENT SETNAME shop", "OK"),
        ("CLIENT GETNAME", "shop"),
        ("CONFIG GET save", "[]"),
        ("COMMAND DOCS", "[]"),
        ("COMMAND INFO get ping", "[nil, [ping, -1, [fast], 0, 0, 0]]"),
    ];
    for (command, expected) in responses {
        assert_eq!(redis.call(command), expected, "{command}");
    }
    assert!(redis.call("INFO").contains("loading:0\r\n"));
    assert!(redis.call("HELLO").contains("version, 7."));
    assert!(redis.call("HELLO 4").starts_with("-NOPROTO "));
    assert!(redis.call("AUTH secret").starts_with("-ERR AUTH"));
    assert_eq!(redis.call("QUIT"), "OK");
    assert_eq!(redis.read(), "closed");
}

#[test]
fn tokens_grant_the_same_access_as_over_http() {
    let folder = tempfile::tempdir().expect("a folder");
    let tokens = folder.path().join("tokens");
    fs::write(&tokens, CLIENT).expect("a file");
    let named = format!("@{}", tokens.display());
    let (node, address) = serving(Node::builder().env("QIANG_HTTP__ADMIN_TOKENS", &named));
    let grab = "GRAB o-1 alice 203.0.113.9 app A 1";
    let call = "HGETALL C_A_0";
    let mut redis = RedisClient::connect(&address);
    for command in [grab, call, "GRAB.ORDER o-1", "GRAB.CONFIRM o-1", "GRAB.CANCEL o-1 user"] {
        let refused = redis.call(command);
        assert!(refused.starts_with("-NOAUTH "), "{command}: {refused}");
    }
    for wrong in [OTHER, &CLIENT[1..], ""] {
        let refused = redis.call(&format!("AUTH {wrong}"));
        assert!(refused.starts_with("-WRONGPASS "), "{refused}");
    }
    assert!(redis.call(&format!("AUTH admin {CLIENT}")).starts_with("-WRONGPASS "));
    assert_eq!(redis.call(&format!("AUTH default {CLIENT}")), "OK");
    assert_eq!(redis.call(call), "[]");
    let mut other = RedisClient::connect(&address);
    let hello = other.call(&format!("HELLO 3 AUTH default {CLIENT} SETNAME shop"));
    assert!(hello.contains("proto: 3"), "{hello}");
    assert!(other.call(grab).starts_with("-PROMOTION_NOT_FOUND "));
    // A revoked token loses the connections that it has already authenticated.
    fs::write(&tokens, OTHER).expect("a file");
    node.send_sighup();
    assert_eq!(redis.read(), "closed");
    let mut redis = RedisClient::connect(&address);
    let refused = redis.call(&format!("AUTH {CLIENT}"));
    assert!(refused.starts_with("-WRONGPASS "), "{refused}");
    assert_eq!(redis.call(&format!("AUTH {OTHER}")), "OK");
    assert_eq!(redis.call(call), "[]");
}

#[test]
fn idle_connections_do_not_keep_a_node_from_stopping() {
    let (mut node, address) = serving(Node::builder());
    let mut redis = RedisClient::connect(&address);
    assert_eq!(redis.call("PING"), "PONG");
    assert!(node.stop_gracefully().success());
    assert_eq!(redis.read(), "closed");
}

#[test]
fn the_units_offered_include_added_and_removed_units() {
    let (node, address) = serving(Node::builder());
    let sale = node.promotion("A").quantity(5).create();
    let mut redis = RedisClient::connect(&address);
    for (added, expected) in [(50, "[55, 55]"), (-52, "[3, 3]")] {
        let change = serde_json::json!({"add_quantity": added});
        sale.patch(&change).expect(200);
        assert_eq!(redis.call("HMGET C_A_0 o b"), expected);
    }
}

#[test]
fn command_info_has_all_ten_fields_in_resp3() {
    let (_node, address) = serving(Node::builder());
    let mut redis = RedisClient::connect(&address);
    assert!(redis.call("HELLO 3").contains("proto: 3"));
    assert_eq!(redis.call("COMMAND INFO ping"), "[[ping, -1, [fast], 0, 0, 0, [], [], [], []]]");
}

#[test]
fn an_idle_connection_has_a_keepalive_timer() {
    let (_node, address) = serving(Node::builder());
    let _idle = RedisClient::connect(&address);
    let port = address.parse::<std::net::SocketAddr>().expect("an address").port();
    let port = format!(":{port:04X}");
    qiang_tests::wait_until(std::time::Duration::from_secs(10), "the timer runs", || {
        let sockets = fs::read_to_string("/proc/net/tcp").expect("the kernel's list");
        let mut rows = sockets.lines().map(|it| it.split_whitespace().collect::<Vec<_>>());
        let has_timer = rows.any(|row| row[1].ends_with(&port) && row[5].starts_with("02:"));
        has_timer.then_some(()).ok_or(sockets.clone())
    });
}
