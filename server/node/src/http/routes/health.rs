//! Monitoring endpoints: `/livez`, `/readyz` and `/metrics`.

use qiang_api::Problem;
use qiang_api::reply::problem::ShardProblem;
use qiang_api::reply::response::{ApiResult, Media, Reply};
use qiang_raft::NotReady;
use tokio::sync::Semaphore;

use crate::serving::ServerContext;

/// The name of the Raft group that holds the cluster's metadata.
pub(crate) const META: &str = "meta";

/// Liveness: the process responds.
pub(crate) fn livez() -> Reply {
    Reply::new(200, Media::Text, &b"ok\n"[..])
}

/// Readiness: whether the node should get traffic, and if not, why.
pub(crate) fn readyz(context: &ServerContext) -> ApiResult {
    let Some(NotReady { detail, groups }) = context.service.node().status().why_not_ready() else {
        return Ok(Reply::new(200, Media::Text, &b"ready\n"[..]));
    };

    let shards = groups.into_iter().map(|(shard, reason)| ShardProblem { shard, reason });
    let problem = Problem::not_ready(detail, shards.collect());
    Err(problem.with_member("outage", &context.service.is_in_outage()))
}

/// The page that Prometheus scrapes.
pub(crate) async fn metrics(context: &ServerContext) -> ApiResult {
    /// Scrapes run one at a time, so that they cannot fill the blocking pool.
    static SCRAPES: Semaphore = Semaphore::const_new(1);

    let permit = SCRAPES.acquire().await;
    let metrics = context.metrics.clone();
    // Before Linux 6.2, counting the open files lists every connection.
    let page = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        metrics.render()
    });
    let page = page.await.map_err(|error| Problem::internal(error.to_string()))?;
    Ok(Reply::new(200, Media::OpenMetrics, page))
}
