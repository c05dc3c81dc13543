//! Starts the Raft node. A node without data may first have to wait for its cluster.
//!
//! Invariant: the wait may be cancelled at any point. Cancelling leaves the same state as a crash.

use std::sync::Arc;

use qiang_raft::peer::{PROTOCOLS, Tls};
use qiang_raft::{
    DiscoveryOptions, Environment, Node, NodeInfo, NodeOptions, StartError, StartMode, Timing,
    WaitingNode,
};
use qiang_storage::Identity;

use super::{ServeError, bind, listen, systemd};
use crate::auth::Auth;
use crate::http;
use crate::service::initial_policy;
use crate::settings::node_config::NodeConfig;

/// How many log entries Raft keeps after a snapshot has covered them. A slightly lagging follower
/// can then catch up from the log. On a long link under load, they span about two minutes. They
/// need no extra disk space, because they are kept as flows anyway.
const ENTRIES_KEPT: u64 = 131_072;

/// What the start of a node needs besides its settings.
pub(super) struct NodeStart {
    mode: StartMode,
    /// Whether the settings give the node's number.
    is_numbered: bool,
    discovery: DiscoveryOptions,
    environment: Environment,
}

impl NodeStart {
    /// Loads the certificates and the secret for peers.
    pub fn new(
        config: &NodeConfig,
        mode: StartMode,
        is_numbered: bool,
    ) -> Result<Self, ServeError> {
        let tls = config.peer_tls().as_ref().map(Tls::load).transpose()?;
        Ok(NodeStart {
            mode,
            is_numbered,
            discovery: DiscoveryOptions {
                peers: config.discovery.peers.0.clone(),
                expect: config.discovery.expect,
                secrets: load_secrets(config)?,
                may_admit: config.allows_admission(),
            },
            environment: Environment::with_tls(tls),
        })
    }

    /// The TLS configuration for peers, which the node will share.
    pub fn peer_tls(&self) -> Option<Tls> {
        self.environment.tls.clone()
    }

    /// If the node has a list of peers but no data, waits until it has a cluster. Meanwhile it
    /// serves discovery requests and health checks. It closes both ports before it returns.
    pub async fn discover(
        &mut self,
        config: &mut NodeConfig,
        auth: &Arc<Auth>,
    ) -> Result<(), ServeError> {
        if self.mode != StartMode::Existing || self.discovery.peers.is_empty() || has_data(config)?
        {
            return Ok(());
        }

        let http_listener = listen(bind(&mut config.http.listen)?, config.http.listen)?;
        let peer_listener = listen(bind(&mut config.peer.listen)?, config.peer.listen)?;

        let mut options = self.options(config);
        // The default name contains the number, which may not be known yet.
        options.info.name.clone_from(&config.node.name);
        let number = self.is_numbered.then_some(config.node.id);
        let node = WaitingNode::open(&options, number, &self.environment).await?;
        systemd::notify_started("waiting for its cluster");

        let serve = async {
            let health = http::serve_waiting(http_listener, auth.clone(), node.clone());
            tokio::join!(node.serve_peers(peer_listener), health);
            std::future::pending().await
        };
        let identity = tokio::select! {
            identity = node.wait() => identity,
            identity = serve => identity,
        };

        self.mode = StartMode::Discovered(identity);
        Ok(())
    }

    /// Whether [`NodeStart::start`] will wait until this node has joined a cluster. That wait has
    /// no timeout.
    pub fn waits_to_join(&self, config: &NodeConfig) -> Result<bool, StartError> {
        Ok(matches!(self.mode, StartMode::Join(_)) && !has_data(config)?)
    }

    /// Starts the node, and sets its number in `config`.
    pub async fn start(self, config: &mut NodeConfig) -> Result<Node, StartError> {
        if self.waits_to_join(config)? {
            systemd::notify_started("waiting to join its cluster");
        }

        if !self.is_numbered {
            config.node.id = Node::find_number(&self.options(config), &self.environment).await?;
        }

        Node::start(self.options(config), initial_policy(), self.environment).await
    }

    fn options(&self, config: &NodeConfig) -> NodeOptions {
        NodeOptions {
            node_id: config.node.id,
            info: NodeInfo {
                peer_address: config.peer_address(),
                http_address: config.http_address(),
                dc: config.node.dc.clone(),
                name: config.node_name(),
            },
            data_dir: config.node.data_dir.clone(),
            start_mode: self.mode.clone(),
            discovery: self.discovery.clone(),
            snapshot_entries: config.storage.snapshot_entries,
            entries_kept: ENTRIES_KEPT,
            shard_threads: config.shard_threads(),
            timing: Timing { election_ms_min: config.peer.election_timeout_ms },
            version: env!("CARGO_PKG_VERSION").to_owned(),
            protocols: PROTOCOLS,
            holds_upgrade: config.upgrade.hold,
            may_migrate: config.upgrade.migrate_to == *PROTOCOLS.end(),
            storage: config.storage_options(),
        }
    }
}

/// Loads `peer.secret`. A file without a secret is an error, because it would turn authentication
/// off.
pub(super) fn load_secrets(config: &NodeConfig) -> Result<Vec<String>, ServeError> {
    let secrets =
        config.peer.secret.load().map_err(|error| ServeError::Secret(error.to_string()))?;
    if secrets.is_empty() && !config.peer.secret.is_empty() {
        return Err(ServeError::Secret("its file holds no secret".to_owned()));
    }
    Ok(secrets)
}

fn has_data(config: &NodeConfig) -> Result<bool, StartError> {
    Ok(Identity::read(&config.node.data_dir)?.is_some())
}
