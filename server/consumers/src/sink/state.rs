//! The checkpoint file, for destinations that cannot store the delivery position themselves.
//!
//! Invariant: the file is replaced atomically, and only one process uses it at a time.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use qiang_api::reply::cursor::Cursor;
use serde::{Deserialize, Serialize};

use super::feed::Feed;
use super::take_over::TakeOverWait;
use super::{FlowOptions, StartPosition, begin};
use crate::client::flow_reader::FlowFilter;
use crate::client::{Client, until_responds};
use crate::program::terminal::print_warning;
use crate::program::{AtomicFile, Failure};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SinkState {
    pub(super) history: String,
    /// The histories from before restores, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) past: Vec<PastHistory>,
    /// The feed that the cursors belong to. A file without this field is for flows.
    #[serde(default = "feed_of_older_files")]
    pub(super) feed: Feed,
    /// The delivered position of each shard (for flows) or each lane (for changes).
    pub(super) cursors: BTreeMap<u16, u64>,
    /// The next offset in each partition of the Kafka topic.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) offsets: BTreeMap<i32, i64>,
    /// The `--promotion` filter, if any. Flows of other promotions were skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) promotion: Option<String>,
    /// A random id that distinguishes this sink's Kafka messages from those of other producers.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) sink: String,
}

/// A history that the current one continues up to the cursor `until`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PastHistory {
    pub(super) history: String,
    pub(super) until: u64,
}

fn feed_of_older_files() -> Feed {
    Feed::Flows
}

/// The feed to deliver: the `requested` one, or else that of the checkpoint file. There is no
/// default, because a consumer cannot switch to the other feed without a new file.
pub(super) fn choose_feed(path: &Path, requested: Option<Feed>) -> Result<Feed, Failure> {
    if let Some(feed) = requested {
        return Ok(feed);
    }

    read(path)?.map(|state| state.feed).ok_or_else(|| {
        Failure::Usage(format!(
            "{} does not exist, so this is a new sink: give --feed changes, or --feed flows for \
             the stored records of each shard",
            path.display()
        ))
    })
}

/// Moves cursors that a restore has lost back to its end. The new cluster reuses them, so the sink
/// would skip its first changes. No sink has delivered those while it waits.
fn rewind_to(restored: Cursor, cursors: &mut BTreeMap<u16, u64>) {
    if cursors.values().all(|cursor| *cursor <= restored.0) {
        return;
    }

    print_warning(format_args!(
        "the restore has lost what followed cursor {restored}, so the sink starts there instead of \
         at --from. Your consumer may have orders that the cluster lacks: see \
         docs/operations/restore.md"
    ));
    for cursor in cursors.values_mut() {
        *cursor = restored.0;
    }
}

/// Reads the checkpoint file, if it exists.
fn read(path: &Path) -> Result<Option<SinkState>, Failure> {
    let invalid = |why: &dyn std::fmt::Display| {
        let path = path.display();
        Failure::Usage(format!("{path} is not a valid sink checkpoint: {why}"))
    };

    match fs::read_to_string(path) {
        Ok(text) => serde_json::from_str(&text).map(Some).map_err(|error| invalid(&error)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(invalid(&error)),
    }
}

/// The locked checkpoint file.
#[derive(Debug)]
pub(super) struct StateFile {
    path: PathBuf,
    written: Option<SinkState>,
    /// The lock is held until this is dropped.
    _lock: File,
}

impl StateFile {
    /// Locks and reads the file. If it does not exist, creates it at the `--from` position, but not
    /// while the cluster waits for its take-over.
    pub(super) async fn open(
        path: &Path,
        client: &Client,
        feed: Feed,
        flows: &FlowOptions,
    ) -> Result<(Self, SinkState), Failure> {
        let mut file = StateFile { path: path.to_owned(), written: None, _lock: lock(path)? };

        let (promotion, shard) = flows.promotion().unzip();
        let mut state = if let Some(state) = read(path)? {
            state
        } else {
            let state = SinkState::first(client, feed, flows).await?;
            file.write(&state)?;
            state
        };

        if state.feed != feed {
            let path = path.display();
            let feed = state.feed.name();
            return Err(Failure::Usage(format!(
                "{path} is the checkpoint of a sink for {feed}: give --feed {feed}, or another file"
            )));
        }

        if state.promotion != promotion {
            let about = state.promotion.map_or_else(
                || "all promotions: give no --promotion".to_owned(),
                |id| format!("one promotion: give --promotion {id}"),
            );
            let path = path.display();
            return Err(Failure::Usage(format!(
                "{path} is the checkpoint of a sink for {about}, or another file"
            )));
        }

        if feed == Feed::Flows
            && let Some(promotion_shard) = shard
        {
            state.cursors.retain(|shard, _| *shard == promotion_shard);
        }
        Ok((file, state))
    }

    /// Writes the checkpoint, if it has changed.
    pub(super) fn write(&mut self, state: &SinkState) -> Result<(), Failure> {
        if self.written.as_ref() == Some(state) {
            return Ok(());
        }

        let atomic_file = AtomicFile::create(&self.path)?;
        let text =
            serde_json::to_string(state).map_err(|error| Failure::Server(error.to_string()))?;
        atomic_file.file().write_all(text.as_bytes()).map_err(|error| {
            Failure::Server(format!("cannot write {}: {error}", self.path.display()))
        })?;

        atomic_file.replace(&self.path)?;
        self.written = Some(state.clone());
        Ok(())
    }
}

impl SinkState {
    /// The checkpoint of a sink that has no file. It may have lost the file together with the
    /// cluster, so the changes from before a restore keep their message ids.
    async fn first(client: &Client, feed: Feed, flows: &FlowOptions) -> Result<Self, Failure> {
        // Fix the position before the wait. Otherwise `--from now` would skip the first sales.
        let (mut history, mut cursors) = until_responds(|| begin(client, flows.from)).await?;

        let mut wait = TakeOverWait::default();
        let earlier_histories = loop {
            let status = until_responds(|| client.feed_status()).await?;
            if status.history != history {
                // The operator has discarded that cluster, and has restored another.
                (history, cursors) = until_responds(|| begin(client, flows.from)).await?;
            } else if status.awaits_take_over {
                if let (StartPosition::At(_), Some(restored)) = (flows.from, status.restored_cursor)
                {
                    rewind_to(restored, &mut cursors);
                }
                wait.pause().await;
            } else {
                break status.earlier_histories;
            }
        };

        let past = earlier_histories
            .into_iter()
            .map(|earlier| PastHistory { history: earlier.history, until: earlier.shared_until.0 })
            .collect();
        Ok(SinkState {
            history,
            past,
            feed,
            cursors,
            offsets: BTreeMap::new(),
            promotion: flows.promotion().map(|(id, _)| id),
            sink: format!("{:016x}", rand::random::<u64>()),
        })
    }

    /// The history in the message id of the change with this cursor.
    pub(super) fn history_of(&self, cursor: u64) -> &str {
        let past = self.past.iter().find(|past| cursor <= past.until);
        past.map_or(&self.history, |past| &past.history)
    }

    /// The filter for resuming from this checkpoint.
    pub(super) fn wanted(&self, flows: &FlowOptions) -> FlowFilter {
        FlowFilter {
            promotion_id: flows.promotion().map(|(id, _)| id),
            order_id: None,
            history: Some(self.history.clone()),
        }
    }
}

/// Locks the checkpoint against other processes.
fn lock(state: &Path) -> Result<File, Failure> {
    let mut path = state.as_os_str().to_owned();
    path.push(".lock");
    let path = PathBuf::from(path);

    let unusable = |why: &str| Failure::Usage(format!("cannot use {}: {why}", path.display()));
    let file = File::create(&path).map_err(|error| unusable(&error.to_string()))?;
    file.try_lock().map_err(|_| unusable("another sink has locked it"))?;
    Ok(file)
}
