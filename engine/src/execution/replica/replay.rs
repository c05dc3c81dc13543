//! Replays the flows of committed log entries, without deciding anything. After a restart,
//! `Groups::start` of the `raft` crate loads the last snapshot, and the later entries arrive here.
//! Followers, the snapshot builder and `qiang flows rebuild` use the same code, so the recovery
//! path is in constant use.
//!
//! Invariant: a change set is applied only if its predecessor is the last applied change set.

use bytes::Bytes;

use super::{Fatal, Replica};
use crate::codec::DecodeError;
use crate::execution::actor::{ShardActor, for_each};
use crate::execution::executor::Executor;
use crate::ids::ShardIndex;
use crate::limits::{ENTRY_BYTES_PER_THREAD_MIN, SHARDS};
use crate::log::change_set::{ChangeSet, ChangeSetId, SectionReader, marks_in, sections_in};
use crate::log::sites::SiteSwitch;
use crate::shard::{ApplyError, PREFETCH_MAX};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Applied {
    /// Its records were applied.
    Effective,
    /// Its predecessor is not the last applied change set, so it was skipped.
    Skipped,
}

impl Replica {
    /// Applies committed change sets, each with its log index. The actors work in parallel: each
    /// decodes and applies its own shard's sections.
    pub fn apply_entries(
        &mut self,
        entries: &[(u64, Bytes)],
        executor: &dyn Executor,
    ) -> Result<(), Fatal> {
        if entries.is_empty() {
            return Ok(());
        }

        // Go through the entries in log order, and sort their sections by shard.
        let mut sections: [Vec<(u64, Bytes)>; SHARDS as usize] = Default::default();
        let mut loads = [0; SHARDS as usize];
        for (index, bytes) in entries {
            let index = *index;
            let undecodable = |source| Fatal::Decode { index, source };
            let (change_set_id, previous) = ChangeSet::peek(bytes).map_err(undecodable)?;
            if self.advance(index, change_set_id, previous) == Applied::Skipped {
                continue;
            }

            self.audit.append(marks_in(bytes).map_err(undecodable)?);

            // A short section takes as much work as its long encoding.
            let long_bytes = ChangeSet::long_bytes(bytes) as usize;
            for section in sections_in(bytes) {
                let (shard, section) = section.map_err(undecodable)?;
                let actor = self.actor_for(shard);
                if actor.map_err(|source| Fatal::Apply { index, source })?.is_some() {
                    loads[shard.index()] +=
                        1 + section.len().saturating_mul(long_bytes) / bytes.len();
                    sections[shard.index()].push((index, bytes.slice_ref(section)));
                }
            }
        }

        let load = |actor: &ShardActor| loads[actor.index.index()];
        let apply = move |actor: &mut ShardActor| {
            sections[actor.index.index()]
                .iter()
                .try_for_each(|(index, section)| apply_section(actor, *index, section))
        };
        let results = for_each(&mut self.actors, executor, load, ENTRY_BYTES_PER_THREAD_MIN, apply);

        // Several shards may fail. The operator needs to know the first damaged entry.
        let first_error = results.into_iter().filter_map(Result::err).min_by_key(Fatal::index);
        first_error.map_or(Ok(()), Err)
    }

    /// Applies a primary's switch between one and both data centres. All earlier change sets must
    /// have been applied, so that the audit trail has the same order on every replica.
    pub fn apply_site_switch(&mut self, switch: SiteSwitch) {
        self.audit.append_switch(&self.sites, &switch);
        self.sites = switch.mode;
    }

    /// Decodes the sections of a change set that concern this replica's shards.
    pub fn decode(&self, bytes: &[u8]) -> Result<ChangeSet, DecodeError> {
        ChangeSet::decode_sections(bytes, |shard| !self.skips(shard))
    }

    /// Applies one committed change set on the calling thread. This is for tools that inspect the
    /// records, and so have already decoded them. The audit trail is not updated.
    pub fn apply_change_set(
        &mut self,
        index: u64,
        change_set: &ChangeSet,
    ) -> Result<Applied, ApplyError> {
        let applied = self.advance(index, change_set.change_set_id, change_set.prev_id);
        if applied == Applied::Skipped {
            return Ok(applied);
        }

        for section in &change_set.sections {
            if let Some(actor) = self.actor_for(section.shard_index)? {
                actor.apply(&section.records)?;
            }
        }

        Ok(applied)
    }

    /// Checks the chain. If `previous` is the last applied change set, `change_set_id` becomes the
    /// last applied one. Otherwise the entry at `index` is recorded as skipped.
    fn advance(
        &mut self,
        index: u64,
        change_set_id: ChangeSetId,
        previous: ChangeSetId,
    ) -> Applied {
        if previous != self.last_change_set {
            self.skipped_entries.push(index);
            return Applied::Skipped;
        }

        self.last_change_set = change_set_id;
        Applied::Effective
    }

    /// The actor that applies a shard's records, or `None` if the shard is outside this replica's
    /// range.
    fn actor_for(&mut self, shard: ShardIndex) -> Result<Option<&mut ShardActor>, ApplyError> {
        if self.skips(shard) {
            return Ok(None);
        }

        let position = shard.index() - self.first_shard();
        match self.actors.get_mut(position) {
            Some(actor) => Ok(Some(actor)),
            None => Err(ApplyError::NoShard(shard)),
        }
    }

    fn skips(&self, shard: ShardIndex) -> bool {
        self.shard_range.as_ref().is_some_and(|shards| !shards.contains(&shard.index()))
    }
}

/// Decodes and applies an actor's section of the log entry at `index`.
fn apply_section(actor: &mut ShardActor, index: u64, section: &[u8]) -> Result<(), Fatal> {
    let undecodable = |source| Fatal::Decode { index, source };
    let mut reader = SectionReader::new(section).map_err(undecodable)?;

    while let records @ [_, ..] = reader.next_records(PREFETCH_MAX).map_err(undecodable)? {
        actor.apply(records).map_err(|source| Fatal::Apply { index, source })?;
    }

    Ok(())
}
