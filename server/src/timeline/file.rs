//! The file `timeline` in the data directory: a whole book, then the refusals since, as they came.
//! Flows since are read from the log again. Each block has its length and its CRC-32C in front,
//! little-endian, and is a value of [`codec`].
//!
//! Invariant: blocks are only appended behind whole ones, so a crash costs the last at most.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use qiang_engine::codec;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::refusals::RefusalCounts;
use super::store::TimelineStore;

const NAME: &str = "timeline";

/// Bytes that are synced at once: few enough that no sync of the log waits long behind them.
const SYNC_BYTES: usize = 1 << 20;

pub(super) struct StoreFile {
    pub(super) path: PathBuf,
    /// Absent until this process has written the book, and after a write that failed.
    open: Option<File>,
}

impl StoreFile {
    pub(super) fn in_dir(dir: &Path) -> Self {
        let path = dir.join(NAME);
        StoreFile { path, open: None }
    }

    /// The book that the file has; an empty one where there is no file.
    pub(super) fn load(&self) -> io::Result<TimelineStore> {
        let bytes = match fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(TimelineStore::default());
            }
            read => read?,
        };
        let mut rest = bytes.as_slice();
        let unreadable = || io::Error::other("it is damaged, or of a later version of qiang");
        let mut store: TimelineStore = take_block(&mut rest).ok_or_else(unreadable)?;
        while let Some(tally) = take_block(&mut rest) {
            store.add_refusals(&tally);
        }
        Ok(store)
    }

    /// Puts a book, as [`block`] has encoded it, in the place of all that the file has.
    pub(super) fn replace(&mut self, store: &[u8]) -> io::Result<()> {
        let next = self.path.with_extension("next");
        let write = || {
            let _ = fs::remove_file(&next);
            let mut options = OpenOptions::new();
            let mut file = options
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&next)?;
            for chunk in store.chunks(SYNC_BYTES) {
                file.write_all(chunk)?;
                file.sync_data()?;
            }
            fs::rename(&next, &self.path).map(|()| file)
        };
        self.open = Some(write().inspect_err(|_| drop(fs::remove_file(&next)))?);
        Ok(())
    }

    /// Adds refusals, without a sync. If that fails, they are in the next book that is written.
    pub(super) fn append(&mut self, tally: &RefusalCounts) {
        self.open
            .take_if(|file| file.write_all(&block(tally)).is_err());
    }
}

pub(super) fn block(value: &impl Serialize) -> Vec<u8> {
    let value = codec::encode(value);
    let head = [value.len() as u32, crc32c::crc32c(&value)].map(u32::to_le_bytes);
    [head.as_flattened(), &value].concat()
}

fn take_block<T: DeserializeOwned>(bytes: &mut &[u8]) -> Option<T> {
    let mut number = || Some(u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?));
    let (length, checksum) = (number()?, number()?);
    let value = bytes.split_off(..length as usize)?;
    (crc32c::crc32c(value) == checksum).then(|| codec::decode(value).ok())?
}
