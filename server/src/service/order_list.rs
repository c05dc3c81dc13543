//! Lists of orders: a page at a time, put together from as many looks at the shards as it takes.
//!
//! Invariant: of orders that are held, a page has those whose time to pay ends soonest, in that
//! sequence; and whoever follows the pages finds every order once that is there all the time.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use qiang_engine::command::{OrderFilter, OrderSearch, Position};
use qiang_engine::limits::{PAYMENT_TIMEOUT_MS_MAX, TIME_MS_MAX};
use qiang_engine::order::{Order, OrderState};
use qiang_engine::routing::SHARDS;
use qiang_engine::{Answer, Command, OrderId, Refusal, ShardId, ShardIndex, UnixMs};
use tokio::time::Instant;

use crate::service::{Service, as_read};

/// Where the next page begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OrderCursor {
    /// After a held order, by the end of its time to pay and its id, or at a time.
    Held(UnixMs, Option<OrderId>),
    /// Among the others, as one node has them.
    Others {
        /// Which node's state it is.
        state: u16,
        /// Where.
        shard_index: ShardIndex,
        /// Where there.
        slot: u32,
    },
}

impl fmt::Display for OrderCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OrderCursor::Held(time, None) => write!(f, "{}", time.0),
            OrderCursor::Held(time, Some(order_id)) => write!(f, "{}.{order_id}", time.0),
            OrderCursor::Others {
                state,
                shard_index,
                slot,
            } => write!(f, "~{state}.{}.{slot}", shard_index.0),
        }
    }
}

impl FromStr for OrderCursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        if let Some(others) = text.strip_prefix('~') {
            let parts: Vec<&str> = others.split('.').collect();
            let [state, shard_index, slot] = parts[..] else {
                return Err(());
            };
            let shard_index = shard_index.parse().map_err(|_| ())?;
            if u16::from(shard_index) >= SHARDS {
                return Err(());
            }
            return Ok(OrderCursor::Others {
                state: state.parse().map_err(|_| ())?,
                shard_index: ShardIndex(shard_index),
                slot: slot.parse().map_err(|_| ())?,
            });
        }
        let (time, order_id) = match text.split_once('.') {
            Some((time, id)) => (time, Some(OrderId::new(id).map_err(|_| ())?)),
            None => (text, None),
        };
        let time = time.parse().map_err(|_| ())?;
        // No order can be paid later.
        if time > TIME_MS_MAX + PAYMENT_TIMEOUT_MS_MAX {
            return Err(());
        }
        Ok(OrderCursor::Held(UnixMs(time), order_id))
    }
}

/// Why a list does not go on.
#[derive(Debug)]
pub enum ListRefusal {
    /// The shards did not answer.
    Refused(Refusal),
    /// Another node leads since, which has the orders in another sequence.
    Moved,
}

impl Service {
    /// Up to `limit` orders after `after`, and where the next page begins unless this is the last.
    /// After half of the time that a call may take, a page has what was found until then, if the
    /// next one can begin later than this one did.
    pub async fn list_orders(
        &self,
        filter: OrderFilter,
        after: Option<OrderCursor>,
        limit: usize,
    ) -> Result<(Vec<Order>, Option<OrderCursor>), ListRefusal> {
        let now = Instant::now();
        let deadline = self.deadline();
        let until = now + deadline.saturating_duration_since(now) / 2;
        let (after, begins_at) = match after {
            None => (None, None),
            Some(OrderCursor::Held(time, order_id)) => (Some((time, order_id)), None),
            Some(OrderCursor::Others {
                state,
                shard_index,
                slot,
            }) => (None, Some((state, Position::Slot { shard_index, slot }))),
        };
        let mut page = OrderPage::new(limit, after.clone(), begins_at);
        loop {
            let search = OrderSearch {
                filter: filter.clone(),
                after: page.after.clone(),
                from: page.next,
                wanted: limit.saturating_sub(page.held.len() + page.others.len()),
            };
            let find = Command::FindOrders(Box::new(search));
            let answer = self.execute(ShardId(0), find, deadline).await;
            let answer = answer.map_err(|refusal| ListRefusal::Refused(as_read(refusal)))?;
            let Answer::FoundOrders {
                orders,
                next,
                state,
            } = answer
            else {
                return Err(ListRefusal::Refused(Refusal::Unavailable));
            };
            if page.state.is_some_and(|known| known != state) {
                if begins_at.is_some() {
                    return Err(ListRefusal::Moved);
                }
                page = OrderPage::new(limit, after.clone(), None);
                continue;
            }
            page.state = Some(state);
            page.next = next;
            page.put(orders);
            let is_late = Instant::now() >= until;
            if next.is_none() || page.is_full() || is_late && page.makes_progress() {
                return Ok(page.finish());
            }
        }
    }
}

/// A page while it is put together.
struct OrderPage {
    limit: usize,
    /// It has only held orders later than this.
    after: Option<(UnixMs, Option<OrderId>)>,
    /// Those that wait for payment, soonest first.
    held: BTreeMap<(UnixMs, OrderId), Order>,
    others: Vec<Order>,
    /// Whether more are held than it has room for.
    is_cut: bool,
    /// Where the search goes on.
    next: Option<Position>,
    /// Whose positions these are.
    state: Option<u16>,
}

impl OrderPage {
    fn new(
        limit: usize,
        after: Option<(UnixMs, Option<OrderId>)>,
        begins_at: Option<(u16, Position)>,
    ) -> Self {
        OrderPage {
            limit,
            after,
            held: BTreeMap::new(),
            others: Vec::new(),
            is_cut: false,
            next: begins_at.map(|(_, position)| position),
            state: begins_at.map(|(state, _)| state),
        }
    }

    fn put(&mut self, orders: Vec<Order>) {
        for order in orders {
            if order.state == OrderState::Held {
                let key = (order.pay_by, order.order_id.clone());
                self.held.insert(key, order);
            } else {
                self.others.push(order);
            }
        }
        while self.held.len() > self.limit {
            self.held.pop_last();
            self.is_cut = true;
        }
    }

    /// Before this time no order is held that was not found.
    fn found_before(&self) -> UnixMs {
        let next = self.next.map(Position::held_are_found_before);
        next.unwrap_or(UnixMs(u64::MAX))
    }

    fn is_full(&self) -> bool {
        let before = self.found_before();
        let is_found = self.held.keys().all(|(pay_by, _)| *pay_by < before);
        is_found && self.held.len() + self.others.len() >= self.limit
    }

    /// Whether the next page would begin later than this one did. Orders due at about the same time
    /// are found in no sequence: before all of them were looked at, it would begin with the first
    /// of them again, and a list with many would never end.
    fn makes_progress(&self) -> bool {
        let after = self.after.as_ref();
        after.is_none_or(|(time, _)| *time < self.found_before())
    }

    /// The page, and where the next one begins.
    fn finish(mut self) -> (Vec<Order>, Option<OrderCursor>) {
        let before = self.found_before();
        let kept = self.held.len();
        self.held.retain(|(pay_by, _), _| *pay_by < before);
        self.is_cut &= self.held.len() == kept;
        let is_full = self.held.len() == self.limit;
        let cursor = match (self.next, self.held.last_key_value()) {
            (next, Some(((pay_by, order_id), _)))
                if self.is_cut || is_full && (next.is_some() || !self.others.is_empty()) =>
            {
                self.others.clear();
                Some(OrderCursor::Held(*pay_by, Some(order_id.clone())))
            }
            (None, _) => None,
            (Some(Position::Due { .. }), _) => Some(OrderCursor::Held(before, None)),
            (Some(Position::Slot { shard_index, slot }), _) => Some(OrderCursor::Others {
                state: self.state.unwrap_or_default(),
                shard_index,
                slot,
            }),
        };
        let orders = self.held.into_values().chain(self.others);
        (orders.collect(), cursor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_read_as_it_was_written() {
        let order_id = OrderId::new("gid://a.b/订单").unwrap();
        let others = OrderCursor::Others {
            state: 65_535,
            shard_index: ShardIndex(3),
            slot: 17,
        };
        for cursor in [
            OrderCursor::Held(UnixMs(5), None),
            OrderCursor::Held(UnixMs(1_750_000_000_000), Some(order_id)),
            others,
        ] {
            assert_eq!(cursor.to_string().parse(), Ok(cursor));
        }
        let never = u64::MAX.to_string();
        for wrong in [
            "", "x", "5.", "-5", &never, "~1.2", "~1.x.3", "~0.16.0", "~1.2.3.4",
        ] {
            assert_eq!(wrong.parse::<OrderCursor>(), Err(()), "{wrong:?}");
        }
    }

    #[test]
    fn a_page_does_not_end_among_orders_due_together_that_the_one_before_ended_among() {
        // Buckets of 64 ms: the second begins at 64.
        let makes_progress = |after: Option<u64>, bucket: u64| {
            let order_id = OrderId::new("o").unwrap();
            let mut page = OrderPage::new(10, after.map(|ms| (UnixMs(ms), Some(order_id))), None);
            page.next = Some(Position::Due {
                bucket,
                shard_index: ShardIndex(1),
                slot: Some(7),
            });
            page.makes_progress()
        };
        assert!(makes_progress(None, 2));
        assert!(!makes_progress(Some(70), 2));
        assert!(!makes_progress(Some(64), 2));
        assert!(makes_progress(Some(70), 3));
    }
}
