//! Finds the `qiang` binary for the tests that start it.
//!
//! Invariant: under Cargo, a test never starts an outdated binary unless `QIANG_BINARY` names it.

use std::env;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

/// How the variables begin that Cargo and `timed.sh` set for a running test. Some build scripts
/// watch them, so a build that inherited them would compile those crates again.
const TEST_VARIABLES: [&str; 5] =
    ["CARGO_BIN_EXE_", "CARGO_MANIFEST_", "CARGO_PKG_", "OUT_DIR", "RUSTC_BOOTSTRAP"];

/// The binary under test: `QIANG_BINARY`, or else `qiang` in the test's own target folder.
pub fn binary() -> PathBuf {
    // The error is kept, so that only the first test waits for a build that fails.
    static BINARY: LazyLock<Result<PathBuf, String>> = LazyLock::new(find);

    BINARY.clone().unwrap_or_else(|error| panic!("{error}"))
}

fn find() -> Result<PathBuf, String> {
    if let Some(named) = env::var_os("QIANG_BINARY").map(PathBuf::from) {
        if !named.is_file() {
            return Err(format!("QIANG_BINARY names {}, which is not a file", named.display()));
        }
        return Ok(named);
    }

    let test = env::current_exe().expect("a test knows its executable");
    let profile_folder = profile_folder(&test).expect("a test is in a profile's `build` folder");
    if let Some(cargo) = env::var_os("CARGO") {
        build(&cargo, profile_folder)?;
    }

    let binary = profile_folder.join("qiang");
    if !binary.is_file() {
        return Err(format!(
            "{} does not exist: run `cargo build`, or name the binary in QIANG_BINARY",
            binary.display()
        ));
    }
    Ok(binary)
}

/// Cargo builds a test as `PROFILE/build/PACKAGE/HASH/out/NAME`.
fn profile_folder(test: &Path) -> Option<&Path> {
    test.ancestors().find(|folder| folder.ends_with("build"))?.parent()
}

/// Brings the binary up to date. A command such as `cargo test -p qiang-tests` does not, because a
/// package cannot depend on the binary of another.
fn build(cargo: &OsStr, profile_folder: &Path) -> Result<(), String> {
    let target_folder = profile_folder.parent().expect("a profile is in the target folder");
    let profile = profile_folder.file_name().expect("a profile's folder has a name");

    // With `--workspace`, the crates have the same features as in a build of everything.
    let mut command = Command::new(cargo);
    command
        .args(["build", "--workspace", "--bin", "qiang", "--profile"])
        .arg(if profile == "debug" { OsStr::new("dev") } else { profile })
        .arg("--target-dir")
        .arg(target_folder)
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."))
        .stdin(Stdio::null());
    for (name, _) in env::vars_os() {
        if TEST_VARIABLES.iter().any(|start| name.to_string_lossy().starts_with(start)) {
            command.env_remove(name);
        }
    }

    // Cargo prints to the terminal, so that a long build does not look like a hanging test.
    let status = command.status().map_err(|error| format!("cannot run Cargo: {error}"))?;
    if !status.success() {
        return Err("the qiang binary could not be built; Cargo's messages are above".to_owned());
    }
    Ok(())
}
