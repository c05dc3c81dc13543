//! Changes and empties every field of a sheet, and empties and removes every column, for sales that
//! exist and for next week's. An import without `--yes` either changes nothing, or does no harm.

use std::collections::{BTreeMap, BTreeSet};

use qiang_tests::{Node, Random, Run};
use serde_json::{Value, json};

/// Each field with its first and its changed value, and whether that change is a plain correction.
/// A `#` stands for the name of the row.
const FIELDS: [(&str, &str, &str, bool); 33] = [
    ("promotion_id", "#", "#x", false),
    ("title", "Milk", "Fresh milk", true),
    ("quantity", "100", "120", true),
    ("starts_at", "10:00", "11:00", false),
    ("start_date", "2127-11-11", "2020-11-11", false),
    ("ends_at", "22:00", "23:00", true),
    ("end_date", "2127-11-14", "2127-11-15", true),
    ("time_zone", "UTC", "Asia/Tokyo", false),
    ("per_pin", "2", "3", true),
    ("per_order", "2", "1", true),
    ("per_ip", "4", "5", true),
    ("original_price", "79", "89", true),
    ("promotion_price", "49", "59", true),
    ("currency", "EUR", "USD", false),
    ("sku_ids", "sku-#", "other-#", false),
    ("channels", "app", "web", false),
    ("payment_timeout", "15 min", "20 min", true),
    ("unpaid_per_pin", "2", "3", true),
    ("ipv6_prefix", "56", "48", true),
    ("rate_attempts", "500", "600", true),
    ("rate_window", "1 s", "2 s", true),
    ("kind", "1", "2", false),
    ("waiting_list", "50", "60", true),
    ("draw_at", "2127-11-12 12:00", "2127-11-13 12:00", false),
    ("pools", "pool-1", "pool-2", false),
    ("per_key", "card=1", "card=2", true),
    ("limit_period", "24 h", "48 h", true),
    ("unpaid_counts_cancels", "yes", "no", false),
    ("rate_per_pin", "5", "6", true),
    ("rate_per_ip", "50", "60", true),
    ("waiting_list_strict", "yes", "no", false),
    ("waiting_list_payment_timeout", "30 min", "40 min", true),
    ("count_waiting", "no", "yes", false),
];

/// The values that may change without a question, by the start of their JSON pointer.
const PLAIN: &str = "/title /ends_at /remaining /available /added /imported_quantity /version \
    /price/original_cents /price/promotion_cents /current_price_cents /payment_timeout_ms /rate/ \
    /limits/per_ /limits/unpaid_per_pin /limits/ipv6_prefix /limits/period_ms /waiting_list/max \
    /waiting_list/payment_timeout_ms";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Edit {
    ChangeCell,
    EmptyCell,
    EmptyColumn,
    RemoveColumn,
}

/// The values of a sale that are set, by JSON pointer.
type Sale = BTreeMap<String, Value>;

fn flatten(pointer: String, value: &Value, sale: &mut Sale) {
    if let Some(fields) = value.as_object() {
        for (name, inner) in fields {
            flatten(format!("{pointer}/{name}"), inner, sale);
        }
    } else if ![json!(null), json!(""), json!([])].contains(value) {
        sale.insert(pointer, value.clone());
    }
}

/// What an import has done to an existing sale beyond a plain correction.
fn harm_to(old: &Sale, new: &Sale) -> Option<String> {
    let is_plain = |pointer: &str| PLAIN.split(' ').any(|start| pointer.starts_with(start));
    let is_harmed = |pointer: &&String| {
        let value = new.get(*pointer);
        value.is_none() || value != old.get(*pointer) && !is_plain(pointer)
    };
    if let Some(pointer) = old.keys().chain(new.keys()).find(is_harmed) {
        return Some(format!(
            "{pointer} was {:?}, and is {:?}",
            old.get(pointer),
            new.get(pointer)
        ));
    }

    let has_one_price = new["/price/original_cents"] == new["/price/promotion_cents"];
    has_one_price.then(|| "the original price is gone".to_owned())
}

/// A plan, or the sales of a sheet that is imported with `--update`, with a saved mapping.
struct Shop<'a> {
    node: &'a Node,
    name: String,
    flags: String,
}

impl<'a> Shop<'a> {
    fn open(node: &'a Node, random: &mut Random) -> Self {
        let name = format!("s{:016x}", random.bits());
        let mapping = node.scratch(&format!("{name}.json")).display().to_string();
        let mut shop = Shop { node, flags: format!("--save-mapping {mapping}"), name };

        let plan = format!("--plan {}", shop.name);
        let mode = *random.pick(&["--update", &plan]);
        shop.import(&shop.sheet(&["a", "b"], None), mode).ok();

        // The last week's rows may be missing from a plan's next sheet.
        let mode = if mode == plan { "--keep" } else { mode };
        shop.flags = format!("--mapping {mapping} {mode}");
        shop
    }

    /// A sheet with these rows. The edit of a cell is in the last row.
    fn sheet(&self, rows: &[&str; 2], edit: Option<(&str, Edit)>) -> String {
        let mut lines = [Vec::new(), Vec::new(), Vec::new()];
        for (field, first, changed, _) in FIELDS {
            let cells = match edit.filter(|(edited, _)| *edited == field) {
                None => [first, first],
                Some((_, Edit::ChangeCell)) => [first, changed],
                Some((_, Edit::EmptyCell)) => [first, ""],
                Some((_, Edit::EmptyColumn)) => ["", ""],
                Some((_, Edit::RemoveColumn)) => continue,
            };

            lines[0].push(field.to_owned());
            for (at, cell) in cells.into_iter().enumerate() {
                lines[at + 1].push(cell.replace('#', &format!("{}{}", self.name, rows[at])));
            }
        }
        lines.map(|cells| cells.join(",") + "\n").concat()
    }

    fn import(&self, sheet: &str, flags: &str) -> Run {
        super::weekly::import(self.node, sheet, &format!("--strict {} {flags}", self.flags))
    }

    fn sales(&self) -> BTreeMap<String, Sale> {
        let page = self.node.get(&format!("/v1/promotions?search={}", self.name)).expect(200);
        let with_id = |view: &Value| {
            let mut sale = Sale::new();
            flatten(String::new(), view, &mut sale);
            (view["promotion_id"].to_string(), sale)
        };
        page["promotions"].as_array().expect("a list").iter().map(with_id).collect()
    }

    /// Imports an edited sheet without an answer. Returns whether that has changed a sale.
    fn check(&self, sheet: &str, edit: Edit, is_plain: bool) -> Result<bool, String> {
        let before = self.sales();
        let run = self.import(sheet, "");
        let after = self.sales();

        let is_imported = run.code == Some(0);
        if is_plain && after == before || !is_imported && after != before {
            return Err(format!("the result is not that of its exit code or its edit: {run}"));
        }

        let model = before.values().next().expect("a sale");
        for (id, sale) in &after {
            let harm = match before.get(id) {
                Some(old) => harm_to(old, sale),
                None => harm_to_new(model, sale, edit),
            };
            if let Some(harm) = harm {
                return Err(format!("in {id}, {harm}, unasked"));
            }
        }
        Ok(after != before)
    }

    /// Confirms a sheet. Unless it is refused, it then asks nothing more.
    fn confirm(&self, sheet: &str) -> Result<(), String> {
        if self.import(sheet, "--yes").code != Some(0) {
            return Ok(());
        }
        let again = self.import(sheet, "");
        if again.code == Some(0) { Ok(()) } else { Err(format!("it is asked again: {again}")) }
    }
}

/// What a new sale lacks of a sale whose row is complete. An empty cell plainly sets nothing,
/// except for the start and the sale price. A removed column says nothing at all.
fn harm_to_new(model: &Sale, sale: &Sale, edit: Edit) -> Option<String> {
    let is_needed = |pointer: &&String| {
        edit == Edit::RemoveColumn
            || ["/starts_at", "/price/promotion_cents"].contains(&&***pointer)
    };
    let lacking = model.keys().filter(is_needed).find(|pointer| !sale.contains_key(*pointer));
    let has_begun = sale["/state"] != "scheduled";
    lacking.map(|pointer| format!("{pointer} is missing")).or(has_begun.then(|| "it is on".into()))
}

#[test]
fn the_sheet_has_every_field() {
    let api: Value = serde_json::from_str(include_str!("../../../../server/openapi.json")).unwrap();
    let schema = &api["components"]["schemas"]["SheetField"];
    let names = schema.get("enum").unwrap_or(&schema["x-extensible-enum"]).clone();

    let names: BTreeSet<String> = serde_json::from_value(names).unwrap();
    assert_eq!(names, FIELDS.iter().map(|(name, ..)| (*name).to_owned()).collect());
}

#[test]
fn no_edit_of_a_field_or_a_column_harms_a_sale_unasked() {
    let node = Node::start();
    for pool in ["pool-1", "pool-2"] {
        node.promotion(pool).create();
    }

    let mut random = Random::from_environment();
    let mut failures = Vec::new();
    let mut shop = Shop::open(&node, &mut random);
    for (field, .., is_plain) in FIELDS {
        for edit in [Edit::ChangeCell, Edit::EmptyCell, Edit::EmptyColumn, Edit::RemoveColumn] {
            // Each edit is tried on the existing sales, or else on new ones.
            let existing = ["a", "b"];
            let rows = match edit {
                Edit::ChangeCell | Edit::EmptyCell => &existing,
                Edit::EmptyColumn | Edit::RemoveColumn => *random.pick(&[&existing, &["c", "d"]]),
            };
            let sheet = shop.sheet(rows, Some((field, edit)));

            let result = shop.check(&sheet, edit, is_plain && edit == Edit::ChangeCell);
            let is_confirmed = result == Ok(false) && random.below(8) == 0;
            let must_reopen = result != Ok(false) || is_confirmed;
            let failure = if is_confirmed { shop.confirm(&sheet).err() } else { result.err() };
            failures.extend(failure.map(|failure| format!("{edit:?} {field} {rows:?}: {failure}")));

            if must_reopen {
                shop = Shop::open(&node, &mut random);
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
