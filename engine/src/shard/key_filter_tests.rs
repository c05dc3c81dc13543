//! Tests of the Bloom filters: their false positives and their growth.

use super::*;

fn promotion() -> PromotionId {
    PromotionId::new("A").expect("a good id")
}

fn order(number: u64) -> OrderId {
    OrderId::new(&format!("order-{number}")).expect("a good id")
}

#[test]
fn inserted_keys_are_found_and_false_positives_are_rare() {
    let filter = KeyFilter::new(0, 3);
    // Enough keys to fill several levels.
    let keys = 5 * CHUNK_KEYS;
    for number in 0..keys {
        filter.insert(filter.order(&order(number)));
    }
    assert!((0..keys).all(|number| filter.may_have(filter.order(&order(number)))));
    let false_positives =
        (keys..3 * keys).filter(|number| filter.may_have(filter.order(&order(*number))));
    let mistaken = false_positives.count() as u64;
    assert!(mistaken * 100 < 2 * keys, "{mistaken} of {}", 2 * keys);
}

#[test]
fn an_order_id_and_an_equal_pin_have_different_keys() {
    let filter = KeyFilter::new(0, 3);
    filter.insert(filter.order(&order(1)));
    assert!(!filter.may_have(filter.pin(&promotion(), b"order-1")));
}

#[test]
fn no_batch_allocates_more_than_a_few_chunks() {
    let filter = KeyFilter::new(0, 3);
    let allocated = || {
        let levels = filter.levels.iter().filter_map(OnceLock::get);
        let chunks = levels.flat_map(|level| &level.0);
        chunks.filter_map(OnceLock::get).count()
    };
    for batch in 0..300_u32 {
        let before = allocated();
        for number in batch * 1_000..(batch + 1) * 1_000 {
            filter.insert(filter.ip(&promotion(), &number.to_le_bytes()));
        }
        assert!(allocated() <= before + 2, "batch {batch}");
    }
    assert_eq!((filter.newest(), allocated()), (4, 31));
}
