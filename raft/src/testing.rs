//! Shared test fixtures.

use std::sync::Arc;

use openraft::Config;
use openraft::impls::leader_id_adv::LeaderId;
use qiang_engine::protocol;
use qiang_storage::{Identity, Options, Store};
use tempfile::TempDir;

use crate::base::cluster::member::NodeInfo;
use crate::base::options::{DiscoveryOptions, Environment, NodeOptions, Policy, StartMode, Timing};
use crate::base::peer::{Credentials, Peers, Tcp};
use crate::operation::node::Node;
use crate::replication::group::groups::Groups;
use crate::replication::group::shard_group::ShardGroup;
use crate::replication::lease::liveness::Lease;
use crate::replication::log::types::LogId;
use crate::replication::mailbox::Mailbox;
use crate::replication::shard_threads::ShardThreads;

/// An empty store in a directory of its own.
pub fn empty_store() -> (TempDir, Store) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let identity = Identity::new("tested", 1, 16);
    let options = Options { wal_warm_bytes: 0, ..Options::default() };
    let store = Store::open(dir.path(), &identity, &options).expect("an empty directory opens");
    (dir, store)
}

/// The log id of this index, in term 1 with node 1 as leader.
pub fn log_id(index: u64) -> LogId {
    let leader_id = LeaderId { term: 1, node_id: 1 };
    LogId::new(leader_id, index)
}

/// The shards' group of a node that has started nothing yet.
pub fn shard_group() -> ShardGroup {
    let threads = ShardThreads::start(1).expect("one thread needs no worker");
    ShardGroup::new(Mailbox::new(), threads)
}

/// The groups of a node with an empty store, and the store's directory.
pub fn groups() -> (TempDir, Arc<Groups>) {
    let (dir, store) = empty_store();
    let shards = Arc::new(shard_group());
    let identity = store.identity();
    let credentials = Credentials::new(&identity.cluster_id, identity.incarnation, 1);
    let peers = Peers::new(credentials, Arc::new(Tcp::default()));
    let (config, timing) = (Arc::new(Config::default()), Timing::default());
    let (info, lease) = (NodeInfo::default(), Lease::of(timing));
    let groups = Groups::new(1, info, store, peers, shards, config, lease);
    (dir, Arc::new(groups))
}

/// Starts a single node that uses the protocol `newest`.
pub async fn start_node(dir: &TempDir, newest: u16) -> Node {
    let options = NodeOptions {
        node_id: 1,
        info: NodeInfo {
            peer_address: "unused:1".to_owned(),
            http_address: "unused:2".to_owned(),
            dc: "a".to_owned(),
            name: "node-1".to_owned(),
        },
        data_dir: dir.path().join(newest.to_string()),
        start_mode: StartMode::Bootstrap,
        discovery: DiscoveryOptions::default(),
        snapshot_entries: 1_000,
        entries_kept: 100,
        shard_threads: 1,
        timing: Timing { election_ms_min: 2_000 },
        version: "test".to_owned(),
        holds_upgrade: false,
        may_migrate: false,
        protocols: protocol::OLDEST..=newest,
        storage: qiang_storage::Options { wal_warm_bytes: 0, ..qiang_storage::Options::default() },
    };
    let policy = Policy {
        default_rate: None,
        rate_percent: 100,
        order_retention_ms: u64::MAX / 2,
        flow_retention_ms: u64::MAX / 2,
        expiry: None,
    };
    let node = Node::start(options, policy, Environment::default());
    node.await.expect("the node starts")
}
