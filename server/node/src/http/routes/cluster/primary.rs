//! `/v1/cluster/primary`: sets the primary data centre, and confirms that it may continue alone.
//! Also builds the `primary` field of the cluster status.

use qiang_api::Problem;
use qiang_api::reply::cluster_view::{AloneView, PrimaryState, PrimaryView};
use qiang_api::reply::response::{ApiResult, Media, Reply};
use qiang_api::reply::time::Time;
use qiang_api::request::json::{BoundedUint, Object, check_no_body, parse};
use qiang_api::request::query::Query;
use qiang_raft::{Admin, Cluster, NodeReport, PRIMARY_TIMEOUT_MS};
use serde::Deserialize;

use super::bodies::check_dc;
use super::changed;

type TimeoutMs = BoundedUint<{ *PRIMARY_TIMEOUT_MS.start() }, { *PRIMARY_TIMEOUT_MS.end() }>;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PrimaryBody {
    /// It may be null but not absent, so that an empty body does not clear the primary.
    #[serde(deserialize_with = "Option::deserialize")]
    dc: Option<String>,
    timeout_ms: Option<TimeoutMs>,
}

pub(super) async fn set(admin: &Admin, query: Option<&str>, body: &[u8]) -> ApiResult {
    Query::parse(query)?.finish()?;
    let Object(PrimaryBody { dc, timeout_ms }) = parse(body)?;

    match &dc {
        Some(dc) => check_dc(dc)?,
        None if timeout_ms.is_some() => {
            return Err(Problem::invalid("timeout_ms", "needs a primary, but dc is null"));
        }
        None => {}
    }
    changed(admin.set_primary(dc, timeout_ms.map(|ms| ms.0)).await)
}

pub(super) async fn continue_alone(admin: &Admin, query: Option<&str>, body: &[u8]) -> ApiResult {
    Query::parse(query)?.finish()?;
    check_no_body(body)?;

    match admin.continue_alone().await {
        Ok(()) => Ok(Reply::new(204, Media::Text, Vec::new())),
        Err(response) => changed(Err(response)),
    }
}

/// The state comes from the node that knows the most of the sales log. `local_report` is the report
/// of the responding node.
pub(super) fn view(
    cluster: &Cluster,
    reports: &[&NodeReport],
    local_report: Option<&NodeReport>,
) -> Option<PrimaryView> {
    let members = || reports.iter().filter(|report| report.fenced.is_none());
    let newest = members().max_by_key(|report| {
        let sales = report.groups.first();
        sales.map(|sales| (sales.committed_index, sales.leads))
    });
    let status = newest.and_then(|report| report.sites.as_ref());
    let lone = status.and_then(|status| status.mode.lone_site());

    let state = match status {
        None => cluster.primary_dc().map(|_| PrimaryState::Pending)?,
        Some(status) if status.needs_confirmation => PrimaryState::Waiting,
        Some(_) if lone.is_some() => PrimaryState::Alone,
        Some(_) => PrimaryState::Both,
    };

    let seen_at = local_report.and_then(|report| report.sites.as_ref()?.other_dc_seen_at);
    Some(PrimaryView {
        dc: cluster.primary_dc().map(str::to_owned),
        timeout_ms: cluster.primary_timeout_ms(),
        state,
        alone: lone.map(|lone| AloneView { dc: lone.dc.clone(), since: Time(lone.since) }),
        other_dc_seen_at: seen_at.map(Time),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_must_name_a_data_centre_or_null_and_a_usable_timeout() {
        let field = |body: &str| {
            let parsed = parse::<Object<PrimaryBody>>(body.as_bytes());
            parsed.err().map(|problem| problem.field().to_owned())
        };
        assert_eq!(field(r#"{"dc":null}"#), None);
        assert_eq!(field("{}").as_deref(), Some("dc"));
        let too_short = field(r#"{"dc":"a","timeout_ms":999}"#);
        assert_eq!(too_short.as_deref(), Some("timeout_ms"));
    }
}
