//! Eight weeks of random sheet edits, edits by hand and purchases, against a simple model of a
//! plan. The node is killed every week, and starts again with a later clock.
//!
//! Times are hours since the first of January. Rows start at even hours, and staff move starts to
//! odd ones, so that a row never takes over another row's sale.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::time::SystemTime;

use qiang_tests::{
    FakeClock, Node, Random, Run, binary, millis_since_epoch, parse_rfc3339_ms, run,
};
use serde_json::{Value, json};

use super::saved;

const WEEK: i64 = 7 * 24;

/// The values of a row or a sale. A sale has its remaining units in place of the quantity.
type Cells = [i64; 5];
const UNITS: usize = 0;
const START: usize = 1;
const END: usize = 2;
const LIMIT: usize = 3;
const PRICE: usize = 4;

fn time(hour: i64) -> String {
    let (mut month, mut day) = (1, hour / 24);
    for days in [31, 28, 31] {
        if day < days {
            break;
        }
        (month, day) = (month + 1, day - days);
    }
    format!("2101-{month:02}-{:02}T{:02}:00:00.000Z", day + 1, hour % 24)
}

fn id_of(sku: &str, start: i64) -> String {
    let start = time(start).replace(['-', ':'], "").replace('T', "-");
    format!("{sku}-{}", &start[..13])
}

#[derive(Debug)]
struct Sale {
    cells: Cells,
    has_orders: bool,
    is_restocked: bool,
    /// The state, if staff have closed the sale.
    closed: Option<&'static str>,
}

#[derive(Debug, Default)]
struct Model {
    /// It is half past this hour.
    now: i64,
    sheet: BTreeMap<String, Cells>,
    sales: BTreeMap<String, Sale>,
    /// What the plan last said.
    said: BTreeMap<String, Cells>,
    kept: BTreeSet<String>,
}

impl Model {
    fn is_open(&self, id: &str) -> bool {
        let sale = self.sales.get(id);
        sale.is_some_and(|sale| sale.closed.is_none() && sale.cells[END] > self.now)
    }

    fn leftovers(&self) -> Vec<String> {
        let ids = self.said.keys().filter(|id| !self.sheet.contains_key(*id));
        ids.filter(|id| self.is_open(id) && !self.kept.contains(*id)).cloned().collect()
    }

    /// Returns each row's outcome, and the number of edits by hand that it overrides.
    fn import(&mut self, flags: &str) -> Value {
        for id in self.leftovers() {
            if flags.contains("--prune") && self.sales[&id].cells[START] > self.now {
                self.sales.remove(&id);
            } else if flags.contains("--keep") {
                self.kept.insert(id);
            }
        }
        for (id, said) in self.said.clone() {
            let is_history = said[END] <= self.now && self.sales.contains_key(&id);
            if !self.sheet.contains_key(&id) && !self.is_open(&id) && !is_history {
                self.said.remove(&id);
            }
        }
        let rows = self.sheet.clone().into_iter();
        rows.map(|(id, row)| (id.clone(), json!(self.import_row(&id, row)))).collect()
    }

    fn import_row(&mut self, id: &str, row: Cells) -> (&'static str, usize) {
        let is_open = self.is_open(id);
        if row[END] <= self.now && !is_open {
            return ("past", 0);
        }
        let was_kept = self.kept.remove(id);
        let said = self.said.insert(id.to_owned(), row);
        let Some(sale) = self.sales.get_mut(id) else {
            if said.is_some() {
                return ("removed", 0);
            }
            let sale = Sale { cells: row, has_orders: false, is_restocked: false, closed: None };
            self.sales.insert(id.to_owned(), sale);
            return ("created", 0);
        };
        let said = said.unwrap_or(row);
        if sale.closed == Some("deleted") {
            return ("removed", 0);
        }
        if !is_open && (sale.closed.is_some() || said[END] == row[END]) {
            self.said.extend((!was_kept).then(|| (id.to_owned(), said)));
            return ("ended", 0);
        }
        let before = sale.cells;
        let mut overrides = usize::from(sale.is_restocked && row[UNITS] != said[UNITS]);
        sale.cells[UNITS] += row[UNITS] - said[UNITS];
        for cell in [END, LIMIT, PRICE] {
            if row[cell] != said[cell] {
                overrides += usize::from(![said[cell], row[cell]].contains(&before[cell]));
                sale.cells[cell] = row[cell];
            }
        }
        (if sale.cells == before { "exists" } else { "updated" }, overrides)
    }
}

struct Shop {
    node: Node,
    clock: FakeClock,
    random: Random,
    model: Model,
    /// The rows that were removed from the sheet, and may be put back.
    removed: Vec<(String, Cells)>,
}

impl Shop {
    fn number(&mut self, min: i64, max: i64) -> i64 {
        min + self.random.below((max - min + 1).cast_unsigned()).cast_signed()
    }

    fn add_row(&mut self) {
        let start = self.model.now + 2 * self.number(1, WEEK / 2);
        let row = [self.number(100, 120), start, start + self.number(2, WEEK), 5, 10];
        let id = id_of(self.random.pick::<&str>(&["M", "T", "R"]), start);
        if !self.model.sales.contains_key(&id) {
            self.model.sheet.entry(id).or_insert(row);
        }
    }

    fn edit_sheet(&mut self) {
        let recent = self.model.sheet.clone().into_iter();
        let rows: Vec<_> = recent.filter(|(_, row)| row[END] > self.model.now - WEEK).collect();
        if rows.is_empty() {
            return;
        }
        let (id, mut row) = self.random.pick(&rows).clone();
        match self.number(0, 7) {
            0 => row[UNITS] = self.number(100, 120),
            1 => row[END] = row[START] + self.number(2, 2 * WEEK),
            2 => row[LIMIT] = self.number(1, 5),
            3 | 4 => row[PRICE] = self.number(10, 14),
            5 => return self.model.sheet.extend(self.removed.pop()),
            _ => return self.removed.extend(self.model.sheet.remove_entry(&id)),
        }
        self.model.sheet.insert(id, row);
    }

    fn edit_by_hand_or_buy(&mut self) {
        let open = self.model.sales.keys().filter(|id| self.model.is_open(id));
        let open: Vec<String> = open.cloned().collect();
        if open.is_empty() {
            return;
        }
        let id = self.random.pick(&open);
        let (choice, amount, now) = (self.number(0, 19), self.number(1, 5), self.model.now);
        let (node, path) = (&self.node, format!("/v1/promotions/{id}"));
        let sale = self.model.sales.get_mut(id).expect("an open sale");
        let old = sale.cells;
        sale.is_restocked |= choice == 10;
        let mut edit = |cell: usize, value, change: Value| {
            sale.cells[cell] = value;
            node.promotion_by_id(id).patch(&change)
        };
        let (end, earlier) = (now.max(old[START] + 2) + 30 * amount, old[START] - 1);
        let price = json!({"price": {"promotion_cents": 100 * (9 + amount), "currency": "CNY"}});
        let response = match choice {
            0 if !sale.has_orders => {
                self.model.sales.remove(id);
                node.post_text(&format!("{path}/discard"), "")
            }
            1 => {
                sale.closed = Some("deleted");
                node.promotion_by_id(id).delete()
            }
            2 => {
                sale.closed = Some("ended");
                node.post_text(&format!("{path}/call-off"), "")
            }
            3 | 4 if earlier > now && earlier % 2 == 1 => {
                edit(START, earlier, json!({"starts_at": time(earlier)}))
            }
            5..=7 => edit(END, end, json!({"ends_at": time(end)})),
            8 | 9 => edit(LIMIT, amount, json!({"limits": {"per_pin": amount}})),
            10 => edit(UNITS, old[UNITS] + amount, json!({"add_quantity": amount})),
            13.. if old[START] <= now => {
                let order = format!("o-{}", self.random.bits());
                node.grab(&order, &order).of(id, 1).granted();
                (sale.cells[UNITS], sale.has_orders) = (old[UNITS] - 1, true);
                node.order(&order).confirm()
            }
            _ => edit(PRICE, 9 + amount, price),
        };
        response.expect(200);
    }

    fn run_import(&self, flags: &str) -> Run {
        let mut lines = vec!["SKU,qty,start,end,per_pin,price".to_owned()];
        for (id, [units, start, end, limit, price]) in &self.model.sheet {
            let (sku, start, end) = (&id[..1], time(*start), time(*end));
            lines.push(format!("{sku},{units},{start},{end},{limit},{price}"));
        }
        let mut command = Command::new(binary());
        command.args(["promo", "import", &saved(&self.node, lines.join("\n"))]);
        command.args(["--plan", "weekly", "--id-from", "sku,start", "--strict", "-o", "json"]);
        command.args(["--currency", "CNY", "--yes"]);
        command.args(flags.split_whitespace()).envs(self.clock.environment());
        run(command.env("QIANG_SERVER", self.node.http_address()))
    }

    fn import(&mut self) {
        let leftovers = self.model.leftovers();
        let mut flags = "";
        if !leftovers.is_empty() {
            let count = format!("no longer describes {} ", leftovers.len());
            let named: Vec<&str> = leftovers.iter().chain([&count]).map(String::as_str).collect();
            self.run_import("").fails_naming(1, &named);
            self.compare();
            flags = *self.random.pick(&["--prune", "--keep", "--prune --keep"]);
        }
        let outcome = |line: &str| {
            let row: Value = serde_json::from_str(line).expect("a row");
            let overrides = row["overrides"].as_array().map_or(0, Vec::len);
            let id = row["promotion_id"].as_str().expect("an id").to_owned();
            (id, json!([row["outcome"], overrides]))
        };
        let outcomes: Value = self.run_import(flags).ok().lines().map(outcome).collect();
        assert_eq!(outcomes, self.model.import(flags), "at {}", time(self.model.now));
        self.compare();
    }

    fn compare(&self) {
        let page = self.node.get("/v1/promotions?limit=1000").expect(200);
        let (found, now) = (page["promotions"].as_array().expect("a list"), self.model.now);
        for (own, (id, sale)) in found.iter().zip(&self.model.sales) {
            let [units, start, end, limit, price] = sale.cells;
            let state = ["scheduled", "active", "ended"]
                [usize::from(start <= now) + usize::from(end <= now)];
            let fields = ["promotion_id", "state", "remaining", "starts_at", "ends_at"];
            assert_eq!(
                json!([
                    fields.map(|name| &own[name]),
                    own["limits"]["per_pin"],
                    own["price"]["promotion_cents"]
                ]),
                json!([
                    [id, sale.closed.unwrap_or(state), units, time(start), time(end)],
                    limit,
                    100 * price
                ]),
            );
        }
        assert_eq!(found.len(), self.model.sales.len());
    }
}

#[test]
fn eight_weeks_of_imports_edits_and_purchases_follow_the_model() {
    let ahead = |hour| {
        let ms = parse_rfc3339_ms(&time(hour)) - millis_since_epoch(SystemTime::now());
        ms / 1000 + 1800
    };
    let Some(clock) = FakeClock::ahead(ahead(0)) else {
        return;
    };
    let mut shop = Shop {
        node: clock.apply_to(Node::builder()).start(),
        clock,
        random: Random::from_environment(),
        model: Model::default(),
        removed: Vec::new(),
    };
    while shop.model.now < 8 * WEEK {
        for _ in 0..2 {
            (0..10).for_each(|_| shop.edit_sheet());
            (0..5).for_each(|_| shop.add_row());
            shop.import();
            (0..12).for_each(|_| shop.edit_by_hand_or_buy());
        }
        shop.model.now += WEEK;
        shop.clock.restart_ahead(&mut shop.node, ahead(shop.model.now));
    }
    shop.node.cli(&["flows", "verify"]).ok();
}
