//! A cluster of real node processes in two data centres.
//!
//! Invariant: a method that changes the cluster returns only after the cluster has confirmed the
//! change.

use crate::{ClusterPermit, Network, Node, NodeBuilder, Sale, audit, id_on_shard, wait_until};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// Long enough for elections and log catch-up on a busy machine.
const SETTLES_WITHIN: Duration = Duration::from_mins(1);

/// The maximum number of acknowledged orders that a check sends again.
const RESENT_MAX: usize = 1000;

/// A running cluster.
#[derive(Debug)]
pub struct Cluster {
    // Declared first, so that the processes are dropped before their network.
    nodes: BTreeMap<u64, Node>,
    network: Option<Network>,
    _permit: ClusterPermit,
}

impl Cluster {
    /// Starts nodes 1 and 2 in data centre `a`, and nodes 3 and 4 in `b`.
    #[track_caller]
    pub fn of_four() -> Self {
        Self::of_four_with(|node| node)
    }

    /// Like [`Self::of_four`], with custom settings on every node.
    #[track_caller]
    pub fn of_four_with(configure: impl Fn(NodeBuilder) -> NodeBuilder) -> Self {
        let mut cluster = Self::of_one(configure(Node::builder()));
        for (id, dc) in [(2, "a"), (3, "b"), (4, "b")] {
            cluster.add_with(configure(Node::builder().node_id(id, dc)));
        }
        cluster.settle();
        cluster
    }

    /// Like [`Self::of_four`], but each node has its own network namespace, so that the network can
    /// be partitioned. `environment` applies to all nodes. Returns an error if namespaces are
    /// unavailable.
    #[track_caller]
    pub fn of_four_hosts(environment: &[(&str, &str)]) -> Result<Self, String> {
        let mut network = Network::create()?;
        let own = network.host(1)?;
        let first = with_environment(Node::builder(), environment).on(own);
        let mut cluster = Self::of_one(first);
        for (id, dc) in [(2, "a"), (3, "b"), (4, "b")] {
            let own = network.host(id)?;
            let node = Node::builder().node_id(id, dc).on(own);
            cluster.add_with(with_environment(node, environment));
        }
        cluster.network = Some(network);
        cluster.settle();
        Ok(cluster)
    }

    /// Starts a single-node cluster.
    #[track_caller]
    pub fn of_one(first: NodeBuilder) -> Self {
        let permit = ClusterPermit::acquire();
        Self::with_permit(first.start(), permit)
    }

    /// Wraps a running node as a single-node cluster.
    pub fn from_node(node: Node) -> Self {
        Self::with_permit(node, ClusterPermit::acquire())
    }

    fn with_permit(node: Node, permit: ClusterPermit) -> Self {
        let mut cluster = Self { nodes: BTreeMap::new(), network: None, _permit: permit };
        cluster.adopt(node);
        cluster
    }

    /// The virtual network between the nodes.
    #[track_caller]
    pub fn network(&self) -> &Network {
        self.network.as_ref().expect("the cluster has a virtual network")
    }

    /// Starts a node and adds it to the cluster, without waiting for it to catch up.
    #[track_caller]
    pub fn add(&mut self, id: u64, dc: &str) {
        self.add_with(Node::builder().node_id(id, dc));
    }

    /// Like [`Self::add`], with custom settings.
    #[track_caller]
    pub fn add_with(&mut self, node: NodeBuilder) {
        let node = self.start_joining(node);
        let (id, address) = (node.id(), node.peer_address());
        let body = json!({"node_id": id, "address": address, "dc": node.dc()});
        wait_until(SETTLES_WITHIN, "the node is added", || {
            let response = self.any().post("/v1/cluster/nodes", &body);
            (response.status == 200).then_some(()).ok_or_else(|| response.to_string())
        });
        self.adopt(node);
    }

    /// Starts a node with `--join`, but does not add it to the cluster.
    #[track_caller]
    pub fn start_joining(&self, node: NodeBuilder) -> Node {
        let mut node = node.join(&self.any().peer_address()).prepare();
        node.launch(false);
        node
    }

    /// Takes ownership of a node from [`Self::start_joining`] that the test has added itself.
    pub fn adopt(&mut self, mut node: Node) {
        node.expect_elections();
        node.batch_sales();
        self.nodes.insert(node.id(), node);
    }

    /// Hands a node over to the caller without changing the cluster's membership.
    #[track_caller]
    pub fn detach(&mut self, id: u64) -> Node {
        self.nodes.remove(&id).expect("a node of the cluster")
    }

    /// Removes a node from the cluster, waits for the removal, and kills the node.
    #[track_caller]
    pub fn remove(&mut self, id: u64) {
        let mut node = self.nodes.remove(&id).expect("a node of the cluster");
        let path = format!("/v1/cluster/nodes/{id}");
        wait_until(SETTLES_WITHIN, "the removal is accepted", || {
            let response = self.any().delete(&path);
            (response.status == 200).then_some(()).ok_or_else(|| response.to_string())
        });
        wait_until(SETTLES_WITHIN, "the node has left", || {
            let shown = self.any().get("/v1/cluster").json();
            let nodes = shown["nodes"].as_array().expect("nodes");
            let gone = nodes.iter().all(|node| node["id"] != id || node["state"] == "removed");
            gone.then_some(()).ok_or_else(|| shown["nodes"].to_string())
        });
        node.kill();
    }

    /// The node with this id.
    #[track_caller]
    pub fn node(&self, id: u64) -> &Node {
        &self.nodes[&id]
    }

    /// The node with this id, for killing or restarting it.
    #[track_caller]
    pub fn node_mut(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).expect("a node of the cluster")
    }

    /// The running node with the lowest id.
    #[track_caller]
    pub fn any(&self) -> &Node {
        let mut running = self.nodes.values().filter(|node| node.is_running());
        running.next().expect("a node that runs")
    }

    /// Creates eight promotions on different shards, each with a price and more stock than any
    /// test sells. Returns their ids.
    #[track_caller]
    pub fn promotions(&self) -> Vec<String> {
        let ids: Vec<String> =
            (0..8).map(|number| id_on_shard("P", number * 2 + number % 2)).collect();
        for id in &ids {
            let promotion = self.any().promotion(id).quantity(1_000_000);
            promotion.price(1990, 990).create();
        }
        ids
    }

    /// All running nodes.
    pub fn running(&self) -> impl Iterator<Item = &Node> + Clone {
        self.nodes.values().filter(|node| node.is_running())
    }

    /// The HTTP addresses of all nodes, including stopped ones.
    pub fn addresses(&self) -> Vec<String> {
        self.nodes.values().map(Node::http_address).collect()
    }

    /// The id of the shard's leader, as reported by any node. After an unplanned election, this
    /// waits until the planned leader has taken over again, unless the test has stopped that node.
    #[track_caller]
    pub fn leader_of(&self, shard: u64) -> u64 {
        wait_until(SETTLES_WITHIN, "the shard has a leader", || {
            let shown = self.any().get("/v1/cluster").json();
            let group = &shown["shards"][usize::try_from(shard).expect("few shards")];
            let runs = |id: &u64| self.nodes.get(id).is_some_and(Node::is_running);
            let planned = group["planned_leader"].as_u64().filter(runs);
            let leader = group["leader"].as_u64();
            let is_final = |leader: &u64| planned.is_none_or(|planned| planned == *leader);
            leader.filter(is_final).ok_or_else(|| group.to_string())
        })
    }

    /// Waits until every Raft group has its planned voters and leader, and all voters have caught
    /// up. From then on, earlier faults no longer explain a temporary error.
    #[track_caller]
    pub fn settle(&self) {
        let status =
            wait_until(SETTLES_WITHIN, "every group has its planned voters and leader", || {
                let response = self.any().get("/v1/cluster");
                if response.status != 200 {
                    return Err(response.to_string());
                }
                let shown = response.json();
                let shards = shown["shards"].as_array().expect("shards");
                for group in shards.iter().chain([&shown["meta"]]) {
                    if let Some(why) = unsettled(group) {
                        return Err(why);
                    }
                }
                Ok(shown)
            });
        self.any().disturbances.on_settled(&status);
    }

    /// Waits until every shard has a leader that accepts writes. It need not be the planned leader.
    #[track_caller]
    pub fn wait_for_leaders(&self) {
        wait_until(SETTLES_WITHIN, "every shard has a leader that accepts writes", || {
            let response = self.any().get("/v1/cluster");
            if response.status != 200 {
                return Err(response.to_string());
            }
            let shown = response.json();
            let shards = shown["shards"].as_array().expect("shards");
            let waits = shards.iter().find(|group| group["deciding"] != true);
            waits.map_or(Ok(()), |group| Err(group.to_string()))
        });
    }

    /// Asserts that every sale exists exactly once, that every settled order is as its settle left
    /// it, that nothing is oversold, and that the counters match the flows.
    ///
    /// Call it when no requests are in flight.
    #[track_caller]
    pub fn assert_has_sales(&self, sales: &[Sale]) {
        let audited = audit(self.any());
        for Sale { body, settlement, .. } in sales {
            let text = |value: &Value| value.as_str().expect("a string").to_owned();
            let promotion = text(&body["items"][0]["promotion_id"]);
            let order = text(&body["order_id"]);
            let held = audited.order(&promotion, &order);
            assert!(held.is_some(), "{order} was acknowledged and is gone");
            if let Some(settlement) = settlement {
                audited.check_settled(settlement).expect("a settle stays");
            }
        }
        // Also resend a sample through all nodes, to check that the shards' state has them too.
        let step = sales.len().div_ceil(RESENT_MAX).max(1);
        let sample: Vec<&Sale> = sales.iter().step_by(step).collect();
        let share = sample.len().div_ceil(self.running().count()).max(1);
        for (sales, node) in sample.chunks(share).zip(self.running()) {
            assert_replayed(node, sales);
        }
    }
}

/// Repeats the last request of each sale in one batch, until each has a definite result. It must
/// be a replay.
#[track_caller]
fn assert_replayed(node: &Node, sales: &[&Sale]) {
    let request = |sale: &&Sale| match &sale.settlement {
        Some(settlement) => settlement.payment.in_batch(),
        None => json!({"grab": sale.body}),
    };
    let batch = json!({"requests": sales.iter().map(request).collect::<Vec<_>>()});

    wait_until(SETTLES_WITHIN, "every request has a definite result", || {
        let response = node.post("/v1/batch", &batch).expect(200);
        let results = response["results"].as_array().expect("results");
        assert_eq!(results.len(), sales.len());

        let mut state = Ok(());
        for (sale, result) in sales.iter().zip(results) {
            if matches!(result["status"].as_u64(), Some(503 | 504)) {
                if state.is_ok() {
                    node.assert_disturbed(result);
                }
                state = Err(result.to_string());
            } else if let Some(settlement) = &sale.settlement {
                settlement.check_repeat(result).expect("a settle stays");
            } else {
                let is_replay = result["status"] == 200 && result["replayed"] == true;
                assert!(is_replay, "an acknowledged grab is lost: {result}");
            }
        }
        state
    });
}

fn with_environment(node: NodeBuilder, environment: &[(&str, &str)]) -> NodeBuilder {
    environment.iter().fold(node, |node, (name, value)| node.env(name, value))
}

fn unsettled(group: &Value) -> Option<String> {
    let planned = &group["planned_leader"];
    let led = planned.is_null() || *planned == group["leader"];
    let placed = group["voters"] == group["planned_voters"] && group["changing"] == false;
    let replicas = group["replicas"].as_array()?;
    let voters = group["voters"].as_array()?.len();
    let current = replicas.iter().filter(|replica| replica["lag"] == 0).count() >= voters;
    (!(led && placed && current && group["has_quorum"] == true)).then(|| group.to_string())
}
