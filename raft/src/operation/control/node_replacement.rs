//! The safety check for replacing a node. A node that joins with an empty disk permanently replaces
//! the member with the same number. So that member must really be gone, and not just restarting or
//! briefly paused.

use std::time::Duration;

use futures::future::join_all;
use qiang_storage::node_number;

use crate::base::peer::rpc::MessageKind;
use crate::operation::messages::ShardRequest;
use crate::operation::status::survey::{REPORT_TIMEOUT, fetch_report};
use crate::replication::group::groups::Groups;
use crate::replication::lease::liveness::LivenessReport;

/// How long a node must be unreachable from all others before it can be replaced.
const GONE_AFTER: Duration = Duration::from_secs(10);

/// Why `new_node` cannot replace the member with the same number yet. `None` if there is no
/// such member, or if it is gone.
pub(super) async fn replacement_blocker(groups: &Groups, new_node: u64) -> Option<String> {
    let cluster = groups.cluster();
    let number = node_number(new_node);
    let former = cluster.find(number).ok().filter(|id| *id != new_node)?;

    // A node whose store has failed sends no heartbeats, but still responds to requests.
    if fetch_report(&groups.peers, former).await.is_some() {
        return Some(format!("node {number} still answers: stop it first"));
    }

    let others = groups.other_nodes().into_iter().filter(|id| *id != former);
    let request = ShardRequest::Liveness { node: former };
    let peers = &groups.peers;
    let ask =
        |id| peers.request::<LivenessReport>(id, MessageKind::Shard, &request, REPORT_TIMEOUT);
    let answers = join_all(others.map(ask)).await;

    let own_report = groups.liveness.report(former);
    let time_left = remaining_wait(answers.into_iter().flatten().chain([own_report]))?;
    Some(format!(
        "node {number} may come back: it can be replaced only after it has been unreachable for {} s. If its data is lost, try again in {} s",
        GONE_AFTER.as_secs(),
        time_left.as_secs() + 1
    ))
}

/// The time until the node counts as gone, based on these reports. `None` if it already does.
fn remaining_wait(reports: impl Iterator<Item = LivenessReport> + Clone) -> Option<Duration> {
    // Use the longest observation time of any node. A node that has just started has observed the
    // member only briefly, and must not prolong the wait.
    let observed_for = reports.clone().map(|report| report.observed_for).max()?;
    let last_seen = reports.filter_map(|report| report.last_seen).min();
    let silent_for = last_seen.map_or(observed_for, |last_seen| last_seen.min(observed_for));
    GONE_AFTER.checked_sub(silent_for).filter(|left| !left.is_zero())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_gone_once_no_observer_has_seen_it_for_long() {
        let left = |reports: &[(u64, Option<u64>)]| {
            let watch = |(observed_for, last_seen): &(u64, Option<u64>)| LivenessReport {
                observed_for: Duration::from_secs(*observed_for),
                last_seen: last_seen.map(Duration::from_secs),
            };
            remaining_wait(reports.iter().map(watch)).map(|left| left.as_secs())
        };
        assert_eq!(left(&[(900, Some(1))]), Some(9), "it is restarting");
        assert_eq!(
            left(&[(900, Some(60)), (900, Some(3))]),
            Some(7),
            "one node has seen it recently"
        );
        assert_eq!(left(&[(4, None), (2, None)]), Some(6), "all observers have restarted");
        assert_eq!(left(&[(900, Some(10)), (2, None)]), None);
        assert_eq!(left(&[(900, None)]), None);
    }
}
