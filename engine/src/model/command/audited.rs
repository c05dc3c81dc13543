//! A command together with the name of the token that requested it, for the audit trail.
//!
//! Invariant: the wrapper never changes how a command is routed or retried, or what it changes.

use serde::{Deserialize, Serialize};

use super::Command;
use crate::codec::SentSince;
use crate::ids::PromotionId;
use crate::protocol;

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
    /// Set if the command repeats a change that the cluster has lost.
    #[serde(with = "SentSince::<{ protocol::RECOVERY }>")]
    pub recovered: Option<()>,
}

impl Command {
    /// Marks the command for the audit trail. `by` is the name of the client's token.
    #[must_use]
    pub fn audited(self, by: Option<&str>) -> Command {
        self.wrap(by, None, None)
    }

    /// Like [`Command::audited`], for a change of an order that is one step of a call-off.
    #[must_use]
    pub fn audited_as_call_off(self, promotion_id: &PromotionId, by: Option<&str>) -> Command {
        self.wrap(by, Some(promotion_id.clone()), None)
    }

    /// Like [`Command::audited`], for a command that repeats a lost change.
    #[must_use]
    pub fn as_recovery(self, by: Option<&str>) -> Command {
        self.wrap(by, None, Some(()))
    }

    /// Whether the command repeats a lost change.
    #[inline]
    pub fn is_recovery(&self) -> bool {
        matches!(self, Command::Audited(audited) if audited.recovered.is_some())
    }

    /// The command without its audit wrapper, if it has one.
    #[inline]
    pub fn inner(&self) -> &Command {
        match self {
            Command::Audited(audited) => &audited.command,
            command => command,
        }
    }

    fn wrap(
        self,
        by: Option<&str>,
        called_off: Option<PromotionId>,
        recovered: Option<()>,
    ) -> Command {
        let command = match self {
            Command::Audited(audited) => audited.command,
            command => command,
        };
        Command::Audited(Box::new(AuditedCommand {
            by: by.map(str::to_owned),
            called_off,
            command,
            recovered,
        }))
    }
}
