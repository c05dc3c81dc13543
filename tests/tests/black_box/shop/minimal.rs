//! `examples/minimal`: its scenarios in `tests/shops`, on a node with the tokens of `qiang init`.

use super::{STARTS_WITHIN, python};
use qiang_tests::{binary, free_port_range, has_python_venv, run_within, skip_missing};

#[test]
fn the_books_agree_after_refunds_and_the_closing_of_sales_with_crashes() {
    if !has_python_venv() {
        return skip_missing("python3-venv");
    }
    let mut command = python("tests/shops/minimal_run.py");
    command.args(["--quick", &format!("--port={}", free_port_range(2))]);
    command.env("QIANG_BINARY", binary()).env("QIANG_STORAGE__WAL_WARM_BYTES", "1048576");
    let run = run_within(&mut command, STARTS_WITHIN);
    assert_eq!(run.code, Some(0), "{}\n{}", run.stdout, run.stderr);
}
