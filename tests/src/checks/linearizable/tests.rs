//! Tests the checker on histories whose correct verdict is known.

use std::collections::BTreeMap;

use super::{STEPS_MAX, Verdict, check_promotion};
use crate::{Call, Event, GrabOutcome, Random, ReturnOutcome, SettleOutcome};

/// A correct reference implementation of a promotion.
#[derive(Clone)]
struct Reference {
    remaining: u64,
    /// Per order: its units, the remaining stock right after the grant, and its state.
    orders: BTreeMap<String, (u64, u64, OrderState)>,
}

#[derive(Clone, Copy)]
enum OrderState {
    Held,
    Paid,
    Returned,
}

/// The orders `r-…` are reserved and settled, and the others are plain grabs.
fn is_reserve(order: &str) -> bool {
    order.starts_with('r')
}

impl Reference {
    fn new(remaining: u64) -> Self {
        let orders = BTreeMap::new();
        Self { remaining, orders }
    }

    /// Executes an operation and returns it with its result.
    fn execute(&mut self, operation: &Event) -> Event {
        match operation.clone() {
            Event::Grab { order, quantity, .. } => {
                let outcome = self.grab(&order, quantity);
                Event::Grab { order, quantity, outcome }
            }
            Event::Return { order, .. } => {
                let outcome = match self.orders.get_mut(&order) {
                    None => ReturnOutcome::NotHeld,
                    Some((_, _, OrderState::Paid)) => ReturnOutcome::OrderPaid,
                    Some((_, _, OrderState::Returned)) => ReturnOutcome::Returned,
                    Some((quantity, _, state)) => {
                        self.remaining += *quantity;
                        *state = OrderState::Returned;
                        ReturnOutcome::Returned
                    }
                };
                Event::Return { order, outcome }
            }
            Event::Settle { order, .. } => {
                let outcome = match self.orders.get_mut(&order) {
                    None => SettleOutcome::NotHeld,
                    Some((_, _, OrderState::Returned)) => SettleOutcome::Unsold,
                    Some((_, _, state)) => {
                        *state = OrderState::Paid;
                        SettleOutcome::Sold
                    }
                };
                Event::Settle { order, outcome }
            }
            Event::Read { .. } => Event::Read { remaining: Some(self.remaining) },
        }
    }

    fn grab(&mut self, order: &str, quantity: u64) -> GrabOutcome {
        let remaining = self.remaining;
        match self.orders.get(order) {
            Some((_, _, OrderState::Returned)) => GrabOutcome::OrderReturned,
            Some((_, _, OrderState::Paid)) => GrabOutcome::OrderPaid,
            Some(_) if is_reserve(order) => GrabOutcome::Held,
            Some((_, after, _)) => GrabOutcome::Replayed { remaining: *after },
            None if remaining < quantity => GrabOutcome::SoldOut { remaining },
            None => {
                self.remaining -= quantity;
                let known = (quantity, self.remaining, OrderState::Held);
                self.orders.insert(order.to_owned(), known);
                GrabOutcome::Granted { remaining: self.remaining }
            }
        }
    }
}

/// A random operation without a result.
fn random_operation(random: &mut Random, orders: u64) -> Event {
    let number = random.below(orders);
    let order = format!("{}-{number}", if number % 3 == 2 { "o" } else { "r" });
    match random.below(7) {
        2 | 3 if is_reserve(&order) => Event::Settle { order, outcome: SettleOutcome::Unknown },
        0 => Event::Read { remaining: None },
        1 => Event::Return { order, outcome: ReturnOutcome::Unknown },
        _ => Event::Grab { order, quantity: 1 + number % 2, outcome: GrabOutcome::Unknown },
    }
}

/// The result that a client sees if a node has retried its reserve.
fn retried(mut result: Event) -> Event {
    if let Event::Grab { order, outcome, .. } = &mut result
        && is_reserve(order)
        && matches!(outcome, GrabOutcome::Granted { .. })
    {
        *outcome = GrabOutcome::Held;
    }
    result
}

/// Generates a valid history with up to five concurrent calls. One in `lost` responses is lost, but
/// its call still takes effect.
fn history(random: &mut Random, quantity: u64, calls: u64, lost: u64) -> Vec<Call> {
    let mut reference = Reference::new(quantity);
    let call = |number: u64| {
        let mut event = random_operation(random, calls / 2 + 1);
        let result = reference.execute(&event);

        let effect = 100 + 10 * number;
        let mut completed_ns = effect + random.below(25);
        if matches!(event, Event::Read { .. }) || random.below(lost) != 0 {
            event = if random.below(lost) == 0 { retried(result) } else { result };
        } else {
            // The client timed out, perhaps before the call took effect.
            completed_ns -= random.below(25);
        }

        Call {
            client: number,
            promotion: "A".to_owned(),
            invoked_ns: effect - 25 - random.below(25),
            completed_ns,
            event,
        }
    };
    (0..calls).map(call).collect()
}

fn is_unknown(event: &Event) -> bool {
    matches!(
        event,
        Event::Grab { outcome: GrabOutcome::Unknown, .. }
            | Event::Return { outcome: ReturnOutcome::Unknown, .. }
            | Event::Settle { outcome: SettleOutcome::Unknown, .. }
    )
}

/// A brute-force checker that tries every order of the calls and every outcome of the unknown ones.
fn naive(reference: &Reference, calls: &[Call]) -> bool {
    let certain = calls.iter().filter(|call| !is_unknown(&call.event));
    let Some(first_completion) = certain.map(|call| call.completed_ns).min() else {
        return true;
    };
    let is_open = |index: &usize| calls[*index].invoked_ns <= first_completion;
    (0..calls.len()).filter(is_open).any(|index| {
        let mut after = reference.clone();
        let result = after.execute(&calls[index].event);
        let mut rest = calls.to_vec();
        let call = rest.remove(index);
        let is_explained = result == call.event || retried(result) == call.event;
        (is_explained || is_unknown(&call.event)) && naive(&after, &rest)
    })
}

/// Replaces one call's result with the result that a slightly different stock would have given, or
/// the loss of all earlier settles.
fn corrupt(random: &mut Random, quantity: u64, calls: &mut [Call]) {
    let index = usize::try_from(random.below(calls.len() as u64)).expect("few calls");
    let loses_settles = random.below(3) == 0;
    let wrong = (quantity + 1).saturating_sub(2 * random.below(2));
    let mut other = Reference::new(if loses_settles { quantity } else { wrong });
    for call in &calls[..index] {
        if !(loses_settles && matches!(call.event, Event::Settle { .. })) {
            other.execute(&call.event);
        }
    }
    calls[index].event = other.execute(&calls[index].event);
}

#[test]
fn the_verdict_on_small_histories_matches_brute_force() {
    let mut random = Random::from_environment();
    let (mut accepted, mut rejected) = (0, 0);
    for _ in 0..3000 {
        let quantity = 1 + random.below(4);
        let mut calls = history(&mut random, quantity, 8, 4);
        for _ in 0..random.below(3) {
            corrupt(&mut random, quantity, &mut calls);
        }

        let expected = naive(&Reference::new(quantity), &calls);
        let verdict = check_promotion(quantity, &calls, STEPS_MAX);
        let shown: Vec<String> = calls.iter().map(ToString::to_string).collect();
        let history = shown.join("\n");
        assert_eq!(
            verdict == Verdict::Linearizable,
            expected,
            "{verdict:?} of {quantity} units and\n{history}"
        );
        *(if expected { &mut accepted } else { &mut rejected }) += 1;
    }

    assert!(accepted > 500 && rejected > 500, "{accepted} accepted, {rejected} rejected");
}

#[test]
fn an_order_that_is_held_or_released_after_its_sale_is_found() {
    let order = || "r-1".to_owned();
    let reserve = |outcome| Event::Grab { order: order(), quantity: 1, outcome };
    let settle = |outcome| Event::Settle { order: order(), outcome };
    let cancel = |outcome| Event::Return { order: order(), outcome };

    for (after_sale, expected) in [
        (reserve(GrabOutcome::OrderPaid), true),
        (cancel(ReturnOutcome::OrderPaid), true),
        (settle(SettleOutcome::Sold), true),
        (reserve(GrabOutcome::Held), false),
        (cancel(ReturnOutcome::Returned), false),
        (settle(SettleOutcome::Unsold), false),
        (Event::Read { remaining: Some(5) }, false),
    ] {
        let events = [
            reserve(GrabOutcome::Granted { remaining: 4 }),
            settle(SettleOutcome::Sold),
            cancel(ReturnOutcome::Unknown),
            after_sale,
        ];
        let call = |(number, event): (u64, Event)| Call {
            client: 0,
            promotion: "A".to_owned(),
            invoked_ns: 10 * number,
            completed_ns: 10 * number + 5,
            event,
        };
        let calls: Vec<Call> = (0..).zip(events).map(call).collect();

        let verdict = check_promotion(5, &calls, STEPS_MAX);
        assert_eq!(verdict == Verdict::Linearizable, expected, "{}", calls[3]);
    }
}

#[test]
fn a_wrong_read_is_found_among_thousands_of_calls_and_the_step_limit_is_a_failure() {
    let mut random = Random::from_environment();
    let mut calls = history(&mut random, 2500, 4000, 50);
    let verdict = check_promotion(2500, &calls, STEPS_MAX);
    verdict.expect_linearizable();
    let exhausted = check_promotion(2500, &calls, 10);
    assert!(matches!(exhausted, Verdict::Exhausted { .. }));
    let outcome = std::panic::catch_unwind(|| exhausted.expect_linearizable());
    assert!(outcome.is_err(), "an inconclusive verdict passed");

    // The error introduced here is larger than the stock that all calls with unknown outcomes could
    // have released.
    let late = calls[3000..].iter_mut().find_map(|call| match &mut call.event {
        Event::Read { remaining } => remaining.as_mut(),
        _ => None,
    });
    *late.expect("a read") += 500;
    let verdict = check_promotion(2500, &calls, STEPS_MAX);
    std::assert_matches!(verdict, Verdict::NotLinearizable { .. });
}
