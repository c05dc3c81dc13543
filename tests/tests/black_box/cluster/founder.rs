//! The node that bootstrapped the cluster loses data and restarts with `--bootstrap`. The other
//! nodes have every grab, and must keep them.

use super::{PACE, buyers};
use qiang_tests::{Cluster, Node, Random, wait_until};
use std::fs;
use std::path::Path;
use std::time::Duration;

/// Sales to wait for while the stale founder runs. They take a few seconds, which is long enough
/// for it to corrupt the cluster if nothing prevented that.
const SALES_WITH_STALE_FOUNDER: usize = 1_000;

/// Copies a directory with all its contents.
pub(super) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a folder");
    for entry in fs::read_dir(from).expect("a folder") {
        let entry = entry.expect("a readable entry");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("copied");
        }
    }
}

/// Returns a four-node cluster, a copy of the founder's data directory from when it was the only
/// node, and the promotions that existed then.
fn founded() -> (Cluster, tempfile::TempDir, Vec<String>) {
    let mut cluster = Cluster::of_one(Node::builder());
    let copied = tempfile::tempdir().expect("a temporary directory");
    let promotions = cluster.promotions();
    let founder = cluster.node_mut(1);
    founder.stop_gracefully();
    copy(founder.data_dir(), copied.path());
    founder.restart();
    for (id, dc) in [(2, "a"), (3, "b"), (4, "b")] {
        cluster.add(id, dc);
    }
    cluster.settle();
    (cluster, copied, promotions)
}

#[test]
fn a_founder_that_lost_its_newest_log_refuses_to_start_and_the_cluster_loses_nothing() {
    let mut cluster = Cluster::of_four();
    let promotions = cluster.promotions();
    let buying = buyers(&cluster, "before", &promotions, &Random::from_environment());
    buying.wait_for_sales(200);
    let (sales, failed) = buying.stop();
    assert!(failed.is_empty(), "{failed:?}");

    let founder = cluster.node_mut(1);
    founder.kill();
    let files = fs::read_dir(founder.data_dir().join("db")).expect("a database");
    let files = files.map(|entry| entry.expect("a readable entry").path());
    let newest = files.filter(|path| path.extension().is_some_and(|it| it == "log"));
    fs::remove_file(newest.max().expect("a write-ahead file")).expect("deleted");
    let refused = founder.serve_and_fail(true);
    refused.fails_naming(5, &["had been synced up to", "replace this node", "A damaged disk"]);
    cluster.wait_for_leaders();
    cluster.assert_has_sales(&sales);
}

#[test]
fn a_founder_that_lost_its_volume_does_not_serve_as_a_second_cluster() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "a");
    cluster.settle();
    let founder = cluster.node_mut(1);
    founder.kill();
    fs::remove_dir_all(founder.data_dir()).expect("deleted");
    let reason = ["second cluster", "node 2 of cluster", "--join"];
    founder.serve_and_fail(true).fails_naming(5, &reason);

    // The directory stays unusable, even if no member calls and the flag is gone.
    cluster.node_mut(2).kill();
    let founder = cluster.node_mut(1);
    founder.serve_and_fail(false).fails_naming(5, &reason);
    fs::remove_file(founder.data_dir().join("second-cluster")).expect("deleted");
    founder.restart();
}

#[test]
fn a_founder_on_an_old_copy_of_its_data_does_not_roll_the_cluster_back() {
    let (mut cluster, copied, promotions) = founded();
    let random = Random::from_environment();
    let buying = buyers(&cluster, "before", &promotions, &random);
    buying.wait_for_sales(200);
    let (mut sales, failed) = buying.stop();
    assert!(failed.is_empty(), "{failed:?}");

    let founder = cluster.node_mut(1);
    founder.kill();
    fs::remove_dir_all(founder.data_dir()).expect("deleted");
    copy(copied.path(), founder.data_dir());
    // The other nodes treat it as their leader until they elect a new one.
    founder.launch(true);
    let others: Vec<String> = [2, 3, 4].map(|id| cluster.node(id).http_address()).into();
    let buying = qiang_tests::Buyers::start(&others, "beside", &promotions, 6, PACE, &random);
    buying.wait_for_sales(SALES_WITH_STALE_FOUNDER);
    let (later_sales, failed) = buying.stop();
    assert!(failed.is_empty(), "{failed:?}");
    sales.extend(later_sales);
    let within = Duration::from_secs(30);
    wait_until(within, "the founder logs that its data is stale", || {
        let log = cluster.node(1).log();
        let is_logged = log.contains("this node is the only voter");
        is_logged.then_some(()).ok_or(log)
    });
    cluster.node_mut(1).kill();
    cluster.wait_for_leaders();
    cluster.assert_has_sales(&sales);
}

#[test]
fn a_follower_on_an_old_copy_of_its_directory_catches_up_and_makes_a_quorum() {
    let mut cluster = Cluster::of_four();
    let promotions = cluster.promotions();
    let copied = tempfile::tempdir().expect("a temporary directory");
    cluster.node_mut(3).stop_gracefully();
    copy(cluster.node(3).data_dir(), copied.path());
    cluster.node_mut(3).restart();
    // From here on, every commit needs node 3.
    cluster.node_mut(4).kill();
    let grab = |cluster: &Cluster, order| {
        let grab = cluster.node(1).grab(order, "alice").of(&promotions[0], 1);
        grab.granted_within(Duration::from_secs(30));
    };
    grab(&cluster, "o-1");
    cluster.node_mut(4).restart();
    cluster.settle();

    let follower = cluster.node_mut(3);
    follower.kill();
    fs::remove_dir_all(follower.data_dir()).expect("deleted");
    copy(copied.path(), follower.data_dir());
    follower.restart();
    cluster.node_mut(4).kill();
    grab(&cluster, "o-2");
    assert_eq!(cluster.node(3).order("o-1").state(), "held");
}
