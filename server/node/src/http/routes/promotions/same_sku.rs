//! Relates the lines of an import to the other promotions of their SKUs.
//!
//! Invariant: the work grows with the import and with the promotions of its SKUs, and no line is
//! compared with more than [`COMPARED_MAX`] others for each SKU.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;

use qiang_api::request::offer::Offer;
use qiang_engine::promotion::{Promotion, PromotionState, Terms};
use qiang_engine::{PromotionId, UnixMs};

/// The most overlapping promotions that one line lists.
const LISTED_MAX: usize = 3;

/// The most sales of a SKU that are tracked as running at the same time.
const COMPARED_MAX: usize = 32;

/// Gives each offer the id of the existing promotion that has its SKUs and its start. An offer
/// keeps its id if that exists, or if several promotions match. A deleted promotion matches if no
/// other does, so that the same sheet cannot revive it.
pub(super) fn adopt_ids(offers: &mut [Offer], known: &[Promotion], is_plan: bool, now: UnixMs) {
    let identity = |terms: &Terms| {
        let skus: BTreeSet<String> = terms.sku_ids.iter().cloned().collect();
        (skus, terms.starts_at)
    };
    let offered_starts: HashMap<PromotionId, Option<UnixMs>> =
        offers.iter().map(|offer| (offer.promotion_id.clone(), offer.terms.starts_at)).collect();
    let known_ids: HashSet<&PromotionId> = known.iter().map(|promotion| &promotion.id).collect();

    let mut matches: HashMap<_, Vec<&PromotionId>> = HashMap::new();
    let mut deleted = HashMap::new();
    for promotion in known {
        // A moved promotion belongs to the offer with its start, not to the one with its id. But
        // in a plan, an unchanged row stays with the sale that staff have moved.
        let offered_start = offered_starts.get(&promotion.id);
        if offered_start
            .is_some_and(|start| is_plan || start.is_none() || *start == promotion.terms.starts_at)
        {
            continue;
        }

        let sale = identity(&promotion.terms);
        if promotion.state(now) == PromotionState::Deleted {
            deleted.insert(sale, &promotion.id);
        } else {
            matches.entry(sale).or_default().push(&promotion.id);
        }
    }

    for offer in offers {
        if known_ids.contains(&offer.promotion_id) {
            continue;
        }

        let sale = identity(&offer.terms);
        let gone = Vec::from_iter(deleted.remove(&sale));
        if let [id] = matches.remove(&sale).unwrap_or(gone).as_slice() {
            offer.promotion_id = (*id).clone();
        }
    }
}

/// The time in which a promotion sells.
#[derive(Debug, Clone, Copy)]
struct Sale<'a> {
    id: &'a PromotionId,
    pools: &'a [PromotionId],
    start: UnixMs,
    end: UnixMs,
    /// The position of its offer, unless it only exists.
    line: Option<usize>,
    concern: Concern,
}

/// Whether an overlap with a sale is a question of the import. A line lists only a few overlaps, so
/// those that raise no question must not hide one that does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Concern {
    Question,
    UnlessPruned,
    Warning,
}

/// What an import knows about the promotions of its SKUs.
#[derive(Debug, Default)]
pub(super) struct ImportScope<'a> {
    /// Those that have a line.
    pub named: HashSet<&'a PromotionId>,
    /// Those that the import may discard.
    pub prunable: HashSet<PromotionId>,
}

impl ImportScope<'_> {
    fn concern(&self, id: &PromotionId, is_stopped: bool) -> Concern {
        if is_stopped || self.named.contains(id) {
            Concern::Warning
        } else if self.prunable.contains(id) {
            Concern::UnlessPruned
        } else {
            Concern::Question
        }
    }
}

/// When a promotion with these terms sells, from `now` on.
fn period(terms: &Terms, now: UnixMs) -> Range<UnixMs> {
    terms.starts_at.unwrap_or(now).max(now)..terms.ends_at.unwrap_or(UnixMs(u64::MAX))
}

impl Sale<'_> {
    fn competes_with(&self, other: &Sale<'_>) -> bool {
        let shares_stock = |pool| pool == other.id || other.pools.contains(pool);
        !self.pools.iter().chain([self.id]).any(shares_stock)
    }
}

/// For each offer, some of the promotions that sell one of its SKUs at the same time from separate
/// stock. An offer has all terms of its promotion.
pub(crate) fn overlaps(offers: &[Offer], known: &[Promotion], now: UnixMs) -> Vec<Vec<String>> {
    overlaps_beside(offers, known, &ImportScope::default(), now)
}

/// The same, for an import. The overlaps are sorted by their [`Concern`], and then by start.
pub(super) fn overlaps_beside(
    offers: &[Offer],
    known: &[Promotion],
    scope: &ImportScope<'_>,
    now: UnixMs,
) -> Vec<Vec<String>> {
    let is_open = |promotion: &&Promotion| promotion.closed.is_none();
    let mut open: HashMap<_, _> =
        known.iter().filter(is_open).map(|promotion| (&promotion.id, promotion)).collect();

    let mut candidates = Vec::new();
    // When each offer's promotion already sells the same SKUs from the same stock.
    let mut old_periods = Vec::new();
    for (line, offer) in offers.iter().enumerate() {
        let has_same_stock =
            |old: &&Terms| old.sku_ids == offer.terms.sku_ids && old.pools == offer.terms.pools;
        let old = open.remove(&offer.promotion_id).map(|old| &*old.terms).filter(has_same_stock);
        old_periods.push(old.map_or(now..now, |old| period(old, now)));
        candidates.push((&offer.promotion_id, &*offer.terms, false, Some(line)));
    }
    candidates.extend(open.values().map(|sale| (&sale.id, &*sale.terms, sale.stopped, None)));

    let mut by_sku: HashMap<&str, Vec<Sale<'_>>> = HashMap::new();
    for (id, terms, is_stopped, line) in candidates {
        let Range { start, end } = period(terms, now);
        let concern = scope.concern(id, is_stopped);
        let sale = Sale { id, pools: &terms.pools, start, end, line, concern };

        if sale.start >= sale.end {
            continue;
        }
        for sku in &terms.sku_ids {
            by_sku.entry(sku).or_default().push(sale);
        }
    }

    let mut found = vec![BTreeSet::new(); offers.len()];
    for sales in by_sku.into_values() {
        for_each_overlap(sales, |sale, other| {
            if let Some(line) = sale.line {
                let old = &old_periods[line];
                let is_old = old.start.max(other.start) < old.end.min(other.end);
                let concern = if is_old { Concern::Warning } else { other.concern };
                found[line].insert((concern, other.start, other.id));
                if found[line].len() > LISTED_MAX {
                    found[line].pop_last();
                }
            }
        });
    }

    let names = |sales: BTreeSet<(Concern, UnixMs, &PromotionId)>| {
        sales.iter().map(|(.., id)| id.to_string()).collect()
    };
    found.into_iter().map(names).collect()
}

/// Visits the competing pairs among the sales of one SKU, each in both orders.
fn for_each_overlap<'a>(mut sales: Vec<Sale<'a>>, mut visit: impl FnMut(&Sale<'a>, &Sale<'a>)) {
    sales.sort_by_key(|sale| (sale.start, sale.id));
    let mut running: Vec<Sale<'a>> = Vec::new();
    for sale in sales {
        running.retain(|other| other.end > sale.start);
        for other in running.iter().filter(|other| sale.competes_with(other)) {
            visit(&sale, other);
            visit(other, &sale);
        }
        if running.len() < COMPARED_MAX {
            running.push(sale);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(id: &str, sku: &str, hours: Range<u64>, pool: Option<&str>) -> Offer {
        Offer {
            promotion_id: id.parse().unwrap(),
            quantity: 1,
            terms: Box::new(Terms {
                sku_ids: vec![sku.to_owned()],
                starts_at: Some(UnixMs(hours.start)),
                ends_at: Some(UnixMs(hours.end)),
                pools: pool.iter().map(|id| id.parse().unwrap()).collect(),
                ..Terms::default()
            }),
        }
    }

    #[test]
    fn sales_of_one_sku_overlap_unless_they_follow_each_other_or_share_stock() {
        let offers = [
            offer("a", "milk", 10..12, None),
            offer("b", "milk", 12..14, None),
            offer("c", "milk", 11..13, None),
            offer("over", "milk", 0..5, None),
            offer("pool", "tea", 0..24, None),
            offer("d", "tea", 10..12, Some("pool")),
            offer("e", "tea", 10..12, Some("pool")),
        ];
        let found = overlaps(&offers, &[], UnixMs(5));
        let found: Vec<String> = found.iter().map(|ids| ids.join(" ")).collect();
        assert_eq!(found, ["c", "c", "a b", "", "", "", ""]);
    }

    #[test]
    fn the_lines_of_an_import_do_not_hide_an_overlap_with_another_sale() {
        let offers = ["a", "b", "c", "d"].map(|id| offer(id, "milk", 10..12, None));
        let known = [super::super::live::created(&offer("z", "milk", 11..13, None), UnixMs(0))];
        let named = offers.iter().map(|offer| &offer.promotion_id).collect();
        let scope = ImportScope { named, ..ImportScope::default() };
        assert_eq!(overlaps_beside(&offers, &known, &scope, UnixMs(5))[0], ["z", "b", "c"]);
    }
}
