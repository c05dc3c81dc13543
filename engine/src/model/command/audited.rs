//! A command together with the name of the token that requested it, for the audit trail.
//!
//! Invariant: the wrapper never changes how a command is routed, retried or decided.

use serde::{Deserialize, Serialize};

use super::Command;
use crate::ids::PromotionId;

/// A command whose change is recorded in the [audit trail](crate::audit).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditedCommand {
    /// The token's name. `None` on a node without tokens.
    pub by: Option<String>,
    /// The called-off promotion, if the command releases an order as part of a call-off. The audit
    /// trail sums these releases.
    pub called_off: Option<PromotionId>,
    /// The inner command. It is never `Command::Audited` itself.
    pub command: Command,
}

impl Command {
    /// Marks the command for the audit trail. `by` is the name of the client's token.
    #[must_use]
    pub fn audited(self, by: Option<&str>) -> Command {
        self.wrap(by, None)
    }

    /// Like [`Command::audited`], for a change of an order that is one step of a call-off.
    #[must_use]
    pub fn audited_as_call_off(self, promotion_id: &PromotionId, by: Option<&str>) -> Command {
        self.wrap(by, Some(promotion_id.clone()))
    }

    /// The command without its audit wrapper, if it has one.
    #[inline]
    pub fn inner(&self) -> &Command {
        match self {
            Command::Audited(audited) => &audited.command,
            command => command,
        }
    }

    fn wrap(self, by: Option<&str>, called_off: Option<PromotionId>) -> Command {
        let command = match self {
            Command::Audited(audited) => audited.command,
            command => command,
        };
        Command::Audited(Box::new(AuditedCommand {
            by: by.map(str::to_owned),
            called_off,
            command,
        }))
    }
}
