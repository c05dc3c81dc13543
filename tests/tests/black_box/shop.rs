//! `examples/shop`: a buyer's purchases in a browser, and the shop's recovery after a crash.

use qiang_tests::{
    Browser, Client, ClusterPermit, Node, assert_no_panic_in_logs, binary, comes_true,
    free_port_range, has_python_venv, rfc3339, run, skip_missing, wait_until,
};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::{NamedTempFile, TempDir};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The first start installs the client library.
const STARTS_WITHIN: Duration = Duration::from_mins(10);
const WITHIN: Duration = Duration::from_mins(1);

/// A running shop. It is killed on drop, with any cluster that it started.
struct Shop {
    child: Child,
    log: NamedTempFile,
    /// Holds the folder of the demo cluster, if the shop starts one.
    temporary: TempDir,
}

impl Shop {
    fn start(arguments: &[&str]) -> Self {
        let log = NamedTempFile::new().expect("a temporary file");
        let output: File = log.as_file().try_clone().expect("a second handle");
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let child = Command::new(format!("{ROOT}/examples/shop/run"))
            .env("TMPDIR", temporary.path())
            .args(["--port", "0"])
            .args(arguments)
            .env("QIANG_BINARY", binary())
            .env("QIANG_STORAGE__WAL_WARM_BYTES", "1048576")
            .stdin(Stdio::null())
            .stdout(output.try_clone().expect("a third handle"))
            .stderr(output)
            .process_group(0)
            .spawn()
            .expect("the script starts");
        let mut shop = Self {
            child,
            log,
            temporary,
        };
        wait_until(STARTS_WITHIN, "the shop is open", || {
            let log = shop.log();
            assert!(shop.is_running(), "the shop ended: {log}");
            log.contains("Ctrl-C stops").then_some(()).ok_or(log)
        });
        shop
    }

    fn log(&self) -> String {
        fs::read_to_string(self.log.path()).expect("the shop's output")
    }

    fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// The word that follows `label` in the shop's output.
    fn printed(&self, label: &str) -> String {
        let log = self.log();
        let (_, rest) = log.split_once(label).expect("the label is printed");
        rest.split_whitespace().next().expect("a word").to_owned()
    }

    fn url(&self) -> String {
        let port = self.printed("shop:    http://127.0.0.1:");
        format!("http://127.0.0.1:{port}")
    }

    /// Sends a request of the buyer `buyer` to `/api/PATH`. Returns the response body.
    fn call(&self, buyer: &str, method: &str, path: &str) -> Value {
        let url = format!("{}/api/{path}", self.url());
        let cookie = format!("buyer={buyer}");
        let arguments = ["-sS", "--noproxy", "*", "-X", method, "-b", &cookie, &url];
        let run = run(Command::new("curl").args(arguments));
        serde_json::from_str(&run.stdout).unwrap_or_else(|_| panic!("{run}"))
    }

    #[track_caller]
    fn wait_for_order(&self, buyer: &str, state: &str, payment: &str) {
        wait_until(WITHIN, state, || {
            let order = self.call(buyer, "GET", "page")["order"].take();
            (order["state"] == state && order["payment"] == payment)
                .then_some(())
                .ok_or_else(|| format!("{order}\n{}", self.log()))
        });
    }
}

impl Drop for Shop {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
        let _ = self.child.wait();
        for folder in self
            .temporary
            .path()
            .read_dir()
            .into_iter()
            .flatten()
            .flatten()
        {
            assert_no_panic_in_logs(&folder.path());
        }
    }
}

/// Moves the deadline of the only held order to the near future, so that qiang expires the order.
fn expire_held_order(qiang: &Client) {
    let path = "/v1/orders?promotion_id=earbuds&state=held";
    let held = qiang.get(path).expect(200);
    let id = held["orders"][0]["order_id"].as_str().expect("an order");
    wait_until(WITHIN, "the deadline is moved", || {
        let response = qiang.order(id).change(&json!({"pay_by": rfc3339(500)}));
        (response.status == 200)
            .then_some(())
            .ok_or_else(|| response.to_string())
    });
}

#[test]
fn a_buyer_waits_for_the_start_and_then_abandons_cancels_and_pays_an_order() {
    if !has_python_venv() {
        return skip_missing("python3-venv");
    }
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let _permit = ClusterPermit::acquire();
    let port = free_port_range(4);
    let demo_port = format!("--demo-port={port}");
    let terms = ["--units=2", "--starts-in=3600", "--pay-within=600"];
    let mut shop = Shop::start(&[&[demo_port.as_str()], &terms[..]].concat());
    let qiang = Client::new(&format!("127.0.0.1:{}", port + 3));
    let earbuds = qiang.promotion_by_id("earbuds");

    page.visit(&shop.url())
        .sees("Wireless earbuds")
        .sees("¥199.00 ¥399.00")
        .sees("Starts in 00:5");
    page.until("return front.querySelector('#buy').disabled");
    earbuds.patch(&json!({"starts_at": null})).expect(200);
    page.sees("Ends in").sees("2 of 2 left");

    page.press("Buy now").sees("Reserved for you");
    page.sees("1 of 2 left");
    expire_held_order(&qiang);
    page.sees("Your reservation has expired")
        .sees("2 of 2 left");

    page.press("Buy now").press("Cancel the order");
    page.sees("Your order is cancelled").sees("2 of 2 left");

    page.press("Buy now").sees("Reserved for you").reload();
    let leader = shop.printed("node 1 has pid").parse().ok();
    let leader = leader.and_then(Pid::from_raw).expect("a process id");
    kill_process(leader, Signal::KILL).expect("a signal reaches the node");
    page.press("Pay ¥199.00").sees("Your order is confirmed");
    page.press("Buy now").sees("one per buyer");

    qiang
        .grab("o-1", "bob")
        .of("earbuds", 1)
        .granted_within(WITHIN);
    page.sees("0 of 2 left").sees("Sold out");
    let counters = ["granted", "returned", "confirmed"].map(|name| earbuds.number(name));
    assert_eq!(counters, [4, 2, 1]);

    kill_process(Pid::from_child(&shop.child), Signal::TERM).expect("a signal reaches the shop");
    assert!(comes_true(WITHIN, || !shop.is_running()), "{}", shop.log());
    let node_4 = std::net::TcpStream::connect(qiang.address());
    assert!(node_4.is_err(), "the cluster outlived the shop");
}

#[test]
fn after_a_crash_the_shop_settles_payments_and_catches_up_with_the_feed() {
    if !has_python_venv() {
        return skip_missing("python3-venv");
    }
    let mut node = Node::start();
    let database = tempfile::tempdir().expect("a temporary directory");
    let arguments = [
        format!("--qiang=http://{}", node.http_address()),
        format!("--database={}/shop.db", database.path().display()),
    ];
    let terms = ["--units=2", "--starts-in=0", "--pay-within=600"];
    let arguments = [&[arguments[0].as_str(), &arguments[1]], &terms[..]].concat();
    let shop = Shop::start(&arguments);
    for buyer in ["ann", "ann", "bob"] {
        assert_eq!(shop.call(buyer, "PUT", "orders/1")["state"], "held");
    }
    assert_eq!(node.promotion_by_id("earbuds").number("granted"), 2);
    let foreign = shop.call("eve", "POST", "orders/1/pay");
    assert_eq!(foreign["code"], "order_not_found");

    // The promotion now offers a unit that the warehouse does not have.
    let more = json!({"add_quantity": 1});
    node.promotion_by_id("earbuds").patch(&more).expect(200);
    assert_eq!(shop.call("cat", "PUT", "orders/1")["code"], "sold_out");
    assert_eq!(node.order("cat-1").view()["reason"], "stock");

    // Both buyers pay while qiang is down. The shop crashes, and bob's order ends meanwhile.
    node.kill();
    // The shop serves a resent request from its own database.
    assert_eq!(shop.call("ann", "PUT", "orders/1")["state"], "held");
    for buyer in ["ann", "bob"] {
        assert_eq!(shop.call(buyer, "POST", "orders/1/pay")["payment"], "paid");
    }
    drop(shop);
    node.restart();
    node.order("bob-1").cancel("user").expect(200);

    let shop = Shop::start(&arguments);
    shop.wait_for_order("ann", "confirmed", "paid");
    shop.wait_for_order("bob", "returned", "refunded");
    assert_eq!(node.order("ann-1").state(), "confirmed");
    // The warehouse has got back bob's unit, and none for cat's order.
    assert_eq!(shop.call("dan", "PUT", "orders/1")["state"], "held");
    assert_eq!(shop.call("eve", "PUT", "orders/1")["code"], "sold_out");

    let refund = json!({"reason": "user", "refund": true});
    node.order("ann-1").cancel_with(&refund).expect(200);
    shop.wait_for_order("ann", "returned", "refunded");
}

#[test]
fn the_checkout_guide_shows_the_code_of_the_shop() {
    let read = |path: &str| fs::read_to_string(format!("{ROOT}/{path}")).expect("a file");
    let code = read("examples/shop/shop/checkout.py");
    for page in ["docs/guides/checkout.md", "docs/zh-CN/checkout.md"] {
        let text = read(page);
        let blocks = text.split("```python\n").skip(1);
        let blocks: Vec<&str> = blocks.filter_map(|rest| rest.split("```").next()).collect();
        assert!(blocks.len() >= 3, "{page}");
        for block in blocks {
            assert!(
                code.contains(block),
                "the shop lacks this of {page}:\n{block}"
            );
        }
    }
}
