//! The generator of writes. To cover a new kind of write, add a function to [`WRITES`]. To cover a
//! new option of a promotion, add it to the table in `promotions`.
//!
//! Stock is scarce and buyers are few, so many writes are refused by a business rule. Any other
//! error fails the test.

mod opening;
mod orders;
mod promotions;
mod timed;

use qiang_tests::{Random, Response};
use serde_json::{Value, json};

use super::sale::{Sale, after_stretches};
use super::state::merge;

pub use self::orders::{PINS, grab_body};

/// Sends a request, or several. Returns the last response, or `None` if nothing suits the write.
type Write = fn(&mut Step<'_>) -> Option<Response>;

/// The name of each write, and its relative frequency. [`Writer::write_every_kind`] follows this
/// order, so the writes that close a promotion come last.
const WRITES: &[(&str, u64, Write)] = &[
    ("grab", 14, orders::grab),
    ("grab a cart", 14, orders::grab_cart),
    ("grab or wait", 20, orders::grab_or_wait),
    ("grab and pay in a batch", 6, orders::grab_and_pay_in_batch),
    ("grab over Redis", 3, orders::grab_over_redis),
    ("reserve a cart", 16, orders::reserve),
    ("edit or empty a cart", 8, orders::edit_cart),
    ("hold an order again", 6, orders::hold_again),
    ("pay for some items", 4, orders::pay_for_some),
    ("pay late", 8, orders::pay_late),
    ("change the card of a cart", 6, orders::change_card),
    ("settle", 8, orders::settle),
    ("settle in a batch", 4, orders::settle_in_batch),
    ("make an order final", 2, orders::make_final),
    ("confirm", 14, orders::confirm),
    ("cancel or refund", 8, orders::cancel),
    ("cancel missing stock", 3, orders::cancel_missing),
    ("grab a cart by script", 4, orders::grab_cart_by_script),
    ("cancel in advance", 2, orders::cancel_in_advance),
    ("release some units", 9, orders::release),
    ("exchange", 14, orders::exchange),
    ("exchange many times", 2, orders::exchange_many_times),
    ("swap at the paid price", 5, orders::swap),
    ("shrink an entry", 6, orders::shrink_entry),
    ("move an entry", 6, orders::move_entry),
    ("transfer", 4, orders::transfer),
    ("move the deadline", 4, orders::move_deadline),
    ("book a lost payment", 10, orders::book),
    ("erase a buyer", 2, orders::erase),
    ("create a promotion", 6, promotions::create),
    ("change its terms", 5, promotions::change_terms),
    ("change its price", 6, promotions::change_price),
    ("change its quantity", 6, promotions::change_quantity),
    ("correct it by an import", 2, promotions::import_correction),
    ("move its draw", 2, promotions::draw_now),
    ("stop or resume it", 3, promotions::stop_or_resume),
    ("call it off", 2, promotions::call_off),
    ("remove units after its end", 3, promotions::remove_unsold),
    ("reopen it", 2, promotions::reopen),
    ("delete it", 2, promotions::delete),
];

/// The random writes start with this many promotions.
const FIRST_PROMOTIONS: usize = 8;

/// A write chooses its order and its values at random, so its first attempts may be refused.
const ATTEMPTS_MAX: usize = 40;

pub struct Writer {
    random: Random,
    count: u64,
}

/// What a write works with.
pub struct Step<'a> {
    sale: &'a mut Sale,
    random: Random,
}

impl Writer {
    pub fn new(random: Random) -> Self {
        Writer { random, count: 0 }
    }

    /// Makes each kind of write succeed once. Call it first: until a draw or a deadline has passed,
    /// the seed alone determines which writes are refused.
    pub fn write_every_kind(&mut self, sale: &mut Sale) {
        opening::create_promotions(&mut self.next_step(sale));
        for (name, _, write) in WRITES {
            let mut attempts = 1;
            while !self.next_step(sale).run(name, *write) {
                assert!(attempts < ATTEMPTS_MAX, "{name} never succeeded");
                attempts += 1;
                opening::place_orders(&mut self.next_step(sale));
            }
        }
        for _ in 0..FIRST_PROMOTIONS {
            self.next_step(sale).run("create", promotions::create);
        }
    }

    /// Sends a random write, and returns whether it has succeeded.
    pub fn write(&mut self, sale: &mut Sale) -> bool {
        let mut step = self.next_step(sale);
        let weighted = WRITES.iter().flat_map(|write| (0..write.1).map(move |_| write));
        let (name, _, write) = *step.random.pick(&weighted.collect::<Vec<_>>());
        step.run(name, *write)
    }

    /// Makes every kind of timed change certain. Call it once, after the last write of a stretch.
    pub fn prepare_timed_changes(&mut self, sale: &mut Sale) {
        timed::prepare_changes(&mut self.next_step(sale));
    }

    /// Each step has its own generator, so that its choices do not shift those of the next.
    fn next_step<'a>(&mut self, sale: &'a mut Sale) -> Step<'a> {
        self.count += 1;
        let random = self.random.fork(self.count);
        Step { sale, random }
    }
}

impl Step<'_> {
    /// Returns whether the write has succeeded.
    fn run(&mut self, name: &str, write: Write) -> bool {
        let Some(response) = write(self) else {
            return false;
        };
        let is_expected = matches!(response.status, 200..=202 | 404 | 409);
        assert!(is_expected, "{name}: {response}");
        response.status < 300
    }

    /// Creates a promotion of one unit, unless `terms` says otherwise.
    fn create(&mut self, id: &str, terms: Value) {
        self.sale.ids.promotions.push(id.to_owned());
        let mut body =
            json!({"promotion_id": id, "quantity": 1, "payment_timeout_ms": after_stretches(0)});
        merge(&mut body, terms);
        self.sale.node.post("/v1/promotions", &body).expect(201);
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.random.below(100) < percent
    }

    /// A number from `least` to `most`.
    fn between(&mut self, least: i64, most: i64) -> i64 {
        least + self.random.below(least.abs_diff(most) + 1).cast_signed()
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> Option<T> {
        (!choices.is_empty()).then(|| self.random.pick(choices).clone())
    }

    /// Up to `count` different elements.
    fn pick_several<T: Clone + PartialEq>(&mut self, choices: &[T], count: i64) -> Vec<T> {
        let mut picked = Vec::new();
        for _ in 0..count {
            picked.extend(self.pick(choices).filter(|one| !picked.contains(one)));
        }
        picked
    }
}
