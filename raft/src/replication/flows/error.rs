//! Why flows, changes or log segments could not be read.

use qiang_storage::node_number;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum FlowError {
    /// No node has the flows after the cursor. Retention deleted them, or they were lost with their
    /// nodes.
    #[error(
        "the flows after this cursor no longer exist on any node; the remaining flows follow the cursor {oldest}"
    )]
    Forgotten {
        /// The cursor just before the oldest remaining flow.
        oldest: u64,
    },
    #[error("the shard is not running")]
    Unavailable,
    /// The log could not be read.
    #[error("{0}")]
    Storage(String),
    /// The flows after the cursor may exist on a node that is unreachable.
    #[error("the flows after this cursor may exist on node {}, which is currently unreachable", node_number(*.node))]
    NodeUnreachable {
        node: u64,
        /// The cursor just before the oldest flow on the reachable nodes, if known.
        oldest: Option<u64>,
    },
    /// The cursor belongs to another history, in which it names a different flow.
    #[error(
        "this cursor belongs to another history of the cluster: after a restore or a forced recovery, cursors refer to the flows of history {history}"
    )]
    OtherHistory {
        /// The current history id.
        history: String,
    },
}

impl FlowError {
    /// The error for the log entry at `index`, which cannot be read or decoded.
    pub(crate) fn in_entry(index: u64, error: impl std::fmt::Display) -> Self {
        Self::Storage(format!("log entry {index}: {error}"))
    }

    /// Combines the errors of two logs that both lacked the requested flows. The result is
    /// `Forgotten` only if no other node may have the flows. Its `oldest` cursor is then the lower
    /// of the two.
    pub(crate) fn or(self, other: FlowError) -> FlowError {
        match (self, other) {
            (Self::Unavailable, error) | (error, Self::Unavailable) => error,
            (Self::Forgotten { oldest: one }, Self::Forgotten { oldest: other }) => {
                Self::Forgotten { oldest: one.min(other) }
            }
            (
                Self::Forgotten { oldest },
                Self::NodeUnreachable { node, oldest: reachable_oldest },
            )
            | (
                Self::NodeUnreachable { node, oldest: reachable_oldest },
                Self::Forgotten { oldest },
            ) => {
                let oldest = reachable_oldest.map_or(oldest, |cursor| cursor.min(oldest));
                Self::NodeUnreachable { node, oldest: Some(oldest) }
            }
            (Self::Forgotten { .. }, unknown) => unknown,
            (one, _) => one,
        }
    }
}
