//! Tests of flags, reports and exit codes. An error must name the invalid input, and no load is
//! sent after one.

use super::node::{TestNode, load_at, qiang_load};

#[track_caller]
fn assert_refused(arguments: &[&str], code: i32, named: &str) {
    let output = qiang_load(arguments);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {errors}");
    assert!(errors.contains(named), "{arguments:?}: {errors}");
}

#[test]
fn usage_errors_name_the_argument() {
    assert_refused(&["run", "sprea"], 2, "sprea");
    assert_refused(&["run", "spread", "--connections", "0"], 2, "--connections");
    assert_refused(&["run", "spread", "--rate", "fast"], 2, "--rate");
    assert_refused(&["run", "spread", "--target", "here"], 2, "host:port");
    assert_refused(&["run", "batch", "--batch", "8193"], 2, "--batch");
    assert_refused(&["run", "spread", "--count", "1", "--duration-s", "1"], 2, "--count");
    assert_refused(&["run", "batch", "--redis", "127.0.0.1:1"], 2, "--redis");
    assert_refused(&["run", "hot", "--target", "rediss://127.0.0.1:1"], 2, "--redis");
    assert_refused(&["compare", "--baseline", "/nowhere/old"], 2, "/nowhere/old");
    assert_refused(&["run", "opening", "--count", "1"], 2, "--count");
    assert_refused(&["run", "hot", "--preload", "1", "--clean-up"], 2, "--clean-up");
    assert_refused(&["compare", "--profile-dir", "/nowhere"], 2, "/nowhere");
    assert_refused(&["compare", "--only", "speed"], 2, "speed");
    assert_refused(&["compare", "--qiang", "/nowhere/qiang"], 2, "/nowhere/qiang");
}

#[test]
fn a_usage_error_shows_no_password() {
    for url in ["http://ann:hidden@127.0.0.1:1", "redis://:hidden/hidden@127.0.0.1:1"] {
        for flag in ["--target", "--redis", "--clean-up"] {
            let output = qiang_load(&["run", "hot", flag, url]);
            let errors = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.code(), Some(2), "{flag} {url}: {errors}");
            assert!(!errors.contains("hidden"), "{flag} {url}: {errors}");
        }
    }
}

#[test]
fn tigerbeetle_needs_both_its_files() {
    let (server, client, file) = ("--tigerbeetle", "--tigerbeetle-client", "Cargo.toml");
    assert_refused(&["compare", server, file], 2, "--tigerbeetle-client <PATH>");
    assert_refused(&["compare", client, file], 2, "--tigerbeetle <PATH>");
    for [binary, library] in [["/nowhere/tb", file], [file, "/nowhere/tb"]] {
        let arguments = ["compare", server, binary, client, library];
        assert_refused(&arguments, 2, "/nowhere/tb is not a file");
    }
}

#[test]
fn a_wrong_client_library_is_refused_before_any_measurement() {
    let home = tempfile::tempdir().unwrap();
    let (source, library) = (home.path().join("wrong.c"), home.path().join("wrong.so"));
    let path = library.to_str().unwrap();
    // No server may be started, so any file serves as a binary.
    let binaries = ["compare", "--qiang", path, "--tigerbeetle", path];
    let arguments =
        [&binaries[..], &["--only", "tigerbeetle", "--tigerbeetle-client", path]].concat();
    std::fs::write(&library, "text").unwrap();
    assert_refused(&arguments, 2, &format!("cannot use {path}"));
    for (code, reason) in [
        ("void other(void) {}", "is not TigerBeetle's client library"),
        ("void tb_client_init(void) {} void tb_client_submit(void) {}", "is older than 0.17"),
    ] {
        std::fs::write(&source, code).unwrap();
        let mut compiler = std::process::Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-o", path]).arg(&source);
        assert!(compiler.status().unwrap().success());
        assert_refused(&arguments, 2, reason);
    }
}

#[test]
fn the_error_names_an_unreachable_node() {
    assert_refused(&["run", "spread", "--target", "127.0.0.1:1"], 3, "127.0.0.1:1");
    assert_refused(&["run", "spread", "--target", "no.invalid:1"], 3, "no.invalid:1");
}

#[test]
fn one_unreachable_target_prevents_the_run() {
    let node = TestNode::start();
    let run = load_at(&node.address, "spread", &["--target", "127.0.0.1:1", "--count", "1"]);
    assert_eq!(run.code, Some(3), "{}", run.errors);
    assert!(run.errors.contains("127.0.0.1:1"), "{}", run.errors);
}

#[test]
fn every_command_helps_with_an_example() {
    for arguments in [&["--help"][..], &["run", "--help"], &["compare", "--help"]] {
        let output = qiang_load(arguments);
        assert_eq!(output.status.code(), Some(0));
        let help = String::from_utf8_lossy(&output.stdout);
        assert!(help.contains("Example") && help.contains("  qiang-load "), "{help}");
    }
}

#[test]
fn the_html_report_is_self_contained() {
    let node = TestNode::start();
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("report.html");
    let html = path.to_str().unwrap();
    node.load("stampede", &["--count", "300", "--html", html]).clean();
    let page = std::fs::read_to_string(&path).unwrap();
    assert_eq!(page.matches("<svg").count(), 4, "four plots");
    assert!(page.contains("Refusals by code") && page.contains("sold_out"));
    // The SVG namespace looks like a URL but is never fetched.
    let fetched = page.replace("http://www.w3.org/2000/svg", "");
    assert!(!fetched.contains("http://"));
    for outside in ["<script", "<link", "src=", "https://", "url("] {
        assert!(!page.contains(outside), "{outside}");
    }
}

#[test]
fn the_text_report_includes_the_audit() {
    let node = TestNode::start();
    let output = qiang_load(&["run", "stampede", "--target", &node.address, "--count", "200"]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{text}");
    assert!(text.contains("audit: clean. 200 orders against 101 flows"), "{text}");
    assert!(text.contains("sold_out"), "{text}");
}
