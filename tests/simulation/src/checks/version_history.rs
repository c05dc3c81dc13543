//! Checks that concurrent requests on one promotion are linearizable.
//!
//! Every change that takes effect creates the next version of the promotion, so the order of
//! changes is known. The rules are:
//! - An acknowledged change either created the version in its response, or found that version and
//!   changed nothing.
//! - A change with an unknown outcome created one version or none.
//! - A rejected change created no version.
//! - Some responses reveal only a fact, such as "the promotion is stopped". They must come from a
//!   version for which that fact is true.
//! - A call that starts after another call has ended must be ordered after it.
//!
//! Invariant: the check visits calls in the order of their start, and assigns each the oldest
//! version that it can have seen. This leaves the most choice for later calls. So if no version
//! fits a call, the history is not linearizable.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use qiang_engine::promotion::{CloseReason, Price, Promotion, Terms};

/// The parts of a promotion that editors change.
#[derive(Clone, PartialEq, Eq)]
struct State {
    terms: Arc<Terms>,
    added: i64,
    stopped: bool,
    deleted: bool,
}

/// A compact format for the trace.
impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Terms { title, limits, price, .. } = &*self.terms;
        let price = price.as_ref().map(|price| price.promotion_cents);
        let limit = limits.per_order;
        let (added, stopped, deleted) = (self.added, self.stopped, self.deleted);
        write!(
            f,
            "({title:?} for {price:?}, limit {limit:?}, {added} added, stopped {stopped}, deleted {deleted})"
        )
    }
}

/// A requested change. Two changes that turn the same version into the same result are equivalent.
#[derive(Debug, Clone)]
pub enum Change {
    Create,
    /// Sets a unique title and a unique price, atomically.
    Name(u64),
    /// Sets the limit per order.
    LimitOrders(Option<u32>),
    /// Adds a unique amount of stock. A negative amount removes stock.
    Add(i64),
    Stop(bool),
    Delete,
}

/// A client's request.
#[derive(Debug, Clone)]
pub enum Operation {
    Change(Change),
    /// A linearizable read.
    Read,
    /// A read that may return an old version.
    StaleRead,
}

/// What a response revealed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Observation {
    /// The outcome is unknown. The request may take effect at any time, or never.
    Nothing,
    /// The request had no effect, and revealed nothing about the promotion.
    Refused,
    Version(u64),
    Fact(Fact),
}

/// A property that only some versions have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fact {
    NotThere,
    Deleted,
    Stopped,
    /// An order of this quantity is granted.
    Sells(u32),
    /// An order of this quantity exceeds the limit.
    Limits(u32),
    /// This much stock remains. It applies only to promotions without buyers.
    Remains(u64),
}

#[derive(Debug)]
struct Call {
    operation: Operation,
    observed: Observation,
}

#[derive(Debug, Clone, Copy)]
enum CallEvent {
    Begins(usize),
    Ends(usize),
}

/// The requests and responses for one promotion.
#[derive(Debug)]
pub struct History {
    /// The initial stock.
    units: u64,
    numbers: u64,
    calls: Vec<Call>,
    events: Vec<CallEvent>,
    /// The versions that were seen in a response or are known to be committed.
    versions: BTreeMap<u64, State>,
}

/// The title that `Change::Name` sets.
pub fn title(number: u64) -> String {
    format!("the {number}th")
}

/// The price that `Change::Name` sets.
pub fn price(number: u64) -> Price {
    Price { original_cents: 2 * number, promotion_cents: number, currency: "CNY".to_owned() }
}

impl Change {
    /// The state after this change, or `None` if it is rejected. `before` is `None` if the
    /// promotion does not exist, and `units` is its initial stock.
    fn after(&self, before: Option<&State>, units: u64) -> Option<State> {
        let Some(before) = before else {
            let created = State { terms: Arc::default(), added: 0, stopped: false, deleted: false };
            return matches!(self, Change::Create).then_some(created);
        };
        if before.deleted && !matches!(self, Change::Delete) {
            return None;
        }
        let mut after = before.clone();
        match self {
            Change::Create => {}
            Change::Name(number) => {
                let terms = Arc::make_mut(&mut after.terms);
                terms.title = title(*number);
                terms.price = Some(price(*number));
            }
            Change::LimitOrders(limit) => Arc::make_mut(&mut after.terms).limits.per_order = *limit,
            Change::Add(more) => after.added += more,
            Change::Stop(stopped) => after.stopped = *stopped,
            Change::Delete => after.deleted = true,
        }
        units.checked_add_signed(after.added).map(|_| after)
    }

    /// Whether a node retries this change when it gets no response. The client may then see the
    /// result of the second attempt.
    fn is_retried(&self) -> bool {
        matches!(self, Change::Create | Change::Delete)
    }
}

impl Fact {
    fn is_true(self, state: Option<&State>, units: u64) -> bool {
        let Some(state) = state else {
            return self == Fact::NotThere;
        };
        let is_open = !state.deleted && !state.stopped;
        let allows = |quantity| {
            let limit = state.terms.limits.per_order;
            limit.is_none_or(|limit| quantity <= limit)
        };
        match self {
            Fact::NotThere => false,
            Fact::Deleted => state.deleted,
            Fact::Stopped => state.stopped && !state.deleted,
            Fact::Sells(quantity) => is_open && allows(quantity),
            Fact::Limits(quantity) => is_open && !allows(quantity),
            Fact::Remains(left) => units.checked_add_signed(state.added) == Some(left),
        }
    }
}

impl History {
    /// An empty history for a promotion with this initial stock.
    pub fn new(units: u64) -> Self {
        History {
            units,
            numbers: 0,
            calls: Vec::new(),
            events: Vec::new(),
            versions: BTreeMap::new(),
        }
    }

    /// Records the start of a call and returns its id.
    pub fn begin(&mut self, operation: Operation) -> usize {
        let observed = Observation::Nothing;
        self.calls.push(Call { operation, observed });
        let call = self.calls.len() - 1;
        self.events.push(CallEvent::Begins(call));
        call
    }

    /// Records the end of a call and returns its request.
    pub fn end(&mut self, call: usize, observed: Observation) -> &Operation {
        self.events.push(CallEvent::Ends(call));
        self.calls[call].observed = observed;
        &self.calls[call].operation
    }

    /// A number that no change has used yet.
    pub fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// The latest known version.
    pub fn latest(&self) -> Option<u64> {
        self.versions.keys().next_back().copied()
    }

    /// Records the promotion's state at its version. Returns an error if that version was seen with
    /// another state.
    pub fn record_version(&mut self, promotion: &Promotion) -> Result<(), String> {
        let state = State {
            terms: promotion.terms.clone(),
            added: promotion.counters.added,
            stopped: promotion.stopped,
            deleted: matches!(promotion.closed, Some((CloseReason::Deleted, _))),
        };
        let counters = &promotion.counters;
        if counters.original != self.units || !counters.balanced() {
            return Err(format!("it was created with {}: {promotion:?}", self.units));
        }
        let version = promotion.version;
        let known = self.versions.entry(version).or_insert(state.clone());
        if *known == state {
            Ok(())
        } else {
            Err(format!("version {version} is {known:?} and {state:?}"))
        }
    }

    /// Checks that some sequential order of the calls explains all responses. `last` is the
    /// promotion's final version.
    pub fn check(&self, last: u64) -> Result<(), String> {
        let floors = self.check_calls(last)?;
        self.check_versions(last, &floors)
    }

    /// Assigns each call the oldest version that it can have seen. Returns a lower bound for each
    /// call's version: the newest version seen by any call that had ended before this call started.
    fn check_calls(&self, last: u64) -> Result<Vec<u64>, String> {
        let mut floor = 0;
        let mut floors = vec![0; self.calls.len()];
        let mut seen = vec![0; self.calls.len()];
        for event in &self.events {
            match *event {
                CallEvent::Begins(call) => {
                    let oldest = self.oldest_seen(&self.calls[call], floor, last);
                    seen[call] = oldest.ok_or_else(|| {
                        let call = &self.calls[call];
                        format!("{call:?} is impossible after version {floor} of {last} was seen")
                    })?;
                    floors[call] = floor;
                }
                CallEvent::Ends(call) => floor = floor.max(seen[call]),
            }
        }
        Ok(floors)
    }

    fn oldest_seen(&self, call: &Call, floor: u64, last: u64) -> Option<u64> {
        let is_stale = matches!(call.operation, Operation::StaleRead);
        match call.observed {
            Observation::Nothing | Observation::Refused => Some(0),
            Observation::Version(version) => {
                (version <= last && (version >= floor || is_stale)).then_some(version)
            }
            Observation::Fact(fact) => (floor..=last).find(|version| {
                // Any fact may be true of a version whose state is unknown.
                if !self.is_known(*version) {
                    return true;
                }
                let state = self.versions.get(version);
                let is_refused = match &call.operation {
                    Operation::Change(change) => change.after(state, self.units).is_none(),
                    Operation::Read | Operation::StaleRead => true,
                };
                is_refused && fact.is_true(state, self.units)
            }),
        }
    }

    /// Whether the state at a version is known. At version 0, the promotion does not exist.
    fn is_known(&self, version: u64) -> bool {
        version == 0 || self.versions.contains_key(&version)
    }

    /// Checks that every version was created by some change. Also checks that each acknowledged
    /// change either created the version in its response or left that version unchanged.
    fn check_versions(&self, last: u64, floors: &[u64]) -> Result<(), String> {
        let mut observed: BTreeMap<u64, Vec<(usize, &Change)>> = BTreeMap::new();
        let mut in_doubt = Vec::new();
        for (call, Call { operation, observed: is }) in self.calls.iter().enumerate() {
            let Operation::Change(change) = operation else {
                continue;
            };
            if let Observation::Version(version) = is {
                observed.entry(*version).or_default().push((call, change));
            }
            if *is == Observation::Nothing || change.is_retried() && *is != Observation::Refused {
                in_doubt.push((call, change));
            }
        }

        for version in 1..=last {
            let Some(is) = self.versions.get(&version) else {
                continue;
            };

            let observed = observed.remove(&version).unwrap_or_default();
            let is_no_op =
                |change: &Change| change.after(Some(is), self.units).as_ref() == Some(is);
            let (no_ops, made): (Vec<_>, Vec<_>) =
                observed.iter().partition(|(_, change)| is_no_op(change));
            if made.len() > 1 {
                return Err(format!(
                    "version {version} was acknowledged to several effective changes: {made:?}"
                ));
            }

            if !self.is_known(version - 1) {
                continue;
            }

            let before = self.versions.get(&(version - 1));
            let can_make = |(call, change): &(usize, &Change)| {
                floors[*call] < version && change.after(before, self.units).as_ref() == Some(is)
            };
            let is_made = match made.first() {
                Some(made) => can_make(made),
                None => {
                    no_ops.iter().any(can_make) || {
                        let maker = in_doubt.iter().position(can_make);
                        maker.map(|place| in_doubt.swap_remove(place)).is_some()
                    }
                }
            };

            if !is_made {
                return Err(format!(
                    "version {version} is {is:?}, which no change can have made from {before:?}; acknowledged changes: {observed:?}"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use qiang_engine::money::Revenue;
    use qiang_engine::promotion::Counters;
    use qiang_engine::{PromotionId, UnixMs};

    use super::*;

    /// A history of these sequential calls.
    fn history(calls: &[(Change, Observation)]) -> History {
        let mut history = History::new(10);
        for (change, observed) in calls {
            let call = history.begin(Operation::Change(change.clone()));
            if *observed != Observation::Nothing {
                history.end(call, *observed);
            }
        }
        history
    }

    /// Records the state at a version.
    fn known(history: &mut History, version: u64, added: i64, stopped: bool) {
        let mut counters = Counters::offered(10);
        counters.added = added;
        counters.remaining = counters.remaining.saturating_add_signed(added);
        let promotion = Promotion {
            id: PromotionId::new("A").expect("an id"),
            terms: Arc::default(),
            created_terms: Arc::default(),
            counters,
            stopped,
            closed: None,
            version,
            created_at: UnixMs(0),
            revenue: Revenue::default(),
            called_off_at: None,
        };
        history.record_version(&promotion).expect("it is new");
    }

    #[test]
    fn a_change_with_an_unknown_outcome_takes_effect_at_most_once() {
        let calls =
            [(Change::Create, Observation::Version(1)), (Change::Add(3), Observation::Nothing)];
        let mut history = history(&calls);
        known(&mut history, 1, 0, false);
        assert_eq!(history.check(1), Ok(()));
        known(&mut history, 2, 3, false);
        assert_eq!(history.check(2), Ok(()));
        known(&mut history, 3, 6, false);
        assert!(history.check(3).is_err(), "it was done twice");
    }

    #[test]
    fn two_changes_share_a_version_only_if_one_was_a_no_op() {
        let created = (Change::Create, Observation::Version(1));
        let stop = (Change::Stop(true), Observation::Version(2));
        let mut stopped = history(&[created.clone(), stop.clone(), stop]);
        known(&mut stopped, 1, 0, false);
        known(&mut stopped, 2, 0, true);
        assert_eq!(stopped.check(2), Ok(()));
        let add = (Change::Add(3), Observation::Version(2));
        let mut added = history(&[created, add.clone(), add]);
        known(&mut added, 1, 0, false);
        known(&mut added, 2, 3, false);
        assert!(added.check(2).is_err());
    }

    #[test]
    fn a_later_call_must_not_see_an_older_version() {
        let calls = [
            (Change::Create, Observation::Version(1)),
            (Change::Stop(true), Observation::Version(2)),
        ];
        let mut history = history(&calls);
        known(&mut history, 1, 0, false);
        known(&mut history, 2, 0, true);
        let stale = history.begin(Operation::StaleRead);
        history.end(stale, Observation::Version(1));
        assert_eq!(history.check(2), Ok(()));
        let visit = history.begin(Operation::Read);
        history.end(visit, Observation::Fact(Fact::Sells(1)));
        assert!(history.check(2).is_err(), "it was stopped");
    }

    #[test]
    fn a_read_after_a_resume_must_not_see_the_stopped_version() {
        let calls = [(Change::Create, Observation::Version(1))];
        let mut history = history(&calls);
        known(&mut history, 1, 0, false);
        known(&mut history, 2, 0, true);
        known(&mut history, 3, 0, false);
        let stop = history.begin(Operation::Change(Change::Stop(true)));
        let resume = history.begin(Operation::Change(Change::Stop(false)));
        let visit = history.begin(Operation::Read);
        history.end(visit, Observation::Fact(Fact::Stopped));
        history.end(stop, Observation::Version(2));
        history.end(resume, Observation::Version(3));
        assert_eq!(history.check(3), Ok(()));
        let read = history.begin(Operation::Read);
        history.end(read, Observation::Version(2));
        assert!(history.check(3).is_err(), "it was resumed before");
    }
}
