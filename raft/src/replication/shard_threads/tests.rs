//! Tests that results do not depend on threads or scheduling. Log bytes, replies, digests and
//! snapshots must equal those of one thread that decides one command at a time.

use std::net::Ipv4Addr;
use std::sync::{Barrier, Mutex};
use std::time::Duration;

use bytes::Bytes;
use qiang_engine::command::{
    CommandChunk, CommandResult, Grab, OrderChange, OrderFilter, OrderSearch, PromotionChange,
    sum_items,
};
use qiang_engine::executor::{Job, SingleThread, Step};
use qiang_engine::key_filter::KnownKeys;
use qiang_engine::order::ReturnReason;
use qiang_engine::promotion::{Channel, Limits, Terms};
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::sequencer::{Sequencer, SequencerAction};
use qiang_engine::shard::{DecisionContext, Retention};
use qiang_engine::{
    Answer, ChangeSetId, Command, OrderId, Pin, PromotionId, Replica, Shard, ShardIndex, UnixMs,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;

const PROMOTIONS: usize = 48;

/// A worker pool that invites all its workers to every job, however small.
#[derive(Debug)]
struct AllThreads(WorkerPool);

impl Executor for AllThreads {
    fn threads(&self) -> usize {
        self.0.threads()
    }

    fn run(&self, job: Arc<dyn Job>, _extra_threads: usize) {
        self.0.run(job, usize::MAX);
    }
}

fn threads(count: usize) -> Arc<dyn Executor> {
    Arc::new(AllThreads(WorkerPool::start(count).unwrap()))
}

fn sequencer(executor: Arc<dyn Executor>) -> Sequencer<usize> {
    let shards = usize::from(SHARDS);
    Sequencer::new(Replica::new(shards, 1), 0, KnownKeys::new(shards, 1), executor)
}

/// Commands of one caller, and the shard that they are sent to.
type CallerCommands = (Option<ShardIndex>, Vec<Command>);

/// A leader, and everything that it has output.
struct Leader {
    sequencer: Sequencer<usize>,
    /// Whether it is the reference, which finishes each command before it submits the next.
    is_serial: bool,
    now: UnixMs,
    proposed: Vec<(ChangeSetId, Bytes)>,
    log: Vec<(u64, Bytes)>,
    /// Indexed by command number.
    results: Vec<Option<CommandResult>>,
}

impl Leader {
    fn new(executor: Arc<dyn Executor>) -> Self {
        let mut leader = Leader {
            sequencer: sequencer(executor),
            is_serial: false,
            now: UnixMs(1_750_000_000_000),
            proposed: Vec::new(),
            log: Vec::new(),
            results: Vec::new(),
        };
        leader.start_write_session();
        leader
    }

    fn serial() -> Self {
        Leader { is_serial: true, ..Leader::new(Arc::new(SingleThread)) }
    }

    fn start_write_session(&mut self) {
        let index = self.sequencer.applied_index() + 1;
        self.sequencer.handle_blank(index, Some(index)).unwrap();
    }

    fn batch(&mut self, calls: &[CallerCommands]) {
        self.now = self.now.plus_ms(100);
        self.sequencer.begin_batch(DecisionContext::at(self.now));
        for (shard, commands) in calls {
            let at_once = if self.is_serial { 1 } else { commands.len() };
            for commands in commands.chunks(at_once) {
                let first = self.results.len();
                self.results.resize(first + commands.len(), None);
                for chunk in CommandChunk::split(Arc::new(commands.to_vec()), *shard) {
                    let number = first + chunk.positions().start;
                    self.sequencer.submit(chunk, number);
                }
                if self.is_serial {
                    self.sequencer.decide().unwrap();
                }
            }
        }
        self.sequencer.decide().unwrap();
        self.sequencer.expire_orders(0).unwrap();
        self.sequencer.run_maintenance(Retention::of(500)).unwrap();
        self.sequencer.end_batch(true);
        self.take_actions();
    }

    fn commit_all(&mut self) {
        for (_, bytes) in std::mem::take(&mut self.proposed) {
            let entry = [(self.sequencer.applied_index() + 1, bytes)];
            self.sequencer.handle_change_sets(&entry).unwrap();
            self.log.extend(entry);
        }
        self.take_actions();
    }

    /// Raft refuses the newest proposal. The others are committed.
    fn refuse_newest(&mut self) {
        if let Some((change_set_id, _)) = self.proposed.pop() {
            self.sequencer.handle_refused(change_set_id).unwrap();
        }
        self.commit_all();
        self.start_write_session();
    }

    fn take_actions(&mut self) {
        let mut actions = Vec::new();
        self.sequencer.take_actions(&mut actions);
        for action in actions {
            match action {
                SequencerAction::Propose { change_set_id, bytes } => {
                    self.proposed.push((change_set_id, bytes));
                }
                SequencerAction::Publish(changes) => {
                    for change in changes {
                        change.publish(|_, _| {});
                    }
                }
                SequencerAction::Reply { to, outcomes } => {
                    for (slot, outcome) in self.results[to..].iter_mut().zip(outcomes) {
                        assert_eq!(slot.replace(outcome), None, "a command gets one reply");
                    }
                }
            }
        }
    }

    fn assert_same_as(&self, reference: &Leader, what: &str) {
        assert_eq!(self.results.len(), reference.results.len());
        for (number, pair) in self.results.iter().zip(&reference.results).enumerate() {
            assert!(pair.0.is_some(), "{what}: command {number} got no reply");
            assert_eq!(pair.0, pair.1, "{what}: reply to command {number}");
        }
        assert!(self.log == reference.log, "{what}: the logs differ");
        assert_same_state(self.sequencer.replica(), reference.sequencer.replica(), what);
    }
}

fn assert_same_state(replica: &Replica, reference: &Replica, what: &str) {
    let digests = |replica: &Replica| replica.shards().map(Shard::digest).collect::<Vec<_>>();
    assert_eq!(digests(replica), digests(reference), "{what}");
    assert!(replica.shards().eq(reference.shards()), "{what}: the states differ");
    assert_eq!(replica.last_change_set, reference.last_change_set, "{what}");
}

fn promotion_id(number: usize) -> PromotionId {
    PromotionId::new(&format!("P-{}", number % PROMOTIONS)).unwrap()
}

fn order_id(number: usize) -> OrderId {
    OrderId::new(&format!("o-{number}")).unwrap()
}

/// A grab of one unit of each of `items` promotions, starting at promotion `first`.
fn grab(order: usize, first: usize, items: usize) -> Command {
    let items = (first..first + items).map(|number| (promotion_id(number), 1));
    Command::Grab(Grab::new(
        order_id(order),
        Pin::new(&format!("pin-{}", order % 101)).unwrap(),
        Ipv4Addr::from_bits(order as u32 % 53).into(),
        Channel::App,
        sum_items(items).unwrap(),
    ))
}

fn to_promotion(
    promotion_id: PromotionId,
    command: impl FnOnce(PromotionId) -> Command,
) -> CallerCommands {
    (Some(shard_of(&promotion_id).shard_index()), vec![command(promotion_id)])
}

fn create_promotions(quantity: u64, terms: &Terms) -> Vec<CallerCommands> {
    let create = |promotion_id| Command::CreatePromotion {
        promotion_id,
        quantity,
        terms: Box::new(terms.clone()),
    };
    (0..PROMOTIONS).map(|number| to_promotion(promotion_id(number), create)).collect()
}

/// A command about one of a few hundred orders, so that ids recur within one call of `decide` and
/// across calls.
fn order_command(random: &mut SmallRng, newest_order: usize) -> Command {
    let order = newest_order - random.random_range(0..300);
    // Usually the promotion that this order is grabbed with, and sometimes another.
    let first = order + usize::from(random.random_ratio(1, 6)) * random.random_range(1..9);
    let items = if order.is_multiple_of(4) { 2 + order % 5 } else { 1 };
    let (order_id, reason) = (order_id(order), ReturnReason::User);
    let promotion_hint = random.random_bool(0.5).then(|| promotion_id(first + items - 1));
    match random.random_range(0..12) {
        0..6 => grab(order, first, items),
        6 | 7 => Command::Confirm { order_id, promotion_hint, payment: None },
        8 => Command::GetOrder { order_id, promotion_hint },
        9 | 10 => Command::Cancel {
            order_id,
            reason,
            refund: random.random(),
            promotion_ids: (first..first + random.random_range(0..=items))
                .map(promotion_id)
                .collect(),
            promotion_hint,
            scope: None,
        },
        _ => Command::ChangeOrder(Box::new(OrderChange {
            order_id,
            promotion_hint,
            items: sum_items([(promotion_id(first), random.random_range(0..2))]).unwrap(),
            reason,
            refund: true,
            restock: random.random(),
            pay_by: None,
            pin: random.random_bool(0.3).then(|| Pin::new("heir").unwrap()),
            exchange: None,
            keep_price: false,
            to_front: false,
        })),
    }
}

fn random_call(random: &mut SmallRng, newest_order: usize) -> CallerCommands {
    let promotion = promotion_id(random.random_range(0..PROMOTIONS));
    match random.random_range(0..16) {
        0 => to_promotion(promotion, |promotion_id| Command::StopPromotion {
            promotion_id,
            stopped: random.random_ratio(1, 4),
        }),
        1 => to_promotion(promotion, |promotion_id| Command::ChangePromotion {
            promotion_id,
            change: Box::new(PromotionChange {
                add_quantity: Some(10),
                ..PromotionChange::default()
            }),
        }),
        2 => to_promotion(promotion, |promotion_id| Command::GetPromotion { promotion_id }),
        3 => {
            let search =
                OrderSearch { filter: OrderFilter::default(), after: None, from: None, wanted: 5 };
            (Some(ShardIndex(0)), vec![Command::FindOrders(Box::new(search))])
        }
        _ => {
            let count = random.random_range(1..40);
            (None, (0..count).map(|_| order_command(random, newest_order)).collect())
        }
    }
}

/// Plays a random sale: small and large batches, several pending at once, and some of them refused.
fn play_sale(mut leader: Leader, seed: u64) -> Leader {
    let mut random = SmallRng::seed_from_u64(seed);
    let terms = Terms {
        payment_timeout_ms: 700,
        limits: Limits { per_pin: Some(2), per_ip: Some(3), ..Limits::default() },
        ..Terms::default()
    };
    leader.batch(&create_promotions(40, &terms));
    leader.commit_all();
    for batch in 0..30 {
        let is_refused = random.random_ratio(1, 8);
        let count = [1, 3, 30][random.random_range(0..3)];
        let calls = (0..count).map(|_| random_call(&mut random, 300 + 60 * batch));
        let mut calls: Vec<CallerCommands> = calls.collect();
        // The results of a chunk are sent together, after the batch's log entry is committed. Start
        // the batch with a write, so that the reference's first results also wait for that commit.
        calls.insert(0, (None, vec![cancel_in_advance(batch)]));
        leader.batch(&calls);
        if is_refused {
            leader.refuse_newest();
        } else if !leader.sequencer.ready() || random.random() {
            leader.commit_all();
        }
    }
    leader.commit_all();
    leader
}

fn cancel_in_advance(batch: usize) -> Command {
    Command::Cancel {
        order_id: order_id(1_000_000 + batch),
        reason: ReturnReason::User,
        refund: false,
        promotion_ids: vec![promotion_id(batch)],
        promotion_hint: None,
        scope: None,
    }
}

#[test]
fn threads_and_seeded_orders_give_the_bytes_replies_and_digests_of_a_serial_run() {
    for seed in 0..8 {
        let reference = play_sale(Leader::serial(), seed);
        let granted = |result: &&Option<_>| matches!(result, Some(Ok(Answer::Granted(_))));
        assert!(reference.results.iter().filter(granted).count() > 300, "seed {seed}");
        let executors = [
            ("one thread", threads(1)),
            ("four threads", threads(4)),
            ("seeded order", Arc::new(SeededOrder::new(seed))),
        ];
        for (name, executor) in executors {
            let what = format!("seed {seed}, {name}");
            play_sale(Leader::new(executor.clone()), seed).assert_same_as(&reference, &what);
            let mut follower = sequencer(executor);
            for entries in reference.log.chunks(1 + seed as usize) {
                follower.handle_change_sets(entries).unwrap();
            }
            assert_same_state(follower.replica(), reference.sequencer.replica(), &what);
        }
    }
}

#[test]
fn a_snapshot_is_the_same_with_any_number_of_threads() {
    let mut replica = play_sale(Leader::serial(), 1).sequencer.replica().clone();
    let mut expected = Vec::new();
    replica.save(&mut expected, &SingleThread).unwrap();
    for count in [2, 3, 16] {
        let (executor, mut saved) = (threads(count), Vec::new());
        replica.save(&mut saved, &*executor).unwrap();
        assert!(saved == expected, "{count} threads wrote other bytes");
        let loaded = Replica::load(&mut saved.as_slice(), 2, &*executor).unwrap();
        assert_same_state(&loaded, &replica, &format!("{count} threads"));
    }
}

/// All actors insert into one filter of order ids. If an insert is lost, the order looks new.
#[test]
fn an_order_id_that_threads_granted_in_parallel_is_never_granted_again() {
    // The filter is smallest at first, so that is when threads most often write the same word.
    const BATCHES: usize = 8;
    const GRABS: usize = 1_000;
    let play = |mut leader: Leader, first: usize| {
        leader.batch(&create_promotions(1 << 30, &Terms::default()));
        // Then the same ids come again with other promotions, which must be refused.
        for shift in [0, 7] {
            for batch in 0..BATCHES {
                let orders = (first + batch * GRABS..).take(GRABS);
                leader
                    .batch(&[(None, orders.map(|order| grab(order, order + shift, 1)).collect())]);
                leader.commit_all();
            }
        }
        leader
    };
    for round in 0..24 {
        let first = round * BATCHES * GRABS;
        let leader = play(Leader::new(threads(4)), first);
        assert_eq!(leader.sequencer.replica().order_count(), BATCHES * GRABS, "round {round}");
        if round == 0 {
            leader.assert_same_as(&play(Leader::serial(), first), "four threads");
        }
    }
}

#[test]
fn only_the_shards_that_work_have_decisions_and_busy_time() {
    let node = ShardThreads::start(2).unwrap();
    let mut leader = Leader::new(node.live.clone());
    let busy = || (0..16).map(|shard| node.busy.of(ShardIndex(shard))).collect::<Vec<Duration>>();
    let before = busy();
    leader.batch(&create_promotions(5, &Terms::default())[..1]);
    leader.batch(&[(None, (0..9).map(|order| grab(order, 0, 1)).collect())]);
    let hot = shard_of(&promotion_id(0)).shard_index().index();
    let decisions: Vec<u64> = leader.sequencer.take_decision_counts().collect();
    for (shard, after) in busy().into_iter().enumerate() {
        assert_eq!(decisions[shard], if shard == hot { 10 } else { 0 });
        assert_eq!(after > before[shard], shard == hot, "shard {shard}");
    }
}

#[test]
fn a_job_finishes_while_every_worker_is_stuck_in_another() {
    /// A job that blocks every thread that runs it, until the barrier has been passed twice.
    struct Stuck(Barrier);

    impl Job for Stuck {
        fn step(&self, _preferred: ShardIndex) -> Step {
            self.0.wait();
            self.0.wait();
            Step::Done
        }
    }

    let pool = threads(2);
    let stuck = Arc::new(Stuck(Barrier::new(3)));
    std::thread::scope(|scope| {
        scope.spawn(|| pool.run(stuck.clone(), 1));
        stuck.0.wait();
        let leader = play_sale(Leader::new(pool.clone()), 3);
        stuck.0.wait();
        leader.assert_same_as(&play_sale(Leader::serial(), 3), "without workers");
    });
}

#[test]
#[cfg(target_os = "linux")]
fn background_threads_have_a_lower_priority_and_leave_their_caller_unchanged() {
    /// A job that waits for all threads, and collects their nice values.
    struct Survey(Barrier, Mutex<Vec<i32>>);

    impl Job for Survey {
        fn step(&self, _preferred: ShardIndex) -> Step {
            self.1.lock().unwrap().push(niceness());
            self.0.wait();
            Step::Done
        }
    }

    fn niceness() -> i32 {
        rustix::process::getpriority_process(None).unwrap()
    }

    let (before, threads) = (niceness(), ShardThreads::start(8).unwrap());
    let survey = Arc::new(Survey(Barrier::new(4), Mutex::default()));
    let run = |executor: Arc<dyn Executor>| {
        assert_eq!(executor.threads(), 4);
        executor.run(survey.clone(), 3);
    };
    threads.at_low_priority(4, run).unwrap();
    let lowered = (before + BACKGROUND_NICENESS).min(19);
    assert_eq!(*survey.1.lock().unwrap(), [lowered; 4]);
    assert_eq!(niceness(), before);
}

#[test]
fn background_work_runs_on_the_thread_that_the_load_test_looks_for() {
    let threads = ShardThreads::start(1).unwrap();

    let name = threads.at_low_priority(1, |_| std::thread::current().name().map(str::to_owned));

    assert_eq!(name.unwrap().as_deref(), Some("background"));
}
