//! The audit after a run. It compares the responses that the client received with the server's
//! flows and counters.
//!
//! It reports every violation of these rules:
//! - Every acknowledged grant has exactly one grant flow.
//! - No promotion is oversold.
//! - The counters equal the result of replaying the flows.
//! - The granted, confirmed and returned units equal what was acknowledged.
//!
//! The peers have no flows. [`StoredOrders`] audits their stored orders instead.

mod acknowledged;
mod difference;
mod flow;
mod part;
mod replay;
mod stored;

use std::time::{Duration, Instant};

pub use difference::{Difference, Differences};
pub use replay::{ClientView, FlowReplay};
pub use stored::StoredOrders;

use acknowledged::AcknowledgedUnits;

use crate::client::AdminClient;
use crate::error::LoadTestError;
use crate::sale;

/// The number of shards in a cluster, which the API fixes.
const SHARDS: u16 = 16;

/// Flows requested per page. This is the API's maximum.
const PAGE_FLOWS: usize = 10_000;

/// How long the audit waits for differences to disappear. A request from a lost connection may
/// still be in flight, and the queried node may lag.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Pause between two checks while differences remain.
const SETTLE_PAUSE: Duration = Duration::from_millis(200);

/// The result of an audit.
#[derive(Debug, Clone)]
pub struct Findings {
    /// The number of flows that belong to the run.
    pub flows: u64,
    /// The differences. Empty for a clean run.
    pub differences: Differences,
    /// The duration of the audit.
    pub took: Duration,
}

impl Differences {
    /// Checks that an audit was clean.
    ///
    /// # Errors
    /// There are differences. The message lists the first ones.
    pub fn require_none(&self) -> Result<(), LoadTestError> {
        match self.count() {
            0 => Ok(()),
            _ => Err(LoadTestError::Audit(self.to_string())),
        }
    }
}

/// The read position in each shard's flows.
#[derive(Debug)]
pub struct Cursors {
    after: [Option<String>; SHARDS as usize],
    /// The id of the change feed, which a restored cluster needs with every cursor.
    history: Option<String>,
}

impl Cursors {
    /// The end of the log, so that an audit need not read the flows of earlier sales. If the node
    /// cannot tell, for example because it has no change feed, it is the start of the log.
    pub async fn at_end(node: &AdminClient) -> Self {
        let page = node.get_json("/v1/changes?after=now").await.unwrap_or_default();
        let text = |field: &str| page[field].as_str().map(str::to_owned);
        Cursors { after: std::array::from_fn(|_| text("next")), history: text("history") }
    }

    /// Reads and replays all new flows.
    async fn read(
        &mut self,
        node: &AdminClient,
        replay: &mut FlowReplay<'_>,
    ) -> Result<(), LoadTestError> {
        for shard in 0..SHARDS {
            while self.read_page(node, shard, replay).await? {}
        }
        Ok(())
    }

    /// Replays the next page of a shard. Returns whether more pages may follow.
    async fn read_page(
        &mut self,
        node: &AdminClient,
        shard: u16,
        replay: &mut FlowReplay<'_>,
    ) -> Result<bool, LoadTestError> {
        let slot = &mut self.after[usize::from(shard)];
        let after = slot.as_deref().map_or_default(|cursor| format!("&after={cursor}"));
        let history = self.history.as_deref().map_or_default(|id| format!("&history={id}"));
        let path = format!("/v1/flows?shard={shard}&limit={PAGE_FLOWS}{after}{history}");
        let body = node.get(&path).await?;

        let wrong =
            |what: String| LoadTestError::Server(format!("{} returned {what}", node.address()));
        let mut lines = 0;
        let mut last = None;
        for line in body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            replay.line(line).map_err(wrong)?;
            lines += 1;
            last = Some(line);
        }

        if let Some(last) = last {
            *slot = Some(flow::parse(last).map_err(wrong)?.cursor.to_owned());
        }
        Ok(lines > 0)
    }
}

/// Compares the client's record of a run with the counters of `node`, and with its flows after
/// `cursors`.
///
/// # Errors
/// The flows or counters could not be read. Differences are returned as findings, not as errors.
pub async fn run(
    node: &AdminClient,
    mut cursors: Cursors,
    client: ClientView<'_>,
) -> Result<Findings, LoadTestError> {
    let started = Instant::now();
    let mut replay = FlowReplay::new(client);
    cursors.read(node, &mut replay).await?;

    let acknowledged = AcknowledgedUnits::of(client);
    let settle_until = Instant::now() + SETTLE_TIMEOUT;
    loop {
        let reported = sale::counters(node, client.run, client.workload.promotions).await?;
        let mut differences = replay.check(&reported);
        acknowledged.check(&reported, &mut differences);
        if differences.count() == 0 || Instant::now() > settle_until {
            return Ok(Findings { flows: replay.flows(), differences, took: started.elapsed() });
        }

        tokio::time::sleep(SETTLE_PAUSE).await;
        cursors.read(node, &mut replay).await?;
    }
}
