//! Tests when a commit index is sent with entries, when it is sent alone, and what sending it
//! means for the leader's reads.

use futures::channel::mpsc;
use openraft::entry::RaftEntry;
use openraft::impls::Vote;
use openraft::impls::leader_id_adv::LeaderId;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::*;
use crate::base::cluster::member::NodeInfo;
use crate::base::peer::{Credentials, Peers, Tcp, TrafficClass};
use crate::replication::group::network::Network;
use crate::replication::log::election_hold::ElectionHold;
use crate::replication::log::group_id::SALES_GROUP;
use crate::replication::log::types::{Entry, LogId};

/// A request with `entries` entries after index `prev`, and the commit index `commit`.
fn request(prev: u64, entries: u64, commit: u64) -> AppendEntriesRequest<TypeConfig> {
    let id = |index| LogId::new(LeaderId { term: 1, node_id: 1 }, index);
    AppendEntriesRequest {
        vote: Vote { leader_id: LeaderId { term: 1, node_id: 1 }, committed: true },
        prev_log_id: Some(id(prev)),
        entries: (1..=entries).map(|after| Entry::new_blank(id(prev + after))).collect(),
        leader_commit: Some(id(commit)),
    }
}

fn committed(request: &AppendEntriesRequest<TypeConfig>) -> (usize, u64) {
    let commit = request.leader_commit.map_or(0, |commit| commit.index);
    (request.entries.len(), commit)
}

#[tokio::test]
async fn a_commit_index_is_sent_with_the_entries_that_closely_follow_it() {
    let (input, requests) = mpsc::unbounded();
    let mut sent = Box::pin(coalesce_commits(requests));
    for request in [request(1, 1, 0), request(2, 0, 1), request(2, 0, 2), request(2, 2, 2)] {
        input.unbounded_send(request).expect("open");
    }
    assert_eq!(sent.next().await.as_ref().map(committed), Some((1, 0)));
    assert_eq!(sent.next().await.as_ref().map(committed), Some((2, 2)));
}

#[tokio::test]
async fn a_commit_index_is_sent_alone_when_no_entries_follow() {
    let (input, requests) = mpsc::unbounded();
    let mut sent = Box::pin(coalesce_commits(requests));
    input.unbounded_send(request(2, 0, 1)).expect("open");
    assert_eq!(sent.next().await.as_ref().map(committed), Some((0, 1)));
    input.unbounded_send(request(2, 1, 2)).expect("open");
    assert_eq!(sent.next().await.as_ref().map(committed), Some((1, 2)));
    input.unbounded_send(request(3, 0, 2)).expect("open");
    drop(input);
    assert_eq!(sent.next().await.as_ref().map(committed), Some((0, 2)));
    assert!(sent.next().await.is_none());
}

#[tokio::test]
async fn sending_a_commit_index_makes_an_older_read_view_outdated() {
    let group = crate::testing::shard_group();
    let credentials = Credentials::new("tested", 1, 1);
    let network = Network {
        group: SALES_GROUP,
        peers: Peers::new(credentials, Arc::new(Tcp::default())),
        sites: Some(group.sites.clone()),
        election_hold: ElectionHold::default(),
    };
    let follower = network.connection(2, &NodeInfo::default(), TrafficClass::Log);
    group.read_view_index.store(4, Ordering::Release);
    // The follower's change feed does not show uncommitted entries.
    drop(follower.append(TrafficClass::Log, &request(4, 1, 4)));
    assert!(group.is_read_view_current());
    drop(follower.append(TrafficClass::Log, &request(5, 0, 5)));
    assert!(!group.is_read_view_current());
}
