//! Finds the delivery position in a topic. The checkpoint of `qiang` may be older than the last
//! acknowledged flows, so the topic is read from the checkpoint's offsets to its end.
//!
//! Invariant: a partition holds a gap-free prefix of the flows sent to it. So if a flow is in the
//! topic, all earlier flows of its shard are too. The same holds for a lane's changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};
use serde::{Deserialize, Serialize};

use crate::creation_error;
use crate::message::position_of;

/// The timeout of a request to the brokers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// A sink's checkpoint, as `qiang` stores it.
#[derive(Debug, Serialize, Deserialize)]
pub struct State {
    history: String,
    /// The histories that the sink has followed before restores, oldest first.
    #[serde(default)]
    past: Vec<PastHistory>,
    /// The sink's id, which distinguishes its messages from those of other producers.
    pub sink: String,
    /// The delivered position of each shard or lane that the sink follows.
    cursors: BTreeMap<u16, u64>,
    /// The next offset in each partition.
    #[serde(default)]
    pub offsets: BTreeMap<i32, i64>,
}

/// A history that the current one continues up to the cursor `until`.
#[derive(Debug, Serialize, Deserialize)]
struct PastHistory {
    history: String,
    until: u64,
}

impl State {
    /// The history in the message id of the change with this cursor.
    pub fn history_of(&self, cursor: u64) -> &str {
        let past = self.past.iter().find(|past| cursor <= past.until);
        past.map_or(&self.history, |past| &past.history)
    }
}

/// Advances `checkpoint` to the end of the topic. Also returns the number of partitions.
pub fn recover_position(
    config: &ClientConfig,
    topic: &str,
    checkpoint: State,
) -> Result<(State, i32), String> {
    let mut config = config.clone();
    // The consumer needs a group id, although it commits no offsets.
    if config.get("group.id").is_none() {
        config.set("group.id", "qiang-sink");
    }
    config.set("enable.auto.commit", "false");
    // Otherwise reading would stop at another producer's open transaction.
    config.set("isolation.level", "read_uncommitted");
    config.set("enable.partition.eof", "true");
    config.set("auto.offset.reset", "earliest");

    let consumer: BaseConsumer = config.create().map_err(creation_error)?;
    let cannot = |error: KafkaError| format!("cannot read topic {topic}: {error}");

    let metadata = consumer.fetch_metadata(Some(topic), RESPONSE_TIMEOUT).map_err(cannot)?;
    let partitions: BTreeSet<i32> = metadata
        .topics()
        .first()
        .map(|topic| topic.partitions())
        .into_iter()
        .flatten()
        .map(|partition| partition.id())
        .collect();
    let count = i32::try_from(partitions.len()).unwrap_or(i32::MAX);
    if count == 0 {
        return Err(format!("there is no topic {topic}: create it, with 16 partitions or fewer"));
    }

    // Read each partition from its offset in the checkpoint. A first run starts at the end, and a
    // partition that was added later is read from its start.
    let mut state = checkpoint;
    let is_first_run = state.offsets.is_empty();
    let mut assignment = TopicPartitionList::new();
    for partition in &partitions {
        let (first, end) =
            consumer.fetch_watermarks(topic, *partition, RESPONSE_TIMEOUT).map_err(cannot)?;
        let from = if is_first_run { end } else { first };
        let from = *state.offsets.entry(*partition).or_insert(from);
        assignment.add_partition_offset(topic, *partition, Offset::Offset(from)).map_err(cannot)?;
    }
    consumer.assign(&assignment).map_err(cannot)?;

    let mut unread = partitions;
    while !unread.is_empty() {
        match consumer.poll(RESPONSE_TIMEOUT) {
            Some(Ok(message)) => {
                state.offsets.insert(message.partition(), message.offset() + 1);

                let position = message.headers().and_then(|headers| position_of(headers, &state));
                if let Some((shard, cursor)) = position
                    && let Some(delivered_cursor) = state.cursors.get_mut(&shard)
                {
                    *delivered_cursor = cursor.max(*delivered_cursor);
                }
            }
            Some(Err(KafkaError::PartitionEOF(partition))) => drop(unread.remove(&partition)),
            Some(Err(error)) => return Err(cannot(error)),
            None => {
                return Err(format!("cannot read topic {topic}: the brokers do not respond"));
            }
        }
    }

    Ok((state, count))
}
