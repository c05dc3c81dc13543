//! Keeps values on disk that are read again soon, so that they take almost no memory.
//!
//! Invariant: the file has no name, so it disappears with its owner, even in a crash.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;

use qiang_engine::codec;
use qiang_storage::{Reserve, TemporarySpace};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Values are written and synced once this many bytes are buffered. Writing back much more at once
/// would delay the log's syncs. Unit tests use a small size, so that they also need the file.
const BUFFER_BYTES: usize = if cfg!(test) { 1 << 10 } else { 1 << 20 };

/// An append-only temporary file in the data directory. It is created only when the values outgrow
/// the buffer.
pub(super) struct Spill<'a> {
    reserve: &'a Reserve,
    file: Option<File>,
    /// Follows `file`, so that the bytes count until the file is gone.
    space: TemporarySpace,
    file_bytes: u64,
    /// The bytes that follow those in the file. Each value is a length (`u32`) and an encoding.
    buffer: Vec<u8>,
}

impl<'a> Spill<'a> {
    pub(super) fn new(reserve: &'a Reserve) -> Self {
        let space = reserve.count_temporary_file();
        Spill { reserve, file: None, space, file_bytes: 0, buffer: Vec::new() }
    }

    /// Stores a value, and returns its offset.
    pub(super) fn push(&mut self, value: &impl Serialize) -> io::Result<u64> {
        let offset = self.file_bytes + self.buffer.len() as u64;
        let bytes = codec::encode(value);
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        self.buffer.extend_from_slice(&length.to_le_bytes());
        self.buffer.extend_from_slice(&bytes);

        if self.buffer.len() >= BUFFER_BYTES {
            self.write_buffer().map_err(|error| {
                let dir = self.reserve.dir().display();
                io::Error::other(format!("cannot write a temporary file in {dir}: {error}"))
            })?;
        }
        Ok(offset)
    }

    /// The value for which [`Spill::push`] returned this offset.
    pub(super) fn get<T: DeserializeOwned>(&self, offset: u64) -> io::Result<T> {
        let mut length = [0; size_of::<u32>()];
        self.read_at(&mut length, offset)?;
        let mut bytes = vec![0; u32::from_le_bytes(length) as usize];
        self.read_at(&mut bytes, offset + length.len() as u64)?;
        codec::decode(&bytes).map_err(io::Error::other)
    }

    fn write_buffer(&mut self) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile_in(self.reserve.dir())?),
        };

        file.write_all(&self.buffer)?;
        self.space.on_written(self.buffer.len() as u64);
        file.sync_data()?;
        self.file_bytes += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// A value is either wholly in the file or wholly in the buffer.
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        if let Some(file) = &self.file
            && offset < self.file_bytes
        {
            return file.read_exact_at(bytes, offset);
        }

        let start = usize::try_from(offset - self.file_bytes).map_err(io::Error::other)?;
        bytes.copy_from_slice(&self.buffer[start..start + bytes.len()]);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_budget_learns_the_size_of_the_file_while_it_exists() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = Reserve::new(dir.path());
        let mut spill = Spill::new(&reserve);
        spill.push(&vec![7_u8; BUFFER_BYTES]).unwrap();

        let file_bytes = spill.file.as_ref().unwrap().metadata().unwrap().len();
        assert_eq!(reserve.temporary_bytes(), file_bytes);

        drop(spill);
        assert_eq!(reserve.temporary_bytes(), 0);
    }
}
