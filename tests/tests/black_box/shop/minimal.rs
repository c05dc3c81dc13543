//! `examples/minimal`: its scenarios and races in `tests/shops`, with two processes on each of its
//! databases. With `TEST_ALL_SCENARIOS` set, all of them run.

use super::{ROOT, STARTS_WITHIN};
use qiang_tests::{
    DATABASE_PASSWORD, Database, DatabaseKind, binary, free_port_range, has_python_venv,
    run_within, skip_missing,
};
use std::process::Command;
use std::time::Duration;

/// All scenarios take some minutes, and far longer on a busy machine.
const ALL_END_WITHIN: Duration = Duration::from_mins(45);

/// Runs the driver with the Python packages of `example`.
#[track_caller]
fn assert_books_agree(example: &str, arguments: &[&str]) {
    if !has_python_venv() {
        return skip_missing("python3-venv");
    }

    let mut command = Command::new(format!("{ROOT}/examples/python"));
    command.arg(example).arg(format!("{ROOT}/tests/shops/minimal_run.py"));
    command.args(arguments).arg(format!("--port={}", free_port_range(3)));
    command.env("QIANG_BINARY", binary()).env("QIANG_STORAGE__WAL_WARM_BYTES", "1048576");
    command.env("PGPASSWORD", DATABASE_PASSWORD);

    let run = if std::env::var_os("TEST_ALL_SCENARIOS").is_some() {
        run_within(&mut command, ALL_END_WITHIN)
    } else {
        run_within(command.arg("--quick"), STARTS_WITHIN)
    };
    assert_eq!(run.code, Some(0), "{}\n{}", run.stdout, run.stderr);
}

#[test]
fn the_books_agree_after_races_and_crashes_on_sqlite() {
    // These packages include no database driver.
    assert_books_agree("shop", &[]);
}

#[test]
fn the_books_agree_after_races_and_crashes_on_postgres() {
    let Some(database) = Database::start(DatabaseKind::Postgres) else {
        return;
    };
    assert_books_agree("minimal", &["--database", &database.url()]);
}
