//! `qiang promo update --add-quantity` counts once, after a conflict and after an unknown outcome.

use std::process::Command;
use std::thread;

use qiang_tests::{Node, binary, run};

use super::scripted_server::{self, problem};

#[test]
fn simultaneous_restocks_all_count() {
    let node = Node::start();
    let sale = node.promotion("A").quantity(0).create();

    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                node.cli(&["promo", "update", "A", "--add-quantity", "1"]).ok();
            });
        }
    });

    assert_eq!(sale.remaining(), 8);
}

#[test]
fn the_command_that_is_printed_after_an_unknown_outcome_counts_once() {
    let node = Node::start();
    let sale = node.promotion("A").quantity(5).create();
    let first = sale.view();
    node.cli(&["promo", "update", "A", "--add-quantity", "1"]).ok();
    let second = sale.view();

    // A further attempt would succeed, so the failure below shows that there is none.
    let server = scripted_server::start(vec![
        (200, first),
        problem(409, "version_conflict"),
        (200, second.clone()),
        problem(504, "outcome_unknown"),
        (200, second),
    ]);
    let unknown = run(Command::new(binary())
        .args(["promo", "update", "A", "--add-quantity", "50", "--title", "Ann's tea"])
        .env("QIANG_SERVER", server));
    unknown.fails_naming(5, &["--expected-version 2", "It was 1 before"]);

    let printed = unknown.stderr.lines().find(|line| line.starts_with("  ")).expect("a command");
    let repeat =
        || run(Command::new("sh").args(["-c", printed]).env("QIANG_SERVER", node.http_address()));
    repeat().ok();
    repeat().fails_naming(1, &["version_conflict", "check `added`"]);
    assert_eq!(sale.number("added"), 51);
    assert_eq!(sale.view()["title"], "Ann's tea");
}
