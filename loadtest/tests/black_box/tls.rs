//! Runs workloads against a node with TLS and a token, in both protocols.

use super::node::{FinishedRun, TestNode, load_at};

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// A node with a self-signed certificate, and the path of that certificate.
fn secure_node(home: &tempfile::TempDir) -> (TestNode, String) {
    let (certificate, key) = write_certificate(home, "node");
    let node = TestNode::start_with(&[
        ("QIANG_HTTP__TLS_CERTIFICATE", &certificate),
        ("QIANG_HTTP__TLS_KEY", &key),
        ("QIANG_HTTP__ADMIN_TOKENS", TOKEN),
    ]);
    (node, certificate)
}

fn write_certificate(home: &tempfile::TempDir, name: &str) -> (String, String) {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    let write = |extension: &str, pem: String| {
        let path = home.path().join(format!("{name}.{extension}"));
        std::fs::write(&path, pem).expect("a file in the test's directory");
        path.to_str().expect("a plain path").to_owned()
    };
    let key = made.signing_key.serialize_pem();
    (write("pem", made.cert.pem()), write("key", key))
}

#[track_caller]
fn assert_failed(run: &FinishedRun, code: i32, cause: &str) {
    assert_eq!(run.code, Some(code), "{}", run.errors);
    assert!(run.errors.contains(cause), "{}", run.errors);
}

#[test]
fn tls_and_a_token_work_in_both_protocols_and_their_errors_name_the_cause() {
    let home = tempfile::tempdir().unwrap();
    let (node, ca) = secure_node(&home);
    let (https, rediss) = (format!("https://{}", node.address), format!("rediss://{}", node.redis));
    let load = |workload, further: &[&str]| {
        let arguments = ["--promotions", "3", "--connections", "2", "--pipeline", "16"];
        load_at(&https, workload, &[&arguments, further].concat())
    };
    let secure = ["--ca", &ca, "--token", TOKEN, "--count", "300"];
    for protocol in [&[][..], &["--redis", &rediss]] {
        let run = load("checkout", &[&secure, protocol].concat()).clean();
        assert_eq!((run.responses("granted"), run.responses("ok")), (300, 900));
        assert_eq!(run.number("/connections_lost"), 0);
    }
    // A batch and its response span many TLS records and reads.
    let run = load("batch", &["--ca", &ca, "--token", TOKEN, "--count", "3000"]).clean();
    assert_eq!(run.responses("granted"), 3_000);

    let (other_ca, _) = write_certificate(&home, "other");
    assert_failed(&load("hot", &["--ca", &other_ca]), 3, "invalid peer certificate");
    assert_failed(&load("hot", &["--ca", &ca]), 5, "status 401");
    let plaintext = [&secure[..], &["--redis", &node.redis]].concat();
    assert_failed(&load("hot", &plaintext), 3, &node.redis);
}
