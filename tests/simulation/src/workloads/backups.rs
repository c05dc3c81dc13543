//! A workload that takes backups during faults, reads them as a restore would, and checks them.

use std::sync::Arc;
use std::time::Duration;

use qiang_engine::executor::SingleThread;
use qiang_engine::{Replica, Shard};
use qiang_raft::backup::Reader;
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::{sleep, timeout};

use crate::checks::draws::check_entries;
use crate::checks::invariants::check_backup;
use crate::checks::restore::BackupFile;
use crate::environment::machine::Process;
use crate::sim::Sim;
use crate::workloads::concurrent_edits;

/// Attempts to back up a healthy cluster.
const TRIES: u32 = 50;

/// The pause between those attempts.
const TRY_EVERY: Duration = Duration::from_millis(100);

/// The maximum pause between two backups.
const BACKUP_EVERY_MS: u64 = 3_000;

/// The timeout for one backup.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The decoded contents of a backup. The shards are in order.
pub struct BackupContents {
    pub shards: Vec<Shard>,
    /// The last log index that the backup includes.
    pub end: u64,
}

/// Takes backups from random nodes until the workloads stop.
pub async fn run(sim: Arc<Sim>) {
    while !sim.is_stopping() {
        sleep(Duration::from_millis(Random.random_range(1..BACKUP_EVERY_MS))).await;
        let Some(process) = sim.any_process() else {
            continue;
        };

        let before = sim.observations();
        let draw_entries = sim.draw_entries().clone();
        let reads = concurrent_edits::begin_reads(&sim);
        let taken = timeout(TIMEOUT, take(&process)).await;
        let taken = taken.unwrap_or_else(|_| Err("no response".to_owned()));

        let what = match &taken {
            Ok(file) => format!("{} bytes", file.len()),
            Err(why) => why.clone(),
        };
        sim.trace.note(format_args!("backup -> {what}"));

        let Ok(file) = taken else { continue };
        match read(&file) {
            Ok(saved) => {
                check_backup(&sim, &saved.shards, &before);
                if let Err(why) = check_entries(&saved.shards, &draw_entries) {
                    sim.trace.violate(format_args!("in a backup, {why}"));
                }
                concurrent_edits::end_reads(&sim, reads, &saved.shards);
                sim.keep_backup(BackupFile { file, saved });
            }
            Err(why) => sim.trace.violate(why),
        }
    }
}

/// Takes and decodes a backup of a healthy cluster.
pub async fn of_settled(sim: &Arc<Sim>) -> Result<BackupContents, String> {
    let mut why = String::new();
    for _ in 0..TRIES {
        for (id, process) in sim.members() {
            match take(&process).await {
                Ok(file) => return read(&file),
                Err(error) => why = format!("node {id}: {error}"),
            }
        }
        sleep(TRY_EVERY).await;
    }
    Err(format!("a healthy cluster cannot take a backup: {why}"))
}

/// Takes a backup on one node.
pub async fn take(process: &Process) -> Result<Vec<u8>, String> {
    let node = process.node.clone();
    let taking = process.life.spawn(async move {
        let backup = node.begin_backup().await;
        let mut file = Vec::new();
        let backup = backup.map_err(|error| error.to_string())?;
        backup.write(&mut file).map_err(|error| error.to_string())?;
        Ok(file)
    });
    // Discard the join error. It contains a process-wide task id, which would make traces differ.
    taking.await.map_err(|_| "the node is gone".to_owned())?
}

/// Decodes a backup file.
fn read(file: &[u8]) -> Result<BackupContents, String> {
    let wrong = |error: &dyn std::fmt::Display| format!("the backup cannot be read: {error}");
    let mut reader = Reader::begin(file).map_err(|error| wrong(&error))?;
    let cut = reader.next_group().map_err(|error| wrong(&error))?;
    let cut = cut.ok_or_else(|| wrong(&"it is empty"))?;
    let replica = Replica::load(&mut reader, 7, &SingleThread).map_err(|error| wrong(&error))?;
    while reader.next_group().map_err(|error| wrong(&error))?.is_some() {}
    Ok(BackupContents { shards: replica.into_shards().collect(), end: cut.index })
}
