//! The page "Go to production" works as printed, and so do the runbooks on its cluster.

use super::manual::examples;
use qiang_tests::{
    ClusterPermit, binary, matches_printed, run_within, skip, skip_missing, succeeds,
};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

const PAGE: &str = include_str!("../../../../docs/operations/production.md");

/// Functions of `tests/machines/runbooks.sh`. `./dev nightly` runs the others, and three zones.
const RUNBOOKS: &str =
    "production; tokens; cdn; recovery replace_machine; recover_orders; reinstallation";

#[test]
fn seven_commands_make_a_cluster_on_which_the_runbooks_work() {
    if !Path::new("/usr/sbin/nginx").exists() {
        return skip_missing("nginx-light");
    }
    if !succeeds("prometheus", &["--version"]) {
        return skip_missing("prometheus");
    }
    let commands: String = examples(PAGE).into_iter().map(|it| it.commands).collect();
    assert!(commands.lines().count() <= 7 && !commands.contains("&&"));
    let home = tempfile::tempdir().expect("a temporary directory");
    let _permit = ClusterPermit::acquire();
    let mut unshare = Command::new("unshare");
    unshare
        .env_clear()
        .args(["--mount-proc", "--net", "--pid", "--kill-child", "bash", "-e"])
        .arg(Path::new(ROOT).join("tests/machines/stand-ins.sh"))
        .arg(RUNBOOKS)
        .args([&binary(), Path::new(ROOT), home.path()])
        .arg("10.0.0.1 10.0.0.2 10.1.0.1 10.1.0.2 10.8.0.1");
    let set_up = run_within(&mut unshare, Duration::from_mins(10));
    if !set_up.stdout.contains("machines can be made") {
        let why = &set_up.stderr;
        return skip(&format!("the machines need root, namespaces and overlays: {why}"));
    }
    assert_eq!(set_up.code, Some(0), "{}\n{}", set_up.stdout, set_up.stderr);
    let checked = set_up.stdout.split("CHECK\n").nth(1).expect("the check");
    let printed = PAGE.lines().skip_while(|line| *line != "```text").skip(1);
    let printed = printed.take_while(|line| *line != "```");
    let printed: Vec<String> = printed.map(str::to_owned).collect();
    assert!(matches_printed(&printed, checked), "{checked}");
}
