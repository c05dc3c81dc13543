//! The socket of a fast-path connection, with its readiness and its unsent responses.
//!
//! Invariant: the poller reports only changes of readiness. So the socket counts as readable until
//! a read has emptied it.

use std::io::{self, ErrorKind};
use std::net::Shutdown;
use std::time::Instant;

use mio::net::TcpStream;

use crate::serving::connection::stream::ClientStream;

/// Maximum size of unsent responses. Beyond it, the node reads no further requests until the client
/// has read some responses.
const WRITE_BUFFER_BYTES_MAX: usize = 64 << 10;

/// The largest write buffer that is kept once it is empty. It holds the response to a batch of
/// about 100 settles.
const WRITE_BUFFER_BYTES_KEPT: usize = 64 << 10;

/// The capacity of the buffer that replaces a larger one.
const WRITE_BUFFER_BYTES_NEW: usize = 16 << 10;

/// Whether the socket has data to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReadState {
    Empty,
    Readable,
    /// Data is available, followed by EOF.
    ReadableThenEof,
    /// The client has closed its sending side.
    Eof,
}

pub(super) struct BufferedSocket {
    pub(super) stream: ClientStream<TcpStream>,
    input: ReadState,
    write_buffer: Vec<u8>,
    /// How many bytes of `write_buffer` have been sent.
    sent: usize,
    write_blocked_since: Option<Instant>,
}

impl BufferedSocket {
    pub(super) fn new(stream: ClientStream) -> Self {
        BufferedSocket {
            stream: stream.map_socket(TcpStream::from_std),
            input: ReadState::Readable,
            write_buffer: Vec::new(),
            sent: 0,
            write_blocked_since: None,
        }
    }

    /// Marks the socket as readable. `is_last` means that the client has closed its sending side.
    pub(super) fn on_readable(&mut self, is_last: bool) {
        self.input = match self.input {
            ReadState::Empty | ReadState::Readable if is_last => ReadState::ReadableThenEof,
            ReadState::Empty => ReadState::Readable,
            known => known,
        };
    }

    pub(super) fn is_readable(&self) -> bool {
        matches!(self.input, ReadState::Readable | ReadState::ReadableThenEof)
    }

    /// Whether all input was read, and the client sends no more.
    pub(super) fn is_at_eof(&self) -> bool {
        self.input == ReadState::Eof
    }

    /// Reads the next bytes, if any are available.
    pub(super) fn receive<'b>(&mut self, buffer: &'b mut [u8]) -> io::Result<Option<&'b [u8]>> {
        while self.is_readable() {
            match self.stream.read(buffer) {
                Ok(received) if received.length == 0 => self.input = ReadState::Eof,
                Ok(received) => {
                    // It is safe to stop reading: later data triggers a new readiness event.
                    if received.is_drained && self.input == ReadState::Readable {
                        self.input = ReadState::Empty;
                    }
                    return Ok(Some(&buffer[..received.length]));
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.input = ReadState::Empty;
                }
                Err(error) => {
                    self.input = ReadState::Eof;
                    return Err(error);
                }
            }
        }
        Ok(None)
    }

    /// The buffer to which responses are appended.
    pub(super) fn output(&mut self) -> &mut Vec<u8> {
        &mut self.write_buffer
    }

    /// Whether more responses may be appended.
    pub(super) fn has_output_room(&self) -> bool {
        self.write_buffer.len() < WRITE_BUFFER_BYTES_MAX
    }

    /// Empties the write buffer if all its bytes were sent.
    pub(super) fn release_sent_output(&mut self) {
        if self.sent == self.write_buffer.len() {
            self.sent = 0;
            self.write_buffer.clear();
            if self.write_buffer.capacity() > WRITE_BUFFER_BYTES_KEPT {
                // `shrink_to` would copy the old bytes.
                self.write_buffer = Vec::with_capacity(WRITE_BUFFER_BYTES_NEW);
            }
        }
    }

    /// The time when writes started to block because the client is not reading.
    pub(super) fn write_blocked_since(&self) -> Option<Instant> {
        self.write_blocked_since
    }

    /// Writes to the socket once. Returns whether it accepted any bytes of the write buffer.
    pub(super) fn send(&mut self, now: Instant) -> io::Result<bool> {
        loop {
            match self.stream.send(&self.write_buffer[self.sent..]) {
                Ok(taken) => {
                    self.sent += taken;
                    self.write_blocked_since = None;
                    return Ok(taken > 0);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.write_blocked_since.get_or_insert(now);
                    return Ok(false);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Stops reading and drops the unsent output, because the client has disconnected. Returns
    /// whether there was any.
    pub(super) fn on_disconnected(&mut self) -> bool {
        self.input = ReadState::Eof;
        self.write_blocked_since = None;
        std::mem::replace(&mut self.sent, self.write_buffer.len()) < self.write_buffer.len()
    }

    /// Shuts down the sending side.
    pub(super) fn end_output(&mut self) {
        // Errors are ignored, because the connection is about to close.
        let _ = self.stream.close_tls();
        let _ = self.stream.socket.shutdown(Shutdown::Write);
    }
}
