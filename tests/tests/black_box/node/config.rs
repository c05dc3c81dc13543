//! The cluster configuration: reads, compare-and-set updates, history and rollback. A change takes
//! effect within a second.
//!
//! Invariant: the configuration in effect is always complete, and its version only increases.

use qiang_tests::{Client, Node, audit, binary, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The documented time for a change to take effect on every node.
const IN_EFFECT_WITHIN: Duration = Duration::from_secs(1);

/// Long enough for a start on a busy machine.
const STARTS_WITHIN: Duration = Duration::from_secs(30);

fn read_config(node: &Client) -> Value {
    node.get("/v1/config").expect(200)
}

/// Updates some fields of the current configuration.
#[track_caller]
fn change(node: &Client, fields: &Value) -> Value {
    let mut next = read_config(node);
    for (field, value) in fields.as_object().expect("an object") {
        next[field] = value.clone();
    }
    node.put("/v1/config", &next).expect(200)
}

fn version(read_config: &Value) -> u64 {
    read_config["version"].as_u64().unwrap_or_else(|| panic!("no version in {read_config}"))
}

#[test]
fn the_configuration_is_updated_by_compare_and_set() {
    let node = Node::start();
    let first = read_config(&node);
    let mut next = first.clone();
    next["grab_concurrency"] = 123.into();
    let put = node.put("/v1/config", &next).expect(200);
    assert!(version(&put) > version(&first), "{put}");
    assert_eq!(put["grab_concurrency"], 123);
    assert_eq!(read_config(&node), put);

    // An update based on the first version is now stale.
    next["grab_concurrency"] = 456.into();
    node.put("/v1/config", &next).problem(409);
    assert_eq!(read_config(&node), put);
    next["version"] = put["version"].clone();
    let third = node.put("/v1/config", &next).expect(200);
    assert_eq!(third["grab_concurrency"], 456);
}

#[test]
fn an_omitted_field_keeps_its_value_and_its_default_clears_it() {
    let node = Node::start();
    let defaults = read_config(&node);
    let own = json!({
        "channels": ["kiosk"],
        "rate": {"window_ms": 1000, "attempts": 500},
        "outage_hold_ms_max": 0,
        "order_retention_ms": 31_536_000_000_u64,
    });
    let mut expected = change(&node, &own);

    expected["version"] = 2.into();
    expected["degraded"] = true.into();
    assert_eq!(
        node.put("/v1/config", &json!({"version": 1, "degraded": true})).expect(200),
        expected
    );
    node.put("/v1/config", &json!({"version": 1, "grab_concurrency": 5})).problem(409);

    let file = node.scratch("config.json");
    fs::write(&file, r#"{"degraded": false}"#).expect("written");
    node.cli(&["config", "set", "--file", file.to_str().expect("a UTF-8 path")]).ok();
    expected["version"] = 3.into();
    expected["degraded"] = false.into();
    assert_eq!(read_config(&node), expected);

    let cleared = ["channels=", "rate=null", "outage_hold_ms_max=2m", "order_retention_ms=30d"];
    node.cli(&[&["config", "set", "--yes"], cleared.as_slice()].concat()).ok();
    let mut expected = defaults;
    expected["version"] = 4.into();
    assert_eq!(read_config(&node), expected);
}

#[test]
fn a_shorter_retention_needs_confirmation() {
    let node = Node::start();
    node.cli(&["config", "set", "order_retention_ms=365d"]).ok();
    let before = read_config(&node);

    let file = node.scratch("config.json");
    fs::write(&file, r#"{"flow_retention_ms": "12m"}"#).expect("written");
    for (arguments, words) in [
        (&["set", "order_retention_ms=6m"][..], "6 minutes instead of 365 days"),
        (&["set", "--file", file.to_str().expect("a UTF-8 path")], "12 minutes instead of 90 days"),
        (&["rollback", "0"], "30 days instead of 365 days"),
    ] {
        node.cli(&[&["config"], arguments].concat()).fails_naming(2, &[words, "--yes"]);
    }
    assert_eq!(read_config(&node), before);

    node.cli_with_slow_yes(&["config", "set", "order_retention_ms=6m"]).ok();
    assert_eq!(read_config(&node)["order_retention_ms"], 360_000);
}

/// Fakes a newer version of the binary by renaming one configuration field in it.
fn later_version(folder: &Path) -> PathBuf {
    const KNOWN: &str = "degraded_percent";
    let mut program = fs::read(binary()).expect("the program");
    // Unoptimized code would search the large file for many seconds.
    let mut grep = Command::new("grep");
    grep.env("LC_ALL", "C").args(["-aboF", KNOWN]).arg(binary());
    for line in run(&mut grep).ok().lines() {
        let (offset, _) = line.split_once(':').expect("an offset and the name");
        let at: usize = offset.parse().expect("a number");
        program[at..at + KNOWN.len()].copy_from_slice(b"degraded_permill");
    }
    let (patched, path) = (folder.join("patched"), folder.join("qiang-later"));
    fs::write(&patched, program).expect("written");
    // Another process must write the executable. A child that another test is starting briefly
    // holds this process's open files, and a file that is open for writing cannot run (ETXTBSY).
    run(Command::new("install").arg(&patched).arg(&path)).ok();
    path
}

#[test]
fn known_fields_from_a_newer_version_take_effect_and_unknown_ones_are_kept() {
    const TEN_YEARS_MS: u64 = 315_360_000_000;
    let mut node = Node::start();
    let folder = tempfile::tempdir().expect("a temporary directory");
    node.stop_gracefully();
    node.use_binary(&later_version(folder.path()));
    node.restart();
    // Use the CLI, because the newer version's responses do not match this version's OpenAPI
    // document.
    let config = |node: &Node, arguments: &[&str]| -> Value {
        node.cli(&[&["--output", "json", "config"], arguments].concat()).json()
    };
    let retention = format!("order_retention_ms={TEN_YEARS_MS}");
    let put = config(&node, &["set", &retention, "degraded_permill=70"]);
    assert_eq!(put["degraded_permill"], 70, "{put}");

    node.stop_gracefully();
    node.use_binary(&binary());
    node.restart();
    let shown = wait_until(STARTS_WITHIN, "the configuration is known", || {
        let shown = config(&node, &["get"]);
        let is_known = shown["version"] == put["version"];
        is_known.then_some(shown.clone()).ok_or(shown.to_string())
    });
    assert_eq!(shown["order_retention_ms"], TEN_YEARS_MS, "{shown}");
    assert_eq!(shown["degraded_permill"], 70, "{shown}");
    let changed = config(&node, &["set", "grab_concurrency=7"]);
    assert_eq!(changed["degraded_permill"], 70, "{changed}");
    // A file that omits the unknown field also keeps it.
    let whole = folder.path().join("config.json");
    let rate = json!({"attempts": 5, "window_ms": "2s"});
    let document = json!({"version": changed["version"], "grab_concurrency": 8, "rate": rate});
    fs::write(&whole, document.to_string()).expect("written");
    let whole = whole.to_str().expect("a UTF-8 path");
    let replaced = config(&node, &["set", "--file", whole]);
    assert_eq!(replaced["degraded_permill"], 70, "{replaced}");
    assert_eq!(replaced["rate"]["window_ms"], 2000, "{replaced}");
    node.cli(&["config", "set", "degraded_permill=71"]).fails_naming(2, &["degraded_permill"]);
}

#[test]
fn exactly_one_of_several_concurrent_updates_wins() {
    let node = Node::start();
    let first = read_config(&node);
    let responses: Vec<u16> = std::thread::scope(|scope| {
        let operators: Vec<_> = (0..8)
            .map(|operator| {
                let (node, mut next) = (&node, first.clone());
                next["grab_concurrency"] = (100 + operator).into();
                scope.spawn(move || node.put("/v1/config", &next).status)
            })
            .collect();
        operators.into_iter().map(|operator| operator.join().expect("an operator")).collect()
    });
    assert_eq!(responses.iter().filter(|status| **status == 200).count(), 1, "{responses:?}");
    assert_eq!(responses.iter().filter(|status| **status == 409).count(), 7, "{responses:?}");
}

#[test]
fn invalid_configuration_is_rejected_and_changes_nothing() {
    let node = Node::start();
    let first = read_config(&node);
    let mut next = first.clone();
    next["rate"] = json!(5);
    node.put("/v1/config", &next).invalid_field("rate");
    assert_eq!(read_config(&node), first);
}

#[test]
fn history_lists_every_version_and_rollback_restores_one() {
    let mut node = Node::start();
    let one = change(&node, &json!({"grab_concurrency": 111}));
    let two = change(&node, &json!({"grab_concurrency": 222}));
    let history = node.get("/v1/config/history").expect(200);
    let versions =
        history["versions"].as_array().unwrap_or_else(|| panic!("no versions: {history}"));
    let reported = |wanted: &Value| {
        versions.iter().any(|old| {
            old["version"] == wanted["version"]
                && old["grab_concurrency"] == wanted["grab_concurrency"]
        })
    };
    assert!(reported(&one) && reported(&two), "{history}");

    let back = node.post("/v1/config/rollback", &json!({"version": version(&one)})).expect(200);
    assert_eq!(back["grab_concurrency"], 111);
    assert!(version(&back) > version(&two), "a rollback is a new version: {back}");
    assert_eq!(read_config(&node), back);
    node.post("/v1/config/rollback", &json!({"version": 4711})).problem(404);
    node.post("/v1/config/rollback", &json!({})).invalid_field("version");

    node.kill();
    node.restart();
    assert_eq!(read_config(&node), back, "a configuration survives a kill");
}

#[test]
fn a_restarted_node_is_ready_only_once_the_configuration_is_in_effect() {
    let rate = json!({"window_ms": 3_600_000, "attempts": 1});
    // Start several nodes at once, because startup races show on a busy machine.
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let mut node = Node::start();
                let put = change(&node, &json!({"grab_concurrency": 77, "rate": rate}));
                node.promotion("A").create();
                for number in 0..4 {
                    node.kill();
                    node.restart();
                    assert_eq!(read_config(&node), put, "immediately after readyz returned 200");
                    // The configuration allows one attempt per window. The defaults would allow any
                    // number.
                    node.grab(&format!("o-{number}"), "alice").of("A", 1).granted();
                    let second = node.grab(&format!("p-{number}"), "alice").of("A", 1);
                    second.refused(429, "rate_limited");
                }
            });
        }
    });
}

#[test]
fn a_default_rate_limit_takes_effect_within_a_second_for_promotions_without_one() {
    let node = Node::start();
    node.promotion("A").create();
    node.promotion("own").rate(3_600_000, 1_000_000).create();
    change(&node, &json!({"rate": {"window_ms": 3_600_000, "attempts": 2}}));
    let mut number = 0;
    wait_until(IN_EFFECT_WITHIN, "grabs of A are limited", || {
        number += 1;
        let response = node.grab(&format!("o-{number}"), "alice").of("A", 1).response();
        match response.status {
            429 => Ok(response.refused(429, "rate_limited")),
            200 => Err(response.text),
            _ => panic!("{response}"),
        }
    });
    for number in 0..5 {
        node.grab(&format!("own-{number}"), "alice").of("own", 1).granted();
    }
    change(&node, &json!({"rate": null}));
    wait_until(IN_EFFECT_WITHIN, "grabs of A are free again", || {
        let response = node.grab("free", "alice").of("A", 1).response();
        (response.status == 200).then_some(()).ok_or(response.text)
    });
}

#[test]
fn degraded_mode_lowers_rate_limits_within_a_second() {
    let node = Node::start();
    change(&node, &json!({"degraded_percent": 1}));
    node.promotion("A").quantity(2000).rate(3_600_000, 1000).create();
    let mut number = 0;
    let mut grab = || {
        number += 1;
        let grab = node.grab(&format!("o-{number}"), "alice");
        grab.of("A", 1).response()
    };
    for _ in 0..11 {
        grab().expect(200);
    }
    change(&node, &json!({"degraded": true}));
    wait_until(IN_EFFECT_WITHIN, "ten of a thousand are used up", || {
        let response = grab();
        match response.status {
            429 => Ok(response.refused(429, "rate_limited")),
            _ => Err(response.text),
        }
    });
    assert!(
        node.get("/metrics").text.contains("degraded"),
        "the metrics do not mention degraded mode"
    );
    change(&node, &json!({"degraded": false, "rate": null}));
    node.promotion_by_id("A")
        .patch(&json!({"rate": {"window_ms": 3_600_000, "attempts": 1_000_000}}))
        .expect(200);
    wait_until(IN_EFFECT_WITHIN, "attempts are as before", || {
        let response = node.grab("o-0", "alice").of("A", 1).response();
        (response.status == 200).then_some(()).ok_or(response.text)
    });
}

#[test]
fn grabs_over_the_concurrency_limit_are_rejected_without_effect() {
    let node = Node::start();
    node.promotion("A").quantity(1_000_000).create();
    change(&node, &json!({"grab_concurrency": 1}));
    let refused = AtomicBool::new(false);
    // Sooner or later, concurrent grabs overlap in the node. Each rejection is checked, and the
    // rejected order is retried.
    std::thread::scope(|scope| {
        for buyer in 0..8 {
            let (node, refused) = (&node, &refused);
            scope.spawn(move || {
                let client = Client::new(node.address());
                for number in 0..2000 {
                    if refused.load(Ordering::Relaxed) {
                        return;
                    }
                    let grab = client.grab(&format!("o-{buyer}-{number}"), "alice").of("A", 1);
                    let response = grab.response();
                    if response.status != 429 {
                        response.expect(200);
                        continue;
                    }
                    response.refused(429, "overloaded");
                    let wait = response
                        .header("retry-after")
                        .and_then(|seconds| seconds.parse::<u64>().ok());
                    assert!(
                        wait.is_some_and(|wait| wait >= 1),
                        "Retry-After: {:?}",
                        response.headers
                    );
                    refused.store(true, Ordering::Relaxed);
                    let granted = wait_until(
                        Duration::from_secs(10),
                        "the rejected grab is admitted",
                        || {
                            let again = grab.response();
                            match again.status {
                                200 => Ok(again.json()),
                                _ => Err(again.text),
                            }
                        },
                    );
                    assert_eq!(
                        granted["replayed"], false,
                        "the rejected attempt must have had no effect"
                    );
                }
            });
        }
    });
    assert!(
        refused.load(Ordering::Relaxed),
        "8 buyers with 2,000 grabs each were never too many for a bound of one"
    );
    audit(&node);
}

#[test]
fn the_command_line_changes_the_configuration() {
    let node = Node::start();
    node.cli(&["config", "set", "grab_concurrency=321", "degraded=true"]).ok();
    let now = read_config(&node);
    assert_eq!((&now["grab_concurrency"], &now["degraded"]), (&json!(321), &json!(true)));
    node.cli(&["config", "set", "grab_concurrency=0"]).fails_naming(2, &["grab_concurrency"]);
    node.cli(&["config", "set", "rate=5"])
        .fails_naming(2, &["rate", "an object with window_ms and attempts"]);
    node.cli(&["config", "set", "grab_concurrency=1", "--version", "0"]).exits(1);
    let before = version(&read_config(&node)).to_string();
    node.cli(&["config", "set", "grab_concurrency=999"]).ok();
    assert!(node.cli(&["config", "history"]).ok().contains("321"));
    node.cli(&["config", "rollback", &before, "--yes"]).ok();
    assert_eq!(read_config(&node)["grab_concurrency"], 321);
}
