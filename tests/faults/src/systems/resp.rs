//! A connection from a virtual host to a Valkey server or a Sentinel.
//!
//! Invariant: after an error, the caller drops the connection, so no reply is read for another
//! command.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use qiang_tests::Host;
use serde_json::Value;

use super::{connect, require};

pub struct Resp(BufReader<TcpStream>);

impl Resp {
    /// `timeout` applies to each reply.
    pub fn connect(from: &Host, server: SocketAddr, timeout: Duration) -> io::Result<Self> {
        Ok(Self(BufReader::new(connect(from, server, timeout)?)))
    }

    pub fn set_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.0.get_ref().set_read_timeout(Some(timeout))
    }

    pub fn call(&mut self, command: &[&str]) -> io::Result<Value> {
        Ok(self.pipeline(&[command])?.remove(0))
    }

    /// Sends the commands at once. It is an error if any reply is one.
    pub fn pipeline(&mut self, commands: &[&[&str]]) -> io::Result<Vec<Value>> {
        let mut bytes = Vec::new();
        for command in commands {
            write!(bytes, "*{}\r\n", command.len())?;
            for word in *command {
                write!(bytes, "${}\r\n{word}\r\n", word.len())?;
            }
        }
        self.0.get_mut().write_all(&bytes)?;
        commands.iter().map(|_| self.read()).collect()
    }

    /// Whether a subscription has a message, or has ended. It does not wait.
    pub fn has_message(&mut self) -> io::Result<bool> {
        self.0.get_ref().set_nonblocking(true)?;
        match self.0.fill_buf() {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn read(&mut self) -> io::Result<Value> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        require(line.ends_with("\r\n"), "the server closed the connection")?;
        let (kind, rest) = line.trim_end().split_at(1);
        match (kind, rest.parse::<i64>()) {
            ("+", _) => Ok(rest.into()),
            ("-", _) => Err(io::Error::other(rest.to_owned())),
            (":", Ok(number)) => Ok(number.into()),
            ("$" | "*", Ok(-1)) => Ok(Value::Null),
            ("*", Ok(count)) => (0..count).map(|_| self.read()).collect(),
            ("$", Ok(length)) => {
                let mut text = vec![0; length.unsigned_abs() as usize + "\r\n".len()];
                self.0.read_exact(&mut text)?;
                Ok(String::from_utf8_lossy(&text).trim_end().into())
            }
            _ => panic!("invalid reply: {line}"),
        }
    }
}

/// A value from a reply in which names and values alternate.
pub fn field<'a>(reply: &'a Value, name: &str) -> &'a Value {
    let mut pairs = reply.as_array().into_iter().flat_map(|all| all.chunks(2));
    let pair = pairs.find(|pair| pair[0] == name);
    pair.map_or(&Value::Null, |pair| &pair[1])
}
