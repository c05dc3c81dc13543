//! Cuts a change set between two requests, for a restore to a cursor inside a log entry.
//!
//! Most requests have one event. A request that releases units without restocking them has more:
//! one *withdrawal* for each promotion, which takes those units off sale. Events of other requests
//! may come between them. A confirm with items may have two: it changes its order, or holds it
//! again, and then pays it.
//!
//! Invariant: a cut change set has all the records of a request, or none.

use std::collections::BTreeMap;

use super::ChangeEvent;
use super::decisions::{StoredRecord, decisions_in};
use crate::codec::DecodeError;
use crate::ids::{PromotionId, ShardIndex};
use crate::log::change_set::ChangeSet;
use crate::log::details::OrderDetails;
use crate::log::record::FlowRecord;

/// The position by which a cursor names the last event of a log entry.
const LAST: u16 = u16::MAX;

/// For each event of an encoded change set, the position of the first event of its request.
pub fn request_starts(change_set: &[u8]) -> Result<Vec<usize>, DecodeError> {
    let mut requests = Requests::default();
    let mut starts = Vec::new();
    decisions_in(change_set, |decision| {
        let start = requests.start_of(decision);
        starts.resize(requests.events, start);
    })?;
    Ok(starts)
}

/// Decodes a change set, and keeps only the requests that have an event at or before `position`.
pub fn change_set_until(change_set: &[u8], position: u16) -> Result<ChangeSet, DecodeError> {
    if position == LAST {
        return ChangeSet::decode(change_set);
    }

    // These records belong to no single decision, so they are dropped. A purge covers many orders.
    // A checkpoint or a revenue count reflects the whole change set. The leader writes them after
    // the commands of a batch, so no kept record depends on them.
    let is_kept = |stored: &&&StoredRecord| {
        !matches!(
            stored.record,
            FlowRecord::Forgotten { .. }
                | FlowRecord::PromotionForgotten { .. }
                | FlowRecord::RevenueCounted(_)
                | FlowRecord::Checkpoint { .. }
        )
    };

    let mut requests = Requests::default();
    let mut records = Vec::new();
    // The promotion that the previous decision has closed, if that decision was kept.
    let mut closed: Option<PromotionId> = None;
    decisions_in(change_set, |decision| {
        let is_included = requests.start_of(decision) <= usize::from(position);
        let first = decision[0];
        // A purge right after the promotion's delete is a discard. The next request may reuse the
        // id, so this purge stays with its delete.
        if let FlowRecord::PromotionForgotten { promotion, .. } = &first.record
            && closed.as_ref() == Some(&promotion.id)
        {
            records.push((first.shard, first.record.clone()));
        }

        closed = match &first.record {
            FlowRecord::PromotionClosed { promotion_id, .. } if is_included => {
                Some(promotion_id.clone())
            }
            _ => None,
        };

        if is_included {
            for stored in decision.iter().filter(is_kept) {
                let posting = stored.posting.as_deref().cloned().map(FlowRecord::Posted);
                let with_posting = std::iter::once(stored.record.clone()).chain(posting);
                records.extend(with_posting.map(|record| (stored.shard, record)));
            }
        }
    })?;

    let (change_set_id, prev_id) = ChangeSet::peek(change_set)?;
    Ok(ChangeSet::of(change_set_id, prev_id, &records))
}

/// Assigns the decisions of a change set to their requests. On each shard, a request first writes
/// the order's record, and its withdrawals follow directly.
#[derive(Default)]
struct Requests {
    /// The number of events so far.
    events: usize,
    /// The latest request on each shard: the position of the request's first event, and the
    /// withdrawals that may still follow.
    latest: BTreeMap<ShardIndex, (usize, Vec<Withdrawal>)>,
    /// The event of the latest decision on each shard, if that decision has one.
    latest_events: BTreeMap<ShardIndex, Option<usize>>,
}

struct Withdrawal {
    promotion_id: PromotionId,
    /// `None` for an exchange or a cancel, whose record does not show the withdrawn units.
    units: Option<u32>,
}

impl Requests {
    /// Takes the next decision, and returns the position of the first event of its request. A
    /// decision without an event, such as a purge, counts as part of the next event.
    fn start_of(&mut self, decision: &[&StoredRecord]) -> usize {
        let position = self.events;
        // A statement has no event, and stays with the change that it follows.
        if matches!(decision[0].record, FlowRecord::PromotionPlanned(_)) {
            return position.saturating_sub(1);
        }

        self.events += usize::from(ChangeEvent::of(decision).is_some());
        if let Some(start) = self.take_withdrawal(decision[0]) {
            return start;
        }

        // A log entry without order details does not show whether the units were restocked.
        let details = decision.iter().find_map(|stored| stored.details.as_ref());
        let release = details.and_then(OrderDetails::release);
        for stored in decision {
            self.latest.remove(&stored.shard);
        }

        // Both steps of a confirm write to the same shards.
        let event = (self.events > position).then_some(position);
        let previous = self.latest_events.insert(decision[0].shard, event);
        if details.is_some_and(OrderDetails::is_second_step) {
            return previous.flatten().unwrap_or(position);
        }

        let has_missing = details.is_some_and(|details| !details.missing().is_empty());
        if release.is_none_or(|release| !release.restocked) {
            for stored in decision {
                let (_, expected) =
                    self.latest.entry(stored.shard).or_insert((position, Vec::new()));
                expected.extend(withdrawals_after(&stored.record, has_missing));
            }
        }

        position
    }

    /// If the record is a withdrawal, and belongs to the latest request on its shard, returns the
    /// position of that request's first event.
    fn take_withdrawal(&mut self, stored: &StoredRecord) -> Option<usize> {
        let FlowRecord::PromotionChanged(changed) = &stored.record else {
            return None;
        };
        if changed.terms_after.is_some() || changed.add_quantity >= 0 {
            return None;
        }

        let (start, expected) = self.latest.get_mut(&stored.shard)?;
        let found = expected.iter().position(|withdrawal| {
            let has_units = |units| changed.add_quantity == -i64::from(units);
            withdrawal.promotion_id == changed.promotion_id
                && withdrawal.units.is_none_or(has_units)
        })?;
        expected.swap_remove(found);
        Some(*start)
    }
}

/// The withdrawals that follow a record if its released units are not restocked. `has_missing` is
/// whether the record belongs to a cancel that takes units off sale.
fn withdrawals_after(record: &FlowRecord, has_missing: bool) -> Vec<Withdrawal> {
    let withdrawal = |promotion_id: &PromotionId, units| Withdrawal {
        promotion_id: promotion_id.clone(),
        units,
    };

    match record {
        FlowRecord::OrderChanged(changed) => changed
            .lines
            .iter()
            .map(|line| withdrawal(&line.promotion_id, Some(line.quantity)))
            .collect(),

        FlowRecord::OrderReplaced(replaced)
            if !replaced.is_grant()
                && !replaced.changes_waiting_order()
                && replaced.before.as_ref().is_none_or(|before| before.state.live()) =>
        {
            replaced.units().map(|(id, ..)| withdrawal(id, None)).collect()
        }

        FlowRecord::Returned { lines, .. } if has_missing => {
            lines.iter().map(|line| withdrawal(&line.promotion_id, None)).collect()
        }

        _ => Vec::new(),
    }
}
