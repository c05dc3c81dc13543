//! Counts what a system has oversold and lost.
//!
//! Invariant: the judge sees only histories, and does not know which system made them. It never
//! holds an attempt with an unknown outcome against a system.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::history::{Action, Call, History, Outcome};

/// A longer time without a sale is a gap. Normally there is a sale every few milliseconds.
pub const GAP_MIN: Duration = Duration::from_millis(250);

/// The judgement of one or more promotions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// Orders whose reservation was acknowledged.
    pub acknowledged: u64,
    /// Promotions that refused a buyer.
    pub sold_out: u64,
    /// The most units beyond the stock that buyers held or had paid for at one time. A lost order
    /// that was never paid is not oversold.
    pub oversold: u64,
    /// Acknowledged orders that were later missing, or had lost their payment or cancellation.
    pub lost: u64,
    /// The lost orders whose payment had been acknowledged.
    pub lost_paid: u64,
    /// Wrong results of any other kind.
    pub other_errors: Vec<String>,
}

impl Findings {
    pub fn is_clean(&self) -> bool {
        self.oversold == 0 && self.lost == 0 && self.other_errors.is_empty()
    }

    pub fn add(&mut self, other: &Self) {
        self.acknowledged += other.acknowledged;
        self.sold_out += other.sold_out;
        self.oversold += other.oversold;
        self.lost += other.lost;
        self.lost_paid += other.lost_paid;
        self.other_errors.extend_from_slice(&other.other_errors);
    }
}

pub fn judge(histories: &[History]) -> Findings {
    let mut findings = Findings::default();
    for history in histories {
        judge_promotion(history, &mut findings);
    }
    findings
}

fn judge_promotion(history: &History, findings: &mut Findings) {
    let mut orders: BTreeMap<&str, Vec<&Call>> = BTreeMap::new();
    for call in &history.calls {
        orders.entry(&call.order.id).or_default().push(call);
    }
    let (mut stored, mut promises) = (0, Vec::new());
    for calls in orders.values() {
        let order = judge_order(calls, findings);
        let quantity = calls[0].order.quantity;
        if order.is_stored {
            stored += quantity;
        }
        promises.extend(order.promised_us.map(|span| (span, quantity)));
    }
    findings.oversold += peak_units(&promises).saturating_sub(history.stock);

    let refuses = |call: &Call| call.outcome == Outcome::SoldOut;
    findings.sold_out += u64::from(history.calls.iter().any(refuses));

    // This finds a retry that took its units twice, and a cancel that released them twice.
    let remaining = history.remaining.expect("the counter has been read");
    if remaining + stored.cast_signed() != history.stock.cast_signed() {
        findings.other_errors.push(format!(
            "promotion {} had {} units, but its orders have {stored} and {remaining} remain",
            history.promotion, history.stock
        ));
    }
}

/// The most units that were promised at one time. A later cancel must not hide them.
fn peak_units(promises: &[(Range<u64>, u64)]) -> u64 {
    let units_at = |time_us| {
        let active = promises.iter().filter(|(span, _)| span.contains(&time_us));
        active.map(|(_, units)| units).sum()
    };
    let at_starts = promises.iter().map(|(span, _)| units_at(span.start));
    at_starts.max().unwrap_or(0)
}

/// Why an order counts against the stock.
struct Claim {
    /// The last read shows that it has its units.
    is_stored: bool,
    /// When its units were certainly promised to its buyer.
    promised_us: Option<Range<u64>>,
}

fn judge_order(calls: &[&Call], findings: &mut Findings) -> Claim {
    let (reserve, payment, read) = match calls {
        [reserve, read] => (reserve, None, read),
        [reserve, payment, read] => (reserve, Some(payment), read),
        _ => panic!("an order has a reserve, at most one settle or cancel, and a read: {calls:?}"),
    };
    let was_paid = payment.is_some_and(|call| call.outcome == Outcome::Paid);
    match (reserve.outcome, read.outcome) {
        (Outcome::Held, found) => {
            let wanted = match payment.map(|call| call.action) {
                Some(Action::Settle) => Outcome::Paid,
                Some(_) => Outcome::Cancelled,
                None => Outcome::Held,
            };
            let is_lost = found != wanted || payment.is_some_and(|call| call.outcome != wanted);
            findings.acknowledged += 1;
            findings.lost += u64::from(is_lost);
            findings.lost_paid += u64::from(is_lost && was_paid);
        }
        (Outcome::SoldOut, Outcome::Missing) => {}
        // An earlier attempt arrived after the refusal, when another order had released units.
        (Outcome::SoldOut, Outcome::Held) if reserve.attempts > 1 => {}
        (answer, found) => findings
            .other_errors
            .push(format!("order {} got {answer:?}, and is now {found:?}", reserve.order.id)),
    }
    let is_stored = matches!(read.outcome, Outcome::Held | Outcome::Paid);
    let from_us = match reserve.outcome {
        Outcome::Held => reserve.answered_us,
        // Only the last read shows the order.
        _ => u64::MAX - 1,
    };
    let until_us = if is_stored || was_paid {
        Some(u64::MAX)
    } else {
        let cancel = payment.filter(|_| read.outcome == Outcome::Cancelled);
        cancel.map(|call| call.sent_us)
    };
    Claim { is_stored, promised_us: until_us.map(|until_us| from_us..until_us) }
}

/// The lengths of the gaps in which no buyer in any zone got a reservation. A gap that is open when
/// buyers stop arriving, at `sale_ends`, lasts until a waiting buyer is served.
pub fn gaps_in_sales(histories: &[History], sale_ends: Duration) -> Vec<Duration> {
    let calls = histories.iter().flat_map(|history| &history.calls);
    let served = calls.filter(|call| match call.action {
        Action::Read => false,
        Action::Reserve if call.outcome == Outcome::Held => true,
        _ => call.answered() >= sale_ends,
    });
    let mut times: Vec<Duration> = served.map(Call::answered).collect();
    times.sort();
    let after_end = times.iter().find(|time| **time >= sale_ends);
    let last = after_end.copied().unwrap_or(sale_ends);
    times.retain(|time| *time < sale_ends);
    times.insert(0, Duration::ZERO);
    times.push(last);
    let gaps = times.windows(2).filter_map(|pair| {
        let had_buyers = pair[0] + GAP_MIN < sale_ends;
        had_buyers.then(|| pair[1].saturating_sub(pair[0]))
    });
    gaps.filter(|gap| *gap > GAP_MIN).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Action::{Cancel, Read, Reserve, Settle};
    use crate::history::Order;
    use crate::history::Outcome::{Cancelled, Held, Missing, Paid, SoldOut};

    type Steps = &'static [(Action, Outcome)];

    const PAID: Steps = &[(Reserve, Held), (Settle, Paid), (Read, Paid)];
    const CANCELLED: Steps = &[(Reserve, Held), (Cancel, Cancelled), (Read, Cancelled)];
    const REFUSED: Steps = &[(Reserve, SoldOut), (Read, Missing)];

    /// A promotion of four units, whose orders have two units each.
    fn history(orders: &[Steps], remaining: i64) -> History {
        let calls = orders.iter().enumerate().flat_map(|(number, steps)| {
            steps.iter().map(move |(action, outcome)| Call {
                order: Order { id: format!("o{number}"), quantity: 2 },
                action: *action,
                sent_us: 0,
                answered_us: 0,
                attempts: 1,
                outcome: *outcome,
                remaining: None,
            })
        });
        History {
            promotion: "p".to_owned(),
            stock: 4,
            calls: calls.collect(),
            remaining: Some(remaining),
        }
    }

    /// The units oversold, the orders lost, the paid ones among them, and the other errors.
    fn counts(history: History) -> (u64, u64, u64, usize) {
        let found = judge(&[history]);
        let errors = found.other_errors.len();
        (found.oversold, found.lost, found.lost_paid, errors)
    }

    #[test]
    fn a_correct_sale_has_no_findings() {
        let found = judge(&[history(&[PAID, CANCELLED, PAID, REFUSED], 0)]);
        assert!(found.is_clean(), "{found:?}");
        assert_eq!((found.acknowledged, found.sold_out), (3, 1));
    }

    #[test]
    fn orders_beyond_the_stock_are_oversold() {
        assert_eq!(counts(history(&[PAID, PAID, PAID], -2)), (2, 0, 0, 0));
    }

    #[test]
    fn units_that_are_sold_again_before_their_cancel_are_oversold() {
        let mut history = history(&[CANCELLED, PAID, PAID], 0);
        history.calls[1].answered_us = 2;
        assert_eq!(counts(history.clone()), (0, 0, 0, 0));
        history.calls[1].sent_us = 1;
        assert_eq!(counts(history), (2, 0, 0, 0));
    }

    #[test]
    fn a_lost_payment_is_oversold_only_if_its_units_were_sold_again() {
        let lost: Steps = &[(Reserve, Held), (Settle, Paid), (Read, Missing)];
        assert_eq!(counts(history(&[lost, PAID], 2)), (0, 1, 1, 0));
        assert_eq!(counts(history(&[lost, PAID, PAID], 0)), (2, 1, 1, 0));
    }

    #[test]
    fn a_reservation_that_is_lost_before_its_payment_is_not_oversold() {
        let lost: Steps = &[(Reserve, Held), (Settle, Missing), (Read, Missing)];
        assert_eq!(counts(history(&[lost, PAID, PAID], 0)), (0, 1, 0, 0));
    }

    #[test]
    fn an_order_without_its_acknowledged_payment_or_cancellation_is_lost() {
        let unpaid: Steps = &[(Reserve, Held), (Settle, Paid), (Read, Held)];
        assert_eq!(counts(history(&[unpaid], 2)), (0, 1, 1, 0));
        let revived: Steps = &[(Reserve, Held), (Cancel, Cancelled), (Read, Held)];
        assert_eq!(counts(history(&[revived], 2)), (0, 1, 0, 0));
    }

    #[test]
    fn an_order_that_was_missing_for_a_while_is_lost() {
        let hidden: Steps = &[(Reserve, Held), (Settle, Missing), (Read, Paid)];
        assert_eq!(counts(history(&[hidden], 2)), (0, 1, 0, 0));
    }

    #[test]
    fn units_that_were_taken_or_released_twice_are_an_error() {
        assert_eq!(counts(history(&[PAID], 0)), (0, 0, 0, 1));
        assert_eq!(counts(history(&[PAID, CANCELLED], 4)), (0, 0, 0, 1));
    }

    #[test]
    fn a_refused_order_may_exist_only_after_an_attempt_with_an_unknown_outcome() {
        let mut history = history(&[&[(Reserve, SoldOut), (Read, Held)]], 2);
        assert_eq!(counts(history.clone()), (0, 0, 0, 1));
        history.calls[0].attempts = 2;
        assert_eq!(counts(history), (0, 0, 0, 0));
    }

    /// The gaps in milliseconds, in a sale of one second with reservations at these times.
    fn gaps_ms(times_ms: &[u64]) -> Vec<u128> {
        let reserved: Steps = &[(Reserve, Held)];
        let mut history = history(&vec![reserved; times_ms.len()], 0);
        for (call, time_ms) in history.calls.iter_mut().zip(times_ms) {
            call.answered_us = time_ms * 1000;
        }
        let gaps = gaps_in_sales(&[history], Duration::from_secs(1));
        gaps.iter().map(Duration::as_millis).collect()
    }

    #[test]
    fn only_long_times_between_reservations_are_gaps() {
        assert!(gaps_ms(&[200, 400, 600, 800]).is_empty());
        assert_eq!(gaps_ms(&[100, 400, 500, 900]), [300, 400]);
        assert_eq!(gaps_ms(&[]), [1000]);
    }

    #[test]
    fn a_gap_outlasts_the_sale_only_if_it_began_while_buyers_arrived() {
        assert_eq!(gaps_ms(&[100, 3000, 5000]), [2900]);
        assert!(gaps_ms(&[200, 400, 600, 800, 3000]).is_empty());
    }
}
