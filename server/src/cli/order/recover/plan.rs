//! Decides in which sequence the lost orders are booked, and which unpaid holds give way to them.
//!
//! Invariant: in that sequence, every order finds its units. A hold expires only for an order that
//! is then booked.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use qiang_api::reply::order_view::OrderJson;
use qiang_api::reply::time::Time;
use qiang_engine::PromotionId;
use qiang_engine::command::StockChange;
use qiang_sheets::paid_orders::PaidOrder;

/// An order that the node would book, if the stock allows.
pub(super) struct Booking<'a> {
    pub(super) order: &'a PaidOrder,
    pub(super) is_known: bool,
    pub(super) stock: Vec<StockChange>,
}

/// An unpaid order that may be expired.
#[derive(Debug, Clone)]
pub(super) struct Hold {
    pub(super) order_id: String,
    pub(super) pay_by: Option<Time>,
    /// The units of each item.
    pub(super) items: Vec<(String, i64)>,
    /// The units that the items take from pools.
    pooled: Vec<(String, i64)>,
}

#[derive(Default)]
pub(super) struct Plan<'a> {
    /// The orders to book, in their sequence.
    pub(super) orders: Vec<&'a PaidOrder>,
    pub(super) expiring: Vec<Hold>,
    /// The units of each promotion that the booked orders hold, but did not pay for.
    pub(super) released: BTreeMap<PromotionId, u64>,
    /// The orders that find no units, each with a promotion that lacks them.
    pub(super) sold_out: Vec<(&'a PaidOrder, PromotionId)>,
}

/// The units of one promotion, as the plan has left them so far.
#[derive(Default)]
struct Stock {
    remaining: i64,
    /// The units of the holds that have not expired.
    held: i64,
    /// The positions of the holds, earliest deadline first.
    holds: VecDeque<usize>,
}

impl Hold {
    pub(super) fn of(order: &OrderJson<'_>) -> Self {
        let mut items = Vec::new();
        let mut pooled = Vec::new();
        for item in &order.items {
            items.push((item.promotion_id.to_string(), item.quantity.into()));
            pooled.extend(item.pools.iter().map(|pool| (pool.to_string(), item.quantity.into())));
        }
        Hold { order_id: order.order_id.to_string(), pay_by: order.pay_by, items, pooled }
    }

    fn lines(&self) -> impl Iterator<Item = &(String, i64)> {
        self.items.iter().chain(&self.pooled)
    }
}

/// The promotions whose remaining units may not be enough for these bookings.
pub(super) fn short_promotions(bookings: &[Booking<'_>]) -> BTreeSet<String> {
    let mut left: HashMap<&PromotionId, i64> = HashMap::new();
    for change in bookings.iter().flat_map(|booking| &booking.stock) {
        let left = left.entry(&change.promotion_id).or_insert(change.remaining.cast_signed());
        *left -= change.taken.max(0);
    }
    left.into_iter().filter(|(_, left)| *left < 0).map(|(id, _)| id.to_string()).collect()
}

impl<'a> Plan<'a> {
    pub(super) fn of(mut bookings: Vec<Booking<'a>>, mut holds: Vec<Hold>) -> Self {
        // Known orders go first, because they may release units that the lost ones need.
        let takes_units = |booking: &Booking<'_>| booking.stock.iter().any(|it| it.taken > 0);
        bookings.sort_by_key(|booking| (!booking.is_known, takes_units(booking)));
        holds.sort_by_key(|hold| hold.pay_by.map(|pay_by| pay_by.0));

        let mut stocks: HashMap<String, Stock> = HashMap::new();
        for change in bookings.iter().flat_map(|booking| &booking.stock) {
            let stock = stocks.entry(change.promotion_id.to_string()).or_default();
            stock.remaining = change.remaining.cast_signed();
        }
        for (position, hold) in holds.iter().enumerate() {
            for (id, units) in hold.lines() {
                let stock = stocks.entry(id.clone()).or_default();
                stock.held += units;
                stock.holds.push_back(position);
            }
        }

        let mut planner = Planner { stocks, holds: holds.into_iter().map(Some).collect() };
        let mut plan = Plan::default();
        // Holds give way only after every order that fits without them, because those orders may
        // release the missing units.
        let mut unbooked = usize::MAX;
        while bookings.len() < unbooked {
            unbooked = bookings.len();
            bookings.retain(|booking| !planner.book_if_it_fits(booking, &mut plan));
        }
        for booking in &bookings {
            planner.book_or_refuse(booking, &mut plan);
        }
        plan
    }
}

struct Planner {
    stocks: HashMap<String, Stock>,
    /// `None` once the hold has expired.
    holds: Vec<Option<Hold>>,
}

impl Planner {
    fn stock(&mut self, id: &str) -> &mut Stock {
        self.stocks.get_mut(id).expect("every promotion of a booking or a hold has a stock")
    }

    /// Books a known order that needs no hold to expire. Returns whether it did.
    fn book_if_it_fits<'a>(&mut self, booking: &Booking<'a>, plan: &mut Plan<'a>) -> bool {
        let fits = |change: &StockChange| {
            change.taken <= self.stocks[change.promotion_id.as_str()].remaining
        };
        let is_booked = booking.is_known && booking.stock.iter().all(fits);
        if is_booked {
            self.book_or_refuse(booking, plan);
        }
        is_booked
    }

    fn book_or_refuse<'a>(&mut self, booking: &Booking<'a>, plan: &mut Plan<'a>) {
        let is_short = |change: &&StockChange| {
            let stock = &self.stocks[change.promotion_id.as_str()];
            change.taken > stock.remaining + stock.held
        };
        if let Some(change) = booking.stock.iter().find(is_short) {
            return plan.sold_out.push((booking.order, change.promotion_id.clone()));
        }

        for change in &booking.stock {
            let id = change.promotion_id.as_str();
            while self.stock(id).remaining < change.taken {
                let position = self.stock(id).holds.pop_front().expect("its holds are enough");
                plan.expiring.extend(self.expire(position));
            }
            self.stock(id).remaining -= change.taken;
            if change.taken < 0 {
                let released = plan.released.entry(change.promotion_id.clone()).or_default();
                *released += change.taken.unsigned_abs();
            }
        }
        plan.orders.push(booking.order);
    }

    /// Releases the units of a hold. `None` if it has expired already, for another promotion.
    fn expire(&mut self, position: usize) -> Option<Hold> {
        let hold = self.holds[position].take()?;
        for (id, units) in hold.lines() {
            let stock = self.stock(id);
            stock.remaining += units;
            stock.held -= units;
        }
        Some(hold)
    }
}

#[cfg(test)]
mod tests {
    use qiang_engine::UnixMs;

    use super::*;

    fn order(id: &str) -> PaidOrder {
        PaidOrder {
            order_id: id.to_owned(),
            pin: id.to_owned(),
            ip: [0; 4].into(),
            channel: "web".to_owned(),
            items: Vec::new(),
            keys: BTreeMap::new(),
            paid_at: None,
        }
    }

    /// `taken` has the promotion, the units that the order takes, and the units that remain.
    fn booking<'a>(
        order: &'a PaidOrder,
        is_known: bool,
        taken: &[(&str, i64, u64)],
    ) -> Booking<'a> {
        let change = |&(id, taken, remaining): &(&str, i64, u64)| StockChange {
            promotion_id: id.parse().unwrap(),
            taken,
            remaining,
        };
        Booking { order, is_known, stock: taken.iter().map(change).collect() }
    }

    /// A hold of a member of the pool `P`.
    fn hold(id: &str, pay_by: u64, member: &str, units: i64) -> Hold {
        Hold {
            order_id: id.to_owned(),
            pay_by: Some(Time(UnixMs(pay_by))),
            items: vec![(member.to_owned(), units)],
            pooled: vec![("P".to_owned(), units)],
        }
    }

    /// The booked orders, the expired holds and the refused orders.
    fn summary(plan: &Plan<'_>) -> [String; 3] {
        let joined = |ids: Vec<&str>| ids.join(" ");
        [
            joined(plan.orders.iter().map(|order| &*order.order_id).collect()),
            joined(plan.expiring.iter().map(|hold| &*hold.order_id).collect()),
            joined(plan.sold_out.iter().map(|(order, _)| &*order.order_id).collect()),
        ]
    }

    #[test]
    fn no_hold_expires_for_units_that_a_known_order_releases() {
        let [lost, grown, swapped] = ["lost", "grown", "swapped"].map(order);
        let bookings = vec![
            booking(&lost, false, &[("A", 1, 0)]),
            booking(&grown, true, &[("A", 1, 0)]),
            booking(&swapped, true, &[("B", 1, 1), ("A", -2, 0)]),
        ];
        assert_eq!(short_promotions(&bookings), ["A".to_owned()].into());

        let plan = Plan::of(bookings, vec![hold("h", 1, "A", 5)]);
        assert_eq!(summary(&plan), ["swapped grown lost", "", ""]);
        assert_eq!(plan.released, [("A".parse().unwrap(), 2)].into());
    }

    #[test]
    fn no_hold_expires_for_units_that_a_chain_of_known_orders_releases() {
        let [x, y, z] = ["x", "y", "z"].map(order);
        let bookings = vec![
            booking(&x, true, &[("A", 1, 0)]),
            booking(&y, true, &[("B", 1, 0), ("A", -1, 0)]),
            booking(&z, true, &[("C", 1, 1), ("B", -1, 0)]),
        ];
        assert_eq!(summary(&Plan::of(bookings, vec![hold("h", 1, "A", 1)])), ["z y x", "", ""]);
    }

    #[test]
    fn the_earliest_holds_expire_and_only_if_they_free_enough_units() {
        let [large, small] = ["large", "small"].map(order);
        let bookings = vec![
            booking(&large, false, &[("A", 5, 1), ("P", 5, 0)]),
            booking(&small, false, &[("A", 2, 1), ("P", 2, 0)]),
        ];
        let holds = vec![
            hold("late", 9, "A", 2),
            hold("early", 5, "A", 1),
            hold("other", 1, "B", 1),
            hold("spared", 2, "B", 1),
        ];
        assert_eq!(summary(&Plan::of(bookings, holds)), ["small", "early other", "large"]);
    }
}
