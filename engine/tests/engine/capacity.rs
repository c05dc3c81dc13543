//! Measures paid orders of each kind, and holds two things against the result: the rules in
//! `docs/operations/capacity.md`, and the shards' own estimate, which the memory budget uses.
//!
//! Each test runs again in a process of its own, because it reads the resident memory.

#![cfg(target_os = "linux")]

use std::fs;
use std::net::Ipv4Addr;
use std::ops::Range;

use qiang_engine::executor::SingleThread;
use qiang_engine::routing::shard_of;
use qiang_engine::{ChangeSet, Shard};
use qiang_testkit::has_run_in_own_process;

use crate::sale_script::SaleScript;
use crate::script::BEGINNING;
use crate::support::promotion_id;

/// The node's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// With these settings, the resident memory follows the allocations closely.
const ALLOCATOR_SETTINGS: &[(&str, &str)] =
    &[("MIMALLOC_ALLOW_THP", "0"), ("MIMALLOC_PURGE_DELAY", "0")];

/// The earlier orders allocate each table's first chunks.
const MEASURED: Range<u32> = 2_000..10_000;
const BATCH_ORDERS: u32 = 20;

/// What a node adds to a request that is alone in its log entry.
const ENTRY_BYTES: usize = 70;

const ORDER: &str = "An order of one line";
const LINE: &str = "Each further line";
const POOL: &str = "Each pool";
const KEY: &str = "Each limited key";
const REPEAT: &str = "Each repeated checkout";

/// Ends a cart that is reserved with another card than the one that pays.
const OTHER_CARD: &str = " card=other";

#[test]
fn an_order_of_one_line_fits_the_rules() {
    check("", &["summer-phone:1"], &[ORDER]);
}

#[test]
fn an_order_with_a_key_fits_the_rules() {
    check("per_card=2", &["summer-phone:1"], &[ORDER, KEY]);
}

#[test]
fn an_order_with_a_pool_fits_the_rules() {
    check("pools=summer-stock", &["summer-phone:1"], &[ORDER, POOL]);
}

#[test]
fn an_order_with_a_period_fits_the_rules() {
    let rows = [ORDER, "A limit per period"];
    check("period_ms=86400000", &["summer-phone:1"], &rows);
}

#[test]
fn an_order_of_two_lines_fits_the_rules() {
    check("", &["summer-phone:1 summer-case:1"], &[ORDER, LINE]);
}

#[test]
fn an_order_of_two_lines_with_a_key_fits_the_rules() {
    let rows = [ORDER, LINE, KEY, KEY];
    check("per_card=2", &["summer-phone:1 summer-case:1"], &rows);
}

#[test]
fn a_repeated_checkout_fits_the_rules() {
    check("", &["summer-phone:1"; 2], &[ORDER, REPEAT]);
}

#[test]
fn a_key_that_changes_with_the_payment_fits_the_rules() {
    let cart = format!("summer-phone:1{OTHER_CARD}");
    check("per_card=2", &[&cart], &[ORDER, KEY, REPEAT]);
}

#[test]
fn a_changed_cart_fits_the_rules() {
    let rows = [ORDER, REPEAT, "A changed cart"];
    check("", &["summer-phone:1", "summer-phone:2"], &rows);
}

/// Each buyer reserves the `carts` in turn, and pays for the last. `rows` are the rules that apply.
fn check(terms: &str, carts: &[&str], rows: &[&str]) {
    if has_run_in_own_process(ALLOCATOR_SETTINGS) {
        return;
    }
    let [resident, estimate, snapshot, flows] = measure(terms, carts);
    println!("resident {resident}, estimate {estimate}, snapshot {snapshot}, flows {flows}");
    // The estimate is that of a copy, which has neither Bloom filters nor free slots.
    assert!((resident * 3 / 4..=resident * 5 / 4).contains(&estimate));
    let needs = [
        // A quarter of the shards is copied, and the alert fires at three quarters of the budget.
        (resident + estimate / 4) * 4 / 3,
        // Two snapshots, and a reserve of up to four.
        6 * snapshot,
        flows + ENTRY_BYTES * (carts.len() + 1),
    ];
    for (column, need) in needs.into_iter().enumerate() {
        let planned: usize = rows.iter().map(|row| rule(row)[column]).sum();
        let fits = (need..=need * 3 / 2).contains(&planned);
        assert!(fits, "column {column} plans {planned} bytes for {need}");
    }
}

/// The numbers in the manual's row that starts with `name`.
fn rule(name: &str) -> Vec<usize> {
    let page = fs::read_to_string("../docs/operations/capacity.md").unwrap();
    let row = page.lines().find(|row| row.starts_with(&format!("| {name}")));
    let cells = row.expect(name).split_terminator('|').skip(2);
    let number = |cell: &str| cell.trim().replace(',', "").parse().unwrap();
    cells.map(number).collect()
}

/// The bytes of one order: resident, as estimated, in a snapshot, and in the log with its purge.
fn measure(terms: &str, carts: &[&str]) -> [usize; 4] {
    let ids = ["summer-stock", "summer-phone", "summer-case"];
    let [pool, first, second] = ids.map(|id| shard_of(&promotion_id(id)));
    assert!(first != pool && first != second, "one shard needs less");
    let mut sale = SaleScript::new();
    for (id, terms) in ids.into_iter().zip(["", terms, terms]) {
        let common = "quantity=1000000 price=449900 per_pin=2 ends=+86400000";
        sale.accepts(&format!("create {id} {common} {terms}"));
    }
    let mut flows = buy(&mut sale, carts, 0..MEASURED.start);
    let before = memory(&sale);
    flows += buy(&mut sale, carts, MEASURED);
    let after = memory(&sale);
    let [resident, estimate] = [0, 1].map(|at| (after[at] - before[at]) / MEASURED.len());

    let (mut copy, mut snapshot) = (sale.driver.replica().clone(), Vec::new());
    copy.save(&mut snapshot, &SingleThread).unwrap();
    sale.pass(1 << 30);
    sale.now = sale.now.plus_ms(1 << 41);
    for _ in 0..1_000 {
        sale.now = sale.now.plus_ms(1_000);
        flows += sale.batch(Vec::new()).1.map_or(0, |entry| entry.len());
    }
    assert_eq!(sale.driver.replica().order_count(), 0);
    let orders = MEASURED.end as usize;
    [resident, estimate, snapshot.len() / orders, flows / orders]
}

/// Returns the long bytes of the log entries, because a request that is alone in its entry repeats
/// no field. Order ids and pins are as long as UUIDs.
fn buy(sale: &mut SaleScript, carts: &[&str], buyers: Range<u32>) -> usize {
    let paid = carts.last().unwrap().trim_end_matches(OTHER_CARD);
    let paid = paid.replace(' ', ",");
    let mut bytes = 0;
    for first in buyers.step_by(BATCH_ORDERS as usize) {
        let mut send = |line: &dyn Fn(u32) -> String| {
            let lines: Vec<_> = (first..first + BATCH_ORDERS).map(line).collect();
            sale.now = sale.now.plus_ms(1);
            bytes += ChangeSet::long_bytes(&sale.accepts(&lines.join(";"))) as usize;
            sale.driver.sequencer.rebuild_filters();
            drop(sale.driver.sequencer.take_discarded());
        };
        // The libraries use the time in microseconds as the revision.
        for (revision, cart) in (BEGINNING.0 * 1_000..).zip(carts) {
            let card = if cart.ends_with(OTHER_CARD) { "" } else { " card=" };
            send(&|id| {
                let ip = Ipv4Addr::from(id);
                format!("grab {id:036} {id:036} {ip} {cart}{card}{id} revision={revision}")
            });
        }
        send(&|id| format!("settle {id:036} paid={paid} card={id}"));
    }
    bytes
}

/// The resident memory of this process, and the shards' estimate.
fn memory(sale: &SaleScript) -> [usize; 2] {
    // Unlike `status`, this file has exact counts.
    let counts = fs::read_to_string("/proc/self/smaps_rollup").unwrap();
    let (_, rest) = counts.split_once("Anonymous:").unwrap();
    let kilobytes: usize = rest.split_whitespace().next().unwrap().parse().unwrap();
    let shards = sale.driver.replica().shards();
    [kilobytes * 1024, shards.map(Shard::heap_bytes).sum()]
}
