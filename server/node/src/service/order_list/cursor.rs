//! The pagination cursor of an order list: `next` in a response, and `after` in a request.

use std::fmt;
use std::str::FromStr;

use qiang_engine::limits::{PAYMENT_TIMEOUT_MS_MAX, TIME_MS_MAX};
use qiang_engine::routing::SHARDS;
use qiang_engine::{OrderId, ShardIndex, UnixMs};

/// Where the next page starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrderCursor {
    /// The id of the listing that has issued the cursor.
    pub(super) listing_id: u64,
    pub(super) position: ListPosition,
}

/// A position in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ListPosition {
    /// After the held order with this deadline and id. Without an id, before all orders with this
    /// deadline.
    Held(UnixMs, Option<OrderId>),
    /// Among the closed orders, which are listed by shard and then by slot (their index in the
    /// shard's memory).
    Closed {
        /// Identifies the leader's memory layout. Slot numbers are valid only within one layout.
        layout: u16,
        /// The shard.
        shard: ShardIndex,
        /// The next slot to scan.
        slot: u32,
    },
    /// In one waiting list, at the first entry with at least this sort key.
    Entry([u64; 2]),
}

impl fmt::Display for OrderCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-", self.listing_id)?;
        match &self.position {
            ListPosition::Held(time, None) => write!(f, "{}", time.0),
            ListPosition::Held(time, Some(order_id)) => write!(f, "{}.{order_id}", time.0),
            ListPosition::Closed { layout, shard, slot } => {
                write!(f, "~{layout}.{}.{slot}", shard.0)
            }
            ListPosition::Entry([high, low]) => write!(f, "_{high:x}.{low:x}"),
        }
    }
}

impl FromStr for OrderCursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (listing_id, text) = text.split_once('-').ok_or(())?;
        let listing_id = u64::from_str_radix(listing_id, 16).map_err(drop)?;

        let position = match text.split_at_checked(1) {
            Some(("~", closed)) => parse_closed(closed),
            Some(("_", entry)) => parse_entry(entry),
            _ => parse_held(text),
        };

        Ok(OrderCursor { listing_id, position: position.ok_or(())? })
    }
}

fn parse_held(text: &str) -> Option<ListPosition> {
    let (time, order_id) = match text.split_once('.') {
        Some((time, id)) => (time, Some(OrderId::new(id).ok()?)),
        None => (text, None),
    };

    let time = time.parse().ok()?;
    let is_possible = time <= TIME_MS_MAX + PAYMENT_TIMEOUT_MS_MAX;
    is_possible.then_some(ListPosition::Held(UnixMs(time), order_id))
}

fn parse_entry(text: &str) -> Option<ListPosition> {
    let (high, low) = text.split_once('.')?;
    let word = |digits| u64::from_str_radix(digits, 16).ok();
    Some(ListPosition::Entry([word(high)?, word(low)?]))
}

fn parse_closed(text: &str) -> Option<ListPosition> {
    let parts: Vec<&str> = text.split('.').collect();
    let [layout, shard, slot] = parts[..] else {
        return None;
    };

    let shard: u8 = shard.parse().ok()?;
    (u16::from(shard) < SHARDS).then_some(ListPosition::Closed {
        layout: layout.parse().ok()?,
        shard: ShardIndex(shard),
        slot: slot.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_read_as_it_was_written() {
        let order_id = OrderId::new("gid://a.b/订-单").unwrap();
        let closed = ListPosition::Closed { layout: 65_535, shard: ShardIndex(3), slot: 17 };
        for position in [
            ListPosition::Held(UnixMs(5), None),
            ListPosition::Held(UnixMs(1_750_000_000_000), Some(order_id)),
            closed,
            ListPosition::Entry([0, u64::MAX]),
        ] {
            for listing_id in [0, u64::MAX] {
                let position = position.clone();
                let cursor = OrderCursor { listing_id, position };
                assert_eq!(cursor.to_string().parse(), Ok(cursor));
            }
        }
    }

    #[test]
    fn a_malformed_cursor_is_refused() {
        let never = u64::MAX.to_string();
        for wrong in
            ["", "x", "5.", "-5", &never, "~1.2", "~1.x.3", "~0.16.0", "~1.2.3.4", "_1", "_1.x"]
        {
            assert_eq!(format!("a-{wrong}").parse::<OrderCursor>(), Err(()), "{wrong:?}");
        }
        for wrong in ["5", "-5", "x-5"] {
            assert_eq!(wrong.parse::<OrderCursor>(), Err(()), "{wrong:?}");
        }
    }
}
