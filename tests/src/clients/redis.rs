//! A minimal Redis (RESP) client, and a real Redis server for comparison.
//!
//! Invariant: every read has a timeout, and a server never outlives the test that started it.

use crate::{free_port, wait_until};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Long enough for a busy machine.
const REPLY_WITHIN: Duration = Duration::from_secs(20);

const START_WITHIN: Duration = Duration::from_secs(20);

/// A client connection.
#[derive(Debug)]
pub struct RedisClient {
    stream: BufReader<TcpStream>,
}

impl RedisClient {
    /// Connects to `host:port`.
    #[track_caller]
    pub fn connect(address: &str) -> Self {
        let stream = TcpStream::connect(address)
            .unwrap_or_else(|error| panic!("connecting to {address}: {error}"));
        stream.set_nodelay(true).expect("a TCP option");
        let deadline = stream.set_read_timeout(Some(REPLY_WITHIN));
        deadline.expect("a TCP option");
        Self { stream: BufReader::new(stream) }
    }

    /// Sends a command whose arguments are separated by spaces, and returns the reply in the format
    /// of [`Self::read`].
    #[track_caller]
    pub fn call(&mut self, command: &str) -> String {
        self.pipeline(&[command]).remove(0)
    }

    /// Pipelines the commands and returns their replies.
    #[track_caller]
    pub fn pipeline(&mut self, commands: &[&str]) -> Vec<String> {
        let sent: String = commands
            .iter()
            .map(|command| encode(&command.split(' ').collect::<Vec<_>>()))
            .collect();
        self.send(sent);
        commands.iter().map(|_| self.read()).collect()
    }

    /// Like [`Self::call`], for arguments that may contain spaces.
    #[track_caller]
    pub fn call_args(&mut self, words: &[&str]) -> String {
        self.send(encode(words));
        self.read()
    }

    /// Sends bytes. It is not an error if the server has closed the connection.
    pub fn send(&mut self, bytes: impl AsRef<[u8]>) {
        let _ = self.stream.get_mut().write_all(bytes.as_ref());
    }

    /// Asserts that exactly these bytes come next.
    #[track_caller]
    pub fn expect(&mut self, bytes: &str) {
        let mut read = vec![0; bytes.len()];
        self.stream.read_exact(&mut read).expect("so many bytes");
        assert_eq!(String::from_utf8_lossy(&read), bytes);
    }

    /// Reads the next reply as text: a plain string, `-` followed by an error, `nil`, `[a, b]` or
    /// `{a: b}`. Returns `closed` at the end of the stream.
    #[track_caller]
    pub fn read(&mut self) -> String {
        let mut line = String::new();
        match self.stream.read_line(&mut line) {
            Ok(0) => return "closed".to_owned(),
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => {
                return "closed".to_owned();
            }
            read => read.expect("a reply before the timeout"),
        };

        let line = line.strip_suffix("\r\n").expect("a whole line");
        let (kind, rest) = line.split_at(1);
        let mut parts = |count: usize| -> Vec<String> { (0..count).map(|_| self.read()).collect() };
        let count = || rest.parse().unwrap_or_else(|_| panic!("a length: {line}"));

        match kind {
            "+" | ":" => rest.to_owned(),
            "-" => line.to_owned(),
            "_" => "nil".to_owned(),
            "$" if rest == "-1" => "nil".to_owned(),
            "$" => {
                let mut text = vec![0; count() + 2];
                self.stream.read_exact(&mut text).expect("a whole text");
                text.truncate(text.len() - 2);
                String::from_utf8(text).expect("UTF-8")
            }
            "*" => format!("[{}]", parts(count()).join(", ")),
            "%" => {
                let fields = parts(2 * count());
                let fields = fields.chunks(2).map(|field| field.join(": "));
                format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
            }
            _ => panic!("invalid RESP reply: {line}"),
        }
    }
}

/// Encodes a command as a RESP array.
fn encode(words: &[&str]) -> String {
    let words = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
    let words: Vec<String> = words.collect();
    format!("*{}\r\n{}", words.len(), words.concat())
}

/// An empty Redis server without persistence.
#[derive(Debug)]
pub struct RedisServer {
    child: Child,
    address: String,
}

impl RedisServer {
    /// Starts the server, or returns `None` if `redis-server` is not installed.
    #[track_caller]
    pub fn start() -> Option<Self> {
        let port = free_port().to_string();
        let child = Command::new("redis-server")
            .args(["--port", &port, "--bind", "127.0.0.1", "--save", ""])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .ok()?;
        let address = format!("127.0.0.1:{port}");
        let server = Self { child, address };
        wait_until(START_WITHIN, "Redis listens", || {
            TcpStream::connect(&server.address).map_err(|error| error.to_string())
        });
        Some(server)
    }

    /// The server's address, as `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
