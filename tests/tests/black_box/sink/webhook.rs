//! The webhook sink, against a local HTTP service.

mod backlog;
mod lag;
mod restored;

use crate::sale::erasure::{ERASED_ORDERS, LEAVER, erase, has_leaver, sell_to_leaver};
use qiang_tests::{Client, Node, binary, free_port, run, wait_until};
use serde_json::{Value, json};
use std::collections::{HashMap, HashSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const WITHIN: Duration = Duration::from_mins(1);

const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

/// A received request.
#[derive(Debug, Clone)]
struct Received {
    headers: HashMap<String, String>,
    body: String,
    at: Instant,
    /// The sink's port, which identifies the connection.
    from_port: u16,
}

/// A service that rejects its first requests and accepts the rest.
struct Service {
    port: u16,
    received: Arc<Mutex<Vec<Received>>>,
    /// The requests that are still to be rejected. The listener and each connection share it.
    refusals: Arc<Mutex<usize>>,
}

impl Service {
    fn start(refusals: usize) -> Self {
        Self::refusing(refusals, "HTTP/1.1 503 Busy\r\ncontent-length: 0\r\n\r\n")
    }

    fn refusing(refusals: usize, refusal: &'static str) -> Self {
        Self::refusing_only("", refusals, refusal)
    }

    /// Rejects only requests whose body contains `text`.
    fn refusing_only(text: &'static str, refusals: usize, refusal: &'static str) -> Self {
        let port = free_port();
        let listener = TcpListener::bind(("127.0.0.1", port)).expect("a free port");
        let received = Arc::new(Mutex::new(Vec::new()));
        let refusals = Arc::new(Mutex::new(refusals));
        let (to, left) = (received.clone(), refusals.clone());
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (to, left) = (to.clone(), left.clone());
                std::thread::spawn(move || drop(serve(&stream, &to, &left, text, refusal)));
            }
        });
        Self { port, received, refusals }
    }

    /// The accepted requests, once there are `count` of them.
    #[track_caller]
    fn wait_for(&self, count: usize) -> Vec<Received> {
        wait_until(WITHIN, "the requests arrive", || {
            let received = self.received.lock().expect("the lock is not poisoned");
            let is_done = received.len() >= count;
            is_done.then(|| received.clone()).ok_or(format!("{received:?}"))
        })
    }

    fn bodies(&self) -> Vec<String> {
        let received = self.received.lock().expect("the lock is not poisoned");
        received.iter().map(|request| request.body.clone()).collect()
    }
}

fn serve(
    stream: &TcpStream,
    to: &Mutex<Vec<Received>>,
    left: &Mutex<usize>,
    text: &str,
    refusal: &str,
) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let mut reader = BufReader::new(stream.try_clone()?);
    loop {
        let mut headers = HashMap::new();
        let mut line = String::new();
        if reader.read_line(&mut line)? == 0 {
            return Ok(());
        }
        loop {
            line.clear();
            reader.read_line(&mut line)?;
            let Some((name, value)) = line.trim_end().split_once(": ") else {
                break;
            };
            headers.insert(name.to_lowercase(), value.to_owned());
        }
        let length = headers["content-length"].parse().expect("a length");
        let mut body = vec![0; length];
        reader.read_exact(&mut body)?;
        let body = String::from_utf8(body).expect("a string");
        let mut left = left.lock().expect("the lock is not poisoned");
        let response = if *left > 0 && body.contains(text) {
            *left -= 1;
            refusal
        } else {
            to.lock().expect("the lock is not poisoned").push(Received {
                headers,
                body,
                at: Instant::now(),
                from_port: stream.peer_addr()?.port(),
            });
            "HTTP/1.1 200 Taken\r\ncontent-length: 100000\r\n\r\n"
        };
        (&*stream).write_all(response.as_bytes())?;
        if response != refusal {
            // The body is too large to arrive with the head.
            (&*stream).write_all(&vec![b' '; 100_000])?;
        }
    }
}

/// A webhook sink process that is killed on drop.
struct Hook(Child);

impl Drop for Hook {
    fn drop(&mut self) {
        self.0.kill().expect("the signal is delivered");
        self.0.wait().expect("a killed process ends");
    }
}

fn hook(node: &Node, service: &Service, state: &Path) -> Command {
    hook_to(&format!("http://127.0.0.1:{}/flows", service.port), node, state)
}

/// A new sink for flows. Its state file is `webhook.json`.
fn flows_hook(node: &Node, service: &Service) -> Command {
    let mut command = hook(node, service, &node.scratch("webhook.json"));
    command.arg("--feed=flows");
    command
}

fn hook_to(url: &str, node: &Node, state: &Path) -> Command {
    let mut command = Command::new(binary());
    command.args(["sink", "webhook", url]);
    command.arg("--state").arg(state);
    command.env("QIANG_SERVER", node.http_address());
    command.env("QIANG_WEBHOOK_SECRET", SECRET).stdin(Stdio::null());
    command
}

#[test]
fn a_webhook_gets_every_flow_in_order_and_resumes_after_a_restart() {
    let node = Node::start();
    node.promotion("A").quantity(100).create();
    for number in 0..10 {
        node.grab(&format!("o-{number}"), "alice").of("A", 1).granted();
    }
    let service = Service::start(2);
    let state = node.scratch("webhook.json");
    let flows = || -> Vec<String> {
        let all = node.all_flows().into_iter().flatten();
        all.map(|flow| flow.json.to_string()).collect()
    };
    let delivers_all = |running: Hook| {
        wait_until(WITHIN, "the service has every flow", || {
            let bodies = service.bodies().into_iter();
            let reported = |body: String| {
                let flow: serde_json::Value = serde_json::from_str(&body).expect("JSON");
                flow.to_string()
            };
            let reported: Vec<String> = bodies.map(reported).collect();
            (reported == flows()).then_some(()).ok_or(format!("{reported:?}"))
        });
        // The sink also saves its cursor.
        let last = node.all_flows().into_iter().flatten().last().expect("a flow").cursor;
        wait_until(WITHIN, "the cursor is saved", || {
            let state = std::fs::read_to_string(&state).unwrap_or_default();
            state.contains(&last.to_string()).then_some(()).ok_or(state)
        });
        drop(running);
    };
    delivers_all(Hook(flows_hook(&node, &service).spawn().expect("a webhook")));
    node.grab("later", "bob").of("A", 1).granted();
    delivers_all(Hook(hook(&node, &service, &state).spawn().expect("a webhook")));
    let first = service.received.lock().expect("the lock is not poisoned")[0].clone();
    assert_eq!(first.headers["ce-type"], "qiang.promotion_created");
    assert_eq!(first.headers["webhook-id"], first.headers["ce-id"]);
    assert!(first.headers["webhook-signature"].starts_with("v1,"));
    let agent = concat!("qiang/", env!("CARGO_PKG_VERSION"));
    assert_eq!(first.headers["user-agent"], agent);
}

/// Waits until a file, such as the sink's log, has `count` times `text`. Returns its content.
#[track_caller]
fn wait_for_text(path: &Path, text: &str, count: usize) -> String {
    wait_until(WITHIN, text, || {
        let content = std::fs::read_to_string(path).unwrap_or_default();
        (content.matches(text).count() >= count).then(|| content.clone()).ok_or(content)
    })
}

const BROKEN: &str = "HTTP/1.1 500 Broken\r\ncontent-length: 0\r\n\r\n";

#[test]
fn an_undeliverable_flow_goes_to_the_dead_letter_file_and_delivery_continues() {
    let node = Node::start();
    node.promotion("A").quantity(100).create();
    node.grab("o-1", "alice").of("A", 1).granted();
    let service = Service::refusing_only("promotion_created", usize::MAX, BROKEN);
    let letters = node.scratch("letters.ndjson");
    let metrics = format!("127.0.0.1:{}", free_port());
    let mut hook = flows_hook(&node, &service);
    hook.args(["--metrics", &metrics, "--give-up-after", "0", "--dead-letters"]).arg(&letters);
    let _running = Hook(hook.spawn().expect("a webhook"));

    let kept = wait_for_text(&letters, "promotion_created", 1);
    assert_eq!((kept.lines().count(), service.bodies().len()), (1, 1));
    // The alert `QiangSinkDeadLetters` reads this metric.
    wait_until(WITHIN, "the dead letter is counted", || {
        let page = Client::new(&metrics).get("/metrics").text;
        page.contains("\nqiang_sink_dead_letters_total 1\n").then_some(()).ok_or(page)
    });
}

#[test]
fn an_outage_beyond_the_deadline_loses_no_change_and_keeps_their_order() {
    let node = Node::start();
    node.promotion("A").create();
    node.promotion("C").create();
    sell_and_cancel(&node, 0..5);
    let service = Service::refusing(usize::MAX, BROKEN);
    let (letters, log) = (node.scratch("letters.ndjson"), node.scratch("stderr"));
    let mut hook = hook(&node, &service, &node.scratch("webhook.json"));
    hook.args(["--feed=changes", "--types=order.*", "--give-up-after=0", "--dead-letters"]);
    hook.arg(&letters).stderr(std::fs::File::create(&log).expect("a file"));
    let _running = Hook(hook.spawn().expect("a webhook"));

    // The first order fails twice, and so the second is tried. The next retry is a second later.
    wait_until(WITHIN, "a later change has failed too", || {
        let mut left = service.refusals.lock().expect("the lock is not poisoned");
        let failures = usize::MAX - *left;
        if failures < 3 {
            return Err(failures.to_string());
        }
        *left = 0;
        Ok(())
    });
    assert_eq!(json_of(&service.wait_for(10)), node.changes("&type=order.*"));
    wait_for_text(&log, "--give-up-after has passed", 1);
    assert!(!letters.exists());
}

#[test]
fn flows_that_are_not_sent_do_not_cut_the_backoff_short() {
    let node = Node::start();
    node.promotion("A").quantity(100).create();
    let service = Service::refusing(usize::MAX, BROKEN);
    let log = node.scratch("stderr");
    let mut hook = flows_hook(&node, &service);
    hook.args(["--types=promotion_created", "--give-up-after=0"]);
    hook.stderr(std::fs::File::create(&log).expect("a file"));
    let started_at = Instant::now();
    let _running = Hook(hook.spawn().expect("a webhook"));
    wait_for_text(&log, "--give-up-after has passed", 1);

    for number in 0..50 {
        let order = format!("o-{number}");
        node.grab(&order, &order).of("A", 1).granted();
    }

    // The backoff is at least 0.8 s, and doubles.
    let requests = usize::MAX - *service.refusals.lock().expect("the lock is not poisoned");
    let allowed = started_at.elapsed().as_secs() + 2;
    assert!(requests as u64 <= allowed, "{requests}");
}

#[test]
fn a_usage_error_shows_no_password_and_no_path() {
    let url = "http://shop:hidden@127.0.0.1:1/";
    for arguments in [
        ["webhook", "http://127.0.0.1:1/", url],
        ["webhook", "--feed", url],
        ["webhook", "--feed", "http://127.0.0.1:1/hooks/hidden"],
        ["mysql://shop@127.0.0.1:1/shop", "--force", url],
    ] {
        let refused = run(Command::new(binary()).arg("sink").args(arguments));
        refused.fails_naming(2, &["http:***"]);
        assert!(!refused.stderr.contains("hidden"), "{}", refused.stderr);
    }
}

#[test]
fn a_rotated_secret_is_used_without_a_restart() {
    let node = Node::start();
    node.promotion("A").quantity(100_000).create();
    let (service, secrets) = (Service::start(0), node.scratch("secrets"));
    std::fs::write(&secrets, SECRET).expect("a file");
    let mut hook = flows_hook(&node, &service);
    let _running = Hook(hook.arg("--secret-file").arg(&secrets).spawn().expect("a webhook"));
    service.wait_for(1);

    std::fs::write(&secrets, format!("{SECRET}\n{}\n", SECRET.to_lowercase())).expect("a file");
    wait_until(WITHIN, "a request has both signatures", || {
        let count = service.bodies().len();
        node.grab(&format!("o-{count}"), "alice").of("A", 1).granted();
        let signatures = service.wait_for(count + 1)[count].headers["webhook-signature"].clone();
        (signatures.split(' ').count() == 2).then_some(()).ok_or(signatures)
    });
}

#[test]
fn a_password_is_sent_from_its_variable_and_never_shown() {
    let node = Node::start();
    node.promotion("A").create();
    let service = Service::refusing(1, BROKEN);
    let (state, log) = (node.scratch("webhook.json"), node.scratch("stderr"));
    let address = format!("shop:hidden@127.0.0.1:{}/flows/hidden?key=hidden", service.port);
    let refused = run(&mut hook_to(&address, &node, &state));
    refused.fails_naming(2, &["https://"]);

    let visible = run(&mut hook_to(&format!("http://{address}"), &node, &state));
    visible.fails_naming(2, &["QIANG_WEBHOOK_PASSWORD"]);

    let url = format!("http://{}", address.replace(":hidden", ""));
    let mut hook = hook_to(&url, &node, &state);
    hook.args(["--feed=changes", "--concurrency=2"]).env("QIANG_WEBHOOK_PASSWORD", "hidden");
    hook.stderr(std::fs::File::create(&log).expect("a file"));
    let _running = Hook(hook.spawn().expect("a webhook"));
    let headers = &service.wait_for(1)[0].headers;
    assert_eq!(headers["authorization"], "Basic c2hvcDpoaWRkZW4=");

    let status = wait_until(WITHIN, "the sink has reported", || {
        let status = node.get("/v1/cluster").text;
        status.contains("webhook 127.0.0.1").then(|| status.clone()).ok_or(status)
    });
    let log = wait_for_text(&log, "responded with 500", 1);
    let shown =
        [refused.stderr, visible.stderr, log, status, wait_for_text(&state, "cursors", 1)].concat();
    assert!(!shown.contains("hidden"), "{shown}");
}

#[test]
fn responses_with_a_body_share_one_connection() {
    let node = Node::start();
    node.promotion("A").create();
    node.promotion("C").create();
    sell_and_cancel(&node, 0..10);
    let service = Service::start(0);
    let mut hook = hook(&node, &service, &node.scratch("webhook.json"));
    let _running = Hook(hook.arg("--feed=changes").spawn().expect("a webhook"));

    // A request may begin just before the previous connection is back in the pool.
    let ports: HashSet<u16> =
        service.wait_for(22).iter().map(|request| request.from_port).collect();
    assert!(ports.len() <= 3, "{ports:?}");
}

#[test]
fn neither_a_retry_nor_a_dead_letter_names_a_buyer_who_was_erased_meanwhile() {
    for (feed, kind, minutes) in [("changes", "order.granted", "0"), ("flows", "granted", "9")] {
        let node = Node::start();
        node.promotion("A").quantity(10).create();
        for order in ["o-1", "o-2"] {
            node.grab(order, LEAVER).of("A", 1).granted();
            node.order(order).confirm().expect(200);
        }
        // With a deadline, the first order fails until it is given up.
        let refusals = if minutes == "0" { usize::MAX } else { 1 };
        let service = Service::refusing_only("\"o-1\"", refusals, BROKEN);
        // The first request gets its response only once this lock is released.
        let blocked = service.refusals.lock().expect("the lock is not poisoned");
        let letters = node.scratch("letters.ndjson");
        let mut hook = hook(&node, &service, &node.scratch("webhook.json"));
        hook.args(["--feed", feed, "--types", kind, "--give-up-after", minutes]);
        let _running = Hook(hook.arg("--dead-letters").arg(&letters).spawn().expect("a webhook"));
        wait_until(WITHIN, "the sink has connected", || {
            let holders = Arc::strong_count(&service.refusals);
            (holders > 2).then_some(()).ok_or(holders.to_string())
        });
        erase(&node, LEAVER).expect(200);
        drop(blocked);
        let lines = wait_until(WITHIN, "both grants are delivered or given up", || {
            let mut lines = service.bodies();
            let dead = std::fs::read_to_string(&letters).unwrap_or_default();
            lines.extend(dead.lines().map(str::to_owned));
            (lines.len() == 2).then(|| lines.concat()).ok_or(format!("{lines:?}"))
        });
        assert!(!has_leaver(&lines), "{lines}");
    }
}

#[test]
fn a_webhook_with_an_invalid_secret_does_not_start() {
    let node = Node::start();
    let service = Service::start(0);
    let mut hook = flows_hook(&node, &service);
    run(hook.env("QIANG_WEBHOOK_SECRET", "short")).fails_naming(2, &["QIANG_WEBHOOK_SECRET"]);
}

#[test]
fn a_state_file_that_cannot_be_written_is_named() {
    let node = Node::start();
    node.promotion("A").quantity(10).create();
    let service = Service::start(0);
    let hook = flows_hook(&node, &service);
    // With this file size limit, every write fails as it does on a full disk. The limit does not
    // apply to a pipe, so the message goes through `cat`.
    let script = r#"(trap '' XFSZ; ulimit -f 0; exec "$@") 2>&1 | cat >&2"#;
    let mut limited = Command::new("bash");
    limited.args(["-o", "pipefail", "-c", script, "bash"]);
    limited.arg(hook.get_program()).args(hook.get_args());
    limited.env("QIANG_SERVER", node.http_address());
    limited.env("QIANG_WEBHOOK_SECRET", SECRET);
    run(&mut limited).fails_naming(5, &["cannot write", "webhook.json"]);
}

fn json_of(requests: &[Received]) -> Vec<Value> {
    let parse = |request: &Received| serde_json::from_str(&request.body).expect("JSON");
    requests.iter().map(parse).collect()
}

/// Grants and cancels carts over two shards.
fn sell_and_cancel(node: &Node, numbers: std::ops::Range<usize>) {
    for order in numbers.map(|number| format!("o-{number}")) {
        node.grab(&order, "alice").of("A", 1).of("C", 1).granted();
        node.order(&order).cancel("user").expect(200);
    }
}

#[test]
fn changes_arrive_in_commit_order_and_resume_with_another_concurrency() {
    let node = Node::start();
    node.promotion("A").create();
    node.promotion("C").create();
    sell_and_cancel(&node, 0..10);
    let (service, state) = (Service::start(0), node.scratch("webhook.json"));
    let start = |concurrency: &str| {
        let mut hook = hook(&node, &service, &state);
        // The second start takes the feed from the state file.
        if !state.exists() {
            hook.arg("--feed=changes");
        }
        hook.args(["--types", "order.*", "--promotion", "C"]);
        Hook(hook.args(["--concurrency", concurrency]).spawn().expect("a webhook"))
    };
    let running = start("1");
    let received = service.wait_for(20);
    let changes = node.changes("&type=order.*");
    assert_eq!(json_of(&received), changes);
    assert_eq!(received[1].headers["ce-type"], "qiang.order.returned");
    let history = node.get("/v1/changes").expect(200)["history"].clone();
    let id = format!("{history}-{}", changes[1]["cursor"]).replace('"', "");
    assert_eq!(received[1].headers["webhook-id"], id);
    let last = qiang_tests::cursor_in(&changes[19], "cursor");
    wait_until(WITHIN, "the position of every lane is saved", || {
        let text = std::fs::read_to_string(&state).unwrap_or_default();
        let saved: Value = serde_json::from_str(&text).unwrap_or_default();
        let is_saved = |lane: u16| saved["cursors"][lane.to_string()].as_u64() >= Some(last);
        (0..16).all(is_saved).then_some(()).ok_or(text)
    });
    drop(running);
    run(hook(&node, &service, &state).arg("--feed=flows")).fails_naming(2, &["--feed changes"]);

    sell_and_cancel(&node, 10..20);
    let _running = start("5");
    let (mut found, mut expected) = (json_of(&service.wait_for(40)), node.changes("&type=order.*"));
    for changes in [&mut found, &mut expected] {
        changes.sort_by_key(|change| change["order_id"].to_string());
    }
    assert_eq!(found, expected, "each order's changes, in order");
}

#[test]
fn a_rejected_change_holds_back_only_its_order_and_survives_a_restart() {
    let node = Node::start();
    node.promotion("A").create();
    node.promotion("C").create();
    node.grab("lost", "bob").of("A", 1).granted();
    let first = node.changes("&order_id=lost");
    // Only the grant names Bob, so the service would accept this order's later change.
    node.order("lost").change(&json!({"pin": "cai"})).expect(200);
    node.order("lost").cancel("user").expect(200);
    sell_and_cancel(&node, 0..40);
    let refusal = "HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n";
    let service = Service::refusing_only("\"bob\"", usize::MAX, refusal);
    let (state, log) = (node.scratch("webhook.json"), node.scratch("stderr"));
    let mut hook = hook(&node, &service, &state);
    hook.args(["--feed=changes", "--concurrency=2", "--types=order.granted,order.returned"]);
    hook.stderr(std::fs::File::create(&log).expect("a file"));
    let of_lost = || {
        let mut changes = json_of(&service.wait_for(80));
        changes.retain(|change| change["order_id"] == "lost");
        changes
    };
    let running = Hook(hook.spawn().expect("a webhook"));
    assert!(of_lost().is_empty());
    let rejected = qiang_tests::cursor_in(&first[0], "cursor");
    wait_until(WITHIN, "all other lanes are saved", || {
        let text = std::fs::read_to_string(&state).unwrap_or_default();
        let saved: Value = serde_json::from_str(&text).unwrap_or_default();
        let is_past = |lane: &u16| saved["cursors"][lane.to_string()].as_u64() >= Some(rejected);
        ((0..16).filter(is_past).count() == 15).then_some(()).ok_or(text)
    });
    drop(running);
    let log = std::fs::read_to_string(&log).expect("the log");
    assert!(log.contains("the changes of order lost"), "{log}");

    *service.refusals.lock().expect("the lock is not poisoned") = 1;
    let _running = Hook(hook.spawn().expect("a webhook"));
    let changes = wait_until(WITHIN, "the order's changes arrive", || {
        let changes = of_lost();
        (changes.len() == 2).then_some(changes).ok_or(String::new())
    });
    assert_eq!(changes[0], first[0]);
    assert_eq!(changes[1]["type"], "order.returned");
}

#[test]
fn a_checkpoint_of_a_released_version_keeps_its_position_and_its_feed() {
    let node = Node::start();
    node.promotion("A").create();
    node.grab("o-1", "alice").of("A", 1).granted();
    let flows = node.flows(4);
    let history = node.get("/v1/changes").expect(200)["history"].clone();
    let (service, state) = (Service::start(0), node.scratch("webhook.json"));
    let released = json!({"history": history, "cursors": {"4": flows[0].cursor}, "sink": "93f7"});
    std::fs::write(&state, released.to_string()).expect("a file");
    let mut changes = hook(&node, &service, &state);
    run(changes.args(["--feed", "changes"])).fails_naming(2, &["--feed flows"]);
    let _running = Hook(hook(&node, &service, &state).spawn().expect("a webhook"));
    assert_eq!(json_of(&service.wait_for(1))[0], flows[1].json);
}

#[test]
fn after_an_unrelated_history_the_advice_of_the_sink_repeats_no_change() {
    let node = Node::start();
    node.promotion("A").create();
    for order in ["processed", "new"] {
        node.grab(order, order).of("A", 1).granted();
    }
    let (service, state) = (Service::start(0), node.scratch("webhook.json"));
    let old = json!({"history": "0123456789abcdef", "feed": "changes", "cursors": {"0": 1}});
    std::fs::write(&state, old.to_string()).expect("a file");
    let mut command = hook(&node, &service, &state);
    command.args(["--feed", "changes"]);
    run(&mut command).fails_naming(1, &["other_history", "--from CURSOR"]);

    std::fs::remove_file(&state).expect("the state file");
    let new = node.changes("&order_id=new");
    let mut command = hook(&node, &service, &state);
    let cursor = new[0]["cursor"].as_str().expect("a cursor");
    command.args(["--feed", "changes", "--from", cursor]);
    let _running = Hook(command.spawn().expect("a webhook"));
    assert_eq!(json_of(&service.wait_for(1)), new);
}

#[test]
fn a_retry_waits_as_long_as_the_service_asks() {
    let node = Node::start();
    node.promotion("A").create();
    let refusal = "HTTP/1.1 429 Slow Down\r\nretry-after: 3\r\ncontent-length: 0\r\n\r\n";
    let service = Service::refusing(1, refusal);
    let started_at = Instant::now();
    let mut hook = flows_hook(&node, &service);
    let _running = Hook(hook.spawn().expect("a webhook"));
    // A slow machine can only make the wait longer.
    assert!(service.wait_for(1)[0].at - started_at >= Duration::from_secs(3));
}

#[test]
fn a_connection_error_is_reported_with_its_cause() {
    let node = Node::start();
    node.promotion("A").create();
    let closed = Service { refusals: Arc::default(), port: free_port(), received: Arc::default() };
    let log = node.scratch("stderr");
    let mut hook = flows_hook(&node, &closed);
    hook.args(["--give-up-after", "0", "--dead-letters"]);
    hook.arg(node.scratch("letters.ndjson"));
    hook.stderr(std::fs::File::create(&log).expect("a file"));
    let _running = Hook(hook.spawn().expect("a webhook"));
    let line = wait_until(WITHIN, "the failure is logged", || {
        let text = std::fs::read_to_string(&log).expect("the log");
        text.ends_with('\n').then(|| text.clone()).ok_or(text)
    });
    assert!(line.contains("Connection refused"), "{line}");
}

#[test]
fn a_sink_without_a_state_file_needs_a_feed() {
    let node = Node::start();
    let state = node.scratch("state.json");
    let (address, path) = (node.http_address(), state.to_string_lossy());
    for sink in [format!("webhook http://{address}/"), format!("kafka topic --brokers {address}")] {
        let line = format!("sink {sink} --state {path}");
        let arguments: Vec<&str> = line.split(' ').collect();
        node.cli(&arguments).fails_naming(2, &[&path, "--feed changes", "--feed flows"]);
    }
    assert!(!state.exists());
}

#[test]
fn every_sink_refuses_a_type_that_its_feed_does_not_have() {
    let node = Node::start();
    let state = node.scratch("state.json");
    let (url, path) = (format!("http://{}/", node.http_address()), state.to_string_lossy());
    let webhook = format!("webhook {url} --state {path}");
    let kafka = format!("kafka topic --brokers {} --state {path}", node.http_address());
    let database = format!("mysql://qiang@{}/qiang", node.http_address());
    for (arguments, named) in [
        (format!("{webhook} --feed flows --types granted,retruned"), "\"retruned\""),
        (format!("{webhook} --feed flows --types order.returned"), "--feed changes"),
        (format!("{webhook} --feed changes --types returned"), "order.returned"),
        (format!("{kafka} --feed flows --types grant"), "\"grant\""),
        (format!("{database} --types Granted"), "\"Granted\""),
    ] {
        let arguments: Vec<&str> = ["sink"].into_iter().chain(arguments.split(' ')).collect();
        node.cli(&arguments).fails_naming(2, &["--types", named]);
    }
    assert!(!state.exists());
}

#[test]
fn a_webhook_gets_redacted_changes_and_the_ids_of_the_erased_orders() {
    let node = Node::start();
    sell_to_leaver(&node);
    erase(&node, LEAVER).expect(200);
    let service = Service::start(0);
    let mut command = hook(&node, &service, &node.scratch("webhook.json"));
    let _hook = Hook(command.args(["--feed", "changes"]).spawn().expect("a sink"));
    let received = service.wait_for(node.changes("").len());
    assert!(!has_leaver(service.bodies().concat()));
    let last = received.last().expect("a request");
    assert_eq!(last.headers["ce-type"], "qiang.buyer.erased");
    let event: Value = serde_json::from_str(&last.body).expect("JSON");
    assert_eq!(event["order_ids"], json!(ERASED_ORDERS));
}
