//! Rejects Raft messages from a node whose log contradicts the entries committed on this node.
//!
//! A node may lose its log, or run on an old copy of its data. It may then elect itself in a higher
//! term than the real leader's. Raft would accept it as the newer leader, and would truncate
//! committed entries here. Three rules expose such a node: a real leader has all earlier commits,
//! terms never decrease within one log, and a log id names only one entry.
//!
//! Invariant: a message that breaks these rules never reaches Raft, so committed entries are never
//! truncated.

// A snapshot is checked too, because it would overwrite the evidence. Rejected alternatives:
// - Terms that jump at random would avoid equal log ids. But they break older protocols, and do not
//   help if a VM snapshot includes memory.
// - If a diverged node could not be elected, a node that has just started could wait for it for
//   ever.

use std::cmp::Ordering;
use std::{io, slice};

use openraft::entry::RaftEntry;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::type_config::alias::VoteOf;
use openraft::{EntryPayload, RaftMetrics};
use qiang_storage::{GroupId, node_number};

use crate::replication::group::groups::Groups;
use crate::replication::log::group_id::name;
use crate::replication::log::log_store::LogStore;
use crate::replication::log::types::{Entry, LogId, TypeConfig};

impl Groups {
    /// Rejects an append if the leader's log contradicts the entries committed on this node. A
    /// deposed leader's uncommitted entries may have other ids, so that Raft can respond with the
    /// higher vote.
    pub fn check_append(
        &self,
        group: GroupId,
        append: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<(), String> {
        let AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = append;
        self.check_leader(group, vote, *leader_commit, *prev_log_id, entries)
    }

    /// Whether the leader should first resend an entry that this node has. That is so if its search
    /// has landed exactly after the end of this log, among the entries of earlier leaders. Such an
    /// append could continue other entries with the same ids, and has none to compare.
    ///
    /// It is true at most once for each leader. It is never true for a leader's own entries, so a
    /// current follower delays no failover.
    pub fn needs_overlap(&self, group: GroupId, append: &AppendEntriesRequest<TypeConfig>) -> bool {
        let leader = append.vote.leader_id;
        let inherited = append.entries.first().filter(|first| first.log_id.leader_id != leader);
        let Some(first) = inherited else {
            return false;
        };
        let Ok(log) = self.log_store(group) else {
            return false;
        };
        let Ok(Some(last)) = log.last() else {
            return false;
        };

        let reaches_end = first.index() <= last.index + 1 && append.last_log_id() >= Some(last);
        let is_first_to_reach_end = reaches_end && self.divergence(group).reach_end(leader);

        // Raft reads no entry that a snapshot covers.
        let is_purged = log.floor().is_ok_and(|floor| floor == Some(last));
        is_first_to_reach_end && append.prev_log_id == Some(last) && !is_purged
    }

    /// Like [`Groups::check_append`], for a snapshot that ends at `last`.
    pub fn check_snapshot(
        &self,
        group: GroupId,
        leader: &VoteOf<TypeConfig>,
        last: Option<LogId>,
    ) -> Result<(), String> {
        self.check_leader(group, leader, last, None, &[])
    }

    /// Rejects a candidate if its last log id shows that it lacks entries committed on this node.
    pub fn check_vote(
        &self,
        group: GroupId,
        request: &VoteRequest<TypeConfig>,
    ) -> Result<(), String> {
        let log = self.log_store(group)?;
        if self.is_sole_voter(group) {
            let last = log.last().map_err(error_text)?;
            let vote = log.vote().map_err(error_text)?;

            // A candidate's longer log does not always prove that this node has lost data. This
            // node may have sent entries and crashed before it synced them. The longer log is proof
            // only if this node has been elected again since that crash.
            let leads = last.map(|last| last.leader_id) == vote.map(|vote| vote.leader_id);
            return Err(if leads && request.last_log_id > last {
                self.stop_permanently(&name(group), request.vote.leader_id.node_id)
            } else {
                "this node is the only voter according to its log".to_owned()
            });
        }

        let Some(committed) = log.committed().map_err(error_text)? else {
            return Ok(());
        };

        let candidate = request.vote.leader_id.node_id;
        let has_all_commits =
            |last: LogId| last.index >= committed.index && can_share_log(&last, &committed);
        // A rejected leader must not be elected again, even if its last entry looks newer.
        let rejected = self.divergence(group).rejected_leader();
        let is_rejected = rejected.is_some_and(|leader| leader.node_id == candidate);
        if request.last_log_id.is_some_and(has_all_commits) && !is_rejected {
            return Ok(());
        }

        // Log only a contradiction. A candidate that merely lags has no entries of later terms.
        let is_later = |last: LogId| last.leader_id.term > committed.leader_id.term;
        if request.last_log_id.is_some_and(is_later) {
            self.log_rejection(group, candidate);
        }
        Err("the candidate lacks entries that are committed".to_owned())
    }

    fn check_leader(
        &self,
        group: GroupId,
        leader: &VoteOf<TypeConfig>,
        commit: Option<LogId>,
        prev_log_id: Option<LogId>,
        entries: &[Entry],
    ) -> Result<(), String> {
        let log = self.log_store(group)?;
        let node = leader.leader_id.node_id;
        if self.is_sole_voter(group)
            && log.is_missing_entries(leader, commit).map_err(error_text)?
        {
            return Err(self.stop_permanently(&name(group), node));
        }

        let Some(committed) = log.committed().map_err(error_text)? else {
            return Ok(());
        };

        let agrees = |log_id: LogId| log.is_compatible(&log_id, &committed);
        let vote = log.vote().map_err(error_text)?;
        let is_deposed = vote.is_some_and(|vote| *leader < vote);
        let state = self.divergence(group);

        let mut log_ids = prev_log_id.into_iter().chain(entries.iter().map(RaftEntry::log_id));
        let has_committed = commit.is_some_and(|log_id| log_id.leader_id == leader.leader_id);
        let do_ids_agree = commit.is_none_or(agrees) && (is_deposed || log_ids.all(agrees));
        if !do_ids_agree {
            state.record(leader.leader_id, has_committed);
        } else if log.collides_with(entries) {
            state.record_collision(leader.leader_id, has_committed);
        } else if state.rejected_leader() != Some(leader.leader_id) {
            return Ok(());
        }

        // A diverged leader's heartbeat may show no contradiction. So once a leader is rejected,
        // all its messages are. Otherwise this node would count towards that leader's quorum, and
        // would look like its follower.
        Err(self.log_rejection(group, node))
    }

    /// Records that a snapshot's sender has a contradicting log. Returns the error to send back.
    pub fn reject_snapshot_sender(&self, group: GroupId, sender: u64) -> String {
        let leader_and_commit =
            |metrics: &RaftMetrics<TypeConfig>| (metrics.vote.leader_id, metrics.cluster_committed);
        if let Some((leader, commit)) =
            self.raft(group).map(|raft| raft.with_metrics(leader_and_commit))
            && leader.node_id == sender
        {
            let has_committed = commit.is_some_and(|log_id| log_id.leader_id == leader);
            self.divergence(group).record(leader, has_committed);
        }
        self.log_rejection(group, sender)
    }

    /// Returns the error for a rejected leader or candidate, and logs the first rejection of that
    /// node. The log line does not say which node to repair, because one message cannot show which
    /// node the quorum agrees with. This node may also have entries that a forced recovery has
    /// discarded.
    fn log_rejection(&self, group: GroupId, node: u64) -> String {
        let name = name(group);
        let number = node_number(node);
        if self.divergence(group).should_log(node) {
            tracing::error!(
                group = name,
                leader = number,
                "rejecting a leader whose log contradicts the entries committed on this node: run `qiang status`"
            );
        }
        format!(
            "node {number}'s log of group {name} contradicts the entries committed on this node"
        )
    }

    /// The id of the last committed entry up to `index_max`, if the local log has it.
    pub fn last_committed(&self, group: GroupId, index_max: u64) -> Option<LogId> {
        let (log, committed) = self.committed_log(group)?;
        let last =
            if committed.index <= index_max { committed } else { log.id_at(index_max).ok()?? };
        (Some(last.index) > log.merged_at()).then_some(last)
    }

    /// Whether `peer_entry`, an entry that another node has committed, conflicts with this node's
    /// log.
    pub fn contradicts(&self, group: GroupId, peer_entry: &LogId) -> bool {
        self.committed_log(group)
            .is_some_and(|(log, committed)| !log.is_compatible(peer_entry, &committed))
    }

    /// Whether this node has a different entry under the id of `peer_entry`.
    pub fn collides(&self, group: GroupId, peer_entry: &Entry) -> bool {
        self.log_store(group).is_ok_and(|log| log.collides_with(slice::from_ref(peer_entry)))
    }

    /// Whether this node has committed `entry`.
    pub fn has_committed(&self, group: GroupId, entry: &LogId) -> bool {
        self.committed_log(group).is_some_and(|(log, committed)| {
            entry.index <= committed.index && log.is_compatible(entry, &committed)
        })
    }

    /// A group's log and its last committed entry, if it has one and can be read.
    fn committed_log(&self, group: GroupId) -> Option<(LogStore, LogId)> {
        let log = self.log_store(group).ok()?;
        let committed = log.committed().ok()??;
        Some((log, committed))
    }

    /// Whether this node is the group's only voter, according to the local log.
    pub fn is_sole_voter(&self, group: GroupId) -> bool {
        let is_alone = |metrics: &RaftMetrics<TypeConfig>| {
            // `voter_ids` would copy the sets, and every append comes here.
            let mut voters =
                metrics.membership_config.membership().get_joint_config().iter().flatten();
            voters.next() == Some(&self.node_id) && voters.all(|voter| *voter == self.node_id)
        };
        self.raft(group).is_some_and(|raft| raft.with_metrics(is_alone))
    }

    /// Stops the store. A sole voter must have every entry. If it lacks some, it has lost data and
    /// must not serve any requests.
    fn stop_permanently(&self, group: &str, other: u64) -> String {
        let why = format!(
            "node {} has more entries of group {group}, although this node is the only voter according to its log: \
             the local log is an old copy, or has lost its newest entries. Replace this node",
            node_number(other)
        );
        self.store.stop_writing(&why);
        why
    }

    fn log_store(&self, group: GroupId) -> Result<LogStore, String> {
        Ok(LogStore::new(self.store.log(group).map_err(error_text)?))
    }
}

impl LogStore {
    /// Whether a leader's message proves that this node, the group's only voter, has lost entries.
    ///
    /// Every election and every commit needs the only voter. So there are two proofs: the leader is
    /// newer than the last local entry, or the leader has committed an entry that is missing here.
    /// A missing uncommitted entry proves nothing, because a deposed leader may send entries that
    /// no other node ever had.
    fn is_missing_entries(
        &self,
        leader: &VoteOf<TypeConfig>,
        commit: Option<LogId>,
    ) -> io::Result<bool> {
        let Some(last) = self.last()? else {
            return Ok(true);
        };
        let is_in_log =
            |commit: LogId| commit.index <= last.index && self.is_compatible(&commit, &last);
        Ok(leader.leader_id > last.leader_id || !commit.is_none_or(is_in_log))
    }

    /// Whether the entries `log_id` and `committed` can be in the same log. If the local entry at
    /// the index of `log_id` is unreadable, that is not a conflict. Otherwise this node would
    /// reject a new leader that probes that index, and the leader would retry for ever.
    fn is_compatible(&self, log_id: &LogId, committed: &LogId) -> bool {
        if log_id.index < committed.index
            && let Ok(Some(local_id)) = self.id_at(log_id.index)
        {
            return local_id == *log_id;
        }
        can_share_log(log_id, committed)
    }

    /// Whether this log has a different entry under the id of one of `entries`. That happens after
    /// rolled-back nodes have elected a node in a term that it has led before. Raft compares only
    /// ids, so it would keep the local entry, even an uncommitted one, and take this log for the
    /// leader's. As in [`LogStore::is_compatible`], an unreadable entry is not a conflict.
    fn collides_with(&self, entries: &[Entry]) -> bool {
        let last_index = self.last_index();
        let collides = |entry: &Entry| {
            let local = self.entry_at(entry.index());
            matches!(local, Ok(Some(local)) if is_collision(&local, entry))
        };

        // Entries overlap this log only while the leader searches for its end, or after a timeout.
        entries
            .iter()
            .take_while(|entry| Some(entry.index()) <= last_index)
            .filter(|entry| Some(entry.index()) > self.merged_at())
            .any(collides)
    }
}

/// Whether two entries have the same id, but different contents.
fn is_collision(a: &Entry, b: &Entry) -> bool {
    let has_same_contents = match (&a.payload, &b.payload) {
        (EntryPayload::Normal(a), EntryPayload::Normal(b)) => a == b,
        // Each node encodes a membership again, so two versions may store it differently.
        (EntryPayload::Membership(_), EntryPayload::Membership(_))
        | (EntryPayload::Blank, EntryPayload::Blank) => true,
        _ => false,
    };
    a.log_id == b.log_id && !has_same_contents
}

fn error_text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// Whether two entries can be in the same log.
pub fn can_share_log(a: &LogId, b: &LogId) -> bool {
    match a.index.cmp(&b.index) {
        Ordering::Less => a.leader_id <= b.leader_id,
        Ordering::Equal => a.leader_id == b.leader_id,
        Ordering::Greater => a.leader_id >= b.leader_id,
    }
}

#[cfg(test)]
mod tests {
    use openraft::impls::leader_id_adv::LeaderId;

    use super::*;

    fn id(term: u64, index: u64) -> LogId {
        let leader_id = LeaderId { term, node_id: 1 };
        LogId { leader_id, index }
    }

    #[test]
    fn entries_of_one_log_are_ordered_by_term_and_index_alike() {
        let committed = id(2, 100);
        for in_one in [id(1, 7), id(2, 99), id(2, 100), id(2, 101), id(3, 101)] {
            assert!(can_share_log(&in_one, &committed), "{in_one}");
        }
        for begun_anew in [id(3, 7), id(3, 100), id(1, 100), id(1, 101)] {
            assert!(!can_share_log(&begun_anew, &committed), "{begun_anew}");
        }
    }
}
