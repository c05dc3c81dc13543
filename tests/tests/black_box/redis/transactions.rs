//! `MULTI` … `EXEC` runs its commands in order and without others in between. A transaction that
//! does not reach a successful `EXEC` changes nothing.

use super::serving;
use super::topology::cluster_of_four;
use qiang_tests::{Node, RedisClient, RedisServer, skip_missing};

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

fn grab(order: &str) -> String {
    format!("GRAB {order} alice 203.0.113.9 app A 1")
}

/// Pipelines `MULTI`, the commands and `EXEC`. Returns the reply to `EXEC`.
#[track_caller]
fn transaction(redis: &mut RedisClient, commands: &[String]) -> String {
    let commands = commands.iter().map(String::as_str);
    let all: Vec<&str> = ["MULTI"].into_iter().chain(commands).chain(["EXEC"]).collect();
    redis.pipeline(&all).pop().expect("a reply to EXEC")
}

#[test]
fn queued_commands_take_effect_at_exec_and_each_has_its_own_reply() {
    let (node, address) = serving(Node::builder());
    node.promotion("A").quantity(2).create();
    let mut redis = RedisClient::connect(&address);
    let rollback = include_str!("../../../../docs/redis/rollback.lua");
    let sha = redis.call_args(&["SCRIPT", "LOAD", rollback]);
    let roll_back = format!("EVALSHA {sha} 4 C_{{A}}_S C_{{A}}_P C_{{A}}_I C_{{A}}_R o-2");
    let commands = [
        ("HGET C_A_0 b", "2"),
        (&grab("o-1"), r#""remaining":1"#),
        ("GRAB.CONFIRM o-1", r#""state":"confirmed""#),
        ("PING", "PONG"),
        (&grab("o-2"), r#""remaining":0"#),
        (&grab("o-3"), "-SOLD_OUT "),
        ("GRAB o-4 alice nowhere app A 1", "-INVALID_REQUEST "),
        (&roll_back, "1"),
        (&roll_back, "0"),
        ("HMGET B2C_C_A_0 o b x", "[2, 1, nil]"),
        ("HGETALL other", "[]"),
    ];
    assert_eq!(redis.call("MULTI"), "OK");
    for (command, _) in &commands {
        assert_eq!(redis.call(command), "QUEUED", "{command}");
    }
    assert_eq!(node.promotion_by_id("A").remaining(), 2);
    redis.send("EXEC\r\n");
    redis.expect(&format!("*{}\r\n", commands.len()));
    for (command, expected) in commands {
        let reply = redis.read();
        let is_part = expected.starts_with(['"', '-']) && reply.contains(expected);
        assert!(is_part || reply == expected, "{command}: {reply}");
    }
    assert_eq!(node.promotion_by_id("A").remaining(), 1);
}

#[test]
fn a_transaction_that_is_refused_discarded_or_abandoned_takes_nothing() {
    let (node, address) = serving(Node::builder().env("QIANG_HTTP__ADMIN_TOKENS", TOKEN));
    let create = ["promo", "create", "A", "--quantity", "5000"];
    node.cli_with_token(TOKEN, &create).ok();
    let mut redis = RedisClient::connect(&address);
    let replies = redis.pipeline(&["MULTI", &grab("o-1"), "EXEC"]);
    assert!(replies[0].starts_with("-NOAUTH "), "{replies:?}");
    assert!(replies[1].starts_with("-NOAUTH "), "{replies:?}");
    let auth = format!("AUTH {TOKEN}");
    assert_eq!(redis.call(&auth), "OK");

    let too_many: Vec<String> = (0..1025).map(|at| grab(&format!("o-{at}"))).collect();
    for commands in [
        &[grab("o-1"), "SET a b".to_owned(), grab("o-2")][..],
        &[grab("o-1"), "GRAB o-2".to_owned()],
        &[grab("o-1"), auth.clone()],
        &too_many,
    ] {
        let reply = transaction(&mut redis, commands);
        assert!(reply.starts_with("-EXECABORT "), "{reply}");
    }
    let discarded = redis.pipeline(&["MULTI", &grab("o-1"), "DISCARD", "EXEC"]);
    assert_eq!(discarded, ["OK", "QUEUED", "OK", "-ERR EXEC without MULTI"]);
    let mut gone = RedisClient::connect(&address);
    gone.pipeline(&[&auth, "MULTI", &grab("o-1"), "QUIT"]);
    assert_eq!(gone.read(), "closed");
    assert_eq!(redis.call("HGET C_A_0 b"), "5000");

    transaction(&mut redis, &too_many[1..]);
    assert_eq!(redis.call("HGET C_A_0 b"), "3976");
}

#[test]
fn no_grab_of_another_client_is_decided_inside_a_transaction_on_any_node() {
    const GRABS: u64 = 40;
    let (cluster, ports, _) = cluster_of_four();
    cluster.any().promotion("A").quantity(100_000).create();
    let buy = |port: u16| {
        let mut redis = RedisClient::connect(&format!("127.0.0.1:{port}"));
        let read = || ["HGET C_A_0 b".to_owned()];
        for round in 0..20 {
            let grabs = (0..GRABS).map(|at| grab(&format!("o-{port}-{round}-{at}")));
            let commands: Vec<String> = read().into_iter().chain(grabs).chain(read()).collect();
            let reply = transaction(&mut redis, &commands);
            let replies: Vec<&str> = reply.trim_matches(['[', ']']).split(", ").collect();
            let stock = |reply: &str| -> u64 { reply.parse().expect("a number") };
            let (before, after) = (stock(replies[0]), stock(replies[replies.len() - 1]));
            assert_eq!(before - after, GRABS, "{reply}");
        }
    };
    std::thread::scope(|scope| {
        for port in ports {
            scope.spawn(move || buy(port));
        }
    });
}

#[test]
fn the_transaction_commands_reply_as_redis_does() {
    let Some(real) = RedisServer::start() else {
        return skip_missing("redis-server");
    };
    let (_node, address) = serving(Node::builder());
    let commands = "EXEC,DISCARD,MULTI,EXEC,MULTI,PING,ECHO a,HGET k b,SELECT 99,EXEC,\
        MULTI,ECHO,PING,EXEC,MULTI,NOTHING,DISCARD,MULTI,EVALSHA 0 0,EXEC,PING";
    let commands: Vec<&str> = commands.split(',').collect();
    // The servers add different advice to some errors, so only the first words are compared.
    let replies = |address: &str| -> Vec<String> {
        let replies = RedisClient::connect(address).pipeline(&commands);
        let start = |reply: &String| reply.split([':', '\'', ']', '.']).next().map(str::to_owned);
        replies.iter().filter_map(start).collect()
    };
    assert_eq!(replies(&address), replies(real.address()));

    // After a nested `MULTI`, qiang and Redis keep the transaction, but Valkey 9 aborts it.
    let nested = RedisClient::connect(&address).pipeline(&["MULTI", "MULTI", "PING", "EXEC"]);
    assert_eq!(nested, ["OK", "-ERR MULTI calls can not be nested", "QUEUED", "[PONG]"]);

    // Valkey 9 omits this advice, so the comparison ends before it.
    let unknown_script = RedisClient::connect(&address).pipeline(&["EVALSHA 0 0"]);
    assert_eq!(unknown_script, ["-NOSCRIPT No matching script. Please use EVAL."]);
}
