//! Unit tests of the discovery, the checks and the plan of a recovery.

use super::checks::check_majorities;
use super::discovery::Discovery;
use super::*;
use crate::base::cluster::desired_state::Cluster;
use crate::base::cluster::member::{Duty, Member};
use crate::operation::messages::GroupEnd;
use crate::testing::log_id;

/// A desired state with these nodes in data centre b and these voters. Each address contains the
/// revision.
pub(super) fn document(revision: u64, nodes: &[u64], voters: &[u64], removed: &[u64]) -> Cluster {
    let member = |id: &u64| {
        let info = NodeInfo {
            peer_address: format!("node-{id}-{revision}"),
            dc: "b".to_owned(),
            ..NodeInfo::default()
        };
        let duty = Duty::Serves;
        (*id, Member { info, duty })
    };
    let mut cluster = Cluster {
        revision,
        nodes: nodes.iter().map(member).collect(),
        removed: removed.iter().copied().collect(),
        ..Cluster::default()
    };
    cluster.placement.voters = voters.to_vec();
    cluster
}

fn addresses(discovery: &Discovery) -> Vec<&str> {
    let infos = discovery.nodes.values();
    infos.map(|info| info.peer_address.as_str()).collect()
}

#[test]
fn discovery_lists_all_known_nodes_at_their_newest_addresses_except_removed_ones() {
    let mut discovery = Discovery::default();
    discovery.merge(&document(3, &[3, 4], &[], &[]));
    discovery.merge(&document(5, &[4, 5], &[], &[2]));
    discovery.merge(&document(4, &[2, 3, 4], &[], &[]));
    assert_eq!(addresses(&discovery), ["node-3-3", "node-4-5", "node-5-5"]);
    assert_eq!(discovery.cluster.revision, 5);
    discovery.merge(&document(6, &[4, 5], &[], &[2, 3]));
    assert_eq!(addresses(&discovery), ["node-4-6", "node-5-6"]);
    discovery.merge(&document(1, &[3], &[], &[]));
    assert_eq!(addresses(&discovery), ["node-4-6", "node-5-6"]);
}

/// Plans the meta group for nodes 3, 4 and 5, and returns the nodes that write the membership and
/// the new voters. The desired state has nodes 4 and 5 as voters, and the log has `voted`.
fn meta_group(ends: [Option<u64>; 3], voted: &[u64]) -> (Vec<u64>, Vec<u64>) {
    let mut discovery = Discovery::default();
    discovery.merge(&document(1, &[3, 4, 5], &[1, 2, 4, 5], &[]));
    let end = |group: GroupId, last| GroupEnd {
        group: group.0,
        last,
        term: 1,
        voters: vec![voted.to_vec()],
    };
    let of_node = |(node, last): (u64, Option<u64>)| {
        let meta = end(META_GROUP, last.map(log_id));
        (node, vec![end(GroupId(0), Some(log_id(7))), meta])
    };
    let ends = (3..).zip(ends).map(of_node).collect();
    let plan = plan(&discovery, &ends).expect("every group is on a surviving node");
    let of_meta = plan.iter().filter_map(|(node, groups)| {
        let meta = groups.iter().find(|group| group.group == META_GROUP.0)?;
        Some((*node, meta))
    });
    let writes_membership = of_meta.clone().filter(|(_, meta)| meta.writes_membership);
    let writes_membership = writes_membership.map(|(node, _)| node).collect();
    let (_, any) = of_meta.into_iter().next().expect("all have it");
    let voters = any.voters.iter().map(|(node, _)| *node).collect();
    (writes_membership, voters)
}

#[test]
fn the_meta_group_resumes_from_its_longest_log_even_on_a_learner() {
    assert_eq!(
        meta_group([Some(9), Some(8), Some(7)], &[]),
        (vec![3], vec![3, 4, 5]),
        "the desired voters had not caught up"
    );
    assert_eq!(meta_group([Some(9), Some(8), Some(9)], &[]), (vec![5], vec![4, 5]));
    assert_eq!(
        meta_group([Some(9), Some(8), Some(9)], &[3]),
        (vec![3], vec![3, 4, 5]),
        "it is the sole voter in its own log, and would become a second leader"
    );
    assert_eq!(
        meta_group([Some(9), None, None], &[]),
        (vec![3], vec![3, 4, 5]),
        "the others have the group with an empty log"
    );
}

/// The end of group 3's log on one node, with the voters according to that log.
fn end_at(index: u64, voters: &[u64]) -> GroupEnd {
    end_amid_change(index, &[voters])
}

/// Like `end_at`, during a joint consensus.
fn end_amid_change(index: u64, voters: &[&[u64]]) -> GroupEnd {
    GroupEnd {
        group: 3,
        last: Some(log_id(index)),
        term: 1,
        voters: voters.iter().map(|set| set.to_vec()).collect(),
    }
}

#[test]
fn the_longest_log_decides_whether_a_majority_is_lost() {
    let check = |ends: &[GroupEnd]| check_majorities(ends.iter(), |id| [1, 2, 5].contains(id));
    assert_eq!(check(&[end_at(7, &[1, 2, 3, 4])]), Ok(()), "half of it");
    assert_eq!(check(&[end_at(7, &[1, 2, 3]), end_at(8, &[1, 2, 3, 4])]), Ok(()));
    assert_eq!(check(&[end_at(7, &[])]), Ok(()), "unknown voters are not checked");
    let with_witness = end_at(8, &[1, 2, 3, 4, 5]);
    let why = check(&[end_at(7, &[1, 2, 3, 4]), with_witness]).expect_err("three of five");
    for part in ["nodes 1, 2, 5,", "group 3", "--force"] {
        assert!(why.contains(part), "{why}");
    }
    let amid = end_amid_change(8, &[&[1, 2, 3, 4], &[1, 2, 4]]);
    let why =
        check(&[amid]).expect_err("nodes 1 and 2 may have committed alone once node 3 was removed");
    assert!(why.contains("nodes 1, 2,"), "{why}");
}

#[test]
fn a_node_that_joined_before_the_fence_interrupts_the_attempt() {
    let mut discovery = Discovery::default();
    discovery.merge(&document(1, &[3, 4], &[], &[]));
    let ends = [3, 4].map(|id| (id, vec![end_at(7, &[1, 2, 3, 4])]));
    let ends = BTreeMap::from(ends);
    assert_eq!(check_fenced(&discovery, &ends, "b", &[], false), Ok(()));
    discovery.merge(&document(2, &[3, 4, 5], &[], &[]));
    let why = check_fenced(&discovery, &ends, "b", &[], true).expect_err("node 5 is there, too");
    assert_eq!(why, "node 5 has joined meanwhile");
    assert_eq!(check_fenced(&discovery, &ends, "a", &[], false), Ok(()));
}
