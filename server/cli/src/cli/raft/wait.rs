//! Waits until the cluster has reached its desired state.
//!
//! Invariant: every wait ends. If there is no progress for a while, the command fails and explains
//! that the cluster continues the change.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use qiang_api::reply::cluster_view::ClusterView;
use qiang_consumers::client::Client;
use qiang_consumers::program::Failure;

use crate::cli::progress::{Progress, Stage};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The wait fails after this long without progress. Normal pauses are much shorter: a failover
/// takes about a second, and a node that receives or loads a snapshot reports its progress.
const STALL_TIMEOUT: Duration = Duration::from_mins(1);

/// Polls the cluster until `judge` reports completion, and returns the final view. `revision` is
/// the first revision that contains the change. Older views are ignored.
pub(super) async fn wait(
    client: &Client,
    revision: u64,
    mut progress: Progress,
    judge: impl Fn(&ClusterView) -> Result<Stage, Failure>,
) -> Result<ClusterView, Failure> {
    let mut detector = StallDetector::new(Instant::now());
    let mut trouble = None;

    loop {
        match client.cluster(false).await {
            Ok(view) if view.revision >= revision => {
                trouble = None;
                let mut stage = judge(&view)?;
                for node in &view.nodes {
                    if let Some(bytes) = node.snapshot_progress {
                        detector.observe_snapshot(node.id, bytes, Instant::now());
                        let loading = || format!("node {} is loading a snapshot", node.id);
                        stage.blocked_by.get_or_insert_with(loading);
                    }
                }

                progress.show(&stage);
                if stage.is_over() {
                    progress.end();
                    return Ok(view);
                }
                detector.observe(stage, Instant::now());
            }

            Ok(_) => {}
            // The node may be busy or restarting; the change continues regardless.
            Err(failure @ (Failure::Server(_) | Failure::Connect(_))) => {
                if trouble.is_none() {
                    progress.warn(&lost_contact(&failure));
                }
                trouble = Some(failure);
            }
            Err(failure) => return Err(failure),
        }

        if detector.is_over(Instant::now()) {
            progress.end();
            let reached = detector.last.as_ref().map(|stage| progress.text(stage));
            return Err(Failure::Check(stuck(reached, trouble)));
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn lost_contact(failure: &Failure) -> String {
    format!(
        "cannot follow the change: {failure}. It is committed and the cluster continues it. Retrying for up to {} s; \
         `qiang status --server` with another node shows its progress",
        STALL_TIMEOUT.as_secs()
    )
}

fn stuck(reached: Option<String>, trouble: Option<Failure>) -> String {
    let reached = reached.unwrap_or_else(|| "the queried node has not seen the change".to_owned());
    let trouble = trouble.map_or_else(String::new, |failure| format!("; last error: {failure}"));
    format!(
        "{reached}, and no progress for {} s{trouble}. The change is committed and the cluster continues it; \
         `qiang status` shows its progress",
        STALL_TIMEOUT.as_secs()
    )
}

/// Tracks the time since the last progress.
struct StallDetector {
    last: Option<Stage>,
    /// The furthest that each node has come with a snapshot.
    snapshots: BTreeMap<u64, u64>,
    moved_at: Instant,
}

impl StallDetector {
    fn new(now: Instant) -> Self {
        StallDetector { last: None, snapshots: BTreeMap::new(), moved_at: now }
    }

    fn observe(&mut self, stage: Stage, now: Instant) {
        // A change of `blocked_by` alone is not progress.
        let reached = |stage: &Stage| (stage.done, stage.total, stage.moved);
        if self.last.as_ref().map(reached) != Some(reached(&stage)) {
            self.moved_at = now;
        }
        self.last = Some(stage);
    }

    /// A snapshot that fails and starts again makes no progress until it gets further than before.
    fn observe_snapshot(&mut self, node: u64, bytes: u64, now: Instant) {
        let furthest = self.snapshots.entry(node).or_default();
        if bytes > *furthest {
            *furthest = bytes;
            self.moved_at = now;
        }
    }

    fn is_over(&self, now: Instant) -> bool {
        now.duration_since(self.moved_at) >= STALL_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_is_detected_only_after_the_timeout_without_progress() {
        let start = Instant::now();
        let mut detector = StallDetector::new(start);
        detector.observe(Stage::of(3, 17), start);
        let later = start + STALL_TIMEOUT / 2;
        let moved = Stage { moved: 9, ..Stage::of(3, 17) };
        detector.observe(moved.clone(), later);
        assert!(!detector.is_over(start + STALL_TIMEOUT));
        let blocked_by = Stage { blocked_by: Some("node 4 is unreachable".to_owned()), ..moved };
        detector.observe(blocked_by, start + STALL_TIMEOUT);
        assert!(detector.is_over(later + STALL_TIMEOUT));
    }

    #[test]
    fn a_snapshot_is_progress_unless_it_starts_again() {
        let start = Instant::now();
        let mut detector = StallDetector::new(start);
        for (step, bytes) in [(1, 10), (2, 20), (3, 5)] {
            let now = start + step * STALL_TIMEOUT;
            detector.observe_snapshot(5, bytes, now);
            assert_eq!(detector.is_over(now), bytes == 5);
        }
    }

    #[test]
    fn the_stall_message_has_the_progress_and_the_last_error() {
        let message = stuck(
            Some("node 5 joins: 3 of 17 groups".to_owned()),
            Some(Failure::Connect("cannot connect".to_owned())),
        );
        assert!(
            message.starts_with(
                "node 5 joins: 3 of 17 groups, and no progress for 60 s; last error: cannot connect."
            ),
            "{message}"
        );
    }
}
