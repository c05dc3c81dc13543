//! Random sequences of sheets, with staff's edits and orders between them. An import without
//! `--yes` either changes nothing, or gives the sales of a simple model and does no harm.

use std::collections::{BTreeMap, BTreeSet};

use qiang_tests::{Node, Random, Run, rfc3339};
use serde_json::{Value, json};

use super::saved;

const SEQUENCES: u64 = 6;
const STEPS: usize = 14;

/// Minutes.
const DAY: i64 = 24 * 60;

/// A whole minute, in the API's format. Such texts sort by time.
fn in_minutes(minutes: i64) -> String {
    format!("{}:00.000Z", &rfc3339(minutes * 60_000)[..16])
}

/// A row, or a sale. A sale has its remaining units in place of the quantity.
#[derive(Debug, Clone, PartialEq)]
struct Terms {
    sku: String,
    title: String,
    units: i64,
    cents: i64,
    start: Option<String>,
    end: String,
    /// The row is approved, or the sale is not stopped.
    is_on: bool,
}

impl Terms {
    fn of_sale(sale: &Value) -> Self {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        Terms {
            sku: text(&sale["sku_ids"][0]).expect("a SKU"),
            title: text(&sale["title"]).expect("a title"),
            units: sale["remaining"].as_i64().expect("units"),
            cents: sale["price"]["promotion_cents"].as_i64().expect("a price"),
            start: text(&sale["starts_at"]),
            end: text(&sale["ends_at"]).expect("an end"),
            is_on: sale["state"] != "stopped",
        }
    }

    fn has_started(&self) -> bool {
        self.start <= Some(in_minutes(0))
    }

    fn overlaps(&self, other: &Terms) -> bool {
        self.start.as_ref() < Some(&other.end) && other.start.as_ref() < Some(&self.end)
    }
}

type ById = BTreeMap<String, Terms>;

/// A new version of the sheet.
#[derive(Debug, Default)]
struct Draft {
    rows: Vec<Terms>,
    /// The edit is a new sale or a plain correction, so it must need no answer.
    is_clean: bool,
    /// The id that a row had before its SKU was corrected.
    corrected_id: Option<String>,
    is_windows_1252: bool,
}

/// One plan, its sheet and its staff.
struct Shop<'a> {
    node: &'a Node,
    random: Random,
    /// The name of the plan, with which all its SKUs start.
    name: String,
    has_start_in_ids: bool,
    serial: i64,
    /// The sheet that was last imported. Its first row is never edited.
    rows: Vec<Terms>,
    removed_rows: Vec<Terms>,
    /// The row that last described each sale.
    said: ById,
    kept: BTreeSet<String>,
    /// The sales to which staff have added units.
    restocked: BTreeSet<String>,
    export: Option<String>,
}

impl Shop<'_> {
    fn id(&self, row: &Terms) -> String {
        match &row.start {
            Some(start) if self.has_start_in_ids => {
                format!("{}-{}", row.sku, start[..16].replace(['-', ':'], "").replace('T', "-"))
            }
            _ => row.sku.clone(),
        }
    }

    fn by_id(&self, rows: &[Terms]) -> ById {
        rows.iter().map(|row| (self.id(row), row.clone())).collect()
    }

    fn sales(&self) -> ById {
        let page = self.node.get(&format!("/v1/promotions?search={}", self.name)).expect(200);
        let id = |sale: &Value| sale["promotion_id"].as_str().expect("an id").to_owned();
        let sales = page["promotions"].as_array().expect("a list");
        sales.iter().map(|sale| (id(sale), Terms::of_sale(sale))).collect()
    }

    /// A new row that is running or coming. No two running ones have the same start, and no two
    /// rows have the same end or price. So it does not look like a corrected SKU.
    fn new_row(&mut self) -> Terms {
        self.serial += 1;
        let start = *self.random.pick(&[-10 * self.serial, -10 * self.serial, DAY, 7 * DAY]);
        Terms {
            sku: format!("{}{}", self.name, self.serial),
            title: "Kettle, £5 off".to_owned(),
            units: 100 * self.serial,
            cents: 1000 * self.serial,
            start: Some(in_minutes(start)),
            end: in_minutes(start + 2 * DAY + self.serial),
            is_on: true,
        }
    }

    fn draft(&mut self) -> Draft {
        let mut draft = Draft { rows: self.rows.clone(), ..Draft::default() };
        let new = self.new_row();
        if self.rows.len() < 3 {
            draft.rows.push(new);
            return Draft { is_clean: true, ..draft };
        }

        let at = 1 + self.random.below(self.rows.len() as u64 - 1) as usize;
        let id = self.id(&self.rows[at]);
        let row = &mut draft.rows[at];
        match self.random.below(13) {
            0 | 1 => self.removed_rows.push(draft.rows.remove(at)),
            _ if !row.is_on => row.is_on = true,
            2 => row.is_on = false,
            3 => row.start = None,
            4 | 5 => (row.start, row.end) = (new.start, new.end),
            6 => (row.sku, draft.corrected_id) = (new.sku, Some(id)),
            // Prices only fall, because one above the original price is rightly a question.
            7 | 10 => {
                let is_edited = self.sales()[&id].cents != row.cents;
                draft.is_clean = !is_edited && !self.restocked.contains(&id);
                (row.cents, row.units) = (row.cents - 20, row.units + 1);
            }
            8 => draft.rows.push(Terms { start: None, ..new }),
            9 => draft.is_windows_1252 = true,
            _ => {
                let is_absent = |old: &Terms| self.rows.iter().all(|row| row.sku != old.sku);
                let old = self.removed_rows.pop().filter(is_absent);
                draft.is_clean = old.is_none();
                draft.rows.push(old.unwrap_or(new));
            }
        }
        draft
    }

    fn edit_by_hand_or_buy(&mut self) {
        let sales: Vec<(String, Terms)> = self.sales().into_iter().collect();
        let (id, sale) = self.random.pick(&sales);
        match self.random.below(8) {
            0 => {
                self.node.post_text(&format!("/v1/promotions/{id}/stop"), "").expect(200);
            }
            1 | 2 => {
                let price = json!({"price": {"promotion_cents": sale.cents - 1}});
                self.node.promotion_by_id(id).patch(&price).expect(200);
            }
            3 | 4 => {
                self.node.promotion_by_id(id).patch(&json!({"add_quantity": 50})).expect(200);
                self.restocked.insert(id.clone());
            }
            _ if sale.is_on && sale.has_started() => {
                let order = format!("o-{}", self.random.bits());
                self.node.grab(&order, &order).of(id, 1).granted();
            }
            _ => {}
        }
    }

    /// Imports as a weekly script does, with these further flags.
    fn import(&self, draft: &Draft, flags: &str) -> Run {
        let mut lines = vec!["SKU,Title,Qty,Sale price (cents),Start,End,Approved".to_owned()];
        for Terms { sku, title, units, cents, start, end, is_on } in &draft.rows {
            let start = start.as_deref().unwrap_or_default();
            let approved = if *is_on { "yes" } else { "no" };
            lines.push(format!("{sku},\"{title}\",{units},{cents},{start},{end},{approved}"));
        }
        let encoding =
            if draft.is_windows_1252 { encoding_rs::WINDOWS_1252 } else { encoding_rs::UTF_8 };
        let file = saved(self.node, encoding.encode(&lines.join("\n")).0);

        let ids = if self.has_start_in_ids { "--id-from sku,start" } else { "" };
        let flags = format!(
            "--plan {} --prune --strict --where Approved=yes --currency GBP {ids} {flags}",
            self.name
        );
        let arguments = ["promo", "import", &file].into_iter().chain(flags.split_whitespace());
        self.node.cli(&arguments.collect::<Vec<_>>())
    }

    /// The model: the sales after an import of `rows`. A changed cell applies, and a coming sale
    /// without a row is discarded unless it is kept.
    fn apply(&mut self, before: &ById, rows: &[Terms], keeps: bool) -> ById {
        let described = self.by_id(rows);
        let mut sales = before.clone();
        for (id, sale) in before {
            let row = described.get(id);
            if row.is_none() && !sale.has_started() && !self.kept.contains(id) {
                sales.remove(id);
                self.said.remove(id);
                self.restocked.remove(id);
            } else if keeps && row.is_none_or(|row| !row.is_on && sale.is_on) {
                self.kept.insert(id.clone());
            }
        }

        for (id, row) in described.into_iter().filter(|(_, row)| row.is_on) {
            self.kept.remove(&id);
            let said = self.said.insert(id.clone(), row.clone()).unwrap_or(row.clone());
            let sale = sales.entry(id).or_insert(row.clone());
            let cents = if row.cents == said.cents { sale.cents } else { row.cents };
            let units = sale.units + row.units - said.units;
            *sale = Terms { units, cents, is_on: sale.is_on, ..row };
        }

        self.rows = rows.to_vec();
        sales
    }

    /// Fails if an import has done to a sale what nobody has agreed to.
    fn check_harm(&self, before: &ById, after: &ById, draft: &Draft) -> Result<(), String> {
        let described = self.by_id(&draft.rows);
        for (id, sale) in after {
            let old = before.get(id);
            let row = described.get(id);
            let is_doubled = |(other_id, other): (&String, &Terms)| {
                let is_same =
                    other.sku == sale.sku || draft.corrected_id.as_ref() == Some(other_id);
                is_same && other.is_on && !described.contains_key(other_id) && other.overlaps(sale)
            };
            let is_edit_lost =
                |old: &Terms| old.cents != sale.cents && old.cents != self.said[id].cents;
            let is_added_again =
                |old: &Terms| old.units != sale.units && self.restocked.contains(id);
            let is_filtered = row.is_some_and(|row| !row.is_on) && !self.kept.contains(id);

            let harms = [
                ("sells at once", old.is_none() && sale.start.is_none()),
                ("has moved", old.is_some_and(|old| old.start != sale.start)),
                ("doubles the stock", old.is_none() && after.iter().any(is_doubled)),
                ("stays on without approval", is_filtered && sale.is_on),
                ("has lost an edit by hand", old.is_some_and(is_edit_lost)),
                ("gets units on top of those added by hand", old.is_some_and(is_added_again)),
                ("has a garbled title", sale.title != draft.rows[0].title),
            ];
            if let Some((harm, _)) = harms.iter().find(|(_, has_happened)| *has_happened) {
                return Err(format!("{id} {harm}, unasked: {old:?} became {sale:?}"));
            }
        }
        Ok(())
    }

    fn expect_sales(&self, expected: &ById, run: &Run) -> Result<(), String> {
        let sales = self.sales();
        if sales == *expected {
            return Ok(());
        }
        Err(format!("the sales are {sales:#?}, and not {expected:#?}, after {run}"))
    }

    fn import_next_sheet(&mut self) -> Result<(), String> {
        let draft = self.draft();
        let before = self.sales();
        let mut run = self.import(&draft, "");
        let is_asked = run.code != Some(0);

        if is_asked {
            self.expect_sales(&before, &run)?;
            if draft.is_clean || !matches!(run.code, Some(1 | 2)) {
                return Err(format!("{draft:#?} is not imported: {run}"));
            }

            // The user gives up on the edit, or confirms it. A refused row stays refused.
            if draft.is_windows_1252 || self.random.below(3) == 0 {
                return Ok(());
            }
            run = self.import(&draft, "--yes --keep");
            if run.code == Some(1) {
                return self.expect_sales(&before, &run);
            }
        } else {
            self.check_harm(&before, &self.sales(), &draft)?;
        }

        let expected = self.apply(&before, &draft.rows, is_asked);
        self.expect_sales(&expected, &run)?;

        let again = self.import(&draft, "");
        if again.code != Some(0) {
            return Err(format!("the same file is not imported again: {again}"));
        }
        self.expect_sales(&expected, &again)
    }

    /// Nobody has edited the export, so any change would undo a later one.
    fn import_older_export(&mut self) -> Result<(), String> {
        let export = self.node.get(&format!("/v1/promotions.csv?search={}", self.name)).text;
        let Some(older) = self.export.replace(export) else {
            return Ok(());
        };

        let before = self.sales();
        self.node.cli(&["promo", "import", &saved(self.node, older), "--update"]);
        match self.sales().into_iter().find(|(id, sale)| before.get(id) != Some(sale)) {
            Some((id, sale)) => Err(format!("an older export has made {id} {sale:?}, unasked")),
            None => Ok(()),
        }
    }

    fn run(&mut self) -> Result<(), String> {
        for _ in 0..STEPS {
            self.import_next_sheet()?;
            self.edit_by_hand_or_buy();
            if self.random.below(5) == 0 {
                self.import_older_export()?;
            }
        }
        Ok(())
    }
}

#[test]
fn an_import_never_moves_doubles_or_starts_a_sale_unasked() {
    let node = Node::start();
    let mut random = Random::from_environment();
    let run = |sequence: u64| {
        // Neighbouring forks of a small seed would give the same numbers, one step apart.
        let index = random.bits();
        let mut shop = Shop {
            node: &node,
            random: random.fork(index),
            name: format!("S{sequence}x"),
            has_start_in_ids: sequence % 2 == 1,
            serial: 0,
            rows: Vec::new(),
            removed_rows: Vec::new(),
            said: ById::new(),
            kept: BTreeSet::new(),
            restocked: BTreeSet::new(),
            export: None,
        };
        shop.run().err()
    };

    let failures: Vec<String> = (0..SEQUENCES).filter_map(run).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
