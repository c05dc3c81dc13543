//! Leads from the manual's words to the commands that have other names.
//!
//! Invariant: a hint only changes the message of a usage error. It runs no command.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error, Subcommand};

use super::raft::RaftCommand;

const HINTS: [(&str, &str); 4] = [
    ("reserve", "to reserve units, run `qiang grab --replace`"),
    (
        "settle",
        "a shop settles with POST /v1/orders/ORDER_ID/settle. To mark an order as paid by hand, run `qiang order confirm`",
    ),
    ("rollback", "to roll back an order, run `qiang order cancel`"),
    (
        "replay",
        "to replay the flows, run `qiang flows rebuild`, or `qiang flows verify` on a running cluster",
    ),
];

/// If there is a hint for the unknown command, replaces clap's guess by it.
pub(super) fn add_to(error: &mut Error) {
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand) else {
        return;
    };

    if error.kind() == ErrorKind::InvalidSubcommand
        && let Some(hint) = hint_for(typed)
    {
        error.remove(ContextKind::SuggestedSubcommand);
        let hints = ContextValue::StyledStrs(vec![hint.into()]);
        error.insert(ContextKind::Suggested, hints);
    }
}

fn hint_for(typed: &str) -> Option<String> {
    if let Some((_, hint)) = HINTS.into_iter().find(|(word, _)| *word == typed) {
        return Some(hint.to_owned());
    }

    // A reader who wants to add or drain a node does not expect that under `raft`.
    let raft = RaftCommand::augment_subcommands(Command::new("raft"));
    raft.find_subcommand(typed)?;
    let words = format!("qiang raft {typed}");
    Some(format!("run `{words}`"))
}
