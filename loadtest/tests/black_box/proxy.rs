//! Simulates a faulty server with a proxy that alters a real node's responses. `qiang-load` must
//! fail and describe each fault.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use super::node::{TestNode, load_at};

/// Alters a response body, given the request's path.
type Tamper = Arc<dyn Fn(&str, String) -> String + Send + Sync>;

/// Starts a proxy that forwards requests to `node` and alters the responses. Returns its address.
fn tampering_proxy(
    node: &TestNode,
    tamper: impl Fn(&str, String) -> String + Send + Sync + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("a bound address").to_string();
    let (node, tamper): (_, Tamper) = (node.address.clone(), Arc::new(tamper));
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let (stream, node, tamper) =
                (stream.expect("a connection"), node.clone(), Arc::clone(&tamper));
            // The thread ends when either side closes its connection.
            std::thread::spawn(move || drop(forward(stream, &node, &tamper)));
        }
    });
    address
}

fn forward(buyer: TcpStream, node: &str, tamper: &Tamper) -> std::io::Result<()> {
    let node = TcpStream::connect(node)?;
    let (mut to_node, mut to_buyer) = (node.try_clone()?, buyer.try_clone()?);
    let (mut from_node, mut from_buyer) = (BufReader::new(node), BufReader::new(buyer));
    loop {
        let (head, body) = message(&mut from_buyer)?;
        let path = head[0].split(' ').nth(1).unwrap_or_default().to_owned();
        send(&mut to_node, &head, &body)?;
        let (head, body) = message(&mut from_node)?;
        send(&mut to_buyer, &head, &tamper(&path, body))?;
    }
}

fn message(from: &mut impl BufRead) -> std::io::Result<(Vec<String>, String)> {
    let mut head = Vec::new();
    let mut length = 0;
    loop {
        let mut line = String::new();
        if from.read_line(&mut line)? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        let line = line.trim_end().to_owned();
        if line.is_empty() {
            break;
        }
        match line.to_ascii_lowercase().strip_prefix("content-length:") {
            Some(digits) => length = digits.trim().parse().expect("a length is digits"),
            None => head.push(line),
        }
    }
    let mut body = vec![0; length];
    from.read_exact(&mut body)?;
    Ok((head, String::from_utf8(body).expect("bodies are text")))
}

fn send(to: &mut TcpStream, head: &[String], body: &str) -> std::io::Result<()> {
    let (head, length) = (head.join("\r\n"), body.len());
    let text = format!("{head}\r\ncontent-length: {length}\r\n\r\n{body}");
    to.write_all(text.as_bytes())
}

/// Alters only the first `granted` flow that passes through the proxy, and only once.
fn on_first_grant(
    change: impl Fn(&str) -> String + Send + Sync,
) -> impl Fn(&str, String) -> String {
    let done = AtomicBool::new(false);
    move |path, body| {
        if !path.starts_with("/v1/flows") {
            return body;
        }
        let lines = body.lines().map(|line| {
            let granted = line.contains("\"type\":\"granted\"");
            if granted && !done.swap(true, Ordering::Relaxed) {
                change(line)
            } else {
                format!("{line}\n")
            }
        });
        lines.collect()
    }
}

#[track_caller]
fn assert_caught(address: &str, workload: &str, named: &str) {
    let run = load_at(address, workload, &["--count", "300", "--connections", "4"]);
    assert_eq!(run.code, Some(6), "{}", run.errors);
    assert!(run.errors.contains(named), "{}", run.errors);
    let found = run.summary["audit"]["differences"].as_u64();
    assert!(found > Some(0), "{}", run.summary);
}

#[test]
fn unaltered_responses_pass_the_audit() {
    let node = TestNode::start();
    let address = tampering_proxy(&node, |_, body| body);
    load_at(&address, "stampede", &["--count", "300", "--connections", "4"]).clean();
}

#[test]
fn a_rush_spreads_its_reads_and_sends_its_grabs_to_the_leader() {
    let node = TestNode::start();
    let counting_proxy = |node_id: &'static str| {
        let counts = Arc::new([AtomicUsize::new(0), AtomicUsize::new(0)]);
        let counted = Arc::clone(&counts);
        let address = tampering_proxy(&node, move |path, body| {
            for (route, count) in ["/v1/availability?", "/v1/batch"].iter().zip(&*counted) {
                count.fetch_add(path.starts_with(route).into(), Ordering::Relaxed);
            }
            body.replace("\"told_by\":1", &format!("\"told_by\":{node_id}"))
        });
        (address, counts)
    };
    let (follower, at_follower) = counting_proxy("2");
    let (leader, at_leader) = counting_proxy("1");
    let arguments = ["--target", &leader, "--count", "40", "--quantity", "5"];
    let one_client = ["--connections", "1", "--pipeline", "5"];
    let run = load_at(&follower, "rush", &[&arguments[..], &one_client].concat()).clean();
    assert_eq!(run.responses("sold_out"), 35);
    let read = |counts: &[AtomicUsize; 2]| counts.each_ref().map(|n| n.load(Ordering::Relaxed));
    assert_eq!([read(&at_follower), read(&at_leader)], [[60, 0], [60, 40]]);
}

#[test]
fn a_grant_that_is_not_among_the_flows_is_caught_as_a_loss() {
    let node = TestNode::start();
    let address = tampering_proxy(&node, on_first_grant(|_| String::new()));
    assert_caught(&address, "spread", "has no grant flow: a lost grant");
}

#[test]
fn a_grant_that_is_there_twice_is_caught() {
    let node = TestNode::start();
    let address = tampering_proxy(&node, on_first_grant(|line| format!("{line}\n{line}\n")));
    assert_caught(&address, "stampede", "a double grant");
}

#[test]
fn one_granted_too_many_is_caught_as_an_oversell() {
    let node = TestNode::start();
    // Make the promotion's quantity one less than the server granted.
    let address = tampering_proxy(&node, |path, body| {
        if path.starts_with("/v1/flows") {
            let fewer = "\"quantity\":99,\"kind\"";
            body.replace("\"quantity\":100,\"kind\"", fewer)
        } else {
            body
        }
    });
    assert_caught(&address, "stampede", "an oversell");
}

#[test]
fn a_counter_that_is_off_by_one_is_caught() {
    let node = TestNode::start();
    let address = tampering_proxy(&node, |path, body| {
        if path.starts_with("/v1/promotions/") {
            body.replace("\"granted\":100", "\"granted\":101")
        } else {
            body
        }
    });
    assert_caught(&address, "stampede", "granted is 101, but its flows add up to 100");
}

#[test]
fn a_response_for_another_order_is_caught() {
    let node = TestNode::start();
    let done = AtomicBool::new(false);
    let address = tampering_proxy(&node, move |path, body| {
        let granted = path == "/v1/grabs" && body.contains("\"outcome\":\"granted\"");
        if granted && !done.swap(true, Ordering::Relaxed) {
            // Change only the order id. The status stays 200.
            body.replacen('-', "-9", 1)
        } else {
            body
        }
    });
    let run = load_at(&address, "spread", &["--count", "300", "--connections", "4"]);
    assert_eq!(run.code, Some(5), "{}", run.errors);
    let broken = run.summary["broken"].as_str().unwrap_or_default();
    assert!(broken.contains("expected a grant of order"), "{}", run.summary);
}

#[test]
fn a_purchase_run_fails_if_no_settle_succeeds() {
    let node = TestNode::start();
    let address = tampering_proxy(&node, |path, body| {
        if path == "/v1/batch" && body.contains("\"unsold\"") {
            r#"{"results":[{"status":504,"code":"outcome_unknown"}]}"#.to_owned()
        } else {
            body
        }
    });
    let run = load_at(&address, "purchase", &["--count", "4", "--connections", "4"]);
    assert_eq!(run.code, Some(5), "{}", run.errors);
    assert!(run.errors.contains("no settle succeeded"), "{}", run.errors);
    assert_eq!(run.number("/orders/granted"), 4);
}

#[test]
fn the_audit_reads_no_flows_of_earlier_sales() {
    let node = TestNode::start();
    node.load("hot", &["--count", "50"]).clean();
    let grants = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&grants);
    let proxy = tampering_proxy(&node, move |path, body| {
        if path.starts_with("/v1/flows") {
            let in_page = body.matches("\"type\":\"granted\"").count();
            counted.fetch_add(in_page, Ordering::Relaxed);
        }
        body
    });
    load_at(&proxy, "hot", &["--count", "7", "--connections", "4"]).clean();
    assert_eq!(grants.load(Ordering::Relaxed), 7);
}
