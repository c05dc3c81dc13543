//! The audit of qiang's peers. It compares the orders and the stock that they store after a run
//! with the responses that the client received.

use super::{ClientView, Difference, Differences};
use crate::client::OrderState;
use crate::ledger::{GrabResult, LedgerEntry, RequestResult};
use crate::workload::OrderItem;

/// The stored orders that have been checked so far.
#[derive(Debug)]
pub struct StoredOrders<'a> {
    client: ClientView<'a>,
    /// Whether an order is stored, by order number.
    is_stored: Vec<bool>,
    /// The units of the orders that are not returned, by promotion number.
    taken: Vec<i64>,
    differences: Differences,
}

impl<'a> StoredOrders<'a> {
    /// Starts an audit.
    pub fn new(client: ClientView<'a>) -> Self {
        Self {
            client,
            is_stored: vec![false; client.ledger.end() as usize],
            taken: vec![0; client.workload.promotions as usize],
            differences: Differences::default(),
        }
    }

    /// Checks one stored order.
    pub fn check_order(&mut self, id: &str, item: OrderItem, state: OrderState) {
        let number = self.client.run.parse_order(id);
        let entry =
            number.map_or_else(LedgerEntry::default, |number| self.client.ledger.entry(number));

        let confirm = entry.confirm();
        let cancel = entry.cancel();
        let is_state_possible = match state {
            OrderState::Held => confirm != RequestResult::Done && cancel != RequestResult::Done,
            OrderState::Confirmed => confirm.is_possible() && cancel != RequestResult::Done,
            OrderState::Returned => cancel.is_possible() && confirm != RequestResult::Done,
        };
        let is_right = is_state_possible
            && entry.grab().as_request().is_possible()
            && number.is_some_and(|number| self.client.workload.items(number)[..] == [item]);

        if !is_right {
            let promotion = self.client.run.promotion(item.promotion);
            let stored = format!("{state:?} with {promotion}:{}", item.quantity);
            self.differences.push(wrong_record(id.to_owned(), &stored, entry));
        }

        if let Some(is_stored) = number.and_then(|number| self.is_stored.get_mut(number as usize)) {
            *is_stored = true;
        }
        if state != OrderState::Returned {
            self.taken[item.promotion as usize] += i64::from(item.quantity);
        }
    }

    /// Checks a promotion's remaining units, after all its orders.
    pub fn check_stock(&mut self, promotion: u32, reported: i64) {
        let expected = i64::from(self.client.workload.quantity) - self.taken[promotion as usize];
        if reported != expected || reported < 0 {
            self.differences.push(Difference::WrongStock {
                promotion: self.client.run.promotion(promotion),
                reported,
                expected,
            });
        }
    }

    /// Checks that no acknowledged order is missing, and returns all differences.
    pub fn finish(mut self) -> Differences {
        for (number, entry) in self.client.ledger.orders() {
            let order = || self.client.run.order(number);
            match entry.grab() {
                GrabResult::Granted if !self.is_stored[number as usize] => {
                    self.differences.push(wrong_record(order(), "nothing", entry));
                }
                GrabResult::Contradicted => {
                    self.differences.push(Difference::Contradicted(order()));
                }
                _ if entry.had_stale_read() => {
                    self.differences.push(Difference::StaleRead(order()));
                }
                _ => {}
            }
        }
        self.differences
    }
}

fn wrong_record(order: String, stored: &str, entry: LedgerEntry) -> Difference {
    let grab = entry.grab();
    let confirm = entry.confirm();
    let cancel = entry.cancel();
    Difference::WrongRecord {
        order,
        stored: stored.to_lowercase(),
        responses: format!("grab {grab:?}, confirm {confirm:?}, cancel {cancel:?}").to_lowercase(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::OrderState::{Confirmed, Held, Returned};
    use crate::ids::RunId;
    use crate::ledger::{RunLedger, WorkerLedger};
    use crate::workload::{Workload, WorkloadKind};

    /// Audits a sale of 100 units. Order 0 was confirmed, order 1 cancelled, and order 2 refused.
    fn audit(stored: &[(u64, u32, OrderState)], stock: i64) -> String {
        let mut stripe = WorkerLedger::new(0, 1);
        for grab in [GrabResult::Granted, GrabResult::Granted, GrabResult::Refused] {
            let order = stripe.begin();
            stripe.entry(order).on_grab(grab);
        }
        stripe.entry(0).on_confirm(RequestResult::Done);
        stripe.entry(1).on_cancel(RequestResult::Done);
        let (run, ledger) = (&RunId::now(), &RunLedger::new(vec![stripe]));
        let workload = &Workload::new(WorkloadKind::Stampede, 1);
        let mut audit = StoredOrders::new(ClientView { run, workload, ledger });
        for &(order, quantity, state) in stored {
            let promotion = 0;
            audit.check_order(&run.order(order), OrderItem { promotion, quantity }, state);
        }
        audit.check_stock(0, stock);
        audit.finish().to_string()
    }

    #[test]
    fn every_fault_of_a_script_is_found() {
        let (paid, cancelled) = ((0, 1, Confirmed), (1, 1, Returned));
        assert!(audit(&[paid, cancelled], 99).contains("0 differences"));
        for (stored, stock, expected) in [
            (&[cancelled][..], 100, "-0 is stored as nothing"),
            (&[(0, 1, Held), cancelled], 99, "-0 is stored as held"),
            (&[paid, (1, 1, Held)], 98, "-1 is stored as held"),
            (&[(0, 2, Confirmed), cancelled], 98, "-p0:2, but"),
            (&[paid, cancelled, (2, 1, Held)], 98, "grab refused"),
            (&[paid, cancelled, (9, 1, Held)], 98, "grab unsent"),
            (&[paid, cancelled], 98, "orders leave 99"),
        ] {
            let found = audit(stored, stock);
            assert!(found.contains("1 difference:") && found.contains(expected), "{found}");
        }
    }
}
