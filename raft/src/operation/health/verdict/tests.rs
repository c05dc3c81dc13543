//! The verdict on a node of four, for each kind of fault.

use qiang_engine::routing::SHARDS;

use super::*;

const STALLED: DiskHealth =
    DiskHealth { is_slow: true, is_blocked: true, is_hanging: true, is_stalled: true };

/// The groups of node 1, which leads them.
fn groups() -> Vec<GroupStatus> {
    let names = (0..SHARDS).map(|shard| shard.to_string());
    let group = |group| GroupStatus {
        group,
        hosted: true,
        voters: vec![1, 2, 3, 4],
        leader: Some(1),
        has_quorum: true,
        deciding: true,
        leads: true,
        ..GroupStatus::default()
    };
    names.chain([META.to_owned()]).map(group).collect()
}

fn without_quorum() -> Vec<GroupStatus> {
    let mut groups = groups();
    for group in &mut groups {
        group.has_quorum = false;
    }
    groups
}

/// The facts of node 1, if the disks of `stalled` are stalled and the nodes `down` are down.
fn facts<'a>(groups: &'a [GroupStatus], stalled: &[u64], down: &[u64]) -> Observations<'a> {
    let disk = |id| {
        if stalled.contains(&id) { STALLED } else { DiskHealth::default() }
    };
    let member = |id| Member {
        id,
        takes_traffic: true,
        is_reached: !down.contains(&id),
        health: PeerHealth { disk: disk(id), ..PeerHealth::default() },
    };
    Observations {
        node_id: 1,
        groups,
        disk: disk(1),
        members: (1..=4).map(member).collect(),
        has_data: true,
        ..Observations::default()
    }
}

/// The cause for not selling, and the reason for not being ready or an empty string.
fn judge(facts: &Observations<'_>) -> (Option<Cause>, String) {
    let verdict = facts.verdict();
    let not_ready = verdict.not_ready.map_or_default(|it| it.detail);
    (verdict.not_selling.map(|it| it.cause), not_ready)
}

#[test]
fn a_leader_and_a_follower_sell_and_are_ready_while_another_node_fails() {
    let mut groups = groups();
    assert_eq!(judge(&facts(&groups, &[2], &[])), (None, String::new()));
    for group in &mut groups {
        (group.leader, group.leads, group.deciding) = (Some(2), false, false);
    }
    assert_eq!(judge(&facts(&groups, &[], &[3])), (None, String::new()));
}

#[test]
fn a_node_outside_its_cluster_says_why() {
    let check = |facts: Observations<'_>, cause, part: &str| {
        let (found, reason) = judge(&facts);
        assert!(found == Some(cause) && reason.contains(part), "{reason}");
    };
    let mut groups = groups();
    let well = || facts(&groups, &[], &[]);
    let (fault, fenced) = (Some("no space".to_owned()), Some("lost".to_owned()));
    check(Observations { fault, ..well() }, Cause::StorageFault, "no space");
    check(Observations { fenced, ..well() }, Cause::OutOfCluster, "out of the cluster");
    let is_removed = true;
    check(Observations { is_removed, ..well() }, Cause::OutOfCluster, "was removed");
    groups[usize::from(SHARDS)].hosted = false;
    check(facts(&groups, &[], &[]), Cause::OutOfCluster, "add-node 1");
}

#[test]
fn a_node_that_drains_or_catches_up_sells_but_is_not_ready() {
    let groups = groups();
    let mut facts = facts(&groups, &[], &[]);
    facts.catching_up = Some("it is behind".to_owned());
    let behind = "this node is catching up: it is behind".to_owned();
    assert_eq!(judge(&facts), (None, behind));
    facts.is_draining = true;
    let draining = "draining: the node is about to stop".to_owned();
    assert_eq!(judge(&facts), (None, draining));
}

#[test]
fn shards_are_summarised_and_listed() {
    let mut groups = groups();
    for shard in &mut groups[..usize::from(SHARDS)] {
        shard.stopped = Some("digest differs".to_owned());
    }
    let not_ready = facts(&groups, &[], &[]).verdict().not_ready.unwrap();
    assert_eq!(not_ready.detail, "1 of 2 groups do not serve; sales: stopped: digest differs");
    let last = ("15".to_owned(), "stopped: digest differs".to_owned());
    assert_eq!(not_ready.groups.last(), Some(&last));

    let verdict = facts(&without_quorum(), &[], &[3, 4]).verdict();
    let not_ready = verdict.not_ready.unwrap();
    assert_eq!(not_ready.detail, "2 of 2 groups do not serve; sales: no quorum; meta: no quorum");
    assert_eq!(not_ready.groups.len(), 17);
    assert_eq!(
        verdict.not_selling.unwrap().detail,
        "no leader with a quorum accepts writes: nodes 3 and 4 cannot be reached"
    );
}

#[test]
fn a_node_whose_disk_hangs_does_not_claim_that_the_others_have_no_leader() {
    let stop = facts(&without_quorum(), &[1], &[]).verdict().not_selling;
    let detail = "this node cannot follow a leader: syncs hang on node 1";
    assert_eq!(stop.unwrap().detail, detail);
}

#[test]
fn a_stalled_node_is_unready_only_beside_a_healthy_one() {
    let stalled = (None, DISK_FAILS.to_owned());
    assert_eq!(judge(&facts(&groups(), &[1], &[])), stalled);
    let all_stalled = judge(&facts(&without_quorum(), &[1, 2, 3, 4], &[]));
    assert_eq!(all_stalled, (Some(Cause::DiskStalled), String::new()));
    let (cause, cut_off) = judge(&facts(&without_quorum(), &[1], &[2, 3, 4]));
    assert!(cause == Some(Cause::NoLeader) && cut_off.contains("no quorum"));
}

#[test]
fn a_leader_with_a_quorum_that_cannot_commit_names_the_nodes() {
    let groups = groups();
    let mut facts = facts(&groups, &[2], &[4]);
    facts.commit_block = Some(CommitBlock::Disks);
    let reason =
        "too few disks complete their writes: syncs hang on node 2, and node 4 cannot be reached";
    assert_eq!(judge(&facts), (Some(Cause::DiskStalled), reason.to_owned()));
}

#[test]
fn a_slow_disk_is_not_said_to_hang() {
    let groups = groups();
    let mut facts = facts(&groups, &[3, 4], &[]);
    facts.members[2].health.disk.is_hanging = false;
    assert_eq!(facts.faults(), ["syncs hang on node 4", "syncs are slow on node 3"]);
}

#[test]
fn disks_that_are_slow_but_not_stalled_leave_a_node_with_a_quorum_ready() {
    let groups = groups();
    let mut facts = facts(&groups, &[3, 4], &[]);
    facts.commit_block = Some(CommitBlock::Disks);
    for member in &mut facts.members {
        member.health.disk.is_stalled = false;
    }
    assert_eq!(facts.verdict().not_ready, None);
}

#[test]
fn a_waiting_primary_and_a_full_cluster_do_not_sell_but_stay_ready() {
    let groups = groups();
    let mut facts = facts(&groups, &[], &[]);
    facts.is_memory_full = true;
    assert_eq!(judge(&facts), (Some(Cause::MemoryFull), String::new()));
    facts.commit_block = Some(CommitBlock::OtherDc);
    assert_eq!(judge(&facts), (Some(Cause::OtherDc), String::new()));
}

#[test]
fn a_new_leader_is_not_ready_before_it_accepts_writes() {
    let mut groups = groups();
    for group in &mut groups {
        group.deciding = false;
    }
    let (cause, reason) = judge(&facts(&groups, &[], &[]));
    assert_eq!(cause, Some(Cause::NoLeader));
    assert!(reason.contains("sales: its new leader has not"), "{reason}");
}

#[test]
fn a_follower_whose_leader_does_not_respond_is_ready_only_if_its_requests_arrive_anyway() {
    let mut groups = groups();
    for group in &mut groups {
        (group.leader, group.leads, group.deciding) = (Some(2), false, false);
    }
    let mut facts = facts(&groups, &[], &[]);
    facts.silent_nodes = vec![3];
    assert_eq!(judge(&facts), (None, String::new()));
    facts.silent_nodes = vec![2];
    let reason = "the leader does not respond to this node".to_owned();
    assert_eq!(judge(&facts), (Some(Cause::NoLeader), reason));
    facts.is_relayed = true;
    assert_eq!(judge(&facts), (None, String::new()));
    assert!(!facts.verdict().commits, "the probes must go on");
}

#[test]
fn disks_that_are_too_slow_for_a_short_request_timeout_leave_a_node_ready() {
    let groups = groups();
    let mut facts = facts(&groups, &[], &[]);
    facts.commit_block = Some(CommitBlock::Disks);
    for member in &mut facts.members {
        member.health.disk.is_slow = true;
    }
    assert_eq!(judge(&facts), (Some(Cause::DiskStalled), String::new()));
}

#[test]
fn a_sick_disk_is_a_risk_to_restarts_even_if_its_node_is_ready() {
    let groups = without_quorum();
    let verdict = facts(&groups, &[1, 2, 3, 4], &[]).verdict();
    assert_eq!(verdict.not_ready, None);
    assert_eq!(verdict.restart.problem.as_deref(), Some(DISK_FAILS));

    let groups = self::groups();
    let mut facts = facts(&groups, &[], &[]);
    assert_eq!(facts.verdict().restart.has_slow_disk, Some(false));
    facts.disk.is_slow = true;
    assert_eq!(facts.verdict().restart.has_slow_disk, Some(true));
}
