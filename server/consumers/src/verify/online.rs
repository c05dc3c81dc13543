//! `qiang flows verify` on a running node: compares the counters and the flows that its API
//! returns.
//!
//! Grabs continue while the counters and the flows are read, so a direct comparison would report
//! false drift. Instead, the check first reads all committed flows, then the counters, and then the
//! newer flows one by one. A promotion passes if its counters match the running tally at any point
//! after the first read. This works because correct counters always equal the sum of some prefix of
//! the flows.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use qiang_api::reply::promotion_view::{PromotionJson, PromotionsPage};
use qiang_engine::PromotionId;
use qiang_engine::routing::{SHARDS, shard_of};

use super::change::CounterChange;
use super::drift::{ShardReport, drift};
use super::tally::{FlowTally, TalliedCounters};
use crate::client::Client;
use crate::client::cluster_view::check_replicas_agree;
use crate::client::flow_reader::{FlowPage, HttpFlowReader};
use crate::client::url::{url_encode, with_query};
use crate::program::Failure;

/// How long to keep reading counters and new flows before a mismatch is reported as drift.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The long-poll timeout for flows while counters differ.
const SETTLE_WAIT: Duration = Duration::from_millis(250);

/// The time allowed for a healthy follower to catch up with the other nodes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a shard is checked if retention deletes flows that the check has yet to read.
const ATTEMPTS: usize = 3;

const PAGE: usize = 500;

/// A cursor before the first flow. A node rejects this cursor if it has purged any flows. Cursor 0
/// is never rejected for that reason, because it means "the oldest available flow".
const BEGINNING: u64 = 1;

/// Compares all shards. First checks that the replicas agree, which the comparison cannot detect.
/// After a divergence, acknowledged grabs are lost, but the counters match the remaining flows.
pub async fn verify(client: &Client) -> Result<Vec<ShardReport>, Failure> {
    check_replicas_agree(&client.cluster(false).await?)?;
    let mut reports = Vec::new();
    for shard in 0..SHARDS {
        reports.push(verify_shard(client, shard, SETTLE_TIMEOUT).await?);
    }
    Ok(reports)
}

/// The check of one shard. `open` holds the promotions whose counters have not matched the tally
/// yet.
struct ShardCheck {
    reader: HttpFlowReader,
    tally: FlowTally,
    open: BTreeMap<String, Option<TalliedCounters>>,
}

async fn verify_shard(
    client: &Client,
    number: u16,
    settle_within: Duration,
) -> Result<ShardReport, Failure> {
    for _ in 1..ATTEMPTS {
        match check_shard(client, number, settle_within).await {
            Err(failure) if failure.has_code("flows_forgotten") => {}
            checked => return checked,
        }
    }
    check_shard(client, number, settle_within).await
}

async fn check_shard(
    client: &Client,
    number: u16,
    settle_within: Duration,
) -> Result<ShardReport, Failure> {
    // With `BEGINNING`, the node refuses the first read if it has purged flows in the meantime.
    let (tally, after) = if has_all_flows(client, number).await? {
        (FlowTally::default(), Some(BEGINNING))
    } else {
        (FlowTally::partial(), None)
    };
    let mut shard = ShardCheck {
        reader: HttpFlowReader::new(client, number, after),
        tally,
        open: BTreeMap::new(),
    };

    shard.read_committed(client).await?;
    shard.open = counters_of(client, number).await?;
    for (promotion, _) in shard.tally.promotions() {
        // The list may omit deleted promotions, so fetch those by id.
        if !shard.open.contains_key(promotion) {
            shard.open.insert(promotion.to_owned(), counters_by_id(client, promotion).await?);
        }
    }

    let compared = shard.open.len();
    shard.remove_matching();

    // Read again, so that the tally includes every flow that the fetched counters include.
    shard.read_committed(client).await?;
    let too_old = shard.remove_too_old();
    shard.settle(client, settle_within).await?;

    // If the queried node lags behind, the remaining differences may not be drift.
    if !shard.open.is_empty() {
        check_not_behind(client).await?;
    }

    let drift = shard.open.iter().flat_map(|(promotion, counted)| {
        drift(number, promotion, counted.as_ref(), shard.tally.promotion(promotion))
    });
    Ok(ShardReport {
        shard: number,
        flows: shard.tally.flows(),
        compared: (compared - too_old.len()) as u64,
        drift: drift.collect(),
        too_old,
    })
}

impl ShardCheck {
    /// Applies the next page, checking for matching counters after each flow.
    async fn read(&mut self, wait: Duration) -> Result<FlowPage, Failure> {
        let page = self.reader.next(wait).await?;
        let shard = self.reader.shard();

        for line in page.lines() {
            let change = CounterChange::from_line(line);
            if let Ok(CounterChange::PromotionForgotten { promotion }) = &change {
                // A purged promotion has no counters left to match.
                self.open.remove(promotion);
            }

            change.and_then(|change| self.tally.apply(change)).map_err(|error| {
                Failure::Check(format!("the flows of shard {shard} contradict themselves: {error}"))
            })?;

            if !self.open.is_empty() {
                self.remove_matching();
            }
        }
        Ok(page)
    }

    /// Applies all flows that are committed by now.
    async fn read_committed(&mut self, client: &Client) -> Result<(), Failure> {
        let ends = client.committed_indexes().await?;
        let end = ends.get(usize::from(self.reader.shard())).copied().unwrap_or(u64::MAX);
        while !self.read(Duration::ZERO).await?.covers(end) {}
        Ok(())
    }

    /// Removes from `open` the promotions whose counters match the current tally.
    fn remove_matching(&mut self) {
        let tally = &self.tally;
        self.open.retain(|promotion, counted| {
            counted.is_none() || tally.promotion(promotion) != counted.as_ref()
        });
    }

    /// Removes from `open` the promotions that cannot be checked because their first flows were
    /// purged. Returns their ids.
    fn remove_too_old(&mut self) -> Vec<String> {
        if self.tally.is_whole() {
            return Vec::new();
        }

        let is_tallied = |promotion: &String| self.tally.promotion(promotion).is_some();
        let too_old: Vec<String> =
            self.open.keys().filter(|promotion| !is_tallied(promotion)).cloned().collect();
        for promotion in &too_old {
            self.open.remove(promotion);
        }
        too_old
    }

    /// Keeps reading until all counters match or `within` has passed.
    async fn settle(&mut self, client: &Client, within: Duration) -> Result<(), Failure> {
        let deadline = Instant::now() + within;
        while !self.open.is_empty() && Instant::now() < deadline {
            if self.read(SETTLE_WAIT).await?.is_empty() {
                // No new flows arrived. The counters may be older than the flows already applied,
                // so fetch the counters again.
                let promotions: Vec<String> = self.open.keys().cloned().collect();
                for promotion in promotions {
                    let counted = counters_by_id(client, &promotion).await?;
                    self.open.insert(promotion, counted);
                }
                self.remove_matching();
            }
        }
        Ok(())
    }
}

/// Fails if the queried node lags behind the others. Counters come from the leader and flows from
/// the queried node, so lag would look like drift.
async fn check_not_behind(client: &Client) -> Result<(), Failure> {
    let applied_indexes = async || {
        let view = client.cluster(false).await.ok()?;
        let replicas = &view.shards.first()?.replicas;
        let responder = replicas.iter().find(|replica| replica.node == view.told_by)?;
        let furthest = replicas.iter().map(|other| other.applied_index).max()?;
        Some((responder.applied_index, furthest))
    };

    let Some((_, furthest)) =
        applied_indexes().await.filter(|(applied, furthest)| applied < furthest)
    else {
        return Ok(());
    };

    tokio::time::sleep(CATCH_UP_TIMEOUT).await;
    match applied_indexes().await {
        Some((applied, _)) if applied < furthest => Err(Failure::Server(format!(
            "the queried node has the log only up to entry {applied} of {furthest}, so its flows cannot be compared: query another node"
        ))),
        _ => Ok(()),
    }
}

/// Whether the node still has all of the shard's flows.
pub async fn has_all_flows(client: &Client, shard: u16) -> Result<bool, Failure> {
    let parameters = [
        ("shard", Some(shard.to_string())),
        ("after", Some(BEGINNING.to_string())),
        ("limit", Some("1".to_owned())),
    ];
    match client.get(&with_query("/v1/flows", &parameters)).await {
        Ok(_) => Ok(true),
        Err(Failure::Refused(_)) => Ok(false),
        Err(failure) => Err(failure),
    }
}

/// The counters of every listed promotion of a shard.
async fn counters_of(
    client: &Client,
    shard: u16,
) -> Result<BTreeMap<String, Option<TalliedCounters>>, Failure> {
    let mut counters = BTreeMap::new();
    let mut after: Option<String> = None;
    loop {
        let parameters = [("after", after.clone()), ("limit", Some(PAGE.to_string()))];
        let path = with_query("/v1/promotions", &parameters);
        let page: PromotionsPage<PromotionJson<'_>> = client.get(&path).await?.read()?;

        for promotion in page.promotions {
            let id = promotion.promotion_id.to_string();
            if PromotionId::new(&id).is_ok_and(|id| shard_of(&id).0 == shard) {
                counters.insert(id, Some(TalliedCounters::from_view(promotion)));
            }
        }

        // A short page is not necessarily the last.
        after = page.next;
        if after.is_none() {
            return Ok(counters);
        }
    }
}

/// The counters of one promotion; `None` if there is no such promotion.
async fn counters_by_id(
    client: &Client,
    promotion: &str,
) -> Result<Option<TalliedCounters>, Failure> {
    match client.get(&format!("/v1/promotions/{}", url_encode(promotion))).await {
        Ok(response) => Ok(Some(TalliedCounters::from_view(response.read()?))),
        Err(Failure::Refused(_)) => Ok(None),
        Err(failure) => Err(failure),
    }
}

#[cfg(test)]
mod tests;
