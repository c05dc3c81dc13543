//! What an archive knows about generations that have lost a verdict. The series of such a
//! generation has an empty file `lost-to-HISTORY`, which names the winner's history id.
//!
//! Invariant: a series keeps its files, so `--series` can still restore a generation that has lost.

use std::fs;
use std::path::PathBuf;

use qiang_api::reply::cluster_view::ClusterView;
use qiang_api::reply::generation_view::StandingView;

use super::catalog::{SeriesDir, is_history, series_dirs};
use super::directory::ArchiveDir;
use crate::program::Failure;

const LOST_TO: &str = "lost-to-";

impl SeriesDir {
    /// The history ids of the generations to which this series' generation has lost.
    pub(super) fn lost_to(&self) -> Vec<String> {
        fs::read_dir(&self.path)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter_map(|name| name.strip_prefix(LOST_TO).map(str::to_owned))
            .collect()
    }

    pub(super) fn lost_to_path(&self, winner: &str) -> PathBuf {
        self.path.join(format!("{LOST_TO}{winner}"))
    }
}

/// Records the verdicts that a node reports, and removes the record of those that were reversed.
pub(super) fn record_verdicts(archive: &ArchiveDir, view: &ClusterView) -> Result<(), Failure> {
    let Some(local_generation) = &view.generation else {
        return Ok(());
    };

    for other in &view.other_generations {
        let (winner, loser) = match other.standing {
            StandingView::Won => (&other.generation.history, &local_generation.history),
            StandingView::Lost => (&local_generation.history, &other.generation.history),
            StandingView::Winning | StandingView::Undecided => continue,
        };
        if winner == loser || !is_history(winner) || !is_history(loser) {
            continue;
        }

        for series in series_dirs(archive.path())? {
            if series.history == *winner {
                archive.remove(&series.lost_to_path(loser))?;
            } else if series.history == *loser && !series.lost_to().contains(winner) {
                archive.write(&series.lost_to_path(winner), &[])?;
            }
        }
    }
    Ok(())
}
