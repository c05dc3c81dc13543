use qiang_storage::new_node_id;

use super::*;

fn info(number: u64, dc: &str) -> NodeInfo {
    NodeInfo {
        peer_address: format!("10.0.0.{number}:7500"),
        http_address: format!("10.0.0.{number}:7400"),
        dc: dc.to_owned(),
        name: format!("node-{number}"),
    }
}

fn add(number: u64, dc: &str) -> ClusterChange {
    ClusterChange::Add { node_id: number, info: info(number, dc), learner: false }
}

fn all(cluster: &Cluster) -> BTreeSet<u64> {
    cluster.nodes.keys().copied().collect()
}

/// Nodes 1 and 2 in data centre a, 3 and 4 in b.
fn four() -> Cluster {
    let found = ClusterChange::Found { node_id: 1, info: info(1, "a") };
    let mut cluster = Cluster::default().decide(&found, &BTreeSet::new()).expect("the first node");
    for (number, dc) in [(2, "a"), (3, "b"), (4, "b")] {
        cluster = cluster.decide(&add(number, dc), &all(&cluster)).expect("a node");
    }
    cluster
}

#[test]
fn four_nodes_hold_every_group_and_the_preferred_data_centre_leads() {
    let cluster = four();
    assert_eq!(cluster.revision, 4);
    assert_eq!(cluster.voters(), [1, 2, 3, 4]);
    assert_eq!(cluster.placement.leader, Some(1));
}

#[test]
fn nothing_is_changed_before_the_cluster_is_founded() {
    let refused = Cluster::default().decide(&add(2, "a"), &BTreeSet::new());
    assert_eq!(refused, Err(ClusterRefusal::NotFounded));
}

#[test]
fn invalid_changes_are_refused_with_a_reason() {
    let cluster = four();
    let refused = |change: ClusterChange| {
        cluster.decide(&change, &all(&cluster)).expect_err("a refusal").to_string()
    };
    assert!(refused(add(3, "b")).contains("node 3 is already a member"));
    assert!(refused(add(5, "c")).contains("third"));
    assert!(refused(ClusterChange::Drain { node_id: 9, drain: true }).contains("no node 9"));
    assert!(refused(ClusterChange::Lead { node_id: 7 }).contains("no node 7"));
    assert!(refused(ClusterChange::PreferDc { dc: "x".to_owned() }).contains("\"x\""));
    assert!(refused(ClusterChange::Rebalance).contains("where it should be"));
    let mut taken = info(5, "a");
    taken.peer_address = info(2, "a").peer_address;
    let add = ClusterChange::Add { node_id: 5, info: taken, learner: false };
    assert!(refused(add).contains("node 2 already has the address"));
}

#[test]
fn a_removal_that_would_lose_a_quorum_is_refused_unless_forced() {
    let cluster = four();
    let remove = |force| ClusterChange::Remove { node_id: 3, force };
    let alive: BTreeSet<u64> = [1, 3].into();
    let refused = cluster.decide(&remove(false), &alive).expect_err("two of four live");
    assert!(refused.to_string().contains("without a quorum"), "{refused}");
    assert!(cluster.decide(&remove(true), &alive).is_ok());
    let next = cluster.decide(&remove(false), &all(&cluster)).expect("all live");
    assert_eq!(next.nodes[&3].duty, Duty::Leaving);
    assert_eq!(next.voters(), [1, 2, 4]);
}

#[test]
fn a_removed_node_never_comes_back_but_its_number_does() {
    let cluster = four();
    let removed = cluster
        .decide(&ClusterChange::Remove { node_id: 4, force: false }, &all(&cluster))
        .and_then(|cluster| cluster.decide(&ClusterChange::Retire { node_id: 4 }, &all(&cluster)))
        .expect("a removal");
    assert!(!removed.nodes.contains_key(&4));
    assert_eq!(removed.decide(&add(4, "b"), &all(&removed)), Err(ClusterRefusal::Removed(4)));
    let again = removed.decide(&add_made(4), &all(&removed));
    assert!(again.expect("another node").find(4).is_ok());
}

/// The change that adds a node with a new data directory to data centre b.
fn add_made(number: u64) -> ClusterChange {
    ClusterChange::Add {
        node_id: new_node_id(number, 1).expect("a small number"),
        info: info(number, "b"),
        learner: false,
    }
}

#[test]
fn a_node_that_returns_without_its_data_replaces_its_old_id() {
    let cluster = four();
    let refused = cluster.decide(&add_made(4), &all(&cluster));
    assert_eq!(
        refused.expect_err("it answers").to_string(),
        "node 4 is already a member of the cluster"
    );
    let next = cluster.decide(&add_made(4), &[1, 2, 3].into());
    let next = next.expect("it is silent");
    let id = next.find(4).expect("another node");
    assert_eq!(next.voters(), [1, 2, 3, id]);
    assert!(id != 4 && next.removed.contains(&4) && next.nodes.len() == 4);
    let drained = ClusterChange::Drain { node_id: 4, drain: true };
    let drained = next.decide(&drained, &all(&next)).expect("by its number");
    assert_eq!(drained.nodes[&id].duty, Duty::NoLeading);
}

#[test]
fn a_replacement_must_not_give_one_data_centre_the_majority() {
    let (cluster, alive) = (four(), [2, 3, 4, 5].into());
    let refused = cluster.decide(&add_made(1), &alive).expect_err("a, b, b");
    let reason = "node 1 is in data centre \"a\", and a node of another data centre cannot";
    assert!(refused.to_string().starts_with(reason), "{refused}");

    let with_spare = cluster.decide(&add(5, "a"), &alive).expect("a fifth node");
    let next = with_spare.decide(&add_made(1), &alive);
    assert_eq!(next.expect("node 5 takes the vote").voters(), [2, 3, 4, 5]);
}

#[test]
fn a_majority_in_one_of_two_data_centres_is_found() {
    let cluster = four();
    assert_eq!(cluster.dc_with_majority(&[1, 2, 3, 4]), None);
    assert_eq!(cluster.dc_with_majority(&[2, 3, 4]), Some("b"));
    let recovered = ClusterChange::Recovered { dc: "b".to_owned() };
    let alone = cluster.decide(&recovered, &all(&cluster)).expect("only b");
    assert_eq!(alone.dc_with_majority(&[3, 4]), None);
}

#[test]
fn after_recovery_only_the_surviving_data_centre_is_left() {
    let cluster = four();
    let next = cluster
        .decide(&ClusterChange::Recovered { dc: "b".to_owned() }, &[3, 4].into())
        .expect("recovered");
    assert_eq!(next.nodes.keys().copied().collect::<Vec<_>>(), [3, 4]);
    assert_eq!(next.removed, [1, 2].into());
    assert_eq!((next.voters(), next.placement.leader), (&[3, 4][..], Some(3)));
}

#[test]
fn a_learner_does_not_vote_until_it_is_added_to_serve() {
    let cluster = four();
    let learner = ClusterChange::Add { node_id: 5, info: info(5, "b"), learner: true };
    let cluster = cluster.decide(&learner, &all(&cluster)).expect("a learner");
    let remove = ClusterChange::Remove { node_id: 4, force: false };
    let cluster = cluster.decide(&remove, &all(&cluster)).expect("others stay");
    assert_eq!(cluster.voters(), [1, 2, 3]);
    let cluster = cluster.decide(&add(5, "b"), &all(&cluster)).expect("it serves");
    assert_eq!(cluster.voters(), [1, 2, 3, 5]);
}

#[test]
fn a_node_can_change_its_addresses_but_not_its_data_centre() {
    let cluster = four();
    let readdress = |info| ClusterChange::Readdress { node_id: 3, info };
    let elsewhere = cluster.decide(&readdress(info(3, "a")), &all(&cluster));
    let dc = "b".to_owned();
    assert_eq!(elsewhere, Err(ClusterRefusal::OtherDc { node_id: 3, dc }));
    let moved = cluster.decide(&readdress(info(33, "b")), &all(&cluster));
    assert_eq!(moved.expect("an address").nodes[&3].info, info(33, "b"));
}

#[test]
fn the_last_node_with_data_stays_though_a_witness_is_there() {
    let cluster = four();
    let cluster = cluster.decide(&add(9, WITNESS_DC), &all(&cluster));
    let mut cluster = cluster.expect("a witness");
    let remove = |node_id| ClusterChange::Remove { node_id, force: false };
    for node_id in [1, 2, 3] {
        let next = cluster.decide(&remove(node_id), &all(&cluster));
        cluster = next.expect("others take over");
    }
    let last = cluster.decide(&remove(4), &all(&cluster));
    assert_eq!(last, Err(ClusterRefusal::LastNode(4)));
}

#[test]
fn a_learner_replaces_a_lost_voter_of_the_same_data_centre() {
    let mut cluster = four();
    for (number, dc) in [(5, "a"), (6, "b"), (7, "b")] {
        let next = cluster.decide(&add(number, dc), &all(&cluster));
        cluster = next.expect("a node");
    }
    assert_eq!(cluster.voters(), [1, 2, 3, 4], "the others are learners");
    let replace = |lost: u64, alive: &[u64]| {
        let change = ClusterChange::Replace { node_id: lost };
        let next = cluster.decide(&change, &alive.iter().copied().collect());
        next.map(|next| next.placement)
    };
    let replaced = replace(3, &[1, 2, 4, 5, 7]).expect("node 7 is there");
    assert_eq!(replaced.voters, [1, 2, 4, 7]);
    let replaced = replace(1, &[2, 3, 4, 5]).expect("node 5 is there");
    assert_eq!((replaced.voters, replaced.leader), (vec![2, 3, 4, 5], Some(2)));
    for (lost, alive) in [(3, vec![1, 2, 4, 5]), (3, vec![1, 2, 3, 4, 6]), (6, vec![1, 7])] {
        let refused = Err(ClusterRefusal::Irreplaceable(lost));
        assert_eq!(replace(lost, &alive), refused, "{alive:?}");
    }
}

#[test]
fn an_unreachable_node_does_not_take_over_the_vote_of_a_leaving_node() {
    let mut cluster = four();
    for number in [5, 6] {
        let next = cluster.decide(&add(number, "b"), &all(&cluster));
        cluster = next.expect("a node");
    }
    let remove = ClusterChange::Remove { node_id: 3, force: false };
    let next = cluster.decide(&remove, &BTreeSet::from([1, 2, 3, 4, 6]));
    assert_eq!(next.expect("node 6 is there").voters(), [1, 2, 4, 6]);
}

#[test]
fn the_leader_does_not_change_when_another_voter_is_replaced() {
    let cluster = four();
    let cluster = cluster.decide(&add(5, "b"), &all(&cluster));
    let lead = ClusterChange::Lead { node_id: 3 };
    let cluster = cluster.expect("a node");
    let cluster = cluster.decide(&lead, &all(&cluster)).expect("it can");
    let replace = ClusterChange::Replace { node_id: 4 };
    let next = cluster.decide(&replace, &BTreeSet::from([1, 2, 3, 5]));
    assert_eq!(next.expect("node 5 is there").placement.leader, Some(3));
}

#[test]
fn the_leadership_is_not_planned_for_an_unreachable_node_if_another_can_take_it() {
    let leader_after = |first: u64, change: ClusterChange, alive: &[u64]| {
        let lead = ClusterChange::Lead { node_id: first };
        let cluster = four().decide(&lead, &BTreeSet::new()).expect("a voter");
        let next = cluster.decide(&change, &alive.iter().copied().collect());
        next.unwrap_or(cluster).placement.leader.expect("a leader")
    };
    assert_eq!(leader_after(3, ClusterChange::Rebalance, &[1, 2, 3, 4]), 1);
    assert_eq!(leader_after(3, ClusterChange::Rebalance, &[2, 3, 4]), 2);
    assert_eq!(leader_after(4, ClusterChange::Rebalance, &[3, 4]), 4);
    let to_b = || ClusterChange::PreferDc { dc: "b".to_owned() };
    assert_eq!(leader_after(1, to_b(), &[1, 2, 4]), 4);
    assert_eq!(leader_after(1, to_b(), &[1, 2]), 3, "the operator wants b");
    let drain = ClusterChange::Drain { node_id: 1, drain: true };
    assert_eq!(leader_after(1, drain, &[1, 3, 4]), 3);
}

fn set_primary(dc: &str, timeout_ms: Option<u64>) -> ClusterChange {
    let dc = dc.to_owned();
    ClusterChange::SetPrimary { dc, timeout_ms }
}

/// Like [`four`], with the primary a and a timeout of 2 s.
fn with_primary() -> Cluster {
    let change = set_primary("a", Some(2_000));
    four().decide(&change, &all(&four())).expect("a primary")
}

#[test]
fn a_primary_is_set_moved_and_cleared() {
    let cluster = with_primary();
    let after = |change| cluster.decide(&change, &all(&cluster)).expect("a change");
    assert_eq!(cluster.voters(), [1, 2, 3]);
    let moved = after(set_primary("b", None));
    assert_eq!(moved.voters(), [1, 3, 4]);
    assert_eq!(moved.placement.leader, Some(3));
    assert_eq!(moved.primary_timeout_ms(), 2_000);
    assert_eq!(after(ClusterChange::ClearPrimary).voters(), [1, 2, 3, 4]);
    let recovered = after(ClusterChange::Recovered { dc: "b".to_owned() });
    assert_eq!(recovered.primary_dc(), None);
    assert_eq!(recovered.voters(), [3, 4]);
}

fn prefer(dc: &str) -> ClusterChange {
    ClusterChange::PreferDc { dc: dc.to_owned() }
}

#[test]
fn a_change_that_places_the_leader_replaces_a_planned_leader_that_is_down() {
    for (cluster, change) in [
        (four(), prefer("a")),
        (four(), ClusterChange::Rebalance),
        (with_primary(), prefer("a")),
        (with_primary(), set_primary("a", Some(3_000))),
        (with_primary(), ClusterChange::ClearPrimary),
    ] {
        let next = cluster.decide(&change, &[2, 3, 4].into());
        assert_eq!(next.map(|next| next.placement.leader), Ok(Some(2)), "{change:?}");
    }
}

#[test]
fn a_former_planned_leader_that_returns_does_not_take_the_leadership_back() {
    let moved = four().decide(&prefer("a"), &[2, 3, 4].into()).expect("node 2 is there");
    assert_eq!(moved.planned_move(&all(&moved)), None);
}

#[test]
fn a_planned_leader_that_is_down_is_kept_if_its_data_centre_has_no_other_candidate() {
    let drain = ClusterChange::Drain { node_id: 2, drain: true };
    let drained = four().decide(&drain, &all(&four())).expect("a drain");

    assert_eq!(drained.planned_move(&[2, 3, 4].into()), None);
    assert_eq!(four().planned_move(&[3, 4].into()), None);
}

#[test]
fn draining_another_node_keeps_a_planned_leader_that_is_down() {
    let drain = ClusterChange::Drain { node_id: 4, drain: true };
    let next = four().decide(&drain, &[2, 3, 4].into()).expect("a drain");
    assert_eq!(next.placement.leader, Some(1));
}

#[test]
fn the_voter_beside_a_primary_is_a_reachable_node() {
    let cluster = four().decide(&set_primary("a", None), &[1, 2, 4].into());
    assert_eq!(cluster.expect("a primary").voters(), [1, 2, 4]);
}

#[test]
fn changes_that_would_defeat_a_primary_are_refused() {
    let refusal = |cluster: &Cluster, change, alive: &[u64]| {
        let decided = cluster.decide(&change, &alive.iter().copied().collect());
        decided.expect_err("a refusal").to_string()
    };
    let remove = |node_id, force| ClusterChange::Remove { node_id, force };
    let alive = all(&four());
    let witnessed = four().decide(&add(5, WITNESS_DC), &alive).unwrap();
    let shrunk = with_primary().decide(&remove(2, true), &alive).unwrap();
    let recovered = ClusterChange::Recovered { dc: "a".to_owned() };
    let one_dc = four().decide(&recovered, &alive).unwrap();
    for (cluster, change, why) in [
        (witnessed, set_primary("a", None), "remove-node 5"),
        (with_primary(), add(5, WITNESS_DC), "primary --none"),
        (four(), set_primary("b", None), "\"b\" has 1"),
        (four(), set_primary("c", None), "\"c\" has 0"),
        (one_dc, set_primary("a", None), "a second data centre"),
        (with_primary(), remove(2, false), "would have one node"),
        (shrunk, remove(1, true), "the last node of the primary"),
    ] {
        let refusal = refusal(&cluster, change, &[1, 2, 3]);
        assert!(refusal.contains(why), "{refusal}");
    }
}
