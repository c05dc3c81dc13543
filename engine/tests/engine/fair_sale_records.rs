//! Golden files for the records and details of waiting lists, draws, pools, keys and exchanges.

use qiang_engine::change::events_in;
use qiang_engine::executor::SingleThread;
use qiang_engine::promotion::Terms;
use qiang_engine::routing::SHARDS;
use qiang_engine::{ChangeSet, Command, Replica, codec};
use qiang_testkit::golden;

use crate::old_logs::{replayed, stored, stored_entry};
use crate::sale_script::SaleScript;
use crate::script::ScriptLine;
use crate::short_encoding::LONG_PROTOCOL;
use crate::support::RECORDS;

/// One batch with every term, record and order field that these features add.
const BATCH: &str = "\
    create hall quantity=3 per_card=2 period_ms=500 unpaid_per_pin=2 counts_cancels=true; \
    create A quantity=2 pools=hall list=9 price=10 rate_per_pin=7; \
    create B quantity=5 pools=hall price=20; \
    create D quantity=1 list=9 draw=+0; \
    grab o1 ann 10.0.0.1 A:2 card=c1; \
    grab w1 bob 10.0.0.2 A:1 wait card=c2; \
    grab w2 cat 10.0.0.3 A:2 wait card=c3; \
    grab d1 dan 10.0.0.4 D:1 wait; \
    cancel w2 user; \
    patch o1 keep=A:1 take=B:1; \
    patch o1 keep=A:0 take=B:2; \
    patch o1 keep=B:0 no-restock";

/// One batch with every option of protocol 15.
const BATCH_WITH_OPTIONS: &str = "\
    create hall quantity=3 per_pin=2 count_waiting=false; \
    create A quantity=1 pools=hall list=9 strict offer_ms=500 price=10; \
    create B quantity=5 price=20; \
    grab o1 ann 10.0.0.1 A:1; confirm o1; \
    grab w1 bob 10.0.0.2 A:1 wait; \
    grab w2 cat 10.0.0.3 A:2 wait; \
    patch w2 keep=A:1 front; \
    patch o1 keep=A:0 take=B:1 refund keep-price";

#[test]
fn a_log_entry_of_a_fair_sale_is_encoded_and_replayed_as_it_was_written() {
    check_entry("change_set_of_a_booked_fair_sale", BATCH);
}

#[test]
fn a_log_entry_with_list_options_is_encoded_and_replayed_as_it_was_written() {
    check_entry("change_set_with_list_options_and_counts", BATCH_WITH_OPTIONS);
}

#[test]
fn the_entries_of_earlier_protocols_replay_to_the_states_of_their_leaders() {
    for (entry, state) in [
        ("change_set_of_a_fair_sale", "state_of_a_fair_sale"),
        ("change_set_with_list_options", "state_with_list_options"),
    ] {
        let entry = stored_entry(entry);
        assert!(!events_in(&entry).unwrap().is_empty());

        let snapshot = stored(state).remove(0);
        let loaded = Replica::load(&mut &snapshot[..], 2, &SingleThread).unwrap();
        assert!(replayed([entry]).shards().eq(loaded.shards()), "{state}");
    }
}

#[test]
fn every_tag_is_encoded_as_it_was_written() {
    let line = "create A quantity=1 per_order=1 per_pin=2 per_ip=3 unpaid_per_pin=4 ipv6_prefix=64 \
        per_card=5 period_ms=6 counts_cancels=true count_waiting=false price=7 list=8 strict \
        offer_ms=9 draw=+10 pools=hall rate_per_pin=11";
    let Command::CreatePromotion { mut terms, .. } = ScriptLine::of(line).command() else {
        unreachable!("a create")
    };
    terms.imported_quantity = Some(150);
    let stored = golden(RECORDS, "terms_with_tags", &codec::encode(&terms));
    assert_eq!(codec::decode::<Terms>(&stored).unwrap(), *terms);
    assert_eq!(codec::encode(&terms), stored);
}

/// Checks a batch against its golden files: `name` in the long encoding, and one in the short.
pub fn check_entry(name: &str, batch: &str) {
    check_entry_of(SaleScript::with_protocol(LONG_PROTOCOL), name, batch);
    check_entry_of(SaleScript::new(), &format!("{name}_short"), batch);
}

fn check_entry_of(mut sale: SaleScript, name: &str, batch: &str) {
    let commands = batch.split(';').map(|line| ScriptLine::of(line).command());
    let (results, entry) = sale.batch(commands.collect());
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    let entry = entry.unwrap();
    let stored = golden(RECORDS, name, &entry);
    assert_eq!(ChangeSet::decode(&stored).unwrap(), ChangeSet::decode(&entry).unwrap());
    assert_eq!(events_in(&stored).unwrap(), events_in(&entry).unwrap());
    assert!(stored == entry, "the encoding has changed");
    let mut replayed = Replica::new(SHARDS.into(), 9);
    replayed.apply_entries(&[(2, stored.into())], &SingleThread).unwrap();
    assert!(replayed.shards().eq(sale.driver.replica().shards()));
}
