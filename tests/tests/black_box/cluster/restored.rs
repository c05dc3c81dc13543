//! Two generations of one cluster that meet: a restore beside its source, and a forced recovery
//! beside the nodes that it has abandoned.
//!
//! Invariant: once the two are in contact, exactly one sells, and the other says why it does not.

use super::FAILS_OVER_WITHIN;
use qiang_tests::{Cluster, Node, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Creates a promotion, and saves a backup.
fn back_up(source: &Node) -> PathBuf {
    source.promotion("A").quantity(10).create();
    let file = source.scratch("backup");
    let path = file.to_str().expect("a UTF-8 path");
    source.cli(&["backup", path]).ok();
    file
}

fn restore(backup: &Path, node: &Node, flags: &[&str]) {
    let [backup, dir] = [backup, node.data_dir()].map(|path| path.to_str().expect("UTF-8"));
    let arguments = ["restore", backup, "--data-dir", dir];
    node.cli(&[&arguments, flags].concat()).ok();
}

/// A restored node that has not started yet, and has no peers. Its first sale waits for seconds.
fn restored(backup: &Path, flags: &[&str]) -> Node {
    let node = Node::builder().patient().prepare();
    restore(backup, &node, flags);
    node
}

fn list_as_peer(node: &mut Node, peer: &Node) {
    node.set_flags(&["--peers", &peer.peer_address()]);
}

fn take_over(node: &Node) {
    node.cli(&["raft", "take-over", "--yes"]).ok();
}

/// Sells as an operator can, even before a take-over.
#[track_caller]
fn sell(node: &Node, order: &str) {
    node.recovering().grab(order, order).of("A", 1).granted();
}

/// Sends grabs to a starting node until it knows of the verdict against it. None may be granted.
/// Returns the reason that `/readyz` gives.
#[track_caller]
fn loses_without_selling(node: &Node) -> String {
    let grab = node.grab("oversold", "mallory").of("A", 1).body();
    wait_until(FAILS_OVER_WITHIN, "the node has lost", || {
        let refused = node.recovering().try_post("/v1/grabs", &grab);
        let refused = refused.map_err(|error| error.to_string())?;
        assert_ne!(refused.status, 200, "{refused}");
        let reason = node.get("/readyz").text;
        let has_lost = reason.contains("out of the cluster") && reason.contains("has lost");
        if has_lost { Ok(reason) } else { Err(reason) }
    })
}

fn local_view(node: &Node) -> Value {
    node.get("/v1/cluster?local=true").expect(200)
}

#[test]
fn a_source_that_returns_after_a_restore_sells_nothing_until_an_operator_reverses_that() {
    let mut source = Node::start();
    let backup = back_up(&source);
    sell(&source, "old");
    source.kill();
    let mut new = restored(&backup, &["--replace"]);
    new.restart();
    take_over(&new);
    sell(&new, "new");
    list_as_peer(&mut source, &new);
    source.launch(false);
    let reason = loses_without_selling(&source);
    let address = new.peer_address();
    let advice = [&address, "flows export --data-dir", "qiang raft take-over"];
    assert!(advice.iter().all(|it| reason.contains(it)), "{reason}");
    let advice = [&address, "flows export --data-dir", "take-over --server "];
    source.cli(&["status"]).fails_naming(6, &advice);
    assert!(source.log().contains(&address));
    let checked = source.cli(&["check"]).stdout;
    let finding = format!("the generation at {address} sells instead");
    assert!(checked.contains(&finding), "{checked}");
    assert!(!checked.contains("Start it"), "{checked}");
    let alone = source.post_text("/v1/cluster/primary/continue-alone", "");
    let alone = alone.refused(409, "cluster_refused").to_string();
    assert!(alone.contains("split brain"), "{alone}");
    let alone = source.cli(&["raft", "primary", "--continue-alone"]);
    assert!(alone.stderr.contains("take-over"), "{}", alone.stderr);
    let alert = format!("qiang_second_life_peer{{peer_address=\"{address}\"}} 1");
    assert!(source.get("/metrics").text.contains(&alert));
    for path in ["/v1/orders/old", "/v1/changes", "/v1/promotions"] {
        assert_eq!(source.get(path).status, 503, "{path}");
    }
    assert_eq!(source.post_text("/v1/cluster/snapshot", "").status, 503);
    sell(&new, "newer");
    let status = new.cli(&["status"]);
    status.fails_naming(6, &["split brain", &source.peer_address()]);

    // The winner may only be rebooting.
    new.kill();
    source.kill();
    let dir = source.data_dir().to_str().expect("UTF-8");
    let exported = source.scratch("flows");
    let out = exported.to_str().expect("UTF-8");
    let export = ["flows", "export", "--data-dir", dir, "--out", out];
    source.cli(&export).ok();
    let flows = fs::read_to_string(&exported).expect("the flows");
    assert!(flows.contains("\"old\""), "{flows}");
    source.launch(false);
    loses_without_selling(&source);

    new.restart();
    let unconfirmed = source.cli(&["raft", "take-over"]);
    unconfirmed.fails_naming(2, &[&address, "is discarded"]);
    sell(&new, "newest");
    source.cli_with_slow_yes(&["raft", "take-over"]).ok();
    loses_without_selling(&new);
    sell(&source, "old-again");
    assert_eq!(source.order("old").state(), "held");
    let trail = source.get("/v1/audit?action=cluster.taken_over");
    let trail = trail.expect(200);
    let entries = trail["entries"].as_array().expect("entries");
    assert_eq!(entries.len(), 1, "{trail}");
    assert!(entries[0]["generation"].is_string(), "{trail}");
    assert!(entries[0]["stopped_generations"][0].is_string(), "{trail}");
}

#[test]
fn a_loser_recovers_the_paid_orders_of_the_other_side_in_the_sequence_of_the_manual() {
    let mut loser = Node::start();
    loser.promotion("watch").quantity(3).create();
    loser.grab("bob", "bob").of("watch", 1).replace(1).granted();
    let backup = back_up(&loser);
    loser.kill();

    let mut winner = restored(&backup, &["--replace"]);
    winner.restart();
    take_over(&winner);
    winner.grab("cai", "cai").of("watch", 2).granted();
    for id in ["bob", "cai"] {
        winner.order(id).confirm().expect(200);
    }
    list_as_peer(&mut loser, &winner);
    loser.launch(false);
    loses_without_selling(&loser);

    let file = loser.scratch("paid.csv");
    let rows = "order_id,pin,ip,channel,promotion_id,quantity,total_cents,currency\n\
                bob,bob,::1,web,watch,1,,\ncai,cai,::1,web,watch,2,,\n";
    fs::write(&file, rows).expect("a file");
    loser.cli(&["raft", "take-over"]).fails_naming(2, &["After the take-over, hold expiry"]);

    let page = include_str!("../../../../docs/operations/split-brain.md");
    let (_, section) = page.split_once("### Reverse a verdict").expect("the section");
    let (section, _) = section.split_once("\n## ").expect("its end");
    let mut states = Vec::new();
    for command in section.split('`').filter_map(|code| code.strip_prefix("qiang ")) {
        let command = command.replace("paid.csv", file.to_str().expect("UTF-8"));
        let arguments: Vec<&str> = command.split(' ').chain(["--yes"]).collect();
        loser.cli(&arguments).ok();

        let view = loser.get("/v1/config").expect(200).to_string();
        let is_held = view.contains("\"expiry_held_until\":\"");
        states.push((is_held, loser.promotion_by_id("watch").number("confirmed")));
    }
    assert_eq!(states, [(false, 0), (true, 0), (true, 3), (false, 3)]);

    loses_without_selling(&winner);
    loser.grab("dan", "dan").of("watch", 1).refused(409, "sold_out");
    loser.grab("dan", "dan").of("A", 1).granted();
}

#[test]
fn a_restore_beside_its_running_source_loses_unless_it_is_a_copy_or_has_another_secret() {
    let secret = |name: &str| Node::builder().env("QIANG_PEER__SECRET", &name.repeat(40));
    let source = secret("p").start();
    let backup = back_up(&source);
    let beside = |name, flags: &[&str]| {
        let mut node = secret(name).patient().prepare();
        restore(&backup, &node, flags);
        list_as_peer(&mut node, &source);
        node.launch(false);
        node
    };
    let mistake = beside("p", &["--replace"]);
    let others = [beside("p", &["--copy"]), beside("s", &["--replace"])];
    let reason = loses_without_selling(&mistake);
    assert!(reason.contains(&source.peer_address()), "{reason}");
    assert!(!reason.contains("export"), "it has no orders: {reason}");
    for mut other in others {
        other.wait_ready();
        sell(&other, "staging");
        assert_eq!(local_view(&other)["other_generations"], json!([]));
    }
    sell(&source, "real");
}

#[test]
fn a_busy_restore_that_waits_loses_to_an_idle_source_and_needs_two_take_overs() {
    let source = Node::start();
    let mut new = restored(&back_up(&source), &["--replace"]);
    new.restart();
    new.promotion_by_id("A").merge(&json!({"add_quantity": 1})).expect(200);
    sell(&new, "recovered");
    assert_eq!(local_view(&new)["generation"]["has_changes"], false);

    new.kill();
    list_as_peer(&mut new, &source);
    new.launch(false);
    loses_without_selling(&new);
    source.grab("real", "real").of("A", 1).granted();

    new.cli(&["raft", "take-over"]).fails_naming(2, &["buyers stay out", "is discarded"]);
    let first = new.cli(&["raft", "take-over", "--yes"]);
    assert!(first.ok().contains("still keeps buyers out"), "{first}");
    loses_without_selling(&source);
    new.post_text("/v1/cluster/take-over?keep_waiting=true", "").expect(200);
    new.grab("buyer", "buyer").of("A", 1).refused(503, "unavailable");
    sell(&new, "real");

    take_over(&new);
    new.grab("buyer", "buyer").of("A", 1).granted();
    assert_eq!(local_view(&new)["generation"]["has_changes"], true);
    new.post_text("/v1/cluster/take-over?keep_waiting=true", "").refused(409, "cluster_refused");
}

/// Whether `qiang status` and `qiang check` warn that the old side can win. They must agree.
#[track_caller]
fn warns_of_old_side(node: &Node) -> bool {
    let (status, check) = (node.cli(&["status"]), node.cli(&["check"]));
    status.ok();
    let warns = |text: &str| {
        let mut lines = text.lines();
        let warning = lines.find(|it| it.starts_with("warning") && it.contains("can still win"));
        let advice = format!("`qiang raft take-over --server {}`", node.http_address());
        assert!(warning.is_none_or(|it| it.contains(&advice)), "{text}");
        warning.is_some()
    };
    assert_eq!(warns(&status.stderr), warns(&check.stdout), "{check}");
    warns(&status.stderr)
}

#[test]
fn after_an_early_take_over_a_busier_source_loses_until_it_takes_over_too() {
    let mut source = Node::start();
    let mut new = restored(&back_up(&source), &["--replace"]);
    new.restart();
    sell(&new, "paid");
    for order in ["unpaid-1", "unpaid-2", "unpaid-3"] {
        sell(&source, order);
    }
    let needless = source.cli(&["raft", "take-over", "--yes"]);
    needless.fails_naming(1, &["replaces none"]);
    assert_eq!(local_view(&new)["replacement"]["old_side_can_win"], true);
    assert!(!warns_of_old_side(&source));
    let unconfirmed = new.cli(&["raft", "take-over"]);
    unconfirmed.fails_naming(2, &["still selling", "is discarded", "itself recovered"]);
    for _ in 0..2 {
        new.cli(&["raft", "take-over", "--yes"]).ok();
    }
    assert!(!warns_of_old_side(&new));
    let trail = new.get("/v1/audit?action=cluster.taken_over").expect(200);
    assert_eq!(trail["entries"].as_array().map(Vec::len), Some(1));

    new.kill();
    new.restart();
    source.kill();
    list_as_peer(&mut source, &new);
    source.launch(false);
    loses_without_selling(&source);
    sell(&new, "later");

    source.cli(&["raft", "take-over", "--yes"]).ok();
    loses_without_selling(&new);
    sell(&source, "old-again");
}

#[test]
fn a_recovery_that_has_abandoned_no_majority_needs_no_take_over() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "b");
    cluster.settle();
    cluster.node_mut(1).kill();
    let node = cluster.node(2);
    node.cli(&["raft", "recover", "--dc", "b", "--yes"]).ok();
    node.promotion("A").create();
    let expected =
        json!({"taken_over": false, "awaits_take_over": false, "old_side_can_win": false});
    assert_eq!(local_view(node)["replacement"], expected);
}

#[test]
fn a_recovery_after_a_take_over_sells_at_once_and_warns_that_the_original_can_win() {
    let mut new = restored(&back_up(&Node::start()), &["--replace"]);
    new.restart();
    take_over(&new);
    let mut cluster = Cluster::from_node(new);
    cluster.add(2, "b");
    cluster.settle();

    cluster.node_mut(1).kill();
    let node = cluster.node(2);
    node.cli(&["raft", "recover", "--dc", "b", "--yes"]).ok();
    node.grab("buyer", "buyer").of("A", 1).granted_within(FAILS_OVER_WITHIN);
    assert!(warns_of_old_side(node));
}

#[test]
fn the_printed_command_starts_a_copy_that_accepts_only_its_own_token() {
    let source = Node::start();
    let backup = back_up(&source);
    let dir = source.scratch("Ann's copy");
    let [backup, data_dir] = [&backup, &dir].map(|path| path.to_str().expect("UTF-8"));
    let restored = source.cli(&["restore", backup, "--data-dir", data_dir, "--copy"]);
    let (_, command) = restored.ok().split_once("that directory: ").expect("a command");

    // The shell runs the command with a `qiang` that prints what the node would get.
    let script =
        format!(r#"qiang() {{ printf '%s\n' "$QIANG_HTTP__ADMIN_TOKENS" "$@"; }}; {command}"#);
    let printed = run(Command::new("bash").args(["-c", &script]));
    let words: Vec<&str> = printed.ok().lines().collect();
    assert_eq!(words[1..], ["serve", "--data-dir", data_dir, "--node-id", "1"]);
    let copy = Node::builder().data_dir(&dir).env("QIANG_HTTP__ADMIN_TOKENS", words[0]).start();

    let file = dir.join("admin.token");
    let token = fs::read_to_string(&file).expect("the token");
    assert_eq!(fs::metadata(&file).expect("the token").mode() & 0o077, 0);
    assert!(!restored.to_string().contains(token.trim()), "{restored}");
    assert_eq!(copy.get("/v1/promotions/A").status, 401);
    copy.with_token(token.trim()).get("/v1/promotions/A").expect(200);
}

#[test]
fn a_restore_needs_one_of_replace_and_copy() {
    let source = Node::start();
    let backup = back_up(&source);
    let restore = |flags: &[&str]| {
        let dir = source.scratch(&format!("new{}", flags.concat()));
        let [backup, dir] = [&backup, &dir].map(|path| path.to_str().expect("UTF-8"));
        source.cli(&[&["restore", backup, "--data-dir", dir], flags].concat())
    };

    for flag in ["--replace", "--copy"] {
        let run = restore(&[flag]);
        assert_eq!(run.ok().contains("node.toml"), flag == "--replace", "{run}");
        assert_eq!(run.stdout.contains("admin.token"), flag == "--copy", "{run}");
        assert_eq!(run.stderr.contains("take-over"), flag == "--replace", "{run}");
    }
    for flags in [&[][..], &["--replace", "--copy"]] {
        restore(flags).fails_naming(2, &["--replace", "--copy"]);
    }
    assert!(!source.scratch("new").exists());
}

#[test]
fn a_restored_node_at_the_address_of_a_member_loses_although_it_has_no_peers() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "a");
    cluster.add(3, "b");
    cluster.settle();
    let backup = back_up(cluster.node(1));
    cluster.node_mut(1).kill();
    cluster.wait_for_leaders();
    let node = cluster.node_mut(1);
    fs::remove_dir_all(node.data_dir()).expect("deleted");
    restore(&backup, node, &["--replace"]);
    node.launch(false);
    loses_without_selling(node);
    sell(cluster.node(2), "real");
}

#[test]
fn a_restored_node_that_an_older_binary_has_halted_stays_halted() {
    let node = restored(&back_up(&Node::start()), &["--replace"]);
    let evidence = "node 2 of cluster 93f7 calls this node as its node 1";
    let marker = node.data_dir().join("second-cluster");
    fs::write(marker, format!("restored: {evidence}\n")).expect("written");
    let refused = node.serve_and_fail(false);
    refused.fails_naming(5, &["this node was restored", evidence, "second-cluster"]);
}

#[test]
fn an_old_node_without_a_quorum_stops_nothing_and_is_recovered_only_by_force() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "b");
    cluster.settle();
    let backup = back_up(cluster.node(1));
    cluster.node_mut(1).kill();
    cluster.node_mut(2).kill();
    let mut new = restored(&backup, &["--replace"]);
    list_as_peer(&mut new, cluster.node(1));
    new.restart();
    cluster.node_mut(1).launch(false);
    let old = cluster.node(1);
    wait_until(FAILS_OVER_WITHIN, "the old node knows of the new", || {
        let response = old.try_get("/v1/cluster?local=true");
        let view = response.map_err(|error| error.to_string())?.json();
        let is_known = view["other_generations"][0]["newer"] == true;
        is_known.then_some(()).ok_or_else(|| view.to_string())
    });
    let status = old.cli(&["status"]);
    status.fails_naming(6, &["the newer generation", &new.peer_address()]);
    let recovery = old.post("/v1/cluster/recover", &json!({"dc": "a"}));
    let refused = recovery.refused(409, "recovery_refused").to_string();
    assert!(refused.contains(&new.peer_address()), "{refused}");
    sell(&new, "new");
    new.cli(&["status"]).ok();
    // Force does not help it against a generation that is running.
    let forced = json!({"dc": "a", "force": true});
    old.post("/v1/cluster/recover", &forced).expect(200);
    loses_without_selling(old);
    sell(&new, "newer");
}

#[test]
fn a_majority_that_a_forced_recovery_has_abandoned_sells_nothing_when_it_returns() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "a");
    cluster.add(3, "b");
    cluster.settle();
    cluster.node(1).promotion("A").quantity(10).create();
    sell(cluster.node(3), "old");
    // Nodes 1 and 2 commit without node 3, which must have the promotion for its recovery.
    cluster.settle();
    for id in [1, 2] {
        cluster.node_mut(id).kill();
    }
    let recover = ["raft", "recover", "--dc", "b", "--force", "--yes"];
    cluster.node(3).cli(&recover).ok();
    let view = cluster.node(3).get("/v1/cluster?local=true").expect(200);
    assert_eq!(view["replacement"]["old_side_can_win"], true, "{view}");
    sell(cluster.node(3), "new");
    take_over(cluster.node(3));
    for id in [1, 2] {
        cluster.node_mut(id).launch(false);
    }
    for id in [1, 2] {
        let reason = loses_without_selling(cluster.node(id));
        assert!(reason.contains(&cluster.node(3).peer_address()), "{reason}");
    }
    let view = cluster.node(1).get("/v1/cluster").expect(200);
    assert_eq!(view["nodes"][2]["state"], "unknown", "it is healthy");
    sell(cluster.node(3), "newer");

    // The reversal also overrules the survivor's newer incarnation.
    cluster.node(1).cli(&["raft", "take-over", "--yes"]).ok();
    loses_without_selling(cluster.node(3));
    for id in [1, 2] {
        cluster.node_mut(id).wait_ready();
        sell(cluster.node(id), &format!("old-{id}"));
    }
}
