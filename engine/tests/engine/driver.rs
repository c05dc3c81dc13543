//! Drives a sequencer as a node does, and acts as its log. A test that needs a sequencer uses this
//! driver, and decides which proposals are committed or refused.
//!
//! Invariant: every method performs the sequencer's actions before it returns.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use qiang_engine::command::{CommandChunk, CommandResult, CommandResults, PlanCommand};
use qiang_engine::executor::{Executor, Job, SingleThread, Step};
use qiang_engine::key_filter::KnownKeys;
use qiang_engine::replica::Applied;
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::sequencer::{Sequencer, SequencerAction};
use qiang_engine::shard::{DecisionContext, PublishedPromotion, Retention, ViewUpdate, Visibility};
use qiang_engine::{ChangeSet, Command, PromotionId, Replica, ShardIndex};

/// How the commands of a batch reach the actors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Schedule {
    /// Each command is decided before the next is submitted.
    Serial,
    /// All commands are submitted at once, and one thread runs the actors.
    Together,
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

/// An action of the sequencer that the driver has performed.
#[derive(Debug)]
pub enum Performed {
    /// The results of a chunk. Chunks are numbered from 0, in the order of their submission.
    Reply(usize, CommandResults),
    Propose(Bytes),
    /// The remaining units of each changed promotion, or `None` if it left the read view.
    Publish(Vec<(PromotionId, Option<u64>)>),
}

pub struct Driver {
    pub sequencer: Sequencer<usize>,
    pub known_keys: KnownKeys,
    pub has_lease: bool,
    /// The index of the last log entry.
    pub index: u64,
    /// The proposals that are neither committed nor refused, oldest first.
    pub proposed: VecDeque<Bytes>,
    /// The read view.
    pub published: BTreeMap<PromotionId, Arc<PublishedPromotion>>,
    /// The actions since the last batch began.
    pub performed: Vec<Performed>,
    /// If set, it applies every committed entry.
    pub follower: Option<Replica>,
    schedule: Schedule,
    chunks: usize,
}

impl Driver {
    /// A node with this state and an empty log. It follows until a write session begins.
    pub fn new(replica: Replica, schedule: Schedule) -> Self {
        let executor: Arc<dyn Executor> = match schedule {
            Schedule::Serial | Schedule::Together => Arc::new(SingleThread),
            Schedule::Parallel(seed) => Arc::new(Shuffled(AtomicU64::new(seed))),
        };
        let known_keys = KnownKeys::new(replica.shards().len(), 1);
        Driver {
            sequencer: Sequencer::new(replica, 0, known_keys.clone(), executor),
            known_keys,
            has_lease: true,
            index: 0,
            proposed: VecDeque::new(),
            published: BTreeMap::new(),
            performed: Vec::new(),
            follower: None,
            schedule,
            chunks: 0,
        }
    }

    /// A leader of sixteen empty shards.
    pub fn leader(schedule: Schedule) -> Self {
        Self::leader_from(0, Replica::new(SHARDS.into(), 1), schedule)
    }

    /// A leader that has installed `snapshot`, the state after the log entry at `index`.
    pub fn leader_from(index: u64, snapshot: Replica, schedule: Schedule) -> Self {
        let mut leader = Self::new(Replica::new(snapshot.shards().len(), 1), schedule);
        leader.install(index, snapshot);
        leader.begin_write_session();
        leader
    }

    /// A serial leader of empty shards, with a follower that has another hash seed.
    pub fn with_follower(shards: usize) -> Self {
        let mut leader = Self::new(Replica::new(shards, 1), Schedule::Serial);
        leader.follower = Some(Replica::new(shards, 2));
        leader.begin_write_session();
        leader
    }

    /// A new leader that has loaded a snapshot of this one.
    pub fn restarted(&self) -> Self {
        let snapshot = reloaded(self.replica(), self.index);
        Self::leader_from(self.index, snapshot, self.schedule)
    }

    /// The state, including the pending entries.
    pub fn replica(&self) -> &Replica {
        self.sequencer.replica()
    }

    pub fn follower(&self) -> &Replica {
        self.follower.as_ref().expect("the test has a follower")
    }

    /// Asserts that the sequencer has the follower's state, unless entries are pending.
    pub fn check_follower(&self) {
        assert_eq!(self.sequencer.applied_index(), self.index);
        if self.sequencer.pending() == 0 {
            let (replica, follower) = (self.replica(), self.follower());
            assert_eq!(replica.last_change_set, follower.last_change_set);
            assert!(replica.shards().eq(follower.shards()), "the states differ");
        }
    }

    /// Runs a whole batch, with all maintenance. Returns its log entry, if it changed anything.
    pub fn propose(
        &mut self,
        commands: &[Command],
        context: DecisionContext,
        retention: Retention,
    ) -> Option<Bytes> {
        self.begin_batch(context);
        assert!(self.sequencer.resolve_two_phase_orders().unwrap());
        self.decide(commands);
        self.maintain(retention);
        self.sequencer.serve_waiting_lists().unwrap();
        self.end_batch()
    }

    pub fn begin_batch(&mut self, context: DecisionContext) {
        self.performed.clear();
        self.sequencer.begin_batch(context);
    }

    /// Sends each command in a chunk of its own, to the shard that the router would choose.
    pub fn decide(&mut self, commands: &[Command]) {
        for command in commands {
            self.submit(sent_to(command), vec![command.clone()]);
            if self.schedule == Schedule::Serial {
                self.run_actors();
            }
        }
        self.run_actors();
    }

    /// Sends the commands in as few chunks as possible, to `shard` if it is given.
    pub fn decide_on(&mut self, shard: impl Into<Option<ShardIndex>>, commands: Vec<Command>) {
        self.submit(shard.into(), commands);
        self.run_actors();
    }

    /// Expires orders and purges. Returns whether there is more to purge.
    pub fn maintain(&mut self, retention: Retention) -> bool {
        self.sequencer.expire_orders(0).unwrap();
        self.sequencer.run_maintenance(retention).unwrap()
    }

    /// Returns the batch's log entry, if it changed anything. The entry stays pending.
    pub fn end_batch(&mut self) -> Option<Bytes> {
        let earlier = self.proposed.len();
        self.sequencer.end_batch(self.has_lease);
        self.perform_actions();
        self.proposed.get(earlier).cloned()
    }

    /// Commits the oldest proposal, if there is one, and returns it.
    pub fn commit_oldest(&mut self) -> Option<Bytes> {
        let entry = self.proposed.pop_front()?;
        self.append(&entry);
        Some(entry)
    }

    /// Commits all proposals. Returns the results since the last batch began, in command order.
    pub fn commit(&mut self) -> Vec<CommandResult> {
        while self.commit_oldest().is_some() {}
        let replies = self.performed.drain(..).filter_map(|action| match action {
            Performed::Reply(chunk, results) => Some((chunk, results)),
            _ => None,
        });
        let replies: BTreeMap<_, _> = replies.collect();
        replies.into_values().flatten().collect()
    }

    /// The log refuses the newest proposal, if there is one. That ends the write session.
    pub fn refuse_newest(&mut self) -> Option<Bytes> {
        let entry = self.proposed.pop_back()?;
        let (change_set_id, _) = ChangeSet::peek(&entry).unwrap();
        self.sequencer.handle_refused(change_set_id).unwrap();
        self.perform_actions();
        Some(entry)
    }

    /// Starts a new write session, which reverts all pending entries.
    pub fn begin_write_session(&mut self) {
        self.proposed.clear();
        self.append_blank(Some(self.index + 1));
    }

    /// Commits any node's entry. Returns what the follower did with it.
    pub fn append(&mut self, entry: &Bytes) -> Option<Applied> {
        self.index += 1;
        let entries = [(self.index, entry.clone())];
        self.sequencer.handle_change_sets(&entries).unwrap();
        self.perform_actions();
        let follower = self.follower.as_mut()?;
        let applied = follower.apply_change_set(self.index, &ChangeSet::decode(entry).unwrap());
        Some(applied.unwrap())
    }

    /// Commits a no-op entry. It has a write session if this node proposed it.
    pub fn append_blank(&mut self, write_session: Option<u64>) {
        self.index += 1;
        let handled = self.sequencer.handle_blank(self.index, write_session);
        handled.unwrap();
        self.perform_actions();
    }

    /// Installs `snapshot`, the state after the log entry at `index`.
    pub fn install(&mut self, index: u64, snapshot: Replica) {
        self.index = index;
        self.sequencer.handle_snapshot(index, snapshot).unwrap();
        self.perform_actions();
    }

    /// Only a test that calls the sequencer itself needs to call this.
    pub fn perform_actions(&mut self) {
        let mut actions = Vec::new();
        self.sequencer.take_actions(&mut actions);
        for action in actions {
            let performed = match action {
                SequencerAction::Reply { to, outcomes } => Performed::Reply(to, outcomes),
                SequencerAction::Propose { bytes, .. } => {
                    self.proposed.push_back(bytes.clone());
                    Performed::Propose(bytes)
                }
                SequencerAction::Publish(updates) => {
                    Performed::Publish(updates.into_iter().map(|new| self.publish(new)).collect())
                }
            };
            self.performed.push(performed);
        }
    }

    fn submit(&mut self, shard: Option<ShardIndex>, commands: Vec<Command>) {
        for chunk in CommandChunk::split(Arc::new(commands), shard) {
            self.sequencer.submit(chunk, self.chunks);
            self.chunks += 1;
        }
    }

    fn run_actors(&mut self) {
        self.sequencer.decide().unwrap();
        self.perform_actions();
    }

    fn publish(&mut self, update: ViewUpdate) -> (PromotionId, Option<u64>) {
        let (promotion, counters) = update.promotion();
        let (id, mut remaining) = (promotion.id().clone(), Some(counters.remaining));
        update.publish(|promotion, visibility| match visibility {
            Visibility::Begins => drop(self.published.insert(id.clone(), promotion.clone())),
            Visibility::Ends => {
                remaining = None;
                // A new promotion may have taken the id already.
                let shown = self.published.get(&id);
                if shown.is_some_and(|shown| Arc::ptr_eq(shown, promotion)) {
                    self.published.remove(&id);
                }
            }
        });
        (id, remaining)
    }
}

/// Saves a snapshot and loads it, as a restart does. The loaded shards must equal the saved ones.
pub fn reloaded(replica: &Replica, hash_seed: u64) -> Replica {
    let mut saved = Vec::new();
    replica.clone().save(&mut saved, &SingleThread).unwrap();
    let loaded = Replica::load(&mut saved.as_slice(), hash_seed, &SingleThread).unwrap();
    assert!(loaded.shards().eq(replica.shards()), "the loaded snapshot");
    loaded
}

/// The shard to which the router sends a command about a promotion.
pub fn sent_to(command: &Command) -> Option<ShardIndex> {
    let promotion_id = match command.inner() {
        Command::CreatePromotion { promotion_id, .. }
        | Command::ChangePromotion { promotion_id, .. }
        | Command::StopPromotion { promotion_id, .. }
        | Command::CallOff { promotion_id, .. }
        | Command::EndPromotion { promotion_id }
        | Command::DeletePromotion { promotion_id }
        | Command::DiscardPromotion { promotion_id }
        | Command::GetPromotion { promotion_id } => promotion_id,
        Command::Plan(plan) => match &**plan {
            PlanCommand::Write { promotion_id, .. } => promotion_id,
            _ => return None,
        },
        _ => return None,
    };
    Some(shard_of(promotion_id).shard_index())
}
