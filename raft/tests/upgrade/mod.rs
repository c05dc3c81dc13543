//! An upgrade that is held, rolled back, and finalized.

use qiang_engine::audit::Direction;
use qiang_engine::protocol::{NEWEST, OLDEST};
use qiang_raft::{MetaChange, MetaResponse, Node, StartMode};

use crate::{Cluster, until};

/// Restarts a node as a binary with this newest protocol.
async fn restart(cluster: &mut Cluster, id: u64, newest: u16) {
    cluster.stop(id).await;
    cluster.protocols = OLDEST..=newest;
    cluster.start(id, StartMode::Existing).await;
    cluster.settle().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_upgrade_can_be_rolled_back_until_it_is_finalized() {
    let mut cluster = Cluster::knowing(OLDEST..=NEWEST - 1, 400, 2).await;
    cluster.holds_upgrade = true;
    restart(&mut cluster, 1, NEWEST).await;
    restart(&mut cluster, 2, NEWEST).await;
    cluster.create(2, "A", 1).await;
    assert!(cluster.nodes[&2].upgrade().is_rollback_possible());

    restart(&mut cluster, 1, NEWEST - 1).await;
    let refused = cluster.nodes[&2].admin().finalize_upgrade().await;
    let names_it = |why: &str| why.starts_with("node 1 is not known to support");
    std::assert_matches!(&refused, Err(MetaResponse::Refused(why)) if names_it(why));

    restart(&mut cluster, 1, NEWEST).await;
    let admin = cluster.nodes[&2].admin().acting_for(Some("ops"));
    assert_eq!(admin.finalize_upgrade().await, Ok(NEWEST));
    until("both nodes have switched", async || {
        let is_late =
            cluster.nodes.values().any(|node: &Node| node.upgrade().is_rollback_possible());
        (!is_late).then_some(()).ok_or("not yet".to_owned())
    })
    .await;
    let entry = until("the switch is in the audit trail", async || {
        let trails = cluster.nodes[&2].audit_trails().await;
        let trails = trails.ok_or("no replica".to_owned())?;
        let first = trails.meta.entries(0, Direction::OldestFirst).next();
        first.ok_or("no record".to_owned())
    })
    .await
    .unwrap();
    assert_eq!(entry.by.as_deref(), Some("ops"));
    let is_switch = matches!(entry.change, MetaChange::Upgrade { after: NEWEST, .. });
    assert!(is_switch, "{entry:?}");
}
