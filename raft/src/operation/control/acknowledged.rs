//! Records in a file how far each voter has acknowledged the committed log. If a voter is later
//! started on an old copy of its data and entries are lost, the file identifies that voter.
//!
//! The sales leader writes the file only while some voter lags. When no voter lags, every voter has
//! the committed entries, so they survive the loss of one node's data.
//!
//! Invariant: each voter has acknowledged at least its recorded index. The file serves only to name
//! a node in an error message, so it is not synced. If it is lost or damaged, the message names no
//! node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use openraft::RaftMetrics;
use tokio::time::Instant;

use crate::base::runtime::{blocking, sleep_to_tick};
use crate::replication::group::groups::Groups;
use crate::replication::log::types::TypeConfig;

/// The file in the data directory. It has one line of space-separated fields: the format,
/// `ID:INDEX` for each voter, and a checksum of the preceding text.
const FILE: &str = "acknowledged";
const FORMAT: &str = "1";

/// How often the leader checks for lagging voters.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The minimum time between two writes while the same voters lag.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// For each voter, the last committed entry of the sales log that it has acknowledged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Acknowledged(pub BTreeMap<u64, u64>);

impl Acknowledged {
    /// Reads the file. Blocks on the disk.
    pub fn load(dir: &Path) -> Self {
        let text = fs::read_to_string(dir.join(FILE)).unwrap_or_default();
        Self::parse(&text).unwrap_or_default()
    }

    fn save(&self, dir: &Path) -> io::Result<()> {
        let next = dir.join(format!("{FILE}.next"));
        fs::write(&next, self.text())?;
        fs::rename(next, dir.join(FILE))
    }

    /// The other voters' progress, and the commit index. `None` unless this node is the leader and
    /// has a commit index.
    fn of(metrics: &RaftMetrics<TypeConfig>) -> Option<(Self, u64)> {
        let progress = metrics.replication.as_ref()?;
        let committed = metrics.cluster_committed?.index;
        let indexes =
            metrics.membership_config.voter_ids().filter(|id| *id != metrics.id).map(|id| {
                let matched = progress.get(&id).copied().flatten();
                (id, matched.map_or(0, |log_id| log_id.index.min(committed)))
            });
        Some((Acknowledged(indexes.collect()), committed))
    }

    fn text(&self) -> String {
        let fields = self.0.iter().map(|(id, index)| format!("{id}:{index}"));
        let words = format!("{FORMAT} {}", fields.collect::<Vec<_>>().join(" "));
        format!("{words} {:08x}\n", crc32c::crc32c(words.as_bytes()))
    }

    fn parse(text: &str) -> Option<Self> {
        let indexes = text
            .split(' ')
            .filter_map(|field| field.split_once(':'))
            .map(|(id, index)| id.parse::<u64>().ok().zip(index.parse().ok()))
            .collect::<Option<_>>()?;
        let acknowledged = Acknowledged(indexes);
        // Encoding it again verifies the format and the checksum.
        (acknowledged.text() == text).then_some(acknowledged)
    }
}

/// Keeps the file up to date until the task is dropped.
pub async fn run_acknowledgement_recorder(groups: Arc<Groups>) {
    let mut saved = Acknowledged::default();
    let mut saved_lagging = BTreeSet::new();
    let mut saved_at = Instant::now();
    let mut committed_before = 0;

    loop {
        sleep_to_tick(CHECK_INTERVAL).await;
        let Some((current, committed)) = groups.shards.with_metrics(Acknowledged::of).flatten()
        else {
            continue;
        };

        // A live voter gets one interval to acknowledge an entry.
        let lags = |id: &u64| {
            let is_alive = groups.liveness.is_alive(*id);
            current.0[id] < if is_alive { committed_before } else { committed }
        };
        let lagging: BTreeSet<u64> = current.0.keys().copied().filter(lags).collect();
        committed_before = committed;

        let is_due = !lagging.is_subset(&saved_lagging) || saved_at.elapsed() >= WRITE_INTERVAL;
        if lagging.is_empty() || current == saved || !is_due {
            continue;
        }

        saved = current.clone();
        saved_lagging = lagging;
        saved_at = Instant::now();
        let dir = groups.store.dir().to_owned();
        if let Ok(Err(error)) = blocking(move || current.save(&dir)).await {
            tracing::debug!(%error, "cannot write the file `acknowledged`");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = include_str!("acknowledged_v1.golden");

    #[test]
    fn the_file_round_trips_and_a_damaged_one_is_rejected() {
        let known = Acknowledged(BTreeMap::from([(2, 417), (5, 900)]));
        assert_eq!(known.text(), GOLDEN);
        assert_eq!(Acknowledged::parse(GOLDEN), Some(known));
        assert_eq!(Acknowledged::parse(&GOLDEN.replace("417", "418")), None);
        assert_eq!(Acknowledged::parse(&GOLDEN[..9]), None);
    }
}
