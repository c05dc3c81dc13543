//! Downloads backups and log segments of the cluster, and verifies them on the way.
//!
//! Invariant: success means that one complete backup or segment with valid checksums has arrived.

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use qiang_raft::backup::{BackupError, Header, LogPosition, Segment, verify};

use super::Client;
use super::url::with_query;
use crate::program::Failure;

/// Added to the usual request timeout. Before the node responds, it must choose the backup's log
/// position and verify the snapshots on which the backup is based.
const BEGIN_TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Debug)]
pub struct SavedBackup {
    pub header: Header,
    pub bytes: u64,
    /// The id of the change feed (history) when the backup was taken.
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
    let download = client.download(Method::POST, "/v1/cluster/snapshot", BEGIN_TIMEOUT).await?;
    let server = download.server.clone();
    let history = download.history.clone();

    let writing = download.read_with(move |input| {
        let mut copy = TeeReader { input, file: BufWriter::new(file), bytes: 0 };
        let mut done = 0;
        let header = verify(&mut copy, |_, groups| {
            done += 1;
            on_progress(done, groups);
        })?;
        copy.file.flush()?;
        Ok::<_, BackupError>((header, copy.bytes))
    });

    let (header, bytes) = writing.await?.map_err(|error| match error {
        BackupError::Io(error) => {
            Failure::Server(format!("cannot write {}: {error}", name.display()))
        }
        error => rejected(&format!("{server} sent an invalid backup"), &error),
    })?;

    Ok(SavedBackup { header, bytes, history })
}

/// Requests the committed log of `history` after a position. Returns the segment with the bytes of
/// its file.
pub(crate) async fn fetch_segment(
    client: &Client,
    history: &str,
    after: LogPosition,
) -> Result<(Segment, Bytes), Failure> {
    let parameters = [
        ("history", Some(history.to_owned())),
        ("after_index", Some(after.index.to_string())),
        ("after_config_version", Some(after.config_version.to_string())),
    ];
    let path = with_query("/v1/cluster/log", &parameters);
    let bytes = client.get(&path).await?.body;

    let what = format!("cannot use the segment from {}", client.server());
    let segment = Segment::decode(&bytes).map_err(|error| rejected(&what, &error))?;
    if segment.after != after || segment.history != history {
        return Err(Failure::Server(format!("{what}: it is not the requested one")));
    }

    Ok((segment, bytes))
}

/// The failure for a backup or a segment from the cluster that this binary cannot use.
pub(crate) fn rejected(what: &str, error: &BackupError) -> Failure {
    match error {
        BackupError::Newer { .. } | BackupError::LaterProtocol { .. } => Failure::Outdated(
            format!("this qiang is too old for the cluster, whose data it cannot read: {error}"),
        ),
        _ => Failure::Server(format!("{what}: {error}")),
    }
}

/// A reader that also writes everything that it reads to a file.
struct TeeReader<'a> {
    input: &'a mut dyn Read,
    file: BufWriter<File>,
    bytes: u64,
}

impl Read for TeeReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        self.file.write_all(&buffer[..length])?;
        self.bytes += length as u64;
        Ok(length)
    }
}
