//! After a start, asks the other voters of a group what they have committed, and passes the newest
//! commit to the group's [`VoteGuard`](crate::replication::group::vote_guard::VoteGuard). It ends
//! once this node has caught up with a leader, because Raft's own rules then protect the entries.
//!
//! Invariant: the guard waits only for a node that responds, is a voter, and is not known to have
//! diverged. Any other node could never be elected, and would stop the sales for ever.
//!
//! So these orders are not protected from a rollback:
//!
//! - Those of a voter that the rolled-back log lacks, or has at an old address.
//! - Those that the voter does not know to be committed. It stores its commit index up to 50 ms
//!   late, so after a crash only its vote protects the last ones.
//! - All, if the snapshot includes the machine's memory. The process continues without a start.
//! - All, if a former leader reaches the rolled-back nodes first. It needs no election.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use qiang_storage::{GroupId, node_number};
use tokio::time::{Instant, timeout};

use crate::base::peer::rpc::{MessageKind, RpcError};
use crate::base::runtime::sleep_to_tick;
use crate::operation::control::log_comparison::fetch_last_committed;
use crate::operation::messages::{Members, ShardRequest};
use crate::operation::status::survey::local_members;
use crate::replication::group::divergence::can_share_log;
use crate::replication::group::groups::Groups;
use crate::replication::group::vote_guard::Commit;
use crate::replication::log::group_id::name;
use crate::replication::log::log_store::LogStore;
use crate::replication::log::types::LogId;

/// The pause between two rounds. It is shorter than an election timeout.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);

/// How long a node has to respond. A silent one delays the first election by at most this much.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a voter's commit counts after its last response. One lost request must not give up its
/// orders. With intact disks, a remembered commit delays no election.
const REMEMBERED_FOR: Duration = Duration::from_secs(3);

/// For how many election timeouts the guard must block before the node reports that, in its log and
/// its status. A voter that can lead is elected sooner, even a witness.
const WARNED_AFTER_TIMEOUTS: u32 = 10;

/// The task that sets one group's guard.
pub struct CommitSurvey {
    groups: Arc<Groups>,
    group: GroupId,
    /// The last response of each other voter.
    responses: BTreeMap<u64, Response>,
    /// Since when the guard has held up the election.
    blocking_since: Option<Instant>,
    /// The voter that the last warning named.
    warned_of: Option<u64>,
}

struct Response {
    /// The voter's last committed entry.
    entry: LogId,
    /// Whether the voter led the group with a quorum.
    leads: bool,
    at: Instant,
}

impl CommitSurvey {
    pub fn new(groups: Arc<Groups>, group: GroupId) -> Self {
        CommitSurvey {
            groups,
            group,
            responses: BTreeMap::new(),
            blocking_since: None,
            warned_of: None,
        }
    }

    /// Runs until the guard is lifted.
    pub async fn run(mut self) {
        let guard = self.groups.vote_guard(self.group).clone();
        while !guard.is_lifted() {
            self.ask_voters().await;

            // If the logs have diverged, orders are lost already. The side with a quorum must sell.
            let newest = self.commits().max();
            if let Some(commit) = newest
                && self.is_awaited(commit)
                && self.is_contradicted(commit).await
            {
                return guard.lift();
            }

            let is_blocking = newest.is_some_and(|commit| self.is_blocking(commit));
            guard.require(newest, self.has_block_lasted(is_blocking));
            self.warn_once(guard.awaited_voter());

            sleep_to_tick(ROUND_INTERVAL).await;
            let lacks_entries = newest.is_some_and(|commit| self.lacks(commit));
            if !lacks_entries && self.groups.has_applied_commits(self.group) {
                guard.lift();
            }
        }
    }

    async fn ask_voters(&mut self) {
        let members = self.other_members();
        let requests = members.iter().map(|node| timeout(RESPONSE_TIMEOUT, self.commit_of(*node)));
        let responses = join_all(requests).await;

        for (node, response) in members.into_iter().zip(responses) {
            if let Ok(Some((entry, leads))) = response {
                self.responses.insert(node, Response { entry, leads, at: Instant::now() });
            }
        }
        self.responses.retain(|_, response| response.at.elapsed() < REMEMBERED_FOR);
    }

    /// The last entry that `node` has committed and whether it leads, if it is a voter according to
    /// its own log. This node's log may be too old to know that a voter was removed, or a learner
    /// promoted.
    async fn commit_of(&self, node: u64) -> Option<(LogId, bool)> {
        let request = ShardRequest::Members { group: self.group.0 };
        let call = self.groups.peers.request(node, MessageKind::Shard, &request, RESPONSE_TIMEOUT);
        let members = call.await;
        let leads = matches!(members, Ok(Members { leads: true, .. }));

        let is_voter = match members {
            Ok(Members { voters, .. }) => voters.contains(&node),
            // A node whose disk has failed has stopped its groups, but still reads its log.
            Err(RpcError::Refused(_)) => self.is_voter_in_own_log(node),
            Err(RpcError::Call(_) | RpcError::Malformed(_)) => false,
        };
        if !is_voter {
            return None;
        }

        Some((self.last_committed_on(node, u64::MAX).await?, leads))
    }

    fn is_voter_in_own_log(&self, node: u64) -> bool {
        local_members(&self.groups, self.group).is_ok_and(|members| members.voters.contains(&node))
    }

    /// The other voters and learners in this node's log. Afterwards, each has an address.
    fn other_members(&self) -> Vec<u64> {
        let Some(raft) = self.groups.raft(self.group) else {
            return Vec::new();
        };
        let membership = raft.with_metrics(|metrics| metrics.membership_config.clone());

        // The desired state may lack a member, and Raft sets addresses only when it sends.
        let peers = &self.groups.peers;
        for (node, info) in membership.nodes() {
            if peers.addresses().address(*node).is_none() {
                peers.set_address(*node, &info.peer_address);
            }
        }

        membership
            .nodes()
            .map(|(node, _)| *node)
            .filter(|node| *node != self.groups.node_id)
            .collect()
    }

    fn commits(&self) -> impl Iterator<Item = Commit> {
        self.responses.iter().map(|(&voter, response)| Commit { entry: response.entry, voter })
    }

    /// Whether this node has yet to commit the entry of `commit`.
    fn lacks(&self, commit: Commit) -> bool {
        self.groups.last_committed(self.group, u64::MAX) < Some(commit.entry)
    }

    /// Whether `commit` can hold up an election. It cannot while a leader sends the entries.
    fn is_awaited(&self, commit: Commit) -> bool {
        let since_contact = self.groups.since_leader_contact(self.group);
        let is_led = since_contact.is_some_and(|ago| ago < self.groups.timing.liveness_timeout());
        !is_led && self.lacks(commit)
    }

    /// Whether only the guard prevents an election: no voter leads, this node's log lacks `commit`,
    /// and a majority of the voters responds without having committed it. With intact disks, one of
    /// that majority has the entry in its log, and is soon elected.
    fn is_blocking(&self, commit: Commit) -> bool {
        if !self.is_awaited(commit) || self.responses.values().any(|response| response.leads) {
            return false;
        }

        let own_last = self.groups.store.log(self.group).map(|log| LogStore::new(log).last());
        let is_missing = matches!(own_last, Ok(Ok(last)) if last < Some(commit.entry));

        let members = local_members(&self.groups, self.group);
        let voters = members.map_or(Vec::new(), |members| members.voters);
        let is_behind = |voter: &&u64| {
            let response = self.responses.get(*voter);
            **voter == self.groups.node_id
                || response.is_some_and(|response| response.entry < commit.entry)
        };
        is_missing && 2 * voters.iter().filter(is_behind).count() > voters.len()
    }

    /// Records whether the guard blocks now, and returns whether it has done so for too long. An
    /// ordinary crash also causes a block, which the next election ends.
    fn has_block_lasted(&mut self, is_blocking: bool) -> bool {
        if !is_blocking {
            self.blocking_since = None;
            return false;
        }

        let blocked_for = self.blocking_since.get_or_insert_with(Instant::now).elapsed();
        let election_timeout = Duration::from_millis(self.groups.timing.election_ms_max());
        blocked_for >= WARNED_AFTER_TIMEOUTS * election_timeout
    }

    fn warn_once(&mut self, awaited: Option<u64>) {
        let Some(voter) = awaited else { return };
        if self.warned_of == awaited {
            return;
        }

        self.warned_of = awaited;
        let number = node_number(voter);
        tracing::warn!(
            group = name(self.group),
            "refusing to elect a log that lacks entries which node {number} has committed: disks may have been rolled back. \
             Keep node {number} running until the other nodes have caught up. Stopping it can give up the orders that only it has"
        );
    }

    /// Whether the log with `newest` lacks an entry that this node or another voter has committed.
    async fn is_contradicted(&self, newest: Commit) -> bool {
        let rejected = self.groups.divergence(self.group).rejected_leader();
        if rejected.is_some_and(|leader| leader.node_id == newest.voter) {
            return true;
        }

        let own_entry = self.groups.last_committed(self.group, u64::MAX);
        let entries = self.commits().map(|commit| commit.entry).chain(own_entry);
        let comparisons = entries.filter(|entry| *entry < newest.entry).map(|entry| async move {
            // The counterpart is an earlier entry if a crash has cost the voter its commit mark.
            let counterpart = self.last_committed_on(newest.voter, entry.index).await;
            counterpart.is_some_and(|counterpart| !can_share_log(&counterpart, &entry))
        });
        let comparisons: Vec<_> = comparisons.collect();
        join_all(comparisons).await.contains(&true)
    }

    async fn last_committed_on(&self, voter: u64, index_max: u64) -> Option<LogId> {
        let response =
            fetch_last_committed(&self.groups, voter, self.group, index_max, RESPONSE_TIMEOUT);
        response.await.ok()?.log_id
    }
}
