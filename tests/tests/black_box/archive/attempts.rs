//! Until its take-over, a restore can be done again. `TEST_SEED` repeats the random choices.

use super::{Archive, WITHIN, feed_end, has_order, sell, text};
use crate::sink::database::{Sink, wait_for_all};
use qiang_tests::{Cluster, Database, DatabaseKind, Node, Random, wait_until};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::Path;

const PROMOTIONS: [&str; 3] = ["A", "B", "C"];

/// With these flags, each base backup lets the archiver prune all earlier ones.
const PRUNES_AT_ONCE: [&str; 3] = ["--keep", "1ms", "--base-now"];

const WAITS_TO_PRUNE: &str = "nothing is pruned until";

const WROTE_A_BASE: &str = "wrote the base backup";

/// Grabs random carts, and pays or cancels some of them.
fn trade(node: &Node, random: &mut Random, prefix: &str) {
    for number in 0..4 + random.below(6) {
        let id = format!("{prefix}-{number}");
        let mut grab = node.grab(&id, &id).of("A", 1 + random.below(3));
        if random.below(2) == 0 {
            grab = grab.of(random.pick(&PROMOTIONS[1..]), 1);
        }
        grab.granted();

        match random.below(3) {
            0 => drop(node.order(&id).confirm().expect(200)),
            1 => drop(node.order(&id).cancel("user").expect(200)),
            _ => {}
        }
    }
}

/// Books a paid order that the cluster lacks.
fn book(node: &Node, order: &str, units: u64) {
    let file = node.scratch("paid.csv");
    let rows = format!(
        "order_id,pin,ip,channel,promotion_id,quantity,total_cents,currency\n\
         {order},{order},192.0.2.1,web,late,{units},{},CNY\n",
        units * 500
    );
    fs::write(&file, rows).expect("a file");

    node.cli(&["order", "recover", file.to_str().expect("UTF-8"), "--repair", "--yes"]).ok();
}

/// The old changes, the promotions and the orders of a cluster that has just been restored.
fn restored_state(node: &Node) -> (Vec<Value>, Vec<String>) {
    let snapshot = node.get("/v1/changes/snapshot");
    assert_eq!(snapshot.status, 200, "{snapshot}");

    let mut lines: Vec<String> = snapshot.text.lines().skip(1).map(str::to_owned).collect();
    lines.sort();
    (node.changes(""), lines)
}

/// Repeats what the archive lacks, and takes over. Returns the counters and the revenue.
fn finish_drill(node: &Node) -> Vec<Value> {
    node.promotion_by_id("late").patch(&json!({"add_quantity": 7})).expect(200);
    book(node, "lost", 2);
    node.cli(&["raft", "take-over", "--yes"]).ok();

    let counters = |id: &&str| {
        let view = node.promotion_by_id(id).view();
        json!([view["remaining"], view["held"], view["confirmed"], view["revenue"]])
    };
    PROMOTIONS.iter().chain(&["late"]).map(counters).collect()
}

/// The flags of a random target in series 1, whose changes these are.
fn random_target(random: &mut Random, changes: &[Value]) -> Vec<String> {
    let change = random.pick(changes);
    let target = match random.below(4) {
        0 => vec!["--until".to_owned(), text(&change["cursor"])],
        1 => vec!["--before".to_owned(), text(&change["cursor"])],
        2 => vec!["--until".to_owned(), text(&change["at"])],
        _ => Vec::new(),
    };
    [vec!["--series".to_owned(), "1".to_owned()], target].concat()
}

fn tables(database: &Database) -> Vec<Vec<Vec<String>>> {
    let names = ["flows", "orders", "order_lines", "promotions", "cursors", "sink_state"];
    let rows = |name: &&str| {
        let mut rows = database.query(&format!("SELECT * FROM {name}"));
        rows.sort();
        rows
    };
    names.iter().map(rows).collect()
}

/// Starts a sink with `--reconcile`, and returns once it says that it waits.
fn waiting_sink(database: &Database, node: &Node, lost_flows: &Path) -> Sink {
    let log_path = node.scratch("sink.log");
    let mut command = database.sink(&node.http_address(), &["--reconcile"]);
    command.arg(lost_flows).stderr(File::create(&log_path).expect("a file"));
    let sink = Sink::of(command);

    wait_until(WITHIN, "the sink waits", || {
        let log = fs::read_to_string(&log_path).unwrap_or_default();
        log.contains("waits for `qiang raft take-over`").then_some(()).ok_or(log)
    });
    sink
}

/// Runs the manual's query for the changes to repeat after `cursor`.
pub(super) fn changes_to_repeat(database: &Database, cursor: &str) -> Vec<Value> {
    let page = include_str!("../../../../docs/reference/sql-tables.md");
    let mut blocks = page.split("```").filter_map(|block| block.strip_prefix("sql\n"));
    let query = blocks.find(|block| block.contains("FROM flows")).expect("the query");

    let (before, rest) = query.split_once("flow_cursor > ").expect("its cursor");
    let after = rest.trim_start_matches(|letter: char| letter.is_ascii_digit());
    let rows = database.query(&format!("{before}flow_cursor > {cursor}{after}"));
    rows.iter().map(|row| serde_json::from_str(&row[0]).expect("a flow")).collect()
}

#[test]
fn after_random_discarded_attempts_a_restore_equals_a_clean_drill() {
    let Some(database) = Database::start(DatabaseKind::Postgres) else {
        return;
    };
    let mut random = Random::from_environment();
    let mut node = Node::start();
    let server = node.http_address();
    let mut archive = Archive::of(&node, &[]);
    let sink = Sink::start(&database, &node);

    // The shop sells. The archive lacks the last two requests, but the tables have them.
    for id in PROMOTIONS.iter().chain(&["late"]) {
        node.promotion(id).quantity(1000).price(900, 500).create();
    }
    trade(&node, &mut random, "old");
    let targets = node.changes("&type=order.*");
    archive.wait_for(&node);
    archive.kill();
    node.promotion_by_id("late").patch(&json!({"add_quantity": 7})).expect(200);
    node.grab("lost", "lost").of("late", 2).granted();
    wait_for_all(&database, &node);
    drop(sink);
    let old_tables = tables(&database);
    let old_files = archive.files();

    archive.restore_in_place(&mut node, &[]);
    let clean_state = restored_state(&node);
    let clean_result = finish_drill(&node);

    // The archiver and a sink with --reconcile run beside every attempt.
    let lost_flows = node.scratch("lost.ndjson");
    let mut sink = None;

    for attempt in 0..2 + random.below(2) {
        let flags = random_target(&mut random, &targets);
        eprintln!("attempt {attempt}: {flags:?}");
        archive.restore_in_place(&mut node, &flags.iter().map(String::as_str).collect::<Vec<_>>());

        sink.get_or_insert_with(|| waiting_sink(&database, &node, &lost_flows));
        if attempt == 0 || random.below(2) == 0 {
            archive.kill();
            archive.start(&server, &PRUNES_AT_ONCE);
        }

        for number in 0..random.below(3) {
            let id = format!("wrong-{number}");
            let added = json!({"add_quantity": 1 + random.below(50)});
            node.promotion_by_id("late").patch(&added).expect(200);
            if number == 0 {
                book(&node, &id, 1 + random.below(5));
            } else {
                sell(&node, &id);
            }
        }
        archive.wait_for(&node);

        archive.restore("plain", &[]).fails_naming(2, &["no take-over", "choose --series 1."]);
    }

    let report = archive.restore_in_place(&mut node, &["--series", "1"]);
    archive.wait_for(&node);
    assert_eq!(restored_state(&node), clean_state);
    assert!(old_files.iter().all(|file| file.exists()), "{}", archive.log());
    assert_eq!(tables(&database), old_tables);

    let lost_changes = changes_to_repeat(&database, &text(&report["cursor"]));
    let summary = |flow: &Value| json!([flow["promotion_id"], flow["add_quantity"]]);
    assert_eq!(lost_changes.iter().map(summary).collect::<Value>(), json!([["late", 7]]));

    // After the take-over, the tables and the archive follow the cluster.
    assert_eq!(finish_drill(&node), clean_result);
    let history = feed_end(&node).0;
    wait_until(WITHIN, "the tables follow the cluster", || {
        let rows = database.query(
            "SELECT history, state FROM sink_state, orders \
             WHERE order_id = 'lost' OR order_id LIKE 'wrong%'",
        );
        (rows == [[history.as_str(), "confirmed"]]).then_some(()).ok_or(format!("{rows:?}"))
    });
    drop(sink);
    let lost_flows = fs::read_to_string(lost_flows).expect("the lost flows");
    assert!(lost_flows.contains("\"lost\"") && !lost_flows.contains("old-"), "{lost_flows}");

    wait_until(WITHIN, "the archive shows the take-over", || {
        let restore = archive.restore("after", &[]).if_ok()?;
        assert_eq!(restore.json()["history"], history);
        Ok(())
    });
}

#[test]
fn the_archiver_prunes_only_after_the_take_over_and_its_base_backup() {
    let mut node = Node::start();
    node.promotion("A").quantity(10).create();
    let mut archive = Archive::of(&node, &[]);
    archive.kill();
    let old_files = archive.files();

    // The archiver's second run resumes the series of the waiting cluster.
    archive.restore_in_place(&mut node, &[]);
    archive.start(&node.http_address(), &["--keep", "1ms"]);
    archive.wait_for_log(WAITS_TO_PRUNE, 1);
    archive.kill();

    // A killed archiver may have stored a base backup without printing its line.
    let printed = archive.log().matches(WROTE_A_BASE).count();
    archive.start(&node.http_address(), &PRUNES_AT_ONCE);
    archive.wait_for_log(WROTE_A_BASE, printed + 1);
    sell(&node, "recovered");
    archive.wait_for(&node);
    assert!(old_files.iter().all(|file| file.exists()), "{}", archive.log());

    let undo = archive.restore("new", &["--before-call-off", "A"]);
    undo.fails_naming(2, &["no take-over", "choose --series 1."]);

    node.cli(&["raft", "take-over", "--yes"]).ok();
    archive.wait_for_bases(|_| old_files.iter().all(|file| !file.exists()));
    archive.kill();
    node.kill();
    assert!(has_order(&archive.restored("new", &[]), "recovered"));
}

#[test]
fn a_sale_shows_a_take_over_whose_base_backup_is_missing() {
    let mut node = Node::start();
    node.promotion("A").quantity(10).create();
    let mut first_archive = Archive::of(&node, &[]);
    first_archive.kill();
    first_archive.restore_in_place(&mut node, &[]);

    // This archive has no series from before the wait.
    let mut archive = Archive::of(&node, &[]);
    archive.restore("new", &[]).fails_naming(2, &["no take-over", "that it came from"]);

    node.cli(&["raft", "take-over", "--yes"]).ok();
    sell(&node, "sold");
    archive.wait_for(&node);
    archive.wait_for_bases(|bases| bases.len() == 2);
    archive.kill();

    let newest = archive.files_ending_in("backup").pop().expect("a base backup");
    fs::remove_file(newest).expect("the file is deleted");
    assert_eq!(archive.restore("new", &[]).json()["held_orders"], 1);
}

/// A stopped archive whose series 1 has the order `old`.
fn archive_with_an_order(node: &Node) -> Archive {
    node.promotion("A").quantity(10).create();
    sell(node, "old");
    let mut archive = Archive::of(node, &[]);
    archive.kill();
    archive
}

/// Adds a series of `node` to a stopped archive.
fn add_series(archive: &mut Archive, node: &Node) {
    archive.start(&node.http_address(), &[]);
    archive.wait_for(node);
    archive.kill();
}

#[test]
fn a_cluster_that_restarted_empty_is_not_named_as_the_series_from_before() {
    let mut node = Node::start();
    let mut archive = archive_with_an_order(&node);
    add_series(&mut archive, &Node::start());
    archive.restore_in_place(&mut node, &["--series", "1"]);
    add_series(&mut archive, &node);

    let refused = archive.restore("new", &[]);
    refused.fails_naming(2, &["no take-over", "--series 1 for the orders from before"]);
}

#[test]
fn a_restart_on_empty_disks_after_an_attempt_keeps_and_names_the_series_from_before() {
    let mut node = Node::start();
    let mut archive = archive_with_an_order(&node);
    archive.restore_in_place(&mut node, &[]);
    add_series(&mut archive, &node);

    let empty = Node::start();
    archive.start(&empty.http_address(), &["--base-interval", "50ms", "--keep", "1ms"]);
    archive.wait_for_log("is kept beyond --keep", 2);
    archive.kill();

    archive.restore("new", &[]).fails_naming(2, &["--series 1 for the orders from before"]);
    assert!(has_order(&archive.restored("new", &["--series", "1"]), "old"));
}

#[test]
fn an_attempt_is_not_offered_but_can_be_restored() {
    let mut node = Node::start();
    let mut archive = archive_with_an_order(&node);
    archive.restore_in_place(&mut node, &[]);
    sell(&node, "repeated");
    add_series(&mut archive, &node);

    let refused = archive.restore("new", &[]);
    refused.fails_naming(2, &["choose --series 1."]);
    assert!(!refused.stderr.contains("--series 2"), "{refused}");
    assert!(has_order(&archive.restored("new", &["--series", "2"]), "repeated"));
}

#[test]
fn an_attempt_under_a_lower_number_is_not_named_for_the_latest_orders() {
    let mut node = Node::start();
    let mut archive = archive_with_an_order(&node);
    let history = feed_end(&node).0;
    archive.restore_in_place(&mut node, &[]);
    add_series(&mut archive, &node);

    let series_dir = |number: u64| archive.dir().join(format!("{number:04}-{history}"));
    fs::rename(series_dir(1), series_dir(3)).expect("the series is renumbered");
    assert_eq!(archive.restore("new", &[]).json()["series"], 3);
}

#[test]
fn a_damaged_base_backup_shows_no_take_over() {
    let mut node = Node::start();
    let mut archive = archive_with_an_order(&node);
    archive.restore_in_place(&mut node, &[]);
    add_series(&mut archive, &node);

    // The archiver cannot continue the damaged series, so the attempt gets a second one.
    let base = archive.files_ending_in("backup").pop().expect("a base backup");
    fs::remove_file(&base).expect("the read-only file is deleted");
    fs::write(base, "damaged").expect("a new file");
    archive.start(&node.http_address(), &[]);
    archive.wait_for_bases(|bases| bases.len() == 3);
    archive.kill();

    archive.restore("new", &[]).fails_naming(2, &["no take-over", "choose --series 1."]);
}

#[test]
fn the_series_of_a_forced_recovery_begins_with_its_wait() {
    let mut cluster = Cluster::of_one(Node::builder().patient());
    cluster.add(2, "a");
    cluster.add(3, "b");
    cluster.node(1).promotion("A").quantity(10).create();
    cluster.settle();
    let archive = Archive::of(cluster.node(3), &[]);
    for id in [1, 2] {
        cluster.node_mut(id).kill();
    }

    cluster.node(3).cli(&["raft", "recover", "--dc", "b", "--force", "--yes"]).ok();
    archive.wait_for_log(WAITS_TO_PRUNE, 1);
    archive.restore("new", &[]).fails_naming(2, &["no take-over", "choose --series 1."]);
}
