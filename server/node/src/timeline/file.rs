//! The file `timeline` in the data directory. Its first block is a snapshot of the store. The other
//! blocks hold the refusals counted since then. Flow counts since the snapshot are not saved,
//! because they can be rebuilt from the log.
//!
//! Each block is a [`codec`] value, preceded by its length and its CRC-32C in little-endian.
//!
//! Invariant: nothing is appended after an incomplete block, so a crash loses at most the last
//! block.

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

/// The file is synced after every chunk of this size. One large sync would delay the Raft log's
/// syncs for too long.
const SYNC_BYTES: usize = 1 << 20;

pub(super) struct StoreFile {
    pub(super) path: PathBuf,
    /// `None` until this process has saved the store, and after a failed write.
    open: Option<File>,
}

impl StoreFile {
    pub(super) fn in_dir(dir: &Path) -> Self {
        let path = dir.join(NAME);
        StoreFile { path, open: None }
    }

    /// Loads the store. A missing file gives an empty store.
    pub(super) fn load(&self) -> io::Result<TimelineStore> {
        let bytes = match fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(TimelineStore::default());
            }
            read => read?,
        };

        let mut rest = bytes.as_slice();
        let unreadable =
            || io::Error::other("it is damaged, or was written by a newer qiang version");
        let mut store: TimelineStore = take_block(&mut rest).ok_or_else(unreadable)?;

        while let Some(tally) = take_block(&mut rest) {
            store.add_refusals(&tally);
        }
        Ok(store)
    }

    /// Atomically replaces the file with a store encoded by [`block`].
    pub(super) fn replace(&mut self, store: &[u8]) -> io::Result<()> {
        let next = self.path.with_extension("next");
        let write = || {
            let _ = fs::remove_file(&next);
            let mut file =
                OpenOptions::new().write(true).create_new(true).mode(0o600).open(&next)?;

            for chunk in store.chunks(SYNC_BYTES) {
                file.write_all(chunk)?;
                file.sync_data()?;
            }
            fs::rename(&next, &self.path).map(|()| file)
        };

        self.open = Some(write().inspect_err(|_| drop(fs::remove_file(&next)))?);
        Ok(())
    }

    /// Appends refusals without a sync. If this fails, the next save includes them.
    pub(super) fn append(&mut self, tally: &RefusalCounts) {
        if let Some(file) = &mut self.open
            && file.write_all(&block(tally)).is_err()
        {
            self.open = None;
        }
    }
}

pub(super) fn block(value: &impl Serialize) -> Vec<u8> {
    let value = codec::encode(value);
    let head = [value.len() as u32, crc32c::crc32c(&value)].map(u32::to_le_bytes);
    [head.as_flattened(), &value].concat()
}

fn take_block<T: DeserializeOwned>(bytes: &mut &[u8]) -> Option<T> {
    let mut number = || Some(u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?));
    let length = number()?;
    let checksum = number()?;

    let value = bytes.split_off(..length as usize)?;
    if crc32c::crc32c(value) != checksum {
        return None;
    }
    codec::decode(value).ok()
}
