//! By default, neither the network nor the machine's other users can get at a node's data.

use qiang_tests::{Node, Run, TestCa, binary, run};
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::Command;

/// A peer port beyond loopback. No test opens it.
const OPEN_PORT: &str = "[peer]\nlisten = '192.0.2.1:7500'\n";

const TRUSTS_LOCAL_PROCESSES: &str = "http.trust_local_processes = true\n";

/// Runs `qiang` with these arguments, followed by the path of a file with these settings.
#[track_caller]
fn with_settings(arguments: &[&str], settings: &str) -> Run {
    let home = tempfile::tempdir().expect("a temporary directory");
    fs::write(home.path().join("node.toml"), settings).expect("room for it");

    let ran = run(Command::new(binary()).args(arguments).arg("node.toml").current_dir(&home));
    assert!(!home.path().join("qiang-data").exists(), "a data directory was created: {ran}");
    ran
}

fn rights(path: &Path) -> u32 {
    fs::metadata(path).expect("an existing path").mode() & 0o777
}

#[test]
fn a_node_without_tokens_is_refused_and_learns_how_to_create_one() {
    let packaged = include_str!("../../../../server/package/node.toml");
    let packaged = packaged.replace("/var/lib/qiang", "qiang-data");
    for settings in ["", &packaged] {
        for command in [&["config", "check"][..], &["serve", "--bootstrap", "--config"]] {
            with_settings(command, settings)
                .fails_naming(2, &["qiang token new", "http.tokens", "trust_local_processes"]);
        }
    }
}

#[test]
fn a_node_starts_with_tokens_or_if_its_operator_has_chosen_to_have_none() {
    let distrusting = || Node::builder().env("QIANG_HTTP__TRUST_LOCAL_PROCESSES", "false");
    for (node, status_without_token) in [
        (distrusting().env("QIANG_HTTP__ADMIN_TOKENS", &"t".repeat(40)), 401),
        (distrusting().env("QIANG_HTTP__GATEWAY_AUTHENTICATES", "true"), 200),
        (distrusting().flags(&["--trust-local-processes"]), 200),
        (distrusting().flags(&["--demo"]), 200),
    ] {
        assert_eq!(node.start().get("/v1/orders").status, status_without_token);
    }
}

#[test]
fn a_peer_port_on_a_network_is_refused_without_tls() {
    let with_secret = format!("{OPEN_PORT}secret = '{}'\n", "s".repeat(40));
    for settings in [OPEN_PORT, &with_secret] {
        for command in [&["config", "check"][..], &["serve", "--bootstrap", "--config"]] {
            with_settings(command, settings).fails_naming(
                2,
                &["192.0.2.1:7500", "peer.tls_certificate", "peer.trusted_network"],
            );
        }
    }
}

#[test]
fn a_peer_port_is_accepted_on_loopback_with_tls_or_on_a_trusted_network() {
    let authority = TestCa::new();
    let files = [("certificate", "node.pem"), ("key", "node.key"), ("authority", "authority.pem")];
    let tls = files.map(|(key, file)| format!("tls_{key} = '{}'\n", authority.file(file)));

    let with_tls = format!("{OPEN_PORT}{}", tls.concat());
    let trusted = format!("{OPEN_PORT}trusted_network = true\n");
    for settings in ["", &with_tls, &trusted] {
        let settings = format!("{TRUSTS_LOCAL_PROCESSES}{settings}");
        let checked = with_settings(&["config", "check"], &settings);
        checked.ok();
        assert_eq!(checked.stderr, "");
    }
}

#[test]
fn a_start_and_a_restore_create_a_directory_for_its_owner_alone() {
    let node = Node::start();
    assert_eq!(rights(node.data_dir()), 0o700);

    let backup = node.scratch("backup.qiang").display().to_string();
    let restored = node.scratch("restored");
    node.cli(&["backup", &backup]).ok();
    node.cli(&["restore", &backup, "--copy", "--data-dir", &restored.display().to_string()]).ok();
    assert_eq!(rights(&restored), 0o700);
}

#[test]
fn a_start_takes_the_rights_of_others_from_an_existing_directory() {
    let mut node = Node::start();
    node.kill();
    fs::set_permissions(node.data_dir(), Permissions::from_mode(0o755)).expect("its owner");

    node.restart();
    assert_eq!(rights(node.data_dir()), 0o750);
}
