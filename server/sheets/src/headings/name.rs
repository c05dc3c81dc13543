//! Finds the field for a column heading. The known headings come from the table of promotion
//! fields.

use std::collections::HashMap;
use std::sync::LazyLock;

use qiang_api::fields::Field;

/// One of the headings of a field.
#[derive(Debug, Clone, Copy)]
pub(super) struct Name {
    pub(super) text: &'static str,
    pub(super) field: Field,
    /// The position of this heading in its field's list of headings. If several columns name the
    /// same field, the column with the lowest rank is read.
    pub(super) rank: usize,
}

impl Name {
    /// Looks up a normalized heading, ignoring spaces and punctuation.
    pub(super) fn find(heading: &str) -> Option<Self> {
        static BY_TEXT: LazyLock<HashMap<String, (usize, Field)>> = LazyLock::new(|| {
            Field::ALL
                .iter()
                .flat_map(|&field| {
                    let spec = field.spec();
                    let others = spec.other_headings.split_whitespace();
                    let names = [spec.name, spec.chinese_heading].into_iter().chain(others);
                    let keys = names.map(|name| name.replace('_', "").to_lowercase());
                    keys.zip((0..).map(move |rank| (rank, field)))
                })
                .collect()
        });

        let name: String = heading.chars().filter(|c| c.is_alphanumeric()).collect();

        // Match variants such as "limits.per_pin", "limit per person", "max per order" and "per
        // person limit".
        let without = |word| name.strip_prefix(word).or(name.strip_suffix(word));
        let limits = ["limits", "limit", "max"]
            .into_iter()
            .filter_map(without)
            .filter(|rest| rest.contains("per") || rest.starts_with("ipv6"));

        // Match variants with a suffix that means "count", such as 每人限购数量.
        let counted = ["数量", "件数", "数"]
            .into_iter()
            .filter_map(without)
            .filter(|rest| rest.ends_with("限购") && name.starts_with(rest));

        let (text, &(rank, field)) = [name.as_str()]
            .into_iter()
            .chain(limits)
            .chain(counted)
            .find_map(|name| BY_TEXT.get_key_value(name))?;
        Some(Name { text, field, rank })
    }
}
