//! Framing. A frame is `[length u32][crc32c u32][body]`, little-endian. The body is a sequence of
//! messages, each `[id u64][kind u8][length u32][payload]`.
//!
//! Invariant: a truncated or corrupt frame closes its connection.

use std::collections::VecDeque;
use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

/// Maximum bytes of a frame's body. The largest message, a log entry, fits within this limit. The
/// limit is still far too small to exhaust a node's memory.
pub const FRAME_BYTES_MAX: usize = 64 << 20;

/// Once a frame has reached this size, no more messages are added to it. This limits the delay of
/// its first message.
pub const FRAME_BYTES_FULL: usize = 256 << 10;

const HEAD_BYTES: usize = 8;
const MESSAGE_HEAD_BYTES: usize = 13;

const _: () = assert!(qiang_engine::limits::ENTRY_BYTES_MAX < FRAME_BYTES_MAX);
const _: () = assert!(FRAME_BYTES_FULL < FRAME_BYTES_MAX && FRAME_BYTES_MAX < u32::MAX as usize);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerMessage {
    /// Matches a response to its request.
    pub id: u64,
    /// The type of the payload.
    pub kind: u8,
    pub payload: Bytes,
}

/// A frame being written.
#[derive(Debug, Default)]
pub struct FrameWriter {
    bytes: BytesMut,
    last_id: u64,
}

impl FrameWriter {
    /// Adds a message.
    pub fn push(&mut self, id: u64, kind: u8, payload: &[u8]) {
        if self.bytes.is_empty() {
            self.bytes.put_bytes(0, HEAD_BYTES);
        }

        self.bytes.put_u64_le(id);
        self.bytes.put_u8(kind);
        self.bytes.put_u32_le(
            u32::try_from(payload.len()).expect("payloads are bounded by their senders"),
        );
        self.bytes.put_slice(payload);
        self.last_id = id;
    }

    /// Whether the frame must be finished before this payload is added.
    fn is_full_for(&self, payload: &[u8]) -> bool {
        let would_overflow =
            self.bytes.len() + MESSAGE_HEAD_BYTES + payload.len() > FRAME_BYTES_MAX;
        self.bytes.len() >= FRAME_BYTES_FULL || !self.is_empty() && would_overflow
    }

    fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Finishes the frame, which must hold at least one message. The writer is then empty.
    pub fn finish(&mut self) -> BytesMut {
        assert!(!self.is_empty(), "a frame holds at least one message");

        let mut frame = self.bytes.split();
        let body = frame.len() - HEAD_BYTES;
        let length = u32::try_from(body).expect("payloads are bounded by their senders");
        let crc = crc32c::crc32c(&frame[HEAD_BYTES..]);

        frame[0..4].copy_from_slice(&length.to_le_bytes());
        frame[4..8].copy_from_slice(&crc.to_le_bytes());
        frame
    }
}

/// Outgoing messages, packed into as few frames as possible.
#[derive(Debug, Default)]
pub struct Outbox {
    full: VecDeque<Frame>,
    open: FrameWriter,
}

/// A finished frame.
#[derive(Debug)]
pub struct Frame {
    /// The encoded frame.
    pub bytes: BytesMut,
    /// The id of its last message.
    pub last_id: u64,
}

impl Outbox {
    /// Adds a message.
    pub fn push(&mut self, id: u64, kind: u8, payload: &[u8]) {
        if self.open.is_full_for(payload) {
            let full = self.finish_open();
            self.full.push_back(full);
        }
        self.open.push(id, kind, payload);
    }

    /// Whether no message is queued.
    pub fn is_empty(&self) -> bool {
        self.full.is_empty() && self.open.is_empty()
    }

    /// The approximate number of queued bytes.
    pub fn bytes(&self) -> usize {
        let full_bytes: usize = self.full.iter().map(|frame| frame.bytes.len()).sum();
        full_bytes + self.open.bytes.len()
    }

    /// Takes the next frame to send.
    pub fn take(&mut self) -> Option<Frame> {
        if let Some(frame) = self.full.pop_front() {
            return Some(frame);
        }
        if self.open.is_empty() { None } else { Some(self.finish_open()) }
    }

    fn finish_open(&mut self) -> Frame {
        let last_id = self.open.last_id;
        let bytes = self.open.finish();
        Frame { bytes, last_id }
    }
}

/// Whether a payload fits into a frame.
pub fn fits(payload: &[u8]) -> bool {
    payload.len() + MESSAGE_HEAD_BYTES <= FRAME_BYTES_MAX
}

fn to_error(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Names the mistake if `start` is the beginning of an HTTP message. As a length, it is too large
/// for any frame.
fn http_mistake(start: &[u8]) -> Option<&'static str> {
    match start {
        b"HTTP" => Some(
            "this is an HTTP address, not a peer address: use the node's peer.listen or peer.advertise, whose default port is 7500",
        ),
        b"GET " | b"HEAD" | b"POST" | b"PUT " | b"PATC" | b"DELE" => Some(
            "an HTTP request arrived at the peer port: give its client the node's http.listen, whose default port is 7400",
        ),
        _ => None,
    }
}

/// Reads one frame and passes its messages to `take`. Returns false at the end of the stream. A
/// body longer than `bytes_max` is rejected before it is read.
pub async fn read_frame(
    from: &mut (impl AsyncRead + Unpin),
    bytes_max: usize,
    mut take: impl FnMut(PeerMessage),
) -> io::Result<bool> {
    let mut head = [0u8; HEAD_BYTES];
    match from.read_exact(&mut head).await {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
        Err(error) => return Err(error),
    }

    let length = u32::from_le_bytes(head[0..4].try_into().expect("four bytes")) as usize;
    let crc = u32::from_le_bytes(head[4..8].try_into().expect("four bytes"));
    if length > bytes_max {
        if let Some(mistake) = http_mistake(&head[..4]) {
            return Err(to_error(mistake.to_owned()));
        }
        return Err(to_error(format!(
            "a frame of {length} bytes is longer than the {bytes_max} allowed here: the sender is not a qiang node, or has an incompatible version"
        )));
    }

    // Unlike `read_exact`, this need not fill the buffer with zeros first.
    let mut body = BytesMut::with_capacity(length).limit(length);
    while body.has_remaining_mut() {
        if from.read_buf(&mut body).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let body = body.into_inner();

    if crc32c::crc32c(&body) != crc {
        return Err(to_error(format!("a frame of {length} bytes fails its checksum")));
    }

    let mut body = body.freeze();
    while !body.is_empty() {
        if body.len() < MESSAGE_HEAD_BYTES {
            return Err(to_error("a frame ends within a message's head".to_owned()));
        }
        let id = body.get_u64_le();
        let kind = body.get_u8();
        let length = body.get_u32_le() as usize;

        if body.len() < length {
            return Err(to_error("a frame ends within a message".to_owned()));
        }
        let payload = body.split_to(length);
        take(PeerMessage { id, kind, payload });
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read_all(mut bytes: &[u8]) -> Vec<PeerMessage> {
        let mut messages = Vec::new();
        while read_frame(&mut bytes, FRAME_BYTES_MAX, |message| {
            messages.push(message);
        })
        .await
        .expect("intact frames")
        {}
        messages
    }

    #[tokio::test]
    async fn queued_messages_are_packed_into_few_frames_in_order() {
        let mut outbox = Outbox::default();
        assert!(outbox.is_empty() && outbox.take().is_none());
        let large = vec![7; FRAME_BYTES_FULL / 2];
        for id in 1..=5 {
            outbox.push(id, 3, &large);
        }
        let frames: Vec<Frame> = std::iter::from_fn(|| outbox.take()).collect();
        let ends: Vec<u64> = frames.iter().map(|frame| frame.last_id).collect();
        assert_eq!(ends, [2, 4, 5]);
        assert!(outbox.is_empty());
        let bytes: Vec<u8> = frames.into_iter().flat_map(|frame| frame.bytes.to_vec()).collect();
        let messages = read_all(&bytes).await;
        let ids: Vec<u64> = messages.iter().map(|message| message.id).collect();
        assert_eq!(ids, [1, 2, 3, 4, 5]);
        assert!(messages.iter().all(|m| m.kind == 3 && m.payload == large));
    }

    #[test]
    fn a_message_of_maximum_size_gets_its_own_frame() {
        let mut outbox = Outbox::default();
        let longest = vec![7; FRAME_BYTES_MAX - MESSAGE_HEAD_BYTES];
        assert!(fits(&longest));
        outbox.push(1, 3, b"short");
        outbox.push(2, 3, &longest);
        outbox.push(3, 3, b"short");
        let frames: Vec<Frame> = std::iter::from_fn(|| outbox.take()).collect();
        let ends: Vec<u64> = frames.iter().map(|frame| frame.last_id).collect();
        assert_eq!(ends, [1, 2, 3]);
        let body = |frame: &Frame| frame.bytes.len() - HEAD_BYTES;
        assert!(frames.iter().map(body).all(|bytes| bytes <= FRAME_BYTES_MAX));
    }
}
