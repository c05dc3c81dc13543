//! The node under test, with its clock and its SQL sink.
//!
//! Invariant: nothing falls due during a stretch. Each stretch starts [`STRETCH_MS`] after the one
//! before on the node's clock, and every deadline lies half-way between two stretches.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use qiang_tests::{
    Database, DatabaseKind, FakeClock, Node, NodeBuilder, cursor_in, millis_since_epoch, rfc3339,
    wait_until,
};
use serde_json::{Value, json};

use super::state::list;
use crate::redis::serving;
use crate::sink::database::Sink;

/// The time between the starts of two stretches. It is below the hour that the retention clock
/// follows at once, and a day is not a multiple of it.
pub const STRETCH_MS: i64 = 22 * 60_000;

/// How long closed orders and promotions are kept.
pub const RETENTION_MS: i64 = after_stretches(1);

/// Long enough for a busy machine.
pub const WITHIN: Duration = Duration::from_secs(90);

/// More than twice the interval of the node's maintenance.
const QUIET_MS: u64 = 500;

/// A duration that ends between two stretches, after `count` more have run.
pub const fn after_stretches(count: i64) -> i64 {
    count * STRETCH_MS + STRETCH_MS / 2
}

/// Every id that a write has used, oldest first.
#[derive(Debug, Default)]
pub struct Ids {
    pub promotions: Vec<String>,
    pub orders: Vec<String>,
}

pub struct Sale {
    _sink: Sink,
    pub node: Node,
    pub redis_address: String,
    pub database: Database,
    pub clock: FakeClock,
    pub ids: Ids,
    opened_at: Instant,
    stretches: i64,
    /// How far the node's clock is ahead of the test's.
    ahead_ms: i64,
}

impl Sale {
    /// Returns `None`, and marks the test as skipped, if a program is not installed.
    pub fn open(seed: u64) -> Option<Self> {
        let clock = FakeClock::ahead(0)?;
        let database = match seed % 2 {
            0 => Database::start(DatabaseKind::MariaDb),
            _ => Database::start_with(DatabaseKind::Postgres, &["-c", "timezone=UTC"]),
        }?;
        let (node, redis_address) = serving(clock.apply_to(snapshotting(Node::builder())));
        // Skipping time looks like an outage, and must let orders expire at once.
        let config = json!({
            "version": 0, "order_retention_ms": RETENTION_MS, "channels": ["kiosk"],
            "outage_hold_ms_max": 0,
        });
        node.put("/v1/config", &config).expect(200);
        Some(Sale {
            _sink: Sink::start(&database, &node),
            node,
            redis_address,
            database,
            clock,
            ids: Ids::default(),
            opened_at: Instant::now(),
            stretches: 0,
            ahead_ms: 0,
        })
    }

    /// The time on the node's clock, in milliseconds.
    pub fn now_ms(&self) -> i64 {
        millis_since_epoch(SystemTime::now()) + self.ahead_ms
    }

    /// The time that is `ms` from now on the node's clock.
    pub fn time_in(&self, ms: i64) -> String {
        rfc3339(self.ahead_ms + ms)
    }

    /// Starts a node with the same clock on an existing data directory.
    pub fn start_copy(&self, data_dir: &Path) -> Node {
        let builder = self.clock.apply_to(Node::builder());
        let mut node = builder.data_dir(data_dir).prepare();
        node.restart();
        node
    }

    /// Crashes the node, and starts it again at the time of the next stretch. A running node would
    /// distrust the jump of its clock.
    pub fn skip_time(&mut self) {
        self.node.kill();
        self.stretches += 1;
        let elapsed = self.opened_at.elapsed().as_secs().cast_signed();
        let ahead_s = self.stretches * STRETCH_MS / 1000 - elapsed;
        self.clock.set_ahead(ahead_s);
        self.ahead_ms = ahead_s * 1000;
        self.node.restart();
        self.wait_until_quiet();
    }

    /// Waits until the node's background work has stopped writing flows.
    pub fn wait_until_quiet(&self) {
        wait_until(WITHIN, "the node writes no more flows", || {
            let path = format!("/v1/changes?view=flows&after=now&wait_ms={QUIET_MS}");
            let page = self.node.get(&path).expect(200);
            let is_quiet = list(&page["flows"]).is_empty();
            is_quiet.then_some(()).ok_or(page.to_string())
        });
    }

    /// The flows of all shards, in commit order.
    pub fn flows(&self) -> Vec<Value> {
        let (mut all, mut after) = (Vec::new(), 0);
        loop {
            let path = format!("/v1/changes?view=flows&after={after}");
            let page = self.node.get(&path).expect(200);
            all.extend_from_slice(list(&page["flows"]));
            after = cursor_in(&page, "next");
            if after >= cursor_in(&page, "end") {
                return all;
            }
        }
    }

    /// The last flow that changed anything.
    pub fn last_flow(&self) -> Option<Value> {
        let mut flows = self.flows().into_iter();
        flows.rfind(|flow| flow["type"] != "checkpoint")
    }

    /// The changes that the node makes by itself, and that the run has not reached yet.
    pub fn missing_timed_changes(&self) -> Vec<&'static str> {
        let kind = |flow: &Value| {
            let is_drawn = flow["draw"]["seed"].is_string().then_some("drawn");
            let is_served =
                (flow["type"] == "granted" && flow["joined_at"].is_string()).then_some("served");
            let kinds = [flow["type"].as_str(), flow["reason"].as_str(), is_drawn, is_served];
            kinds.map(|kind| kind.unwrap_or_default().to_owned())
        };
        let seen: BTreeSet<String> = self.flows().iter().flat_map(kind).collect();
        let kinds =
            "expired not_served served drawn ended forgotten promotion_forgotten".split(' ');
        kinds.filter(|kind| !seen.contains(*kind)).collect()
    }
}

/// A restart then loads a snapshot and replays the rest of the log.
fn snapshotting(node: NodeBuilder) -> NodeBuilder {
    node.env("QIANG_STORAGE__SNAPSHOT_ENTRIES", "150")
}
