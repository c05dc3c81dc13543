//! Staff move the daily sales of a plan. Neither the last imported sheet nor one that has caught up
//! with the new days changes a sale, and a later correction reaches the sale of its row's day.
//!
//! Days are those of January 2101, and the clock always shows 23:00.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::process::Command;
use std::time::SystemTime;

use qiang_tests::{FakeClock, Node, Random, binary, millis_since_epoch, parse_rfc3339_ms, run};
use serde_json::{Value, json};

use super::saved;

const GOODS_PER_PLAN: usize = 6;
const ROUNDS: usize = 4;
const LAST_DAY: i64 = 31;

/// A way to write a sheet.
struct Form {
    plan: &'static str,
    heading: &'static str,
    flag: &'static str,
}

const FORMS: [Form; 4] = [
    Form { plan: "a", heading: "SKU", flag: "--id-from=sku,start" },
    Form { plan: "b", heading: "ID", flag: "--id-from=id,start" },
    Form { plan: "c", heading: "SKU", flag: "--slots=shared" },
    Form { plan: "d", heading: "ID", flag: "--slots=shared" },
];

impl Form {
    fn times(&self) -> &'static str {
        if self.flag.contains("slots") { "10:00-12:00;20:00-22:00" } else { "10:00-12:00" }
    }

    /// The end of the id, the start and the end of each promotion of a row.
    fn promotions(&self) -> &'static [(&'static str, u8, u8)] {
        let all = &[("1000", 10, 12), ("2000", 20, 22), ("1000-pool", 10, 22)];
        if self.flag.contains("slots") { all } else { &all[..1] }
    }
}

/// A row and its sale.
#[derive(Debug)]
struct Sale {
    /// The id without the time of day.
    name: String,
    row_day: i64,
    day: i64,
    quantity: u64,
    price: u64,
}

/// The sales of a plan, by their goods.
type Plan = BTreeMap<String, Vec<Sale>>;

fn time(day: i64, hour: u8) -> String {
    format!("2101-01-{day:02}T{hour:02}:00:00.000Z")
}

fn seconds_until(day: i64) -> i64 {
    (parse_rfc3339_ms(&time(day, 23)) - millis_since_epoch(SystemTime::now())) / 1000
}

struct Shop {
    node: Node,
    clock: FakeClock,
    random: Random,
    today: i64,
}

impl Shop {
    fn number(&mut self, min: i64, max: i64) -> i64 {
        min + self.random.below((max - min + 1).cast_unsigned()).cast_signed()
    }

    /// Some goods have the same offer every day, so that only the starts tell their rows apart.
    fn new_sales(&mut self, goods: &str) -> Vec<Sale> {
        let first = self.number(3, 5);
        let days = first..=first + self.number(1, 8);
        let variety = *self.random.pick(&[1, 3]);

        let sale = |day| Sale {
            name: format!("{goods}-210101{day:02}"),
            row_day: day,
            day,
            quantity: 10 + self.random.below(variety),
            price: 20 + self.random.below(variety),
        };
        days.map(sale).collect()
    }

    /// The days of the sales after one of the ways in which staff move the coming ones.
    fn new_days(&mut self, sales: &[Sale]) -> Vec<i64> {
        let mut days: Vec<i64> = sales.iter().map(|sale| sale.day).collect();
        let positions = Vec::from_iter(0..sales.len());
        let [one, other] = [(); 2].map(|()| *self.random.pick(&positions));
        let offer = |at: usize| (sales[at].quantity, sales[at].price);

        match self.random.below(5) {
            // After a swap of equal offers, the corrected sheet is the last imported one.
            0 if offer(one) != offer(other) => days.swap(one, other),
            1 => days[one] = self.number(days[one], LAST_DAY),
            choice => {
                let first = if choice == 2 { days[one] } else { self.today + 1 };
                let shift = *self.random.pick(&[-2, -1, 1, 1, 2]);
                days.iter_mut().filter(|day| **day >= first).for_each(|day| *day += shift);
            }
        }
        days
    }

    fn move_by_hand(&mut self, form: &Form, sales: &mut [Sale]) {
        let days = self.new_days(sales);
        let is_coming = |day: i64| (self.today + 1..=LAST_DAY).contains(&day);
        let is_possible =
            |(sale, day): (&Sale, &i64)| sale.day == *day || is_coming(sale.day) && is_coming(*day);
        if !sales.iter().zip(&days).all(is_possible)
            || BTreeSet::from_iter(&days).len() < days.len()
        {
            return;
        }

        for (sale, day) in sales.iter_mut().zip(days).filter(|(sale, day)| sale.day != *day) {
            sale.day = day;
            for (suffix, start, end) in form.promotions() {
                let times = json!({"starts_at": time(day, *start), "ends_at": time(day, *end)});
                let id = format!("{}-{suffix}", sale.name);
                self.node.promotion_by_id(&id).patch(&times).expect(200);
            }
        }
    }

    fn edit_by_hand(&mut self, sales: &[Sale]) {
        let sale = self.random.pick(sales);
        if sale.day <= self.today {
            return;
        }

        let promotion = self.node.promotion_by_id(&format!("{}-1000", sale.name));
        let edits = [
            json!({"add_quantity": 5, "expected_version": promotion.number("version")}),
            json!({"price": {"promotion_cents": 700, "currency": "CNY"}}),
        ];
        promotion.patch(self.random.pick(&edits)).expect(200);
    }

    /// Imports the rows, and lets the import do whatever it proposes.
    fn import(&self, form: &Form, plan: &Plan) {
        let mut sheet = format!("{},qty,price,start date,time\n", form.heading);
        for (goods, sales) in plan {
            for Sale { row_day, quantity, price, .. } in sales {
                writeln!(sheet, "{goods},{quantity},{price},2101/1/{row_day},{}", form.times())
                    .expect("a string accepts text");
            }
        }

        let mut command = Command::new(binary());
        command.args([
            "promo",
            "import",
            &saved(&self.node, sheet),
            "--plan",
            form.plan,
            form.flag,
        ]);
        command.args(["--time-zone=UTC", "--currency=CNY", "--prune", "--yes"]);
        command.envs(self.clock.environment()).env("QIANG_SERVER", self.node.http_address());
        let run = run(&mut command);
        run.ok();
        assert!(!run.stderr.contains("time zone"), "{run}");
    }

    /// The times, the units and the price of each promotion, by id.
    fn on_sale(&self) -> BTreeMap<String, Value> {
        let page = self.node.get("/v1/promotions?limit=1000").expect(200);
        assert_eq!(page["next"], Value::Null);

        let entry = |own: &Value| {
            let id = own["promotion_id"].as_str().expect("an id").to_owned();
            let cents = &own["price"]["promotion_cents"];
            (id, json!([own["starts_at"], own["ends_at"], own["remaining"], cents]))
        };
        page["promotions"].as_array().expect("a list").iter().map(entry).collect()
    }

    #[track_caller]
    fn import_twice(&self, form: &Form, plan: &Plan, expected: &BTreeMap<String, Value>) {
        for _ in 0..2 {
            self.import(form, plan);
            let found = self.on_sale();
            for id in expected.keys().chain(found.keys()) {
                let sales = plan.get(&id[..2]);
                assert_eq!(
                    found.get(id),
                    expected.get(id),
                    "{id} on day {}: {sales:?}",
                    self.today
                );
            }
        }
    }

    fn check(&mut self, form: &Form, plan: &mut Plan) {
        let mut expected = self.on_sale();
        self.import_twice(form, plan, &expected);

        plan.values_mut().flatten().for_each(|sale| sale.row_day = sale.day);
        self.import_twice(form, plan, &expected);

        let listed = self.node.get(&format!("/v1/plans/{}", form.plan)).expect(200);
        let listed = listed["promotions"].as_array().expect("a list");
        for sale in listed.iter().filter(|sale| sale["state"] == "scheduled") {
            assert_eq!(sale["planned_starts_at"], sale["starts_at"], "{sale}");
        }

        // All coming rows of some goods get a new price, each its own if they had that before.
        for sales in plan.values_mut().filter(|_| self.random.below(2) == 0) {
            for sale in sales.iter_mut().filter(|sale| sale.day > self.today) {
                sale.price += 1;
                for (suffix, ..) in form.promotions().iter().take(2) {
                    let id = format!("{}-{suffix}", sale.name);
                    expected.get_mut(&id).expect("a sale")[3] = json!(100 * sale.price);
                }
            }
        }
        self.import_twice(form, plan, &expected);
    }
}

#[test]
fn neither_the_last_sheet_nor_one_that_has_caught_up_changes_a_moved_sale() {
    let Some(clock) = FakeClock::ahead(seconds_until(1)) else {
        return;
    };
    let node = clock.apply_to(Node::builder()).start();
    let mut shop = Shop { node, clock, random: Random::from_environment(), today: 1 };

    let mut plans = Vec::new();
    for form in &FORMS {
        let names = (0..GOODS_PER_PLAN).map(|number| format!("{}{number}", form.plan));
        let plan: Plan = names.map(|goods| (goods.clone(), shop.new_sales(&goods))).collect();
        shop.import(form, &plan);
        plans.push(plan);
    }

    for round in 0..ROUNDS {
        for (form, plan) in FORMS.iter().zip(&mut plans) {
            for sales in plan.values_mut() {
                shop.move_by_hand(form, sales);
                shop.edit_by_hand(sales);
            }
        }

        // Some moved sales are over before the sheet catches up.
        if round > 0 {
            shop.today += shop.number(2, 3);
            shop.clock.restart_ahead(&mut shop.node, seconds_until(shop.today));
        }

        for (form, plan) in FORMS.iter().zip(&mut plans) {
            shop.check(form, plan);
        }
    }
}

#[test]
fn a_sheet_catches_up_with_a_pool_that_has_sold_since_it_was_moved() {
    let Some(clock) = FakeClock::ahead(seconds_until(1)) else {
        return;
    };
    let node = clock.apply_to(Node::builder()).start();
    let mut shop = Shop { node, clock, random: Random::from_environment(), today: 1 };
    let form = &FORMS[2];
    let plan = |row_day| {
        let sale = Sale { name: "c0-21010104".into(), row_day, day: 3, quantity: 10, price: 20 };
        Plan::from([("c0".to_owned(), vec![sale])])
    };

    shop.import(form, &plan(4));
    for (suffix, start, end) in form.promotions() {
        let times = json!({"starts_at": time(3, *start), "ends_at": time(3, *end)});
        shop.node.promotion_by_id(&format!("c0-21010104-{suffix}")).patch(&times).expect(200);
    }

    // The first slot is running at 11:00.
    shop.clock.restart_ahead(&mut shop.node, seconds_until(3) - 12 * 3600);
    let item = json!({"promotion_id": "c0-21010104-1000", "quantity": 1});
    let grab = json!({"order_id": "o", "pin": "ann", "ip": "203.0.113.9", "channel": "web", "items": [item]});
    shop.node.post("/v1/grabs", &grab).expect(200);

    shop.import_twice(form, &plan(3), &shop.on_sale());
}

#[test]
fn a_sheet_that_has_caught_up_doubles_no_sale_after_the_first_was_discarded() {
    let Some(clock) = FakeClock::ahead(seconds_until(1)) else {
        return;
    };
    let node = clock.apply_to(Node::builder()).start();
    let shop = Shop { node, clock, random: Random::from_environment(), today: 1 };
    let form = &FORMS[0];
    let name = |day| format!("a0-210101{day:02}");
    let plan = |shift| {
        let sale =
            |day| Sale { name: name(day), row_day: day + shift, day, quantity: 9, price: 20 };
        Plan::from([("a0".to_owned(), (3..=5).map(sale).collect())])
    };

    shop.import(form, &plan(0));
    for day in 3..=5 {
        let times = json!({"starts_at": time(day + 1, 10), "ends_at": time(day + 1, 12)});
        shop.node.promotion_by_id(&format!("{}-1000", name(day))).patch(&times).expect(200);
    }
    shop.node.post(&format!("/v1/promotions/{}-1000/discard", name(3)), &json!({})).expect(200);
    shop.import(form, &plan(1));

    let on_sale = shop.on_sale();
    let starting_on = |day| on_sale.values().filter(|sale| sale[0] == time(day, 10)).count();
    assert_eq!([5, 6].map(starting_on), [1, 1], "{on_sale:?}");
}
