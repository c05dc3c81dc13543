//! Counts the instructions of one snapshot, which a single node builds from its whole log.
//!
//! Invariant: the count excludes the restart. The node restarts in callgrind, with a setting that
//! makes the snapshot due only after a few more log entries.

use std::time::Duration;

use serde_json::json;

use super::callgrind::{self, InstructionCounter};
use super::contender::BenchEnv;
use super::restart::command_of;
use super::running::RunningContender;
use super::{process, snapshots};
use crate::drive::ProgressObserver;
use crate::error::LoadTestError;

/// The metric with the index of the last applied log entry.
const APPLIED_INDEX: &str = "qiang_shard_applied_index{shard=\"0\"}";

/// The snapshot is due after this many further log entries. A restart writes fewer.
const FURTHER_ENTRIES: u32 = 8;

/// The timeout of the restart and of the snapshot. It is only for a node that is stuck.
const TIMEOUT: Duration = Duration::from_mins(10);

/// Restarts the node, and returns the instructions of its first snapshot.
pub fn measure(env: &BenchEnv, running: &mut RunningContender) -> Result<f64, LoadTestError> {
    let due_index = running.metric(env, APPLIED_INDEX)? + f64::from(FURTHER_ENTRIES);
    let pid = restart_in_callgrind(env, running, due_index)?;

    let directory = running.servers.dir().to_owned();
    let mut counter = InstructionCounter::new(pid, &directory);
    counter.wait_until_idle();
    counter.on_connected();

    for number in 0..FURTHER_ENTRIES {
        let promotion = json!({"promotion_id": format!("snapshot-{number}"), "quantity": 1});
        env.runtime.block_on(running.nodes[0].post("/v1/promotions", &promotion))?;
    }

    let snapshot_directories = [directory.join("data/snapshots/0")];
    running.servers.wait_up_to(TIMEOUT, "the snapshot", || {
        let files = snapshots::files_in(&snapshot_directories);
        files.iter().any(|file| snapshots::is_complete(file)).then_some(())
    })?;

    counter.on_end();
    counter.result
}

/// Returns the new process, once it is ready.
fn restart_in_callgrind(
    env: &BenchEnv,
    running: &mut RunningContender,
    snapshot_entries: f64,
) -> Result<u32, LoadTestError> {
    let old_pid = running.pids[0];
    let original = command_of(old_pid)?;

    let mut command = callgrind::command(original.get_program().as_ref(), running.servers.dir());
    command.args(original.get_args());
    command.env("QIANG_STORAGE__SNAPSHOT_ENTRIES", snapshot_entries.to_string());

    process::kill(old_pid)?;
    running.pids[0] = running.servers.start_in_place_of(old_pid, &mut command)?;

    let is_ready = || env.runtime.block_on(running.nodes[0].get("/readyz")).ok().map(drop);
    running.servers.wait_up_to(TIMEOUT, "the node in callgrind", is_ready)?;
    Ok(running.pids[0])
}
