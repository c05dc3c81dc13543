//! Generates the steps of one connection.
//!
//! Invariant: a step depends on the seed, the connection's number and earlier responses, never on
//! time.

use std::collections::VecDeque;
use std::sync::Arc;

use super::{Behaviour, Name, Step, Workload};
use crate::chance::Chance;
use crate::ledger::Stripe;

/// How many granted orders a connection remembers in `mixed`, to confirm, cancel or read them
/// later.
const REMEMBERED_MAX: usize = 256;

/// The maximum number of retries in `retry` for an order whose outcome is unknown.
const REPEATS_MAX: u8 = 20;

/// Allocates one worker's order numbers, up to a limit.
#[derive(Debug)]
pub struct Orders {
    stripe: Stripe,
    left: u64,
    stride: u64,
}

impl Orders {
    /// Creates the source for worker number `worker` of `workers`, with at most `limit` orders.
    pub fn new(worker: u64, workers: u64, limit: u64) -> Self {
        Self {
            stripe: Stripe::new(worker, workers),
            left: limit,
            stride: workers,
        }
    }

    /// The worker's ledger.
    pub fn stripe(&mut self) -> &mut Stripe {
        &mut self.stripe
    }

    /// Returns the worker's ledger at the end of the run.
    pub fn into_stripe(self) -> Stripe {
        self.stripe
    }

    fn begin(&mut self) -> Option<u64> {
        self.left = self.left.checked_sub(1)?;
        Some(self.stripe.begin())
    }

    /// Allocates up to `most` orders. Returns the first number and the count.
    fn begin_many(&mut self, most: u32) -> Option<(u64, u32)> {
        let first = self.begin()?;
        let mut count = 1;
        while count < most && self.begin().is_some() {
            count += 1;
        }
        Some((first, count))
    }
}

/// The result of a step, as far as it affects the next steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// The request succeeded.
    Granted,
    /// The request was refused.
    Refused,
    /// The request may or may not have taken effect.
    Unknown,
}

/// The step generator of one connection.
#[derive(Debug)]
pub struct Script {
    workload: Arc<Workload>,
    chance: Chance,
    /// Steps to send before any new order, with their retry counts.
    to_do: VecDeque<(Step, u8)>,
    /// Orders granted on this connection and not yet confirmed or cancelled, oldest first.
    held: VecDeque<u64>,
    /// The retry counts of the retries in flight, oldest first.
    tries: VecDeque<(u64, u8)>,
}

impl Script {
    /// Creates the generator for connection number `connection`.
    pub fn new(workload: Arc<Workload>, connection: u64) -> Self {
        let chance = Chance::new(workload.seed.rotate_left(32), connection);
        Self {
            workload,
            chance,
            to_do: VecDeque::new(),
            held: VecDeque::new(),
            tries: VecDeque::new(),
        }
    }

    /// The next step; `None` when there are no more orders.
    pub fn next(&mut self, orders: &mut Orders) -> Option<Step> {
        if let Some((step, tried)) = self.to_do.pop_front() {
            if let Step::Repeat { order } = step {
                self.tries.push_back((order, tried));
            }
            return Some(step);
        }
        match self.workload.name {
            Name::Batch => {
                let (first, count) = orders.begin_many(self.workload.batch)?;
                let stride = orders.stride;
                Some(Step::Batch {
                    first,
                    count,
                    stride,
                })
            }
            Name::Mixed => self.next_mixed(orders),
            _ => Some(Step::Grab {
                order: orders.begin()?,
            }),
        }
    }

    /// Of 100 steps in `mixed`, 58 are grabs, 12 confirms, 10 cancels, 3 cancels before the grab,
    /// and 17 reads. A step that needs a granted order becomes a grab if there is none yet.
    fn next_mixed(&mut self, orders: &mut Orders) -> Option<Step> {
        match self.chance.below(100) {
            0..12 => {
                if let Some(order) = self.held.pop_front() {
                    let promotion = self.workload.items(order)[0].promotion;
                    return Some(Step::Confirm { order, promotion });
                }
            }
            12..22 => {
                // Half of the cancels are for recent orders. The other half are for old ones, some
                // of which have expired.
                let order = match self.chance.below(2) {
                    0 => self.held.pop_front(),
                    _ => self.held.pop_back(),
                };
                if let Some(order) = order {
                    let item = self.workload.items(order)[0];
                    return Some(Step::Cancel {
                        order,
                        item,
                        ahead: false,
                    });
                }
            }
            22..25 => {
                let order = orders.begin()?;
                let item = self.workload.items(order)[0];
                return Some(Step::Cancel {
                    order,
                    item,
                    ahead: true,
                });
            }
            25..32 => {
                let promotion = self.chance.below(u64::from(self.workload.promotions)) as u32;
                return Some(Step::ReadPromotion { promotion });
            }
            32..42 if !self.held.is_empty() => {
                let index = self.chance.below(self.held.len() as u64) as usize;
                let order = self.held[index];
                let promotion = self.workload.items(order)[0].promotion;
                return Some(Step::ReadOrder { order, promotion });
            }
            _ => {}
        }
        Some(Step::Grab {
            order: orders.begin()?,
        })
    }

    /// Whether no step is left. A response to a step in flight may still add one.
    pub fn is_done(&self, orders: &Orders) -> bool {
        self.to_do.is_empty() && orders.left == 0
    }

    /// Handles the result of a step.
    pub fn on_end(&mut self, step: &Step, ending: Ending) {
        match *step {
            Step::Grab { order } => self.on_grab(order, ending),
            Step::Repeat { order } => {
                let at = self.tries.iter().position(|(tried, _)| *tried == order);
                let tried = at.and_then(|at| self.tries.remove(at)).map_or(0, |t| t.1);
                if ending == Ending::Unknown && tried < REPEATS_MAX {
                    self.to_do.push_back((Step::Repeat { order }, tried + 1));
                }
            }
            // After a cancel in advance, send the order's late grab.
            Step::Cancel {
                order, ahead: true, ..
            } => self.to_do.push_back((Step::Grab { order }, 0)),
            _ => {}
        }
    }

    fn on_grab(&mut self, order: u64, ending: Ending) {
        match self.workload.name {
            Name::Retry => {
                let repeats = self.workload.behaviour(order) == Behaviour::Repeats;
                if repeats || ending == Ending::Unknown {
                    self.to_do.push_back((Step::Repeat { order }, 0));
                }
            }
            Name::Mixed if ending == Ending::Granted => {
                if self.held.len() == REMEMBERED_MAX {
                    self.held.pop_front();
                }
                self.held.push_back(order);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::Kind;

    fn script(name: Name) -> (Script, Orders) {
        let workload = Arc::new(Workload::new(name, 1));
        (Script::new(workload, 0), Orders::new(0, 1, 10_000))
    }

    #[test]
    fn orders_end_at_their_number() {
        let (mut script, _) = script(Name::Spread);
        let mut orders = Orders::new(1, 2, 2);
        assert_eq!(script.next(&mut orders), Some(Step::Grab { order: 1 }));
        assert_eq!(script.next(&mut orders), Some(Step::Grab { order: 3 }));
        assert!(script.is_done(&orders));
        assert_eq!(script.next(&mut orders), None);
    }

    #[test]
    fn a_batch_takes_what_is_left() {
        let (mut script, _) = script(Name::Batch);
        let mut orders = Orders::new(0, 2, 1_500);
        let counts: Vec<usize> = std::iter::from_fn(|| script.next(&mut orders))
            .map(|step| step.answers())
            .collect();
        assert_eq!(counts, [1_000, 500]);
    }

    #[test]
    fn an_unknown_outcome_is_asked_again_but_not_for_ever() {
        let (mut script, mut orders) = script(Name::Retry);
        let first = script.next(&mut orders).unwrap();
        script.on_end(&first, Ending::Unknown);
        let order = first.order(0).unwrap();
        for _ in 0..=REPEATS_MAX {
            let step = script.next(&mut orders).unwrap();
            assert_eq!(step, Step::Repeat { order });
            script.on_end(&step, Ending::Unknown);
        }
        assert_eq!(script.next(&mut orders).unwrap().kind(), Kind::Grab);
    }

    #[test]
    fn a_cancel_in_advance_is_followed_by_its_grab() {
        let (mut script, mut orders) = script(Name::Mixed);
        loop {
            let step = script.next(&mut orders).unwrap();
            script.on_end(&step, Ending::Refused);
            if let Step::Cancel {
                order, ahead: true, ..
            } = step
            {
                assert_eq!(script.next(&mut orders), Some(Step::Grab { order }));
                return;
            }
        }
    }

    #[test]
    fn mixed_does_all_kinds() {
        let (mut script, mut orders) = script(Name::Mixed);
        let mut seen = [0; 3];
        for _ in 0..1_000 {
            let step = script.next(&mut orders).unwrap();
            script.on_end(&step, Ending::Granted);
            match step.kind() {
                Kind::Confirm => seen[0] += 1,
                Kind::Cancel => seen[1] += 1,
                Kind::Read => seen[2] += 1,
                _ => {}
            }
        }
        assert!(seen.iter().all(|seen| *seen > 50), "{seen:?}");
    }
}
