//! Monitoring endpoints: `/livez`, `/readyz` and `/metrics`.
//!
//! Invariant: a node reports ready only if it can serve grabs for all shards and has caught up with
//! the log. So when all nodes are ready, it is safe to restart one of them.

use std::collections::BTreeSet;

use qiang_api::Problem;
use qiang_api::reply::problem::ShardProblem;
use qiang_api::reply::response::{ApiResult, Media, Reply};
use qiang_engine::routing::SHARDS;
use qiang_raft::{GroupStatus, NodeReport, SiteStatus};
use qiang_storage::node_number;
use tokio::sync::Semaphore;

use crate::frontend::ServerContext;

/// The name of the Raft group that holds the cluster's metadata.
pub(crate) const META: &str = "meta";

/// Liveness: the process responds.
pub(crate) fn livez() -> Reply {
    Reply::new(200, Media::Text, &b"ok\n"[..])
}

/// Readiness: whether the node should get traffic, and if not, why.
pub(crate) fn readyz(context: &ServerContext) -> ApiResult {
    let mut status = context.service.status();
    status.groups = context.service.node().status().readiness_statuses();
    let cluster = context.service.node().cluster();
    check_not_removed(&cluster.removed, status.node_id)
        .and_then(|()| readiness(&status))
        .and_then(|()| check_caught_up(&status))
        .map_err(|problem| problem.with_member("outage", &context.service.is_in_outage()))?;
    Ok(Reply::new(200, Media::Text, &b"ready\n"[..]))
}

/// The page that Prometheus scrapes.
pub(crate) async fn metrics(context: &ServerContext) -> ApiResult {
    /// Scrapes run one at a time, so that they cannot fill the blocking pool.
    static SCRAPES: Semaphore = Semaphore::const_new(1);
    let (permit, metrics) = (SCRAPES.acquire().await, context.metrics.clone());
    // Before Linux 6.2, counting the open files lists every connection.
    let page = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        metrics.render()
    });
    let page = page
        .await
        .map_err(|error| Problem::internal(error.to_string()))?;
    Ok(Reply::new(200, Media::OpenMetrics, page))
}

/// Checks whether a node should get traffic.
///
/// # Errors
/// 503 with the reason, and the groups that cannot serve.
pub(crate) fn readiness(status: &NodeReport) -> Result<(), Problem> {
    if let Some(fault) = &status.fault {
        return not_ready(format!("the store accepts no more writes: {fault}"));
    }
    if let Some(fenced) = &status.fenced {
        return not_ready(format!("this node is out of the cluster: {fenced}"));
    }
    if let Some(divergence) = status.divergence() {
        return not_ready(format!("this node's log has diverged: {divergence}"));
    }
    let hosted = || status.groups.iter().filter(|group| group.hosted);
    if !hosted().any(|group| group.group == META) {
        return not_ready(format!(
            "this node waits to be added to its cluster, with `qiang raft add-node {}`",
            node_number(status.node_id)
        ));
    }
    if status
        .sites
        .0
        .as_ref()
        .is_some_and(SiteStatus::awaits_other_dc)
    {
        let detail = "this node has not reached the other data centre since it started: start that data centre, or see `qiang raft status`";
        return not_ready(detail.to_owned());
    }
    let shards: Vec<ShardProblem> = hosted()
        .filter_map(|group| shard_problem(status.node_id, group))
        .collect();
    if !shards.is_empty() {
        return Err(Problem::not_ready(by_group(&shards), shards));
    }
    if status.draining {
        return not_ready("draining: the node is about to stop".to_owned());
    }
    Ok(())
}

fn not_ready<T>(detail: String) -> Result<T, Problem> {
    Err(Problem::not_ready(detail, Vec::new()))
}

/// Summarizes the problems of the two Raft groups: sales and meta. A shard is named only if its
/// problem differs from that of the other shards, for example because it has stopped.
fn by_group(problems: &[ShardProblem]) -> String {
    let (meta, shards): (Vec<_>, Vec<_>) =
        problems.iter().partition(|problem| problem.shard == META);
    let sales = shards.first().map(|first| {
        let alike = shards.iter().filter(|other| other.reason == first.reason);
        if alike.count() == usize::from(SHARDS) {
            format!("sales: {}", first.reason)
        } else {
            format!("sales, shard {}: {}", first.shard, first.reason)
        }
    });
    let meta = meta.first().map(|meta| format!("{META}: {}", meta.reason));
    let groups: Vec<String> = sales.into_iter().chain(meta).collect();
    format!(
        "{} of 2 groups do not serve; {}",
        groups.len(),
        groups.join("; ")
    )
}

/// A node that is catching up is not ready: restarting another node at that time could stop sales.
fn check_caught_up(status: &NodeReport) -> Result<(), Problem> {
    let Some(reason) = &status.catching_up.0 else {
        return Ok(());
    };
    let detail = format!("this node is catching up: {reason}");
    not_ready(detail)
}

/// A removed node keeps running but receives no more updates, so it must not get traffic.
fn check_not_removed(removed: &BTreeSet<u64>, node_id: u64) -> Result<(), Problem> {
    if removed.contains(&node_id) {
        let number = node_number(node_id);
        let detail = format!("node {number} was removed from the cluster: stop it");
        return not_ready(detail);
    }
    Ok(())
}

fn shard_problem(node_id: u64, group: &GroupStatus) -> Option<ShardProblem> {
    let reason = match &group.stopped {
        Some(stopped) => format!("stopped: {stopped}"),
        None if !group.has_quorum => "no quorum".to_owned(),
        None if group.leader == Some(node_id) && !group.deciding => {
            "its new leader has not applied everything yet".to_owned()
        }
        None => return None,
    };
    Some(ShardProblem {
        shard: group.group.clone(),
        reason,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn group(name: &str) -> GroupStatus {
        GroupStatus {
            group: name.to_owned(),
            hosted: true,
            voters: vec![1],
            learners: Vec::new(),
            leader: Some(1),
            term: 2,
            last_index: 9,
            committed_index: 8,
            changing: false,
            applied_index: 7,
            has_quorum: true,
            deciding: true,
            lacking_entries: 0,
            pending_entries: 0,
            mailbox_depth: 0,
            orders: 3,
            digest: None,
            leads: true,
            stopped: None,
        }
    }

    fn status() -> NodeReport {
        NodeReport {
            node_id: 1,
            info: qiang_raft::NodeInfo {
                name: "node-1".to_owned(),
                dc: "a".to_owned(),
                http_address: "127.0.0.1:7400".to_owned(),
                peer_address: "127.0.0.1:7500".to_owned(),
            },
            cluster_id: "c".to_owned(),
            incarnation: 1,
            version: "0.1.0".to_owned(),
            fenced: None,
            started_at: 1000,
            draining: false,
            fault: None,
            groups: vec![group("0"), group("1"), group(META)],
            catching_up: qiang_engine::codec::Since(None),
            certificate: qiang_engine::codec::Since(None),
            sinks: qiang_engine::codec::Since(None),
            disk: qiang_engine::codec::Since(None),
            archivers: qiang_engine::codec::Since(None),
            memory: qiang_engine::codec::Since(None),
            sites: qiang_engine::codec::Since(None),
            sink_lags_ms: qiang_engine::codec::Since(None),
            self_check: qiang_engine::codec::Since(None),
        }
    }

    /// The problem document of a node that is not ready.
    fn unready(status: &NodeReport) -> Value {
        let mut out = Vec::new();
        readiness(status).unwrap_err().write(&mut out);
        serde_json::from_slice(&out).unwrap()
    }

    #[test]
    fn a_node_is_ready_when_all_its_groups_serve() {
        assert_eq!(readiness(&status()), Ok(()));
        let mut follower = status();
        follower.groups[0].leader = Some(2);
        follower.groups[0].deciding = false;
        assert_eq!(readiness(&follower), Ok(()));
    }

    #[test]
    fn a_node_that_was_removed_is_not_ready() {
        assert_eq!(check_not_removed(&[2, 3].into(), 1), Ok(()));
        let problem = check_not_removed(&[2, 3].into(), 3).unwrap_err();
        assert_eq!((problem.status(), problem.code()), (503, "not_ready"));
    }

    #[test]
    fn a_node_outside_the_cluster_reports_whether_it_is_joining_or_fenced() {
        let mut waiting = status();
        waiting.groups[2].hosted = false;
        let message = unready(&waiting)["detail"].to_string();
        assert!(message.contains("add-node"), "{message}");
        let mut fenced = status();
        fenced.fenced = Some("incarnation 2 has begun".to_owned());
        let message = unready(&fenced)["detail"].to_string();
        assert!(message.contains("out of the cluster"), "{message}");
    }

    #[test]
    fn an_unready_node_reports_the_reason_and_the_shards() {
        let mut draining = status();
        draining.draining = true;
        assert!(
            unready(&draining)["detail"]
                .to_string()
                .contains("draining")
        );

        let mut faulted = status();
        faulted.fault = Some("no space left on device".to_owned());
        assert!(unready(&faulted)["detail"].to_string().contains("no space"));

        let mut lonely = status();
        lonely.groups[1].has_quorum = false;
        lonely.groups[0].deciding = false;
        lonely.groups[2].stopped = Some("digest differs".to_owned());
        let problem = unready(&lonely);
        assert_eq!(
            (&problem["status"], &problem["code"]),
            (&json!(503), &json!("not_ready"))
        );
        let reasons = json!([
            {"shard": "0", "reason": "its new leader has not applied everything yet"},
            {"shard": "1", "reason": "no quorum"},
            {"shard": "meta", "reason": "stopped: digest differs"},
        ]);
        assert_eq!(problem["shards"], reasons);
    }

    #[test]
    fn shards_are_summarised_in_detail_and_listed_individually() {
        let mut status = status();
        let names = (0..SHARDS).map(|shard| shard.to_string());
        let names = names.chain([META.to_owned()]);
        status.groups = names.map(|name| group(&name)).collect();
        status.groups[3].stopped = Some("digest differs".to_owned());
        assert_eq!(
            unready(&status)["detail"],
            "1 of 2 groups do not serve; sales, shard 3: stopped: digest differs"
        );
        for group in &mut status.groups {
            (group.stopped, group.has_quorum) = (None, false);
        }
        let problem = unready(&status);
        assert_eq!(
            problem["detail"],
            "2 of 2 groups do not serve; sales: no quorum; meta: no quorum"
        );
        assert_eq!(problem["shards"].as_array().map(Vec::len), Some(17));
    }
}
