//! A corrected import changes the stock by the difference to the quantity that was imported before.

use qiang_engine::command::{Code, PromotionChange};
use qiang_engine::promotion::Promotion;
use qiang_engine::{Command, UnixMs};

use crate::changes::{Leader, grab_of};
use crate::support::promotion_id;

fn importing(quantity: u64) -> PromotionChange {
    PromotionChange { imported_quantity: Some(quantity), ..PromotionChange::default() }
}

fn command(change: PromotionChange) -> Command {
    Command::ChangePromotion { promotion_id: promotion_id("A"), change: Box::new(change) }
}

fn promotion(leader: &Leader) -> Promotion {
    let mut shards = leader.driver.replica().shards();
    let found = shards.find_map(|shard| shard.promotion(&promotion_id("A")).cloned());
    found.unwrap()
}

#[test]
fn a_correction_keeps_manual_changes_and_sales_and_a_retry_adds_nothing() {
    let mut leader = Leader::with_promotions();
    let by_hand = command(PromotionChange { add_quantity: Some(20), ..PromotionChange::default() });
    let [first, retry] = [150, 150].map(|quantity| command(importing(quantity)));
    leader.decide(&[grab_of("o-1", &[("A", 5)]), first, by_hand, retry]);
    assert_eq!(promotion(&leader).counters.remaining, 165);
    assert_eq!(leader.decide(&[command(importing(150))]), None);
    leader.decide(&[command(importing(100))]);
    let counters = promotion(&leader).counters;
    assert_eq!((counters.original, counters.added), (100, 20));
}

#[test]
fn a_correction_cannot_remove_units_that_are_sold() {
    let mut leader = Leader::with_promotions();
    leader.decide(&[grab_of("o-1", &[("A", 5)])]);
    let predicted = promotion(&leader).predict_change(&importing(4), UnixMs(0));
    assert_eq!(predicted, Err(Code::InsufficientRemaining { remaining: 95 }));
    assert_eq!(leader.decide(&[command(importing(4))]), None);
    leader.decide(&[command(importing(5))]);
    assert_eq!(promotion(&leader).counters.remaining, 0);
}

fn with_current_stock(quantity: u64) -> Command {
    command(PromotionChange {
        imported_quantity: Some(quantity),
        caps_remaining: true,
        ..PromotionChange::default()
    })
}

#[test]
fn a_current_stock_caps_what_remains_and_a_rise_adds_only_what_is_not_on_sale_or_held() {
    let mut leader = Leader::with_promotions();
    leader.decide(&[grab_of("o-1", &[("A", 20)])]);
    for (stock, remaining) in [(90, 80), (80, 80), (30, 30), (45, 30), (60, 40), (0, 0)] {
        leader.decide(&[with_current_stock(stock)]);
        assert_eq!(promotion(&leader).counters.remaining, remaining, "{stock}");
        assert_eq!(leader.decide(&[with_current_stock(stock)]), None);
    }
}

#[test]
fn a_current_stock_adds_no_units_twice_and_does_not_bring_back_removed_ones() {
    for (by_hand, stock, remaining) in
        [(50, 100, 150), (50, 120, 120), (50, 150, 150), (50, 160, 160), (-30, 110, 80)]
    {
        let mut leader = Leader::with_promotions();
        let edit = PromotionChange { add_quantity: Some(by_hand), ..PromotionChange::default() };
        leader.decide(&[command(edit), with_current_stock(stock)]);
        assert_eq!(promotion(&leader).counters.remaining, remaining, "{by_hand}, {stock}");
    }
}
