//! The format of a snapshot file, which is written once and read sequentially.
//!
//! ```text
//! header   "QIANGSNP", version u32, group u16, index u64, length of meta u32, meta,
//!          checksum u32 of the preceding header bytes
//! block*   length u32 (never 0), checksum u32 of (block number u64, data), data
//! end      0 u32, checksum u32 of (block count u64, total bytes u64), total bytes u64
//! owner    the owner tag, only in a file stored on a node: see `owner_tag`
//! ```
//! Integers are little-endian, and checksums are CRC-32C.
//!
//! Invariant: a reader detects changed bytes, a truncated or extended file, and lost, moved or
//! repeated blocks. It fails before it returns the affected content, or at the latest at the end of
//! the file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::{LastVerified, SnapshotInfo, UNFINISHED, owner_tag};
use crate::directory::owner::Owner;
use crate::directory::sync_directory;
use crate::{GroupId, SnapshotError, TemporarySpace};

const MAGIC: &[u8; 8] = b"QIANGSNP";
const VERSION: u32 = 1;
/// The size of the header before the meta: magic, version, group, index and length.
const HEADER_BYTES: usize = 8 + 4 + 2 + 8 + 4;
/// The maximum content of a block, in bytes.
const BLOCK_BYTES: usize = 64 << 10;
/// The file is synced every time this many blocks (1 MiB) have been written. Syncing a whole
/// snapshot at once would delay the log's syncs by hundreds of milliseconds.
const SYNC_BLOCKS: u64 = 16;
/// The size of the frame before a block's content: length and checksum.
const FRAME_BYTES: usize = 8;
/// The maximum size of the meta, so that a damaged length cannot cause a huge allocation.
const META_BYTES_MAX: usize = 16 << 20;

/// Writes a snapshot. If it is dropped before [`SnapshotWriter::finish`], it deletes its file.
pub struct SnapshotWriter {
    file: File,
    /// The temporary path. `None` once the file has its final name.
    unfinished: Option<PathBuf>,
    path: PathBuf,
    index: u64,
    /// The current block: space for the frame, followed by content.
    block: Vec<u8>,
    blocks: u64,
    content_bytes: u64,
    file_bytes: u64,
    last_verified: Arc<LastVerified>,
    owner: Arc<Owner>,
    space: TemporarySpace,
}

impl SnapshotWriter {
    pub(super) fn create(
        path: &Path,
        group: GroupId,
        index: u64,
        meta: &[u8],
        last_verified: Arc<LastVerified>,
        owner: Arc<Owner>,
        space: TemporarySpace,
    ) -> Result<Self, SnapshotError> {
        let unfinished = unfinished_path(path);
        let fail = |error| SnapshotError::from_io("creating", path, error);
        if meta.len() > META_BYTES_MAX {
            return Err(fail(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("its meta has {} bytes", meta.len()),
            )));
        }

        let file =
            OpenOptions::new().write(true).create_new(true).open(&unfinished).map_err(fail)?;
        let header = header(group, index, meta);

        let mut writer = Self {
            file,
            unfinished: Some(unfinished),
            path: path.to_path_buf(),
            index,
            block: vec![0; FRAME_BYTES],
            blocks: 0,
            content_bytes: 0,
            file_bytes: header.len() as u64,
            last_verified,
            owner,
            space,
        };

        writer.block.reserve_exact(BLOCK_BYTES);
        writer.file.write_all(&header).map_err(fail)?;
        Ok(writer)
    }

    /// Writes the last block and the trailer, syncs the file, renames it and syncs the directory.
    /// The snapshot exists only after this returns.
    ///
    /// # Errors
    /// Any of these steps failed. The unfinished file is then deleted.
    pub fn finish(mut self) -> Result<SnapshotInfo, SnapshotError> {
        self.try_finish().map_err(|error| SnapshotError::from_io("writing", &self.path, error))?;
        self.last_verified.note(self.index);
        Ok(SnapshotInfo { index: self.index, path: self.path.clone(), bytes: self.file_bytes })
    }

    fn try_finish(&mut self) -> io::Result<()> {
        self.write_block()?;

        let total = self.content_bytes.to_le_bytes();
        let mut trailer = 0_u32.to_le_bytes().to_vec();
        trailer.extend_from_slice(&block_checksum(self.blocks, &total).to_le_bytes());
        trailer.extend_from_slice(&total);
        self.file.write_all(&trailer)?;
        self.file_bytes += trailer.len() as u64;
        self.file_bytes += owner_tag::append(&mut self.file, &self.owner)?;

        self.file.sync_all()?;
        if let Some(unfinished) = &self.unfinished {
            fs::rename(unfinished, &self.path)?;
            self.unfinished = None;
        }
        self.path.parent().map_or(Ok(()), sync_directory)
    }

    fn write_block(&mut self) -> io::Result<()> {
        let content = &self.block[FRAME_BYTES..];
        if content.is_empty() {
            return Ok(());
        }

        let checksum = block_checksum(self.blocks, content);
        let length = u32::try_from(content.len()).expect("at most a block");
        self.content_bytes += u64::from(length);
        self.block[..4].copy_from_slice(&length.to_le_bytes());
        self.block[4..FRAME_BYTES].copy_from_slice(&checksum.to_le_bytes());

        self.file.write_all(&self.block)?;
        self.file_bytes += self.block.len() as u64;
        self.space.on_written(self.block.len() as u64);
        self.blocks += 1;
        self.block.truncate(FRAME_BYTES);

        if self.blocks.is_multiple_of(SYNC_BLOCKS) {
            self.file.sync_data()?;
        }
        Ok(())
    }
}

impl Write for SnapshotWriter {
    fn write(&mut self, content: &[u8]) -> io::Result<usize> {
        let free_bytes = BLOCK_BYTES + FRAME_BYTES - self.block.len();
        let taken = &content[..content.len().min(free_bytes)];
        self.block.extend_from_slice(taken);
        if taken.len() == free_bytes {
            self.write_block()?;
        }
        Ok(taken.len())
    }

    /// Does nothing. The content becomes durable when the snapshot is finished.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for SnapshotWriter {
    fn drop(&mut self) {
        if let Some(unfinished) = self.unfinished.take()
            && let Err(error) = fs::remove_file(&unfinished)
        {
            tracing::warn!(path = %unfinished.display(), %error, "cannot delete an unfinished snapshot; the next start retries");
        }
    }
}

/// Reads a snapshot's content. Damage is an `InvalidData` error, or `UnexpectedEof` for a truncated
/// file, and the error names the file. The end of the content is reported only after the file's
/// trailer has been verified.
pub struct SnapshotReader {
    file: BufReader<File>,
    path: PathBuf,
    group: GroupId,
    index: u64,
    meta: Vec<u8>,
    block: Vec<u8>,
    /// The number of bytes of `block` that have been returned.
    taken: usize,
    blocks: u64,
    content_bytes: u64,
    ended: bool,
    /// The file offset of the snapshot's end, before the owner tag. 0 until the reader gets there.
    end_at: u64,
    /// Counts the content bytes that this reader and others have read.
    bytes_read: Arc<AtomicU64>,
}

impl SnapshotReader {
    /// Opens a snapshot file of any group.
    ///
    /// # Errors
    /// The file is missing, or its header is damaged.
    pub fn open(path: &Path) -> Result<Self, SnapshotError> {
        Self::open_counting(path, Arc::default())
    }

    /// Like [`Self::open`], and adds every block that is read or verified to `bytes_read`.
    pub(super) fn open_counting(
        path: &Path,
        bytes_read: Arc<AtomicU64>,
    ) -> Result<Self, SnapshotError> {
        let fail = |error| SnapshotError::from_io("reading", path, error);
        let mut file = BufReader::with_capacity(BLOCK_BYTES, File::open(path).map_err(fail)?);
        let (group, index, meta) =
            read_header(&mut file).map_err(|error| fail(in_file(path, &error)))?;

        Ok(Self {
            file,
            path: path.to_path_buf(),
            group,
            index,
            meta,
            block: Vec::new(),
            taken: 0,
            blocks: 0,
            content_bytes: 0,
            ended: false,
            end_at: 0,
            bytes_read,
        })
    }

    /// Continues at the start of the content. This works even if the file has been deleted.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn rewind(&mut self) -> io::Result<()> {
        let content_at = header(self.group, self.index, &self.meta).len() as u64;
        self.file.seek(SeekFrom::Start(content_at)).map_err(|error| in_file(&self.path, &error))?;

        self.block.clear();
        self.taken = 0;
        self.blocks = 0;
        self.content_bytes = 0;
        self.ended = false;
        Ok(())
    }

    /// The meta that was passed to [`super::SnapshotDir::create`].
    pub fn meta(&self) -> &[u8] {
        &self.meta
    }

    /// The last index the snapshot contains.
    pub fn index(&self) -> u64 {
        self.index
    }

    pub fn group(&self) -> GroupId {
        self.group
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Opens the file at `path` for sending to another node. Also returns the number of bytes to
    /// send, which excludes the owner tag.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn open_for_sending(path: &Path) -> io::Result<(File, u64)> {
        let file = File::open(path)?;
        let (_, bytes) = owner_tag::read(&file)?;
        Ok((file, bytes))
    }

    /// The owner in the file's tag, if it has one.
    pub(super) fn owner(&self) -> io::Result<Option<Owner>> {
        Ok(owner_tag::read(self.file.get_ref())?.0)
    }

    /// Verifies the snapshot and returns its length in bytes. Whatever follows it in the file is
    /// ignored.
    pub(crate) fn verified_len(path: &Path) -> Result<u64, SnapshotError> {
        let mut reader = Self::open(path)?;
        let fail = |error| SnapshotError::from_io("verifying", path, error);

        while reader.end_at == 0 {
            let read = reader.next_block();
            if reader.end_at == 0 {
                read.map_err(fail)?;
            }
        }
        Ok(reader.end_at)
    }

    /// Verifies the whole file with a separate reader, so this reader's position does not change.
    ///
    /// # Errors
    /// The first damage found.
    pub fn verify(&self) -> Result<(), SnapshotError> {
        let mut reader = Self::open_counting(&self.path, self.bytes_read.clone())?;
        while !reader.ended {
            reader
                .next_block()
                .map_err(|error| SnapshotError::from_io("verifying", &self.path, error))?;
        }
        Ok(())
    }

    fn next_block(&mut self) -> io::Result<()> {
        self.try_next_block().map_err(|error| in_file(&self.path, &error))
    }

    fn try_next_block(&mut self) -> io::Result<()> {
        let length = read_u32(&mut self.file)? as usize;
        let expected = read_u32(&mut self.file)?;
        if length == 0 {
            return self.check_end(expected);
        }
        if length > BLOCK_BYTES {
            return Err(invalid(format!("block {} claims {length} bytes", self.blocks)));
        }

        self.block.resize(length, 0);
        self.taken = length;
        self.file.read_exact(&mut self.block)?;
        if block_checksum(self.blocks, &self.block) != expected {
            return Err(invalid(format!("block {} does not match its checksum", self.blocks)));
        }

        self.taken = 0;
        self.blocks += 1;
        self.content_bytes += length as u64;
        self.bytes_read.fetch_add(length as u64, Ordering::Relaxed);
        Ok(())
    }

    fn check_end(&mut self, expected: u32) -> io::Result<()> {
        let mut total = [0; 8];
        self.file.read_exact(&mut total)?;
        if block_checksum(self.blocks, &total) != expected
            || u64::from_le_bytes(total) != self.content_bytes
        {
            return Err(invalid(format!(
                "its trailer after {} blocks does not match its checksum",
                self.blocks
            )));
        }

        self.end_at = self.file.stream_position()?;

        let mut rest = Vec::new();
        let longest = owner_tag::TAG_BYTES_MAX as u64 + 1;
        self.file.by_ref().take(longest).read_to_end(&mut rest)?;
        let is_tag = owner_tag::parse(&rest).is_some_and(|(_, bytes)| bytes == rest.len());
        if !rest.is_empty() && !is_tag {
            return Err(invalid("it has unexpected data after its trailer".into()));
        }

        self.ended = true;
        Ok(())
    }
}

impl Read for SnapshotReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }

        while self.taken == self.block.len() {
            if self.ended {
                return Ok(0);
            }
            self.next_block()?;
            if self.ended {
                return Ok(0);
            }
        }

        let count = buffer.len().min(self.block.len() - self.taken);
        buffer[..count].copy_from_slice(&self.block[self.taken..self.taken + count]);
        self.taken += count;
        Ok(count)
    }
}

/// A unique temporary path in the same directory as `path`.
pub(super) fn unfinished_path(path: &Path) -> PathBuf {
    static NUMBER: AtomicU64 = AtomicU64::new(0);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    path.with_extension(format!("{}-{number}.{UNFINISHED}", std::process::id()))
}

fn header(group: GroupId, index: u64, meta: &[u8]) -> Vec<u8> {
    let mut header = Vec::with_capacity(HEADER_BYTES + meta.len() + 4);
    header.extend_from_slice(MAGIC);
    header.extend_from_slice(&VERSION.to_le_bytes());
    header.extend_from_slice(&group.0.to_le_bytes());
    header.extend_from_slice(&index.to_le_bytes());
    header.extend_from_slice(
        &u32::try_from(meta.len()).expect("checked against its maximum").to_le_bytes(),
    );

    header.extend_from_slice(meta);
    header.extend_from_slice(&crc32c::crc32c(&header).to_le_bytes());
    header
}

fn read_header(file: &mut impl Read) -> io::Result<(GroupId, u64, Vec<u8>)> {
    let mut fixed = [0; HEADER_BYTES];
    file.read_exact(&mut fixed)?;
    let (magic, rest) = fixed.split_first_chunk::<8>().expect("the header has a fixed length");
    let (version, rest) = rest.split_first_chunk::<4>().expect("the header has a fixed length");
    let (group, rest) = rest.split_first_chunk::<2>().expect("the header has a fixed length");
    let (index, rest) = rest.split_first_chunk::<8>().expect("the header has a fixed length");
    let length = rest.first_chunk::<4>().expect("the header has a fixed length");

    if magic != MAGIC {
        return Err(invalid("it is not a snapshot file".into()));
    }
    let version = u32::from_le_bytes(*version);
    if version > VERSION {
        return Err(invalid(format!(
            "it has version {version}, but this binary reads only versions up to {VERSION}"
        )));
    }

    let length = u32::from_le_bytes(*length) as usize;
    if length > META_BYTES_MAX {
        return Err(invalid(format!("its header claims {length} bytes of meta")));
    }

    let mut meta = vec![0; length];
    file.read_exact(&mut meta)?;
    if crc32c::crc32c_append(crc32c::crc32c(&fixed), &meta) != read_u32(file)? {
        return Err(invalid("its header does not match its checksum".into()));
    }

    Ok((GroupId(u16::from_le_bytes(*group)), u64::from_le_bytes(*index), meta))
}

fn read_u32(file: &mut impl Read) -> io::Result<u32> {
    let mut bytes = [0; 4];
    file.read_exact(&mut bytes)?;
    Ok(u32::from_le_bytes(bytes))
}

fn block_checksum(number: u64, content: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&number.to_le_bytes()), content)
}

fn invalid(detail: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, detail)
}

/// Adds the file's path to an error. A read error of the disk (`EIO`) counts as corruption.
fn in_file(path: &Path, error: &io::Error) -> io::Error {
    let is_unreadable = error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error());
    let kind = if is_unreadable { io::ErrorKind::InvalidData } else { error.kind() };
    let detail = match error.kind() {
        io::ErrorKind::UnexpectedEof => "it is truncated".to_owned(),
        _ => error.to_string(),
    };
    io::Error::new(kind, format!("{}: {detail}", path.display()))
}
