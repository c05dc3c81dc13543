//! Reads the state of the cluster, and explains the faults that it shows.

use std::collections::BTreeSet;

use qiang_api::reply::cluster_view::{ClusterView, GroupView};
use qiang_api::reply::cursor::Cursor;
use qiang_api::reply::generation_view::EarlierHistoryView;

use super::Client;
use crate::program::Failure;
use crate::program::terminal::printable;

/// A cluster's change feed, and its relation to the feeds of earlier clusters.
pub(crate) struct FeedStatus {
    pub(crate) history: String,
    /// Whether the operator may still discard the cluster, and restore another.
    pub(crate) awaits_take_over: bool,
    pub(crate) earlier_histories: Vec<EarlierHistoryView>,
    /// The cursor up to which the cluster was restored, unless it has been recovered since.
    pub(crate) restored_cursor: Option<Cursor>,
}

impl Client {
    /// With `local`, the node contacts no other node.
    pub async fn cluster(&self, local: bool) -> Result<ClusterView, Failure> {
        let query = if local { "?local=true" } else { "" };
        self.get(&format!("/v1/cluster{query}")).await?.read()
    }

    /// Which change feed the cluster has, and whether it waits for its take-over.
    pub(crate) async fn feed_status(&self) -> Result<FeedStatus, Failure> {
        // Any node returns its status, even an empty one. So first fail over to one with a feed.
        let history = self.history().await?;
        let view = self.cluster(true).await?;

        let is_current = view.generation.as_ref().is_some_and(|known| known.history == history);
        if !is_current {
            let server = self.server();
            return Err(Failure::Server(format!("{server} does not know its generation yet")));
        }

        // Each recovery starts the next incarnation.
        let last_restore = view.earlier_histories.last().filter(|_| view.incarnation == 1);
        Ok(FeedStatus {
            history,
            awaits_take_over: view.awaits_take_over(),
            restored_cursor: last_restore.map(|restore| restore.shared_until),
            earlier_histories: view.earlier_histories,
        })
    }

    /// The committed log index of each shard. It is `u64::MAX` if the shard has no known leader
    /// that accepts writes, because the index is then unknown.
    pub async fn committed_indexes(&self) -> Result<Vec<u64>, Failure> {
        let end = |shard: &GroupView| {
            if shard.deciding { shard.committed_index } else { u64::MAX }
        };
        Ok(self.cluster(false).await?.shards.iter().map(end).collect())
    }
}

/// A warning if the responding node is not a cluster member. The members reject that node's
/// requests, so it reports them as unreachable even if they are healthy.
pub fn outsider_warning(view: &ClusterView) -> Option<String> {
    let responder = view.node(view.told_by)?;
    let why = match (responder.state.as_str(), &responder.duty) {
        ("fenced" | "removed", _) => "is out of the cluster".to_owned(),
        ("joining", None) => format!(
            "waits to be added to the cluster with `qiang raft add-node {} --address {} --dc {}`",
            responder.id,
            printable(&responder.peer_address),
            printable(&responder.dc)
        ),
        _ => return None,
    };

    let or_recover = if responder.state == "fenced" {
        ". Recover here only if a recovery was interrupted, or they are lost too"
    } else {
        ""
    };

    Some(format!(
        "node {} {why}, and cannot report on the other nodes: query one of them with --server{or_recover}",
        responder.id
    ))
}

/// Fails if a node has diverged, or if replicas have different states.
pub fn check_replicas_agree(view: &ClusterView) -> Result<(), Failure> {
    let differing = view.differing_replicas.as_ref().map(|differing| {
        format!(
            "{differing}. A change of leader can lose orders, and qiang cannot tell which side is right. \
             Keep the data of every node, and follow \"Replicas that differ\" in docs/operations/damaged-disk.md"
        )
    });

    let reports: Vec<String> = divergence_report(view).into_iter().chain(differing).collect();
    if reports.is_empty() { Ok(()) } else { Err(Failure::Check(reports.join("\n"))) }
}

/// Describes the nodes that have committed entries which the leader lacks.
fn divergence_report(view: &ClusterView) -> Option<String> {
    let divergences: BTreeSet<String> =
        view.nodes.iter().filter_map(|node| node.diverged.as_deref()).map(printable).collect();
    if divergences.is_empty() {
        return None;
    }

    let lines = Vec::from_iter(divergences).join("\n");
    Some(format!("the logs have diverged:\n{lines}"))
}
