//! Keeps passwords out of usage errors, which a service writes to its log.
//!
//! Invariant: a misplaced URL with credentials or a query is quoted only up to its first colon.

use clap::error::{ContextKind, ContextValue};

/// Hides the secrets in the argument that `error` quotes.
pub(super) fn hide_in(error: &mut clap::Error) {
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand]
    {
        if let Some(ContextValue::String(text)) = error.get(kind)
            && let Some((start, rest)) = text.split_once(':')
            && (rest.contains('@') || rest.starts_with("//") && rest.contains('?'))
        {
            let hidden = format!("{start}:***");
            error.insert(kind, ContextValue::String(hidden));
        }
    }
}
