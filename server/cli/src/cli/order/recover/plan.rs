//! Decides which lost orders are booked, in which sequence, and which unpaid holds give way.
//!
//! Invariant: in that sequence, every order finds its units. An order is refused only if its units
//! are missing in the end too. A hold expires only if the booked orders need its units.

use std::collections::{BTreeMap, BTreeSet, HashMap};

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
    /// Held orders among `orders` that expire first. Each holds units that another one needs, while
    /// it needs units itself.
    pub(super) swapping: Vec<&'a PaidOrder>,
    /// The units of each promotion that the booked orders hold, but did not pay for.
    pub(super) released: BTreeMap<PromotionId, u64>,
    /// The orders that find no units, each with a promotion that lacks them.
    pub(super) sold_out: Vec<(&'a PaidOrder, PromotionId)>,
}

/// The free units of each promotion.
#[derive(Clone, Default)]
struct Stock(HashMap<String, i64>);

impl Booking<'_> {
    fn releases_units(&self) -> bool {
        self.stock.iter().any(|change| change.taken < 0)
    }

    fn takes_from(&self, id: &str) -> bool {
        self.stock.iter().any(|change| change.taken > 0 && change.promotion_id.as_str() == id)
    }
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
    /// `holds` is `None` if no order may expire.
    pub(super) fn of(bookings: Vec<Booking<'a>>, holds: Option<Vec<Hold>>) -> Self {
        let may_expire = holds.is_some();
        let mut holds = holds.unwrap_or_default();
        holds.sort_by_key(|hold| hold.pay_by.map(|pay_by| pay_by.0));

        let mut stock = Stock::default();
        for change in bookings.iter().flat_map(|booking| &booking.stock) {
            stock.0.insert(change.promotion_id.to_string(), change.remaining.cast_signed());
        }

        // Choose the orders as if every hold had expired. Those that release units go first.
        let mut left = stock.clone();
        for hold in &holds {
            left.release(hold);
        }
        let (mut exchanges, mut others): (Vec<_>, Vec<_>) =
            bookings.into_iter().partition(Booking::releases_units);
        others.sort_by_key(|booking| !booking.is_known);

        let mut chosen = if may_expire { left.book_together(&mut exchanges) } else { Vec::new() };
        chosen.extend(left.book_in_any_sequence(&mut exchanges));
        let last: Vec<_> = others.extract_if(.., |booking| left.book_if_it_fits(booking)).collect();

        let mut plan = Plan::default();
        for booking in exchanges.iter().chain(&others) {
            let lacking = left.lacking(booking).expect("an order that fits was chosen");
            plan.sold_out.push((booking.order, lacking.clone()));
        }

        // The holds with the latest deadlines keep the units that are left.
        plan.expiring =
            holds.into_iter().rev().filter(|hold| !left.keep_if_it_fits(hold)).collect();
        plan.expiring.reverse();
        for hold in &plan.expiring {
            stock.release(hold);
        }

        plan.add_exchanges(chosen, stock);
        plan.orders.extend(last.iter().map(|booking| booking.order));
        plan
    }

    /// Puts orders that release units into a sequence. Together they fit into `stock`.
    fn add_exchanges(&mut self, mut exchanges: Vec<Booking<'a>>, mut stock: Stock) {
        let changes = exchanges.iter().flat_map(|booking| &booking.stock);
        for change in changes.filter(|change| change.taken < 0) {
            let released = self.released.entry(change.promotion_id.clone()).or_default();
            *released += change.taken.unsigned_abs();
        }

        loop {
            let booked = stock.book_in_any_sequence(&mut exchanges);
            self.orders.extend(booked.iter().map(|booking| booking.order));

            // The rest wait for each other. So one releases its units now, and is booked last.
            let Some(booking) = exchanges.pop() else {
                break;
            };
            for change in booking.stock.iter().filter(|change| change.taken < 0) {
                stock.add(change.promotion_id.as_str(), -change.taken);
            }
            self.swapping.push(booking.order);
        }
        self.orders.extend(&self.swapping);
    }
}

impl Stock {
    fn of(&self, id: &str) -> i64 {
        self.0.get(id).copied().unwrap_or(0)
    }

    fn add(&mut self, id: &str, units: i64) {
        *self.0.entry(id.to_owned()).or_default() += units;
    }

    fn release(&mut self, hold: &Hold) {
        for (id, units) in hold.lines() {
            self.add(id, *units);
        }
    }

    /// Gives a released hold its units again. Returns whether they were free.
    fn keep_if_it_fits(&mut self, hold: &Hold) -> bool {
        for (id, units) in hold.lines() {
            self.add(id, -units);
        }
        let fits = hold.lines().all(|(id, _)| self.of(id) >= 0);
        if !fits {
            self.release(hold);
        }
        fits
    }

    /// A promotion that has too few units for the order.
    fn lacking<'b>(&self, booking: &'b Booking<'_>) -> Option<&'b PromotionId> {
        let is_short = |change: &&StockChange| change.taken > self.of(change.promotion_id.as_str());
        booking.stock.iter().find(is_short).map(|change| &change.promotion_id)
    }

    fn book(&mut self, booking: &Booking<'_>) {
        for it in &booking.stock {
            self.add(it.promotion_id.as_str(), -it.taken);
        }
    }

    fn undo(&mut self, booking: &Booking<'_>) {
        for it in &booking.stock {
            self.add(it.promotion_id.as_str(), it.taken);
        }
    }

    fn book_if_it_fits(&mut self, booking: &Booking<'_>) -> bool {
        let fits = self.lacking(booking).is_none();
        if fits {
            self.book(booking);
        }
        fits
    }

    /// Books orders one at a time, until none of the `pending` ones fits. Returns the booked ones.
    fn book_in_any_sequence<'a>(&mut self, pending: &mut Vec<Booking<'a>>) -> Vec<Booking<'a>> {
        let mut booked = Vec::new();
        loop {
            let count = booked.len();
            booked.extend(pending.extract_if(.., |booking| self.book_if_it_fits(booking)));
            if booked.len() == count {
                return booked;
            }
        }
    }

    /// Books all `pending` orders at once, so that they can swap units. Then it undoes bookings
    /// until no promotion is oversold. Returns the booked orders.
    fn book_together<'a>(&mut self, pending: &mut Vec<Booking<'a>>) -> Vec<Booking<'a>> {
        let mut booked = std::mem::take(pending);
        for booking in &booked {
            self.book(booking);
        }

        while let Some((id, _)) = self.0.iter().filter(|(_, units)| **units < 0).min() {
            // Prefer an order whose released units no other one needs.
            let is_spare = |it: &StockChange| {
                it.taken > 0 || self.of(it.promotion_id.as_str()) + it.taken >= 0
            };
            let position = booked
                .iter()
                .rposition(|booking| booking.takes_from(id) && booking.stock.iter().all(is_spare))
                .or_else(|| booked.iter().rposition(|booking| booking.takes_from(id)))
                .expect("a booking has taken the missing units");

            let booking = booked.remove(position);
            self.undo(&booking);
            pending.push(booking);
        }

        pending.reverse();
        booked
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use qiang_engine::UnixMs;

    use super::*;

    fn order(id: &str) -> PaidOrder {
        PaidOrder {
            row: 2,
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

        let plan = Plan::of(bookings, Some(vec![hold("h", 1, "A", 5)]));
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
        assert_eq!(
            summary(&Plan::of(bookings, Some(vec![hold("h", 1, "A", 1)]))),
            ["z y x", "", ""]
        );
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
        assert_eq!(summary(&Plan::of(bookings, Some(holds))), ["small", "other early", "large"]);
    }

    #[test]
    fn two_orders_swap_their_units_although_a_third_wants_one_of_them() {
        let [third, x, y] = ["third", "x", "y"].map(order);
        let bookings = || {
            vec![
                booking(&third, true, &[("B", 1, 0), ("C", -1, 0)]),
                booking(&x, true, &[("B", 1, 0), ("A", -1, 0)]),
                booking(&y, true, &[("A", 1, 0), ("B", -1, 0)]),
            ]
        };

        let plan = Plan::of(bookings(), Some(Vec::new()));
        assert_eq!(summary(&plan), ["x y", "", "third"]);
        assert_eq!(plan.swapping, [&y]);
        assert_eq!(summary(&Plan::of(bookings(), None)), ["", "", "third x y"]);
    }

    const SALES: [&str; 3] = ["A", "B", "C"];

    /// The units of each of the [`SALES`].
    type Units = [i64; 3];

    fn plus(units: Units, sign: i64, other: Units) -> Units {
        std::array::from_fn(|at| units[at] + sign * other[at])
    }

    fn fits(stock: Units) -> bool {
        stock.iter().all(|units| *units >= 0)
    }

    /// Plans orders that take or release the units of `taken`, and runs the plan as a node would.
    fn check_plan(remaining: Units, taken: &[Units], held: Option<&[Units]>) {
        let orders: Vec<_> = (0..taken.len()).map(|at| order(&at.to_string())).collect();
        let taken_by = |order: &PaidOrder| taken[order.order_id.parse::<usize>().unwrap()];
        let held_by = |hold: &Hold| held.unwrap()[hold.order_id.parse::<usize>().unwrap()];
        let bookings = orders.iter().map(|order| {
            let changes = (0..3).map(|at| (SALES[at], taken_by(order)[at], remaining[at]));
            let changes = changes.map(|(id, units, left)| (id, units, left.cast_unsigned()));
            booking(order, true, &changes.filter(|change| change.1 != 0).collect::<Vec<_>>())
        });
        let to_hold = |(at, units): (usize, &Units)| Hold {
            order_id: at.to_string(),
            pay_by: None,
            items: SALES.iter().map(ToString::to_string).zip(*units).collect(),
            pooled: Vec::new(),
        };
        let holds = held.map(|held| held.iter().enumerate().map(to_hold).collect());
        let plan = Plan::of(bookings.collect(), holds);
        assert_eq!(plan.orders.len() + plan.sold_out.len(), orders.len());
        assert!(held.is_some() || plan.swapping.is_empty());

        let mut stock = plan.expiring.iter().fold(remaining, |sum, it| plus(sum, 1, held_by(it)));
        for order in &plan.swapping {
            stock = plus(stock, -1, taken_by(order).map(|units| units.min(0)));
        }
        for order in &plan.orders {
            let least = if plan.swapping.contains(order) { 0 } else { i64::MIN };
            stock = plus(stock, -1, taken_by(order).map(|units| units.max(least)));
            assert!(fits(stock), "order {} finds no units", order.order_id);
        }
        assert!(plan.expiring.iter().all(|hold| !fits(plus(stock, -1, held_by(hold)))));

        // No refused order would fit now, even if the other holds expired.
        let all_holds = held.unwrap_or_default().iter();
        let most = all_holds.fold(remaining, |sum, units| plus(sum, 1, *units));
        let left = plan.orders.iter().fold(most, |sum, order| plus(sum, -1, taken_by(order)));
        assert!(plan.sold_out.iter().all(|(order, _)| !fits(plus(left, -1, taken_by(order)))));

        let all_fit = fits(taken.iter().fold(most, |sum, units| plus(sum, -1, *units)));
        assert!(held.is_none() || !all_fit || plan.sold_out.is_empty());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        #[test]
        fn one_run_books_everything_that_fits_and_expires_no_more_than_it_must(
            remaining in prop::array::uniform3(0..2_i64),
            taken in prop::collection::vec(prop::array::uniform3(-2..3_i64), 1..7),
            held in prop::option::of(prop::collection::vec(prop::array::uniform3(0..2_i64), 0..4)),
        ) {
            check_plan(remaining, &taken, held.as_deref());
        }
    }
}
