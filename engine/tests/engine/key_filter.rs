//! The Bloom filters at the size of a large sale. As a unit test, this would run unoptimized.

use qiang_engine::key_filter::KnownKeys;
use qiang_engine::{PromotionId, ShardIndex};

#[test]
fn false_positives_are_rare_with_nine_million_buyers() {
    let known = KnownKeys::new(1, 3);
    let filters = known.filters();
    let buyers = filters.buyers(ShardIndex(0));
    let id = PromotionId::new("A").unwrap();
    let key = |number: u32| buyers.pin(&id, number.to_string().as_bytes());
    // Each buyer adds a pin and an address.
    let keys = 18_000_000;
    (0..keys).for_each(|number| buyers.insert(key(number)));
    assert!(buyers.may_have(key(keys - 1)));
    let false_positives = (keys..keys + 10_000).filter(|number| buyers.may_have(key(*number)));
    let mistaken = false_positives.count();
    assert!(mistaken < 500, "{mistaken} of 10,000");
}
