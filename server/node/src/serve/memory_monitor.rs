//! Measures the process's memory for the node's memory budget.

use qiang_raft::runtime::sleep_to_tick;
use qiang_raft::{MEMORY_READING_INTERVAL, MemoryReading, Node};
use tokio::task::JoinHandle;

use crate::process::{MemoryLimits, ProcessMemory};

/// The limits are read again after this many readings, because a container can be resized.
const READINGS_PER_LIMITS: usize = 10;

/// Added to every reading. The budget sizes a copy of the shards by their orders, but a copy also
/// reads the log, and the allocator keeps its freed buffers for up to a second. Without this
/// margin, a backup takes a full node over a small budget.
const MARGIN_BYTES: u64 = 20 << 20;

/// Takes a reading now, and then regularly until the task is aborted. `setting` is
/// `memory.budget_bytes`.
pub(super) fn start(node: Node, setting: u64) -> JoinHandle<()> {
    let mut limits = MemoryLimits::read();
    if let Some(reading) = read(limits, setting) {
        tracing::info!(bytes = reading.budget_bytes, "memory budget");
        node.record_memory(reading);
    } else {
        tracing::warn!("cannot measure the memory on this system, so no memory budget applies");
    }

    tokio::spawn(async move {
        loop {
            for _ in 0..READINGS_PER_LIMITS {
                sleep_to_tick(MEMORY_READING_INTERVAL).await;
                if let Some(reading) = read(limits, setting) {
                    node.record_memory(reading);
                }
            }
            limits = MemoryLimits::read();
        }
    })
}

fn read(limits: MemoryLimits, setting: u64) -> Option<MemoryReading> {
    let memory = ProcessMemory::read()?;
    Some(MemoryReading {
        used_bytes: memory.anonymous_bytes + MARGIN_BYTES,
        budget_bytes: match setting {
            0 => limits.budget_bytes(memory)?,
            given => given,
        },
    })
}
