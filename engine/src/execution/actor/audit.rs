//! Adds the audit marks of an accepted command to the batch's log entry.

use super::ShardActor;
use crate::ids::ShardIndex;
use crate::limits::AUDIT_BYTES_PER_ITEM;
use crate::log::audit::AuditedChange;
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
        let own = records.iter().filter(|(shard, _)| *shard == actor.index);
        let own = own.count();
        if own > 0 {
            let change = change.take_if(|_| actor.index == *first_shard);
            let by = audited.by.clone();
            let bytes = actor.records.push_audit(own, first.at(), by, change);
            actor.accepted.size.items += bytes.div_ceil(AUDIT_BYTES_PER_ITEM);
        }
    }
}
