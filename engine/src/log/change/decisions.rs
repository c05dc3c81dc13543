//! Finds the decisions in a change set. A change set stores each shard's records separately.
//!
//! A decision about an order writes a record on each of the order's shards. So the n-th records of
//! an order on all its shards form one decision. An exchange can add shards to an order. The
//! numbering therefore restarts whenever the number of sub-orders changes.
//!
//! Invariant: every record is in exactly one decision, and the decisions keep the order of each
//! shard's records. So the state is valid after each decision, if they are applied in order.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::ops::Range;

use smallvec::SmallVec;

use super::Attribution;
use super::erasure_event::step_of;
use crate::codec::DecodeError;
use crate::ids::{OrderId, ShardIndex};
use crate::log::audit::MarkContent;
use crate::log::change_set::{
    ChangeSet, bounded_sections_in, decode_records, details_of, marks_in,
};
use crate::log::details::OrderDetails;
use crate::log::record::{FlowRecord, ReturnedFrom, with_postings};
use crate::model::money::Posting;

/// A record of a change set, with its shard, its posting and its details.
#[derive(Debug)]
pub(super) struct StoredRecord {
    pub(super) shard: ShardIndex,
    pub(super) record: FlowRecord,
    pub(super) posting: Option<Box<Posting>>,
    pub(super) details: Option<OrderDetails>,
    pub(super) attribution: Attribution,
    /// The position of its shard's section in the change set.
    section: usize,
    /// The record's position in that section. Postings also occupy positions.
    position: usize,
}

/// The records of one decision, as positions in the list of all records.
type Positions = SmallVec<usize, 2>;

/// Calls `visit` with the records of each decision in an encoded change set, in order.
pub(super) fn decisions_in(
    change_set: &[u8],
    mut visit: impl FnMut(&[&StoredRecord]),
) -> Result<(), DecodeError> {
    let (records, mut unvisited) = decode(change_set)?;
    let mut members = members_of(&records);

    // Advance each section until its next decision has to wait for earlier records on another
    // shard.
    while let Some(first_left) = unvisited.iter().position(|section| !section.is_empty()) {
        let mut has_advanced = false;
        for section in first_left..unvisited.len() {
            while let Some(next) = unvisited[section].clone().next()
                && is_ready(&members[next], &records, &unvisited)
            {
                let decision: SmallVec<_, 2> =
                    members[next].iter().map(|member| &records[*member]).collect();
                for stored in &decision {
                    unvisited[stored.section].start += 1;
                }
                visit(&decision);
                has_advanced = true;
            }
        }

        if !has_advanced {
            // Legacy orders may share an id. Records of two such orders were joined by mistake, and
            // now block each other. Treat each record as a separate decision.
            for member in members[unvisited[first_left].start].clone() {
                members[member] = SmallVec::from([member]);
            }
        }
    }

    Ok(())
}

/// Decodes all records of a change set. Also returns the index range of each shard's section.
fn decode(change_set: &[u8]) -> Result<(Vec<StoredRecord>, Vec<Range<usize>>), DecodeError> {
    ChangeSet::peek(change_set)?;
    let mut records = Vec::new();
    let mut sections = Vec::new();
    let marks = marks_in(change_set)?;

    for section in bounded_sections_in(change_set) {
        let (shard, bytes) = section?;
        let start = records.len();
        let mut position = 0;
        for (record, posting) in with_postings(decode_records(bytes)?) {
            let next = position + 1 + usize::from(posting.is_some());
            records.push(StoredRecord {
                shard,
                record,
                posting,
                details: None,
                attribution: Attribution::default(),
                section: sections.len(),
                position: std::mem::replace(&mut position, next),
            });
        }

        // Attach the details and the audit marks, which refer to records by position.
        let in_section = &mut records[start..];
        let first_from = |in_section: &[StoredRecord], position: usize| {
            in_section.partition_point(|stored| stored.position < position)
        };
        for (position, details) in details_of(shard, change_set)? {
            if let Some(stored) = in_section.get_mut(first_from(in_section, position)) {
                stored.details = Some(details);
            }
        }

        for (_, mark) in marks.iter().filter(|(marked, _)| *marked == shard) {
            let marked = first_from(in_section, mark.records.start)
                ..first_from(in_section, mark.records.end);
            for stored in in_section.get_mut(marked).unwrap_or_default() {
                stored.attribution = Attribution {
                    by: mark.by.as_deref().map(Box::from),
                    is_recovered: matches!(mark.content, MarkContent::Recovered(_)),
                };
            }
        }

        sections.push(start..records.len());
    }
    Ok((records, sections))
}

/// Whether all earlier records on the shards of a decision have been visited.
fn is_ready(members: &Positions, records: &[StoredRecord], unvisited: &[Range<usize>]) -> bool {
    members.iter().all(|member| {
        let next = unvisited[records[*member].section].start;
        *member == next || *member == next + 1 && members.contains(&next)
    })
}

/// For each record, the records of its decision.
fn members_of(records: &[StoredRecord]) -> Vec<Positions> {
    let mut by_order: BTreeMap<(&OrderId, u8), SmallVec<Positions, 1>> = BTreeMap::new();
    // The sub-order count from the latest `OrderReplaced` record, by section and order id.
    let mut sub_orders: BTreeMap<(usize, &OrderId), u8> = BTreeMap::new();
    for (position, stored) in records.iter().enumerate() {
        if let Some(order_id) = order_to_join(&stored.record) {
            if let FlowRecord::OrderReplaced(replaced) = &stored.record {
                sub_orders.insert((stored.section, order_id), replaced.sub_orders);
            }
            let count = sub_orders.get(&(stored.section, order_id)).map_or(0, |count| *count);
            join(by_order.entry((order_id, count)).or_default(), position, records);
        }
    }

    let mut members: Vec<Positions> =
        (0..records.len()).map(|position| SmallVec::from([position])).collect();
    for mut decisions in by_order.into_values() {
        // Releasing all units without restocking writes two records: `OrderChanged`, then
        // `Returned`. They form one decision, which is always the order's last.
        if let [.., changed, returned] = decisions.as_mut_slice()
            && matches!(records[changed[0]].record, FlowRecord::OrderChanged(_))
            && returned.iter().all(|at| returns_nothing(&records[*at]))
        {
            changed.append(returned);
        }

        for decision in decisions.iter().filter(|decision| decision.len() > 1) {
            for member in decision {
                members[*member].clone_from(decision);
            }
        }
    }

    join_erasure_steps(records, &mut members);
    members
}

/// One step of an erasure has records on several shards. Joins them into one decision.
fn join_erasure_steps(records: &[StoredRecord], members: &mut [Positions]) {
    let mut steps: BTreeMap<_, Positions> = BTreeMap::new();
    for (position, stored) in records.iter().enumerate() {
        if let Some(step) = step_of(&stored.record) {
            let key = (&step.pin, &step.first_order);
            steps.entry(key).or_default().push(position);
        }
    }

    for step in steps.values() {
        for member in step {
            members[*member].clone_from(step);
        }
    }
}

/// The record's order id, if the record may be part of a decision over several shards.
fn order_to_join(record: &FlowRecord) -> Option<&OrderId> {
    match record {
        FlowRecord::GrantedTogether(granted) => Some(&granted.order_id),
        FlowRecord::OrderChanged(changed) => Some(&changed.order_id),
        FlowRecord::Placed(placed) => Some(&placed.grant.order_id),
        FlowRecord::OrderReplaced(replaced) => Some(&replaced.after.order_id),
        FlowRecord::Returned { from: ReturnedFrom::Unknown { .. }, .. } => None,
        FlowRecord::Confirmed { order_id, .. } | FlowRecord::Returned { order_id, .. } => {
            Some(order_id)
        }
        _ => None,
    }
}

/// Groups an order's records by decision. Adds the record at `position` to the first compatible
/// group, or starts a new group.
fn join(decisions: &mut SmallVec<Positions, 1>, position: usize, records: &[StoredRecord]) {
    let stored = &records[position];
    let has_shard =
        |members: &Positions| members.iter().any(|at| records[*at].section == stored.section);
    let first = decisions.iter().rposition(has_shard).map_or(0, |at| at + 1);
    // Only one record of a decision has details.
    let fits = |other: &StoredRecord| {
        discriminant(&other.record) == discriminant(&stored.record)
            && (other.details.is_none() || stored.details.is_none())
    };

    let compatible =
        decisions[first..].iter_mut().find(|members| members.iter().all(|at| fits(&records[*at])));
    match compatible {
        Some(members) => members.push(position),
        None => decisions.push(SmallVec::from([position])),
    }
}

fn returns_nothing(stored: &StoredRecord) -> bool {
    let FlowRecord::Returned { lines, .. } = &stored.record else {
        return false;
    };
    lines.iter().all(|line| line.quantity == 0)
}
