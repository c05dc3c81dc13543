//! `--server` with several nodes: which failures are survived, and which requests are sent twice.

use super::scripted_server;
use qiang_tests::{Cluster, Node, Run, binary, free_port, run, wait_until};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

const WITHIN: Duration = Duration::from_mins(1);

/// A write that is not idempotent. It has a version, so no read chooses the node before it.
const RESTOCK: &str = "promo update A --add-quantity 2 --expected-version 1";

fn command(servers: &[&str], line: &str) -> Command {
    let mut command = Command::new(binary());
    command.args(line.split(' '));
    command.env("QIANG_SERVER", servers.join(","));
    command
}

fn qiang(servers: &[&str], line: &str) -> Run {
    run(&mut command(servers, line))
}

fn grab(order: &str, item: &str) -> String {
    format!("grab --order {order} --pin {order} --ip 203.0.113.9 {item}")
}

fn dead_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// Starts a server that is ready, and gives every other request this response. An empty response
/// closes the connection. Returns the server's address.
fn ready_server(response: &str) -> String {
    let response = response.to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address").to_string();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let is_check = lines.next().is_some_and(|line| line.contains("/readyz"));
            lines.find(String::is_empty);
            let ready = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
            drop((&stream).write_all(if is_check { ready } else { &response }.as_bytes()));
            // Closing with an unread request body would reset the connection.
            drop(stream.shutdown(std::net::Shutdown::Write));
            lines.for_each(drop);
        }
    });
    address
}

fn rejecting_server((status, body): &(u16, Value)) -> String {
    let length = body.to_string().len();
    ready_server(&format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    ))
}

#[test]
fn a_write_that_is_not_idempotent_skips_a_dead_node_and_a_frozen_node() {
    let (frozen, node) = (Node::start(), Node::start());
    let promotions = [&frozen, &node].map(|node| node.promotion("A").quantity(5).create());
    frozen.pause();
    let servers = [dead_address(), frozen.http_address(), node.http_address()];
    let servers = servers.each_ref().map(String::as_str);
    qiang(&servers, RESTOCK).ok();
    frozen.resume();
    assert_eq!(promotions.map(|promotion| promotion.remaining()), [5, 7]);
}

#[test]
fn without_a_response_only_an_idempotent_write_is_sent_again() {
    let node = Node::start();
    let promotion = node.promotion("A").quantity(5).create();
    let (silent, address) = (ready_server(""), node.http_address());
    let servers = [silent.as_str(), address.as_str()];

    qiang(&servers, RESTOCK).fails_naming(5, &["may have been done"]);
    assert_eq!(promotion.remaining(), 5);
    qiang(&servers, &grab("o-1", "A:5")).ok();
    assert_eq!(promotion.remaining(), 0);
    // The first node may still grant this grab, so the refusal by the second node is not final.
    qiang(&servers, &grab("o-2", "A:1"))
        .fails_naming(5, &[&silent, "sold_out", "may have been done"]);
}

#[test]
fn any_write_is_sent_again_after_a_node_reports_that_it_changed_nothing() {
    let node = Node::start();
    let promotion = node.promotion("A").quantity(5).create();
    let unavailable = rejecting_server(&scripted_server::problem(503, "unavailable"));
    let address = node.http_address();
    let servers = [unavailable.as_str(), address.as_str()];
    qiang(&servers, RESTOCK).ok();
    assert_eq!(promotion.remaining(), 7);
    qiang(&servers, &grab("o-1", "A:8")).fails_naming(1, &["sold_out"]);
}

#[test]
fn the_error_of_a_gateway_proves_neither_a_refusal_nor_that_nothing_was_done() {
    let node = Node::start();
    let promotion = node.promotion("A").quantity(5).create();
    let address = node.http_address();
    for (status, code) in [(503, "unavailable"), (404, "route_not_found")] {
        let gateway = rejecting_server(&(status, json!({"code": code})));
        let servers = [gateway.as_str(), address.as_str()];
        let unknown = ["not from a qiang node", "may have been done"];
        qiang(&servers, RESTOCK).fails_naming(5, &unknown);
        qiang(&[&gateway], &grab("o-1", "A:1")).fails_naming(5, &unknown);
        qiang(&servers, &grab("o-1", "A:1")).ok();
        assert_eq!(promotion.remaining(), 4);
    }
}

#[test]
fn every_node_is_named_if_none_responds() {
    let (first, second) = (dead_address(), dead_address());
    qiang(&[&first, &second], &grab("o-1", "A:1")).fails_naming(3, &[&first, &second]);
}

#[test]
fn commands_about_one_node_refuse_a_list() {
    let (first, second) = (dead_address(), dead_address());
    for line in ["health", "status --stale", "raft recover --dc a --yes"] {
        qiang(&[&first, &second], line).fails_naming(2, &["one node", "--server"]);
        // The flag replaces the list in the environment.
        qiang(&[&first, &second], &format!("{line} --server {second}")).fails_naming(3, &[&second]);
    }
}

/// A process that is killed on drop.
struct Reader(Child);

impl Drop for Reader {
    fn drop(&mut self) {
        self.0.kill().expect("the signal is delivered");
        self.0.wait().expect("a killed process ends");
    }
}

#[test]
fn a_reader_gets_every_flow_once_although_its_nodes_freeze_and_die() {
    let mut cluster = Cluster::of_four();
    cluster.any().promotion("A").quantity(10).create();
    let addresses = [2, 3, 4, 1].map(|id| cluster.node(id).http_address());
    let servers = addresses.each_ref().map(String::as_str);
    let printed = cluster.any().scratch("flows.ndjson");
    let _reader = Reader(
        command(&servers, "flows tail --follow --promotion A -o json")
            .stdout(File::create(&printed).expect("a file"))
            .stderr(Stdio::null())
            .spawn()
            .expect("the reader starts"),
    );
    let mut expected = Vec::new();
    let mut sell_and_read = |order: &str| {
        wait_until(WITHIN, "the grab is granted", || qiang(&servers, &grab(order, "A:1")).if_ok());
        expected.push(Value::from(order));
        wait_until(WITHIN, "the reader has printed each grant once", || {
            let text = fs::read_to_string(&printed).expect("the reader's output");
            let flows = text.lines().flat_map(serde_json::from_str::<Value>);
            let grants = flows.filter(|flow| flow["type"] == "granted");
            let orders: Vec<Value> = grants.map(|flow| flow["order_id"].clone()).collect();
            (orders == expected).then_some(()).ok_or(text)
        });
    };
    sell_and_read("o-1");
    cluster.node(2).pause();
    sell_and_read("o-2");
    cluster.node(2).resume();
    cluster.node_mut(3).kill();
    sell_and_read("o-3");
}
