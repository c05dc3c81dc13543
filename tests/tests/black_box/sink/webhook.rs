//! The webhook sink, against a local HTTP service.

use qiang_tests::{Node, binary, free_port, run, wait_until};
use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const WITHIN: Duration = Duration::from_mins(1);

const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

/// A received request.
#[derive(Debug, Clone)]
struct Received {
    headers: HashMap<String, String>,
    body: String,
}

/// A service that rejects its first requests and accepts the rest.
struct Service {
    port: u16,
    received: Arc<Mutex<Vec<Received>>>,
}

impl Service {
    fn start(refusals: usize) -> Self {
        let port = free_port();
        let listener = TcpListener::bind(("127.0.0.1", port)).expect("a free port");
        let received = Arc::new(Mutex::new(Vec::new()));
        let (to, left) = (received.clone(), Arc::new(Mutex::new(refusals)));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (to, left) = (to.clone(), left.clone());
                std::thread::spawn(move || drop(serve(&stream, &to, &left)));
            }
        });
        Self { port, received }
    }

    fn bodies(&self) -> Vec<String> {
        let received = self.received.lock().expect("the lock is not poisoned");
        received
            .iter()
            .map(|request| request.body.clone())
            .collect()
    }
}

fn serve(
    stream: &TcpStream,
    to: &Mutex<Vec<Received>>,
    left: &Mutex<usize>,
) -> std::io::Result<()> {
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
        let response = if *left > 0 {
            *left -= 1;
            "HTTP/1.1 503 Busy\r\ncontent-length: 0\r\n\r\n"
        } else {
            to.lock()
                .expect("the lock is not poisoned")
                .push(Received { headers, body });
            "HTTP/1.1 204 Taken\r\n\r\n"
        };
        (&*stream).write_all(response.as_bytes())?;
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
    let mut command = Command::new(binary());
    command.args([
        "sink",
        "webhook",
        &format!("http://127.0.0.1:{}/flows", service.port),
    ]);
    command.arg("--state").arg(state);
    command.env("QIANG_SERVER", node.http_address());
    command
        .env("QIANG_WEBHOOK_SECRET", SECRET)
        .stdin(Stdio::null());
    command
}

#[test]
fn a_webhook_gets_every_flow_in_order_and_resumes_after_a_restart() {
    let node = Node::start();
    node.promotion("A").quantity(100).create();
    for number in 0..10 {
        node.grab(&format!("o-{number}"), "alice")
            .of("A", 1)
            .granted();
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
            (reported == flows())
                .then_some(())
                .ok_or(format!("{reported:?}"))
        });
        // The sink also saves its cursor.
        let last = node
            .all_flows()
            .into_iter()
            .flatten()
            .last()
            .expect("a flow")
            .cursor;
        wait_until(WITHIN, "the cursor is saved", || {
            let state = std::fs::read_to_string(&state).unwrap_or_default();
            state.contains(&last.to_string()).then_some(()).ok_or(state)
        });
        drop(running);
    };
    delivers_all(Hook(
        hook(&node, &service, &state).spawn().expect("a webhook"),
    ));
    node.grab("later", "bob").of("A", 1).granted();
    delivers_all(Hook(
        hook(&node, &service, &state).spawn().expect("a webhook"),
    ));
    let first = service.received.lock().expect("the lock is not poisoned")[0].clone();
    assert_eq!(first.headers["ce-type"], "qiang.promotion_created");
    assert_eq!(first.headers["webhook-id"], first.headers["ce-id"]);
    assert!(first.headers["webhook-signature"].starts_with("v1,"));
}

#[test]
fn an_undeliverable_flow_goes_to_the_dead_letter_file_and_delivery_continues() {
    let node = Node::start();
    node.promotion("A").quantity(100).create();
    node.grab("o-1", "alice").of("A", 1).granted();
    let service = Service::start(1);
    let letters = node.scratch("letters.ndjson");
    let mut hook = hook(&node, &service, &node.scratch("webhook.json"));
    hook.args(["--give-up-after", "0", "--dead-letters"])
        .arg(&letters);
    let running = Hook(hook.spawn().expect("a webhook"));
    wait_until(WITHIN, "the second flow comes", || {
        let bodies = service.bodies();
        (bodies.len() == 1)
            .then_some(())
            .ok_or(format!("{bodies:?}"))
    });
    drop(running);
    let kept = std::fs::read_to_string(letters).expect("the first flow");
    assert!(kept.contains("promotion_created"), "{kept}");
}

#[test]
fn a_webhook_with_an_invalid_secret_does_not_start() {
    let node = Node::start();
    let service = Service::start(0);
    let mut hook = hook(&node, &service, &node.scratch("webhook.json"));
    run(hook.env("QIANG_WEBHOOK_SECRET", "short")).fails_naming(2, &["QIANG_WEBHOOK_SECRET"]);
}
