//! The audit of TigerBeetle. It reads the item's transfers as orders, and checks them like those of
//! the other peers.
//!
//! Invariant: every stored debit of the item is compared with the responses, and so is its balance.

use std::collections::BTreeMap;

use crate::audit::{ClientView, Difference, Differences, StoredOrders};
use crate::client::OrderState;
use crate::ledger::RequestResult;
use crate::workload::OrderItem;

/// Reads the output of `buyers list`.
#[derive(Debug, Default)]
pub struct StoredTransfers {
    orders: BTreeMap<u64, OrderUnits>,
    /// The units that the item's account has left.
    remaining: i64,
    /// The account's posted debits.
    sold: i64,
}

/// The sums of one order's transfers.
#[derive(Debug, Default, Clone, Copy)]
struct OrderUnits {
    reserved: u32,
    posted: u32,
    /// Units in transfers of a kind that no buyer sends.
    other: u32,
}

impl StoredTransfers {
    /// Adds a transfer or the balance. Returns `None` if the line is neither.
    pub fn on_line(&mut self, word: &str, numbers: &[u64]) -> Option<()> {
        if let ("stock", &[supplied, held, sold]) = (word, numbers) {
            self.sold = sold.cast_signed();
            self.remaining = supplied.wrapping_sub(held).wrapping_sub(sold).cast_signed();
            return Some(());
        }

        let [order, units] = numbers.try_into().ok()?;
        let order = self.orders.entry(order).or_default();
        let sum = match word {
            "reserve" => &mut order.reserved,
            "post" => &mut order.posted,
            "other" => &mut order.other,
            _ => return None,
        };
        *sum = sum.saturating_add(units.try_into().unwrap_or(u32::MAX));
        Some(())
    }

    /// Compares what is stored with the responses that the client received.
    pub fn audit(&self, client: ClientView<'_>) -> Differences {
        let mut stored = StoredOrders::new(client);
        for (order, units) in &self.orders {
            let item = OrderItem { promotion: 0, quantity: units.reserved };
            let state = match units.posted {
                0 => OrderState::Held,
                _ => OrderState::Confirmed,
            };
            stored.check_order(&client.run.order(*order), item, state);
        }
        stored.check_stock(0, self.remaining);
        let mut differences = stored.finish();

        for (order, units) in &self.orders {
            if units.other > 0 || ![0, units.reserved].contains(&units.posted) {
                differences.push(Difference::WrongRecord {
                    order: client.run.order(*order),
                    stored: format!(
                        "{} pending, {} posted and {} other units",
                        units.reserved, units.posted, units.other
                    ),
                    responses: "at most one pending transfer and its post".to_owned(),
                });
            }
        }

        let paid = client
            .ledger
            .orders()
            .filter(|(_, entry)| entry.confirm() == RequestResult::Done)
            .count();
        let paid = i64::try_from(paid).unwrap_or(i64::MAX);
        if self.sold != paid {
            differences.push(Difference::NotAsAcknowledged {
                promotion: client.run.promotion(0),
                counter: "debits_posted",
                reported: self.sold,
                least: paid,
                most: paid,
            });
        }

        differences
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::load::LoadRecorder;
    use super::*;
    use crate::drive::RunLimit;
    use crate::ids::RunId;
    use crate::workload::{Workload, WorkloadKind};

    /// Audits a sale in which orders 0 and 1 were reserved, and order 0 was paid.
    fn audit(quantity: u32, transfers: &[(&str, u64)], held: u64, sold: u64) -> String {
        let mut recorder = LoadRecorder::new(Duration::ZERO, RunLimit::Orders(2));
        recorder.on_line("reserve", &[0, 2, 0, 1]).unwrap();
        recorder.on_line("post", &[0, 1, 1, 2]).unwrap();
        let mut stored = StoredTransfers::default();
        for (word, order) in transfers {
            stored.on_line(word, &[*order, 1]).unwrap();
        }
        let balance = [quantity.into(), held, sold];
        stored.on_line("stock", &balance).unwrap();
        let client = ClientView {
            run: &RunId::now(),
            workload: &Workload { quantity, ..Workload::new(WorkloadKind::Purchase, 1) },
            ledger: &recorder.finish().ledger,
        };
        stored.audit(client).to_string()
    }

    const CORRECT: [(&str, u64); 3] = [("reserve", 0), ("reserve", 1), ("post", 0)];

    #[test]
    fn a_correct_sale_has_no_difference() {
        assert_eq!(audit(2, &CORRECT, 1, 1), "the audit found 0 differences:");
    }

    #[test]
    fn every_planted_fault_is_found() {
        let with = |transfer| [&CORRECT[..], &[transfer]].concat();
        let lost_reserve = vec![("reserve", 0), ("post", 0)];
        for (transfers, held, sold, expected) in [
            (lost_reserve, 0, 1, "-1 is stored as nothing"),
            (CORRECT[..2].to_vec(), 2, 0, "-0 is stored as held"),
            (with(("reserve", 1)), 2, 1, "-p0:2, but"),
            (with(("reserve", 7)), 2, 1, "grab unsent"),
            (with(("post", 1)), 0, 2, "-1 is stored as confirmed"),
            (with(("post", 0)), 1, 1, "1 pending, 2 posted"),
            (with(("other", 1)), 1, 1, "1 other units"),
            (CORRECT.to_vec(), 0, 1, "has 9 units"),
            (CORRECT.to_vec(), 2, 0, "debits_posted is 0"),
        ] {
            let found = audit(10, &transfers, held, sold);
            assert!(found.contains(expected), "{expected}: {found}");
        }
    }

    #[test]
    fn an_oversell_is_found_although_all_was_acknowledged() {
        let found = audit(1, &CORRECT, 1, 1);
        assert!(found.contains("has -1 units"), "{found}");
    }
}
