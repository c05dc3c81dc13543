//! The files of an archive: their names, their order, and how they are read.
//!
//! ```text
//! NUMBER-HISTORY/                    one series
//!     base/INDEX-CONFIG-TIME.backup  the state up to this log index and configuration version
//!     log/INDEX-CONFIG.segment       the changes from the previous segment up to this position
//!     idle/INDEX-CONFIG-TIME.mark    empty; nothing followed this position up to this time
//!     lost-to-HISTORY                empty; the cluster of that history sells instead
//! ```
//!
//! Invariant: a file whose content contradicts its name counts as damaged. Files with other names,
//! such as the temporary files of a copy tool, are ignored.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use qiang_engine::UnixMs;
use qiang_raft::backup::{BackupError, BaseSummary, LogPosition, Segment};

use super::timestamp;
use crate::program::Failure;

const BASES: &str = "base";
const SEGMENTS: &str = "log";
const IDLE_MARKS: &str = "idle";

/// The directory of a series. A series consists of base backups from one history, and the gapless
/// log between and after them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SeriesDir {
    /// The series' number in the archive, starting at 1.
    pub(super) number: u64,
    pub(super) history: String,
    pub(super) path: PathBuf,
}

/// A series and its files, each list oldest first.
#[derive(Debug, Clone)]
pub(super) struct ArchiveSeries {
    pub(super) dir: SeriesDir,
    pub(super) bases: Vec<BaseFile>,
    pub(super) segments: Vec<SegmentFile>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BaseFile {
    pub(super) position: LogPosition,
    pub(super) at: UnixMs,
    pub(super) path: PathBuf,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SegmentFile {
    pub(super) end: LogPosition,
    pub(super) path: PathBuf,
}

/// Records that the cluster's log still ended at `position` at the time `at`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct IdleMark {
    pub(super) position: LogPosition,
    pub(super) at: UnixMs,
    pub(super) path: PathBuf,
}

impl SeriesDir {
    pub(super) fn new(archive: &Path, number: u64, history: &str) -> Self {
        SeriesDir {
            number,
            history: history.to_owned(),
            path: archive.join(format!("{number:04}-{history}")),
        }
    }

    fn parse(name: &str, path: PathBuf) -> Option<Self> {
        let (number, history) = name.split_once('-')?;
        let is_series = number.len() >= 4 && is_history(history) && path.is_dir();
        let dir = SeriesDir {
            number: number.parse::<u32>().ok()?.into(),
            history: history.to_owned(),
            path,
        };
        is_series.then_some(dir)
    }

    pub(super) fn base_path(&self, position: LogPosition, at: UnixMs) -> PathBuf {
        let name = format!("{}.backup", timed_name(position, at));
        self.path.join(BASES).join(name)
    }

    pub(super) fn segment_path(&self, end: LogPosition) -> PathBuf {
        let name = format!("{}.segment", position_name(end));
        self.path.join(SEGMENTS).join(name)
    }

    pub(super) fn idle_mark_path(&self, position: LogPosition, at: UnixMs) -> PathBuf {
        let name = format!("{}.mark", timed_name(position, at));
        self.path.join(IDLE_MARKS).join(name)
    }

    /// The series' segments, in no particular order.
    pub(super) fn segments(&self) -> Result<Vec<SegmentFile>, Failure> {
        list(&self.path.join(SEGMENTS), SegmentFile::parse)
    }

    /// The series' idle marks, in no particular order.
    pub(super) fn idle_marks(&self) -> Result<Vec<IdleMark>, Failure> {
        list(&self.path.join(IDLE_MARKS), IdleMark::parse)
    }

    /// The latest time up to which the idle marks prove that a log ending at `reached` is complete.
    /// Marks of later positions do not count, because a copy may lack the segments before them.
    /// The marks of a generation that has lost prove nothing, because the winner was selling.
    pub(super) fn idle_until(&self, reached: LogPosition) -> Result<Option<UnixMs>, Failure> {
        if !self.lost_to().is_empty() {
            return Ok(None);
        }

        let marks = self.idle_marks()?;
        Ok(marks
            .into_iter()
            .filter(|mark| mark.position.is_within(reached))
            .map(|mark| mark.at)
            .max())
    }

    /// Removes the series' directories if they are empty.
    pub(super) fn remove_if_empty(&self) {
        let bases = self.path.join(BASES);
        let segments = self.path.join(SEGMENTS);

        // Ignore errors: a series without files is skipped, so its directory may stay.
        for dir in [&segments, &bases] {
            let _ = fs::remove_dir(dir);
        }

        if !bases.exists() && !segments.exists() {
            for winner in self.lost_to() {
                let _ = fs::remove_file(self.lost_to_path(&winner));
            }
            let _ = fs::remove_dir_all(self.path.join(IDLE_MARKS));
            let _ = fs::remove_dir(&self.path);
        }
    }

    fn list(self) -> Result<ArchiveSeries, Failure> {
        let bases = list(&self.path.join(BASES), BaseFile::parse)?;

        // If files are created during a listing, it may miss one file but include a newer one. So
        // list twice. The second listing has no gap up to the newest file of the first listing.
        let newest = self.segments()?.into_iter().max();
        let mut segments = self.segments()?;
        segments.retain(|segment| Some(segment) <= newest.as_ref());

        let mut series = ArchiveSeries { dir: self, bases, segments };
        series.bases.sort();
        series.segments.sort();
        Ok(series)
    }
}

/// Whether `text` can be a history id, and is safe as part of a file name.
pub(super) fn is_history(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

fn position_name(position: LogPosition) -> String {
    format!("{:012}-{:06}", position.index, position.config_version)
}

fn parse_position(name: &str) -> Option<LogPosition> {
    let (index, config_version) = name.split_once('-')?;
    Some(LogPosition { index: index.parse().ok()?, config_version: config_version.parse().ok()? })
}

fn timed_name(position: LogPosition, at: UnixMs) -> String {
    let time = timestamp(at).strftime("%Y%m%dT%H%M%S%.3fZ");
    format!("{}-{time}", position_name(position))
}

fn parse_timed(name: &str) -> Option<(LogPosition, UnixMs)> {
    let (position, time) = name.rsplit_once('-')?;
    let at = time.parse::<Timestamp>().ok()?.as_millisecond();
    Some((parse_position(position)?, UnixMs(at.try_into().ok()?)))
}

impl IdleMark {
    fn parse(name: &str, path: PathBuf) -> Option<Self> {
        let (position, at) = parse_timed(name.strip_suffix(".mark")?)?;
        Some(IdleMark { position, at, path })
    }
}

impl BaseFile {
    fn parse(name: &str, path: PathBuf) -> Option<Self> {
        let (position, at) = parse_timed(name.strip_suffix(".backup")?)?;
        Some(BaseFile { position, at, path })
    }

    /// Verifies the whole file.
    pub(super) fn verify(&self) -> Result<BaseSummary, Failure> {
        let summary =
            BaseSummary::read(&self.path).map_err(|error| unusable(&self.path, &error))?;
        if (summary.position, summary.header.at) == (self.position, self.at) {
            Ok(summary)
        } else {
            Err(misnamed(&self.path))
        }
    }
}

impl SegmentFile {
    fn parse(name: &str, path: PathBuf) -> Option<Self> {
        let end = parse_position(name.strip_suffix(".segment")?)?;
        Some(SegmentFile { end, path })
    }
}

impl ArchiveSeries {
    /// Reads and verifies one of the series' segments.
    pub(super) fn read(&self, file: &SegmentFile) -> Result<Segment, Failure> {
        let segment = fs::read(&file.path)
            .map_err(BackupError::Io)
            .and_then(|bytes| Segment::decode(&bytes))
            .map_err(|error| unusable(&file.path, &error))?;
        if segment.end() == file.end && segment.history == self.dir.history {
            Ok(segment)
        } else {
            Err(misnamed(&file.path))
        }
    }

    /// The segments with changes after `position`.
    pub(super) fn segments_after(&self, position: LogPosition) -> &[SegmentFile] {
        let is_before = |file: &SegmentFile| file.end.is_within(position);
        &self.segments[self.segments.partition_point(is_before)..]
    }

    /// The last log index in any of the series' files.
    pub(super) fn last_index(&self) -> u64 {
        let of_bases = self.bases.last().map(|base| base.position.index);
        let of_segments = self.segments.last().map(|segment| segment.end.index);
        of_bases.max(of_segments).unwrap_or(0)
    }

    /// The latest time in the readable files of the series. Damage is ignored here, because it must
    /// not prevent the restore of another series.
    pub(super) fn end_time(&self) -> UnixMs {
        let base = self.bases.last();
        let of_segments = self
            .segments
            .iter()
            .rev()
            .find_map(|file| self.read(file).ok()?.complete_until().ok()?);

        let reached = self.segments.last().map(|file| file.end).max(base.map(|base| base.position));
        let of_idle_marks = reached.and_then(|reached| self.dir.idle_until(reached).ok()?);

        base.map(|base| base.at).max(of_segments).max(of_idle_marks).unwrap_or(UnixMs(0))
    }

    /// The failure for a series whose base backups are gone.
    pub(super) fn no_base(&self) -> Failure {
        let dir = self.dir.path.join(BASES);
        Failure::Check(format!("{}: the base backup is missing", dir.display()))
    }
}

/// The directories of all series, also the empty ones, oldest first.
pub(super) fn series_dirs(archive: &Path) -> Result<Vec<SeriesDir>, Failure> {
    let mut dirs = list(archive, SeriesDir::parse)?;
    dirs.sort_by_key(|dir| dir.number);
    Ok(dirs)
}

/// All series that have files, oldest first.
pub(super) fn list_series(archive: &Path) -> Result<Vec<ArchiveSeries>, Failure> {
    let mut all =
        series_dirs(archive)?.into_iter().map(SeriesDir::list).collect::<Result<Vec<_>, _>>()?;
    all.retain(|series| !series.bases.is_empty() || !series.segments.is_empty());

    // Two series can have one number, if an archiver up to 0.8.2 has missed a mount. A restore must
    // then prefer the later one, whatever the order of the directory's entries.
    all.sort_by_key(|series| (series.dir.number, series.bases.last().map(|base| base.at)));
    Ok(all)
}

/// Like [`list_series`], but fails if there is none.
pub(super) fn open_archive(archive: &Path) -> Result<Vec<ArchiveSeries>, Failure> {
    let all = list_series(archive)?;
    if all.is_empty() {
        return Err(Failure::Usage(format!(
            "{} is not an archive: it has no base backup. Name the directory that `qiang archive` writes",
            archive.display()
        )));
    }
    Ok(all)
}

/// The entries of `dir` whose names `parse` accepts. An absent directory is empty.
fn list<T>(dir: &Path, parse: fn(&str, PathBuf) -> Option<T>) -> Result<Vec<T>, Failure> {
    let failure = |error| Failure::Server(format!("cannot list {}: {error}", dir.display()));
    let entries = match fs::read_dir(dir) {
        Err(error) if is_absent(&error) => return Ok(Vec::new()),
        entries => entries.map_err(failure)?,
    };

    let mut items = Vec::new();
    for entry in entries {
        let entry = entry.map_err(failure)?;
        let name = entry.file_name();
        items.extend(name.to_str().and_then(|name| parse(name, entry.path())));
    }
    Ok(items)
}

pub(super) fn is_absent(error: &io::Error) -> bool {
    use io::ErrorKind::{NotADirectory, NotFound};
    matches!(error.kind(), NotFound | NotADirectory)
}

/// Fails if changes are missing between two files. The file `previous` ends at the position
/// `reached`, and the file `next` starts after the position `after`.
pub(super) fn check_no_gap(
    (previous, reached): (&Path, LogPosition),
    (next, after): (&Path, LogPosition),
) -> Result<(), Failure> {
    let (what, last_present, last_missing) = if after.index > reached.index {
        ("log entries", reached.index, after.index)
    } else if after.config_version > reached.config_version {
        ("configuration versions", reached.config_version, after.config_version)
    } else {
        return Ok(());
    };

    Err(Failure::Check(format!(
        "gap: {what} {} to {last_missing} are missing between {} and {}",
        last_present + 1,
        previous.display(),
        next.display()
    )))
}

/// Damage is a failed check (exit code 6). An I/O error is a local failure (exit code 5).
pub(super) fn unusable(file: &Path, error: &BackupError) -> Failure {
    let message = format!("{}: {error}", file.display());
    match error {
        // A backup's reader reports damage in a group's state as invalid data.
        BackupError::Io(error) if error.kind() != io::ErrorKind::InvalidData => {
            Failure::Server(message)
        }
        _ => Failure::Check(message),
    }
}

fn misnamed(file: &Path) -> Failure {
    let file = file.display();
    Failure::Check(format!("{file}: its content belongs to another file name"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_with_the_same_number_are_ordered_by_their_base_backups() {
        for histories in [["a", "b"], ["b", "a"]] {
            let archive = tempfile::tempdir().unwrap();
            for history in ["a", "b"] {
                let at = UnixMs(if history == histories[0] { 1_000 } else { 2_000 });
                let position = LogPosition { index: 1, config_version: 1 };
                let base = SeriesDir::new(archive.path(), 2, history).base_path(position, at);
                fs::create_dir_all(base.parent().unwrap()).unwrap();
                fs::write(base, "").unwrap();
            }

            let all = list_series(archive.path()).unwrap();
            assert_eq!([&all[0].dir.history, &all[1].dir.history], histories);
        }
    }

    /// Archives outlive the binary that wrote them, so these names must never change.
    #[test]
    fn file_names_are_stable_and_parse_back() {
        let series = SeriesDir::new(Path::new("a"), 2, "93f7");
        let position = LogPosition { index: 41, config_version: 3 };
        let at = UnixMs(1_800_000_000_050);
        let (base, segment) = (series.base_path(position, at), series.segment_path(position));
        let name = "000000000041-000003-20270115T080000.050Z.backup";
        assert_eq!(base, Path::new("a/0002-93f7/base").join(name));
        let parsed = BaseFile::parse(name, base).unwrap();
        assert_eq!((parsed.position, parsed.at), (position, at));
        let name = "000000000041-000003.segment";
        assert_eq!(segment, Path::new("a/0002-93f7/log").join(name));
        assert_eq!(SegmentFile::parse(name, segment).unwrap().end, position);
        let name = "000000000041-000003-20270115T080000.050Z.mark";
        let mark = series.idle_mark_path(position, at);
        assert_eq!(mark, Path::new("a/0002-93f7/idle").join(name));
        let parsed = IdleMark::parse(name, mark).unwrap();
        assert_eq!((parsed.position, parsed.at), (position, at));
        let partial = "000000000041-000003.segment.partial";
        assert_eq!(SegmentFile::parse(partial, PathBuf::new()), None);
    }
}
