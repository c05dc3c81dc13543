//! Refusal codes travel between nodes as their positions, so a released position never changes.

use qiang_engine::codec;
use qiang_engine::command::Code;

/// Append a new code here, and never insert or remove one.
const CODES: &str = "PromotionNotFound NotStarted Ended Stopped Deleted ChannelClosed RateLimited \
    OrderMismatch OrderReturned OrderLimit PinLimit IpLimit SoldOut \
    OrderNotFound OrderConfirmed PromotionExists InsufficientRemaining \
    QuantityTooLarge EndBeforeStart AlreadyStarted VersionConflict ShardFull \
    AmbiguousOrder MoreThanOrdered PayByOutOfBounds UnpaidLimit WaitingListFull \
    DrawPending OrderWaiting KeyLimit MissingKey PoolsFixed NestedPool \
    InvalidDraw TooManyItems OpenOrders MemoryFull UnevenSwap PromotionInUse \
    DiskFull PriceChanged StaleRevision NotHeld SkuMismatch";

#[test]
fn every_code_keeps_its_position() {
    // The second byte is the value of a code that has one.
    let decode = |position| codec::take::<Code>(&mut &[position, 0][..]).ok();
    let name = |code| format!("{code:?}").split(' ').next().unwrap().to_owned();
    let names: Vec<String> = (0..=u8::MAX).map_while(decode).map(name).collect();

    assert_eq!(names.join(" "), CODES);
}
