//! The Raft instance of a group, and what it shows of itself.

use std::ops::Deref;

use openraft::{Raft, RaftMetrics};

use crate::group::state_machine::StateMachine;
use crate::log::types::TypeConfig;
use crate::runtime::watch;

/// The Raft instance of either group.
#[derive(Clone)]
pub struct GroupRaft {
    raft: Raft<TypeConfig, StateMachine>,
    metrics: watch::Receiver<RaftMetrics<TypeConfig>>,
}

impl Deref for GroupRaft {
    type Target = Raft<TypeConfig, StateMachine>;

    fn deref(&self) -> &Self::Target {
        &self.raft
    }
}

impl From<Raft<TypeConfig, StateMachine>> for GroupRaft {
    fn from(raft: Raft<TypeConfig, StateMachine>) -> Self {
        let metrics = raft.metrics();
        GroupRaft { raft, metrics }
    }
}

impl GroupRaft {
    /// Looks for a moment at what the instance shows of itself, which cannot change meanwhile.
    pub fn with_metrics<T>(&self, inspect: impl FnOnce(&RaftMetrics<TypeConfig>) -> T) -> T {
        inspect(&self.metrics.borrow())
    }

    /// Why the instance has ended, if it has.
    pub fn fault(&self) -> Option<String> {
        self.with_metrics(|metrics| {
            metrics
                .running_state
                .as_ref()
                .err()
                .map(ToString::to_string)
        })
    }
}
