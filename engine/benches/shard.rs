//! Benchmarks of one shard on one core: `cargo bench -p engine`. An argument selects the rows whose
//! name contains it.
//!
//! Every row runs once to warm up and then five times. Its state is rebuilt for each run, outside
//! the timed section. The table shows the slowest, the median and the fastest run. Unless a row
//! says otherwise, order ids have 16 bytes and pins 10, and there is one order per pin and eight
//! per IP address.

use std::hint::black_box;
use std::net::{IpAddr, Ipv4Addr};
use std::process::Command as Process;
use std::time::{Duration, Instant};

use bytes::Bytes;
use foldhash::fast::FixedState;
use qiang_engine::change_set::{ChangeSet, ChangeSetId, ShardRecords};
use qiang_engine::codec::Since;
use qiang_engine::command::{CallerLimits, Grab};
use qiang_engine::order::Item;
use qiang_engine::promotion::{Channel, Limits, Terms};
use qiang_engine::shard::{Decision, DecisionContext, ShardSet};
use qiang_engine::{
    Command, FlowRecord, OrderId, Pin, PromotionId, Replica, Shard, ShardIndex, UnixMs,
};

/// The allocator of the released binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The orders that exist before timing starts.
const ORDERS: usize = 1_000_000;

/// Operations per run, for rows that do not process all orders.
const ROUND: usize = 500_000;

const ROUNDS: usize = 5;

/// Records per change set, as under heavy load.
const BATCH: usize = 1_000;

const NOW: UnixMs = UnixMs(1_750_000_000_000);

/// If this environment variable is set, the process reports its memory use and runs no benchmark.
const MEMORY: &str = "QIANG_BENCH_MEMORY";

fn main() {
    if let Ok(orders_per_ip) = std::env::var(MEMORY) {
        report_memory(orders_per_ip.parse().expect("a number"));
        return;
    }
    let wanted = std::env::args()
        .skip(1)
        .find(|argument| !argument.starts_with('-'));
    let row = |name: &str, target: &str, round: &dyn Fn() -> (usize, Duration)| {
        if wanted
            .as_ref()
            .is_none_or(|wanted| name.contains(wanted.as_str()))
        {
            measure(name, target, round);
        }
    };
    println!(
        "{:<44} {:>9} {:>9} {:>9}  {:>8}  target",
        "million a second", "slowest", "median", "fastest", "ns each"
    );
    let full = Full::new();
    row("fresh grabs, 1,000,000 orders present", "4", &|| {
        full.fresh_grabs()
    });
    row("fresh grabs, from empty to 1,000,000", "", &|| {
        full.grabs_from_empty()
    });
    row("  yardstick: two bare maps, growing", "", &|| bare_maps(0));
    row("  yardstick: two bare maps, presized", "", &|| {
        bare_maps(ORDERS)
    });
    row("sold-out refusals, no limits", "20", &|| {
        full.sold_out("gone")
    });
    row("sold-out refusals, limits per pin and ip", "", &|| {
        full.sold_out("gone-limited")
    });
    row("retries replayed, in random order", "", &|| full.replayed());
    row("pin-limit refusals", "", &|| full.pin_limit());
    row("apply alone", "", &|| full.apply_alone());
    row("revert", "", &|| full.revert());
    row("encode, batches of 1,000", "", &|| full.encode());
    row("decode and apply, batches of 1,000", "2", &|| full.fold());
    row("confirm, in random order", "", &|| full.confirm());
    row("expiry of 1,000,000 orders due at once", "", &|| {
        full.expire()
    });
    drop(full);
    println!(
        "\n{:<44} {:>9}  target",
        "bytes a held order, resident", "bytes"
    );
    for (name, orders_per_ip, huge_pages) in [
        ("eight orders an ip", "8", "0"),
        ("every order its own ip", "1", "0"),
        ("eight orders an ip, in huge pages", "8", "1"),
        ("every order its own ip, in huge pages", "1", "1"),
    ] {
        println!("{name:<44} {:>9}  120", memory(orders_per_ip, huge_pages));
    }
}

fn measure(name: &str, target: &str, round: &dyn Fn() -> (usize, Duration)) {
    round();
    let mut rates: Vec<f64> = (0..ROUNDS)
        .map(|_| {
            let (operations, took) = round();
            operations as f64 / took.as_secs_f64() / 1e6
        })
        .collect();
    rates.sort_by(f64::total_cmp);
    let median = rates[ROUNDS / 2];
    let ns = 1e3 / median;
    println!(
        "{name:<44} {:>9.2} {median:>9.2} {:>9.2}  {ns:>8.1}  {target}",
        rates[0],
        rates[ROUNDS - 1]
    );
}

/// The CPU time that `work` takes on this thread, or the elapsed time if that is not available.
#[expect(clippy::disallowed_methods, reason = "a bench is about time")]
fn clock(work: impl FnOnce()) -> Duration {
    let (begun, busy) = (Instant::now(), busy());
    work();
    match (busy, self::busy()) {
        (Some(before), Some(after)) => after.saturating_sub(before),
        _ => begun.elapsed(),
    }
}

/// This thread's CPU time, which excludes other processes on a busy machine.
fn busy() -> Option<Duration> {
    let status = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    let ns = status.split_whitespace().next()?.parse().ok()?;
    Some(Duration::from_nanos(ns))
}

/// A shard with [`ORDERS`] held orders of one promotion, and another promotion that is sold out.
struct Full {
    shard: Shard,
    grabs: Vec<Command>,
    /// Encoded change sets that lead to `shard`.
    change_sets: Vec<Bytes>,
}

fn promotion_id(name: &str) -> PromotionId {
    PromotionId::new(name).expect("an id")
}

fn grab(number: usize, promotion: &PromotionId, orders_per_ip: usize) -> Grab {
    let ip = u32::try_from(number / orders_per_ip).expect("few ips");
    Grab {
        order_id: OrderId::new(&format!("o{number:015}")).expect("an id"),
        pin: Pin::new(&format!("p{number:09}")).expect("an id"),
        ip: IpAddr::V4(Ipv4Addr::from_bits(ip)),
        channel: Channel::App,
        items: [Item {
            promotion_id: promotion.clone(),
            quantity: 1,
        }]
        .into_iter()
        .collect(),
        caller_limits: CallerLimits::default(),
        options: Since::default(),
    }
}

fn grabs(from: usize, count: usize, promotion: &PromotionId) -> Vec<Command> {
    (from..from + count)
        .map(|number| Command::Grab(grab(number, promotion, 8)))
        .collect()
}

/// The indexes `0..ORDERS` in a cache-unfriendly order, using a stride that is coprime to `ORDERS`.
fn scattered() -> impl Iterator<Item = usize> {
    (0..ROUND).map(|number| number * 611_953 % ORDERS)
}

fn create(name: &str, quantity: u64, limits: Limits) -> Command {
    let terms = Terms {
        limits,
        ..Terms::default()
    };
    Command::CreatePromotion {
        promotion_id: promotion_id(name),
        quantity,
        terms: Box::new(terms),
    }
}

/// Limits that every grab is checked against. Only a pin's second grab exceeds them.
fn limits() -> Limits {
    Limits {
        per_order: Some(2),
        per_pin: Some(1),
        per_ip: Some(100),
        unpaid_per_pin: None,
        ipv6_prefix: None,
        ..Limits::default()
    }
}

/// Decides a command as the actor does, without applying it.
fn decide(shard: &Shard, command: &Command, context: &DecisionContext) -> Result<Decision, ()> {
    let all = ShardSet::new(std::slice::from_ref(shard));
    let decided = all.decide(ShardIndex(0), command, context);
    if let Command::Grab(grab) = command {
        all.count_attempts(ShardIndex(0), grab, &decided, context);
    }
    decided.map_err(|_| ())
}

/// Decides and applies a command that is accepted.
fn accept(shard: &mut Shard, command: &Command, context: &DecisionContext) -> FlowRecord {
    match decide(shard, command, context) {
        Ok(Decision::Records(mut records)) => {
            let (_, record) = records.pop().expect("one shard");
            shard.apply(&record).expect("it was decided here");
            record
        }
        other => panic!("not accepted: {other:?}"),
    }
}

impl Full {
    fn new() -> Self {
        let context = DecisionContext::at(NOW);
        let mut shard = Shard::new(1);
        let sales = [
            create("A", 1 << 30, limits()),
            create("gone", 0, Limits::default()),
            create("gone-limited", 0, limits()),
        ];
        let grabs = grabs(0, ORDERS, &promotion_id("A"));
        let mut records: Vec<FlowRecord> = Vec::new();
        records.extend(
            sales
                .iter()
                .map(|command| accept(&mut shard, command, &context)),
        );
        records.extend(
            grabs
                .iter()
                .map(|command| accept(&mut shard, command, &context)),
        );
        let mut last_change_set = ChangeSetId::default();
        let change_sets = records.chunks(BATCH).map(|records| {
            let change_set_id = ChangeSetId {
                write_session: 1,
                seq: last_change_set.seq + 1,
            };
            let change_set = ChangeSet {
                change_set_id,
                prev_id: std::mem::replace(&mut last_change_set, change_set_id),
                sections: vec![ShardRecords {
                    shard_index: ShardIndex(0),
                    records: records.to_vec(),
                }],
            };
            change_set.encode()
        });
        Full {
            change_sets: change_sets.collect(),
            shard,
            grabs,
        }
    }

    /// Times deciding and applying these commands on `shard`, collecting the records in change sets
    /// as an actor does.
    fn clock_accepted(shard: &mut Shard, commands: &[Command]) -> (usize, Duration) {
        let context = DecisionContext::at(NOW);
        let mut records = Vec::with_capacity(BATCH);
        let took = clock(|| {
            for commands in commands.chunks(BATCH) {
                records.extend(
                    commands
                        .iter()
                        .map(|command| accept(shard, command, &context)),
                );
                black_box(&records);
                records.clear();
            }
        });
        (commands.len(), took)
    }

    fn fresh_grabs(&self) -> (usize, Duration) {
        Self::clock_accepted(
            &mut self.shard.clone(),
            &grabs(ORDERS, ROUND, &promotion_id("A")),
        )
    }

    /// The full shard after another round of grabs, and their records.
    fn fuller(&self) -> (Shard, Vec<FlowRecord>) {
        let (mut shard, context) = (self.shard.clone(), DecisionContext::at(NOW));
        let commands = grabs(ORDERS, ROUND, &promotion_id("A"));
        let records = commands
            .iter()
            .map(|command| accept(&mut shard, command, &context));
        let records = records.collect();
        (shard, records)
    }

    fn grabs_from_empty(&self) -> (usize, Duration) {
        let mut shard = Shard::new(1);
        accept(
            &mut shard,
            &create("A", 1 << 30, limits()),
            &DecisionContext::at(NOW),
        );
        Self::clock_accepted(&mut shard, &self.grabs)
    }

    fn refused(&self, commands: &[Command]) -> (usize, Duration) {
        let (shard, context) = (self.shard.clone(), DecisionContext::at(NOW));
        let took = clock(|| {
            for command in commands {
                assert!(black_box(decide(&shard, command, &context)).is_err());
            }
        });
        (commands.len(), took)
    }

    fn sold_out(&self, name: &str) -> (usize, Duration) {
        self.refused(&grabs(ORDERS, ROUND, &promotion_id(name)))
    }

    /// New orders of pins that have one already.
    fn pin_limit(&self) -> (usize, Duration) {
        let commands: Vec<Command> = scattered()
            .map(|number| {
                let mut grab = grab(number, &promotion_id("A"), 8);
                grab.order_id = OrderId::new(&format!("n{number:015}")).expect("an id");
                Command::Grab(grab)
            })
            .collect();
        self.refused(&commands)
    }

    fn replayed(&self) -> (usize, Duration) {
        let (shard, context) = (self.shard.clone(), DecisionContext::at(NOW));
        let commands: Vec<&Command> = scattered().map(|number| &self.grabs[number]).collect();
        let took = clock(|| {
            for command in &commands {
                let answer = black_box(decide(&shard, command, &context));
                assert!(matches!(answer, Ok(Decision::Answer(_))));
            }
        });
        (ROUND, took)
    }

    fn apply_alone(&self) -> (usize, Duration) {
        let (_, records) = self.fuller();
        let mut shard = self.shard.clone();
        let took = clock(|| {
            for record in &records {
                shard.apply(record).expect("it was applied before");
            }
        });
        (ROUND, took)
    }

    fn revert(&self) -> (usize, Duration) {
        let (mut shard, records) = self.fuller();
        let took = clock(|| {
            for record in records.iter().rev() {
                shard.revert(record).expect("it was applied");
            }
        });
        assert_eq!(shard.digest(), self.shard.digest());
        (ROUND, took)
    }

    fn encode(&self) -> (usize, Duration) {
        let change_sets: Vec<ChangeSet> = self
            .change_sets
            .iter()
            .map(|bytes| ChangeSet::decode(bytes).expect("a batch"))
            .collect();
        let took = clock(|| {
            for change_set in &change_sets {
                black_box(change_set.encode());
            }
        });
        (ORDERS, took)
    }

    fn fold(&self) -> (usize, Duration) {
        let mut replica = Replica::new(1, 1);
        let took = clock(|| {
            for (index, bytes) in (1..).zip(&self.change_sets) {
                let change_set = ChangeSet::decode(bytes).expect("a batch");
                replica
                    .apply_change_set(index, &change_set)
                    .expect("it was applied before");
            }
        });
        assert_eq!(replica.shard(ShardIndex(0)).digest(), self.shard.digest());
        (ORDERS, took)
    }

    fn confirm(&self) -> (usize, Duration) {
        let command = |number: usize| match &self.grabs[number] {
            Command::Grab(grab) => Command::Confirm {
                order_id: grab.order_id.clone(),
                promotion_hint: None,
            },
            other => panic!("not a grab: {other:?}"),
        };
        let commands: Vec<Command> = scattered().map(command).collect();
        Self::clock_accepted(&mut self.shard.clone(), &commands)
    }

    fn expire(&self) -> (usize, Duration) {
        let mut shard = self.shard.clone();
        let later = NOW.plus_ms(30 * 60_000);
        let mut expired = 0;
        let took = clock(|| {
            while let Some(slot) = shard.first_due(later) {
                let all = ShardSet::new(std::slice::from_ref(&shard));
                for (_, record) in all.expiry_records(ShardIndex(0), slot, later) {
                    shard.apply(&record).expect("it was decided here");
                }
                expired += 1;
            }
        });
        assert_eq!(expired, ORDERS);
        (ORDERS, took)
    }
}

/// The least that could do the job: a map of orders, and a map of how much every pin has.
#[expect(
    clippy::disallowed_types,
    reason = "the yardstick is the map that everyone has, with the hash that the engine uses"
)]
fn bare_maps(capacity: usize) -> (usize, Duration) {
    use std::collections::HashMap;
    let open = promotion_id("A");
    let keys: Vec<(OrderId, Pin)> = (0..ORDERS)
        .map(|number| grab(number, &open, 8))
        .map(|grab| (grab.order_id, grab.pin))
        .collect();
    let hasher = FixedState::with_seed(1);
    let mut orders = HashMap::with_capacity_and_hasher(capacity, hasher.clone());
    let mut pins = HashMap::with_capacity_and_hasher(capacity, hasher);
    let took = clock(|| {
        for (order_id, pin) in &keys {
            if !orders.contains_key(order_id) {
                *pins.entry(pin.clone()).or_insert(0u32) += 1;
                orders.insert(order_id.clone(), (1u32, NOW.0));
            }
        }
    });
    assert_eq!((orders.len(), pins.len()), (ORDERS, ORDERS));
    (ORDERS, took)
}

/// Resident bytes per order, measured in a dedicated process. With huge pages, which the allocator
/// requests, this includes megabytes of unused memory.
fn memory(orders_per_ip: &str, huge_pages: &str) -> String {
    let measured = std::env::current_exe().and_then(|program| {
        let mut process = Process::new(program);
        process
            .env(MEMORY, orders_per_ip)
            .env("MIMALLOC_ALLOW_THP", huge_pages);
        process.output()
    });
    match measured {
        Ok(output) if output.status.success() => {
            String::from_utf8_lossy(&output.stdout).trim().to_owned()
        }
        Ok(output) => format!("failed: {}", String::from_utf8_lossy(&output.stderr).trim()),
        Err(error) => format!("failed: {error}"),
    }
}

fn report_memory(orders_per_ip: usize) {
    let (mut shard, context) = (Shard::new(1), DecisionContext::at(NOW));
    let open = promotion_id("A");
    accept(&mut shard, &create("A", 1 << 30, limits()), &context);
    let Some(before) = resident_bytes() else {
        println!("unknown");
        return;
    };
    for number in 0..ORDERS {
        accept(
            &mut shard,
            &Command::Grab(grab(number, &open, orders_per_ip)),
            &context,
        );
    }
    let after = resident_bytes().expect("it was known before");
    assert_eq!(shard.order_count(), ORDERS);
    println!("{:.1}", after.saturating_sub(before) as f64 / ORDERS as f64);
}

/// The resident memory of this process in bytes. Available only on Linux.
fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find(|line| line.starts_with("VmRSS:"))?;
    let kilobytes: u64 = line.split_whitespace().nth(1)?.parse().ok()?;
    Some(kilobytes * 1024)
}
