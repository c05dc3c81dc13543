//! Measures the resident memory of a held order.

use std::process::Command as Process;

use qiang_engine::shard::DecisionContext;
use qiang_engine::{Command, Shard};

use crate::ORDERS;
use crate::commands::{NOW, accept, create, grab, limits, promotion_id};

/// If this environment variable is set, the process reports its memory use and runs no benchmark.
pub const MEMORY: &str = "QIANG_BENCH_MEMORY";

/// Resident bytes per order, measured in a dedicated process. With huge pages, which the allocator
/// requests, this includes megabytes of unused memory.
pub fn memory(orders_per_ip: &str, huge_pages: &str) -> String {
    let measured = std::env::current_exe().and_then(|program| {
        let mut process = Process::new(program);
        process.env(MEMORY, orders_per_ip).env("MIMALLOC_ALLOW_THP", huge_pages);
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

pub fn report_memory(orders_per_ip: usize) {
    let (mut shard, context) = (Shard::new(1), DecisionContext::at(NOW));
    let open = promotion_id("A");
    accept(&mut shard, &create("A", 1 << 30, limits()), &context);
    let Some(before) = resident_bytes() else {
        println!("unknown");
        return;
    };
    for number in 0..ORDERS {
        accept(&mut shard, &Command::Grab(grab(number, &open, orders_per_ip)), &context);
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
