//! `/v1/cluster` and its sub-routes: the actual and desired state of the cluster, and operator
//! commands.
//!
//! A change is written to the desired state, and the response contains the new revision. The nodes
//! carry it out afterwards. `GET /v1/cluster` shows the progress.
//!
//! Invariant: a refusal changes nothing and gives the reason. A change that may have been applied
//! is never reported as refused.

mod bodies;
mod checks;
mod generation_view;
mod group_view;
mod log;
mod numbers;
mod primary;
mod snapshot;
mod view;
#[cfg(test)]
mod view_tests;

use qiang_api::Problem;
use qiang_api::reply::checks_view::CheckView;
use qiang_api::reply::cluster_view::{
    ClusterView, LeaderChangeJson, MoveJson, MovesJson, RevisionJson, UpgradeView,
};
use qiang_api::reply::response::{ApiResult, Media, Reply};
use qiang_api::request::json::{Object, check_no_body, parse};
use qiang_api::request::query::{Query, parse_number};
use qiang_api::request::route::{ClusterRoute, SINK_NAME_CHARS_MAX};
use qiang_engine::UnixMs;
use qiang_engine::routing::SHARDS;
use qiang_raft::{Admin, ClusterChange, KnownReaders, MetaResponse, Move, Node, RecoverError};
use qiang_storage::node_number;
use serde::Serialize;

use self::bodies::{
    AddBody, DcBody, DrainBody, LeaderBody, RecoverBody, SinkBody, check_address, check_dc,
};
use self::generation_view::generation_view;
pub(super) use self::view::expiry_hold_view;
use self::view::{ClusterReport, NodeResponse};
use crate::http::routes::health::META;
use crate::serving::{ApiRequest, ServerContext};

/// The response to a finalized upgrade.
#[derive(Debug, Serialize)]
struct ProtocolJson {
    protocol: u16,
}

/// Dispatches a request under `/v1/cluster`. Each of these routes has only one method.
pub(crate) async fn dispatch(
    context: &ServerContext,
    route: ClusterRoute<'_>,
    request: ApiRequest<'_>,
) -> ApiResult {
    let ApiRequest { query, body, .. } = request;
    let node = context.service.node();
    let admin = &node.admin().acting_for(request.identity.name());

    match route {
        ClusterRoute::Status => show(context, query).await,
        ClusterRoute::Checks => checks::run(context, query).await,
        ClusterRoute::Nodes => add_node(admin, query, body).await,
        ClusterRoute::Node(id) => remove_node(admin, id, query, body).await,
        ClusterRoute::NodeDrain(id) => drain_node(admin, id, query, body).await,
        ClusterRoute::PreferredDc => prefer_dc(admin, query, body).await,
        ClusterRoute::Primary => primary::set(admin, query, body).await,
        ClusterRoute::ContinueAlone => primary::continue_alone(admin, query, body).await,
        ClusterRoute::ShardLeader(shard) => lead_shard(admin, shard, query, body).await,
        ClusterRoute::Moves => moves(context, query).await,
        ClusterRoute::Rebalance => rebalance(admin, query, body).await,
        ClusterRoute::Recover => recover(admin, query, body).await,
        ClusterRoute::TakeOver => take_over(node, admin, query, body).await,
        ClusterRoute::FinalizeUpgrade => finalize_upgrade(admin, query, body).await,
        ClusterRoute::Sinks => {
            record_progress(node.status().sinks(), None, node.now(), query, body)
        }
        ClusterRoute::Archivers => {
            let without_base = Some(node.status().archives_without_base());
            record_progress(node.status().archivers(), without_base, node.now(), query, body)
        }
        ClusterRoute::Log => log::read(context, query).await,
        ClusterRoute::Snapshot => snapshot::take(context, query, body).await,
    }
}

/// Returns the nodes and groups as reported by all nodes or, with `local=true`, by this node alone.
async fn show(context: &ServerContext, query: Option<&str>) -> ApiResult {
    let mut query = Query::parse(query)?;
    let local = query.take_flag("local")?;
    query.finish()?;

    let mut report = status(context.service.node(), local).await;
    let config = &context.service.config().document;
    report.degraded_percent = config.degraded.then_some(config.degraded_percent);
    report.uses_tls = context.auth.tls().is_some();
    Ok(Reply::json(200, &report.to_json()))
}

/// The response to `GET /v1/cluster`, and the check `nodes` of it, for a simulation without HTTP.
pub async fn cluster_health(node: &Node) -> (ClusterView, CheckView) {
    let view = status(node, false).await.to_json();
    let check = checks::health(&view);
    (view, check)
}

async fn status(node: &Node, local: bool) -> ClusterReport {
    let mut report = if local {
        ClusterReport::from_local_node(&node.cluster(), node.status().report())
    } else {
        // Read the desired state first. A later revision could list nodes that were not queried.
        let cluster = node.cluster();
        let survey = node.status().survey().await;
        let responses = survey.into_iter().map(|(id, (info, node_report))| {
            let response = match (node_report, node.status().protocol_rejection(id)) {
                (Some(node_report), _) => NodeResponse::Report(Box::new(node_report)),
                (None, Some(rejection)) => NodeResponse::Outdated(rejection),
                (None, None) => NodeResponse::Unreachable,
            };
            (id, (info, response))
        });
        ClusterReport::from_all_nodes(&cluster, node.node_id(), responses.collect())
    };

    report.generations = node.status().generations();
    report.replacement = node.status().replacement();
    report.clock_offsets_ms = node.clock_offsets_ms();
    report.memory_full = node.memory_full_by_node();
    report.expiry_hold = node.expiry_hold();
    report.overdue_since = node.status().overdue_since();
    report.are_disks_full = node.are_disks_full();
    report.differing_replicas = node.status().differing_replicas();
    report.awaited_voter = node.status().awaited_voter();
    report.upgrade = UpgradeView {
        newest_protocol: node.upgrade().newest_protocol(),
        rollback_possible: node.upgrade().is_rollback_possible(),
        held: node.options().holds_upgrade,
    };
    report.protocol = node.protocol_version();
    report
}

fn record_progress(
    readers: &KnownReaders,
    without_base: Option<&KnownReaders>,
    now: UnixMs,
    query: Option<&str>,
    body: &[u8],
) -> ApiResult {
    Query::parse(query)?.finish()?;
    let Object(body) = parse::<Object<SinkBody>>(body)?;
    if !(1..=SINK_NAME_CHARS_MAX).contains(&body.name.chars().count()) {
        let detail = format!("must have 1 to {SINK_NAME_CHARS_MAX} characters");
        return Err(Problem::invalid("name", &detail));
    }

    let stalled_ms = body.stalled_ms.map(|ms| ms.0);
    if body.base_missing == Some(true)
        && let Some(without_base) = without_base
    {
        without_base.record(body.name, Some(0), None, now);
    } else {
        readers.record(body.name, stalled_ms, body.lag_ms.map(|ms| ms.0), now);
    }
    Ok(Reply::new(204, Media::Text, Vec::new()))
}

async fn add_node(admin: &Admin, query: Option<&str>, body: &[u8]) -> ApiResult {
    Query::parse(query)?.finish()?;
    let Object(body) = parse::<Object<AddBody>>(body)?;
    check_address(&body.address)?;
    check_dc(&body.dc)?;

    let learner = body.learner.unwrap_or(false);
    let added = admin.add_node(body.node_id.0, &body.address, &body.dc, learner).await;
    changed(added)
}

async fn remove_node(admin: &Admin, id: &str, query: Option<&str>, body: &[u8]) -> ApiResult {
    let node_id = parse_number("node_id", id, 1, u64::MAX)?;
    let mut query = Query::parse(query)?;
    let force = query.take_flag("force")?;
    query.finish()?;
    check_no_body(body)?;
    of_node(admin, node_id, ClusterChange::Remove { node_id, force }).await
}

async fn drain_node(admin: &Admin, id: &str, query: Option<&str>, body: &[u8]) -> ApiResult {
    let node_id = parse_number("node_id", id, 1, u64::MAX)?;
    Query::parse(query)?.finish()?;
    let Object(DrainBody { drain }) = parse(body)?;
    of_node(admin, node_id, ClusterChange::Drain { node_id, drain }).await
}

async fn prefer_dc(admin: &Admin, query: Option<&str>, body: &[u8]) -> ApiResult {
    Query::parse(query)?.finish()?;
    let Object(DcBody { dc }) = parse(body)?;
    check_dc(&dc)?;
    change(admin, ClusterChange::PreferDc { dc }).await
}

async fn lead_shard(admin: &Admin, shard: &str, query: Option<&str>, body: &[u8]) -> ApiResult {
    let shard = parse_number("shard", shard, 0, u64::from(u16::MAX))?;
    let shard = u16::try_from(shard).expect("the bound fits 16 bits");
    Query::parse(query)?.finish()?;
    let Object(LeaderBody { node_id }) = parse(body)?;
    let node_id = node_id.0;

    if shard >= SHARDS {
        return Err(Problem::new(
            404,
            "shard_not_found",
            "Shard not found",
            format!("there is no shard {shard}"),
        ));
    }
    of_node(admin, node_id, ClusterChange::Lead { node_id }).await
}

async fn moves(context: &ServerContext, query: Option<&str>) -> ApiResult {
    Query::parse(query)?.finish()?;
    let (revision, planned) = context.service.node().admin().planned_move().await;
    let body =
        MovesJson { revision, moves: planned.map_or(Vec::new(), |planned| by_group(&planned)) };
    Ok(Reply::json(200, &body))
}

/// Expands a planned move into one entry per shard, because all shards move together. If the move
/// adds or removes nodes, the `meta` group gets an entry too. That entry has no leader change.
fn by_group(planned: &Move) -> Vec<MoveJson> {
    let to_json = |group: String, lead: Option<(Option<u64>, u64)>| MoveJson {
        group,
        add: planned.add.iter().copied().map(node_number).collect(),
        remove: planned.remove.iter().copied().map(node_number).collect(),
        lead: lead.map(|(from, to)| LeaderChangeJson {
            from: from.map(node_number),
            to: node_number(to),
        }),
    };

    let shards = (0..SHARDS).map(|shard| to_json(shard.to_string(), planned.lead));
    let meta = to_json(META.to_owned(), None);
    let changes_meta = !meta.add.is_empty() || !meta.remove.is_empty();
    shards.chain(changes_meta.then_some(meta)).collect()
}

async fn rebalance(admin: &Admin, query: Option<&str>, body: &[u8]) -> ApiResult {
    Query::parse(query)?.finish()?;
    check_no_body(body)?;
    change(admin, ClusterChange::Rebalance).await
}

async fn recover(admin: &Admin, query: Option<&str>, body: &[u8]) -> ApiResult {
    Query::parse(query)?.finish()?;
    let Object(RecoverBody { dc, lost_nodes, force }) = parse(body)?;
    let lost: Vec<u64> = lost_nodes.into_iter().flatten().map(|id| id.0).collect();
    check_dc(&dc)?;

    // Run in a separate task, so that a client disconnect cannot interrupt the recovery.
    let admin = admin.clone();
    let force = force.unwrap_or(false);
    let recovery = tokio::spawn(async move { admin.recover(&dc, &lost, force).await });
    let recovered = recovery
        .await
        .map_err(|error| Problem::internal(format!("recovery ended early: {error}")))?;

    let recovered = recovered.map_err(|error| match &error {
        RecoverError::Refused(_) => {
            Problem::new(409, "recovery_refused", "Recovery rejected", error.to_string())
        }
        RecoverError::Interrupted(_) => {
            Problem::new(503, "recovery_interrupted", "Recovery interrupted", error.to_string())
        }
    })?;
    Ok(Reply::json(200, &recovered))
}

async fn take_over(node: &Node, admin: &Admin, query: Option<&str>, body: &[u8]) -> ApiResult {
    let mut query = Query::parse(query)?;
    let keeps_waiting = query.take_flag("keep_waiting")?;
    query.finish()?;
    check_no_body(body)?;

    let result = if keeps_waiting {
        admin.take_over_and_keep_waiting().await
    } else {
        admin.take_over().await
    };
    if let Err(response) = result {
        return changed(Err(response));
    }
    let status = node.status().generations().ok_or_else(Problem::outcome_unknown)?;
    Ok(Reply::json(200, &generation_view(&status.own)))
}

async fn finalize_upgrade(admin: &Admin, query: Option<&str>, body: &[u8]) -> ApiResult {
    Query::parse(query)?.finish()?;
    check_no_body(body)?;
    match admin.finalize_upgrade().await {
        Ok(protocol) => Ok(Reply::json(200, &ProtocolJson { protocol })),
        Err(response) => changed(Err(response)),
    }
}

/// Applies a change to one node. Returns 404 if the cluster has no node with this number.
async fn of_node(admin: &Admin, node_id: u64, wanted: ClusterChange) -> ApiResult {
    let outcome = change(admin, wanted).await;
    let is_known = || {
        let cluster = admin.cluster();
        cluster.find(node_id).is_ok()
    };
    outcome.map_err(|problem| {
        if problem.code() == REFUSED && !is_known() {
            Problem::new(
                404,
                "node_not_found",
                "Node not found",
                format!("the cluster has no node {node_id}"),
            )
        } else {
            problem
        }
    })
}

async fn change(admin: &Admin, change: ClusterChange) -> ApiResult {
    changed(admin.change_cluster(change).await)
}

/// The error code for a change that violates a cluster rule.
const REFUSED: &str = "cluster_refused";

fn changed(result: Result<u64, MetaResponse>) -> ApiResult {
    match result {
        Ok(revision) | Err(MetaResponse::Done(revision)) => {
            Ok(Reply::json(200, &RevisionJson { revision }))
        }
        Err(MetaResponse::Refused(why)) => {
            Err(Problem::new(409, REFUSED, "Cluster change rejected", why))
        }
        // Nothing was changed: there is no leader, or concurrent changes kept conflicting.
        Err(MetaResponse::NotLeader { .. } | MetaResponse::Conflict(_)) => {
            Err(Problem::unavailable())
        }
        Err(MetaResponse::Unknown) => Err(Problem::outcome_unknown()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn code(result: MetaResponse) -> (u16, &'static str) {
        let problem = changed(Err(result)).unwrap_err();
        (problem.status(), problem.code())
    }

    #[test]
    fn refusals_are_distinguished_from_unknown_outcomes() {
        let refused = MetaResponse::Refused("node 3 is already a member".to_owned());
        let problem = changed(Err(refused)).unwrap_err();
        assert_eq!(problem.detail(), "node 3 is already a member");
        assert_eq!((problem.status(), problem.code()), (409, "cluster_refused"));
        assert_eq!(code(MetaResponse::NotLeader { leader: None }), (503, "unavailable"));
        assert_eq!(code(MetaResponse::Conflict(3)), (503, "unavailable"));
        assert_eq!(code(MetaResponse::Unknown), (504, "outcome_unknown"));
        let done = changed(Ok(7)).unwrap();
        let body: Value = serde_json::from_slice(&done.body).unwrap();
        assert_eq!((done.status, body), (200, json!({"revision": 7})));
    }

    #[test]
    fn a_move_is_shown_for_every_shard_and_for_meta_if_that_changes() {
        let planned =
            |add: &[u64]| Move { add: add.to_vec(), remove: vec![], lead: Some((Some(1), 2)) };
        let shown = serde_json::to_value(by_group(&planned(&[5]))).unwrap();
        let lead = json!({"from": 1, "to": 2});
        let shard = json!({"group": "3", "add": [5], "remove": [], "lead": lead});
        let meta = json!({"group": "meta", "add": [5], "remove": [], "lead": null});
        assert_eq!((&shown[3], &shown[16]), (&shard, &meta));
        assert_eq!(by_group(&planned(&[])).len(), 16);
    }
}
