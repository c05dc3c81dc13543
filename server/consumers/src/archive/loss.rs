//! The files that a restore of the archive's end needs: the newest base backup, and every later
//! segment. A *loss* means that the archive's path may no longer lead to all of them.
//!
//! Invariant: each of these files was written or verified by this archiver.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::path::{Path, PathBuf};

use qiang_raft::backup::LogPosition;

use super::catalog::{ArchiveSeries, BaseFile, SeriesDir, is_absent};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Loss {
    #[error("{0} is gone")]
    Gone(PathBuf),
    #[error("{0} has changed its size, as in an incomplete copy")]
    Resized(PathBuf),
    #[error("{0} has been replaced, as when a volume is mounted or unmounted")]
    Replaced(PathBuf),
    #[error("the file system of {0} does not respond")]
    Unresponsive(PathBuf),
    #[error("{0}")]
    Unreadable(String),
}

#[derive(Debug, Clone)]
pub(super) struct NeededFiles {
    series: SeriesDir,
    base: BaseFile,
    base_bytes: u64,
    /// The end and the size of each segment with changes that `base` lacks, oldest first.
    segments: Vec<(LogPosition, u64)>,
}

impl NeededFiles {
    /// `None` if the series has no base backup.
    pub(super) fn of(series: &ArchiveSeries) -> Result<Option<Self>, Loss> {
        let Some(base) = series.bases.last() else {
            return Ok(None);
        };

        let mut files = Self::new(series.dir.clone(), base.clone(), look_up(&base.path)?.len());
        for segment in series.segments_after(base.position) {
            files.on_segment(segment.end, look_up(&segment.path)?.len());
        }
        Ok(Some(files))
    }

    /// The files of a series that has only its first base backup.
    pub(super) fn new(series: SeriesDir, base: BaseFile, base_bytes: u64) -> Self {
        NeededFiles { series, base, base_bytes, segments: Vec::new() }
    }

    pub(super) fn series(&self) -> &SeriesDir {
        &self.series
    }

    pub(super) fn base(&self) -> &BaseFile {
        &self.base
    }

    pub(super) fn on_base(&mut self, base: BaseFile, bytes: u64) {
        if base > self.base {
            self.segments.retain(|(end, _)| !end.is_within(base.position));
            self.base = base;
            self.base_bytes = bytes;
        }
    }

    pub(super) fn on_segment(&mut self, end: LogPosition, bytes: u64) {
        if !end.is_within(self.base.position) {
            self.segments.push((end, bytes));
        }
    }

    /// Looks up the base backup and the last segment. Its cost does not grow with the archive.
    pub(super) fn look_up_newest(&self) -> Result<(), Loss> {
        check_size(&self.base.path, self.base_bytes)?;
        if let Some((end, bytes)) = self.segments.last() {
            check_size(&self.series.segment_path(*end), *bytes)?;
        }
        Ok(())
    }

    /// Looks for all segments in a listing of their directory, and compares their sizes.
    pub(super) fn list_segments(&self) -> Result<(), Loss> {
        let files =
            self.series.segments().map_err(|failure| Loss::Unreadable(failure.to_string()))?;
        let present: BTreeSet<LogPosition> = files.into_iter().map(|file| file.end).collect();

        for (end, bytes) in &self.segments {
            let path = self.series.segment_path(*end);
            if !present.contains(end) {
                return Err(Loss::Gone(path));
            }
            check_size(&path, *bytes)?;
        }
        Ok(())
    }
}

fn check_size(path: &Path, bytes: u64) -> Result<(), Loss> {
    if look_up(path)?.len() == bytes { Ok(()) } else { Err(Loss::Resized(path.to_owned())) }
}

pub(super) fn look_up(path: &Path) -> Result<Metadata, Loss> {
    fs::metadata(path).map_err(|error| {
        if is_absent(&error) {
            Loss::Gone(path.to_owned())
        } else {
            Loss::Unreadable(format!("cannot read {}: {error}", path.display()))
        }
    })
}
