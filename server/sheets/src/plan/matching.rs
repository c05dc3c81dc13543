//! Finds the sale of the plan that each row stands for, where the row's id does not.
//!
//! If staff move a sale, its row can keep the *planned* start, which the plan has stored, or take
//! the sale's *current* start. After a week has moved by a day, most starts are the planned one of
//! one sale and the current one of its neighbour, and so is the id that is built from them. So the
//! choice is made for all rows of the same goods together. A new row in a vacated slot gets an id
//! that ends in `-2`. Ids with and without a start find the same sale, so one plan may have both.
//!
//! Invariant: no two rows get the same id. The last imported sheet gets the same ids again, and so
//! does that sheet after its rows have taken their sales' current starts.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use jiff::Timestamp;
use qiang_api::reply::plan_view::{DISCARDED, PlannedJson};
use qiang_api::reply::time::Time;
use qiang_engine::limits::SKUS_MAX;

use super::Planned;
use crate::headings::Table;
use crate::row::{Mention, without_start};
use crate::{Row, cell};

/// What is sold: the SKUs if they and the start identify a sale, or else the id without its start.
type Goods = BTreeSet<String>;

/// The sale of each row of a [`Group`].
type Pairing<'a> = Vec<Option<&'a PlannedJson>>;

/// Where a row's id is kept.
#[derive(Debug, Clone, Copy)]
enum Place {
    Row(usize),
    /// A row that is refused, filtered out or skipped. It must not lose its sale to another row.
    Mention {
        number: u32,
        at: usize,
    },
}

/// A row, or one of its time slots.
#[derive(Debug)]
struct Entry<'a> {
    place: Place,
    id: &'a str,
    start: Timestamp,
    is_over: bool,
    /// The quantity and the sale price, if the row is read.
    offer: Option<(u64, Option<u64>)>,
}

/// The rows and the sales of the same goods.
#[derive(Debug, Default)]
struct Group<'a> {
    entries: Vec<Entry<'a>>,
    sales: Vec<&'a PlannedJson>,
}

/// Gives each row the id of its sale. That differs from the row's own if the sale was adopted or
/// moved.
pub(super) fn match_sales(
    rows: &mut [Row],
    mentions: &mut BTreeMap<u32, Mention>,
    table: &Table<'_>,
) {
    for (place, id) in new_ids(rows, mentions, table) {
        match place {
            Place::Row(at) => rows[at].rename(&id),
            Place::Mention { number, at } => {
                mentions.get_mut(&number).expect("the place is one of a mention").ids[at] = id;
            }
        }
    }
}

fn new_ids(
    rows: &[Row],
    mentions: &BTreeMap<u32, Mention>,
    table: &Table<'_>,
) -> Vec<(Place, String)> {
    let planned = &table.options.planned;
    let by_sku = table.is_identified_by_sku_and_start();
    let mut groups = group_rows(rows, mentions, by_sku, table.options.now);

    // An id that the user has written names its sale, wherever that has moved.
    let mut named: HashSet<&str> = HashSet::new();
    if !table.has_start_in_ids() {
        named.extend(rows.iter().map(Row::id));
        for group in groups.values_mut() {
            group.entries.retain(|entry| {
                let sale = planned.get(entry.id);
                !sale.is_some_and(|sale| starts_of(sale).contains(&Some(entry.start)))
            });
        }
    }

    for sale in planned.values().filter(|sale| !named.contains(sale.promotion_id.as_str())) {
        let goods = goods_of_sale(sale, by_sku, &groups);
        if let Some(group) = groups.get_mut(&goods) {
            group.sales.push(sale);
        }
    }

    let pairs: Vec<(&Entry<'_>, Option<&PlannedJson>)> =
        groups.values().flat_map(|group| group.entries.iter().zip(group.best_pairing())).collect();
    let taken: HashSet<&String> =
        pairs.iter().filter_map(|(_, sale)| Some(&(*sale)?.promotion_id)).collect();

    // Without SKUs, a coming row corrects the start of the sale with its id, if that has no row.
    let is_in_vacated_slot = |entry: &Entry<'_>| {
        let Some(sale) = planned.get(entry.id).filter(|_| table.has_start_in_ids()) else {
            return false;
        };
        let has_moved = planned_start(sale) != Some(entry.start);
        taken.contains(&sale.promotion_id) || has_moved && (by_sku || entry.is_over)
    };

    let built: HashSet<&str> = rows.iter().map(Row::id).collect();
    let new_id = |(entry, sale): (&Entry<'_>, Option<&PlannedJson>)| {
        let id = match sale {
            Some(sale) => sale.promotion_id.clone(),
            None if is_in_vacated_slot(entry) => numbered_id(entry.id, "", planned, &built),
            None => return None,
        };
        Some((entry.place, id))
    };
    pairs.into_iter().filter_map(new_id).collect()
}

/// The first id such as `NAME-2SUFFIX` that is neither in the plan nor `built` by a row.
pub(super) fn numbered_id(
    name: &str,
    suffix: &str,
    planned: &Planned,
    built: &HashSet<&str>,
) -> String {
    (2..u32::MAX)
        .map(|number| format!("{name}-{number}{suffix}"))
        .find(|id| !planned.contains_key(id) && !built.contains(id.as_str()))
        .expect("a plan has fewer ids than numbers")
}

/// The rows that have a start, by their goods. Those that are read come first.
fn group_rows<'a>(
    rows: &'a [Row],
    mentions: &'a BTreeMap<u32, Mention>,
    by_sku: bool,
    now: Timestamp,
) -> BTreeMap<Goods, Group<'a>> {
    let mut groups: BTreeMap<Goods, Group<'a>> = BTreeMap::new();
    let mut read_rows = HashSet::new();
    for (at, row) in rows.iter().enumerate().filter(|(_, row)| !row.is_pool) {
        let Some(start) = row.time("starts_at") else { continue };
        read_rows.insert(row.number);

        let skus = || row.texts("sku_ids").map(str::to_owned).collect();
        let goods = if by_sku { skus() } else { goods_of_id(row.id()) };
        let cents = row.term("price")["promotion_cents"].as_u64();
        groups.entry(goods).or_default().entries.push(Entry {
            place: Place::Row(at),
            id: row.id(),
            start,
            is_over: row.time("ends_at").is_some_and(|end| end <= now),
            offer: row.term("quantity").as_u64().map(|quantity| (quantity, cents)),
        });
    }

    for (&number, mention) in mentions.iter().filter(|(number, _)| !read_rows.contains(*number)) {
        let (Some(name), Some(last_id)) = (&mention.name, mention.ids.last()) else { continue };
        let skus = || cell::ids(name, SKUS_MAX).unwrap_or_else(|_| vec![name.clone()]);
        let goods = if by_sku { Goods::from_iter(skus()) } else { goods_of_id(last_id) };
        let entries = &mut groups.entry(goods).or_default().entries;

        // The first id may be that of a pool, which has no start of its own.
        for ((at, id), &start) in
            mention.ids.iter().enumerate().rev().zip(mention.starts.iter().rev())
        {
            let place = Place::Mention { number, at };
            entries.push(Entry { place, id, start, is_over: mention.is_over, offer: None });
        }
    }

    // A filter may leave out another store's row for the same sale.
    for group in groups.values_mut() {
        let mut starts = HashSet::new();
        group.entries.retain(|entry| starts.insert(entry.start) || entry.offer.is_some());
    }
    groups
}

fn goods_of_id(id: &str) -> Goods {
    Goods::from([without_start(id).unwrap_or_else(|| id.to_owned())])
}

fn goods_of_sale(sale: &PlannedJson, by_sku: bool, groups: &BTreeMap<Goods, Group<'_>>) -> Goods {
    if by_sku {
        return sale.planned_sku_ids.iter().cloned().collect();
    }

    // A number at the end is from `numbered_id`, unless it is a part of the rows' ids.
    sale.promotion_id
        .rsplit_once('-')
        .filter(|(_, last)| last.parse::<u32>().is_ok())
        .and_then(|(id, _)| Some(Goods::from([without_start(id)?])))
        .filter(|goods| groups.contains_key(goods))
        .unwrap_or_else(|| goods_of_id(&sale.promotion_id))
}

fn planned_start(sale: &PlannedJson) -> Option<Timestamp> {
    sale.planned_starts_at.map(Time::timestamp)
}

fn current_start(sale: &PlannedJson) -> Option<Timestamp> {
    sale.starts_at.map(Time::timestamp)
}

fn starts_of(sale: &PlannedJson) -> [Option<Timestamp>; 2] {
    [planned_start(sale), current_start(sale)]
}

impl<'a> Group<'a> {
    /// The current starts come first only if they fit better than the planned ones.
    fn best_pairing(&self) -> Pairing<'a> {
        let planned = self.pair([planned_start, current_start]);
        let current = self.pair([current_start, planned_start]);
        if self.fit(&current, &planned) > self.fit(&planned, &current) { current } else { planned }
    }

    /// Pairs the rows with the sales by one kind of start, and then the rest by the other.
    fn pair(&self, order: [fn(&PlannedJson) -> Option<Timestamp>; 2]) -> Pairing<'a> {
        let mut pairing: Pairing<'a> = vec![None; self.entries.len()];
        let mut taken: HashSet<&String> = HashSet::new();
        for start_of in order {
            let mut by_start: HashMap<_, Vec<&PlannedJson>> = HashMap::new();
            for sale in &self.sales {
                by_start.entry(start_of(sale)).or_default().push(sale);
            }

            let entries = self.entries.iter().zip(&mut pairing);
            for (entry, found) in entries.filter(|(_, found)| found.is_none()) {
                // Of several sales with this start, the row most likely had the lowest rank.
                let rank = |sale: &&PlannedJson| {
                    let has_moved = planned_start(sale) != current_start(sale);
                    (sale.kept, !sale.is_open(), has_moved, sale.promotion_id != entry.id)
                };
                let sales = by_start.get(&Some(entry.start)).into_iter().flatten().copied();
                *found = sales.filter(|sale| !taken.contains(&sale.promotion_id)).min_by_key(rank);
                taken.extend(found.map(|sale| &sale.promotion_id));
            }
        }
        pairing
    }

    /// How well a pairing fits. First count the sales that it saves from being leftovers.
    ///
    /// Both pairings find equally many if staff have swapped two sales, or if the first moved
    /// sale is over, so that the plan no longer lists it. Then count the rows that are in both and
    /// have the quantity and the price of their sale. Then count the coming rows, because one
    /// without a sale would create another. A discarded sale has lost its current start, so no
    /// pairing finds it there. Only then, at last, prefer the pairing that doubles fewer sales.
    fn fit(&self, pairing: &Pairing<'_>, other: &Pairing<'_>) -> [isize; 4] {
        let has_discarded = self.sales.iter().any(|sale| sale.state == DISCARDED);
        let open_sales = self.sales.iter().filter(|sale| sale.is_open());
        let open_starts: HashSet<_> = open_sales.filter_map(|sale| current_start(sale)).collect();

        let mut sales = 0;
        let mut same_offers = 0;
        let mut coming_rows = 0;
        let mut doubled = 0;
        for ((entry, sale), other_sale) in self.entries.iter().zip(pairing).zip(other) {
            let Some(sale) = sale else {
                doubled += isize::from(has_discarded && open_starts.contains(&entry.start));
                continue;
            };
            let planned_offer = (sale.planned_quantity, sale.planned_promotion_cents);

            sales += isize::from(sale.is_open() && !sale.kept);
            same_offers += isize::from(other_sale.is_some() && entry.offer == Some(planned_offer));
            coming_rows += isize::from(entry.offer.is_some() && !entry.is_over);
        }
        [sales, same_offers, coming_rows, -doubled]
    }
}
