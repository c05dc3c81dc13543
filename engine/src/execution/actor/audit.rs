//! Adds the audit marks of an accepted command to the batch's log entry.

use super::ShardActor;
use crate::ids::ShardIndex;
use crate::limits::AUDIT_BYTES_PER_ITEM;
use crate::log::audit::{AuditedChange, MarkContent};
use crate::log::record::FlowRecord;
use crate::model::command::{Answer, AuditedCommand};

/// Marks the `records` of a command, which the `actors` have just accepted.
#[cold]
pub(super) fn mark_records(
    actors: &mut [Box<ShardActor>],
    audited: &AuditedCommand,
    records: &[(ShardIndex, FlowRecord)],
    answer: &Answer,
) {
    let (first_shard, first) = &records[0];
    let mut change = AuditedChange::of(audited, records, answer);

    for actor in actors {
        let record_count = records.iter().filter(|(shard, _)| *shard == actor.index).count();
        if record_count > 0 {
            let change = if actor.index == *first_shard { change.take() } else { None };
            let content = MarkContent::new(change, audited.recovered.is_some());
            let by = audited.by.clone();
            let bytes = actor.records.push_audit(record_count, first.at(), by, content);
            actor.accepted.size.items += bytes.div_ceil(AUDIT_BYTES_PER_ITEM);
        }
    }
}
