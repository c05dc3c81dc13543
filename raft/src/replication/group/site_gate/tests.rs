//! Tests of the gate on node 1. Nodes 1 and 2 are in data centre a, and 3 and the learner 4 in b.

use std::collections::{BTreeMap, BTreeSet};

use openraft::Membership;
use openraft::impls::leader_id_adv::LeaderId;
use qiang_engine::UnixMs;
use qiang_engine::sites::{LoneSite, SiteSwitch};

use super::*;
use crate::base::cluster::member::NodeInfo;
use crate::replication::log::types::StoredMembership;

const TERM: u64 = 7;

fn entry(term: u64, index: u64) -> LogId {
    let leader_id = LeaderId { term, node_id: 1 };
    LogId { leader_id, index }
}

/// The metrics of the leader, after Raft has committed ten entries in data centre a.
fn leading(in_b: [Option<LogId>; 2]) -> Metrics {
    let member = |(id, dc): (u64, &str)| {
        let dc = dc.to_owned();
        let info = NodeInfo { dc, ..NodeInfo::default() };
        (id, Arc::new(info))
    };
    let nodes = BTreeMap::from([(1, "a"), (2, "a"), (3, "b"), (4, "b")].map(member));
    let membership = Membership::new(vec![BTreeSet::from([1, 2, 3])], nodes).unwrap();
    let last = Some(entry(TERM, 10));
    let mut metrics = Metrics::new_initial(1);
    metrics.current_term = TERM;
    metrics.vote.leader_id = entry(TERM, 0).leader_id;
    metrics.local_committed = last;
    metrics.membership_config = Arc::new(StoredMembership::new(None, membership));
    metrics.replication = Some([(1, last), (2, last), (3, in_b[0]), (4, in_b[1])].into());
    metrics
}

fn switch(index: u64, mode: SiteMode) -> LogEvent {
    let switch = Box::new(SiteSwitch { mode, at: UnixMs(0), by: None });
    LogEvent::Switch { index, switch }
}

/// A gate that requires both sites since entry 1, and holds this node's entries 2 and 3.
fn holding() -> SiteGate {
    let gate = SiteGate::new(Mailbox::new(), Arc::default());
    gate.deliver(entry(1, 1), switch(1, SiteMode::Both), false);
    for index in [2, 3] {
        gate.deliver(entry(TERM, index), LogEvent::Other { index }, true);
    }
    assert_eq!(passed(&gate), [Some(1)]);
    gate
}

/// Takes the indexes of the entries that have passed. `None` stands for [`LogEvent::Deposed`].
fn passed(gate: &SiteGate) -> Vec<Option<u64>> {
    let index = |event| match event {
        LogEvent::Other { index } | LogEvent::Switch { index, .. } => Some(index),
        _ => None,
    };
    let events = std::iter::from_fn(|| gate.mailbox.take_log());
    events.map(index).collect()
}

#[test]
fn without_a_primary_nothing_is_held() {
    let gate = SiteGate::new(Mailbox::new(), Arc::default());
    gate.deliver(entry(TERM, 1), LogEvent::Other { index: 1 }, true);
    assert_eq!(passed(&gate), [Some(1)]);
    assert_eq!(gate.reveal(Some(entry(TERM, 5))), Some(entry(TERM, 5)));
}

#[test]
fn an_entry_passes_once_any_node_of_the_other_site_has_it() {
    let gate = holding();
    gate.release(&leading([None, None]));
    assert_eq!(passed(&gate), []);
    gate.release(&leading([None, Some(entry(TERM, 2))]));
    assert_eq!(passed(&gate), [Some(2)]);
    assert_eq!(gate.reveal(Some(entry(TERM, 10))), Some(entry(TERM, 2)));
}

#[test]
fn a_node_counts_only_once_it_has_an_entry_of_this_leader() {
    let metrics = leading([Some(entry(TERM - 1, 9)), None]);
    assert_eq!(stored_index(&metrics, &SiteMode::Both), None);
}

#[test]
fn the_switch_to_one_site_releases_the_entries_before_it() {
    let gate = holding();
    let alone = SiteMode::Alone(LoneSite { dc: "a".to_owned(), since: UnixMs(0) });
    gate.deliver(entry(TERM, 4), switch(4, alone), true);
    gate.release(&leading([None, None]));
    assert_eq!(passed(&gate), [Some(2), Some(3), Some(4)]);
}

#[test]
fn a_deposed_leader_applies_its_entries_without_acknowledging_them() {
    let gate = holding();
    gate.deliver(entry(TERM + 1, 4), LogEvent::Other { index: 4 }, false);
    let mut metrics = leading([None, None]);
    metrics.replication = None;
    gate.release(&metrics);
    assert_eq!(passed(&gate), [], "these metrics may predate its election");
    metrics.vote.leader_id.term += 1;
    gate.release(&metrics);
    assert_eq!(passed(&gate), [None, Some(2), None, Some(3), Some(4)]);
}

#[test]
fn the_no_op_entry_of_a_deposed_leader_starts_no_write_session() {
    let gate = holding();
    let log_id = entry(TERM, 4);
    let leader = Some(log_id);
    gate.deliver(log_id, LogEvent::Blank { index: 4, leader }, true);
    let mut metrics = leading([None, None]);
    metrics.vote.leader_id.term += 1;
    gate.release(&metrics);
    let last = std::iter::from_fn(|| gate.mailbox.take_log()).last();
    assert!(matches!(last, Some(LogEvent::Blank { leader: None, .. })));
}
