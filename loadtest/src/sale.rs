//! The setup and cleanup of a run: readiness checks, and the run's own promotions.
//!
//! Invariant: all promotions of the run are newly created before the first order is sent.

use futures::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};

use crate::client::AdminClient;
use crate::error::LoadTestError;
use crate::ids::RunId;
use crate::workload::Workload;

/// The number of promotions created or read concurrently.
const CREATE_CONCURRENCY: usize = 32;

/// The number of promotions removed concurrently. Each removal makes the leader scan orders.
const REMOVE_CONCURRENCY: usize = 4;

/// Retries of a cleanup step. A failover rehearsal may have just moved the leader.
const RETRIES_MAX: u32 = 3;

/// A promotion's counters, in units.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize)]
pub struct PromotionCounters {
    /// The quantity at creation.
    pub original: i64,
    /// Units added since creation.
    pub added: i64,
    /// Units still available.
    pub remaining: i64,
    /// Units that are granted and neither paid nor returned.
    pub held: i64,
    /// Units that are paid.
    pub confirmed: i64,
    /// All units ever granted.
    pub granted: i64,
    /// All units ever returned.
    pub returned: i64,
}

impl PromotionCounters {
    /// The counters with their JSON field names.
    pub fn named(&self) -> [(&'static str, i64); 7] {
        [
            ("original", self.original),
            ("added", self.added),
            ("remaining", self.remaining),
            ("held", self.held),
            ("confirmed", self.confirmed),
            ("granted", self.granted),
            ("returned", self.returned),
        ]
    }

    fn from_view(view: &Value) -> Option<Self> {
        Some(Self {
            original: view["original"].as_i64()?,
            added: view["added"].as_i64()?,
            remaining: view["remaining"].as_i64()?,
            held: view["held"].as_i64()?,
            confirmed: view["confirmed"].as_i64()?,
            granted: view["granted"].as_i64()?,
            returned: view["returned"].as_i64()?,
        })
    }
}

/// Checks that every target is ready.
///
/// # Errors
/// A target is unreachable or not ready. The message names it.
pub async fn check_ready(nodes: &[AdminClient]) -> Result<(), LoadTestError> {
    for node in nodes {
        node.get("/readyz").await?;
    }
    Ok(())
}

/// Returns the first target that is ready. Some may have stopped during the run.
///
/// # Errors
/// No target is ready. Returns the error of the last one.
pub async fn first_ready(nodes: &[AdminClient]) -> Result<&AdminClient, LoadTestError> {
    let mut last_error = LoadTestError::Usage("no target was given".to_owned());
    for node in nodes {
        match node.get("/readyz").await {
            Ok(_) => return Ok(node),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// The target that is the leader. `None` if no target reports that it leads.
pub async fn leader(nodes: &[AdminClient]) -> Option<&AdminClient> {
    for node in nodes {
        let cluster = node.get_json("/v1/cluster").await.unwrap_or_default();
        let node_id = &cluster["told_by"];
        if node_id.is_u64() && *node_id == cluster["shards"][0]["leader"] {
            return Some(node);
        }
    }
    None
}

/// Creates the run's promotions.
///
/// # Errors
/// A promotion could not be created.
pub async fn create(
    node: &AdminClient,
    run: &RunId,
    workload: &Workload,
) -> Result<(), LoadTestError> {
    stream::iter(0..workload.promotions)
        .map(|promotion| {
            let create_request = workload.create_request(run, promotion);
            async move { node.post("/v1/promotions", &create_request).await }
        })
        .buffer_unordered(CREATE_CONCURRENCY)
        .try_for_each(|_| async { Ok(()) })
        .await
}

/// Cancels all orders of the run's promotions, including paid ones, and deletes the promotions.
///
/// # Errors
/// Removing one promotion failed several times in a row.
pub async fn clean_up(
    node: &AdminClient,
    run: &RunId,
    promotions: u32,
) -> Result<(), LoadTestError> {
    stream::iter(0..promotions)
        .map(Ok)
        .try_for_each_concurrent(REMOVE_CONCURRENCY, |promotion| async move {
            let path = format!("/v1/promotions/{}", run.promotion(promotion));
            let mut failures = 0;
            loop {
                match remove_some(node, &path).await {
                    Ok(true) => return Ok(()),
                    Ok(false) => failures = 0,
                    Err(error) if failures == RETRIES_MAX => return Err(error),
                    Err(_) => failures += 1,
                }
            }
        })
        .await
}

/// Cancels as many orders as one `call-off` request can. If none remain, deletes the promotion and
/// returns `true`.
async fn remove_some(node: &AdminClient, path: &str) -> Result<bool, LoadTestError> {
    let refund = json!({"refund": true});
    let view = node.post(&format!("{path}/call-off"), &refund).await?;
    let view: Value = serde_json::from_slice(&view).unwrap_or_default();

    if view["done"] == false {
        return Ok(false);
    }

    node.delete(path).await?;
    Ok(true)
}

/// Reads the counters of the run's promotions, ordered by promotion number.
///
/// # Errors
/// A promotion could not be read.
pub async fn counters(
    node: &AdminClient,
    run: &RunId,
    promotions: u32,
) -> Result<Vec<PromotionCounters>, LoadTestError> {
    stream::iter(0..promotions)
        .map(|promotion| async move {
            let path = format!("/v1/promotions/{}", run.promotion(promotion));
            let view = node.get_json(&path).await?;
            PromotionCounters::from_view(&view).ok_or_else(|| {
                let address = node.address();
                LoadTestError::Server(format!(
                    "{address} returned a promotion without counters: {view}"
                ))
            })
        })
        .buffered(CREATE_CONCURRENCY)
        .try_collect()
        .await
}
