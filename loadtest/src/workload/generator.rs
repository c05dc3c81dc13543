//! Generates the requests of one connection. The code calls each request a step.
//!
//! Invariant: a request depends on the seed, the connection's number and earlier responses, never
//! on time.

use std::collections::VecDeque;
use std::sync::Arc;

use super::{Behaviour, LoadStep, OrderRange, Workload, WorkloadKind};
use crate::client::ResponseStatus;
use crate::ledger::WorkerLedger;
use crate::rng::SeededRng;

/// How many granted orders a connection remembers in the `mixed` workload, to confirm, cancel or
/// read them later.
const REMEMBERED_MAX: usize = 256;

/// How often `retry` retries an order, and `purchase` a settle, at most.
const RETRIES_MAX: u8 = 20;

/// How often a buyer in `rush` loads the product page before the grab.
const PAGE_READS: usize = 3;

/// Allocates one worker's order numbers, up to a limit.
#[derive(Debug)]
pub struct OrderSource {
    stripe: WorkerLedger,
    left: u64,
    stride: u64,
}

impl OrderSource {
    /// Creates the source for worker number `worker` of `workers`, with at most `limit` orders.
    pub fn new(worker: u64, workers: u64, limit: u64) -> Self {
        Self { stripe: WorkerLedger::new(worker, workers), left: limit, stride: workers }
    }

    /// The worker's ledger.
    pub fn stripe(&mut self) -> &mut WorkerLedger {
        &mut self.stripe
    }

    /// Returns the worker's ledger at the end of the run.
    pub fn into_stripe(self) -> WorkerLedger {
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

/// The result of a request, with only the detail needed to choose the next requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepResult {
    /// The request succeeded.
    Granted,
    /// The request was refused.
    Refused,
    /// The request may or may not have taken effect.
    Unknown,
}

/// The request generator of one connection.
#[derive(Debug)]
pub struct StepGenerator {
    workload: Arc<Workload>,
    rng: SeededRng,
    /// Requests to send before any new order, with their retry counts.
    queued: VecDeque<(LoadStep, u8)>,
    /// Orders granted on this connection and not yet confirmed or cancelled, oldest first.
    held: VecDeque<u64>,
    /// The retry counts of the retries in flight, oldest first.
    retry_counts: VecDeque<(u64, u8)>,
}

impl StepGenerator {
    /// Creates the generator for connection number `connection`.
    pub fn new(workload: Arc<Workload>, connection: u64) -> Self {
        let rng = SeededRng::new(workload.seed.rotate_left(32), connection);
        Self {
            workload,
            rng,
            queued: VecDeque::new(),
            held: VecDeque::new(),
            retry_counts: VecDeque::new(),
        }
    }

    /// The next request, or `None` when there are no more orders.
    pub fn next(&mut self, orders: &mut OrderSource) -> Option<LoadStep> {
        if let Some((step, retries)) = self.queued.pop_front() {
            if let LoadStep::Repeat { order } = step {
                self.retry_counts.push_back((order, retries));
            }
            return Some(step);
        }

        match self.workload.name {
            WorkloadKind::Batch | WorkloadKind::Library => {
                let (first, count) = orders.begin_many(self.workload.batch)?;
                Some(LoadStep::Batch { first, count, stride: orders.stride })
            }

            WorkloadKind::Purchase => {
                let (first, count) = orders.begin_many(self.workload.batch)?;
                let orders = OrderRange { first, count, stride: orders.stride };
                Some(LoadStep::Reserve { orders })
            }

            WorkloadKind::Mixed => self.next_mixed(orders),
            WorkloadKind::Confirm => {
                let order = orders.begin()?;
                let promotion = self.workload.items(order)[0].promotion;
                self.queued.push_back((LoadStep::Confirm { order, promotion }, 0));
                Some(LoadStep::Grab { order })
            }

            WorkloadKind::Read => {
                // This workload has no orders, so the limit counts its reads.
                orders.left = orders.left.checked_sub(1)?;
                let promotion = self.rng.below(u64::from(self.workload.promotions)) as u32;
                Some(LoadStep::ReadPromotion { promotion })
            }

            WorkloadKind::Checkout => Some(self.begin_checkout(orders.begin()?)),
            WorkloadKind::Rush => Some(self.begin_rush(orders.begin()?)),
            _ => Some(LoadStep::Grab { order: orders.begin()? }),
        }
    }

    /// Returns the first read of a buyer in `rush`, and queues the other reads and the grab.
    fn begin_rush(&mut self, order: u64) -> LoadStep {
        let promotion = self.workload.items(order)[0].promotion;
        let read = LoadStep::ReadPromotion { promotion };
        self.queued.extend(std::iter::repeat_n((read.clone(), 0), PAGE_READS - 1));
        self.queued.push_back((LoadStep::Grab { order }, 0));
        read
    }

    /// Returns the first of a buyer's four requests in `checkout`, and queues the others. They do
    /// not wait for responses, because a server executes a connection's requests in order.
    fn begin_checkout(&mut self, order: u64) -> LoadStep {
        let item = self.workload.items(order)[0];
        let promotion = item.promotion;
        let close = if self.workload.is_paid(order) {
            LoadStep::Confirm { order, promotion }
        } else {
            LoadStep::Cancel { order, item, ahead: false }
        };

        let steps = [LoadStep::Grab { order }, close, LoadStep::ReadOrder { order, promotion }];
        self.queued.extend(steps.map(|step| (step, 0)));
        LoadStep::ReadPromotion { promotion }
    }

    /// Chooses a request for the `mixed` workload: 58 % grabs, 12 % confirms, 10 % cancels, 3 %
    /// cancels that precede their grab, and 17 % reads. If the request needs a granted order and
    /// there is none yet, a grab is sent instead.
    fn next_mixed(&mut self, orders: &mut OrderSource) -> Option<LoadStep> {
        match self.rng.below(100) {
            0..12 => {
                if let Some(order) = self.held.pop_front() {
                    let promotion = self.workload.items(order)[0].promotion;
                    return Some(LoadStep::Confirm { order, promotion });
                }
            }

            12..22 => {
                // Half of the cancels are for recent orders. The other half are for old ones, some
                // of which have expired.
                let order = match self.rng.below(2) {
                    0 => self.held.pop_front(),
                    _ => self.held.pop_back(),
                };
                if let Some(order) = order {
                    let item = self.workload.items(order)[0];
                    return Some(LoadStep::Cancel { order, item, ahead: false });
                }
            }

            22..25 => {
                let order = orders.begin()?;
                let item = self.workload.items(order)[0];
                return Some(LoadStep::Cancel { order, item, ahead: true });
            }

            25..32 => {
                let promotion = self.rng.below(u64::from(self.workload.promotions)) as u32;
                return Some(LoadStep::ReadPromotion { promotion });
            }

            32..42 if !self.held.is_empty() => {
                let index = self.rng.below(self.held.len() as u64) as usize;
                let order = self.held[index];
                let promotion = self.workload.items(order)[0].promotion;
                return Some(LoadStep::ReadOrder { order, promotion });
            }

            _ => {}
        }

        Some(LoadStep::Grab { order: orders.begin()? })
    }

    /// Whether no request is left to send. The response to a request in flight may still add one.
    pub fn is_done(&self, orders: &OrderSource) -> bool {
        self.queued.is_empty() && orders.left == 0
    }

    /// Handles the result of a request.
    pub fn on_end(&mut self, step: &LoadStep, step_result: StepResult) {
        match *step {
            LoadStep::Grab { order } => self.on_grab(order, step_result),
            LoadStep::Repeat { order } => {
                let retries = self
                    .retry_counts
                    .iter()
                    .position(|(retried_order, _)| *retried_order == order)
                    .and_then(|index| self.retry_counts.remove(index))
                    .map_or(0, |(_, retries)| retries);
                if step_result == StepResult::Unknown && retries < RETRIES_MAX {
                    self.queued.push_back((LoadStep::Repeat { order }, retries + 1));
                }
            }
            // This cancel was sent before the order's grab. Now send the grab.
            LoadStep::Cancel { order, ahead: true, .. } => {
                self.queued.push_back((LoadStep::Grab { order }, 0));
            }
            _ => {}
        }
    }

    /// Queues the settles that a response calls for: those of granted reserves, and those that
    /// have no result yet.
    pub fn queue_settles(&mut self, step: &LoadStep, responses: &[ResponseStatus]) {
        let (sent, retries, is_due): (_, _, fn(ResponseStatus) -> bool) = match *step {
            LoadStep::Reserve { orders } => (orders, 0, ResponseStatus::is_success),
            LoadStep::Settle { orders, retries } if retries < RETRIES_MAX => {
                (orders, retries + 1, ResponseStatus::is_temporary)
            }
            _ => return,
        };

        let mut index = 0;
        for group in responses.chunk_by(|one, next| is_due(*one) == is_due(*next)) {
            if is_due(group[0]) {
                let orders =
                    OrderRange { first: sent.order(index), count: group.len() as u32, ..sent };
                self.queued.push_back((LoadStep::Settle { orders, retries }, 0));
            }
            index += group.len();
        }
    }

    fn on_grab(&mut self, order: u64, step_result: StepResult) {
        match self.workload.name {
            WorkloadKind::Retry => {
                let repeats = self.workload.behaviour(order) == Behaviour::Repeats;
                if repeats || step_result == StepResult::Unknown {
                    self.queued.push_back((LoadStep::Repeat { order }, 0));
                }
            }

            WorkloadKind::Mixed if step_result == StepResult::Granted => {
                if self.held.len() == REMEMBERED_MAX {
                    self.held.pop_front();
                }
                self.held.push_back(order);
            }

            // Each order of another promotion is paid when the connection gets its next one.
            WorkloadKind::Opening
                if step_result == StepResult::Granted && !self.workload.is_in_opening(order) =>
            {
                if let Some(order) = self.held.pop_front() {
                    let promotion = self.workload.items(order)[0].promotion;
                    self.queued.push_back((LoadStep::Confirm { order, promotion }, 0));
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
    use crate::client::ResponseCode;
    use crate::workload::RequestKind;

    fn generator(name: WorkloadKind) -> (StepGenerator, OrderSource) {
        let workload = Arc::new(Workload::new(name, 1));
        (StepGenerator::new(workload, 0), OrderSource::new(0, 1, 10_000))
    }

    #[test]
    fn orders_stop_at_their_limit() {
        let (mut generator, _) = generator(WorkloadKind::Spread);
        let mut orders = OrderSource::new(1, 2, 2);
        assert_eq!(generator.next(&mut orders), Some(LoadStep::Grab { order: 1 }));
        assert_eq!(generator.next(&mut orders), Some(LoadStep::Grab { order: 3 }));
        assert!(generator.is_done(&orders));
        assert_eq!(generator.next(&mut orders), None);
    }

    #[test]
    fn a_batch_takes_what_is_left() {
        let (mut generator, _) = generator(WorkloadKind::Batch);
        let mut orders = OrderSource::new(0, 2, 1_500);
        let counts: Vec<usize> = std::iter::from_fn(|| generator.next(&mut orders))
            .map(|step| step.responses())
            .collect();
        assert_eq!(counts, [1_000, 500]);
    }

    #[test]
    fn an_unknown_outcome_is_retried_up_to_a_limit() {
        let (mut generator, mut orders) = generator(WorkloadKind::Retry);
        let first = generator.next(&mut orders).unwrap();
        generator.on_end(&first, StepResult::Unknown);
        let order = first.order(0).unwrap();
        for _ in 0..=RETRIES_MAX {
            let step = generator.next(&mut orders).unwrap();
            assert_eq!(step, LoadStep::Repeat { order });
            generator.on_end(&step, StepResult::Unknown);
        }
        assert_eq!(generator.next(&mut orders).unwrap().kind(), RequestKind::Grab);
    }

    #[test]
    fn a_granted_reserve_is_settled_until_there_is_a_result() {
        let (mut generator, _) = generator(WorkloadKind::Purchase);
        let mut after = |step: LoadStep, statuses: &[u16]| -> Vec<LoadStep> {
            let response = |status: &u16| ResponseStatus::new(*status, ResponseCode::OTHER);
            generator.queue_settles(&step, &statuses.iter().map(response).collect::<Vec<_>>());
            std::iter::from_fn(|| generator.next(&mut OrderSource::new(0, 2, 0))).collect()
        };
        let range = |first, count| OrderRange { first, count, stride: 2 };
        let settle =
            |first, count, retries| LoadStep::Settle { orders: range(first, count), retries };
        let orders = range(0, 5);
        let settles = after(LoadStep::Reserve { orders }, &[200, 200, 409, 504, 200]);
        assert_eq!(settles, [settle(0, 2, 0), settle(8, 1, 0)]);
        assert_eq!(after(settle(0, 5, 0), &[200, 0, 429, 503, 404]), [settle(2, 3, 1)]);
        assert_eq!(after(settle(0, 1, RETRIES_MAX), &[503]), []);
    }

    #[test]
    fn a_cancel_in_advance_is_followed_by_its_grab() {
        let (mut generator, mut orders) = generator(WorkloadKind::Mixed);
        loop {
            let step = generator.next(&mut orders).unwrap();
            generator.on_end(&step, StepResult::Refused);
            if let LoadStep::Cancel { order, ahead: true, .. } = step {
                assert_eq!(generator.next(&mut orders), Some(LoadStep::Grab { order }));
                return;
            }
        }
    }

    #[test]
    fn checkout_has_its_documented_mix() {
        let (mut generator, mut orders) = generator(WorkloadKind::Checkout);
        let steps: Vec<_> = std::iter::from_fn(|| generator.next(&mut orders)).collect();
        assert_eq!(steps.len(), 40_000);
        let mut confirms = 0;
        for (order, buyer) in (0..).zip(steps.chunks(4)) {
            assert!(matches!(
                buyer,
                [
                    LoadStep::ReadPromotion { .. },
                    LoadStep::Grab { .. },
                    LoadStep::Confirm { .. } | LoadStep::Cancel { ahead: false, .. },
                    LoadStep::ReadOrder { .. }
                ]
            ));
            assert!(buyer[1..].iter().all(|step| step.order(0) == Some(order)));
            confirms += u32::from(buyer[2].kind() == RequestKind::Confirm);
        }
        assert!((7_850..8_150).contains(&confirms), "{confirms}");
    }

    #[test]
    fn mixed_does_all_kinds() {
        let (mut generator, mut orders) = generator(WorkloadKind::Mixed);
        let mut seen = [0; 3];
        for _ in 0..1_000 {
            let step = generator.next(&mut orders).unwrap();
            generator.on_end(&step, StepResult::Granted);
            match step.kind() {
                RequestKind::Confirm => seen[0] += 1,
                RequestKind::Cancel => seen[1] += 1,
                RequestKind::Read => seen[2] += 1,
                _ => {}
            }
        }
        assert!(seen.iter().all(|seen| *seen > 50), "{seen:?}");
    }
}
