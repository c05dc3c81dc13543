//! Tests of where the pages of a listing end.

use super::*;

#[test]
fn a_page_that_continues_another_nodes_list_does_not_end_in_the_bucket_where_it_started() {
    let may_end = |after: u64, complete_before: u64| {
        let order_id = Some(OrderId::new("o").unwrap());
        let mut listing = Listing::new(OrderFilter::default());
        listing.advance_to(&ListPosition::Held(UnixMs(after), order_id.clone()));
        listing.complete_before = UnixMs(complete_before);
        listing.may_end_page(Some(&(UnixMs(after), order_id)))
    };
    assert!(!may_end(70, 64));
    assert!(!may_end(64, 64));
    assert!(may_end(70, 128));
}

#[test]
fn the_suffix_of_a_position_never_skips_an_order() {
    let key = |id: &str| (UnixMs(5), Some(OrderId::new(id).unwrap()));
    let mut listing = Listing::with_id(0xab, OrderFilter::default());
    for id in ["a", "b", "b!"] {
        let promotion_id = PromotionId::new("A").unwrap();
        listing.queue.insert(key(id), promotion_id);
    }
    assert_eq!(listing.position_after(&key("a")), key("a!000000ab"));
    assert_eq!(listing.position_after(&key("b")), key("b"));
}
