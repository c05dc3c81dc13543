//! The files `lineage` and `quorum-times` in the data directory. Each holds one encoded value and
//! its checksum.
//!
//! Invariant: a file is replaced atomically. A damaged file counts as absent, because the meta log
//! and the other nodes have its content too.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use qiang_engine::codec;
use qiang_storage::Reserve;
use serde::de::DeserializeOwned;

use crate::base::runtime::blocking;
use crate::replication::clock::steady_time::replace_file;

pub const KNOWLEDGE: &str = "lineage";
pub const QUORUM_TIMES: &str = "quorum-times";

pub struct StateFile {
    dir: PathBuf,
    name: &'static str,
    /// The encoded value that is on disk.
    saved: Vec<u8>,
    /// Whether the last write has failed. A series of failures is logged once.
    is_failing: bool,
}

impl StateFile {
    /// Reads the file, if it exists. Blocks on the disk.
    pub fn open<T: DeserializeOwned>(dir: &Path, name: &'static str) -> (Self, Option<T>) {
        let read = fs::read(dir.join(name)).and_then(|bytes| {
            let (value, checksum) = bytes.split_last_chunk().unwrap_or((&[], &[1; 4]));
            if crc32c::crc32c(value) != u32::from_le_bytes(*checksum) {
                return Err(io::Error::other("its checksum is wrong"));
            }
            let decoded = codec::decode(value).map_err(io::Error::other)?;
            Ok((value.to_vec(), decoded))
        });

        if let Err(error) = &read
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "cannot read the file `{name}`; this node learns its content from the other nodes again");
        }

        let (saved, value) = read.ok().unzip();
        let file = StateFile {
            dir: dir.to_owned(),
            name,
            saved: saved.unwrap_or_default(),
            is_failing: false,
        };
        (file, value)
    }

    /// Stores the encoded `value`, unless the file has it already.
    pub async fn save(&mut self, value: Vec<u8>) {
        if value == self.saved {
            return;
        }

        let dir = self.dir.clone();
        let name = self.name;
        let written = blocking(move || replace(&dir, name, &value).map(|()| value)).await;

        match written.flatten() {
            Ok(value) => {
                self.saved = value;
                self.is_failing = false;
            }
            Err(error) if !self.is_failing => {
                self.is_failing = true;
                tracing::warn!(%error, "cannot write the file `{name}`; it will be retried");
            }
            Err(_) => {}
        }
    }
}

/// More than the space for a new copy of the file [`KNOWLEDGE`].
const KNOWLEDGE_BYTES_MAX: u64 = 256 << 10;

/// Writes a file. Blocks on the disk.
pub fn replace(dir: &Path, name: &str, value: &[u8]) -> io::Result<()> {
    let checksum = crc32c::crc32c(value).to_le_bytes();
    // A verdict must be stored even on a full disk.
    let _claim =
        if name == KNOWLEDGE { Some(Reserve::new(dir).claim(KNOWLEDGE_BYTES_MAX)) } else { None };
    replace_file(dir, name, [value, &checksum].concat())?;

    // A power cut may undo the last seconds of the quorum times, but never a verdict.
    if name == KNOWLEDGE {
        File::open(dir)?.sync_all()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_value_is_read_back_unless_the_file_is_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let open = || StateFile::open::<String>(dir.path(), KNOWLEDGE);
        let (mut file, absent) = open();
        assert_eq!(absent, None);
        file.save(codec::encode(&"kept")).await;
        assert_eq!(open().1.as_deref(), Some("kept"));
        let path = dir.path().join(KNOWLEDGE);
        let mut bytes = fs::read(&path).unwrap();
        bytes[3] ^= 1;
        for damaged in [&bytes[..], &[]] {
            fs::write(&path, damaged).unwrap();
            assert_eq!(open().1, None);
        }
    }
}
