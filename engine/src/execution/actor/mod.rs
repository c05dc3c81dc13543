//! The shard actors. Each actor owns one shard and a queue of commands.
//!
//! An actor is a value, not a thread. For each job the actors move into a [`RunQueue`], from which
//! the node's threads take them. A thread that runs an actor owns it, so only one thread runs an
//! actor at a time and a shard needs no lock.
//!
//! Invariant: every shard sees its commands in the order that the sequencer gave them.

mod audit;
mod decide;
mod for_each;
mod run_queue;

use std::collections::VecDeque;

pub(crate) use decide::{Task, decide_queued};
pub(crate) use for_each::for_each;
use run_queue::RunQueue;

use crate::ids::{ShardIndex, UnixMs};
use crate::limits::CHECKPOINT_RECORDS;
use crate::log::change_set::EncodedRecords;
use crate::log::details::NewDetails;
use crate::log::record::FlowRecord;
use crate::model::command::{ChangeSetSize, CommandResult};
use crate::shard::{ApplyError, PREFETCH_MAX, Prefetcher, PromotionCursor, Shard, ViewUpdate};

/// The actors of a replica, in the order of their shards. They are boxed, so that handing one to a
/// thread moves only a pointer.
pub(crate) type Actors = Vec<Box<ShardActor>>;

/// The owner of one shard.
#[derive(Debug)]
pub(crate) struct ShardActor {
    pub(crate) index: ShardIndex,
    pub(crate) shard: Shard,
    /// Commands to decide, in the order of the batch.
    pub(crate) queue: VecDeque<Task>,
    /// How many commands at the front of the queue were prefetched.
    prefetched: usize,
    /// The results that the sequencer has not collected yet, in queue order. If a command required
    /// several shards, the actor with the lowest index stores its result.
    pub(crate) outcomes: VecDeque<CommandResult>,
    /// The changes that the actor has accepted since the sequencer last collected its results.
    pub(crate) accepted: AcceptedChanges,
    /// This shard's records for the current batch's log entry.
    pub(crate) records: EncodedRecords,
    /// The promotions that the last batch or log entries changed.
    pub(crate) updates: Vec<ViewUpdate>,
    /// Set if a record that was just decided could not be applied. The actor then stops deciding.
    failure: Option<ApplyError>,
    records_since_checkpoint: u64,
    /// The order slot at which the scan for orders past their retention continues.
    pub(crate) purge_cursor: u32,
    /// Where the scan for promotions past their retention continues.
    pub(crate) promotion_cursor: PromotionCursor,
    /// The number of commands decided since this counter was last read.
    pub(crate) decisions: u64,
}

#[derive(Debug, Default)]
pub(crate) struct AcceptedChanges {
    /// How many changes were accepted. A change over several shards is counted only on the shard
    /// with the lowest index.
    pub(crate) changes: usize,
    /// How many of them are cancels.
    pub(crate) cancels: usize,
    /// The position of the first submitted chunk that had an accepted command.
    pub(crate) first_chunk: Option<usize>,
    pub(crate) size: ChangeSetSize,
}

impl ShardActor {
    pub(crate) fn new(index: ShardIndex, shard: Shard) -> Box<Self> {
        Box::new(ShardActor {
            index,
            shard,
            queue: VecDeque::new(),
            prefetched: 0,
            outcomes: VecDeque::new(),
            accepted: AcceptedChanges::default(),
            records: EncodedRecords::default(),
            updates: Vec::new(),
            failure: None,
            records_since_checkpoint: 0,
            purge_cursor: 0,
            promotion_cursor: PromotionCursor::default(),
            decisions: 0,
        })
    }

    /// On the leader: applies a record that was just decided and adds it to the batch's log entry.
    pub(crate) fn accept(&mut self, record: &FlowRecord) -> Result<(), ApplyError> {
        self.shard.apply(record)?;
        self.records.push(record);
        self.records_since_checkpoint += 1;
        Ok(())
    }

    /// On the leader: adds a decision's order details to the change set. The decision's `records`
    /// must have just been accepted, and the first one must belong to this actor's shard.
    pub(crate) fn describe(
        &mut self,
        records: &[(ShardIndex, FlowRecord)],
        details: &NewDetails<'_>,
    ) {
        let record_count = records.iter().filter(|(shard, _)| *shard == self.index).count();
        self.records.push_details(record_count, details);
    }

    /// On the leader: ends the batch on this shard. Periodically appends a checkpoint record with
    /// the shard's digest. Every replica compares that digest with its own.
    pub(crate) fn end_batch(&mut self, at: UnixMs) {
        if self.records_since_checkpoint >= CHECKPOINT_RECORDS {
            self.records_since_checkpoint = 0;
            let digest = self.shard.digest();
            self.records.push(&FlowRecord::Checkpoint { digest, at });
        }
        self.note_updates();
    }

    /// Applies committed records.
    pub(crate) fn apply(&mut self, records: &[FlowRecord]) -> Result<(), ApplyError> {
        for records in records.chunks(PREFETCH_MAX) {
            let mut prefetcher = Prefetcher::default();
            for record in records {
                prefetcher.record(&self.shard, record);
            }
            prefetcher.fetch();
            drop(prefetcher);

            for record in records {
                self.shard.apply(record)?;
            }
        }
        Ok(())
    }

    /// Adds the promotions that changed since the last call to `updates`.
    pub(crate) fn note_updates(&mut self) {
        self.shard.take_dirty(&mut self.updates);
    }
}
