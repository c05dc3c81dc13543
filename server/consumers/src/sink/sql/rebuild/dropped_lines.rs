//! Filters out order lines that the cluster has dropped. After many exchanges, the cluster drops an
//! order's oldest empty lines, but their rows stay in the tables. Such a row may refer to a purged
//! promotion, although the order is still live.
//!
//! Invariant: a row is kept if it has units, originally granted units or a refund.

use super::PromotionRows;
use crate::sink::sql::tables::{LineRow, PromotionRow};

/// Removes an empty line in two cases: its promotion was purged, or the promotion uses a pool for
/// which the order has no line.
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
            let row = PromotionRow { terms: Some(terms.to_owned()), ..PromotionRow::default() };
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
        let ids: Vec<&str> = lines.iter().map(|line| line.promotion_id.as_str()).collect();
        assert_eq!(ids, ["unknown-granted", "seat", "hall", "unknown-held"]);
    }
}
