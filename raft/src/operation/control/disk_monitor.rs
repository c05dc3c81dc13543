//! The periodic task behind the [disk budget](crate::base::disk). It measures this node's disk,
//! keeps the reserve as large as the node's need, and decides whether the cluster has room for more
//! orders.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::base::disk::DiskReading;
use crate::base::runtime::{blocking, sleep_to_tick};
use crate::replication::flows::compactor::{DiskNeed, disk_need};
use crate::replication::group::groups::Groups;

/// How often the disk is measured. At full load, a node writes a few megabytes in this time.
const READING_INTERVAL: Duration = Duration::from_millis(200);

/// Runs until the task is dropped.
pub async fn run_disk_monitor(groups: Arc<Groups>) {
    let mut has_warned = false;

    loop {
        let shared_groups = groups.clone();
        let result = blocking(move || measure(&shared_groups)).await.flatten();
        if let Err(error) = result
            && !has_warned
        {
            has_warned = true;
            tracing::warn!(
                %error,
                "cannot keep a disk reserve, so another program that fills the disk can stop this node"
            );
        }

        let budget = &groups.shards.disk;
        let reports = disk_reports(&groups);
        budget.decide(&reports, |nodes| {
            can_acknowledge(&groups, nodes) && covers_sites(&groups, nodes, &reports)
        });

        sleep_to_tick(READING_INTERVAL).await;
    }
}

/// Whether the disk is full, for this node and each one with a recent heartbeat.
pub(super) fn disk_reports(groups: &Groups) -> BTreeMap<u64, bool> {
    let mut reports = groups.liveness.disk_reports();
    reports.insert(groups.node_id, groups.shards.disk.is_full());
    reports
}

/// Takes a reading, and resizes the reserve. Blocks on the disk.
fn measure(groups: &Groups) -> io::Result<()> {
    let need = record_reading(groups)?;
    groups.store.reserve().resize(need.total_bytes(), need.flush_bytes)
}

/// Passes a reading to the disk budget, and returns the node's need.
fn record_reading(groups: &Groups) -> io::Result<DiskNeed> {
    // Read this first. If a snapshot finishes meanwhile, the need may still be that from before.
    let temporary_bytes = groups.store.reserve().temporary_bytes();
    let need = disk_need(groups);

    groups.shards.disk.record(DiskReading {
        free_bytes: groups.store.disk_free_bytes()?,
        temporary_bytes: temporary_bytes.min(need.snapshots_bytes),
        needed_bytes: need.total_bytes(),
    });
    Ok(need)
}

/// Whether these nodes could acknowledge a grab by themselves.
fn can_acknowledge(groups: &Groups, nodes: &BTreeSet<u64>) -> bool {
    let is_majority =
        |voters: &BTreeSet<u64>| 2 * voters.intersection(nodes).count() > voters.len();
    let has_quorum = groups.shards.with_metrics(|metrics| {
        metrics.membership_config.membership().get_joint_config().iter().all(is_majority)
    });
    has_quorum.unwrap_or(true)
}

/// Whether each data centre that must store a grab has one of these nodes. A data centre without a
/// report is down rather than full. In both cases, a primary continues alone after its timeout.
fn covers_sites(groups: &Groups, nodes: &BTreeSet<u64>, reports: &BTreeMap<u64, bool>) -> bool {
    let mode = groups.shards.sites.mode();
    let cluster = groups.meta_state.borrow().cluster.clone();
    let dc_of = |id: &u64| cluster.nodes.get(id).map(|member| member.info.dc.as_str());
    let covered: BTreeSet<&str> = nodes.iter().filter_map(dc_of).collect();
    reports.keys().filter_map(dc_of).all(|dc| !mode.requires(dc) || covered.contains(dc))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::flows::compactor::claim_snapshot_space;
    use crate::testing::groups;

    /// Whether a node is full after its snapshot has claimed its space, and has written this share
    /// of the disk's free space. The node needs 1.25 times that free space. Sizes are only counted.
    fn is_full_during_snapshot(written_percent: u64) -> bool {
        let (_dir, groups) = groups();
        let free_bytes = groups.store.disk_free_bytes().unwrap();
        groups.shards.growth.on_applied(free_bytes * 5 / 12);

        let _claim = claim_snapshot_space(&groups).unwrap();
        let mut file = groups.store.reserve().count_temporary_file();
        file.on_written(free_bytes * written_percent / 100);

        record_reading(&groups).unwrap();
        groups.shards.disk.is_full()
    }

    #[tokio::test]
    async fn only_the_written_part_of_a_snapshot_is_added_to_the_free_space() {
        assert!(is_full_during_snapshot(0));
        assert!(!is_full_during_snapshot(60));
    }
}
