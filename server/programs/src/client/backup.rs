//! Downloads a backup of the cluster into a file, and verifies it on the way.
//!
//! Invariant: success means that the file has received one complete backup with valid checksums.

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::Path;
use std::time::Duration;

use hyper::Method;
use qiang_raft::backup::{BackupError, Header, verify};

use super::Client;
use crate::program::Failure;

/// Added to the usual request timeout. Before the node responds, it must choose the backup's log
/// position and verify the snapshots on which the backup is based.
const BEGIN_TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Debug)]
pub struct SavedBackup {
    pub header: Header,
    pub bytes: u64,
    /// The id of the change feed (history) when the backup was taken. Older nodes omit it.
    pub history: Option<String>,
}

/// Requests a backup and writes it to `file`. Error messages refer to that file as `name`. After
/// each Raft group, calls `on_progress` with the number of finished groups and the total.
pub async fn save_backup(
    client: &Client,
    file: File,
    name: &Path,
    mut on_progress: impl FnMut(usize, usize) + Send + 'static,
) -> Result<SavedBackup, Failure> {
    let download = client.download(Method::POST, "/v1/cluster/snapshot", BEGIN_TIMEOUT);
    let download = download.await?;
    let (server, history) = (download.server.clone(), download.history.clone());
    let written = download.read_with(move |input| {
        let mut copy = TeeReader {
            input,
            file: BufWriter::new(file),
            bytes: 0,
        };
        let mut done = 0;
        let header = verify(&mut copy, |_, groups| {
            done += 1;
            on_progress(done, groups);
        })?;
        copy.file.flush()?;
        Ok::<_, BackupError>((header, copy.bytes))
    });
    let (header, bytes) = written.await?.map_err(|error| {
        Failure::Server(match error {
            BackupError::Io(error) => format!("cannot write {}: {error}", name.display()),
            error => format!("{server} sent an invalid backup: {error}"),
        })
    })?;
    Ok(SavedBackup {
        header,
        bytes,
        history,
    })
}

/// A reader that also writes everything that it reads to a file.
struct TeeReader<'a> {
    input: &'a mut dyn Read,
    file: BufWriter<File>,
    bytes: u64,
}

impl Read for TeeReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let given = self.input.read(buffer)?;
        self.file.write_all(&buffer[..given])?;
        self.bytes += given as u64;
        Ok(given)
    }
}
