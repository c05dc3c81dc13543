//! Tests of starting and stopping groups, and of the checks for diverged logs.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::impls::Vote;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use qiang_storage::GroupLog;
use tokio::time::sleep;

use super::*;
use crate::replication::log::log_store::encode_log_id;
use crate::replication::log::types::{Entry, Payload, encode_entry};
use crate::replication::mailbox::LogEvent;
use crate::testing::{groups, log_id};

const GROUP: GroupId = SALES_GROUP;

/// More entries than fit into a mailbox that is not drained.
const ENTRIES: u64 = 1_200;

/// Long enough for any task that is not blocked to finish.
const A_WHILE: Duration = Duration::from_millis(200);

/// Starts the group, led by this node alone, with an entry in its log.
async fn lead(groups: &Groups) -> GroupLog {
    let started = groups.start(GROUP).await;
    started.expect("an empty group starts");
    let led = groups.lead_as_sole_voter(GROUP, true).await;
    led.expect("it leads itself");
    let raft = groups.raft(GROUP).expect("it runs");
    let log = groups.store.log(GROUP).expect("its log");
    while !raft.is_leader() || log.last_index().is_none() {
        sleep(Duration::from_millis(1)).await;
    }
    log
}

#[tokio::test]
async fn a_stopped_group_delivers_all_events_before_the_reset() {
    let (_dir, groups) = groups();
    lead(&groups).await;
    let group = groups.shards.clone();
    let raft = group.raft().expect("it runs");
    for _ in 0..ENTRIES {
        let raft = raft.clone();
        let entry = Payload(Bytes::from_static(b"entry"));
        tokio::spawn(async move { raft.client_write(entry).await });
    }
    let committed = || {
        let committed = group.with_metrics(|metrics| metrics.local_committed);
        let committed = committed.flatten().map(|log_id| log_id.index);
        committed >= Some(ENTRIES)
    };
    while !committed() {
        sleep(Duration::from_millis(1)).await;
    }
    sleep(A_WHILE).await;
    drop(raft);
    let stopping = groups.clone();
    let stopping = tokio::spawn(async move { stopping.stop_all().await });
    sleep(A_WHILE).await;
    let mut events = 0;
    loop {
        match group.mailbox.take_log() {
            Some(LogEvent::Reset) => break,
            Some(_) => events += 1,
            None => sleep(Duration::from_millis(1)).await,
        }
    }
    assert!(events >= ENTRIES, "{events} events were delivered for {ENTRIES} entries");
    stopping.await.expect("it does not panic");
    sleep(A_WHILE).await;
    assert!(
        group.mailbox.take_log().is_none(),
        "no event of the stopped instance follows the reset"
    );
}

#[tokio::test]
async fn the_tombstone_of_an_older_version_still_restricts_votes() {
    let (_dir, groups) = groups();
    let (log, last) = (groups.store.log(GROUP).expect("its log"), log_id(7));
    log.save_tombstone(encode_log_id(&last));
    for (candidate, had_longer_log) in [(None, true), (Some(log_id(6)), true), (Some(last), false)]
    {
        let told = groups.had_longer_log(GROUP, candidate);
        assert_eq!(told.expect("it is read"), had_longer_log, "{candidate:?}");
    }
}

#[tokio::test]
async fn a_new_group_does_not_resume_from_an_orphaned_snapshot() {
    let (_dir, groups) = groups();
    // The process crashed before the log recorded the snapshot, in which this node is the sole
    // voter.
    let nodes = BTreeMap::from([(1, Arc::new(NodeInfo::default()))]);
    let membership = openraft::Membership::new(vec![BTreeSet::from([1])], nodes);
    let at = Some(log_id(7));
    let membership = StoredMembership::new(at, membership.expect("one node"));
    let snapshots = groups.store.snapshots(GROUP);
    let meta = qiang_engine::codec::encode(&(at, membership));
    let left = snapshots.create(7, &meta).expect("a snapshot");
    left.finish().expect("it is complete");

    let raft = groups.get_or_start(GROUP).await.expect("it begins");
    let voters = raft.with_metrics(|metrics| metrics.membership_config.voter_ids().count());
    assert_eq!(voters, 0, "the membership will come from the leader");
    assert_eq!(snapshots.list().expect("it is read"), []);
}

#[tokio::test]
async fn a_restarted_group_respects_the_lease_of_the_previous_instance() {
    let (_dir, groups) = groups();
    let lease = Duration::from_millis(groups.config.election_timeout_max);
    let heartbeat = AppendEntriesRequest {
        vote: Vote::new_committed(1, 2),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    let raft = groups.start(GROUP).await.expect("it starts");
    let response = raft.append_entries(heartbeat).await.expect("it runs");
    response.expect("it accepts the leader");
    let would_vote = async || {
        let raft = groups.raft(GROUP).expect("it runs");
        let response = raft.pre_vote(VoteRequest::new(Vote::new(2, 3), None)).await;
        response.expect("it runs").vote_granted
    };
    // On a busy machine, a restart can outlast the lease. It then proves nothing, and is repeated.
    let mut restarts = 0;
    let votes_at_once = loop {
        restarts += 1;
        assert!(restarts <= 50, "every restart outlasts the lease");
        let stopped_at = Instant::now();
        groups.stop_all().await;
        groups.reopen().await;
        groups.start(GROUP).await.expect("it starts again");
        let votes = would_vote().await;
        if stopped_at.elapsed() < lease {
            break votes;
        }
    };
    assert!(!votes_at_once);
    sleep(lease).await;
    assert!(would_vote().await);
}

#[tokio::test]
async fn a_sole_voter_stops_for_unknown_commits_but_not_for_a_deposed_leader() {
    let (_dir, groups) = groups();
    let log = LogStore::new(lead(&groups).await);
    let committed = loop {
        match log.committed().expect("it is read") {
            Some(committed) if committed.leader_id.term > 0 => break committed,
            _ => sleep(Duration::from_millis(1)).await,
        }
    };
    let deposed = LeaderId { term: 0, node_id: 9 };
    let says = |leader_commit| AppendEntriesRequest {
        vote: Vote { leader_id: deposed, committed: true },
        // No other node ever had this entry.
        prev_log_id: Some(LogId::new(deposed, committed.index)),
        entries: Vec::new(),
        leader_commit,
    };
    let first = log.id_at(0).expect("it is read");
    for known in [None, first] {
        let checked = groups.check_append(GROUP, &says(known));
        checked.expect("Raft itself rejects a deposed leader");
        assert_eq!(groups.store.fault(), None);
    }
    let more = LogId::new(deposed, committed.index + 5);
    let refused = groups.check_append(GROUP, &says(Some(more)));
    assert!(refused.is_err() && groups.store.fault().is_some());
}

#[tokio::test]
async fn a_sole_voter_refuses_votes_and_stops_if_another_node_leads() {
    let (_dir, groups) = groups();
    let log = LogStore::new(lead(&groups).await);
    let own = log.last().expect("it is read").expect("it has begun");
    let leader_id = LeaderId { term: own.leader_id.term + 1, node_id: 9 };
    let vote = VoteRequest {
        vote: Vote { leader_id, committed: false },
        last_log_id: Some(own),
        leadership_transfer_from: None,
    };
    assert!(groups.check_vote(GROUP, &vote).is_err());
    assert_eq!(groups.store.fault(), None);
    // A new leader does not know the commit index yet.
    let append = AppendEntriesRequest {
        vote: Vote { leader_id, committed: true },
        prev_log_id: Some(own),
        entries: Vec::new(),
        leader_commit: None,
    };
    assert!(groups.check_append(GROUP, &append).is_err());
    assert!(groups.store.fault().is_some());
}

#[tokio::test]
async fn a_sole_voter_stops_for_a_candidate_with_a_longer_log() {
    let (_dir, groups) = groups();
    let log = LogStore::new(lead(&groups).await);
    let own = loop {
        match log.last().expect("it is read") {
            Some(last) if last.leader_id.term > 0 => break last,
            _ => sleep(Duration::from_millis(1)).await,
        }
    };
    let leader_id = LeaderId { term: own.leader_id.term + 1, node_id: 9 };
    let vote = VoteRequest {
        vote: Vote { leader_id, committed: false },
        last_log_id: Some(LogId::new(own.leader_id, own.index + 1)),
        leadership_transfer_from: None,
    };
    assert!(groups.check_vote(GROUP, &vote).is_err());
    assert!(groups.store.fault().is_some());
}

#[tokio::test]
async fn a_leader_is_accepted_if_the_local_entry_that_it_probes_is_damaged() {
    let (_dir, groups) = groups();
    let log = groups.store.log(GROUP).expect("its log");
    log.append(0, vec![Bytes::from_static(b"?"); 9], Box::new(|_| {}));
    log.save_committed(8, encode_log_id(&log_id(8)));
    let last = log_id(3);
    assert!(LogStore::new(log).id_at(last.index).is_err());
    let append = AppendEntriesRequest {
        vote: Vote { leader_id: last.leader_id, committed: true },
        prev_log_id: Some(last),
        entries: Vec::new(),
        leader_commit: None,
    };
    let checked = groups.check_append(GROUP, &append);
    checked.expect("an unreadable entry is no evidence of divergence");
}

#[tokio::test]
async fn an_entry_with_the_id_of_a_different_local_entry_rejects_its_leader_at_once() {
    let entry = |index, text: &'static str| Entry {
        log_id: log_id(index),
        payload: match text {
            "" => EntryPayload::Blank,
            _ => EntryPayload::Normal(Payload(Bytes::from_static(text.as_bytes()))),
        },
    };
    let append = |first: u64, texts: &[&'static str]| AppendEntriesRequest {
        vote: Vote { leader_id: log_id(0).leader_id, committed: true },
        prev_log_id: Some(log_id(first - 1)),
        entries: (first..).zip(texts).map(|(index, text)| entry(index, text)).collect(),
        leader_commit: None,
    };

    // Entry 2 is the last committed one.
    for colliding in [append(1, &["bob"]), append(2, &[""]), append(2, &["ben", "cai"])] {
        let (_dir, groups) = groups();
        let log = groups.store.log(GROUP).expect("its log");
        let local = (0..).zip(["", "ann", "ben", "cy"]).map(|(index, text)| entry(index, text));
        log.append(0, local.map(|entry| encode_entry(&entry)).collect(), Box::new(|_| {}));
        log.save_committed(2, encode_log_id(&log_id(2)));

        let resent = append(1, &["ann", "ben", "cy", "dan"]);
        groups.check_append(GROUP, &resent).expect("equal entries are no collision");
        groups.check_append(GROUP, &colliding).expect_err("the entries collide");
        groups.check_append(GROUP, &append(4, &["dan"])).expect_err("it follows a collision");
    }
}

#[tokio::test]
async fn a_leader_that_lands_exactly_after_the_log_is_asked_once_for_an_overlap() {
    let (_dir, groups) = groups();
    let log = groups.store.log(GROUP).expect("its log");
    let local = (0..=5).map(|index| encode_entry(&Entry::new_blank(log_id(index))));
    log.append(0, local.collect(), Box::new(|_| {}));

    // The entries are of term 1.
    let needs_overlap = |term, indexes: Range<u64>| {
        let append = AppendEntriesRequest {
            vote: Vote { leader_id: LeaderId { term, node_id: 1 }, committed: true },
            prev_log_id: Some(log_id(indexes.start - 1)),
            entries: indexes.map(|index| Entry::new_blank(log_id(index))).collect(),
            leader_commit: None,
        };
        groups.needs_overlap(GROUP, &append)
    };
    assert!(!needs_overlap(1, 6..9), "they are the leader's own entries");

    assert!(!needs_overlap(2, 8..9), "Raft reports the gap");
    assert!(!needs_overlap(2, 1..3), "it ends before the last entry");
    assert!(needs_overlap(2, 6..9));
    assert!(!needs_overlap(2, 6..9), "a second conflict could repeat for ever");

    assert!(!needs_overlap(3, 4..6), "it has the last entry");
    assert!(!needs_overlap(3, 6..9), "the last entry was compared");
}

#[tokio::test]
async fn groups_are_durable_before_the_node_is_marked_as_initialized() {
    const BYTES: usize = 1 << 20;
    let (_dir, groups) = groups();
    let log = groups.store.log(GROUP).expect("its log");
    let durable = Arc::new(AtomicU64::new(0));
    for index in 0..64 {
        let durable = durable.clone();
        let done = move |written: Result<(), _>| {
            written.expect("the disk has space");
            durable.fetch_add(1, Ordering::SeqCst);
        };
        log.append(index, vec![vec![7; BYTES].into()], Box::new(done));
    }
    let remembered = groups.mark_initialized().await;
    remembered.expect("it is persisted");
    assert_eq!(durable.load(Ordering::SeqCst), 64);
}
