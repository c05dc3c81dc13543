//! Benchmarks of one shard on one core: `cargo bench -p qiang-engine`. An argument selects the rows
//! whose name contains it.
//!
//! Every row runs once to warm up and then five times. Its state is rebuilt for each run, outside
//! the timed section. The table shows the slowest, the median and the fastest run. Unless a row
//! says otherwise, order ids have 16 bytes and pins 10, and there is one order per pin and eight
//! per IP address.
//!
//! `--count grab`, `--count join` or `--count draw` places 100,000 orders of that kind once. Run it
//! under `valgrind --tool=callgrind --toggle-collect='*measured*'` to count their instructions.

mod commands;
mod full_shard;
mod memory;
mod waiting_list;

use std::time::{Duration, Instant};

use full_shard::{Full, bare_maps};
use memory::{MEMORY, memory, report_memory};
use waiting_list::Placement;

/// The allocator of the released binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The orders that exist before timing starts.
const ORDERS: usize = 1_000_000;

/// Operations per run, for rows that do not process all orders.
const ROUND: usize = 500_000;

/// The orders that `--count` places.
const COUNTED_ORDERS: usize = 100_000;

const ROUNDS: usize = 5;

fn main() {
    if let Ok(orders_per_ip) = std::env::var(MEMORY) {
        report_memory(orders_per_ip.parse().expect("a number"));
        return;
    }
    let mut counted = std::env::args().skip_while(|argument| argument != "--count");
    if let Some(kind) = counted.nth(1) {
        let (orders, _) = Placement::named(&kind).place(COUNTED_ORDERS);
        println!("{orders} orders");
        return;
    }
    let wanted = std::env::args().skip(1).find(|argument| !argument.starts_with('-'));
    let row = |name: &str, target: &str, round: &dyn Fn() -> (usize, Duration)| {
        if wanted.as_ref().is_none_or(|wanted| name.contains(wanted.as_str())) {
            measure(name, target, round);
        }
    };
    println!(
        "{:<44} {:>9} {:>9} {:>9}  {:>8}  target",
        "million a second", "slowest", "median", "fastest", "ns each"
    );
    let full = Full::new();
    row("fresh grabs, 1,000,000 orders present", "4", &|| full.fresh_grabs());
    row("fresh grabs, from empty to 1,000,000", "", &|| full.grabs_from_empty());
    row("  yardstick: two bare maps, growing", "", &|| bare_maps(0));
    row("  yardstick: two bare maps, presized", "", &|| bare_maps(ORDERS));
    row("sold-out refusals, no limits", "20", &|| full.sold_out("gone"));
    row("sold-out refusals, limits per pin and ip", "", &|| full.sold_out("gone-limited"));
    row("retries replayed, in random order", "", &|| full.replayed());
    row("pin-limit refusals", "", &|| full.pin_limit());
    row("apply alone", "", &|| full.apply_alone());
    row("revert", "", &|| full.revert());
    row("encode, batches of 1,000", "", &|| full.encode());
    row("decode and apply, batches of 1,000", "2", &|| full.fold());
    row("confirm, in random order", "", &|| full.confirm());
    row("expiry of 1,000,000 orders due at once", "", &|| full.expire());
    drop(full);
    for (name, placement) in [
        ("placed with a response: grabs", Placement::Grab),
        ("placed with a response: joins of a list", Placement::Join),
        ("placed with a response: orders of a draw", Placement::Draw),
    ] {
        row(name, "", &|| placement.place(ORDERS));
    }
    row("positions in a list of 1,000,000", "", &waiting_list::positions);
    println!("\n{:<44} {:>9}  target", "bytes a held order, resident", "bytes");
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
