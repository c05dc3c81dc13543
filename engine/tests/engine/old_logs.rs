//! Log entries and snapshots that leaders of protocols 13 to 15 wrote. The tests of old data read
//! them from `engine/tests/golden/old_logs`.

use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use qiang_engine::codec;
use qiang_engine::executor::SingleThread;
use qiang_testkit::{GoldenFolder, golden};

use crate::changes::{
    BEFORE_DETAILS, Leader, change, commands, confirm, grab_of, mixed_change_set,
};
use crate::fair_sale_records::{BATCH, BATCH_WITH_OPTIONS};
use crate::sale_script::SaleScript;
use crate::script::ScriptLine;

const OLD_LOGS: GoldenFolder = GoldenFolder::Binary("engine/tests/golden/old_logs");

#[track_caller]
pub fn freeze(name: &str, entries: &[impl AsRef<[u8]>]) {
    let entries: Vec<Vec<u8>> = entries.iter().map(|entry| entry.as_ref().to_vec()).collect();
    let bytes = codec::encode(&entries);
    assert!(golden(OLD_LOGS, name, &bytes) == bytes, "{name}");
}

#[test]
fn the_entries_without_details_are_stored() {
    let mut leader = Leader::with_promotions(BEFORE_DETAILS);
    freeze("promotions", &[&leader.creation]);
    freeze("without_details", &[mixed_change_set(BEFORE_DETAILS)]);

    let items = [("A", 5), ("B", 5), ("C", 5), ("D", 5)];
    let grabs = leader.decide(&[grab_of("x", &items), grab_of("y", &items), confirm("x")]);
    let changes = leader.decide(&[
        change("x", &[("A", 1), ("B", 2), ("D", 0)], false, None),
        confirm("y"),
        change("y", &items.map(|(id, _)| (id, 0)), false, None),
    ]);
    freeze("not_restocked", &[grabs.unwrap(), changes.unwrap()]);
}

#[test]
fn random_batches_without_details_are_stored() {
    let mut runner = TestRunner::deterministic();
    let mut cases = Vec::new();
    while cases.len() < 24 {
        let commands = commands().new_tree(&mut runner).unwrap().current();
        let Some(batch) = Leader::with_promotions(BEFORE_DETAILS).decide(&commands) else {
            continue;
        };

        let mut serial = Leader::with_promotions(BEFORE_DETAILS);
        let singles = commands.chunks(1).filter_map(|command| serial.decide(command));
        let entries: Vec<Vec<u8>> = [batch].into_iter().chain(singles).map(Vec::from).collect();
        cases.push(codec::encode(&entries));
    }
    freeze("random_batches", &cases);
}

#[test]
fn a_swap_that_is_booked_as_a_refund_is_stored() {
    let mut sale = SaleScript::new();
    sale.protocol_version = 15;
    let mut decide = |line| sale.batch(vec![ScriptLine::of(line).command()]).1.unwrap();
    decide("create L quantity=1 price=70");
    decide("create M quantity=1 price=30");
    decide("grab o ann 10.0.0.1 M:1");
    decide("confirm o");
    freeze("swap_as_refund", &[decide("patch o keep=M:0 take=L:1 refund keep-price")]);
}

#[test]
fn the_states_after_the_entries_of_fair_sales_are_stored() {
    for (name, batch, protocol_version) in
        [("state_of_a_fair_sale", BATCH, 14), ("state_with_list_options", BATCH_WITH_OPTIONS, 15)]
    {
        let mut sale = SaleScript::new();
        sale.protocol_version = protocol_version;
        sale.batch(batch.split(';').map(|line| ScriptLine::of(line).command()).collect());

        let mut saved = Vec::new();
        sale.driver.replica().clone().save(&mut saved, &SingleThread).unwrap();
        freeze(name, &[saved]);
    }
}
