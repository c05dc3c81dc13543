//! Cluster tests with several nodes in one process, over TCP on loopback: bootstrap, leader
//! changes, crashes and restarts.

mod clock;
mod divergence;
mod erasure;
mod protocol_gate;
mod quiet;
mod scan_limit;
mod snapshot_transfer;
mod upgrade;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use qiang_engine::command::{Grab, Granted};
use qiang_engine::order::{Item, Items};
use qiang_engine::promotion::{Channel, PromotionState, Terms};
use qiang_engine::protocol::{OLDEST, PREVIOUS};
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::{Answer, Command, FlowRecord, OrderId, Pin, PromotionId, Refusal, ShardId};
use qiang_raft::offline;
use qiang_raft::peer::{Dial, PROTOCOLS};
use qiang_raft::{
    ClusterChange, CommandResult, Environment, Flow, FlowError, FlowQuery, GroupStatus, ListKind,
    Node, NodeInfo, NodeOptions, Policy, StartError, StartMode, TakeOver, Timing, WITNESS_DC,
    only_result,
};
use qiang_storage::{GroupId, GroupLog, node_number};
use tempfile::TempDir;
use tokio::net::TcpListener;

/// Long enough for elections on a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

/// After this many log entries, a snapshot has replaced the entries that were written before them.
const ENTRIES_FOR_SNAPSHOT: u64 = 500;

struct Cluster {
    /// A separate loopback address, so that no other test takes the port of a stopped node.
    host: String,
    election_ms_min: u64,
    dir: TempDir,
    nodes: BTreeMap<u64, Node>,
    addresses: BTreeMap<u64, String>,
    /// The protocols of nodes that are started from now on.
    protocols: RangeInclusive<u16>,
    /// Whether the nodes that start next hold an upgrade.
    holds_upgrade: bool,
    /// How the nodes that start next connect to their peers.
    dial: Arc<dyn Dial>,
}

/// The number of the witness node.
const WITNESS: u64 = 9;

fn dc(id: u64) -> &'static str {
    match id % 4 {
        _ if id == WITNESS => WITNESS_DC,
        1 | 2 => "a",
        _ => "b",
    }
}

trait ExecuteOne {
    async fn execute_one(
        &self,
        shard: ShardId,
        command: Command,
        by: tokio::time::Instant,
    ) -> CommandResult;
}

impl ExecuteOne for Node {
    async fn execute_one(
        &self,
        shard: ShardId,
        command: Command,
        by: tokio::time::Instant,
    ) -> CommandResult {
        only_result(self.execute(ListKind::Shard(shard), [command], by).await)
    }
}

fn deadline() -> tokio::time::Instant {
    tokio::time::Instant::now() + WAIT_TIMEOUT
}

async fn until<T>(what: &str, mut look: impl AsyncFnMut() -> Result<T, String>) -> T {
    let end = Instant::now() + WAIT_TIMEOUT;
    loop {
        match look().await {
            Ok(found) => return found,
            Err(state) => assert!(Instant::now() < end, "waited for: {what}; last: {state}"),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

impl Cluster {
    /// Starts and adds nodes 1 to `count`, and waits until the groups match the desired state.
    async fn of(count: u64) -> Self {
        Self::electing_after(400, count).await
    }

    /// Like `of`, with this minimum election timeout.
    async fn electing_after(election_ms_min: u64, count: u64) -> Self {
        Self::knowing(PROTOCOLS, election_ms_min, count).await
    }

    /// Like `electing_after`, with nodes that support these protocols.
    async fn knowing(protocols: RangeInclusive<u16>, election_ms_min: u64, count: u64) -> Self {
        static HOSTS: AtomicU8 = AtomicU8::new(1);
        let mut cluster = Cluster {
            host: format!("127.1.1.{}", HOSTS.fetch_add(1, Ordering::Relaxed)),
            election_ms_min,
            dir: tempfile::tempdir().expect("a directory"),
            nodes: BTreeMap::new(),
            addresses: BTreeMap::new(),
            protocols,
            holds_upgrade: false,
            dial: Environment::default().dial,
        };
        cluster.start(1, StartMode::Bootstrap).await;
        let by = cluster.addresses[&1].clone();
        until("the first node bootstraps the cluster", async || {
            let revision = cluster.nodes[&1].cluster().revision;
            (revision > 0).then_some(()).ok_or_else(|| "not yet".to_owned())
        })
        .await;
        for id in 2..=count {
            cluster.start(id, StartMode::Join(vec![by.clone()])).await;
            cluster.add(1, id).await;
        }
        cluster.settle().await;
        cluster
    }

    async fn start(&mut self, id: u64, start_mode: StartMode) {
        let started = self.try_start(id, start_mode, dc(id)).await;
        started.expect("the node starts");
    }

    async fn try_start(
        &mut self,
        id: u64,
        start_mode: StartMode,
        dc: &str,
    ) -> Result<(), StartError> {
        validit::enable();
        let listener = match self.addresses.get(&id) {
            Some(address) => TcpListener::bind(address).await,
            None => TcpListener::bind((self.host.as_str(), 0)).await,
        };
        let listener = listener.expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        self.addresses.insert(id, address.clone());
        let options = NodeOptions {
            node_id: id,
            info: NodeInfo {
                peer_address: address,
                http_address: format!("http-{id}"),
                dc: dc.to_owned(),
                name: format!("node-{id}"),
            },
            data_dir: self.dir.path().join(id.to_string()),
            start_mode,
            discovery: qiang_raft::DiscoveryOptions::default(),
            snapshot_entries: 300,
            entries_kept: 100,
            shard_threads: 2,
            timing: Timing { election_ms_min: self.election_ms_min },
            version: "test".to_owned(),
            holds_upgrade: self.holds_upgrade,
            may_migrate: false,
            protocols: self.protocols.clone(),
            storage: qiang_storage::Options {
                wal_warm_bytes: 0,
                ..qiang_storage::Options::default()
            },
        };
        let policy = Policy {
            default_rate: None,
            rate_percent: 100,
            order_retention_ms: u64::MAX / 2,
            flow_retention_ms: u64::MAX / 2,
            expiry: Some(qiang_raft::ExpiryPolicy::default()),
        };
        let environment = Environment { dial: self.dial.clone(), ..Environment::default() };
        let node = Node::start(options, policy, environment).await?;
        node.serve_peers(listener);
        self.nodes.insert(id, node);
        Ok(())
    }

    async fn add(&self, by: u64, id: u64) {
        let added = self.nodes[&by].admin().add_node(id, &self.addresses[&id], dc(id), false).await;
        assert!(added.is_ok(), "{added:?}");
    }

    async fn stop(&mut self, id: u64) {
        let node = self.nodes.remove(&id).expect("it runs");
        node.stop().await;
    }

    /// Waits until every group has its desired voters and leader.
    async fn settle(&self) {
        until("every group is where it should be", async || {
            for node in self.nodes.values() {
                let cluster = node.cluster();
                if !cluster.nodes.contains_key(&node.node_id()) {
                    continue;
                }
                let (wanted, leader) = (cluster.voters(), cluster.placement.leader);
                for group in node.status().group_statuses() {
                    let led = group.group == "meta" || group.leader == leader;
                    if group.voters != wanted || !led || !group.has_quorum {
                        return Err(format!(
                            "node {} group {}: voters {:?} of {wanted:?}, leader {:?} of {leader:?}, quorum {}",
                            node.node_id(), group.group, group.voters, group.leader, group.has_quorum
                        ));
                    }
                }
            }
            Ok(())
        })
        .await;
    }

    async fn create(&self, by: u64, id: &str, quantity: u64) {
        let promotion_id = promotion(id);
        let shard = shard_of(&promotion_id);
        let create =
            Command::CreatePromotion { promotion_id, quantity, terms: Box::new(Terms::default()) };
        let answer = self.nodes[&by].execute_one(shard, create, deadline()).await;
        std::assert_matches!(answer, Ok(Answer::Promotion { .. }));
    }

    /// Creates promotions with one unit each. Returns their ids, sorted.
    async fn create_many(&self, count: usize) -> Vec<PromotionId> {
        let ids = (0..count).map(|number| promotion(&format!("P{number:05}")));
        let ids: Vec<_> = ids.collect();
        for part in ids.chunks(256) {
            let creates = part.iter().map(|id| Command::CreatePromotion {
                promotion_id: id.clone(),
                quantity: 1,
                terms: Box::default(),
            });
            let outcomes = self.nodes[&1].execute(
                ListKind::Transaction,
                creates.collect::<Vec<_>>(),
                deadline(),
            );
            let outcomes = outcomes.await;
            assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
        }
        ids
    }

    /// The first page of promotion states that node 2 gets from node 1.
    async fn first_states_page(&self) -> (Vec<(PromotionId, PromotionState)>, Option<PromotionId>) {
        until("node 1 sends a page", async || {
            let page = self.nodes[&2].replica().remote_states_page(self.nodes[&1].node_id(), None);
            page.await.ok_or_else(|| "the request timed out".to_owned())
        })
        .await
    }

    async fn grab(&self, by: u64, order: &str, id: &str) -> Result<Granted, Refusal> {
        let shard = shard_of(&promotion(id));
        match self.nodes[&by].execute_one(shard, grab(order, id), deadline()).await? {
            Answer::Granted(granted) => Ok(granted),
            other => panic!("a grab was answered {other:?}"),
        }
    }

    /// Asserts that these nodes have this history id.
    fn has_history(&self, nodes: &[u64], history: &str) {
        for id in nodes {
            assert_eq!(self.nodes[id].history(), history, "node {id}");
        }
    }

    /// Waits until every replica shows `remaining` units of a promotion.
    async fn agree(&self, id: &str, remaining: u64) {
        for node in self.nodes.values() {
            until("every replica shows the same", async || {
                let stale = node.replica().stale_promotion(&promotion(id)).await;
                let shown =
                    stale.and_then(|stale| stale.promotion).map(|shown| shown.counters.remaining);
                (shown == Some(remaining))
                    .then_some(())
                    .ok_or_else(|| format!("node {}: {shown:?}", node.node_id()))
            })
            .await;
        }
    }
}

fn promotion(id: &str) -> PromotionId {
    PromotionId::new(id).expect("an id")
}

fn grab(order: &str, id: &str) -> Command {
    let item = Item { promotion_id: promotion(id), quantity: 1 };
    Command::Grab(Grab::new(
        OrderId::new(order).expect("an id"),
        Pin::new("alice").expect("an id"),
        [203, 0, 113, 9].into(),
        Channel::App,
        Items::from_iter([item]),
    ))
}

#[tokio::test(flavor = "multi_thread")]
async fn grabs_that_wait_for_a_new_leader_are_decided_in_their_order() {
    let mut cluster = Cluster::of(4).await;
    let mut ids: Vec<String> = (0..20).map(|number| format!("P{number}")).collect();
    ids.sort_by_key(|id| std::cmp::Reverse(shard_of(&promotion(id)).0));
    for id in &ids {
        cluster.create(1, id, 1).await;
    }
    let leader = cluster.nodes[&3].cluster().placement.leader;
    cluster.stop(node_number(leader.expect("a leader"))).await;
    // All grabs have the same order id, so only the first to be decided succeeds.
    let grabs: Vec<_> = ids.iter().map(|id| grab("o-1", id)).collect();
    let outcomes = cluster.nodes[&3].execute(ListKind::Transaction, grabs, deadline()).await;
    let granted: Vec<usize> = (0..ids.len()).filter(|at| outcomes[*at].is_ok()).collect();
    assert_eq!(granted, [0], "{outcomes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_returns_the_states_of_all_promotions() {
    // One node more than there are voters.
    let cluster = Cluster::of(5).await;
    let mut expected = BTreeMap::new();
    for number in 0..20 {
        let id = format!("P{number}");
        cluster.create(1, &id, 1).await;
        expected.insert(promotion(&id), PromotionState::Active);
    }
    assert!(cluster.grab(1, "o-1", "P7").await.is_ok());
    expected.insert(promotion("P7"), PromotionState::SoldOut);
    for node in cluster.nodes.values() {
        until("every node returns all states", async || {
            let states =
                BTreeMap::from_iter(node.replica().promotion_states().await.unwrap_or_default());
            let told = format!("node {}: {states:?}", node.node_id());
            (states == expected).then_some(()).ok_or(told)
        })
        .await;
    }
    let statuses = cluster.nodes[&5].status().group_statuses();
    let listens = |group: &GroupStatus| {
        let learners = group.learners.iter().copied().map(node_number);
        group.hosted && learners.eq([5])
    };
    assert!(statuses.iter().all(listens), "{statuses:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_follower_does_not_depose_the_leader() {
    // A loaded machine may stall for as long as a normal election timeout.
    let mut cluster = Cluster::electing_after(2_000, 4).await;
    let terms = |cluster: &Cluster| {
        let statuses = cluster.nodes[&3].status().group_statuses().into_iter();
        statuses.map(|group| group.term).collect::<Vec<u64>>()
    };
    // A longer stall can still cause an election, so one is tolerated.
    let (mut kept, mut unseated) = (0, Vec::new());
    while kept < 2 && unseated.len() < 2 {
        let before = terms(&cluster);
        cluster.stop(4).await;
        cluster.start(4, StartMode::Existing).await;
        cluster.settle().await;
        let after = terms(&cluster);
        if after == before {
            kept += 1;
        } else {
            unseated.push((before, after));
        }
    }
    assert!(unseated.len() < 2, "it unseats leaders: {unseated:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_recovers_from_a_lost_data_centre_and_fences_it() {
    let mut cluster = Cluster::of(4).await;
    cluster.create(1, "A", 100).await;
    for number in 0..30 {
        cluster.grab(1 + number % 4, &format!("o-{number}"), "A").await.expect("a grab");
    }
    let early =
        cluster.nodes[&3].admin().recover("b", &[], false).await.expect_err("a quorum is alive");
    assert!(early.to_string().contains("answers"), "{early}");
    let history = cluster.nodes[&3].history();
    cluster.stop(1).await;
    cluster.stop(2).await;
    // For a moment the survivors still consider the lost nodes alive and the quorum intact.
    let recovered = cluster.nodes[&3].admin().recover("b", &[], false).await;
    let recovered = recovered.expect("recovery waits for that");
    assert_eq!((recovered.incarnation, recovered.survivors), (2, vec![3, 4]));
    assert_eq!(recovered.abandoned, [1, 2]);
    assert_eq!(recovered.groups, usize::from(SHARDS) + 1);
    cluster.settle().await;
    for number in 0..30 {
        let again = cluster.grab(4, &format!("o-{number}"), "A").await.expect("a replay");
        assert!(again.replayed);
    }
    cluster.grab(3, "o-30", "A").await.expect("a new grab");
    cluster.has_history(&[3, 4], &history);
    // Node 1 returns in the old incarnation, and all nodes reject it.
    cluster.start(1, StartMode::Existing).await;
    let abandoned = cluster.nodes[&1].clone();
    until("the abandoned node learns that it is fenced", async || {
        abandoned.status().report().fenced.map(drop).ok_or_else(|| "not yet".to_owned())
    })
    .await;
    let asked = tokio::time::timeout(WAIT_TIMEOUT / 6, cluster.grab(1, "o-31", "A"));
    let refused = asked.await.expect("it does not wait for a leader");
    assert_eq!(refused, Err(Refusal::Unavailable));
    cluster.grab(4, "o-31", "A").await.expect("a new grab");
    // It cannot be recovered either when no other node responds, because it remembers the newer
    // incarnation.
    drop(abandoned);
    cluster.stop(1).await;
    for id in [3, 4] {
        cluster.stop(id).await;
    }
    for id in [1, 2] {
        cluster.start(id, StartMode::Existing).await;
    }
    until("recovery is refused because a node knows a newer incarnation", async || {
        let refused = cluster.nodes[&2].admin().recover("a", &[], false).await;
        let refused = refused.expect_err("a newer incarnation exists").to_string();
        let names_it = refused.contains("incarnation 2");
        names_it.then_some(()).ok_or(refused)
    })
    .await;
    let forced = cluster.nodes[&2].admin().recover("a", &[], true).await;
    let begun = forced.map(|recovered| recovered.incarnation);
    assert_eq!(begun, Ok(3), "above the newest known incarnation");
    let of_what_is_left = cluster.nodes[&1].history();
    assert_ne!(of_what_is_left, history, "the flows of the newer incarnation are abandoned");
    cluster.has_history(&[2], &of_what_is_left);
    for id in [1, 2] {
        cluster.stop(id).await;
    }
    for id in [3, 4] {
        cluster.start(id, StartMode::Existing).await;
    }
    // A node with an empty disk can join.
    let by = cluster.addresses[&3].clone();
    cluster.start(5, StartMode::Join(vec![by])).await;
    cluster.add(3, 5).await;
    cluster.settle().await;
    cluster.agree("A", 68).await;
    cluster.has_history(&[3, 4, 5], &history);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_lost_its_disk_does_not_vote_whichever_node_it_joins_through() {
    let mut cluster = Cluster::of(3).await;
    cluster.create(1, "A", 100).await;
    cluster.stop(3).await;
    for number in 0..30 {
        let order = format!("o-{number}");
        cluster.grab(1, &order, "A").await.expect("a grab");
    }
    // Only node 1 has the grabs now. Node 2 returns without its data, and joins through a node that
    // knows no members.
    let by = cluster.addresses[&1].clone();
    cluster.start(5, StartMode::Join(vec![by])).await;
    cluster.stop(2).await;
    let lost = cluster.dir.path().join("2");
    std::fs::remove_dir_all(lost).expect("its disk is lost");
    let by = cluster.addresses[&5].clone();
    cluster.start(2, StartMode::Join(vec![by])).await;
    cluster.stop(1).await;
    cluster.start(3, StartMode::Existing).await;
    let asked = tokio::time::timeout(WAIT_TIMEOUT / 18, cluster.grab(3, "o-1", "A"));
    let answered = asked.await;
    assert!(!matches!(answered, Ok(Ok(_))), "elected: {answered:?}");
    // With node 1 there is a majority again, and the new node 2 replaces the old one.
    cluster.start(1, StartMode::Existing).await;
    for number in 0..30 {
        let again = cluster.grab(3, &format!("o-{number}"), "A").await;
        assert!(again.expect("a replay").replayed);
    }
    until("the old node 2 counts as gone", async || {
        let added = cluster.nodes[&3].admin().add_node(2, &cluster.addresses[&2], dc(2), false);
        added.await.map_err(|answer| format!("{answer:?}"))
    })
    .await;
    cluster.settle().await;
    for id in [1, 5] {
        cluster.stop(id).await;
    }
    cluster.grab(2, "o-30", "A").await.expect("a grab");
    cluster.agree("A", 69).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_upgrade_activates_the_newer_protocol_once_all_nodes_support_it() {
    let (older, newer) = (OLDEST..=PREVIOUS, PROTOCOLS);
    let newest = *newer.end();
    let mut cluster = Cluster::knowing(older.clone(), 400, 3).await;
    cluster.create(1, "A", 100).await;
    let formats = |cluster: &Cluster| -> Vec<u64> {
        let nodes = cluster.nodes.values();
        nodes.map(|node| node.store().format()).collect()
    };
    // Node 1 is upgraded, rolled back, and upgraded again.
    let steps = [(1, &newer), (2, &newer), (1, &older), (3, &newer), (1, &newer)];
    for (step, (id, protocols)) in steps.into_iter().enumerate() {
        assert_eq!(formats(&cluster), [u64::from(PREVIOUS); 3], "step {step}");
        cluster.stop(id).await;
        cluster.protocols = protocols.clone();
        cluster.start(id, StartMode::Existing).await;
        let granted = cluster.grab(id, &format!("o-{step}"), "A").await;
        granted.expect("a grab");
        cluster.settle().await;
    }
    until("all speak the newer protocol", async || {
        let active: Vec<u16> = cluster.nodes.values().map(Node::protocol_version).collect();
        let is_newest = active.iter().all(|active| *active == newest);
        is_newest.then_some(()).ok_or_else(|| format!("{active:?}"))
    })
    .await;
    // From now on a rollback is refused, and no older binary can join.
    assert_eq!(formats(&cluster), [u64::from(newest); 3]);
    cluster.stop(3).await;
    cluster.protocols = older;
    let refused = cluster.try_start(3, StartMode::Existing, dc(3)).await;
    let refused = refused.expect_err("it would not know what the others write");
    assert!(matches!(refused, StartError::OlderProgram { .. }), "{refused}");
    let by = cluster.addresses[&1].clone();
    cluster.start(4, StartMode::Join(vec![by])).await;
    let added = cluster.nodes[&1].admin().add_node(4, &cluster.addresses[&4], dc(4), false);
    let refused = format!("{:?}", added.await.expect_err("it is an older binary"));
    assert!(refused.contains("speaks protocol"), "{refused}");
    cluster.protocols = newer;
    cluster.start(3, StartMode::Existing).await;
    cluster.grab(3, "o-0", "A").await.expect("a replay");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_does_not_start_in_another_data_centre() {
    let mut cluster = Cluster::of(2).await;
    cluster.stop(2).await;
    let refused = cluster.try_start(2, StartMode::Existing, "b").await;
    let refused = refused.expect_err("others count on where it is");
    assert!(matches!(refused, StartError::OtherDc { .. }), "{refused}");
    cluster.start(2, StartMode::Existing).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_interrupted_after_the_fence_can_be_resumed() {
    // The groups stay fenced for about one election timeout.
    let mut cluster = Cluster::electing_after(2_000, 4).await;
    cluster.create(1, "A", 100).await;
    cluster.grab(1, "o-1", "A").await.expect("a grab");
    cluster.stop(1).await;
    cluster.stop(2).await;
    let first = cluster.nodes[&3].clone();
    let first = tokio::spawn(async move { first.admin().recover("b", &[], false).await });
    until("both survivors are fenced", async || {
        let reports = [3, 4].map(|id| cluster.nodes[&id].status().report());
        let mut groups = reports.iter().flat_map(|report| &report.groups);
        let hosted = groups.find(|group| group.hosted);
        hosted.map_or(Ok(()), |group| Err(format!("{group:?}")))
    })
    .await;
    first.abort();
    let ended = first.await;
    assert!(ended.is_err_and(|error| error.is_cancelled()), "too late");
    let recovered = cluster.nodes[&4].admin().recover("b", &[], false).await;
    let survivors = recovered.map(|recovered| recovered.survivors);
    assert_eq!(survivors, Ok(vec![3, 4]));
    cluster.settle().await;
    let again = cluster.grab(3, "o-1", "A").await;
    assert!(again.expect("a replay").replayed);
}

#[tokio::test(flavor = "multi_thread")]
async fn who_was_away_when_a_node_joined_recovers_with_it() {
    let mut cluster = Cluster::of(4).await;
    cluster.create(1, "A", 100).await;
    cluster.stop(3).await;
    let by = cluster.addresses[&1].clone();
    cluster.start(7, StartMode::Join(vec![by])).await;
    cluster.add(1, 7).await;
    cluster.settle().await;
    for number in 0..30 {
        let order = format!("o-{number}");
        cluster.grab(1, &order, "A").await.expect("a grab");
    }
    // Node 7 is now a voter of every group, and node 3 does not know it.
    for id in [1, 2, 7] {
        cluster.stop(id).await;
    }
    cluster.start(3, StartMode::Existing).await;
    assert!(cluster.nodes[&3].cluster().find(7).is_err());
    until("recovery is refused because node 7 is missing", async || {
        let refused = cluster.nodes[&3].admin().recover("b", &[], false).await;
        let refused = refused.expect_err("it is needed").to_string();
        let names_it = refused.contains("node 7 of data centre \"b\" does not answer");
        names_it.then_some(()).ok_or(refused)
    })
    .await;
    cluster.start(7, StartMode::Existing).await;
    let recovered = until("the recovery is accepted", async || {
        let recovered = cluster.nodes[&3].admin().recover("b", &[], false).await;
        recovered.map_err(|error| error.to_string())
    })
    .await;
    assert_eq!(recovered.survivors, [3, 4, 7]);
    assert_eq!(recovered.abandoned, [1, 2]);
    cluster.settle().await;
    for number in 0..30 {
        let again = cluster.grab(3, &format!("o-{number}"), "A").await;
        assert!(again.expect("a replay").replayed);
    }
    cluster.agree("A", 70).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_being_added_during_a_recovery_does_not_join_the_next_incarnation() {
    let mut cluster = Cluster::of(4).await;
    let by = cluster.addresses[&1].clone();
    cluster.start(7, StartMode::Join(vec![by])).await;
    for id in [1, 2] {
        cluster.stop(id).await;
    }
    let node = &cluster.nodes[&3];
    let adding = node.admin().add_node(7, &cluster.addresses[&7], dc(7), false);
    let recovering = until("the recovery is accepted", async || {
        let recovered = node.admin().recover("b", &[], false).await;
        recovered.map_err(|error| error.to_string())
    });
    let (added, recovered) = tokio::join!(adding, recovering);
    until("node 3 has the desired state of the recovery", async || {
        let lost = node.cluster().find(1).ok();
        lost.map_or(Ok(()), |lost| Err(format!("it still has {lost}")))
    })
    .await;
    // Its addition may have reached a log before the recovery.
    let has_recovered = recovered.survivors.contains(&7);
    assert_eq!(node.cluster().find(7).is_ok(), has_recovered, "{added:?}");
    if !has_recovered {
        let again = node.admin().add_node(7, &cluster.addresses[&7], dc(7), false).await;
        let told = format!("{again:?}");
        assert!(told.contains("empty its data directory"), "{told}");
    }
}

/// Ends the wait that follows a forced recovery.
async fn take_over(cluster: &Cluster, id: u64) {
    until("the node takes over", async || {
        cluster.nodes[&id].admin().take_over().await.map_err(|why| format!("{why:?}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_node_can_be_recovered_alone_with_force() {
    let mut cluster = Cluster::of(4).await;
    cluster.create(1, "A", 100).await;
    for number in 0..20 {
        let order = format!("o-{number}");
        cluster.grab(1, &order, "A").await.expect("a grab");
    }
    cluster.agree("A", 80).await;
    for id in [1, 2, 4] {
        cluster.stop(id).await;
    }
    let refused = cluster.nodes[&3].admin().recover("b", &[], false).await;
    let refused = refused.expect_err("node 4 may be there").to_string();
    assert!(refused.contains("node 4"), "{refused}");
    let unnamed = cluster.nodes[&3].admin().recover("b", &[], true).await;
    assert!(unnamed.is_err(), "force alone does not abandon a node that may return");
    let recovered = until("the recovery is accepted", async || {
        let recovered = cluster.nodes[&3].admin().recover("b", &[1, 2, 4], true).await;
        recovered.map_err(|error| error.to_string())
    })
    .await;
    assert_eq!(recovered.survivors, [3]);
    // An earlier, interrupted attempt may already have removed the first two.
    let abandoned = &recovered.abandoned;
    assert!(!abandoned.is_empty() && [1, 2, 4].ends_with(abandoned), "{recovered:?}");
    let removed = cluster.nodes[&3].cluster().removed;
    let numbers: Vec<u64> = removed.iter().copied().map(node_number).collect();
    assert!(numbers.starts_with(&[1, 2]), "{numbers:?}");
    take_over(&cluster, 3).await;
    let replayed = cluster.grab(3, "o-19", "A").await.expect("a replay");
    assert!(replayed.replayed);
    cluster.grab(3, "o-20", "A").await.expect("a new grab");
    until("node 4 is out of the cluster", async || {
        let nodes = cluster.nodes[&3].cluster().nodes;
        let left: Vec<u64> = nodes.keys().copied().map(node_number).collect();
        (left == [3]).then_some(()).ok_or(format!("{left:?}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_waits_to_be_added_does_not_bootstrap_its_own_cluster() {
    let mut cluster = Cluster::of(1).await;
    let by = cluster.addresses[&1].clone();
    cluster.start(2, StartMode::Join(vec![by])).await;
    cluster.stop(2).await;
    cluster.start(2, StartMode::Bootstrap).await;
    let leads = |group: &GroupStatus| group.leads;
    assert!(!cluster.nodes[&2].status().group_statuses().iter().any(leads));
    cluster.add(1, 2).await;
    cluster.settle().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_centre_that_comes_back_at_other_addresses_is_found_again() {
    let mut cluster = Cluster::of(4).await;
    cluster.create(1, "A", 100).await;
    // Move the leading nodes. The others keep trying their old addresses.
    for id in [1, 2] {
        cluster.stop(id).await;
        cluster.addresses.remove(&id);
    }
    for id in [1, 2] {
        cluster.start(id, StartMode::Existing).await;
    }
    until("all nodes know the new addresses", async || {
        for node in cluster.nodes.values() {
            for (id, member) in node.cluster().nodes {
                let id = node_number(id);
                if member.info.peer_address != cluster.addresses[&id] {
                    return Err(format!(
                        "node {} has an outdated address for {id}",
                        node.node_id()
                    ));
                }
            }
        }
        Ok(())
    })
    .await;
    cluster.settle().await;
    for by in 1..=4 {
        let granted = cluster.grab(by, &format!("o-{by}"), "A").await;
        granted.expect("a grab");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_removed_while_offline_cannot_run_a_recovery() {
    let mut cluster = Cluster::of(4).await;
    cluster.create(1, "A", 100).await;
    let by = cluster.addresses[&1].clone();
    cluster.start(7, StartMode::Join(vec![by])).await;
    cluster.add(1, 7).await;
    cluster.settle().await;
    cluster.stop(3).await;
    let (node_id, force) = (3, false);
    let removed = ClusterChange::Remove { node_id, force };
    let removed = cluster.nodes[&1].admin().change_cluster(removed).await;
    assert!(removed.is_ok(), "{removed:?}");
    until("node 4 knows that node 3 is removed", async || {
        let cluster = cluster.nodes[&4].cluster();
        let is_out = cluster.removed.iter().any(|id| node_number(*id) == 3);
        is_out.then_some(()).ok_or_else(|| format!("{cluster:?}"))
    })
    .await;
    cluster.settle().await;
    cluster.grab(2, "o-1", "A").await.expect("a grab");
    for id in [1, 2] {
        cluster.stop(id).await;
    }
    cluster.start(3, StartMode::Existing).await;
    let refused = cluster.nodes[&3].admin().recover("b", &[], false).await;
    let refused = refused.expect_err("it is out").to_string();
    assert!(refused.contains("node 3 was removed"), "{refused}");
    let recovered = until("the recovery is accepted", async || {
        let recovered = cluster.nodes[&4].admin().recover("b", &[], false).await;
        recovered.map_err(|error| error.to_string())
    })
    .await;
    assert_eq!(recovered.survivors, [4, 7]);
    cluster.stop(3).await;
    cluster.settle().await;
    let again = cluster.grab(7, "o-1", "A").await;
    assert!(again.expect("a replay").replayed);
}

/// Four nodes and a witness. Ten grabs were committed without data centre b, and only b is running.
async fn grabs_that_b_lacks() -> Cluster {
    let mut cluster = Cluster::of(4).await;
    let by = cluster.addresses[&1].clone();
    cluster.start(WITNESS, StartMode::Join(vec![by])).await;
    cluster.add(1, WITNESS).await;
    cluster.settle().await;
    cluster.create(1, "A", 100).await;
    for id in [3, 4] {
        cluster.stop(id).await;
    }
    for number in 0..10 {
        let order = format!("o-{number}");
        cluster.grab(1, &order, "A").await.expect("a grab");
    }
    for id in [1, 2, WITNESS] {
        cluster.stop(id).await;
    }
    for id in [3, 4] {
        cluster.start(id, StartMode::Existing).await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_that_only_the_witness_has_survive_the_loss_of_a_data_centre() {
    let mut cluster = grabs_that_b_lacks().await;
    let refused = until("recovery is refused because a majority is lost", async || {
        let refused = cluster.nodes[&3].admin().recover("b", &[], false).await;
        let refused = refused.expect_err("a majority is lost").to_string();
        let is_why = refused.contains("nodes 1, 2, 9, a majority");
        is_why.then_some(refused.clone()).ok_or(refused)
    })
    .await;
    assert!(refused.contains("--force"), "{refused}");
    // The witness leads until the others have its entries.
    cluster.start(WITNESS, StartMode::Existing).await;
    for number in 0..10 {
        let again = cluster.grab(3, &format!("o-{number}"), "A").await;
        assert!(again.expect("a replay").replayed);
    }
    until("the others lead", async || {
        let led = cluster.nodes[&4].status().group_statuses();
        let leader = |group: &GroupStatus| group.leader.map(node_number);
        let leaders: Vec<Option<u64>> = led.iter().map(leader).collect();
        let is_led = leaders.iter().all(|leader| matches!(leader, Some(3 | 4)));
        is_led.then_some(()).ok_or_else(|| format!("{leaders:?}"))
    })
    .await;
    cluster.agree("A", 90).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_recovery_continues_without_the_entries_of_a_lost_majority() {
    let mut cluster = grabs_that_b_lacks().await;
    let history = cluster.nodes[&3].history();
    let recovered = until("the recovery is accepted", async || {
        let recovered = cluster.nodes[&4].admin().recover("b", &[], true).await;
        recovered.map_err(|error| error.to_string())
    })
    .await;
    assert_eq!(recovered.survivors, [3, 4]);
    assert_eq!(recovered.abandoned, [1, 2, WITNESS]);
    cluster.settle().await;
    assert_eq!(cluster.nodes[&3].take_over(), TakeOver::Awaited);
    take_over(&cluster, 4).await;
    let regrabbed = cluster.grab(3, "o-1", "A").await.expect("a grab");
    assert!(!regrabbed.replayed, "what was lost is lost");
    cluster.agree("A", 99).await;
    // Cursors will be reused for different flows, so the history changes.
    let begun = cluster.nodes[&3].history();
    assert_ne!(begun, history);
    let by = cluster.addresses[&3].clone();
    cluster.start(5, StartMode::Join(vec![by])).await;
    cluster.has_history(&[4, 5], &begun);
}

#[tokio::test(flavor = "multi_thread")]
async fn losing_a_data_centre_with_only_learners_needs_no_recovery() {
    let mut cluster = Cluster::of(2).await;
    let by = cluster.addresses[&1].clone();
    cluster.start(3, StartMode::Join(vec![by])).await;
    let (listener, is_learner) = (&cluster.addresses[&3], true);
    let added = cluster.nodes[&1].admin().add_node(3, listener, dc(3), is_learner).await;
    assert!(added.is_ok(), "{added:?}");
    until("node 2 knows of it", async || {
        let is_known = cluster.nodes[&2].cluster().find(3).is_ok();
        is_known.then_some(()).ok_or_else(|| "not yet".to_owned())
    })
    .await;
    cluster.stop(3).await;
    let refused = cluster.nodes[&2].admin().recover("a", &[], false).await;
    let refused = refused.expect_err("nothing is lost").to_string();
    assert!(refused.contains("remove-node"), "{refused}");
    cluster.create(2, "A", 1).await;
    cluster.grab(1, "o-1", "A").await.expect("every group still works");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_has_all_flows_although_each_was_offline_for_a_while() {
    let mut cluster = Cluster::of(4).await;
    cluster.create(1, "A", 100_000).await;
    let shard = shard_of(&promotion("A"));
    let group = GroupId(0);
    let log = |node: &Node| node.store().log(group).expect("its log");
    let mut orders = Vec::new();
    for away in 1..=4 {
        let by = away % 4 + 1;
        let had = log(&cluster.nodes[&away]).last_index().expect("entries");
        cluster.stop(away).await;
        // More entries than Raft keeps for a lagging follower.
        for _ in 0..ENTRIES_FOR_SNAPSHOT {
            let order = format!("o-{}", orders.len());
            cluster.grab(by, &order, "A").await.expect("a grab");
            orders.push(order);
        }
        for node in cluster.nodes.values() {
            until("a snapshot replaces the entries", async || {
                let floor = log(node).floor().map(|(floor, _)| floor);
                let is_past = floor.is_some_and(|floor| floor > had);
                is_past.then_some(()).ok_or_else(|| format!("{floor:?}"))
            })
            .await;
        }
        cluster.start(away, StartMode::Existing).await;
        cluster.settle().await;
        // A snapshot replaces the missed entries, and backfill then fetches them.
        until("the log has no gap", async || has_all(&log(&cluster.nodes[&away]), 0)).await;
    }

    let query = |after, limit, order_id| FlowQuery {
        shard,
        after,
        limit,
        wait: Duration::ZERO,
        promotion_id: None,
        order_id,
    };
    let granted = |flow: &Flow| match &flow.record {
        FlowRecord::Granted(granted) => Some(granted.order_id.as_str().to_owned()),
        _ => None,
    };
    let mut all = Vec::new();
    for (id, node) in &cluster.nodes {
        // Followers learn of the last commit a little later.
        all = until("the node has applied everything", async || {
            let all = node.flows().read(query(0, usize::MAX, None), || true).await;
            let all = all.expect("flows");
            let last = all.iter().rev().find_map(granted);
            if last.as_ref() == orders.last() {
                Ok(all)
            } else {
                Err(format!("node {id} ends with {last:?}"))
            }
        })
        .await;
        let found: Vec<String> = all.iter().filter_map(granted).collect();
        assert!(found == orders, "node {id}: {found:?}");

        let mut paged: Vec<Flow> = Vec::new();
        while paged.len() < all.len() {
            let after = paged.last().map_or(0, |flow| flow.cursor);
            // Other nodes may have served flows that this node has not applied yet.
            let page = until("there is a next page", async || {
                let page = node.flows().read(query(after, 500, None), || true).await;
                let page = page.expect("a page");
                let lacking = || format!("node {id} has nothing after {after}");
                (!page.is_empty()).then_some(page).ok_or_else(lacking)
            });
            paged.extend(page.await);
        }
        assert_eq!(paged, all, "node {id}, page by page");

        for order in orders.iter().step_by(400) {
            let order_id = OrderId::new(order).expect("an id");
            let of_order = node.flows().read(query(0, 10, Some(order_id)), || true).await;
            assert_eq!(of_order.expect("flows").len(), 1, "node {id}, {order}");
        }
    }

    // Simulate retention, so that only node 1 has the first entries.
    for id in 2..=4 {
        let forgotten = log(&cluster.nodes[&id]).delete_below(5);
        forgotten.expect("they are below the floor");
    }
    let page = cluster.nodes[&2].flows().read(query(1, 5, None), || true).await;
    assert_eq!(page.expect("node 1 has them"), all[..5]);
    let feed = async |node: &Node, after: u64| {
        let chunk = node.feed().chunk(after).await?;
        let flows = chunk.entries.iter().map(|entry| entry.flows().expect("intact"));
        Ok::<_, FlowError>(flows.flatten().take(5).collect::<Vec<Flow>>())
    };
    assert_eq!(feed(&cluster.nodes[&2], 1).await, Ok(all[..5].to_vec()));
    cluster.stop(1).await;
    let page = cluster.nodes[&2].flows().read(query(1, 5, None), || true).await;
    let unasked = matches!(&page, Err(FlowError::NodeUnreachable { node: 1, .. }));
    assert!(unasked, "the flows must not be reported as deleted: {page:?}");
    let page = cluster.nodes[&2].flows().read(query(0, 5, None), || true).await;
    let left: Vec<Flow> = all.into_iter().filter(|flow| flow.index >= 5).collect();
    assert_eq!(page.expect("what is left"), left[..5]);
    let unasked = FlowError::NodeUnreachable { node: 1, oldest: None };
    assert_eq!(feed(&cluster.nodes[&2], 1).await, Err(unasked));
    assert_eq!(feed(&cluster.nodes[&2], 0).await, Ok(left[..5].to_vec()));

    let offline = offline::open(&cluster.dir.path().join("1")).expect("its data");
    let mut exported = 0;
    let count = |_| {
        exported += 1;
        Ok(())
    };
    offline.flows(shard, 0, count).expect("all of them");
    assert!(exported > orders.len());
    let parts = offline.parts().expect("its logs");
    let rebuilt = parts.into_iter().flat_map(|part| {
        let replayed = offline.replay(part, offline::ReplaySource::Flows, |_, _| {});
        replayed.expect("from flows alone").shards
    });
    let rebuilt = rebuilt.into_iter().find(|one| one.id == shard);
    let rebuilt = rebuilt.expect("the shard").state;
    let promotion = rebuilt.promotion(&promotion("A")).expect("it");
    assert_eq!(promotion.counters.held, orders.len() as u64);
}

/// Succeeds if the log has every entry from `from` on.
fn has_all(log: &GroupLog, from: u64) -> Result<(), String> {
    let (runs, gaps) = (log.runs(), log.gaps());
    let begins = log.first_index().is_some_and(|first| first <= from);
    (begins && runs.len() == 1 && gaps.is_empty())
        .then_some(())
        .ok_or_else(|| format!("{runs:?}, without {gaps:?}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn flows_survive_the_replacement_of_every_node() {
    let mut cluster = Cluster::of(4).await;
    cluster.create(1, "A", 100_000).await;
    let shard = shard_of(&promotion("A"));
    let group = GroupId(0);
    // More entries than Raft keeps for a joining node.
    for number in 0..ENTRIES_FOR_SNAPSHOT {
        let order = format!("o-{number}");
        cluster.grab(1, &order, "A").await.expect("a grab");
    }
    until("a snapshot replaces the entries", async || {
        let floor = cluster.nodes[&1].store().log(group).expect("its log").floor();
        let is_past = floor.as_ref().is_some_and(|(floor, _)| *floor > 100);
        is_past.then_some(()).ok_or_else(|| format!("{floor:?}"))
    })
    .await;
    let whole = |after| FlowQuery {
        shard,
        after,
        limit: usize::MAX,
        wait: Duration::ZERO,
        promotion_id: None,
        order_id: None,
    };
    let was = cluster.nodes[&1].flows().read(whole(0), || true).await;
    let was = was.expect("flows");
    let by = cluster.addresses[&1].clone();
    for id in 5..=8 {
        cluster.start(id, StartMode::Join(vec![by.clone()])).await;
        cluster.add(1, id).await;
    }
    for id in 1..=4 {
        let remove = ClusterChange::Remove { node_id: id, force: false };
        let removed = cluster.nodes[&8].admin().change_cluster(remove).await;
        removed.expect("it may leave");
        until("the node has left", async || {
            let seen = cluster.nodes[&8].cluster();
            let seen = seen.find(id);
            seen.map_or(Ok(()), |id| Err(format!("{id} is there")))
        })
        .await;
        cluster.stop(id).await;
    }
    cluster.settle().await;
    for (id, node) in &cluster.nodes {
        let now = node.flows().read(whole(0), || true).await.expect("flows");
        assert!(now.starts_with(&was), "node {id} has {} flows", now.len());
        has_all(&node.store().log(group).expect("its log"), 1).expect("all of them are here");
    }
}
