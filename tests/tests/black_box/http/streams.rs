//! A streamed response that fails never ends like a complete one. In HTTP/1.0 a body has no end
//! marker, so only a reset of the connection can show the failure.

use qiang_tests::Node;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const TOKEN: &str = "admin-0123456789abcdef0123456789abcdef";

/// Long enough for a busy machine.
const WITHIN: Duration = Duration::from_secs(30);

/// Sends an HTTP/1.0 request, and waits until its response has begun.
fn begin(node: &Node, path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(node.http_address()).expect("a connection");
    stream.set_read_timeout(Some(WITHIN)).expect("a TCP option");
    let request = format!("GET {path} HTTP/1.0\r\nauthorization: Bearer {TOKEN}\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("it is sent");
    let mut status = [0; 12];
    stream.read_exact(&mut status).expect("a status line");
    assert_eq!(&status, b"HTTP/1.0 200");
    stream
}

fn rest(stream: TcpStream) -> Result<String, ErrorKind> {
    io::read_to_string(stream).map_err(|error| error.kind())
}

#[test]
fn a_complete_stream_ends_with_a_normal_close() {
    let node = Node::start();
    node.promotion("A").create();
    let rest = rest(begin(&node, "/v1/promotions.csv")).expect("a normal close");
    assert!(rest.contains("\r\nA,"), "{rest}");
}

#[test]
fn a_stream_that_the_node_aborts_ends_with_a_reset() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let file = home.path().join("tokens");
    std::fs::write(&file, TOKEN).expect("a file");
    let tokens = format!("@{}", file.display());
    let node = Node::builder().env("QIANG_HTTP__ADMIN_TOKENS", &tokens).start();
    let stream = begin(&node, "/v1/events");
    std::fs::write(&file, TOKEN.replace("admin", "other")).expect("a file");
    node.send_sighup();
    assert_eq!(rest(stream), Err(ErrorKind::ConnectionReset));
}

#[test]
fn a_stream_of_a_node_that_dies_ends_with_a_reset() {
    let mut node = Node::start();
    let stream = begin(&node, "/v1/events");
    node.kill();
    assert_eq!(rest(stream), Err(ErrorKind::ConnectionReset));
}
