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
    /// The end of each segment with changes that `base` lacks, oldest first.
    segments: Vec<LogPosition>,
}

impl NeededFiles {
    /// `None` if the series has no base backup.
    pub(super) fn of(series: &ArchiveSeries) -> Option<Self> {
        let base = series.bases.last()?.clone();
        let segments = series.segments_after(base.position).iter().map(|file| file.end).collect();
        Some(NeededFiles { series: series.dir.clone(), base, segments })
    }

    /// The files of a series that has only its first base backup.
    pub(super) fn new(series: SeriesDir, base: BaseFile) -> Self {
        NeededFiles { series, base, segments: Vec::new() }
    }

    pub(super) fn series(&self) -> &SeriesDir {
        &self.series
    }

    pub(super) fn base(&self) -> &BaseFile {
        &self.base
    }

    pub(super) fn on_base(&mut self, base: BaseFile) {
        if base > self.base {
            self.segments.retain(|end| !end.is_within(base.position));
            self.base = base;
        }
    }

    pub(super) fn on_segment(&mut self, end: LogPosition) {
        if !end.is_within(self.base.position) {
            self.segments.push(end);
        }
    }

    /// Looks up the base backup and the last segment. Its cost does not grow with the archive.
    pub(super) fn look_up_newest(&self) -> Result<(), Loss> {
        look_up(&self.base.path)?;
        if let Some(end) = self.segments.last() {
            look_up(&self.series.segment_path(*end))?;
        }
        Ok(())
    }

    /// Looks for all segments, with one listing of their directory.
    pub(super) fn list_segments(&self) -> Result<(), Loss> {
        let files =
            self.series.segments().map_err(|failure| Loss::Unreadable(failure.to_string()))?;
        let present: BTreeSet<LogPosition> = files.into_iter().map(|file| file.end).collect();

        match self.segments.iter().find(|end| !present.contains(end)) {
            Some(end) => Err(Loss::Gone(self.series.segment_path(*end))),
            None => Ok(()),
        }
    }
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
