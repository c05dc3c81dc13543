//! Misbehaving Redis connections. Each uses only bounded resources, and other clients are still
//! served.

use super::serving;
use qiang_tests::{Node, RedisClient, binary, run, wait_until};
use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

const CLOSED_WITHIN: Duration = Duration::from_secs(20);

/// A node that waits a second for the rest of a command.
fn with_short_timeouts() -> (Node, String) {
    serving(Node::builder().env("QIANG_HTTP__HEADER_TIMEOUT_MS", "1000"))
}

#[test]
fn a_protocol_error_closes_the_connection_with_an_error_reply() {
    let (_node, address) = serving(Node::builder());
    for wrong in [
        "*2\r\n$4\r\nECHO\r\n$536870912\r\n",
        "*2000000000\r\n",
        "*1\r\n$x\r\n",
        "*1\r\n:1\r\n",
        "\x16\x03\x01\r\nPING\r\n",
        "POST /v1/grabs HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\nPING\r\n",
    ] {
        let mut redis = RedisClient::connect(&address);
        // The trailing bytes are never read, but the client must still get both replies.
        redis.send(format!("PING\r\n{wrong}{}", "x".repeat(200_000)));
        assert_eq!(redis.read(), "PONG");
        let refused = redis.read();
        assert!(refused.starts_with("-ERR Protocol error"), "{wrong:?}: {refused}");
        assert_eq!(redis.read(), "closed", "{wrong:?}");
    }
}

#[test]
fn a_client_may_idle_between_commands_but_not_within_one() {
    let (_node, address) = with_short_timeouts();
    let mut quiet = RedisClient::connect(&address);
    assert_eq!(quiet.call("PING"), "PONG");
    let began = Instant::now();
    let mut slow = RedisClient::connect(&address);
    slow.send("*1\r\n$4\r\nPI");
    assert_eq!(slow.read(), "closed");
    assert!(began.elapsed() >= Duration::from_millis(900));
    assert_eq!(quiet.call("PING"), "PONG");
}

#[test]
fn an_idle_unauthenticated_connection_times_out() {
    let token = "0123456789abcdef0123456789abcdef";
    let (_node, address) = serving(
        Node::builder()
            .env("QIANG_HTTP__HEADER_TIMEOUT_MS", "1000")
            .env("QIANG_HTTP__ADMIN_TOKENS", token),
    );
    let mut known = RedisClient::connect(&address);
    assert_eq!(known.call(&format!("AUTH {token}")), "OK");
    let mut stranger = RedisClient::connect(&address);
    assert_eq!(stranger.call("PING"), "PONG");
    assert_eq!(stranger.read(), "closed");
    assert_eq!(known.call("PING"), "PONG");
}

#[test]
fn a_client_that_never_reads_is_closed() {
    let (node, address) = with_short_timeouts();
    let open = || {
        let metrics = node.get("/metrics").text;
        let mut lines = metrics.lines();
        let open = lines.find_map(|line| line.strip_prefix("qiang_connections "));
        open.and_then(|open| open.parse().ok()).unwrap_or(0_u32)
    };
    let before = open();
    let mut deaf = RedisClient::connect(&address);
    // The replies are larger than the socket buffers.
    let commands = "INFO\r\n".repeat(10_000);
    let sender = std::thread::spawn(move || {
        for _ in 0..20 {
            deaf.send(&commands);
        }
        deaf
    });
    let mut other = RedisClient::connect(&address);
    assert_eq!(other.call("PING"), "PONG");
    wait_until(CLOSED_WITHIN, "its connection is closed", || {
        // The second client accounts for one extra connection.
        let open = open();
        (open <= before + 1).then_some(()).ok_or(open.to_string())
    });
    drop(sender.join().expect("the sender ends"));
    assert_eq!(other.call("PING"), "PONG");
}

#[test]
fn a_client_that_never_stops_sending_is_closed() {
    let (_node, address) = serving(Node::builder());
    let mut endless = TcpStream::connect(&address).expect("a connection");
    endless.set_write_timeout(Some(CLOSED_WITHIN)).expect("a TCP option");
    let mut other = RedisClient::connect(&address);
    let began = Instant::now();
    let error = loop {
        assert!(began.elapsed() < CLOSED_WITHIN, "the node is still reading");
        assert_eq!(other.call("PING"), "PONG");
        if let Err(error) = endless.write_all(&[b'x'; 16_000]) {
            break error.kind();
        }
    };
    let closed = [ErrorKind::BrokenPipe, ErrorKind::ConnectionReset];
    assert!(closed.contains(&error), "{error}");
}

#[test]
fn http_and_redis_share_the_connection_limit() {
    let (node, address) = serving(Node::builder().env("QIANG_HTTP__CONNECTIONS_MAX", "8"));
    let mut served = Vec::new();
    let mut refused = 0;
    for _ in 0..12 {
        let mut redis = RedisClient::connect(&address);
        match redis.call("PING").as_str() {
            "PONG" => served.push(redis),
            _ => refused += 1,
        }
    }
    assert!(served.len() <= 8 && refused >= 4, "{} served", served.len());
    drop(served);
    wait_until(CLOSED_WITHIN, "other clients are served", || {
        let response = RedisClient::connect(&address).call("PING");
        (response == "PONG").then_some(()).ok_or(response)
    });
    drop(node);
}

#[test]
fn without_tokens_only_this_machine_is_served() {
    let refused = run(Command::new(binary()).args(["serve", "--redis-listen", "0.0.0.0:0"]));
    assert_eq!(refused.code, Some(2), "{refused:?}");
    assert!(refused.stderr.contains("redis.listen"), "{refused:?}");
}
