//! `GET /v1/cluster/checks`: the checklist for the day before a sale. `qiang check` and the console
//! both show it.
//!
//! Invariant: a check passes only if it has seen that all is well. It changes nothing.

mod blocked;
mod comparison;
mod findings;
mod nodes;
mod promotions;
mod readers;
mod retention;
mod self_checks;

use qiang_api::reply::checks_view::ChecksView;
use qiang_api::reply::response::{ApiResult, Reply};
use qiang_api::reply::time::Time;
use qiang_api::request::query::Query;

use self::findings::Findings;
pub(super) use self::nodes::health;
use super::bodies::check_dc;
use super::status;
use crate::serving::ServerContext;

pub(super) async fn run(context: &ServerContext, query: Option<&str>) -> ApiResult {
    let mut query = Query::parse_with_repeats(query, &["sink", "archive"])?;
    let dc = query.take("dc");
    let sinks = query.take_all("sink");
    let archives = query.take_all("archive");
    query.finish()?;
    dc.as_deref().map(check_dc).transpose()?;

    let service = &context.service;
    let (cluster, promotions, retention) = tokio::join!(
        status(service.node(), false),
        promotions::check(service),
        retention::check(service)
    );

    let view = cluster.to_json();
    let reports = cluster.self_checks();
    let now = Time(service.now()).timestamp();

    // A demo starts no archiver and no sink. One that the user starts or names is checked.
    let backup = if context.is_demo && archives.is_empty() && view.archivers.is_empty() {
        Findings::default().into_unused("backup", "a demo runs no archiver")
    } else {
        readers::backup(&view, &reports, &archives, now)
    };
    let sinks = if context.is_demo && sinks.is_empty() && view.sinks.is_empty() {
        Findings::default().into_unused("sinks", "a demo runs no sink")
    } else {
        readers::sinks(&view, &sinks, now)
    };

    let checks = vec![
        nodes::health(&view),
        nodes::redundancy(&view),
        nodes::versions(&view),
        nodes::leader(&view, dc.as_deref().unwrap_or(&view.preferred_dc)),
        nodes::clocks(&view),
        nodes::memory(&view),
        nodes::disk(&view),
        nodes::certificates(&view, now),
        backup,
        sinks,
        nodes::switches(&view, &service.config().document),
        promotions,
        retention,
        self_checks::tokens(&reports),
        self_checks::reloads(&reports),
        self_checks::storage(&view, &reports),
        self_checks::settings(&cluster.settings()),
    ];
    Ok(Reply::json(200, &ChecksView { checks }))
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod translation_tests;
