//! An HTTPS connection from a virtual host to a qiang node.
//!
//! Invariant: after an error, the caller drops the connection, so no response is read for another
//! request.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use qiang_tests::Host;
use serde_json::Value;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, StreamOwned};

use super::{RESPONSE_TIMEOUT, connect, require};

pub struct Https {
    stream: BufReader<StreamOwned<ClientConnection, TcpStream>>,
    node: SocketAddr,
}

impl Https {
    pub fn connect(from: &Host, node: SocketAddr, tls: &Arc<ClientConfig>) -> io::Result<Self> {
        let session = ClientConnection::new(Arc::clone(tls), node.ip().into());
        let session = session.map_err(io::Error::other)?;
        let stream = StreamOwned::new(session, connect(from, node, RESPONSE_TIMEOUT)?);
        Ok(Self { stream: BufReader::new(stream), node })
    }

    /// Sends a `POST` if there is a body, and otherwise a `GET`. Returns the status and the body.
    pub fn request(
        &mut self,
        token: &str,
        path: &str,
        body: Option<&Value>,
    ) -> io::Result<(u16, Value)> {
        let method = if body.is_some() { "POST" } else { "GET" };
        let body = body.map_or_default(Value::to_string);
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: {}\r\nauthorization: Bearer {token}\r\n\
             content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            self.node,
            body.len()
        );
        self.stream.get_mut().write_all(request.as_bytes())?;
        self.stream.get_mut().flush()?;

        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            let length = self.stream.read_line(&mut head)?;
            require(length > 0, "the node closed the connection")?;
        }
        let status = head.split(' ').nth(1).and_then(|it| it.parse().ok());
        let mut lines = head.lines();
        let length = lines.find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        let (Some(status), Some(length)) = (status, length) else {
            panic!("a response lacks its status or its length: {head}");
        };
        let mut body = vec![0; length];
        self.stream.read_exact(&mut body)?;
        Ok((status, serde_json::from_slice(&body)?))
    }
}
