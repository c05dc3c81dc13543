//! Lists orders by the time of their grant, newest first. That time does not change, so the cursor
//! is all the state that the list needs, and any node can serve any page.
//!
//! Invariant: a page has every matching order between the previous cursor and its own, except those
//! that are placed while it is read.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use qiang_engine::command::{NewestPosition, OrderFilter, OrderSearch, Position};
use qiang_engine::limits::ORDERS_FOUND_MAX;
use qiang_engine::order::Order;
use qiang_engine::{OrderId, UnixMs};
use tokio::time::Instant;

use super::ListRefusal;
use super::leader_reads::find_orders;
use crate::service::Service;

/// The list continues below this grant time and order id. Without an id, it continues before this
/// time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NewestCursor(UnixMs, Option<OrderId>);

impl NewestCursor {
    fn of(order: &Order) -> Self {
        NewestCursor(order.granted_at, Some(order.order_id.clone()))
    }
}

impl fmt::Display for NewestCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let NewestCursor(UnixMs(time), order_id) = self;
        write!(f, "n{time}")?;
        order_id.iter().try_for_each(|id| write!(f, ".{id}"))
    }
}

impl FromStr for NewestCursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let text = text.strip_prefix('n').ok_or(())?;
        let (time, order_id) = match text.split_once('.') {
            Some((time, id)) => (time, Some(OrderId::new(id).map_err(drop)?)),
            None => (text, None),
        };
        Ok(NewestCursor(UnixMs(time.parse().map_err(drop)?), order_id))
    }
}

/// Orders, and where the next ones start.
type Page = (Vec<Order>, Option<NewestCursor>);

impl Service {
    /// Returns up to `limit` orders after the cursor. After half of the request timeout, the page
    /// is returned with the orders found so far.
    pub(crate) async fn newest_orders(
        &self,
        filter: &OrderFilter,
        mut after: Option<NewestCursor>,
        limit: usize,
    ) -> Result<Page, ListRefusal> {
        let now = Instant::now();
        let deadline = self.deadline();
        let until = now + deadline.saturating_duration_since(now) / 2;

        let mut orders = Vec::new();
        loop {
            // One extra order shows whether there is a next page.
            let wanted = (limit - orders.len()).min(ORDERS_FOUND_MAX - 1);
            let (found, next) = self.newest_part(filter, after, wanted, until, deadline).await?;
            orders.extend(found);

            if next.is_none() || orders.len() >= limit || Instant::now() >= until {
                return Ok((orders, next));
            }
            after = next;
        }
    }

    /// Runs steps of the search until it is certain which `wanted` orders are the newest.
    async fn newest_part(
        &self,
        filter: &OrderFilter,
        after: Option<NewestCursor>,
        wanted: usize,
        until: Instant,
        deadline: Instant,
    ) -> Result<Page, ListRefusal> {
        let mut seen: BTreeMap<NewestCursor, Order> = BTreeMap::new();
        let mut from = NewestPosition::START;
        let mut layout = None;
        loop {
            let search = OrderSearch {
                filter: filter.clone(),
                after: after.clone().map(|NewestCursor(time, id)| (time, id)),
                from: Some(Position::Newest(from)),
                wanted: wanted + 1,
            };
            let found = find_orders(self, search, deadline).await?;

            // A position is valid only on the leader that has returned it.
            if *layout.get_or_insert(found.layout) != found.layout {
                seen = BTreeMap::new();
                from = NewestPosition::START;
                layout = None;
                continue;
            }

            let keyed = |order| (NewestCursor::of(&order), order);
            seen.extend(found.orders.into_iter().map(keyed));
            while seen.len() > wanted + 1 {
                seen.pop_first();
            }

            let Some(Position::Newest(next)) = found.next else {
                return Ok(page_of(seen, wanted, None));
            };

            // Later steps find only orders below this key.
            let settled = NewestCursor(next.last.plus_ms(1), None);
            let has_advanced = after.as_ref().is_none_or(|after| settled < *after);
            if seen.range(&settled..).count() > wanted || has_advanced && Instant::now() >= until {
                return Ok(page_of(seen.split_off(&settled), wanted, Some(settled)));
            }
            from = next;
        }
    }
}

/// The newest `wanted` orders. If none is left out, the list continues at `rest`.
fn page_of(
    found: BTreeMap<NewestCursor, Order>,
    wanted: usize,
    rest: Option<NewestCursor>,
) -> Page {
    let has_more = found.len() > wanted;
    let orders: Vec<Order> = found.into_values().rev().take(wanted).collect();
    let next = if has_more { orders.last().map(NewestCursor::of).or(rest) } else { rest };
    (orders, next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_read_as_it_was_written() {
        for order_id in [None, OrderId::new("gid://a.b/订-单").ok()] {
            let cursor = NewestCursor(UnixMs(5), order_id);
            assert_eq!(cursor.to_string().parse(), Ok(cursor));
        }
        for wrong in ["", "n", "5", "5.a", "n5.", "n-5", "~1.2.3"] {
            assert_eq!(wrong.parse::<NewestCursor>(), Err(()), "{wrong:?}");
        }
    }
}
