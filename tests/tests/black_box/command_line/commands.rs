//! The command line: help, output formats and exit codes.
//!
//! Invariant: data goes to stdout and diagnostics to stderr. The exit code alone tells a script
//! what happened.

use qiang_tests::{
    Flow, Node, Run, binary, id_on_another_shard, run, run_with_closed_stdout, shard_of,
};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

/// Every command.
const COMMANDS: [&str; 46] = [
    "serve",
    "demo",
    "grab",
    "health",
    "completions",
    "man-pages",
    "promo",
    "promo create",
    "promo get",
    "promo list",
    "promo update",
    "promo stop",
    "promo resume",
    "promo delete",
    "promo import",
    "promo call-off",
    "order",
    "order get",
    "order confirm",
    "order update",
    "order cancel",
    "order refund",
    "status",
    "backup",
    "config",
    "config get",
    "config set",
    "config history",
    "config rollback",
    "config check",
    "flows",
    "flows tail",
    "flows export",
    "flows verify",
    "flows rebuild",
    "raft",
    "raft add-node",
    "raft remove-node",
    "raft drain",
    "raft transfer-leader",
    "raft move-leaders",
    "raft rebalance",
    "raft recover",
    "raft take-over",
    "",
    "help",
];

/// Runs `qiang` without `QIANG_SERVER` from the test's environment.
#[track_caller]
fn qiang(arguments: &[&str]) -> Run {
    run(Command::new(binary()).args(arguments).env("NO_COLOR", "1").env_remove("QIANG_SERVER"))
}

#[test]
fn every_command_has_help_with_an_example() {
    for command in COMMANDS.iter().filter(|command| **command != "help") {
        let mut words: Vec<&str> = command.split_whitespace().collect();
        words.push("--help");
        let help = qiang(&words);
        let text = help.ok();
        let example = format!("qiang {command}");
        let usages = text.lines().filter(|line| line.contains("Usage:")).count();
        assert!(usages > 0, "no usage: {help}");
        let examples = text
            .lines()
            .filter(|line| !line.contains("Usage:") && line.contains(example.trim_end()))
            .count();
        assert!(examples > 0, "no example of `{example}`: {help}");
        assert!(help.stderr.is_empty(), "help must go to stdout: {help}");
        assert!(!text.contains('\u{1b}'), "NO_COLOR is set: {help}");
    }
}

#[test]
fn the_help_starts_with_the_commands_that_a_newcomer_needs() {
    for arguments in [&["--help"][..], &["-h"], &["help"]] {
        let help = qiang(arguments);
        let (_, commands) = help.ok().split_once("Start here:\n").expect("the first group");
        let first_group = commands.lines().take_while(|line| !line.is_empty());
        let names: Vec<&str> = first_group
            .filter(|line| !line.starts_with("   "))
            .filter_map(|line| line.split_whitespace().next())
            .collect();
        assert_eq!(names, ["demo", "promo", "grab", "order", "status"], "{help}");
        assert!(commands.contains("--server"), "{help}");
    }
}

#[test]
fn a_grab_sends_the_skus_of_each_item() {
    let node = Node::start();
    let shirts = node.promotion("A").quantity(9).with("sku_ids", vec!["red", "blue"]).create();
    node.promotion("B").with("sku_ids", vec!["cap:M"]).create();
    let grab = |skus: &str| {
        let line = format!("grab --order o-1 --pin ann --ip ::1 --replace {skus} A:2 B:1");
        node.cli(&line.split(' ').collect::<Vec<_>>())
    };

    grab("--sku A:green --sku A:red")
        .fails_naming(1, &["sku_mismatch", "its sku_ids do not", "green"]);
    grab("--sku A:red --sku B:red").fails_naming(1, &["sku_mismatch", "promotion B"]);
    grab("--sku red").fails_naming(2, &["PROMOTION:SKU"]);
    grab("--sku C:red").fails_naming(2, &["--sku C:red", "no item"]);
    grab("--sku A:").fails_naming(2, &["--sku A:", "the SKU"]);
    assert_eq!(shirts.remaining(), 9);

    grab("--sku A:red --sku A:blue --sku B:cap:M").ok();
    assert_eq!(shirts.remaining(), 7);
}

#[test]
fn help_written_to_a_closed_pipe_is_not_an_error() {
    for arguments in [&["--help"][..], &["promo", "--help"], &["--version"]] {
        run_with_closed_stdout(Command::new(binary()).args(arguments)).ok();
    }
}

#[test]
fn a_usage_error_exits_with_2_and_names_the_problem() {
    for (arguments, named) in [
        (&["grabb"][..], "grabb"),
        (&["grab", "A:1"], "--order"),
        (&["grab", "--order", "o-1", "--pin", "alice", "--ip", "203.0.113.9"], "ITEM"),
        (&["grab", "--order", "o-1", "--pin", "alice", "--ip", "203.0.113.9", "A:x"], "A:x"),
        (&["grab", "--order", "o-1 ", "--pin", "alice", "--ip", "203.0.113.9", "A:1"], "o-1 "),
        (&["order", "get"], "ORDER"),
        (&["promo", "get", "A", "--colour", "red"], "--colour"),
        (&["promo", "list", "-o", "yaml"], "yaml"),
        (&["completions", "tcl"], "tcl"),
        (&["serve", "--listen", "nowhere"], "nowhere"),
        (&["serve", "--config", "/nonexistent/node.toml"], "/nonexistent/node.toml"),
        (&["flows", "verify", "--colour"], "--colour"),
        (&["raft", "add-node", "5", "--dc", "a"], "--address"),
        (&["raft", "transfer-leader", "16", "1"], "unexpected argument '1'"),
        (&["promo", "update", "A", "--promotion-cents", "1"], "unexpected argument"),
        (&["promo", "update", "A", "--promotion-price", "1"], "unexpected argument"),
        (&["raft", "status"], "unrecognized subcommand 'status'"),
        (&["raft", "snapshot", "save", "backup"], "unrecognized subcommand 'save'"),
        (&["raft", "remove-node", "meta"], "meta"),
        (&["raft", "move-leaders"], "--dc"),
        // The tutorial's words lead to their commands.
        (&["reserve", "A:1"], "`qiang grab --replace`"),
        (&["order", "settle", "o-1"], "`qiang order confirm`"),
        (&["order", "rollback", "o-1"], "`qiang order cancel`"),
        (&["flows", "replay"], "`qiang flows rebuild`"),
        (&["add-node", "5"], "`qiang raft add-node`"),
        (&["drain", "2"], "`qiang raft drain`"),
        (&["demo", "--nodes", "0"], "--nodes 0"),
        (&["demo", "--three-zones", "--nodes", "4"], "3 or 5"),
    ] {
        let run = qiang(arguments);
        run.exits(2);
        let reported = run.stderr.to_lowercase().contains(&named.to_lowercase());
        assert!(reported, "stderr does not name {named:?}: {run}");
        assert!(run.stdout.is_empty(), "diagnostics must go to stderr: {run}");
    }
}

#[test]
fn requests_to_a_node_have_a_user_agent() {
    use std::io::{BufRead, BufReader, Write};

    let gateway = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = gateway.local_addr().expect("an address").to_string();
    let command = std::thread::spawn(move || qiang(&["promo", "get", "A", "--server", &address]));
    let (mut stream, _) = gateway.accept().expect("a connection");
    let lines = BufReader::new(&stream).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let refusal = b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n";
    stream.write_all(refusal).expect("the command reads");
    drop((gateway, stream));
    command.join().expect("the command ends");
    let agent = concat!("user-agent: qiang/", env!("CARGO_PKG_VERSION"));
    assert!(head.iter().any(|line| line == agent), "{head:?}");
}

#[test]
fn the_version_is_printed() {
    let run = qiang(&["--version"]);
    let text = run.ok();
    assert!(text.starts_with("qiang ") && text.trim().len() > "qiang ".len(), "{run}");
}

#[test]
fn the_commit_is_printed_without_changing_the_version_line() {
    let run = qiang(&["--version"]);
    assert_eq!(run.ok(), concat!("qiang ", env!("CARGO_PKG_VERSION"), "\n"));
    let commit = run.stderr.strip_prefix("commit ").expect("a commit line");
    let hash = commit.trim_end().trim_end_matches("-dirty");
    let is_hash = hash.len() == 40 && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    // Only `./dev` passes the commit to the build.
    let may_be_unknown = std::env::var_os("BUILD_COMMIT").is_none();
    assert!(is_hash || (may_be_unknown && hash == "unknown"), "{run}");
}

#[test]
fn an_unreachable_node_exits_with_3_and_names_the_address() {
    // The node is never started, so its port is unused.
    let node = Node::builder().prepare();
    let address = node.http_address();
    for arguments in [
        &["grab", "--order", "o-1", "--pin", "alice", "--ip", "203.0.113.9", "A:1"][..],
        &["promo", "get", "A"],
        &["order", "get", "o-1"],
        &["config", "get"],
        &["status"],
        &["raft", "drain", "1"],
    ] {
        let run = node.cli(arguments);
        run.fails_naming(3, &[&address]);
        assert!(run.stdout.is_empty(), "{run}");
    }
    let flagged = qiang(&["promo", "list", "--server", &address]);
    flagged.fails_naming(3, &[&address]);
}

#[test]
fn a_sale_can_be_run_from_the_command_line() {
    let node = Node::start();
    node.cli(&["promo", "create", "A", "--quantity", "3", "--per-pin", "2"]).ok();
    let again = node.cli(&["promo", "create", "A", "--quantity", "4", "--per-pin", "2"]);
    again.fails_naming(1, &["promotion_exists"]);

    let grab = |order: &str, pin: &str, items: &[&str]| {
        let mut arguments = vec!["grab", "--order", order, "--pin", pin, "--ip", "203.0.113.9"];
        arguments.extend(items);
        node.cli(&arguments)
    };
    let granted = grab("o-1", "alice", &["A:2"]);
    assert!(granted.ok().contains("granted"), "{granted}");
    let refused = grab("o-2", "alice", &["A:1"]);
    refused.fails_naming(1, &["pin_limit"]);
    grab("o-3", "bob", &["A:1"]).ok();
    grab("o-4", "carol", &["A:1"]).fails_naming(1, &["sold_out"]);
    grab("o-5", "carol", &["nowhere:1"]).fails_naming(1, &["promotion_not_found"]);

    assert!(node.cli(&["order", "get", "o-1"]).ok().contains("held"));
    node.cli(&["order", "confirm", "o-1"]).ok();
    node.cli(&["order", "cancel", "o-3", "--yes"]).ok();
    node.cli(&["order", "cancel", "o-1", "--yes"]).fails_naming(1, &["order_confirmed"]);
    node.cli(&["order", "get", "o-9"]).fails_naming(1, &["order_not_found"]);
    assert_eq!(node.order("o-1").state(), "confirmed");
    assert_eq!(node.order("o-3").state(), "returned");
    let update = |how: &[&str]| node.cli(&[&["order", "update", "o-1"], how].concat());
    update(&["--refund"]).fails_naming(2, &["--keep"]);
    update(&["--keep", "A:3"]).fails_naming(2, &["--keep: "]);
    let changed = update(&["--keep", "A:1", "--refund", "--no-restock", "--pin", "erin"]);
    assert!(changed.ok().contains("erin"), "{changed}");
    assert_eq!(node.promotion_by_id("A").remaining(), 1);

    node.cli(&["promo", "update", "A", "--add-quantity", "5"]).ok();
    assert_eq!(node.promotion_by_id("A").remaining(), 6);
    let limit = ["promo", "update", "A", "--unpaid-per-pin", "2"];
    assert!(node.cli(&limit).ok().contains("unpaid_per_pin"));
    node.cli(&["promo", "stop", "A", "--yes"]).ok();
    assert_eq!(node.promotion_by_id("A").state(), "stopped");
    node.cli(&["promo", "resume", "A"]).ok();
    assert_eq!(node.promotion_by_id("A").state(), "active");
    node.cli(&["promo", "call-off", "A"]).fails_naming(2, &["--yes"]);
    node.cli(&["promo", "call-off", "A", "--refund", "--yes"]).ok();
    assert_eq!(node.promotion_by_id("A").number("confirmed"), 0);
    node.cli(&["promo", "delete", "A", "--yes"]).ok();
    grab("o-6", "dave", &["A:1"]).fails_naming(1, &["deleted"]);
}

#[test]
fn a_promotion_is_created_from_a_file_which_excludes_other_options() {
    let node = Node::start();
    let file = node.scratch("promotion.json");
    fs::write(&file, r#"{"promotion_id":"A","quantity":3}"#).expect("a scratch file");
    let create = ["promo", "create", "--file", file.to_str().expect("a path")];
    let created = node.cli(&[&create[..], &["-o", "json"]].concat());
    created.ok();
    assert_eq!(created.json()["remaining"], 3, "{created}");
    for other in [&["B"][..], &["--quantity", "4"], &["--title", "B"]] {
        let refused = node.cli(&[&create[..], other].concat());
        refused.fails_naming(2, &["--file", "cannot be used with"]);
    }
}

#[test]
fn an_irreversible_command_needs_yes_without_a_terminal() {
    let node = Node::start();
    node.promotion("A").create();
    let unconfirmed = node.cli(&["promo", "delete", "A"]);
    unconfirmed.fails_naming(2, &["--yes"]);
    assert_eq!(node.promotion_by_id("A").state(), "active");
    node.cli(&["promo", "delete", "A", "--yes"]).ok();
    assert_eq!(node.promotion_by_id("A").state(), "deleted");
}

#[test]
fn json_output_equals_the_http_response() {
    let node = Node::start();
    node.promotion("A").quantity(5).create();
    node.promotion("B").quantity(5).create();
    let grabbed = node.cli(&[
        "grab",
        "-o",
        "json",
        "--order",
        "o-1",
        "--pin",
        "alice",
        "--ip",
        "203.0.113.9",
        "A:1",
        "B:2",
    ]);
    grabbed.ok();
    assert_eq!(grabbed.json()["outcome"], "granted");
    let order = node.cli(&["order", "get", "o-1", "-o", "json"]);
    order.ok();
    assert_eq!(order.json(), node.order("o-1").view());
    let promotion = node.cli(&["promo", "get", "A", "-o", "json"]);
    promotion.ok();
    assert_eq!(promotion.json(), node.promotion_by_id("A").view());
    let list = node.cli(&["promo", "list", "-o", "json"]);
    list.ok();
    assert!(list.stdout.contains("\"A\"") && list.stdout.contains("\"B\""), "{list}");
    list.json();
    let config = node.cli(&["config", "get", "-o", "json"]);
    config.ok();
    assert_eq!(config.json(), node.get("/v1/config").expect(200));
    node.cli(&["config", "history", "-o", "json"]).json();
    let refused = node.cli(&[
        "grab",
        "-o",
        "json",
        "--order",
        "o-2",
        "--pin",
        "alice",
        "--ip",
        "203.0.113.9",
        "A:9",
    ]);
    refused.exits(1);
}

#[test]
fn tables_have_a_header_and_no_colour_without_a_terminal() {
    let node = Node::start();
    node.promotion("A").create();
    let list = node.cli(&["promo", "list"]);
    let text = list.ok();
    assert!(text.lines().count() >= 2 && text.contains('A'), "{list}");
    assert!(!text.contains('\u{1b}'), "{list}");
}

#[test]
fn the_list_of_promotions_shows_the_added_units_as_its_last_counter() {
    let node = Node::start();
    let sale = node.promotion("A").quantity(10).create();
    sale.patch(&serde_json::json!({"add_quantity": 20})).expect(200);
    let list = node.cli(&["promo", "list"]);
    let counters = |line: &str| {
        let cells = line.split_whitespace().skip(2).take(6);
        cells.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(
        list.ok().lines().map(counters).collect::<Vec<_>>(),
        ["ORIGINAL REMAINING GRANTED CONFIRMED RETURNED ADDED", "10 30 0 0 0 20"]
    );
}

#[test]
fn flows_are_printed_as_ndjson() {
    let node = Node::start();
    node.promotion("A").create();
    node.grab("o-1", "alice").of("A", 1).granted();
    let shard = shard_of("A").to_string();
    let tail = node.cli(&["flows", "tail", "--shard", &shard, "-o", "json"]);
    let flows = Flow::parse_all(tail.ok());
    assert!(flows.iter().any(|flow| flow.order_id() == Some("o-1")), "{tail}");
}

#[test]
fn flows_are_exported_offline_and_verified() {
    let mut node = Node::start();
    node.promotion("A").create();
    for number in 0..20 {
        node.grab(&format!("o-{number}"), "alice").of("A", 1).granted();
    }
    node.cli(&["flows", "verify"]).ok();
    let online = node.flows(shard_of("A")).len();
    assert!(node.stop_gracefully().success());
    let data_dir = node.data_dir().to_str().expect("a UTF-8 path").to_owned();
    let exported = node.cli(&["flows", "export", "--data-dir", &data_dir]);
    let lines: Vec<Value> = exported
        .ok()
        .lines()
        .map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}")))
        .collect();
    let orders = lines.iter().filter(|line| line["type"] == "granted").count();
    assert_eq!(orders, 20, "{exported}");
    assert!(lines.len() >= online);
    node.cli(&["flows", "verify", "--data-dir", &data_dir]).ok();
    node.cli(&["flows", "verify", "--data-dir", "/nonexistent/data"])
        .fails_naming(5, &["/nonexistent/data"]);
}

#[test]
fn completions_are_given_for_the_common_shells() {
    for shell in ["bash", "zsh", "fish"] {
        let run = qiang(&["completions", shell]);
        assert!(run.ok().contains("qiang") && run.stdout.contains("promo"), "{shell}");
        assert!(run.stderr.is_empty(), "{run}");
    }
    let bash = qiang(&["completions", "bash"]);
    let script = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(script.path(), bash.ok()).expect("written");
    run(Command::new("bash").arg("-n").arg(script.path())).ok();
}

#[test]
fn every_command_has_a_manual_page() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let folder = home.path().join("share/man1");
    qiang(&["man-pages", folder.to_str().expect("a UTF-8 path")]).ok();
    for command in COMMANDS.iter().filter(|command| **command != "help") {
        let name = format!("qiang {command}").trim_end().replace(' ', "-");
        let page = fs::read_to_string(folder.join(format!("{name}.1"))).expect("its page");
        assert!(page.contains(".SH SYNOPSIS") && page.contains("Example:"), "{name}: {page}");
    }
}

#[test]
fn a_configuration_file_is_checked_and_its_unknown_keys_are_named() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let file = home.path().join("node.toml");
    let path = file.to_str().expect("a UTF-8 path");

    let printed = qiang(&["serve", "--trust-local-processes", "--print-config"]);
    fs::write(&file, printed.ok()).expect("written");
    qiang(&["config", "check", path]).ok();

    fs::write(&file, "[http]\nlissten = \"127.0.0.1:7400\"\n").expect("written");
    for arguments in [&["config", "check", path][..], &["serve", "--config", path]] {
        qiang(arguments).fails_naming(2, &[path, "lissten"]);
    }
    fs::write(&file, "[http]\nlisten = 5\n").expect("written");
    qiang(&["config", "check", path]).fails_naming(2, &[path, "listen"]);
    fs::write(&file, "[http\n").expect("written");
    qiang(&["config", "check", path]).fails_naming(2, &[path]);
    fs::write(&file, "[node]\nid = 0\n").expect("written");
    qiang(&["config", "check", path]).fails_naming(2, &["node.id"]);
}

#[test]
fn flags_override_the_environment_which_overrides_the_file() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let file = home.path().join("node.toml");
    fs::write(&file, "[http]\nlisten = \"127.0.0.1:1111\"\n[node]\ndc = \"file\"\n")
        .expect("written");
    let path = file.to_str().expect("a UTF-8 path");
    let shown = |environment: &[(&str, &str)], flags: &[&str]| {
        let mut command = Command::new(binary());
        command.args(["serve", "--print-config", "--config", path]).args(flags);
        command.env_remove("QIANG_SERVER").envs(environment.iter().copied());
        run(&mut command)
    };
    let only_file = shown(&[], &[]);
    assert!(
        only_file.ok().contains("127.0.0.1:1111") && only_file.stdout.contains("\"file\""),
        "{only_file}"
    );
    let variable = ("QIANG_HTTP__LISTEN", "127.0.0.1:2222");
    assert!(shown(&[variable], &[]).ok().contains("127.0.0.1:2222"));
    let both = shown(&[variable], &["--listen", "127.0.0.1:3333"]);
    assert!(both.ok().contains("127.0.0.1:3333") && !both.stdout.contains("2222"), "{both}");
    let unknown = shown(&[("QIANG_HTTP__LISSTEN", "127.0.0.1:2222")], &[]);
    unknown.fails_naming(2, &["QIANG_HTTP__LISSTEN"]);
}

#[test]
fn a_node_starts_from_a_configuration_file() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let file = home.path().join("node.toml");
    fs::write(&file, "[node]\nname = \"shop-1\"\n[log]\nformat = \"json\"\n").expect("written");
    let node = Node::builder().flags(&["--config", file.to_str().expect("a UTF-8 path")]).start();
    node.promotion("A").create();
    let log = node.log();
    let json = log.lines().filter(|line| serde_json::from_str::<Value>(line).is_ok()).count();
    assert!(json > 0, "the file asks for a log in JSON: {log}");
}

#[test]
fn a_public_address_without_tokens_is_refused() {
    let node = Node::builder().flags(&["--listen", "0.0.0.0:0"]).prepare();
    let run = run(Command::new(binary())
        .args(["serve", "--bootstrap", "--trust-local-processes"])
        .args(["--listen", "0.0.0.0:0", "--data-dir"])
        .arg(node.data_dir()));
    run.fails_naming(2, &["0.0.0.0"]);
    assert!(!node.data_dir().exists(), "nothing was created");
}

#[test]
fn a_port_that_is_taken_is_named() {
    let node = Node::start();
    let other = Node::builder().prepare();
    let run = run(Command::new(binary())
        .args([
            "serve",
            "--bootstrap",
            "--trust-local-processes",
            "--listen",
            &node.http_address(),
            "--peer-listen",
            "127.0.0.1:0",
            "--data-dir",
        ])
        .arg(other.data_dir()));
    run.fails_naming(5, &[&node.http_address()]);
}

#[test]
fn a_running_node_is_verified_with_a_json_report() {
    let node = Node::start();
    node.promotion("A").create();
    node.grab("o-1", "alice").of("A", 1).granted();
    let verified = node.cli(&["flows", "verify", "-o", "json"]);
    verified.ok();
    assert_ne!(verified.json(), json!(null));
}

#[test]
fn a_stopped_node_has_as_many_flows_to_verify_as_a_running_one() {
    let mut node = Node::start();
    let other = id_on_another_shard("B", &["A"]);
    node.promotion("A").create();
    node.promotion(&other).create();
    node.grab("o-1", "alice").of("A", 1).of(&other, 1).granted();

    let online = node.cli(&["flows", "verify", "-o", "json"]).json();
    assert!(node.stop_gracefully().success());
    let data_dir = node.data_dir().to_str().expect("a UTF-8 path");
    let offline = node.cli(&["flows", "verify", "--data-dir", data_dir, "-o", "json"]).json();

    assert_eq!(online["flows"], 6, "{online}");
    assert_eq!(offline["flows"], 6, "{offline}");
}

#[test]
fn a_single_node_is_a_cluster_that_refuses_to_remove_its_only_node() {
    let node = Node::start();
    let status = node.cli(&["status"]);
    assert_eq!(status.ok().lines().count(), 2, "{status}");
    let reported = node.cli(&["status", "--stale", "-o", "json"]);
    reported.ok();
    let reported = reported.json();
    assert_eq!(
        (&reported["nodes"][0]["state"], &reported["nodes"][0]["leads"]),
        (&json!("ready"), &json!(16)),
        "{reported}"
    );
    node.cli(&["raft", "rebalance"]).ok();
    node.cli(&["raft", "drain", "7"]).fails_naming(1, &["node_not_found"]);
    node.cli(&["raft", "recover", "--dc", "a", "--yes"]).fails_naming(1, &["recovery_refused"]);
    node.delete("/v1/cluster/nodes/1").refused(409, "cluster_refused");
    node.delete("/v1/cluster/nodes/1?force=maybe").invalid_field("force");
    node.get("/v1/cluster?local=perhaps").invalid_field("local");
    node.post("/v1/cluster/nodes", &json!({"node_id": 2, "address": "nowhere", "dc": "a"}))
        .invalid_field("address");
    node.post("/v1/cluster/shards/16/leader", &json!({"node_id": 1}))
        .refused(404, "shard_not_found");
}

#[test]
fn prices_are_shown_and_an_id_with_a_comma_can_be_cancelled_in_advance() {
    let node = Node::start();
    node.promotion("red, XL").price(5900, 3990).create();
    let buyer = ["--pin", "alice", "--ip", "203.0.113.9", "red, XL:1"];
    let grab = |order| node.cli(&[&["grab", "--order", order], &buyer[..]].concat());
    for reported in [grab("o-1"), node.cli(&["order", "get", "o-1"])] {
        assert!(reported.stdout.contains("39.90 CNY"), "{reported}");
    }
    let cancelled = node.cli(&["order", "cancel", "o-2", "--of", "red, XL"]);
    assert_eq!(cancelled.code, Some(0), "{cancelled}");
    grab("o-2").fails_naming(1, &["order_returned"]);
}
