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

use crate::replication::log::types::LogId;

/// The last entry that a voter has committed. Commits are ordered by their entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Commit {
    pub entry: LogId,
    pub voter: u64,
}

/// Which logs this node may help to elect in one group. Clones share the state.
#[derive(Clone, Default)]
pub struct VoteGuard {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
enum State {
    /// The other voters have not responded yet, so no log gets support.
    #[default]
    Asking,
    /// A log must reach `commit`. If `is_blocking`, the election has waited for its voter for
    /// longer than after an ordinary crash. That flag is only reported, and affects no vote.
    Requires { commit: Option<Commit>, is_blocking: bool },
    /// Raft's own rules apply until the process ends.
    Lifted,
}

impl VoteGuard {
    /// Fails unless this node may help to elect a log that ends at `last`.
    pub fn check(&self, last: Option<LogId>) -> Result<(), VoteWithheld> {
        match &*self.lock() {
            State::Asking => Err(VoteWithheld::Asking),
            State::Requires { commit: Some(commit), .. } if last < Some(commit.entry) => {
                Err(VoteWithheld::LacksCommit)
            }
            State::Requires { .. } | State::Lifted => Ok(()),
        }
    }

    /// From now on, supports only the logs that reach `commit`. A lifted guard stays lifted.
    pub fn require(&self, commit: Option<Commit>, is_blocking: bool) {
        let mut state = self.lock();
        if !matches!(*state, State::Lifted) {
            *state = State::Requires { commit, is_blocking };
        }
    }

    /// The voter whose entries hold up an election that the other voters could decide without it.
    pub fn awaited_voter(&self) -> Option<u64> {
        match &*self.lock() {
            State::Requires { commit: Some(commit), is_blocking: true } => Some(commit.voter),
            _ => None,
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

    fn id(term: u64, index: u64) -> LogId {
        LogId { leader_id: LeaderId { term, node_id: 1 }, index }
    }

    fn guard_that_requires(entry: LogId) -> VoteGuard {
        let guard = VoteGuard::default();
        guard.require(Some(Commit { entry, voter: 3 }), true);
        guard
    }

    #[test]
    fn no_log_is_supported_before_the_voters_have_been_asked() {
        let guard = VoteGuard::default();
        assert_eq!(guard.check(Some(id(9, 900))), Err(VoteWithheld::Asking));

        guard.require(None, false);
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
        let guard = VoteGuard::default();
        guard.lift();
        guard.require(Some(Commit { entry: id(2, 100), voter: 3 }), true);
        assert_eq!(guard.check(None), Ok(()));
        assert_eq!(guard.awaited_voter(), None);
    }
}
