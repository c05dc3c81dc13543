//! What operators are told about the generations of a cluster.

use std::path::Path;

use qiang_storage::node_number;

use super::knowledge::{OtherGeneration, Standing};
use crate::base::cluster::generation::Side;

/// Why a cluster that waits does not sell, and what an operator must do.
pub const AWAITS_TAKE_OVER: &str = "this cluster may lack paid orders after a restore or a forced \
    recovery. Recover them first, and then run `qiang raft take-over`";

/// A node's generation, and the others of its lineage that it knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LineageStatus {
    pub own: Side,
    pub others: Vec<OtherGeneration>,
    /// Set if the node's generation is a replacement.
    pub replacement: Option<Replacement>,
}

/// How a replacement stands against the generations that it replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replacement {
    /// Whether an operator has decided that they lose.
    pub has_taken_over: bool,
    /// Whether it sells nothing until then, because it may lack orders.
    pub awaits_take_over: bool,
    /// Whether one of them may still have a quorum, and would then be judged by the rule.
    pub old_side_can_win: bool,
}

impl LineageStatus {
    /// The generation because of which this one does not sell.
    pub fn superseded_by(&self) -> Option<&OtherGeneration> {
        self.others
            .iter()
            .filter(|other| other.standing.stops_sales())
            .min_by_key(|other| (other.standing != Standing::Won, !other.is_running))
    }

    /// The other side of a split brain: a generation that has stopped this one, or one that has
    /// lost a verdict and is still running.
    pub fn split_brain(&self) -> Option<&OtherGeneration> {
        let loser = self.others.iter().find(|other| other.round.is_some() && other.is_running);
        self.superseded_by().or(loser)
    }

    /// A generation that may have replaced this one. A recovery here must then be forced.
    pub fn successor(&self) -> Option<&OtherGeneration> {
        let newer =
            self.others.iter().find(|other| other.is_newer && other.standing != Standing::Lost);
        self.superseded_by().or(newer)
    }

    /// Why this generation does not sell, and what an operator can do. `dir` is the data directory.
    pub fn refusal(&self, dir: &Path) -> Option<String> {
        let other = self.superseded_by()?;
        let what = match other.standing {
            Standing::Won => "may sell, and this one has lost to it",
            Standing::Supersedes => "is newer, and has replaced this one",
            _ => "is older, and still has a quorum",
        };
        let export = if self.own.generation.has_begun {
            format!(
                " This node may have orders that the other side lacks. To export them, stop the node and run `qiang flows export --data-dir {}`.",
                dir.display()
            )
        } else {
            String::new()
        };

        Some(format!(
            "{} {what}.{export} To sell here instead, run `qiang raft take-over`",
            other.describe()
        ))
    }
}

impl OtherGeneration {
    /// Names the generation and the address of one of its nodes.
    pub fn describe(&self) -> String {
        format!(
            "generation {} of this cluster (node {} at {})",
            self.side.id(),
            node_number(self.side.node_id),
            self.side.peer_address
        )
    }
}
