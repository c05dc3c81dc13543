//! Detects a *loss*: the archive's path no longer leads to the files that the archiver relies on.
//! Somebody has deleted them, or has mounted or unmounted a volume there.
//!
//! Invariants:
//! - An I/O error is no loss, because the file may still be there.
//! - Pruning causes no loss, because it keeps the newest base backup and the segments after it.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::catalog::{ArchiveSeries, BaseFile, SegmentFile, SeriesDir, is_absent};

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Loss {
    #[error("{0} is gone")]
    Gone(PathBuf),
    #[error("{0} has been replaced, as when a volume is mounted or unmounted")]
    Replaced(PathBuf),
}

/// A path, and the file that it named when the archive was locked.
#[derive(Debug)]
pub(super) struct LockedFile {
    path: PathBuf,
    device: u64,
    inode: u64,
}

impl LockedFile {
    pub(super) fn new(path: PathBuf, metadata: &Metadata) -> Self {
        LockedFile { path, device: metadata.dev(), inode: metadata.ino() }
    }

    pub(super) fn find_loss(&self) -> Option<Loss> {
        let Ok(found) = fs::metadata(&self.path) else {
            return find_absence(&self.path);
        };

        let is_replaced = (found.dev(), found.ino()) != (self.device, self.inode);
        is_replaced.then(|| Loss::Replaced(self.path.clone()))
    }
}

/// The newest files that the archiver has stored or resumed from. Idle marks do not count, because
/// they hold no data.
#[derive(Debug, Default)]
pub(super) struct NewestFiles {
    base: Option<BaseFile>,
    /// One of the first segments after `base`. Deleting all segments takes a while, so it may spare
    /// the last one, which was stored meanwhile.
    early_segment: Option<SegmentFile>,
    last_segment: Option<SegmentFile>,
}

impl NewestFiles {
    pub(super) fn of(series: &ArchiveSeries) -> Self {
        let base = series.bases.last();
        let segments = base.map(|base| series.segments_after(base.position)).unwrap_or_default();

        NewestFiles {
            base: base.cloned(),
            early_segment: segments.first().cloned(),
            last_segment: segments.last().cloned(),
        }
    }

    pub(super) fn on_base(&mut self, series: &SeriesDir, base: BaseFile) {
        // The positions of an earlier series may be higher.
        if self.base.as_ref().is_some_and(|newest| !newest.path.starts_with(&series.path)) {
            *self = NewestFiles::default();
        }

        self.base = self.base.take().max(Some(base));
        self.last_segment = self.last_segment.take().filter(|segment| self.needs(segment));
        self.early_segment = self.last_segment.clone();
    }

    pub(super) fn on_segment(&mut self, segment: SegmentFile) {
        if self.needs(&segment) {
            self.early_segment.get_or_insert_with(|| segment.clone());
            self.last_segment = Some(segment);
        }
    }

    /// Whether `segment` has changes that the base backup lacks.
    fn needs(&self, segment: &SegmentFile) -> bool {
        self.base.as_ref().is_some_and(|base| !segment.end.is_within(base.position))
    }

    pub(super) fn find_loss(&self) -> Option<Loss> {
        let base = self.base.iter().map(|file| &file.path);
        let segments = self.last_segment.iter().chain(&self.early_segment).map(|file| &file.path);
        base.chain(segments).find_map(|path| find_absence(path))
    }
}

fn find_absence(path: &Path) -> Option<Loss> {
    let is_gone = fs::metadata(path).is_err_and(|error| is_absent(&error));
    is_gone.then(|| Loss::Gone(path.to_owned()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use qiang_engine::UnixMs;
    use qiang_raft::backup::LogPosition;

    use super::*;

    fn position(index: u64) -> LogPosition {
        LogPosition { index, config_version: 0 }
    }

    fn create(path: PathBuf) -> PathBuf {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, "").unwrap();
        path
    }

    fn store_base(newest: &mut NewestFiles, series: &SeriesDir, index: u64) -> PathBuf {
        let at = UnixMs(index);
        let path = create(series.base_path(position(index), at));
        newest.on_base(series, BaseFile { position: position(index), at, path: path.clone() });
        path
    }

    fn store_segment(newest: &mut NewestFiles, series: &SeriesDir, index: u64) -> PathBuf {
        let path = create(series.segment_path(position(index)));
        newest.on_segment(SegmentFile { end: position(index), path: path.clone() });
        path
    }

    #[test]
    fn a_segment_is_needed_until_a_base_backup_covers_it() {
        let archive = tempfile::tempdir().unwrap();
        let series = SeriesDir::new(archive.path(), 1, "h");
        let mut newest = NewestFiles::default();
        let first_base = store_base(&mut newest, &series, 10);
        let segment = store_segment(&mut newest, &series, 20);
        store_base(&mut newest, &series, 15);

        fs::remove_file(first_base).unwrap();
        assert_eq!(newest.find_loss(), None);
        fs::remove_file(&segment).unwrap();
        assert_eq!(newest.find_loss(), Some(Loss::Gone(segment)));

        store_base(&mut newest, &series, 20);
        assert_eq!(newest.find_loss(), None);
    }

    #[test]
    fn deleting_all_segments_is_a_loss_even_if_a_newer_one_was_stored_meanwhile() {
        let archive = tempfile::tempdir().unwrap();
        let series = SeriesDir::new(archive.path(), 1, "h");
        let mut newest = NewestFiles::default();
        store_base(&mut newest, &series, 10);
        let deleted = [20, 30].map(|index| store_segment(&mut newest, &series, index));
        store_segment(&mut newest, &series, 40);

        for segment in &deleted {
            fs::remove_file(segment).unwrap();
        }
        assert_eq!(newest.find_loss(), Some(Loss::Gone(deleted[0].clone())));
    }

    #[test]
    fn a_new_series_needs_no_file_of_the_previous_one() {
        let archive = tempfile::tempdir().unwrap();
        let [first, second] = [1, 2].map(|number| SeriesDir::new(archive.path(), number, "h"));
        let mut newest = NewestFiles::default();
        store_base(&mut newest, &first, 10);
        store_segment(&mut newest, &first, 20);
        let base = store_base(&mut newest, &second, 5);

        fs::remove_dir_all(&first.path).unwrap();
        assert_eq!(newest.find_loss(), None);
        fs::remove_file(&base).unwrap();
        assert_eq!(newest.find_loss(), Some(Loss::Gone(base)));
    }

    #[test]
    fn an_io_error_is_no_loss() {
        let archive = tempfile::tempdir().unwrap();
        let series = SeriesDir::new(archive.path(), 1, "h");
        let mut newest = NewestFiles::default();
        let base = store_base(&mut newest, &series, 10);
        let locked = LockedFile::new(base.clone(), &fs::metadata(&base).unwrap());

        // A link to itself fails with ELOOP, also for root.
        fs::remove_file(&base).unwrap();
        symlink(&base, &base).unwrap();
        assert_eq!((newest.find_loss(), locked.find_loss()), (None, None));
    }
}
