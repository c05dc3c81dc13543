//! The client's record of every order that it sent, in one byte per order.
//!
//! Invariant: an acknowledgement is never overwritten by a weaker result. A response that
//! contradicts an acknowledgement is recorded as a contradiction, which the audit reports.

/// The combined result of all attempts to grab an order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrabResult {
    /// The grab was never sent.
    Unsent,
    /// The server acknowledged a grant.
    Granted,
    /// Every attempt was refused.
    Refused,
    /// An attempt may have been granted: it got no response, or its outcome was reported as
    /// unknown.
    Unknown,
    /// The server acknowledged a grant, and a later response denied it.
    Contradicted,
}

/// The combined result of all attempts to confirm, or to cancel, an order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestResult {
    /// The request was never sent.
    Unsent,
    /// The server acknowledged the request.
    Done,
    /// The server refused the request.
    Refused,
    /// The request may have taken effect.
    Unknown,
}

impl GrabResult {
    /// The result as a request: done if any attempt was granted.
    pub fn as_request(self) -> RequestResult {
        match self {
            GrabResult::Unsent => RequestResult::Unsent,
            GrabResult::Granted | GrabResult::Contradicted => RequestResult::Done,
            GrabResult::Refused => RequestResult::Refused,
            GrabResult::Unknown => RequestResult::Unknown,
        }
    }
}

impl RequestResult {
    /// Whether the request took effect or may have.
    pub fn is_possible(self) -> bool {
        matches!(self, RequestResult::Done | RequestResult::Unknown)
    }
}

/// The record of one order: three bits for its grab, two bits each for confirm and cancel, and one
/// for a stale read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LedgerEntry(u8);

const GRAB_RESULTS: [GrabResult; 5] = [
    GrabResult::Unsent,
    GrabResult::Granted,
    GrabResult::Refused,
    GrabResult::Unknown,
    GrabResult::Contradicted,
];
const REQUEST_RESULTS: [RequestResult; 4] =
    [RequestResult::Unsent, RequestResult::Done, RequestResult::Refused, RequestResult::Unknown];
const GRAB_MASK: u8 = 0b111;
const CONFIRM_SHIFT: u8 = 3;
const CANCEL_SHIFT: u8 = 5;
const RESULT_MASK: u8 = 0b11;
const STALE_READ: u8 = 1 << 7;

impl LedgerEntry {
    /// The result of the grab.
    pub fn grab(self) -> GrabResult {
        GRAB_RESULTS[usize::from(self.0 & GRAB_MASK)]
    }

    /// The result of the confirm.
    pub fn confirm(self) -> RequestResult {
        self.result_at(CONFIRM_SHIFT)
    }

    /// The result of the cancel.
    pub fn cancel(self) -> RequestResult {
        self.result_at(CANCEL_SHIFT)
    }

    /// Merges in the result of a grab attempt.
    pub fn on_grab(&mut self, latest: GrabResult) {
        let merged = match (self.grab(), latest) {
            (GrabResult::Contradicted, _) | (_, GrabResult::Contradicted) => {
                GrabResult::Contradicted
            }
            (GrabResult::Granted, _) | (_, GrabResult::Granted) => GrabResult::Granted,
            (GrabResult::Unknown, _) | (_, GrabResult::Unknown) => GrabResult::Unknown,
            (GrabResult::Refused, _) | (_, GrabResult::Refused) => GrabResult::Refused,
            (GrabResult::Unsent, GrabResult::Unsent) => GrabResult::Unsent,
        };
        self.0 = (self.0 & !GRAB_MASK) | merged as u8;
    }

    /// Merges in the result of a confirm attempt.
    pub fn on_confirm(&mut self, latest: RequestResult) {
        self.merge_result(CONFIRM_SHIFT, latest);
    }

    /// Merges in the result of a cancel attempt.
    pub fn on_cancel(&mut self, latest: RequestResult) {
        self.merge_result(CANCEL_SHIFT, latest);
    }

    /// Whether a response showed the order without a confirm or cancel that was acknowledged.
    pub fn had_stale_read(self) -> bool {
        self.0 & STALE_READ != 0
    }

    /// Records a stale read.
    pub fn on_stale_read(&mut self) {
        self.0 |= STALE_READ;
    }

    fn result_at(self, shift: u8) -> RequestResult {
        REQUEST_RESULTS[usize::from(self.0 >> shift & RESULT_MASK)]
    }

    fn merge_result(&mut self, shift: u8, latest: RequestResult) {
        let merged = match (self.result_at(shift), latest) {
            (RequestResult::Done, _) | (_, RequestResult::Done) => RequestResult::Done,
            (RequestResult::Unknown, _) | (_, RequestResult::Unknown) => RequestResult::Unknown,
            (RequestResult::Refused, _) | (_, RequestResult::Refused) => RequestResult::Refused,
            (RequestResult::Unsent, RequestResult::Unsent) => RequestResult::Unsent,
        };
        self.0 = (self.0 & !(RESULT_MASK << shift)) | ((merged as u8) << shift);
    }
}

/// The ledger of one worker. With n workers, each uses every n-th order number, so the workers need
/// no coordination.
#[derive(Debug)]
pub struct WorkerLedger {
    worker: u64,
    workers: u64,
    entries: Vec<LedgerEntry>,
}

impl WorkerLedger {
    /// Creates the ledger for the order numbers `worker`, `worker + workers`, `worker + 2 *
    /// workers`, and so on.
    pub fn new(worker: u64, workers: u64) -> Self {
        assert!(worker < workers, "workers are numbered from 0");
        Self { worker, workers, entries: Vec::new() }
    }

    /// Allocates the next order number.
    pub fn begin(&mut self) -> u64 {
        let number = self.entries.len() as u64 * self.workers + self.worker;
        self.entries.push(LedgerEntry::default());
        number
    }

    /// The number of orders allocated.
    pub fn begun(&self) -> u64 {
        self.entries.len() as u64
    }

    /// The entry of one of this worker's orders.
    pub fn entry(&mut self, order: u64) -> &mut LedgerEntry {
        debug_assert_eq!(order % self.workers, self.worker);
        &mut self.entries[(order / self.workers) as usize]
    }
}

/// The ledger of a whole run.
#[derive(Debug)]
pub struct RunLedger {
    stripes: Vec<WorkerLedger>,
}

impl RunLedger {
    /// Combines the ledgers of all workers.
    pub fn new(mut stripes: Vec<WorkerLedger>) -> Self {
        stripes.sort_by_key(|stripe| stripe.worker);
        Self { stripes }
    }

    /// The entry of an order. An order number that was never allocated counts as unsent.
    pub fn entry(&self, order: u64) -> LedgerEntry {
        let workers = self.stripes.len() as u64;
        let stripe = &self.stripes[(order % workers) as usize];
        stripe.entries.get((order / workers) as usize).copied().unwrap_or_default()
    }

    /// All allocated orders with their entries.
    pub fn orders(&self) -> impl Iterator<Item = (u64, LedgerEntry)> {
        self.stripes.iter().flat_map(|stripe| {
            let numbers = (stripe.worker..).step_by(stripe.workers as usize);
            numbers.zip(stripe.entries.iter().copied())
        })
    }

    /// An exclusive upper bound for the allocated order numbers.
    pub fn end(&self) -> u64 {
        self.stripes
            .iter()
            .map(|stripe| stripe.entries.len() as u64 * stripe.workers)
            .max()
            .unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledgement_is_never_forgotten() {
        let mut entry = LedgerEntry::default();
        entry.on_grab(GrabResult::Refused);
        entry.on_grab(GrabResult::Unknown);
        assert_eq!(entry.grab(), GrabResult::Unknown);
        entry.on_grab(GrabResult::Granted);
        entry.on_grab(GrabResult::Unknown);
        entry.on_grab(GrabResult::Refused);
        assert_eq!(entry.grab(), GrabResult::Granted);
        entry.on_grab(GrabResult::Contradicted);
        entry.on_grab(GrabResult::Granted);
        assert_eq!(entry.grab(), GrabResult::Contradicted);
    }

    #[test]
    fn grab_confirm_and_cancel_do_not_touch_each_other() {
        let mut entry = LedgerEntry::default();
        entry.on_grab(GrabResult::Granted);
        entry.on_confirm(RequestResult::Unknown);
        entry.on_cancel(RequestResult::Refused);
        entry.on_confirm(RequestResult::Done);
        entry.on_confirm(RequestResult::Refused);
        assert_eq!(
            (entry.grab(), entry.confirm(), entry.cancel()),
            (GrabResult::Granted, RequestResult::Done, RequestResult::Refused)
        );
    }

    #[test]
    fn workers_allocate_disjoint_order_numbers() {
        let mut stripes: Vec<WorkerLedger> =
            (0..3).map(|worker| WorkerLedger::new(worker, 3)).collect();
        assert_eq!((stripes[1].begin(), stripes[1].begin()), (1, 4));
        assert_eq!(stripes[0].begin(), 0);
        stripes[1].entry(4).on_grab(GrabResult::Granted);
        stripes.reverse();
        let ledger = RunLedger::new(stripes);
        assert_eq!(ledger.entry(4).grab(), GrabResult::Granted);
        assert_eq!(ledger.entry(1).grab(), GrabResult::Unsent);
        assert_eq!(ledger.entry(7).grab(), GrabResult::Unsent);
        assert_eq!(ledger.end(), 6);
        let numbers: Vec<u64> = ledger.orders().map(|(number, _)| number).collect();
        assert_eq!(numbers, [0, 1, 4]);
    }
}
