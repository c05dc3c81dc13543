//! A workload that takes backups during faults, reads them as a restore would, and checks them.

use std::sync::Arc;
use std::time::Duration;

use qiang_engine::{Replica, Shard};
use qiang_raft::backup::Reader;
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::{sleep, timeout};

use crate::judge::judge_backup;
use crate::machine::Process;
use crate::partners;
use crate::restored::Kept;
use crate::story::Stage;

/// Attempts to back up a healthy cluster.
const TRIES: u32 = 50;

/// The pause between those attempts.
const TRY_EVERY: Duration = Duration::from_millis(100);

/// The maximum pause between two backups.
const TAKEN_EVERY_MS: u64 = 3_000;

/// The timeout for one backup.
const PATIENCE: Duration = Duration::from_secs(15);

/// The decoded contents of a backup. The shards are in order.
pub struct Saved {
    pub shards: Vec<Shard>,
    /// The last log index that the backup includes.
    pub end: u64,
}

/// Takes backups from random nodes until the workloads stop.
pub async fn run(stage: Arc<Stage>) {
    while !stage.is_quiet() {
        sleep(Duration::from_millis(
            Random.random_range(1..TAKEN_EVERY_MS),
        ))
        .await;
        let Some(process) = stage.any_process() else {
            continue;
        };
        let before = stage.book();
        let looks = partners::begin_looks(&stage);
        let taken = timeout(PATIENCE, take(&process)).await;
        let taken = taken.unwrap_or_else(|_| Err("no answer".to_owned()));
        let what = match &taken {
            Ok(file) => format!("{} bytes", file.len()),
            Err(why) => why.clone(),
        };
        stage.trace.note(format_args!("backup -> {what}"));
        let Ok(file) = taken else { continue };
        match read(&file) {
            Ok(saved) => {
                judge_backup(&stage, &saved.shards, &before);
                partners::end_looks(&stage, looks, &saved.shards);
                stage.keep_backup(Kept { file, saved });
            }
            Err(why) => stage.trace.violate(why),
        }
    }
}

/// Takes and decodes a backup of a healthy cluster.
pub async fn of_settled(stage: &Arc<Stage>) -> Result<Saved, String> {
    let mut why = String::new();
    for _ in 0..TRIES {
        for (id, process) in stage.members() {
            match take(&process).await {
                Ok(file) => return read(&file),
                Err(error) => why = format!("node {id}: {error}"),
            }
        }
        sleep(TRY_EVERY).await;
    }
    Err(format!("no backup is made though all is well: {why}"))
}

/// Takes a backup on one node.
async fn take(process: &Process) -> Result<Vec<u8>, String> {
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
fn read(file: &[u8]) -> Result<Saved, String> {
    let wrong = |error: &dyn std::fmt::Display| format!("the backup cannot be read: {error}");
    let mut reader = Reader::begin(file).map_err(|error| wrong(&error))?;
    let cut = reader.next_group().map_err(|error| wrong(&error))?;
    let cut = cut.ok_or_else(|| wrong(&"it is empty"))?;
    let replica = Replica::load(&mut reader, 7).map_err(|error| wrong(&error))?;
    while reader
        .next_group()
        .map_err(|error| wrong(&error))?
        .is_some()
    {}
    Ok(Saved {
        shards: replica.shards,
        end: cut.index,
    })
}
