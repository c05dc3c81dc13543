//! `qiang promo call-off` reports what it will release, and succeeds only when it has finished.

use qiang_tests::{Node, Run, binary, run};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::Command;
use std::thread;

/// Runs `promo call-off A --refund` against a server that gives these responses in order and then
/// repeats the last one. A real node needs a very large sale to take several requests.
fn call_off_with(responses: Vec<(u16, Value)>) -> Run {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address").to_string();
    thread::spawn(move || {
        for (number, stream) in listener.incoming().enumerate() {
            let mut stream = BufReader::new(stream.expect("a connection"));
            let head = stream.by_ref().lines().map_while(Result::ok);
            let head: Vec<String> = head.take_while(|line| !line.is_empty()).collect();
            let length = |line: &String| line.strip_prefix("content-length: ")?.parse().ok();
            let mut body = vec![0; head.iter().find_map(length).unwrap_or(0)];
            stream.read_exact(&mut body).expect("the body");
            let (status, body) = &responses[number.min(responses.len() - 1)];
            let body = body.to_string();
            let length = body.len();
            let response = format!(
                "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
            );
            let sent = stream.get_mut().write_all(response.as_bytes());
            sent.expect("the client reads");
        }
    });
    run(Command::new(binary())
        .args(["promo", "call-off", "A", "--refund", "--yes", "-o", "json"])
        .args(["--server", &address]))
}

fn left(held: u64, confirmed: u64, done: bool) -> (u16, Value) {
    let body = json!({"held": held, "confirmed": confirmed, "done": done});
    (200, body)
}

#[test]
fn a_call_off_is_repeated_until_it_is_done() {
    let timeout = (504, json!({"code": "outcome_unknown"}));
    // The last paid unit belongs to a purged order.
    let steps = [left(9, 1, false), left(4, 1, false), timeout];
    let run = call_off_with([&steps[..], &[left(0, 1, true)]].concat());
    run.fails_naming(0, &["5 of 10 units", "10 of 10 units"]);
    assert_eq!(run.json()["done"], true);
}

#[test]
fn a_call_off_that_makes_no_progress_fails() {
    let run = call_off_with(vec![left(9, 0, false), left(4, 0, false)]);
    run.fails_naming(5, &["unfinished", "4 units left"]);
}

#[test]
fn the_prompt_counts_held_and_paid_orders() {
    let node = Node::start();
    node.promotion("A").create();
    for (order, units) in [("o-1", 2), ("o-2", 3), ("paid", 1)] {
        node.grab(order, "alice").of("A", units).granted();
    }
    node.order("paid").confirm().expect(200);
    let held = "release 2 held orders (5 units)";
    node.cli(&["promo", "call-off", "A"])
        .fails_naming(2, &[held, "keep 1 paid order (1 unit)"]);
    node.cli(&["promo", "call-off", "A", "--refund"])
        .fails_naming(2, &[held, "release 1 paid order (1 unit)"]);
    assert_eq!(node.promotion_by_id("A").state(), "active");
}
