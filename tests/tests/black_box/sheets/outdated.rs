//! An import sends nothing if its preview is outdated, on the command line and in the console.

use qiang_tests::{Browser, Node, Random};
use serde_json::{Value, json};

use super::command::shows;
use super::saved;
use super::weekly::import;

const OUTDATED: &str = "has changed since the preview";

/// What happens between a preview and its confirmation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Order,
    EditOfOtherTerm,
    UnitsOfChangedRow,
    UnitsOfUnchangedRow,
    PriceOfChangedRow,
    DeleteOfUnchangedRow,
    SaleOfNewSku,
    SaleWithNewId,
}

const EVENTS: [Event; 8] = [
    Event::Order,
    Event::EditOfOtherTerm,
    Event::UnitsOfChangedRow,
    Event::UnitsOfUnchangedRow,
    Event::PriceOfChangedRow,
    Event::DeleteOfUnchangedRow,
    Event::SaleOfNewSku,
    Event::SaleWithNewId,
];

impl Event {
    /// A current stock has no units added by hand. Its own rule keeps them from being added twice.
    fn outdates(self, is_current_stock: bool) -> bool {
        match self {
            Event::Order | Event::EditOfOtherTerm => false,
            Event::UnitsOfChangedRow | Event::UnitsOfUnchangedRow => !is_current_stock,
            _ => true,
        }
    }
}

/// A sheet whose correction changes one row, leaves one as it is, and adds one.
struct Round<'a> {
    node: &'a Node,
    name: String,
    random: Random,
}

impl<'a> Round<'a> {
    /// Imports the first sheet. Staff then edit its sales, which the preview of the next one shows.
    fn start(node: &'a Node, random: &mut Random, flags: impl Fn(&str) -> String) -> Self {
        let name = format!("r{}", random.bits());
        let sheet = format!("SKU,qty,price\n{name}-changed,30,9\n{name}-same,30,9\n");
        import(node, &sheet, &flags(&name)).ok();

        let mut round = Round { node, name, random: random.fork(0) };
        for event in [Event::Order, Event::UnitsOfChangedRow, Event::PriceOfChangedRow] {
            if random.below(3) == 0 {
                round.cause(event);
            }
        }
        round
    }

    fn corrected_sheet(&self) -> String {
        let name = &self.name;
        format!("SKU,qty,price\n{name}-changed,50,8\n{name}-same,30,9\n{name}-new,10,9\n")
    }

    fn cause(&mut self, event: Event) {
        let node = self.node;
        let [changed, same, new] =
            ["changed", "same", "new"].map(|row| format!("{}-{row}", self.name));
        let amount = 1 + self.random.below(5);
        let edit = |id: &str, mut change: Value| {
            let promotion = node.promotion_by_id(id);
            change["expected_version"] = promotion.number("version").into();
            promotion.patch(&change).expect(200);
        };

        match event {
            Event::Order => {
                let order = format!("o-{}", self.random.bits());
                node.grab(&order, &order).of(&changed, amount).of(&same, 1).granted();
            }
            Event::EditOfOtherTerm => edit(&changed, json!({"title": format!("Lot {amount}")})),
            Event::UnitsOfChangedRow => edit(&changed, json!({"add_quantity": amount})),
            Event::UnitsOfUnchangedRow => edit(&same, json!({"add_quantity": amount})),
            Event::PriceOfChangedRow => {
                let cents = self.cents("changed").as_u64().expect("a price") + amount;
                edit(&changed, json!({"price": {"promotion_cents": cents, "currency": "CNY"}}));
            }
            Event::DeleteOfUnchangedRow => {
                node.promotion_by_id(&same).delete().expect(200);
            }
            Event::SaleOfNewSku => {
                node.promotion(&format!("{new}-too")).with("sku_ids", json!([new])).create();
            }
            Event::SaleWithNewId => {
                node.promotion(&new).create();
            }
        }
    }

    /// Causes the event after some that outdate nothing. Returns the cluster's state after them.
    fn cause_among_others(&mut self, event: Event) -> Value {
        for _ in 0..self.random.below(3) {
            let harmless = *self.random.pick(&EVENTS[..2]);
            self.cause(harmless);
        }
        self.cause(event);
        self.state()
    }

    fn state(&self) -> Value {
        let read = |path: String| self.node.get(&path).expect(200)["promotions"].take();
        let name = &self.name;
        json!([read(format!("/v1/promotions?search={name}")), read(format!("/v1/plans/{name}"))])
    }

    fn cents(&self, row: &str) -> Value {
        let mut view = self.node.promotion_by_id(&format!("{}-{row}", self.name)).view();
        view["price"]["promotion_cents"].take()
    }

    fn assert_imported(&self) {
        assert_eq!([self.cents("changed"), self.cents("new")], [800, 900]);
    }
}

#[test]
fn the_command_sends_nothing_if_its_preview_is_outdated_after_the_prompt() {
    let node = Node::start();
    let mut random = Random::from_environment();

    for mode in ["--plan NAME", "--update", "--plan NAME --current-stock"] {
        for event in EVENTS {
            let flags = |name: &str| mode.replace("NAME", name);
            let mut round = Round::start(&node, &mut random, flags);
            let file = saved(&node, round.corrected_sheet());
            let flags = flags(&round.name);
            let arguments = ["promo", "import", &file, "--currency=CNY"].into_iter();
            let arguments: Vec<&str> = arguments.chain(flags.split(' ')).collect();

            let mut state = Value::Null;
            let run =
                node.cli_with_yes_after(&arguments, || state = round.cause_among_others(event));

            if event.outdates(mode.contains("--current-stock")) {
                assert_eq!(round.state(), state, "{mode}, {event:?}");
                shows(run.exits(1), &[OUTDATED]);
            } else {
                run.ok();
                round.assert_imported();
            }
        }
    }
}

#[test]
fn the_console_sends_nothing_if_its_preview_is_outdated() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let mut random = Random::from_environment();
    page.open(&node, "sheet");

    for event in EVENTS {
        let mut round = Round::start(&node, &mut random, |name| format!("--plan {name}"));
        page.upload(&format!("{}.csv", round.name), round.corrected_sheet().as_bytes());
        page.fill("Currency", "CNY").press("Update 1 and create 1").sees("as shown in the preview");
        page.until("front.querySelector('[name=confirmed]')?.click(); return true");

        let state = round.cause_among_others(event);
        page.press("Import");

        if event.outdates(false) {
            page.sees(OUTDATED).press("Close");
            assert_eq!(round.state(), state, "{event:?}");
        } else {
            page.sees("1 updated");
            round.assert_imported();
        }
    }
}

#[test]
fn a_leftover_is_not_discarded_once_staff_have_moved_it_to_its_new_row() {
    let node = Node::start();
    let sheet = |day: u8| format!("SKU,qty,start\nM,5,2127/11/{day} 10:00\n");
    import(&node, &sheet(11), "--plan week --id-from sku,start").ok();
    let sale = node.promotion_by_id("M-21271111-1000");
    let move_to = |day: u8| {
        sale.patch(&json!({"starts_at": format!("2127-11-{day}T02:00:00Z")})).expect(200);
    };

    let file = saved(&node, sheet(12));
    let flags = ["--plan=week", "--id-from=sku,start", "--time-zone=+08:00", "--prune"];
    let arguments = [&["promo", "import", &file], &flags[..]].concat();
    shows(node.cli_with_yes_after(&arguments, || move_to(12)).exits(1), &[OUTDATED]);
    assert_eq!(sale.state(), "scheduled");

    let Some(page) = Browser::with_language("en") else {
        return;
    };
    page.open(&node, "sheet").fill("Time zone of the file", "Asia/Shanghai");
    page.upload("week.csv", sheet(13).as_bytes()).press("Its next version").press("Discard 1 sale");
    move_to(13);
    page.press("Discard").sees(OUTDATED).press("Close").sees("1 unchanged");
    assert_eq!(sale.state(), "scheduled");
}

#[test]
fn json_lines_are_not_sent_if_their_questions_are_outdated() {
    let node = Node::start();
    node.promotion("M").quantity(30).create();
    let sale = node.promotion_by_id("M");
    let add = || {
        let change = json!({"add_quantity": 20, "expected_version": sale.number("version")});
        sale.patch(&change).expect(200);
    };
    add();

    let file = saved(&node, r#"{"promotion_id":"M","quantity":50}"#);
    let arguments = ["promo", "import", &file, "--update"];
    shows(node.cli_with_yes_after(&arguments, add).exits(1), &["will be 70", OUTDATED]);
    assert_eq!(sale.remaining(), 70);

    node.cli_with_slow_yes(&arguments).ok();
    assert_eq!(sale.remaining(), 90);
}
