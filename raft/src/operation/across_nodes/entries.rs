//! Reads committed entries from the local log, and from other nodes where the local log has a gap.
//! It uses the backfill request.

use std::ops::Range;

use crate::base::runtime::blocking;
use crate::operation::across_nodes::backfill::{candidate_nodes, fetch_log_ranges, find_entries};
use crate::replication::flows::committed::{CommittedEntry, CommittedLog};
use crate::replication::flows::error::FlowError;
use crate::replication::group::groups::Groups;

/// Why no node has sent an entry.
pub(crate) struct MissingEntry {
    /// The first index after the missing entry at which the log of a reachable node may continue.
    pub resumes_at: u64,
    /// A node that may have the entry but did not send it.
    pub unreachable: Option<u64>,
}

pub(crate) enum ReadFailure {
    Missing(MissingEntry),
    Failed(FlowError),
}

impl From<FlowError> for ReadFailure {
    fn from(error: FlowError) -> Self {
        ReadFailure::Failed(error)
    }
}

/// Reads about `bytes_max` of consecutive entries, and at least the entry `from`.
pub(crate) async fn read_entries(
    groups: &Groups,
    log: &CommittedLog,
    from: u64,
    bytes_max: usize,
) -> Result<Vec<CommittedEntry>, ReadFailure> {
    let local_log = log.clone();
    let entries = blocking(move || local_log.read(from, bytes_max))
        .await
        .map_err(|error| FlowError::in_entry(from, error))??;
    if !entries.is_empty() {
        return Ok(entries);
    }

    if let Some(page) = find_entries(groups, log.log.group(), from..log.end).await
        && page.first_index == from
    {
        return Ok(log.decode(from, page.values)?);
    }

    let missing = why_missing(groups, log, from).await;
    log.check_not_reset()?;
    Err(ReadFailure::Missing(missing))
}

/// Finds out why no other node sent the entry `from`, and where their logs continue.
async fn why_missing(groups: &Groups, log: &CommittedLog, from: u64) -> MissingEntry {
    let mut resumes_at = log.resumes_after(from);
    let mut unreachable = None;

    for node in candidate_nodes(groups) {
        let runs = fetch_log_ranges(groups, node, log.log.group()).await.map(|ranges| ranges.runs);

        // A node that has the entry but did not send it counts as unreachable. It may have just
        // started, and not applied the entry yet.
        let lacks_entry = |runs: &Vec<_>| !runs.iter().any(|run: &Range<u64>| run.contains(&from));
        match runs.filter(lacks_entry) {
            Some(runs) => {
                let later_starts = runs.iter().map(|run| run.start).filter(|at| *at > from);
                resumes_at = later_starts.fold(resumes_at, u64::min);
            }
            None => unreachable = Some(node),
        }
    }

    MissingEntry { resumes_at, unreachable }
}
