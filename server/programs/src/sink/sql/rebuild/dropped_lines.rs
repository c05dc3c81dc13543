//! Removes the rows of order lines that the cluster has dropped. An order with many exchanges drops
//! its oldest emptied lines, but the rows of those lines stay in the tables. The cluster may then
//! purge the promotions of those lines, although the order is still live.
//!
//! Invariant: no row with units, with granted units or with a refund is removed.

use super::PromotionRows;
use crate::sink::sql::tables::{LineRow, PromotionRow};

/// Removes an emptied line if its promotion was purged, or if the order has no line for one of that
/// promotion's pools.
pub(super) fn remove(lines: &mut Vec<LineRow>, promotions: &PromotionRows) {
    if !lines.iter().any(is_emptied) {
        return;
    }
    lines.retain(|line| !is_emptied(line) || promotions.contains_key(&line.promotion_id));
    let ids: Vec<String> = lines.iter().map(|line| line.promotion_id.clone()).collect();
    // Ignore invalid terms here. They are reported when the promotion is converted.
    let has_pools = |row: &PromotionRow| {
        let pools = row.read_terms().unwrap_or_default().pools;
        pools.iter().all(|pool| ids.contains(&pool.to_string()))
    };
    lines.retain(|line| {
        !is_emptied(line) || promotions.get(&line.promotion_id).is_some_and(has_pools)
    });
}

fn is_emptied(line: &LineRow) -> bool {
    line.quantity == 0 && line.granted_quantity == Some(0) && line.refunds.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_emptied_lines_of_purged_promotions_and_their_members_are_removed() {
        let mut promotions = PromotionRows::new();
        for (id, terms) in [
            ("hall", "{}"),
            ("seat", r#"{"pools":["hall"]}"#),
            ("member-of-purged", r#"{"pools":["purged"]}"#),
        ] {
            let row = PromotionRow {
                terms: Some(terms.to_owned()),
                ..PromotionRow::default()
            };
            promotions.insert(id.to_owned(), row);
        }
        let line = |id: &str, quantity: i64, granted: i64| LineRow {
            promotion_id: id.to_owned(),
            quantity,
            granted_quantity: Some(granted),
            ..LineRow::default()
        };
        let mut lines = vec![
            line("unknown-granted", 0, 1),
            line("purged", 0, 0),
            line("member-of-purged", 0, 0),
            line("seat", 0, 0),
            line("hall", 0, 0),
            line("unknown-held", 1, 0),
        ];
        remove(&mut lines, &promotions);
        let ids: Vec<&str> = lines
            .iter()
            .map(|line| line.promotion_id.as_str())
            .collect();
        assert_eq!(ids, ["unknown-granted", "seat", "hall", "unknown-held"]);
    }
}
