//! Leadership transfer to another node, either because the desired state requires it or because
//! this node is shutting down.
//!
//! Invariant: the sequencer is paused before the transfer starts. It stays paused until the target
//! has become leader or the transfer has failed. So the sequencer decides nothing that the next
//! leader could lack. This node also revokes its lease for the current term.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use qiang_storage::{GroupId, node_number};
use tokio::time::{Instant, sleep};

use crate::base::cluster::member::Member;
use crate::base::runtime::spawn;
use crate::operation::control::group_changes::GroupChanges;
use crate::operation::status::survey::fetch_report;
use crate::replication::group::groups::Groups;
use crate::replication::group::raft::GroupRaft;
use crate::replication::log::group_id::{GROUPS, name};

/// How long the target may take to replicate the existing log. This node still accepts writes
/// meanwhile. If the target needs longer, the transfer is abandoned, because a slow target would
/// keep all clients waiting once writes are paused.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(200);

/// How long the target may take to apply the entries that this node has already applied.
const APPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// How often the target is asked for its applied index.
const APPLY_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Time for all proposed entries to commit and reach the target.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// Replaces both timeouts for the log if this node's disk is stalled. It must then hand over even
/// to a target whose syncs take a second, and its death would pause the clients for longer.
const STALLED_TIMEOUT: Duration = Duration::from_secs(3);

/// Time for the target to become leader.
const TAKE_OVER_TIMEOUT: Duration = Duration::from_secs(2);

/// Poll interval during a transfer.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Transfers the leaderships of this node.
#[derive(Clone)]
pub struct LeaderTransfer {
    pub(super) groups: Arc<Groups>,
    pub(super) changes: GroupChanges,
}

impl LeaderTransfer {
    /// Transfers leadership, in the background, to the first node in `planned` that can take it.
    pub(crate) fn transfer_as_planned(&self, group: GroupId, planned: Vec<u64>) {
        if !self.changes.begin(group) {
            return;
        }

        let transfer = self.clone();
        spawn(async move {
            for to in planned {
                let result = if transfer.can_take_over(group, to).await {
                    transfer.transfer_leadership(group, to).await
                } else {
                    Err("the target is shutting down, cannot commit or is behind".to_owned())
                };

                let Err(error) = result else {
                    break;
                };
                let to = node_number(to);
                tracing::debug!(group = name(group), to, error, "leadership transfer failed");
            }

            transfer.changes.end(group);
        });
    }

    /// Whether a node is a suitable target. It must be healthy. It must not be draining, or it
    /// would transfer the leadership again. It must also apply the log promptly, because a new
    /// leader decides nothing until it has applied its log.
    async fn can_take_over(&self, group: GroupId, node: u64) -> bool {
        let shards = self.groups.shard_group(group);
        let applied = shards.map_or(0, |shards| *shards.applied.borrow());
        let until = Instant::now() + APPLY_TIMEOUT;

        while let Some(report) = fetch_report(&self.groups.peers, node).await {
            if report.draining || !report.can_commit() || report.disk_health().is_failing() {
                break;
            }

            // All shards share one log, so the first shard stands for all.
            if report.groups.first().map(|sales| sales.applied_index) >= Some(applied) {
                return true;
            }

            if Instant::now() >= until {
                break;
            }
            sleep(APPLY_POLL_INTERVAL).await;
        }
        false
    }

    /// Transfers the leadership of a group to the node `to`. Pauses the sequencer, waits until the
    /// pending entries are committed and replicated to the target, and then triggers the transfer.
    /// Commands are queued during the pause, and are then routed to the new leader.
    async fn transfer_leadership(&self, group: GroupId, to: u64) -> Result<(), String> {
        let raft = self.groups.raft(group).ok_or("the group does not run here")?;
        if !raft.is_leader() {
            return Err("this node is not the leader".to_owned());
        }
        if to == self.groups.node_id {
            return Ok(());
        }

        let is_voter = raft
            .with_metrics(|metrics| metrics.membership_config.voter_ids().any(|voter| voter == to));
        if !is_voter {
            return Err(format!("node {} is not a voter", node_number(to)));
        }

        // Let the target catch up before the pause, so that sales stop only briefly.
        let last = raft.with_metrics(|metrics| metrics.last_log_index);
        let until = self.deadline(CATCH_UP_TIMEOUT);
        while matched(&raft, to) < last {
            if Instant::now() >= until {
                return Err(format!("node {} did not catch up in time", node_number(to)));
            }
            sleep(POLL_INTERVAL).await;
        }

        let shard = self.groups.shard_group(group);
        if let Some(shard) = shard {
            shard.paused.store(true, Ordering::Release);
            shard.deciding.store(false, Ordering::Release);
        }
        let result = self.transfer_while_paused(group, &raft, to).await;
        if let Some(shard) = shard {
            shard.paused.store(false, Ordering::Release);
            shard.mailbox.wake();
        }

        result
    }

    async fn transfer_while_paused(
        &self,
        group: GroupId,
        raft: &GroupRaft,
        to: u64,
    ) -> Result<(), String> {
        let until = self.deadline(DRAIN_TIMEOUT);
        while !self.is_settled(group, raft, to) {
            if Instant::now() >= until {
                return Err(format!(
                    "node {} did not receive all pending entries in time",
                    node_number(to)
                ));
            }
            sleep(POLL_INTERVAL).await;
        }

        // Revoke the lease first: the transfer request may reach the target even after this node
        // has timed out.
        if let Some(shard) = self.groups.shard_group(group) {
            shard.revoke_lease(raft.with_metrics(|metrics| metrics.current_term));
        }

        let vote = || raft.with_metrics(|metrics| metrics.vote);
        let own_vote = vote();
        raft.trigger().transfer_leader(to).await.map_err(|error| error.to_string())?;

        let until = Instant::now() + TAKE_OVER_TIMEOUT;
        while vote() == own_vote && Instant::now() < until {
            sleep(POLL_INTERVAL).await;
        }

        // If the target starts no election, this node starts one after an election timeout.
        if vote().leader_id.node_id == self.groups.node_id {
            return Err(format!("node {} did not become leader in time", node_number(to)));
        }

        let to = node_number(to);
        tracing::info!(group = name(group), to, "transferred leadership");
        Ok(())
    }

    fn deadline(&self, timeout: Duration) -> Instant {
        if self.groups.health_of(self.groups.node_id).disk.is_stalled {
            return Instant::now() + STALLED_TIMEOUT;
        }
        Instant::now() + timeout
    }

    /// Whether nothing is pending and the target has the whole log.
    fn is_settled(&self, group: GroupId, raft: &GroupRaft, to: u64) -> bool {
        let pending = self
            .groups
            .shard_group(group)
            .is_some_and(|shard| shard.pending.load(Ordering::Acquire) > 0);
        !pending && matched(raft, to) == raft.with_metrics(|metrics| metrics.last_log_index)
    }

    /// Transfers all leaderships to other nodes, for a graceful shutdown.
    pub async fn transfer_all(&self) {
        let led_groups = GROUPS.into_iter().filter_map(|group| {
            let raft = self.groups.raft(group).filter(|raft| raft.is_leader())?;
            let voters = raft.with_metrics(|metrics| {
                metrics.membership_config.voter_ids().collect::<Vec<u64>>()
            });

            let cluster = self.groups.cluster();
            let can_lead = |id: &u64| cluster.nodes.get(id).is_some_and(Member::leads);
            let own_dc = &self.groups.info.dc;

            let mut candidates: Vec<u64> = voters
                .into_iter()
                .filter(|id| {
                    *id != self.groups.node_id && can_lead(id) && self.groups.is_healthy(group, *id)
                })
                .collect();
            candidates.sort_by_key(|id| (cluster.nodes[id].info.dc != *own_dc, *id));
            Some((group, candidates))
        });

        let transfers = led_groups.map(|(group, candidates)| async move {
            for to in candidates {
                let Err(error) = self.transfer_leadership(group, to).await else {
                    return;
                };
                let to = node_number(to);
                tracing::warn!(group = name(group), to, error, "leadership transfer failed");
            }
        });

        futures::future::join_all(transfers).await;
    }
}

/// The last index that the leader knows to be replicated to `node`.
fn matched(raft: &GroupRaft, node: u64) -> Option<u64> {
    raft.with_metrics(|metrics| {
        let progress = metrics.replication.as_ref()?;
        progress.get(&node)?.map(|matched| matched.index)
    })
}
