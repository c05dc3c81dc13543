//! `qiang raft finalize-upgrade`, and the line of `qiang status` about a rollback.

use qiang_api::reply::cluster_view::ClusterView;
use qiang_consumers::program::Failure;
use qiang_raft::UPGRADE_DELAY;

use super::wait::wait;
use crate::cli::Session;
use crate::cli::progress::{Progress, Stage};

pub(super) async fn finalize(session: &mut Session) -> Result<(), Failure> {
    let Session { client, prompt, out } = session;
    let view = client.cluster(true).await?;
    let (Some(active), Some(upgrade)) = (view.protocol, view.upgrade) else {
        return Err(Failure::Refused(format!(
            "node {} runs an older binary: upgrade all nodes first",
            view.told_by
        )));
    };

    let newest = upgrade.newest_protocol;
    if active < newest {
        prompt.confirm(&format!(
            "Switch the cluster from protocol {active} to {newest}? An older binary can then no longer \
             open its data, so a rollback would lose everything since the last backup."
        ))?;
    }

    let response = client.post("/v1/cluster/finalize-upgrade", None).await?;
    if active < newest {
        let progress = Progress::new(format!("switching to protocol {newest}"), "steps");
        let has_switched = |view: &ClusterView| usize::from(view.protocol >= Some(newest));
        wait(client, 0, progress, |view| Ok(Stage::of(has_switched(view), 1))).await?;
    }

    if out.is_json() {
        return out.json(response.text()?);
    }
    out.text(&format!("the cluster uses protocol {newest}"))
}

/// Whether a rollback is possible, and for how long. `None` unless the responding node's binary has
/// a newer protocol than the cluster uses.
pub(super) fn rollback_notice(view: &ClusterView) -> Option<String> {
    let active = view.protocol?;
    let upgrade = view.upgrade?;
    if active >= upgrade.newest_protocol {
        return None;
    }
    if !upgrade.rollback_possible {
        return Some(format!(
            "protocol {active}: a rollback to a binary with an older protocol is not possible"
        ));
    }

    let until = if upgrade.held {
        "`qiang raft finalize-upgrade`".to_owned()
    } else {
        format!(
            "{} s after all nodes are ready on the new binary, unless one has upgrade.hold",
            UPGRADE_DELAY.as_secs()
        )
    };
    Some(format!(
        "protocol {active} of {}: a rollback is possible until {until}",
        upgrade.newest_protocol
    ))
}
