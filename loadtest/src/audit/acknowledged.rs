//! Compares each promotion's counters with the units that the server acknowledged. This check does
//! not use the flows.
//!
//! Invariant: only a request with an unknown outcome, or an expiry, gives a counter any tolerance.

use super::{ClientView, Difference, Differences};
use crate::ids::RunId;
use crate::ledger::RequestResult;
use crate::sale::PromotionCounters;

/// The lowest and highest value that a counter may have.
#[derive(Debug, Clone, Copy, Default)]
struct UnitRange {
    least: i64,
    most: i64,
}

impl UnitRange {
    fn add(&mut self, units: u32, is_certain: bool, is_possible: bool) {
        self.least += i64::from(units) * i64::from(is_certain);
        self.most += i64::from(units) * i64::from(is_possible);
    }
}

/// The ranges of `granted`, `confirmed` and `returned`, by promotion number.
#[derive(Debug)]
pub(super) struct AcknowledgedUnits {
    run: RunId,
    promotions: Vec<[UnitRange; 3]>,
}

impl AcknowledgedUnits {
    /// Adds up the client's ledger. No workload cancels a confirmed order.
    pub(super) fn of(client: ClientView<'_>) -> Self {
        let mut promotions = vec![[UnitRange::default(); 3]; client.workload.promotions as usize];
        let is_done = |result| result == RequestResult::Done;
        for (order, entry) in client.ledger.orders() {
            let grab = entry.grab().as_request();
            let confirm = entry.confirm();
            let cancel = entry.cancel();
            if !grab.is_possible() {
                continue;
            }

            for item in client.workload.items(order) {
                let [granted, confirmed, returned] = &mut promotions[item.promotion as usize];
                granted.add(item.quantity, is_done(grab), true);
                confirmed.add(item.quantity, is_done(confirm), confirm.is_possible());
                let may_return = cancel.is_possible() || client.workload.expires(item.promotion);
                returned.add(item.quantity, is_done(grab) && is_done(cancel), may_return);
            }
        }

        Self { run: *client.run, promotions }
    }

    /// Reports every counter that is outside its range. `reported` is indexed by promotion number.
    pub(super) fn check(&self, reported: &[PromotionCounters], differences: &mut Differences) {
        for (number, (ranges, reported)) in (0..).zip(self.promotions.iter().zip(reported)) {
            let counters = [
                ("granted", reported.granted),
                ("confirmed", reported.confirmed),
                ("returned", reported.returned),
            ];
            for (UnitRange { least, most }, (counter, reported)) in
                (*ranges).into_iter().zip(counters)
            {
                if !(least..=most).contains(&reported) {
                    differences.push(Difference::NotAsAcknowledged {
                        promotion: self.run.promotion(number),
                        counter,
                        reported,
                        least,
                        most,
                    });
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::RequestResult::{Done, Refused, Unknown, Unsent};
    use crate::ledger::{GrabResult, RunLedger, WorkerLedger};
    use crate::workload::{Workload, WorkloadKind};

    /// The counters that are reported as wrong. There are six granted orders of one unit each.
    fn wrong_counters(granted: i64, confirmed: i64, returned: i64) -> Vec<&'static str> {
        let mut stripe = WorkerLedger::new(0, 1);
        for (confirm, cancel) in [
            (Done, Unsent),
            (Done, Unsent),
            (Unknown, Unsent),
            (Refused, Unsent),
            (Unsent, Done),
            (Unsent, Refused),
        ] {
            let order = stripe.begin();
            stripe.entry(order).on_grab(GrabResult::Granted);
            stripe.entry(order).on_confirm(confirm);
            stripe.entry(order).on_cancel(cancel);
        }
        let acknowledged = AcknowledgedUnits::of(ClientView {
            run: &RunId::now(),
            workload: &Workload::new(WorkloadKind::Hot, 1),
            ledger: &RunLedger::new(vec![stripe]),
        });
        let reported =
            PromotionCounters { confirmed, granted, returned, ..PromotionCounters::default() };
        let mut differences = Differences::default();
        acknowledged.check(&[reported], &mut differences);
        let counter = |difference: &Difference| match difference {
            Difference::NotAsAcknowledged { counter, .. } => *counter,
            other => panic!("{other}"),
        };
        differences.first().iter().map(counter).collect()
    }

    #[test]
    fn only_an_unknown_outcome_may_count_either_way() {
        assert!(wrong_counters(6, 2, 1).is_empty() && wrong_counters(6, 3, 1).is_empty());
        assert_eq!(wrong_counters(5, 1, 0), ["granted", "confirmed", "returned"]);
        assert_eq!(wrong_counters(7, 4, 2), ["granted", "confirmed", "returned"]);
    }
}
