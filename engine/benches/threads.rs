//! How the sequencer and its sixteen shard actors scale with threads, without network or disk.
//!
//! ```sh
//! cargo bench -p qiang-engine --bench threads -- \
//!     [--threads 1,2,4] [--batch 1000] [--rounds 5] [ROW]
//! ```
//!
//! Each round runs the same commands once for each number of threads, starting from an empty state.
//! The table has the median throughput and the median ratio to the first number of threads. Every
//! promotion has limits per pin and per ip.
//!
//! "serial" is the share of one thread's time that is spent outside the parallel jobs. To count
//! instructions instead, run with `--threads 1 --rounds 1 --commands 50000 ROW` under
//! `valgrind --tool=callgrind --toggle-collect='*measured*'` and compare the inclusive costs of
//! `measured` and `in_parallel`.

#[expect(clippy::disallowed_methods, reason = "the pool measures time")]
#[expect(dead_code, reason = "the benchmark does not read the busy times")]
#[path = "../../raft/src/replication/shard_threads/worker_pool.rs"]
mod worker_pool;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use qiang_engine::command::{CommandChunk, CommandResults, Grab};
use qiang_engine::executor::{Executor, Job};
use qiang_engine::key_filter::KnownKeys;
use qiang_engine::order::Item;
use qiang_engine::promotion::{Channel, Limits, Terms};
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::sequencer::{Sequencer, SequencerAction};
use qiang_engine::shard::DecisionContext;
use qiang_engine::{Command, OrderId, Pin, PromotionId, Replica, UnixMs};

use worker_pool::WorkerPool;

/// The allocator of the released binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A row of the table.
struct Row {
    name: &'static str,
    promotions: usize,
    /// Whether the time is that of a follower, which applies the leader's log.
    is_follower: bool,
    /// The command with this number.
    command: fn(&Row, usize) -> Command,
}

const ROWS: [Row; 7] = [
    Row::leader("spread: 1,000 promotions", 1_000, |row, number| row.grab(number, 1)),
    Row {
        is_follower: true,
        ..Row::leader("follower: 1,000 promotions", 1_000, |row, number| row.grab(number, 1))
    },
    Row::leader("few: 64 promotions", 64, |row, number| row.grab(number, 1)),
    Row::leader("hot: one promotion", 1, |row, number| row.grab(number, 1)),
    Row::leader("carts: 10 % of 2 to 4 items", 1_000, |row, number| {
        row.grab(number, if number % 10 == 0 { 2 + number % 3 } else { 1 })
    }),
    Row::leader("large: all carts of 16", 1_000, |row, number| row.grab(number, 16)),
    Row::leader("confirms: 20 %, by order id", 1_000, |row, number| {
        if number % 5 < 4 {
            return row.grab(number, 1);
        }
        let order_id = order_id(number / 10 * 5);
        Command::Confirm { order_id, promotion_hint: None, payment: None }
    }),
];

struct Options {
    threads: Vec<usize>,
    batch: usize,
    rounds: usize,
    commands: usize,
    row: String,
}

fn main() {
    let options = options();
    print!("{:<30}{:>8}", format!("million/s, batches of {}", options.batch), "serial");
    for threads in &options.threads {
        print!("{:>16}", format!("{threads} threads"));
    }
    println!();
    for row in ROWS.iter().filter(|row| row.name.contains(&options.row)) {
        let round = |_| options.threads.iter().map(|threads| row.run(*threads, &options)).collect();
        let rounds: Vec<Vec<Measured>> = (0..options.rounds).map(round).collect();
        let serial = median(rounds.iter().map(|round| round[0].serial_share));
        print!("{:<30}{:>6.1} %", row.name, 100.0 * serial);
        for column in 0..options.threads.len() {
            let rate = median(rounds.iter().map(|round| round[column].per_second));
            let ratio = |round: &Vec<Measured>| round[column].per_second / round[0].per_second;
            print!("{:>8.2} {:>5.2} ×", rate / 1e6, median(rounds.iter().map(ratio)));
        }
        println!();
    }
}

fn options() -> Options {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut options = Options {
        threads: [1, 2, 4, 8, 16].into_iter().filter(|threads| *threads <= cores).collect(),
        batch: 1_000,
        rounds: 5,
        commands: 400_000,
        row: String::new(),
    };
    let number = |text: &str| text.parse().expect("the option takes a number");
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().expect("the option takes a value");
        match argument.as_str() {
            "--threads" => options.threads = value().split(',').map(number).collect(),
            "--batch" => options.batch = number(&value()),
            "--rounds" => options.rounds = number(&value()),
            "--commands" => options.commands = number(&value()),
            // Cargo passes `--bench`.
            flag if flag.starts_with('-') => {}
            _ => options.row = argument,
        }
    }
    options
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

struct Measured {
    per_second: f64,
    serial_share: f64,
}

impl Row {
    const fn leader(
        name: &'static str,
        promotions: usize,
        command: fn(&Row, usize) -> Command,
    ) -> Self {
        Row { name, promotions, is_follower: false, command }
    }

    fn promotion_id(&self, number: usize) -> PromotionId {
        PromotionId::new(&format!("P-{:05}", number % self.promotions)).expect("a valid id")
    }

    fn grab(&self, number: usize, items: usize) -> Command {
        let item = |offset| Item { promotion_id: self.promotion_id(number + offset), quantity: 1 };
        Command::Grab(Grab::new(
            order_id(number),
            Pin::new(&format!("p{number:09}")).expect("a valid pin"),
            IpAddr::V4(Ipv4Addr::from_bits((number / 8) as u32)),
            Channel::App,
            (0..items).map(item).collect(),
        ))
    }

    fn run(&self, threads: usize, options: &Options) -> Measured {
        let (mut leader, mut follower) = (Node::new(threads), Node::new(threads));
        leader.sequencer.handle_blank(1, Some(1)).expect("nothing is pending");
        for number in 0..self.promotions {
            let promotion_id = self.promotion_id(number);
            let shard = shard_of(&promotion_id).shard_index();
            let chunks = CommandChunk::split(Arc::new([create(promotion_id)]), Some(shard));
            follower.follow(leader.lead(chunks.collect()));
        }
        // A cart costs about as much as a grab of each of its items.
        let Command::Grab(sample) = (self.command)(self, 1) else {
            unreachable!("the second command of every row is a grab");
        };
        let batches = (options.commands / sample.items.len()).div_ceil(options.batch);
        let mut next = 0..;
        let mut next_batch = || {
            let numbers = next.by_ref().take(options.batch);
            let commands: Vec<Command> =
                numbers.map(|number| (self.command)(self, number)).collect();
            CommandChunk::split(Arc::new(commands), None).collect::<Vec<_>>()
        };
        let batches: Vec<Vec<CommandChunk>> = (0..batches).map(|_| next_batch()).collect();
        let commands = batches.len() * options.batch;
        let node = if self.is_follower { &follower } else { &leader };
        let executor = node.executor.clone();
        let (mut took, mut parallel) = (Duration::ZERO, Duration::ZERO);
        let mut time = |work: &mut dyn FnMut()| {
            let (total, in_jobs) = executor.measured(work);
            (took, parallel) = (took + total, parallel + in_jobs);
        };
        // Commands and replies are freed outside the stopwatch. In a node, the thread of the
        // client's connection frees them.
        let mut log = Vec::new();
        for chunks in &batches {
            let mut chunks = chunks.clone();
            if self.is_follower {
                log.push(leader.lead(chunks));
            } else {
                time(&mut || drop(leader.lead(std::mem::take(&mut chunks))));
            }
            let mut outcomes = leader.replies.drain(..).flatten();
            assert!(outcomes.all(|outcome| outcome.is_ok()), "all commands succeed");
        }
        for entry in log {
            time(&mut || follower.follow(entry.clone()));
        }
        Measured {
            per_second: commands as f64 / took.as_secs_f64(),
            serial_share: 1.0 - parallel.as_secs_f64() / took.as_secs_f64(),
        }
    }
}

fn order_id(number: usize) -> OrderId {
    OrderId::new(&format!("o{number:015}")).expect("a valid id")
}

fn create(promotion_id: PromotionId) -> Command {
    let limits = Limits { per_pin: Some(1), per_ip: Some(100), ..Limits::default() };
    Command::CreatePromotion {
        promotion_id,
        quantity: 1 << 30,
        terms: Box::new(Terms { limits, ..Terms::default() }),
    }
}

/// A sequencer whose proposals are committed at once.
struct Node {
    sequencer: Sequencer<()>,
    executor: Arc<TimedPool>,
    actions: Vec<SequencerAction<()>>,
    replies: Vec<CommandResults>,
}

impl Node {
    fn new(threads: usize) -> Self {
        let executor = Arc::new(TimedPool {
            pool: WorkerPool::start(threads).expect("threads can be started"),
            in_jobs_ns: AtomicU64::new(0),
        });
        let shards = usize::from(SHARDS);
        let (replica, known_keys) = (Replica::new(shards, 1), KnownKeys::new(shards, 1));
        Node {
            sequencer: Sequencer::new(replica, 0, known_keys, executor.clone()),
            executor,
            actions: Vec::new(),
            replies: Vec::new(),
        }
    }

    /// Decides and commits one batch, and returns its log entry.
    fn lead(&mut self, chunks: Vec<CommandChunk>) -> Bytes {
        self.sequencer.begin_batch(DecisionContext::at(UnixMs(1_750_000_000_000)));
        for chunk in chunks {
            self.sequencer.submit(chunk, ());
        }
        self.sequencer.decide().expect("the state is sound");
        self.sequencer.end_batch(true);
        let entry = self.perform_actions().expect("the batch accepted something");
        self.follow(entry.clone());
        entry
    }

    /// Handles a committed log entry.
    fn follow(&mut self, entry: Bytes) {
        let index = self.sequencer.applied_index() + 1;
        self.sequencer.handle_change_sets(&[(index, entry)]).expect("the entry is sound");
        self.perform_actions();
    }

    /// Publishes changes and keeps replies. Returns the proposal, if there is one.
    fn perform_actions(&mut self) -> Option<Bytes> {
        self.sequencer.take_actions(&mut self.actions);
        let mut proposal = None;
        for action in self.actions.drain(..) {
            match action {
                SequencerAction::Propose { bytes, .. } => proposal = Some(bytes),
                SequencerAction::Reply { outcomes, .. } => self.replies.push(outcomes),
                SequencerAction::Publish(changes) => {
                    for change in changes {
                        change.publish(|_, _| {});
                    }
                }
            }
        }
        proposal
    }
}

/// The node's worker pool, with a stopwatch around its jobs.
#[derive(Debug)]
struct TimedPool {
    pool: WorkerPool,
    in_jobs_ns: AtomicU64,
}

impl TimedPool {
    /// How long `work` takes, and how much of that is spent in jobs.
    #[inline(never)]
    fn measured(&self, work: impl FnOnce()) -> (Duration, Duration) {
        self.in_jobs_ns.store(0, Ordering::Relaxed);
        let took = time(work);
        (took, Duration::from_nanos(self.in_jobs_ns.load(Ordering::Relaxed)))
    }

    #[inline(never)]
    fn in_parallel(&self, job: Arc<dyn Job>, extra_threads: usize) {
        self.pool.run(job, extra_threads);
    }
}

impl Executor for TimedPool {
    fn threads(&self) -> usize {
        self.pool.threads()
    }

    fn run(&self, job: Arc<dyn Job>, extra_threads: usize) {
        let took = time(|| self.in_parallel(job, extra_threads));
        self.in_jobs_ns.fetch_add(took.as_nanos() as u64, Ordering::Relaxed);
    }
}

#[expect(clippy::disallowed_methods, reason = "a benchmark measures time")]
fn time(work: impl FnOnce()) -> Duration {
    let started = Instant::now();
    work();
    started.elapsed()
}
