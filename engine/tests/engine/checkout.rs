//! Grabs with `replace` and confirms with items: the rules that depend on time, the protocol gate
//! and the stored forms. `fair_sales` compares all other combinations with the model.

use qiang_engine::change::{ChangeEvent, events_in, request_starts};
use qiang_engine::command::{Code, CommandResult};
use qiang_engine::record::CallOff;
use qiang_engine::{Answer, Command, FlowRecord, codec};
use qiang_testkit::golden;

use crate::fair_sale_records::check_entry;
use crate::limits::sale::code;
use crate::sale_script::SaleScript;
use crate::script::ScriptLine;
use crate::short_encoding::LONG_PROTOCOL;
use crate::support::{RECORDS, promotion_id, shard_index_of};

const DAY_MS: u64 = 24 * 3_600_000;

pub fn commands(lines: &str) -> Vec<Command> {
    lines.split(';').map(|line| ScriptLine::of(line).command()).collect()
}

impl SaleScript {
    pub fn result(&mut self, line: &str) -> CommandResult {
        self.batch(commands(line)).0.remove(0)
    }

    /// Returns the log entry, which is empty if nothing has changed.
    #[track_caller]
    pub fn accepts(&mut self, lines: &str) -> bytes::Bytes {
        let (results, entry) = self.batch(commands(lines));
        assert!(results.iter().all(Result::is_ok), "{lines}: {results:?}");
        entry.unwrap_or_default()
    }

    #[track_caller]
    pub fn refuses(&mut self, line: &str, expected: Code) {
        assert_eq!(code(&self.result(line)), Some(expected), "{line}");
    }

    pub fn pass(&mut self, ms: u64) {
        self.now = self.now.plus_ms(ms);
        self.batch(Vec::new());
    }
}

/// The order `o` has held both units of `A`, and has just expired.
pub fn expired(terms: &str) -> SaleScript {
    let mut sale = SaleScript::new();
    sale.accepts(&format!("create A quantity=2 price=10 pay_ms=100 {terms}"));
    sale.accepts("grab o ann 10.0.0.1 A:2 revision=1 card=c");
    sale.pass(200);
    sale
}

#[test]
fn a_late_payment_has_the_old_price_and_passes_the_end_and_the_limits_on_attempts() {
    let mut sale = expired("ends=+500 unpaid_per_pin=1 rate=1/60000");
    sale.accepts("change A price=99");
    sale.pass(1_000);
    sale.refuses("confirm o", Code::OrderReturned);
    sale.refuses("confirm o paid=A:3", Code::NotHeld);
    sale.refuses("confirm o paid=A:1 totals=99", Code::PriceChanged);
    sale.protocol_version = LONG_PROTOCOL;
    let entry = sale.accepts("confirm o paid=A:1 totals=10");
    let events = events_in(&entry).unwrap();
    let [ChangeEvent::Order(granted), ChangeEvent::Order(paid)] = &events[..] else {
        panic!("{events:?}")
    };
    assert_eq!((granted.amounts.len(), paid.amounts[0].total.paid.0), (0, 10));
    assert_eq!(request_starts(&entry).unwrap(), [0, 0], "a restore keeps both or neither");
    assert_eq!(golden(RECORDS, "change_set_of_a_late_payment", &entry), entry);
    assert!(sale.accepts("confirm o paid=A:1 totals=10").is_empty());
}

#[test]
fn a_replace_and_its_retry_show_the_current_stock() {
    let mut sale = SaleScript::new();
    sale.accepts("create A quantity=100");
    for (revision, units) in [(1, 2), (2, 1), (2, 1), (3, 5)] {
        let result = sale.result(&format!("grab o ann ::1 A:{units} revision={revision}"));
        let Ok(Answer::Granted(granted)) = result else { panic!("{result:?}") };
        assert_eq!(granted.items[0].remaining, 100 - units);
    }
}

#[test]
fn a_payment_is_accepted_for_one_day_after_the_expiry() {
    for (ms, expected) in [(DAY_MS - 1, None), (DAY_MS, Some(Code::OrderReturned))] {
        let mut sale = expired("");
        sale.now = sale.now.plus_ms(ms);
        assert_eq!(code(&sale.result("confirm o paid=A:2")), expected);
    }
}

#[test]
fn a_late_payment_passes_no_stock_limit_or_waiting_order() {
    let sold_out = Code::SoldOut { remaining: 0 };
    for (terms, rival, expected) in [
        ("", "bob 10.0.0.2 A:2", sold_out),
        ("list=9 strict", "cy 10.0.0.3 A:1; grab next bob 10.0.0.2 A:2 wait", sold_out),
        ("per_pin=2", "ann 10.0.0.2 A:2", Code::PinLimit),
        ("per_ip=2", "bob 10.0.0.1 A:2", Code::IpLimit),
        ("per_card=2", "bob 10.0.0.2 A:2 card=c", Code::KeyLimit),
    ] {
        let mut sale = expired(terms);
        sale.accepts(&format!("grab rival {rival}"));
        sale.refuses("confirm o paid=A:1", expected);
    }
}

#[test]
fn a_late_payment_passes_no_decision_of_an_operator_before_or_after_the_end() {
    for (wait_ms, decision, expected) in [
        (0, "stop A", Code::Stopped),
        (0, "call-off A recorded", Code::Ended),
        (1_000, "call-off A recorded", Code::Ended),
        (1_000, "delete A", Code::Deleted),
        (0, "cancel o downstream", Code::OrderReturned),
        (0, "grab o ann 10.0.0.1 revision=2", Code::OrderReturned),
    ] {
        // The decision may come before or after the batch that closes the promotion.
        for is_closed in [false, true] {
            let mut sale = expired("ends=+500");
            sale.now = sale.now.plus_ms(wait_ms);
            if is_closed {
                sale.pass(0);
            }
            sale.accepts(decision);
            assert!(sale.accepts(decision).is_empty(), "a retry of {decision}");
            sale.pass(1_000);
            sale.refuses("confirm o paid=A:2", expected);
        }
    }
}

#[test]
fn a_call_off_after_the_end_is_stored_and_outlasts_a_reopening() {
    let mut sale = expired("ends=+100");
    let entry = sale.accepts("call-off A recorded");
    assert_eq!(golden(RECORDS, "change_set_of_a_call_off_after_the_end", &entry), entry);
    let promotion = codec::encode(&sale.result("promotion A"));
    assert_eq!(golden(RECORDS, "promotion_called_off_after_the_end", &promotion), promotion);
    sale.accepts("change A ends=+500");
    sale.pass(1_000);
    sale.refuses("confirm o paid=A:2", Code::Ended);
}

#[test]
fn an_order_from_before_a_call_off_gets_a_reopened_sale_only_at_its_new_price() {
    let mut sale = expired("");
    sale.accepts("call-off A recorded; change A ends=+9000 price=999");
    sale.refuses("confirm o paid=A:2 totals=20", Code::Ended);

    sale.pass(1);
    sale.refuses("grab o ann 10.0.0.1 A:2 revision=2 totals=20", Code::PriceChanged);
    sale.accepts("grab o ann 10.0.0.1 A:2 revision=2 totals=1998");

    // The new grant can be paid late, also after the sale has run out.
    sale.pass(10_000);
    sale.accepts("confirm o paid=A:2 totals=1998");
}

#[test]
fn a_call_off_refuses_a_grant_of_its_own_millisecond_and_one_from_its_pool() {
    for id in ["A", "P"] {
        let mut sale = SaleScript::new();
        sale.accepts("create P quantity=2; create A quantity=2 pay_ms=100 pools=P");
        sale.accepts(&format!("grab o ann ::1 A:1 revision=1; call-off {id} recorded"));
        sale.accepts(&format!("change {id} ends=+9000"));
        sale.pass(200);
        sale.refuses("confirm o paid=A:1", Code::Ended);
    }
}

#[test]
fn a_call_off_refuses_only_the_line_of_its_sale() {
    let mut sale = SaleScript::new();
    sale.accepts("create A quantity=1 pay_ms=100; create B quantity=1");
    sale.accepts("grab o ann ::1 A:1 B:1 revision=1");
    sale.pass(200);
    sale.accepts("call-off A recorded; change A ends=+9000");

    sale.refuses("confirm o paid=A:1,B:1", Code::Ended);
    sale.accepts("confirm o paid=B:1");
}

#[test]
fn a_recovery_books_an_order_from_before_a_call_off() {
    let mut sale = expired("");
    sale.accepts("call-off A recorded; change A ends=+9000 price=999");
    for _step in 0..2 {
        sale.accepts("book o ann paid=A:2 totals=20");
    }

    let Ok(Answer::Order(order)) = sale.result("order o") else { panic!("o is missing") };
    assert!(order.confirmed_at().is_some(), "{order:?}");
}

/// Replicas of 0.10.0 apply such a record without storing its time, so every replica must.
#[test]
fn a_call_off_record_without_a_cutoff_stores_no_time() {
    let sale = expired("");
    let id = promotion_id("A");
    let mut shard = sale.driver.replica().shard(shard_index_of(&id)).clone();
    let call_off =
        CallOff { promotion_id: id.clone(), refund: false, ends: true, cutoff: None, at: sale.now };

    shard.apply(&FlowRecord::PromotionCalledOff(call_off)).unwrap();
    assert_eq!(shard.promotion(&id).unwrap().called_off_at, None);
}

#[test]
fn a_repeated_call_off_stores_the_time_that_the_first_record_lacks() {
    for (is_repeated, expected) in [(false, None), (true, Some(Code::Ended))] {
        let mut sale = expired("");
        sale.accepts("call-off A");
        if is_repeated {
            sale.accepts("call-off A recorded");
        }
        sale.accepts("change A ends=+9000");
        assert_eq!(code(&sale.result("confirm o paid=A:2")), expected);
    }
}

#[test]
fn every_expiry_and_emptying_counts_as_unpaid_until_the_order_is_paid() {
    let mut sale = expired("unpaid_per_pin=3 counts_cancels=true");
    sale.accepts("grab o ann 10.0.0.1 A:1 revision=2; grab o ann 10.0.0.1 revision=3");
    sale.accepts("grab o ann 10.0.0.1 A:1 revision=4");
    sale.pass(200);
    sale.refuses("grab o ann 10.0.0.1 A:1 revision=5", Code::UnpaidLimit);
    sale.accepts("create B quantity=1; grab o ann 10.0.0.1 B:1 revision=6");
    sale.refuses("grab other ann 10.0.0.1 A:1", Code::UnpaidLimit);
    sale.accepts("confirm o; cancel o stock refund; grab other ann 10.0.0.1 A:1");
}

#[test]
fn a_full_cart_can_be_swapped_for_another_and_a_small_one_can_change_for_ever() {
    let mut sale = SaleScript::new();
    let creates: Vec<_> = (0..64).map(|id| format!("create P{id} quantity=9 price=1")).collect();
    sale.accepts(&creates.join(";"));
    let cart = |revision: u32, ids: std::ops::Range<u32>| {
        let items: Vec<_> = ids.map(|id| format!("P{id}:1")).collect();
        format!("grab o ann 10.0.0.1 {} revision={revision}", items.join(" "))
    };
    sale.accepts(&[cart(1, 0..32), cart(2, 32..64), cart(3, 0..0), cart(4, 0..32)].join(";"));
    let edits: Vec<_> = (5..60).map(|revision| cart(revision, 0..revision % 3)).collect();
    sale.accepts(&edits.join(";"));
}

#[test]
fn records_and_messages_are_encoded_as_they_were_written() {
    let batch = "create A quantity=9 price=10 unpaid_per_pin=9 counts_cancels=true; \
        create B quantity=9 pools=A; create C quantity=9 price=20; \
        grab o1 ann ::1 A:1 revision=1 totals=10; grab o2 ann ::1 B:1 revision=1; \
        grab o3 ann ::1 A:1 C:1 revision=1; grab o3 ann ::1 revision=2; cancel o3 user; \
        grab o1 ann ::1 revision=2; grab o1 ann ::1 C:2 revision=3; confirm o1 paid=C:1";
    check_entry("change_set_of_checkouts", batch);
    let sent = commands(
        "grab o ann ::1 A:1 revision=2 totals=10; grab o ann ::1 A:2 revision=2; \
        confirm o paid=A:2; confirm o paid=A:1 totals=11",
    );
    let messages = (sent.clone(), expired("").batch(sent).0);
    let stored = golden(RECORDS, "checkout_messages", &codec::encode(&messages));
    assert_eq!(codec::encode(&messages), stored);
    assert_eq!(codec::decode(&stored).ok(), Some(messages));
}

#[test]
fn a_grab_with_skus_is_encoded_as_it_was_written() {
    let sent =
        commands("grab o ann ::1 A:1 skus=A:watch; grab o ann ::1 A:1 revision=1 skus=A:watch");

    let mut sale = SaleScript::new();
    sale.accepts("create A quantity=2 skus=cable");
    let messages = (sent.clone(), sale.batch(sent).0);
    assert!(messages.1.iter().all(|result| code(result) == Some(Code::SkuMismatch)));

    let stored = golden(RECORDS, "sku_messages", &codec::encode(&messages));
    assert_eq!(codec::encode(&messages), stored);
    assert_eq!(codec::decode(&stored).ok(), Some(messages));
}

#[test]
fn the_skus_of_a_grab_are_not_stored() {
    let entry_of = |skus: &str| {
        let mut sale = SaleScript::new();
        sale.accepts("create A quantity=9 skus=cable");
        sale.accepts(&format!(
            "grab p bob ::2 A:1 {skus}; grab o ann ::1 A:1 revision=1 {skus}; \
            grab o ann ::1 A:2 revision=2 {skus}"
        ))
    };

    assert_eq!(entry_of("skus=A:cable"), entry_of(""));
}
