//! Parses the type filter of the change feed, for the route and for the command line.
//!
//! Invariant: a name that matches no type is rejected. Otherwise a typo would filter out all events
//! without any error.

use qiang_engine::change::ChangeEvent;

/// The types that `name` stands for: one type, or a family such as `order.*`.
///
/// # Errors
/// A message that lists the valid names.
pub fn change_types_named(name: &str) -> Result<Vec<&'static str>, String> {
    let is_named = |known: &&str| match name.strip_suffix('*') {
        Some(family) => family.ends_with('.') && known.starts_with(family),
        None => *known == name,
    };

    let all = ChangeEvent::TYPE_NAMES;
    let types: Vec<&str> = all.into_iter().filter(is_named).collect();
    if types.is_empty() {
        let all = all.join(", ");
        return Err(format!("{name:?} is not a type of change: use {all}, order.* or promotion.*"));
    }
    Ok(types)
}
