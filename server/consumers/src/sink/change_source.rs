//! Reads the change feed for the webhook and Kafka sinks.
//!
//! Each change belongs to one of sixteen *lanes*, chosen by a hash of its order id or promotion id.
//! Like a shard, a lane has its own position in the checkpoint, and its changes are delivered in
//! order. So a sink can handle a change like a flow, with the lane in place of the shard.
//!
//! Invariant: a source starts after each lane's cursor, and returns changes once, in commit order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use qiang_api::reply::cursor::Cursor;
use qiang_engine::routing::{SHARDS, murmur_hash_64a};
use serde::Deserialize;
use tokio::runtime::Handle;

use super::FlowOptions;
use super::feed::Feed;
use super::flow::SinkFlow;
use super::progress::SinkProgress;
use super::recent_pages::{ReadPage, RecentPages};
use super::source::FlowSource;
use super::state::SinkState;
use crate::client::Client;
use crate::client::change_reader::{ChangeFilter, ChangeReader};
use crate::client::flow_reader::FlowFilter;
use crate::program::Failure;

const LONG_POLL_WAIT: Duration = Duration::from_secs(20);

/// The seed of the hash that selects a lane. Checkpoints depend on it, so it never changes.
const LANE_SEED: u64 = 0;

/// The cursor of each shard or lane.
pub(super) type Cursors = BTreeMap<u16, u64>;

/// Reads some of the shards or lanes of either feed.
pub(super) enum SinkSource {
    Flows(FlowSource),
    Changes(Box<ChangeSource>),
}

/// Flows or changes to deliver.
#[derive(Debug)]
pub(super) struct SinkPage {
    pub(super) flows: Vec<SinkFlow>,
    /// The positions after the whole page has been delivered.
    pub(super) cursors: Cursors,
}

impl SinkSource {
    /// Starts reading the feed that `state` names, for the shards or lanes in `cursors`. Sources
    /// may share `pages` only if they have the same `state` and `options`.
    pub(super) fn begin(
        client: &Client,
        state: &SinkState,
        cursors: Cursors,
        options: &FlowOptions,
        progress: &Arc<SinkProgress>,
        pages: Option<Arc<RecentPages>>,
    ) -> Self {
        progress.on_start(&cursors);

        let flow_filter = state.wanted(options);
        if state.feed == Feed::Flows {
            let source =
                FlowSource::begin(client, cursors, &flow_filter, progress, &Handle::current());
            return SinkSource::Flows(source);
        }

        SinkSource::Changes(Box::new(ChangeSource {
            client: client.clone(),
            wanted: flow_filter,
            types: options.types.clone(),
            pages,
            cursors,
            progress: progress.clone(),
        }))
    }

    /// Waits for the next page. If it has fewer than `flows_min` flows, appends prefetched pages.
    ///
    /// # Errors
    /// Reading cannot continue: the changes were purged, or the history has changed.
    pub(super) async fn next(&mut self, flows_min: usize) -> Result<SinkPage, Failure> {
        let source = match self {
            SinkSource::Changes(source) => return source.next().await,
            SinkSource::Flows(source) => source,
        };

        let mut flows = source.next().await?;
        while flows.len() < flows_min
            && let Some(page) = source.try_next()
        {
            flows.extend(page?);
        }

        let cursors = flows.iter().map(|flow| (flow.shard, flow.cursor)).collect();
        Ok(SinkPage { flows, cursors })
    }
}

/// Reads the changes of some lanes.
pub(super) struct ChangeSource {
    client: Client,
    wanted: FlowFilter,
    types: Vec<String>,
    /// `None` if no other source reads this feed.
    pages: Option<Arc<RecentPages>>,
    /// For each lane, the position that this source has reached.
    cursors: Cursors,
    progress: Arc<SinkProgress>,
}

impl ChangeSource {
    async fn next(&mut self) -> Result<SinkPage, Failure> {
        let after = self.cursors.values().copied().min().unwrap_or_default();
        let page = match &self.pages {
            Some(pages) => pages.page_after(after, Box::pin(self.read(after))).await?,
            None => Arc::new(self.read(after).await?),
        };
        let next = page.next;

        let is_new = |change: &SinkFlow| {
            self.cursors.get(&change.shard).is_some_and(|cursor| change.cursor > *cursor)
        };
        let flows: Vec<SinkFlow> = match Arc::try_unwrap(page) {
            Ok(page) => page.changes.into_iter().filter(is_new).collect(),
            Err(page) => page.changes.iter().filter(|change| is_new(change)).cloned().collect(),
        };

        for cursor in self.cursors.values_mut() {
            *cursor = next.max(*cursor);
        }

        self.progress.on_read(&flows);
        self.progress.on_read_until(&self.cursors);
        if flows.is_empty() {
            self.progress.on_advanced();
        }

        Ok(SinkPage { flows, cursors: self.cursors.clone() })
    }

    async fn read(&self, after: u64) -> Result<ReadPage, Failure> {
        let mut reader = change_reader(&self.client, after, &self.wanted, &self.types);
        let page = reader.follow(LONG_POLL_WAIT).await?;

        let read_at = tokio::time::Instant::now();
        let changes = page.changes().map(as_flow).collect::<Result<_, _>>()?;
        Ok(ReadPage { changes, next: page.next, read_at })
    }
}

/// A reader of the changes after the cursor `after` that a sink delivers.
pub(super) fn change_reader(
    client: &Client,
    after: u64,
    wanted: &FlowFilter,
    types: &[String],
) -> ChangeReader {
    let filter = ChangeFilter {
        types: types.to_vec(),
        promotion_id: wanted.promotion_id.clone(),
        ..ChangeFilter::default()
    };
    ChangeReader::new(client, after, wanted.history.clone(), filter)
}

/// The fields of a change that a sink needs.
#[derive(Deserialize)]
struct ChangeHead {
    cursor: Cursor,
    #[serde(rename = "type")]
    kind: String,
    at: String,
    order_id: Option<String>,
    promotion_id: Option<String>,
    #[serde(default)]
    recovered: bool,
}

/// Wraps a change in a `SinkFlow`. The field `shard` holds the change's lane.
pub(super) fn as_flow(change: &str) -> Result<SinkFlow, Failure> {
    let head: ChangeHead = serde_json::from_str(change).map_err(|why| {
        Failure::Server(format!("the node sent a change that cannot be read: {why}"))
    })?;

    // A recovered change may have the time of its original, long before it entered the feed.
    let due_since = if head.recovered { Some(Timestamp::now()) } else { head.at.parse().ok() };

    let key = head.order_id.or(head.promotion_id).unwrap_or_default();
    let lane = murmur_hash_64a(key.as_bytes(), LANE_SEED) % u64::from(SHARDS);
    Ok(SinkFlow {
        cursor: head.cursor.0,
        shard: u16::try_from(lane).expect("there are few lanes"),
        index: head.cursor.index(),
        at: head.at,
        type_name: head.kind,
        line: change.to_owned(),
        read_at: Some(Instant::now()),
        due_since,
        ..SinkFlow::default()
    })
}
