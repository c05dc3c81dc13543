//! Cargo builds a package's binary for `cargo test` only if the package has an integration test.
//! The tests that start `qiang` are in `tests/`, so this one makes Cargo build it together with
//! them.

use std::process::Command;

#[test]
fn the_binary_prints_the_version_of_its_package() {
    let output = Command::new(env!("CARGO_BIN_EXE_qiang")).arg("--version").output().unwrap();

    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(printed.starts_with(concat!("qiang ", env!("CARGO_PKG_VERSION"))), "{printed}");
}
