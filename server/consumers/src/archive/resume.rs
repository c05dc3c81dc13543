//! Finds the position at which a restarted archiver resumes.
//!
//! Invariant: the finished files are the archiver's only state, so it can be killed at any time.

use qiang_engine::{ChangeSetId, UnixMs};
use qiang_raft::backup::LogPosition;

use super::catalog::{ArchiveSeries, SeriesDir, unusable};
use crate::program::Failure;

/// The end of a series.
#[derive(Debug, Clone)]
pub(super) struct Tail {
    pub(super) series: SeriesDir,
    pub(super) position: LogPosition,
    /// The id of the last change set. The next change set must name it as its predecessor.
    pub(super) last_change_set: ChangeSetId,
    /// The time up to which the series is known to be complete.
    pub(super) complete_until: UnixMs,
}

impl Tail {
    /// Reads the newest files of `series`.
    ///
    /// # Errors
    /// [`Failure::Check`] if one of them is damaged, so that the series cannot be continued.
    pub(super) fn of(series: &ArchiveSeries) -> Result<Self, Failure> {
        let (Some(oldest), Some(newest)) = (series.bases.first(), series.bases.last()) else {
            return Err(series.no_base());
        };

        // Find the last change set. A segment may have none, so read backwards until one does.
        let segments = series.segments_after(oldest.position);
        let mut last_change_set = None;
        let mut complete_until = newest.at;
        for file in segments.iter().rev() {
            let segment = series.read(file)?;
            let damaged = |error| unusable(&file.path, &error);
            let until = segment.complete_until().map_err(damaged)?;
            complete_until = complete_until.max(until.unwrap_or(complete_until));

            last_change_set = segment.check_chain(0, None).map_err(damaged)?;
            if last_change_set.is_some() {
                break;
            }
        }

        Ok(Tail {
            series: series.dir.clone(),
            position: segments.last().map_or(oldest.position, |file| file.end),
            last_change_set: match last_change_set {
                Some(last_change_set) => last_change_set,
                None => oldest.verify()?.last_change_set,
            },
            complete_until,
        })
    }
}
