//! Keeps a node that has just started from electing a log that lacks committed entries.
//!
//! Raft trusts a voter's disk. A disk that was rolled back has forgotten entries, so a quorum of
//! such voters would elect each other, and shut out the voter that still has the entries. No node
//! can tell whether its own disk was rolled back. So after every start, `control::commit_survey`
//! asks the other voters what they have committed, and this guard withholds the node's support from
//! every older log, including its own.
//!
//! Invariants:
//! - To Raft, a refusal looks like a lost message.
//! - Logs are compared in Raft's order, by term and then by index. So the guard never refuses the
//!   newest log among the voters that respond. With intact disks, a candidate that lacks a
//!   committed entry could not have won anyway.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use qiang_storage::{GroupId, node_number};

use crate::replication::log::group_id::name;
use crate::replication::log::types::LogId;

/// The last entry that a voter has committed. Commits are ordered by their entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Commit {
    pub entry: LogId,
    pub voter: u64,
}

/// Which logs this node may help to elect in one group. Clones share the state.
#[derive(Clone)]
pub struct VoteGuard {
    group: GroupId,
    state: Arc<Mutex<State>>,
}

enum State {
    /// The other voters have not responded yet, so no log gets support.
    Asking,
    /// A log must reach `commit`. `logged_voter` is the voter that the last warning named.
    Requires { commit: Option<Commit>, logged_voter: Option<u64> },
    /// Raft's own rules apply until the process ends.
    Lifted,
}

impl VoteGuard {
    /// A guard that supports no log yet.
    pub fn new(group: GroupId) -> Self {
        VoteGuard { group, state: Arc::new(Mutex::new(State::Asking)) }
    }

    /// Fails unless this node may help to elect a log that ends at `last`.
    pub fn check(&self, last: Option<LogId>) -> Result<(), VoteWithheld> {
        match &mut *self.lock() {
            State::Asking => Err(VoteWithheld::Asking),

            State::Requires { commit: Some(commit), logged_voter } if last < Some(commit.entry) => {
                if logged_voter.replace(commit.voter) != Some(commit.voter) {
                    log_refusal(self.group, commit.voter);
                }
                Err(VoteWithheld::LacksCommit)
            }

            State::Requires { .. } | State::Lifted => Ok(()),
        }
    }

    /// From now on, supports only the logs that reach `newest`. A lifted guard stays lifted.
    pub fn require(&self, newest: Option<Commit>) {
        let mut state = self.lock();
        match &mut *state {
            State::Asking => *state = State::Requires { commit: newest, logged_voter: None },
            State::Requires { commit, .. } => *commit = newest,
            State::Lifted => {}
        }
    }

    /// Ends the guard for the rest of the process.
    pub fn lift(&self) {
        *self.lock() = State::Lifted;
    }

    pub fn is_lifted(&self) -> bool {
        matches!(*self.lock(), State::Lifted)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn log_refusal(group: GroupId, voter: u64) {
    let number = node_number(voter);
    tracing::warn!(
        group = name(group),
        "refusing to elect a log that lacks entries which node {number} has committed: disks may have been rolled back. \
         Keep node {number} running until the other nodes have caught up. Stopping it can give up the orders that only it has"
    );
}

/// Why this node does not support a candidate.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum VoteWithheld {
    #[error("this node has just started, and is asking the other voters what they have committed")]
    Asking,
    #[error("the candidate lacks entries that another voter has committed")]
    LacksCommit,
}

#[cfg(test)]
mod tests {
    use openraft::impls::leader_id_adv::LeaderId;

    use super::*;
    use crate::replication::log::group_id::SALES_GROUP;

    fn id(term: u64, index: u64) -> LogId {
        LogId { leader_id: LeaderId { term, node_id: 1 }, index }
    }

    fn guard_that_requires(entry: LogId) -> VoteGuard {
        let guard = VoteGuard::new(SALES_GROUP);
        guard.require(Some(Commit { entry, voter: 3 }));
        guard
    }

    #[test]
    fn no_log_is_supported_before_the_voters_have_been_asked() {
        let guard = VoteGuard::new(SALES_GROUP);
        assert_eq!(guard.check(Some(id(9, 900))), Err(VoteWithheld::Asking));

        guard.require(None);
        assert_eq!(guard.check(None), Ok(()));
    }

    #[test]
    fn a_log_must_reach_the_newest_commit() {
        let guard = guard_that_requires(id(2, 100));
        for older in [None, Some(id(2, 99)), Some(id(1, 200))] {
            assert_eq!(guard.check(older), Err(VoteWithheld::LacksCommit), "{older:?}");
        }
        assert_eq!(guard.check(Some(id(2, 100))), Ok(()));
    }

    #[test]
    fn a_shorter_log_of_a_later_term_is_supported_because_it_would_vote_for_no_other() {
        assert_eq!(guard_that_requires(id(2, 100)).check(Some(id(3, 51))), Ok(()));
    }

    #[test]
    fn a_late_response_does_not_revive_a_lifted_guard() {
        let guard = VoteGuard::new(SALES_GROUP);
        guard.lift();
        guard.require(Some(Commit { entry: id(2, 100), voter: 3 }));
        assert_eq!(guard.check(None), Ok(()));
    }
}
