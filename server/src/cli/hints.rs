//! Leads from the manual's words to the commands that have other names.
//!
//! Invariant: a hint only changes the message of a usage error. It runs no command.

use clap::Error;
use clap::error::{ContextKind, ContextValue, ErrorKind};

const HINTS: [(&str, &str); 4] = [
    ("reserve", "to reserve units, run `qiang grab --replace`"),
    (
        "settle",
        "a shop settles with POST /v1/orders/ORDER_ID/settle. To mark an order as paid by hand, run `qiang order confirm`",
    ),
    (
        "rollback",
        "to roll back an order, run `qiang order cancel`",
    ),
    (
        "replay",
        "to replay the flows, run `qiang flows rebuild`, or `qiang flows verify` on a running cluster",
    ),
];

/// If the unknown command is one of those words, replaces clap's guess by the hint.
pub(super) fn add_to(error: &mut Error) {
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand) else {
        return;
    };
    if error.kind() == ErrorKind::InvalidSubcommand
        && let Some((_, hint)) = HINTS.into_iter().find(|(word, _)| word == typed)
    {
        error.remove(ContextKind::SuggestedSubcommand);
        let hints = ContextValue::StyledStrs(vec![hint.into()]);
        error.insert(ContextKind::Suggested, hints);
    }
}
