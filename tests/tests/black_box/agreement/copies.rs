//! A restored backup and a rebuild from SQL. From the moment that they are ready, both must have
//! the node's state and decide as it does.
//!
//! Limits and waiting lists show only in decisions, so all three nodes get the same *probes*: grabs
//! that are paid and refunded at once, and so change no other order.

use std::process::Command;

use qiang_tests::{Client, DATABASE_PASSWORD, binary, cursor_in, run};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::readers::{availability, lists, snapshot};
use super::report::Report;
use super::sale::{Ids, Sale};
use super::state::{ById, State, merge, remove, select, text};
use super::writes::{PINS, grab_body};

/// The data directories of the copies.
pub struct Copies(TempDir);

const RESTORED: &str = "restored backup";
const REBUILT: &str = "rebuild from SQL";

impl Copies {
    /// The tables must have caught up with the node.
    pub fn take(sale: &Sale) -> Self {
        let home = tempfile::tempdir().expect("a temporary directory");
        let backup = home.path().join("backup").display().to_string();
        sale.node.cli(&["backup", &backup]).ok();
        let database = sale.database.url();
        for (name, arguments) in
            [(RESTORED, ["restore", &backup]), (REBUILT, ["restore", &database])]
        {
            let mut command = Command::new(binary());
            command.args(arguments).args(["--copy", "--data-dir"]).arg(home.path().join(name));
            command.env("QIANG_DATABASE_PASSWORD", DATABASE_PASSWORD);
            run(command.envs(sale.clock.environment())).ok();
        }
        Copies(home)
    }

    pub fn check(&self, sale: &mut Sale, state: &State, report: &mut Report) {
        let (original, config) = (snapshot::read(&sale.node), sale.node.get("/v1/config").json());
        let probes = probes(state, sale.ids.orders.len());
        let expected = send_probes("availability", &sale.node, &probes, report);
        let probed = Ids {
            promotions: sale.ids.promotions.clone(),
            orders: expected.keys().cloned().collect(),
        };
        for name in [RESTORED, REBUILT] {
            let copy = sale.start_copy(&self.0.path().join(name));
            let mut found = snapshot::read(&copy);
            report.compare(name, "config", &config, &copy.get("/v1/config").json());
            keep_pending_commitments(&original.promotions, &mut found.promotions);
            report.compare_all(name, "promotions", &original.promotions, &found.promotions);
            report.compare_all(name, "orders", &original.orders, &found.orders);
            // The probes come early, because a copy must be complete from its first decision.
            let decided = send_probes(name, &copy, &probes, report);
            report.compare_all(name, "probes", &expected, &decided);
            let mut state_after = State::read(&copy, &probed);
            state_after.orders.extend(state.orders.clone());
            lists::check_orders(name, &copy, &state_after, report);
            lists::check_promotions(name, &copy, &state_after, report);
        }
        let placed = expected.into_iter().filter(|(_, probe)| probe["code"].is_null());
        sale.ids.orders.extend(placed.map(|(id, _)| id));
    }
}

/// A copy commits to a new seed for each pending draw.
fn keep_pending_commitments(original: &ById, rebuilt: &mut ById) {
    for (id, promotion) in rebuilt {
        for path in ["/draw", "/created_terms/draw"] {
            let original = original.get(id).and_then(|promotion| promotion.pointer(path));
            if let (Some(draw), Some(original)) = (promotion.pointer_mut(path), original)
                && draw["seed"].is_null()
            {
                draw["commitment"] = original["commitment"].clone();
            }
        }
    }
}

/// For each promotion, a grab by a new buyer, and one with `wait` if it has a list. For each open
/// one, also a grab by a buyer who may have reached a limit.
fn probes(state: &State, first_number: usize) -> Vec<Value> {
    let mut probes = Vec::new();
    for (at, (id, promotion)) in state.promotions.iter().enumerate() {
        let mut add = |units: u64, fields: Value| {
            let order_id = format!("probe-{first_number}-{}", probes.len());
            let items = [json!({"promotion_id": id, "quantity": units})];
            let mut probe = grab_body(&order_id, (first_number + at) % PINS.len(), &items);
            merge(&mut probe, fields);
            probes.push(probe);
        };
        // Only a probe that names `wait` is compared with the availability.
        for wait in [false].into_iter().chain(promotion.get("waiting_list").map(|_| true)) {
            let fields =
                json!({"pin": "new", "ip": "192.0.2.1", "keys": {"card": "new"}, "wait": wait});
            add(1, fields);
        }
        if matches!(text(&promotion["state"]), "active" | "sold_out") {
            add(3, json!({}));
        }
    }
    probes
}

/// Returns the outcome and the changes of each probe, without their times. Reports where the node's
/// availability has not predicted the outcome.
fn send_probes(reader: &str, node: &Client, probes: &[Value], report: &mut Report) -> ById {
    let start = cursor_in(&node.get("/v1/changes?after=now").expect(200), "end");
    let mut outcomes = ById::new();
    for probe in probes {
        let promotion_id = text(&probe["items"][0]["promotion_id"]);
        let shown = availability::read(node, promotion_id);
        let response = node.post("/v1/grabs", probe).json();
        let (code, outcome) = (&response["code"], &response["outcome"]);
        if probe["wait"] == false {
            let expected = json!({"buyable": outcome == "granted", "reason": code});
            report.compare(
                reader,
                promotion_id,
                &expected,
                &select(&shown, &["buyable", "reason"]),
            );
        } else if probe["wait"] == true && outcome != "granted" {
            let expected = json!({"waiting_list_open": outcome == "waiting"});
            report.compare(
                reader,
                promotion_id,
                &expected,
                &select(&shown, &["waiting_list_open"]),
            );
        }
        let id = text(&probe["order_id"]);
        if outcome == "granted" {
            node.order(id).confirm().expect(200);
        }
        if code.is_null() {
            let refund = json!({"reason": "downstream", "refund": true});
            node.order(id).cancel_with(&refund).expect(200);
        }
        let fields = ["outcome", "code", "promotion_id", "remaining", "position", "items"];
        outcomes.insert(id.to_owned(), select(&response, &fields));
    }
    let mut changes = node.changes("");
    changes.retain(|change| cursor_in(change, "cursor") > start);
    for mut change in changes {
        remove(&mut change, &["cursor", "at", "pay_by", "ticket"]);
        let outcome = outcomes.entry(change["order_id"].as_str().unwrap_or("other").to_owned());
        outcome.or_default()[text(&change["type"])] = change.clone();
    }
    outcomes
}
