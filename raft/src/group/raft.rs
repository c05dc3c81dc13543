//! The Raft instance of a group, with access to its metrics.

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
    /// Calls `inspect` with the current metrics. The call holds their lock, so keep it short.
    pub fn with_metrics<T>(&self, inspect: impl FnOnce(&RaftMetrics<TypeConfig>) -> T) -> T {
        inspect(&self.metrics.borrow())
    }

    /// The fatal error that stopped the instance, if any.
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
