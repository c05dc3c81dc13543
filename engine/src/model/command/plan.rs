//! The commands that read and write the statements of plans. Each is sent to one shard.
//!
//! Invariant: the order of the variants and of their fields is part of the peer protocol.

use serde::{Deserialize, Serialize};

use super::Command;
use crate::ids::{PlanName, PromotionId};
use crate::model::plan::{PlannedPromotion, Statement};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlanCommand {
    /// Read a promotion together with its statement.
    Get(PromotionId),
    /// Read one page of a plan, in the order of the ids. It leaves out the promotions that are
    /// over both in the plan and in fact.
    List { plan: PlanName, after: Option<PromotionId> },
    /// Replace or remove a statement, and run a command: both, or neither.
    Write {
        promotion_id: PromotionId,
        /// For compare-and-set: the version of the current statement, if there is one.
        expected_version: Option<u64>,
        statement: Option<Statement>,
        /// Creates, changes or discards the promotion.
        command: Option<Box<Command>>,
    },
}

impl PlanCommand {
    /// The write that succeeds only if the statement is still the one that was `found`.
    pub fn write(
        found: &PlannedPromotion,
        statement: Option<Statement>,
        command: Option<Command>,
    ) -> Command {
        let write = PlanCommand::Write {
            promotion_id: found.id.clone(),
            expected_version: found.statement.as_ref().map(|statement| statement.version),
            statement,
            command: command.map(Box::new),
        };
        write.into()
    }

    pub(crate) fn is_write(&self) -> bool {
        matches!(self, PlanCommand::Write { .. })
    }

    /// The command that runs together with a write.
    pub fn command(&self) -> Option<&Command> {
        match self {
            PlanCommand::Write { command, .. } => command.as_deref(),
            PlanCommand::Get(_) | PlanCommand::List { .. } => None,
        }
    }
}

impl From<PlanCommand> for Command {
    fn from(command: PlanCommand) -> Self {
        Command::Plan(Box::new(command))
    }
}
