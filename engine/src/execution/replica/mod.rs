//! The replicated state: the shard actors, and how far they have applied the log.
//!
//! Invariant: a replica is a function of the log alone. `replay` applies the log's entries, and
//! `snapshot` saves and loads the result.

mod new_seeds;
mod replay;
mod snapshot;

use std::ops::Range;

pub use replay::Applied;
pub use snapshot::{Head, LoadError};

use crate::codec::DecodeError;
use crate::execution::actor::{Actors, ShardActor, for_each};
use crate::execution::executor::Executor;
use crate::ids::ShardIndex;
use crate::limits::{ORDERS_PER_THREAD_MIN, PROMOTIONS_PER_THREAD_MIN};
use crate::log::audit::AuditTrail;
use crate::log::change_set::{ChangeSet, ChangeSetId};
use crate::log::sites::SiteMode;
use crate::model::order::Order;
use crate::routing::shard_of;
use crate::shard::key_filter::Filters;
use crate::shard::{ApplyError, KeptChange, KeptRules, RemovedLimit, Shard, ShardSet, ViewUpdate};

/// The promotions that a change set has changed, by shard.
pub(crate) type Updates = Vec<(ShardIndex, Vec<ViewUpdate>)>;

/// The limits that a change set has removed, each with its shard.
pub(crate) type RemovedLimits = Vec<(ShardIndex, RemovedLimit)>;

/// The state of all shards, or of a range of them.
#[derive(Debug)]
pub struct Replica {
    pub(crate) actors: Actors,
    /// The range of shards, if this is not the state of all shards.
    shard_range: Option<Range<usize>>,
    /// The id of the last applied change set.
    pub last_change_set: ChangeSetId,
    /// The log indexes of skipped change sets, in ascending order. They have no flows.
    pub skipped_entries: Vec<u64>,
    /// The audit trail of all shards, up to the last committed change set.
    pub audit: AuditTrail,
    /// The mode that the last committed switch has set.
    pub sites: SiteMode,
    /// The result of [`Replica::build_filters`], until a sequencer takes it.
    pub(crate) filters: Option<Filters>,
    /// The result of [`Replica::note_kept_units`], until the updates are taken.
    kept_changes: Vec<KeptChange>,
}

/// An error that stops the shards: the log or the state is damaged, or there is a bug.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// A record contradicts the state.
    #[error("entry {index} cannot be applied: {source}")]
    Apply {
        /// The log index of the entry, or 0 if it is not in the log yet.
        index: u64,
        source: ApplyError,
    },
    /// An entry is not a valid change set.
    #[error("entry {index} cannot be decoded: {source}")]
    Decode {
        /// The log index of the entry, or 0 if it is not in the log yet.
        index: u64,
        source: DecodeError,
    },
}

impl Fatal {
    fn index(&self) -> u64 {
        let (Fatal::Apply { index, .. } | Fatal::Decode { index, .. }) = self;
        *index
    }

    /// The error for a record that is not in the log yet.
    pub(crate) fn undecided(source: ApplyError) -> Self {
        Fatal::Apply { index: 0, source }
    }
}

impl Replica {
    /// The state of `shards` shards before the first log entry. `hash_seed` protects the hash
    /// tables against keys that clients choose to collide. The seed affects no result.
    pub fn new(shards: usize, hash_seed: u64) -> Self {
        Self::from_shards((0..shards).map(|_| Shard::new(hash_seed)))
    }

    /// A replica of these shards, before the first log entry.
    pub fn from_shards(shards: impl IntoIterator<Item = Shard>) -> Self {
        let shards = (0..).map(ShardIndex).zip(shards);
        Replica {
            actors: shards.map(|(index, shard)| ShardActor::new(index, shard)).collect(),
            shard_range: None,
            last_change_set: ChangeSetId::default(),
            skipped_entries: Vec::new(),
            audit: AuditTrail::default(),
            sites: SiteMode::default(),
            filters: None,
            kept_changes: Vec::new(),
        }
    }

    /// Keeps only a range of the shards. Records of other shards are skipped from now on.
    ///
    /// # Panics
    /// If the range is out of bounds, or this replica is already limited to a range.
    #[must_use]
    pub fn shard_range(mut self, shards: Range<usize>) -> Self {
        assert!(self.shard_range.is_none(), "a range of shards cannot be divided again");
        self.actors = self.actors.drain(shards.clone()).collect();
        self.shard_range = Some(shards);
        self
    }

    /// The shards, in order.
    pub fn shards(&self) -> impl ExactSizeIterator<Item = &Shard> + Clone {
        self.actors.iter().map(|actor| &actor.shard)
    }

    /// The shards, in order, for changes that do not go through the log.
    pub fn shards_mut(&mut self) -> impl Iterator<Item = &mut Shard> {
        self.actors.iter_mut().map(|actor| &mut actor.shard)
    }

    /// Takes the shards from their actors.
    pub fn into_shards(self) -> impl Iterator<Item = Shard> {
        self.actors.into_iter().map(|actor| actor.shard)
    }

    /// One shard.
    ///
    /// # Panics
    /// If this replica does not have it.
    #[inline]
    pub fn shard(&self, index: ShardIndex) -> &Shard {
        &self.actors[index.index() - self.first_shard()].shard
    }

    /// One shard, for applying records that do not come from the log.
    ///
    /// # Panics
    /// If this replica does not have it.
    pub fn shard_mut(&mut self, index: ShardIndex) -> &mut Shard {
        let position = index.index() - self.first_shard();
        &mut self.actors[position].shard
    }

    /// Inserts an order that does not come from the log. The counters of its promotions must
    /// include it already, and the replica must have all shards.
    pub fn insert_order(&mut self, mut order: Order) -> Result<(), ApplyError> {
        let shard_of = |id: &_| shard_of(id).shard_index();
        // The order was exported, so it may still have emptied lines that the shards had dropped.
        let abandoned = order.extras().abandoned.clone();
        order.trim_history(shard_of, |id| !abandoned.contains(id));

        order
            .split(shard_of, None)
            .into_iter()
            .try_for_each(|(shard, sub_order)| self.shard_mut(shard).restore_order(&sub_order))
    }

    /// How many orders the shards hold, in any state.
    pub fn order_count(&self) -> usize {
        self.shards().map(Shard::order_count).sum()
    }

    /// Builds the Bloom filters of all orders. Call this before passing the replica to a sequencer.
    /// Otherwise the sequencer's thread blocks while it builds the filters.
    pub fn build_filters(&mut self, executor: &dyn Executor) {
        let filters = Filters::sized_for(self.shards());
        self.filters = Some(filters.clone());
        for_each(
            &mut self.actors,
            executor,
            |actor| 1 + actor.shard.order_count(),
            ORDERS_PER_THREAD_MIN,
            move |actor: &mut ShardActor| actor.shard.register_keys(&filters, actor.index),
        );
    }

    /// Reverts the encoded change set that was applied last.
    pub(crate) fn revert(&mut self, bytes: &[u8]) -> Result<(), Fatal> {
        let change_set =
            ChangeSet::decode(bytes).map_err(|source| Fatal::Decode { index: 0, source })?;

        for section in &change_set.sections {
            let shard = self.shard_mut(section.shard_index);
            for record in section.records.iter().rev() {
                shard.revert(record).map_err(Fatal::undecided)?;
            }
        }
        Ok(())
    }

    fn first_shard(&self) -> usize {
        self.shard_range.as_ref().map_or(0, |shards| shards.start)
    }

    /// Makes every actor collect the promotions that changed since the last call.
    pub(crate) fn note_updates(&mut self, executor: &dyn Executor) {
        self.note_kept_units();
        let load = |actor: &ShardActor| actor.shard.dirty_count();
        for_each(
            &mut self.actors,
            executor,
            load,
            PROMOTIONS_PER_THREAD_MIN,
            ShardActor::note_updates,
        );
    }

    /// Computes the kept units that have changed. They depend on several shards, so call this
    /// before the actors collect their changed promotions.
    pub(crate) fn note_kept_units(&mut self) {
        self.kept_changes = KeptRules::of(&ShardSet::new(self.shards())).kept_changes();
    }

    /// The updates that publish all promotions. The whole state must be committed.
    pub(crate) fn publish_all(&mut self) -> Vec<ViewUpdate> {
        let mut updates: Vec<_> = self.shards_mut().flat_map(Shard::publish_all).collect();
        let all_kept = KeptRules::of(&ShardSet::new(self.shards())).all_kept();
        for (shard, number, kept) in all_kept {
            updates.extend(self.shard_mut(shard).kept_update(number, kept));
        }
        updates
    }

    /// Takes the updates that the actors have noted. Each must later be published or withdrawn.
    pub(crate) fn take_updates(&mut self) -> Updates {
        for (shard, number, kept) in std::mem::take(&mut self.kept_changes) {
            let actor = &mut self.actors[shard.index()];
            actor.updates.extend(actor.shard.kept_update(number, kept));
        }

        self.actors
            .iter_mut()
            .filter(|actor| !actor.updates.is_empty())
            .map(|actor| (actor.index, std::mem::take(&mut actor.updates)))
            .collect()
    }

    /// Drops the newest updates, because their change set was reverted. Readers never see them.
    pub(crate) fn withdraw(&mut self, updates: Updates) {
        for (shard, updates) in updates {
            for update in updates.into_iter().rev() {
                self.shard_mut(shard).withdraw(update);
            }
        }
    }

    /// Takes the limits that were removed since the last call. Their tables still exist.
    pub(crate) fn take_removed_limits(&mut self) -> RemovedLimits {
        let mut removed = RemovedLimits::new();
        for actor in &mut self.actors {
            let limits = actor.shard.take_removed_limits();
            removed.extend(limits.into_iter().map(|limit| (actor.index, limit)));
        }
        removed
    }

    /// Frees the tables of limits whose removal can no longer be reverted.
    pub(crate) fn free_tables_of(&mut self, removed: RemovedLimits) {
        for (shard, limit) in removed {
            self.shard_mut(shard).free_table_of(limit);
        }
    }

    /// Forgets which promotions have changed. For a replica that publishes nothing to readers.
    pub fn clear_dirty(&mut self) {
        for actor in &mut self.actors {
            actor.shard.clear_dirty();
        }
    }
}

impl Clone for Replica {
    /// Copies the state. The new actors have no work in progress.
    fn clone(&self) -> Self {
        let copy = |actor: &ShardActor| ShardActor::new(actor.index, actor.shard.clone());
        Replica {
            actors: self.actors.iter().map(|actor| copy(actor)).collect(),
            shard_range: self.shard_range.clone(),
            last_change_set: self.last_change_set,
            skipped_entries: self.skipped_entries.clone(),
            audit: self.audit.clone(),
            sites: self.sites.clone(),
            filters: None,
            kept_changes: Vec::new(),
        }
    }
}
