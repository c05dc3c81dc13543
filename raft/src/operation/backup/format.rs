//! The backup file format. A file is written once and read sequentially, using only `Write` and
//! `Read`.
//!
//! ```text
//! head    "QIANGBAK", version u32
//! frame*  kind u8, length u32, payload, checksum u32
//!   header     the encoded header, which lists every group and its cut
//!   data       at most one block of the current group's state
//!   group end  total bytes of the group's state, u64
//!   end        total bytes of all groups' states, u64
//! ```
//! The header frame comes first and lists the groups. The groups follow in that order, each as data
//! frames and a group end frame. The end frame comes last. Integers are little-endian. Each
//! checksum is the CRC-32C of all preceding bytes of the file, except earlier checksums. So the
//! last checksum covers the whole file.
//!
//! Invariant: the reader detects changed bytes, frames that are lost, moved or repeated, and a
//! truncated or extended file. It reports a damaged frame before returning that frame's content.
//! Any other damage is reported by the end of the file.

use std::io::{self, Read, Write};

use qiang_engine::routing::LogLayout;
use qiang_engine::{UnixMs, codec, protocol};
use qiang_storage::GroupId;
use serde::{Deserialize, Serialize};

use crate::replication::log::group_id::META_GROUP;

const MAGIC: &[u8; 8] = b"QIANGBAK";

/// The format version that is written, and the newest that can be read.
pub const VERSION: u32 = 1;

/// Bytes of state in one frame.
const BLOCK_BYTES: usize = 64 << 10;

/// Maximum payload of a frame, so that a damaged length cannot cause a huge allocation.
const PAYLOAD_BYTES_MAX: usize = 1 << 20;

const _: () = assert!(BLOCK_BYTES <= PAYLOAD_BYTES_MAX);

/// Bytes of a frame before its payload: kind and length.
const FRAME_BYTES: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FrameKind {
    Header = 1,
    Data = 2,
    GroupEnd = 3,
    End = 4,
}

/// The origin and time of a backup, and the cut of every group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub cluster_id: String,
    /// The cluster's incarnation.
    pub incarnation: u64,
    /// The node that wrote the backup.
    pub node_id: u64,
    /// The version of that node's binary.
    pub version: String,
    /// When the backup was taken, by that node's clock.
    pub at: UnixMs,
    /// One cut per group: the shard logs in order, then the meta group.
    pub cuts: Vec<Cut>,
}

/// The cut of a group: the last log entry whose effect is in the backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    /// The Raft group's number: 0 for sales, 16 for `meta`. Old backups have several sales groups,
    /// numbered from 0.
    pub group: u16,
    /// The entry's index.
    pub index: u64,
    /// The entry's term.
    pub term: u64,
    /// The leader of that term.
    pub leader: u64,
}

impl Header {
    /// How the shards are distributed over logs. An old backup has several logs. `None` if the
    /// number of groups is invalid.
    pub(crate) fn log_layout(&self) -> Option<LogLayout> {
        let logs = self.cuts.len().checked_sub(1)?;
        LogLayout::over(u16::try_from(logs).ok()?)
    }
}

/// The groups of a cluster with this distribution: the shard logs in order, then the meta group.
pub(super) fn groups_of(log_layout: LogLayout) -> impl Iterator<Item = GroupId> {
    (0..log_layout.logs()).map(GroupId).chain([META_GROUP])
}

impl Cut {
    pub(crate) fn group_id(self) -> GroupId {
        GroupId(self.group)
    }
}

/// Why a file is not a usable backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("it cannot be read: {0}")]
    Io(#[from] io::Error),
    /// The file does not start with the magic bytes.
    #[error("it is not a backup")]
    NotABackup,
    #[error(
        "it has format version {found}, but this binary reads only versions up to {VERSION}: use a newer one"
    )]
    Newer {
        /// The file's version.
        found: u32,
    },
    /// The cluster used a newer protocol than this binary supports.
    #[error(
        "its cluster used protocol {active}, but this binary supports only protocols up to {}: use a newer one",
        protocol::NEWEST
    )]
    LaterProtocol {
        /// The cluster's protocol.
        active: u16,
    },
    #[error("it is truncated after {bytes} bytes")]
    CutShort {
        /// Bytes that could be read.
        bytes: u64,
    },
    #[error("it is damaged: {detail}")]
    Damaged { detail: String },
}

pub(super) fn damaged(detail: impl Into<String>) -> BackupError {
    BackupError::Damaged { detail: detail.into() }
}

/// Writes a backup: first the header, then each group's state through `Write`, in the order of the
/// header.
pub struct Writer<W> {
    out: W,
    checksum: u32,
    /// Buffered state that does not fill a block yet.
    block: Vec<u8>,
    group_bytes: u64,
    all_bytes: u64,
}

impl<W: Write> Writer<W> {
    /// Writes the head and the header.
    ///
    /// # Errors
    /// If writing to `out` fails.
    pub fn begin(out: W, header: &Header) -> io::Result<Self> {
        let mut writer = Writer {
            out,
            checksum: 0,
            block: Vec::with_capacity(BLOCK_BYTES),
            group_bytes: 0,
            all_bytes: 0,
        };

        writer.put(MAGIC)?;
        writer.put(&VERSION.to_le_bytes())?;
        writer.frame(FrameKind::Header, &codec::encode(header))?;
        Ok(writer)
    }

    /// Ends the current group. The next byte written belongs to the next group.
    ///
    /// # Errors
    /// If writing to the output fails.
    pub fn end_group(&mut self) -> io::Result<()> {
        self.write_block()?;
        self.frame(FrameKind::GroupEnd, &self.group_bytes.to_le_bytes())?;
        self.all_bytes += self.group_bytes;
        self.group_bytes = 0;
        Ok(())
    }

    /// Writes the end frame, flushes the output and returns it.
    ///
    /// # Errors
    /// If writing to the output fails.
    pub fn finish(mut self) -> io::Result<W> {
        self.frame(FrameKind::End, &self.all_bytes.to_le_bytes())?;
        self.out.flush()?;
        Ok(self.out)
    }

    fn write_block(&mut self) -> io::Result<()> {
        if self.block.is_empty() {
            return Ok(());
        }

        let block = std::mem::take(&mut self.block);
        self.frame(FrameKind::Data, &block)?;
        self.group_bytes += block.len() as u64;
        self.block = block;
        self.block.clear();
        Ok(())
    }

    fn frame(&mut self, kind: FrameKind, payload: &[u8]) -> io::Result<()> {
        let length = u32::try_from(payload.len()).map_err(io::Error::other)?;
        if payload.len() > PAYLOAD_BYTES_MAX {
            return Err(io::Error::other(format!("a frame of {length} bytes is too large")));
        }

        self.put(&[kind as u8])?;
        self.put(&length.to_le_bytes())?;
        self.put(payload)?;
        self.out.write_all(&self.checksum.to_le_bytes())
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum = crc32c::crc32c_append(self.checksum, bytes);
        self.out.write_all(bytes)
    }
}

impl<W: Write> Write for Writer<W> {
    fn write(&mut self, content: &[u8]) -> io::Result<usize> {
        let count = content.len().min(BLOCK_BYTES - self.block.len());
        self.block.extend_from_slice(&content[..count]);
        if self.block.len() == BLOCK_BYTES {
            self.write_block()?;
        }
        Ok(count)
    }

    /// Does nothing: a block is written when it is full or when the group ends.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads a backup: first the header, then each group's state through `Read`.
pub struct Reader<R> {
    input: R,
    checksum: u32,
    /// Bytes of the file consumed so far.
    position: u64,
    header: Header,
    /// Number of groups started so far.
    groups_started: usize,
    in_group: bool,
    block: Vec<u8>,
    taken: usize,
    group_bytes: u64,
    all_bytes: u64,
}

impl<R: Read> Reader<R> {
    /// Reads the head and the header.
    ///
    /// # Errors
    /// See [`BackupError`].
    pub fn begin(input: R) -> Result<Self, BackupError> {
        let empty_header = Header {
            cluster_id: String::new(),
            incarnation: 0,
            node_id: 0,
            version: String::new(),
            at: UnixMs(0),
            cuts: Vec::new(),
        };
        let mut reader = Reader {
            input,
            checksum: 0,
            position: 0,
            header: empty_header,
            groups_started: 0,
            in_group: false,
            block: Vec::new(),
            taken: 0,
            group_bytes: 0,
            all_bytes: 0,
        };

        let mut magic = [0; MAGIC.len()];
        reader.take_bytes(&mut magic)?;
        if &magic != MAGIC {
            return Err(BackupError::NotABackup);
        }

        let found = reader.take_u32()?;
        if found > VERSION {
            return Err(BackupError::Newer { found });
        }

        let (kind, payload) = reader.frame()?;
        if kind != FrameKind::Header {
            return Err(damaged("it does not begin with a header"));
        }
        let to_error = |error| damaged(format!("its header cannot be read: {error}"));
        reader.header = codec::decode(&payload).map_err(to_error)?;

        let listed_groups = || reader.header.cuts.iter().map(|cut| cut.group_id());
        let lists_all = |log_layout| listed_groups().eq(groups_of(log_layout));
        if !reader.header.log_layout().is_some_and(lists_all) {
            return Err(damaged("its header does not list every group"));
        }
        Ok(reader)
    }

    /// The backup's header.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Advances to the next group, so that further reads return its state. After the last group,
    /// verifies the end of the file and returns `None`. Unread data of the previous group is
    /// skipped, but still verified.
    ///
    /// # Errors
    /// See [`BackupError`].
    pub fn next_group(&mut self) -> Result<Option<Cut>, BackupError> {
        self.skip_group()?;
        if let Some(cut) = self.header.cuts.get(self.groups_started) {
            self.groups_started += 1;
            self.in_group = true;
            self.group_bytes = 0;
            return Ok(Some(*cut));
        }

        let (kind, payload) = self.frame()?;
        if kind != FrameKind::End || payload != self.all_bytes.to_le_bytes() {
            return Err(damaged("its end frame is missing or wrong"));
        }
        if self.input.read(&mut [0])? != 0 {
            return Err(damaged("it has extra data after its end"));
        }
        Ok(None)
    }

    /// Skips the rest of the current group. Returns the total bytes of its state.
    ///
    /// # Errors
    /// See [`BackupError`].
    pub fn skip_group(&mut self) -> Result<u64, BackupError> {
        while self.in_group {
            self.next_block()?;
        }
        Ok(self.group_bytes)
    }

    fn next_block(&mut self) -> Result<(), BackupError> {
        let (kind, payload) = self.frame()?;
        self.taken = 0;
        self.block.clear();

        match kind {
            FrameKind::Data if !payload.is_empty() => {
                self.group_bytes += payload.len() as u64;
                self.block = payload;
                Ok(())
            }
            FrameKind::GroupEnd if payload == self.group_bytes.to_le_bytes() => {
                self.in_group = false;
                self.all_bytes += self.group_bytes;
                Ok(())
            }
            kind => {
                Err(damaged(format!("unexpected {kind:?} frame before byte {}", self.position)))
            }
        }
    }

    fn frame(&mut self) -> Result<(FrameKind, Vec<u8>), BackupError> {
        let mut head = [0; FRAME_BYTES];
        self.take_bytes(&mut head)?;
        let [kind, length @ ..] = head;

        let kind = match kind {
            1 => FrameKind::Header,
            2 => FrameKind::Data,
            3 => FrameKind::GroupEnd,
            4 => FrameKind::End,
            other => {
                return Err(damaged(format!(
                    "unknown frame kind {other} before byte {}",
                    self.position
                )));
            }
        };

        let length = u32::from_le_bytes(length) as usize;
        if length > PAYLOAD_BYTES_MAX {
            return Err(damaged(format!(
                "a frame before byte {} claims {length} bytes",
                self.position
            )));
        }

        let mut payload = std::mem::take(&mut self.block);
        payload.resize(length, 0);
        self.take_bytes(&mut payload)?;

        // The stored checksum does not cover itself, so `fill` reads it instead of `take_bytes`.
        let expected = self.checksum;
        let mut found = [0; 4];
        self.fill(&mut found)?;
        if u32::from_le_bytes(found) != expected {
            return Err(damaged(format!(
                "the data before byte {} does not match its checksum",
                self.position
            )));
        }
        Ok((kind, payload))
    }

    fn take_u32(&mut self) -> Result<u32, BackupError> {
        let mut bytes = [0; 4];
        self.take_bytes(&mut bytes)?;
        Ok(u32::from_le_bytes(bytes))
    }

    /// Reads bytes and adds them to the checksum.
    fn take_bytes(&mut self, bytes: &mut [u8]) -> Result<(), BackupError> {
        self.fill(bytes)?;
        self.checksum = crc32c::crc32c_append(self.checksum, bytes);
        Ok(())
    }

    /// Like `read_exact`, but the error has the length of a truncated file.
    fn fill(&mut self, mut bytes: &mut [u8]) -> Result<(), BackupError> {
        while !bytes.is_empty() {
            match self.input.read(bytes) {
                Ok(0) => break,
                Ok(count) => {
                    self.position += count as u64;
                    bytes = &mut bytes[count..];
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break,
                Err(error) => return Err(error.into()),
            }
        }

        if bytes.is_empty() { Ok(()) } else { Err(BackupError::CutShort { bytes: self.position }) }
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }

        while self.taken == self.block.len() {
            if !self.in_group {
                return Ok(0);
            }
            self.next_block().map_err(|error| match error {
                BackupError::Io(error) => error,
                error => io::Error::new(io::ErrorKind::InvalidData, error),
            })?;
        }

        let count = buffer.len().min(self.block.len() - self.taken);
        buffer[..count].copy_from_slice(&self.block[self.taken..self.taken + count]);
        self.taken += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests;
