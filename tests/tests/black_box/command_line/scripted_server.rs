//! An HTTP server with fixed responses, for cases that are hard to provoke on a real node.

use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::thread;

/// An error response as a node writes it.
pub(super) fn problem(status: u16, code: &str) -> (u16, Value) {
    let kind = format!("urn:problem-type:qiang:{code}");
    (status, json!({"type": kind, "code": code}))
}

/// Starts a server that gives these responses in order and then repeats the last one. Returns its
/// address.
pub(super) fn start(responses: Vec<(u16, Value)>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address").to_string();
    thread::spawn(move || {
        for (number, stream) in listener.incoming().enumerate() {
            let mut stream = BufReader::new(stream.expect("a connection"));
            let head = stream.by_ref().lines().map_while(Result::ok);
            let head: Vec<String> = head.take_while(|line| !line.is_empty()).collect();
            let length = |line: &String| line.strip_prefix("content-length: ")?.parse().ok();
            let mut body = vec![0; head.iter().find_map(length).unwrap_or(0)];
            stream.read_exact(&mut body).expect("the body");
            let (status, body) = &responses[number.min(responses.len() - 1)];
            let body = body.to_string();
            let length = body.len();
            let response = format!(
                "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
            );
            let sent = stream.get_mut().write_all(response.as_bytes());
            sent.expect("the client reads");
        }
    });
    address
}
