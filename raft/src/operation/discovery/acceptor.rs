//! The acceptor of single-decree Paxos, whose state is the file `founding` in the data directory.
//!
//! Invariant: a promise or an acceptance is on disk before its response is sent. A request must
//! include the directory's token, which is a random number that identifies the directory. A new
//! volume has a new token, so a node cannot finish a round that it began on a lost volume.

use qiang_engine::codec;
use qiang_storage::{FoundingFile, OpenError, Store};
use serde::{Deserialize, Serialize};

use super::founding::Founding;
use crate::base::runtime::random_u64;

/// The number of a proposal. The proposer's token makes it unique.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ballot {
    pub round: u64,
    pub proposer: u64,
}

/// The content of the file `founding`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptorState {
    /// The directory's token. The node's id is derived from it. It is cleared once the directory
    /// has a node's data, so that the same id can never be claimed a second time.
    pub token: Option<u64>,
    /// The highest ballot that was promised.
    pub promised: Ballot,
    /// The latest accepted proposal.
    pub accepted: Option<(Ballot, Founding)>,
    /// The chosen founding, if this node is one of its voters.
    pub chosen: Option<Founding>,
}

/// The acceptor of a node without data. Its methods block.
pub struct Acceptor {
    token: u64,
    state: AcceptorState,
    /// `None` once the acceptor is closed.
    file: Option<FoundingFile>,
}

impl Acceptor {
    /// Loads the state, or starts with a new token.
    pub fn load(file: FoundingFile) -> Result<Self, OpenError> {
        let mut state = read(&file)?.unwrap_or_default();
        Ok(Acceptor { token: *state.token.get_or_insert_with(random_u64), state, file: Some(file) })
    }

    pub fn token(&self) -> u64 {
        self.token
    }

    pub fn state(&self) -> &AcceptorState {
        &self.state
    }

    /// Promises to accept no lower ballot, and returns the latest accepted proposal.
    pub fn prepare(
        &mut self,
        to: u64,
        ballot: Ballot,
    ) -> Result<Option<(Ballot, Founding)>, String> {
        self.check(to, ballot > self.state.promised)?;
        self.save(AcceptorState { promised: ballot, ..self.state.clone() })?;
        Ok(self.state.accepted.clone())
    }

    /// Accepts a proposal, if its ballot is the latest that was promised.
    pub fn accept(&mut self, to: u64, ballot: Ballot, founding: Founding) -> Result<(), String> {
        self.check(to, ballot == self.state.promised)?;
        self.save(AcceptorState { accepted: Some((ballot, founding)), ..self.state.clone() })
    }

    /// Records the chosen founding, from which the node's groups start.
    pub fn record_chosen(&mut self, founding: Founding) -> Result<(), String> {
        self.save(AcceptorState { chosen: Some(founding), ..self.state.clone() })
    }

    /// Unlocks the directory, and rejects all further requests.
    pub fn close(&mut self) {
        self.file = None;
    }

    fn check(&self, to: u64, is_current: bool) -> Result<(), String> {
        if to != self.token {
            return Err("another node has this address now".to_owned());
        }
        if !is_current {
            return Err("another node has made a newer proposal".to_owned());
        }
        Ok(())
    }

    fn save(&mut self, next: AcceptorState) -> Result<(), String> {
        let file = self.file.as_ref().ok_or("it has a cluster now")?;
        file.write(&codec::encode(&next)).map_err(|error| error.to_string())?;
        self.state = next;
        Ok(())
    }
}

/// Clears the token of a directory that now holds a node. Returns the founding of the node's
/// cluster, if the node was one of its first voters. This blocks.
pub fn take_founding(store: &Store) -> Result<Option<Founding>, OpenError> {
    let file = FoundingFile::of(store);
    let Some(mut state) = read(&file)? else {
        return Ok(None);
    };
    if state.token.take().is_some() {
        file.write(&codec::encode(&state))?;
    }

    let identity = store.identity();
    Ok(state.chosen.filter(|founding| {
        founding.cluster_id == identity.cluster_id
            && founding.voters.contains_key(&identity.node_id)
    }))
}

fn read(file: &FoundingFile) -> Result<Option<AcceptorState>, OpenError> {
    file.read()?
        .map(|bytes| codec::decode(&bytes))
        .transpose()
        .map_err(|error| OpenError::Corrupt { file: file.path(), detail: error.to_string() })
}

#[cfg(test)]
mod tests {
    use super::super::founding::tests::candidate;
    use super::*;

    #[test]
    fn promises_and_acceptances_survive_a_restart_but_not_the_volume() {
        let (dir, other_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let load = |dir| Acceptor::load(FoundingFile::acquire(dir).unwrap()).unwrap();
        let ballot = |round| Ballot { round, proposer: 7 };
        let founding = Founding::of(&[candidate(1, "a", None)]).unwrap();
        let mut acceptor = load(dir.path());
        let token = acceptor.token();
        assert_eq!(acceptor.prepare(token, ballot(1)), Ok(None));
        acceptor.accept(token, ballot(1), founding.clone()).unwrap();
        acceptor.prepare(token, ballot(2)).unwrap();
        acceptor.close();
        assert!(acceptor.prepare(token, ballot(9)).is_err());

        let mut acceptor = load(dir.path());
        assert!(acceptor.accept(token, ballot(1), founding.clone()).is_err());
        assert!(acceptor.prepare(token, ballot(2)).is_err());
        let accepted = acceptor.prepare(token, ballot(3));
        assert_eq!(accepted, Ok(Some((ballot(1), founding))));
        assert!(load(other_dir.path()).prepare(token, ballot(4)).is_err());
    }
}
