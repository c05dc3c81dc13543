//! The build script of the binary.

use qiang_tests::run_within;
use std::process::Command;
use std::time::Duration;

const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../server/build.rs");

const WITHIN: Duration = Duration::from_mins(2);

#[test]
fn only_a_release_build_with_the_development_rocksdb_warns() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let script = home.path().join("build");
    let mut compile = Command::new("rustc");
    compile.args(["--edition", "2024", SOURCE, "-o"]).arg(&script);
    run_within(&mut compile, WITHIN).ok();
    let warns = |profile: &str, folder: &str| {
        let mut command = Command::new(&script);
        command.env("PROFILE", profile);
        command.env("ROCKSDB_LIB_DIR", folder);
        let ran = run_within(&mut command, WITHIN);
        ran.ok();
        ran.stdout.contains("cargo::warning=")
    };
    assert!(warns("release", "/clone/.cargo/rocksdb-O1"));
    assert!(!warns("release", "/clone/.cargo/rocksdb-O3"));
    assert!(!warns("debug", "/clone/.cargo/rocksdb-O1"));
}
