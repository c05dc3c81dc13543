//! Tests of plans for common cluster sizes, and of properties that every plan has.

use proptest::prelude::*;
use qiang_engine::codec;

use super::*;
use crate::base::cluster::member::{NodeInfo, WITNESS_DC};

fn member(dc: &str, duty: Duty) -> Member {
    let info = NodeInfo { dc: dc.to_owned(), ..NodeInfo::default() };
    Member { info, duty }
}

/// Regular nodes, numbered from 1, in these data centres.
fn serving(dcs: &[&str]) -> BTreeMap<u64, Member> {
    let members = dcs.iter().map(|dc| member(dc, Duty::Serves));
    (1..).zip(members).collect()
}

fn place(voters: &[u64], leader: Option<u64>) -> Placement {
    Placement { voters: voters.to_vec(), leader }
}

fn fresh(nodes: &BTreeMap<u64, Member>) -> Placement {
    plan(nodes, &Placement::default(), "a", None)
}

#[test]
fn one_data_centre_has_three_voters_and_two_have_two_each_plus_witnesses() {
    assert_eq!(fresh(&serving(&["a"])), place(&[1], Some(1)));
    assert_eq!(fresh(&serving(&["a"; 5])), place(&[1, 2, 3], Some(1)));
    let two = serving(&["a", "a", "a", "b", "b", "b"]);
    assert_eq!(fresh(&two), place(&[1, 2, 4, 5], Some(1)));
    let with_witness = serving(&[WITNESS_DC, "b", "b", "a", "a"]);
    assert_eq!(fresh(&with_witness), place(&[1, 2, 3, 4, 5], Some(4)));
}

#[test]
fn a_primary_has_a_majority_of_the_voters() {
    let voters = |dcs: &[&str]| plan(&serving(dcs), &Placement::default(), "b", Some("b")).voters;
    assert_eq!(voters(&["a", "a", "b", "b"]), [1, 3, 4]);
    assert_eq!(voters(&["a", "a", "a", "b", "b", "b"]), [1, 4, 5]);
    assert_eq!(voters(&["a", "a", "b"]), [3]);
    assert_eq!(voters(&["b", "b", "b"]), [1, 2, 3]);
}

#[test]
fn voters_keep_their_votes_when_nodes_are_added() {
    let alone = fresh(&serving(&["a", "a", "a"]));
    let both = plan(&serving(&["a", "a", "a", "b", "b", "b"]), &alone, "a", None);
    assert_eq!(both, place(&[1, 2, 4, 5], Some(1)));
    let present = place(&[2, 3, 5, 6], Some(3));
    let nodes = serving(&["a", "a", "a", "b", "b", "b"]);
    assert_eq!(plan(&nodes, &present, "a", None), present);
    assert_eq!(
        plan(&nodes, &present, "b", None),
        place(&[2, 3, 5, 6], Some(5)),
        "the other data centre is to lead"
    );
}

#[test]
fn a_draining_node_keeps_its_vote_and_leads_only_if_all_are_draining() {
    let mut nodes = serving(&["a", "a", "a", "b", "b"]);
    let before = fresh(&nodes);
    let drain = |nodes: &mut BTreeMap<u64, Member>, id| {
        nodes.get_mut(&id).expect("a node").duty = Duty::NoLeading;
    };
    drain(&mut nodes, 1);
    assert_eq!(plan(&nodes, &before, "a", None), place(&[1, 2, 4, 5], Some(2)));
    drain(&mut nodes, 2);
    assert_eq!(plan(&nodes, &before, "a", None), place(&[1, 2, 4, 5], Some(4)));
    drain(&mut nodes, 4);
    drain(&mut nodes, 5);
    assert_eq!(plan(&nodes, &before, "a", None), before, "one node must lead");
}

#[test]
fn a_node_of_the_same_data_centre_takes_the_vote_of_one_that_leaves() {
    let mut nodes = serving(&["a", "a", "a", "b", "b", "b"]);
    let before = fresh(&nodes);
    nodes.get_mut(&1).expect("a node").duty = Duty::Leaving;
    let after = plan(&nodes, &before, "a", None);
    assert_eq!(after, place(&[2, 3, 4, 5], Some(2)));
    let moved = Move { add: vec![3], remove: vec![1], lead: Some((Some(1), 2)) };
    assert_eq!(before.move_to(&after), Some(moved));
    assert_eq!(after.move_to(&after), None);
}

#[test]
fn the_last_node_keeps_its_vote_though_it_is_told_to_leave() {
    let before = fresh(&serving(&["a"]));
    let nodes =
        [member("a", Duty::Leaving), member("a", Duty::Spare), member(WITNESS_DC, Duty::Serves)];
    assert_eq!(plan(&(1..).zip(nodes).collect(), &before, "a", None), before);
}

#[test]
fn a_quorum_is_a_majority_of_the_voters() {
    let placement = place(&[1, 2, 3, 4], None);
    assert!(placement.has_quorum(&[1, 2, 3].into()));
    assert!(!placement.has_quorum(&[1, 2, 5].into()), "half is not a majority");
    assert!(!Placement::default().has_quorum(&[1].into()));
}

/// A placement as it was stored when there were several logs.
#[derive(Serialize)]
struct Former {
    logs: Vec<FormerLog>,
    meta: Vec<u64>,
}

#[derive(Serialize)]
struct FormerLog {
    voters: Vec<u64>,
    leader: Option<u64>,
}

#[test]
fn a_placement_keeps_the_stored_format_for_several_logs() {
    let log = || FormerLog { voters: vec![1, 2, 3], leader: Some(2) };
    let stored = |logs| {
        let meta = vec![1, 2, 3];
        codec::encode(&Former { logs, meta })
    };
    let placement = place(&[1, 2, 3], Some(2));
    assert_eq!(codec::encode(&placement), stored(vec![log()]));
    let read = |bytes: Vec<u8>| codec::decode::<Placement>(&bytes).expect("it is read");
    assert_eq!(read(stored(vec![log(), log()])), placement);
    assert_eq!(read(stored(Vec::new())), Placement::default());
}

fn nodes() -> impl Strategy<Value = BTreeMap<u64, Member>> {
    let dc = prop_oneof![8 => Just("a"), 8 => Just("b"), 1 => Just(WITNESS_DC)];
    let duty = prop_oneof![
        6 => Just(Duty::Serves),
        2 => Just(Duty::NoLeading),
        1 => Just(Duty::Leaving),
        1 => Just(Duty::Spare),
    ];
    let member = (dc, duty).prop_map(|(dc, duty)| member(dc, duty));
    proptest::collection::btree_map(1..12_u64, member, 1..12)
}

proptest! {
    #[test]
    fn every_plan_is_valid_and_planning_is_idempotent(before in nodes(), nodes in nodes()) {
        let present = fresh(&before);
        let planned = plan(&nodes, &present, "b", None);
        prop_assert_eq!(&plan(&nodes, &planned, "b", None), &planned);
        let may_vote = |dc: &str| {
            let there = nodes.values().filter(|member| member.info.dc == dc && member.may_vote());
            there.count()
        };
        let (a, b) = (may_vote("a"), may_vote("b"));
        if a + b == 0 {
            prop_assert_eq!(planned, present);
            return Ok(());
        }
        let votes = |dc: &str| {
            let voters = planned.voters.iter().filter(|id| nodes[id].info.dc == dc);
            voters.count()
        };
        let most = if a == 0 || b == 0 { VOTERS_ALONE } else { VOTERS_PER_DC };
        prop_assert_eq!([votes("a"), votes("b")], [a.min(most), b.min(most)]);
        prop_assert_eq!(votes(WITNESS_DC), may_vote(WITNESS_DC));
        let leader = planned.leader.expect("the plan has a leader");
        prop_assert!(planned.voters.contains(&leader) && !nodes[&leader].is_witness());
    }
}
