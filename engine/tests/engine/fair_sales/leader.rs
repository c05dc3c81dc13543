//! A sequencer that is driven as a node drives it, one batch and one commit at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use qiang_engine::command::{CommandChunk, CommandResult};
use qiang_engine::executor::{Executor, Job, SingleThread, Step};
use qiang_engine::key_filter::KnownKeys;
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::sequencer::{Sequencer, SequencerAction};
use qiang_engine::shard::{DecisionContext, PublishedPromotion, Retention, Visibility};
use qiang_engine::{ChangeSet, Command, PromotionId, Replica, ShardIndex};

/// How the commands of a batch reach the actors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Schedule {
    /// Each command is decided before the next is submitted.
    Serial,
    /// All commands are submitted at once, and the actors run in an order given by this seed.
    Parallel(u64),
}

/// Runs the actors in a pseudo-random order.
#[derive(Debug)]
struct Shuffled(AtomicU64);

impl Executor for Shuffled {
    fn threads(&self) -> usize {
        1
    }

    fn run(&self, job: Arc<dyn Job>, _extra_threads: usize) {
        loop {
            let random = self.0.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed);
            if job.step(ShardIndex((random >> 60) as u8)) == Step::Done {
                return;
            }
        }
    }
}

pub struct Leader {
    /// Each command is a chunk, whose reply address is its position in the batch.
    sequencer: Sequencer<usize>,
    schedule: Schedule,
    index: u64,
    pub known_keys: KnownKeys,
    /// The read view.
    pub published: BTreeMap<PromotionId, Arc<PublishedPromotion>>,
    replies: BTreeMap<usize, CommandResult>,
}

impl Leader {
    /// A leader that starts with this state, after the log entry at `index`.
    pub fn new(replica: Replica, index: u64, schedule: Schedule) -> Self {
        let shards = usize::from(SHARDS);
        let executor: Arc<dyn Executor> = match schedule {
            Schedule::Serial => Arc::new(SingleThread),
            Schedule::Parallel(seed) => Arc::new(Shuffled(AtomicU64::new(seed))),
        };
        let known_keys = KnownKeys::new(shards, 1);
        let mut leader = Leader {
            sequencer: Sequencer::new(Replica::new(shards, 1), 0, known_keys.clone(), executor),
            schedule,
            index,
            known_keys,
            published: BTreeMap::new(),
            replies: BTreeMap::new(),
        };
        leader.sequencer.handle_snapshot(index, replica).unwrap();
        leader.begin_write_session();
        leader
    }

    /// A new leader that has loaded a snapshot of this one.
    pub fn restarted(&self) -> Self {
        let mut saved = Vec::new();
        let mut replica = self.replica().clone();
        replica.save(&mut saved, &SingleThread).unwrap();
        let loaded = Replica::load(&mut saved.as_slice(), self.index, &SingleThread).unwrap();
        assert!(loaded.shards().eq(replica.shards()), "the loaded snapshot");
        Leader::new(loaded, self.index, self.schedule)
    }

    pub fn replica(&self) -> &Replica {
        self.sequencer.replica()
    }

    /// Decides one batch. Returns its log entry, if it changed anything.
    pub fn propose(
        &mut self,
        commands: &[Command],
        context: DecisionContext,
        retention: Retention,
    ) -> Option<Bytes> {
        self.sequencer.begin_batch(context);
        assert!(self.sequencer.resolve_legacy_orders().unwrap());
        for (position, command) in commands.iter().enumerate() {
            let mut chunks = CommandChunk::split(Arc::new([command.clone()]), sent_to(command));
            self.sequencer.submit(chunks.next().unwrap(), position);
            if self.schedule == Schedule::Serial {
                self.sequencer.decide().unwrap();
            }
        }
        self.sequencer.decide().unwrap();
        self.sequencer.expire_orders(0).unwrap();
        self.sequencer.run_maintenance(retention).unwrap();
        self.sequencer.serve_waiting_lists().unwrap();
        self.sequencer.end_batch(true);
        self.perform_actions()
    }

    /// Commits a batch without commands that reopens what a wrong clock has ended.
    pub fn undo_early_ends(&mut self, context: DecisionContext) {
        self.sequencer.begin_batch(context);
        self.sequencer.undo_early_ends(context.now).unwrap();
        self.sequencer.serve_waiting_lists().unwrap();
        self.sequencer.end_batch(true);
        let entry = self.perform_actions();
        self.commit(entry.as_ref());
    }

    /// Commits the entry of the last batch. Returns the results of its commands.
    pub fn commit(&mut self, entry: Option<&Bytes>) -> Vec<CommandResult> {
        if let Some(entry) = entry {
            self.index += 1;
            let entries = [(self.index, entry.clone())];
            self.sequencer.handle_change_sets(&entries).unwrap();
            self.perform_actions();
        }
        std::mem::take(&mut self.replies).into_values().collect()
    }

    /// The log refuses the entry of the last batch.
    pub fn refuse(&mut self, entry: &Bytes) {
        let (change_set_id, _) = ChangeSet::peek(entry).unwrap();
        self.sequencer.handle_refused(change_set_id).unwrap();
        self.begin_write_session();
        self.replies.clear();
    }

    fn begin_write_session(&mut self) {
        self.index += 1;
        let write_session = Some(self.index);
        self.sequencer
            .handle_blank(self.index, write_session)
            .unwrap();
        self.perform_actions();
    }

    fn perform_actions(&mut self) -> Option<Bytes> {
        let (mut actions, mut entry) = (Vec::new(), None);
        self.sequencer.take_actions(&mut actions);
        for action in actions {
            match action {
                SequencerAction::Propose { bytes, .. } => entry = Some(bytes),
                SequencerAction::Reply { to, mut outcomes } => {
                    self.replies.insert(to, outcomes.pop().unwrap());
                }
                SequencerAction::Publish(updates) => {
                    for update in updates {
                        update.publish(|published, visibility| self.show(published, visibility));
                    }
                }
            }
        }
        entry
    }

    fn show(&mut self, published: &Arc<PublishedPromotion>, visibility: Visibility) {
        let id = published.id().clone();
        match visibility {
            Visibility::Begins => self.published.insert(id, published.clone()),
            Visibility::Ends => self.published.remove(&id),
        };
    }
}

/// The shard to which the router sends a command about a promotion.
pub fn sent_to(command: &Command) -> Option<ShardIndex> {
    match command {
        Command::CreatePromotion { promotion_id, .. }
        | Command::ChangePromotion { promotion_id, .. }
        | Command::StopPromotion { promotion_id, .. }
        | Command::EndPromotion { promotion_id }
        | Command::DeletePromotion { promotion_id }
        | Command::DiscardPromotion { promotion_id }
        | Command::GetPromotion { promotion_id } => Some(shard_of(promotion_id).shard_index()),
        _ => None,
    }
}
