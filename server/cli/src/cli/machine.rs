//! The settings of this machine's node, which supply the defaults of other commands.
//!
//! Invariant: they never supply a token, and invalid settings are never ignored.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use qiang_api::tokens::TokenSource;
use qiang_consumers::client::address::ServerAddress;
use qiang_consumers::client::{Client, Trust};
use qiang_consumers::program::Failure;
use qiang_node::settings::node_config::{
    DEFAULT_DATA_DIR, EffectiveConfig, NodeConfig, NodeConfigError,
};

const SETTINGS: &str = "/etc/qiang/node.toml";

/// The environment, without the variables whose names are not UTF-8. Those cannot be settings.
pub(super) fn variables() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().filter_map(|(name, value)| {
        Some((name.into_string().ok()?, value.to_string_lossy().into_owned()))
    })
}

/// The variables that are settings. A script may have others that start with `QIANG_`.
pub(super) fn setting_variables() -> impl Iterator<Item = (String, String)> {
    variables().filter(|(name, _)| name.contains("__") || name == DEFAULT_DATA_DIR)
}

fn merge() -> Result<EffectiveConfig, NodeConfigError> {
    EffectiveConfig::merge(Some(Path::new(SETTINGS)), setting_variables(), &[])
}

/// This machine's settings, or the defaults if this user can read none. They need not suffice to
/// start a node, because the service may add its own variables and flags.
pub(super) fn settings() -> Result<NodeConfig, Failure> {
    match merge() {
        Ok(merged) => Ok(merged.config),
        Err(NodeConfigError::Read { source, .. }) if source.kind() != ErrorKind::InvalidData => {
            Ok(NodeConfig::default())
        }
        Err(error) => Err(Failure::Usage(error.to_string())),
    }
}

/// The data directory of this machine's service, if it has settings.
pub(super) fn data_dir() -> Option<PathBuf> {
    merge().ok().map(|merged| merged.config.node.data_dir)
}

/// Creates a client. The settings of the `local` node stand in for absent `servers` and `ca`.
pub(super) fn client(
    local: &NodeConfig,
    servers: &[ServerAddress],
    token: Option<&TokenSource>,
    ca: Option<&Path>,
) -> Result<Client, Failure> {
    let peer_tls = local.peer_tls();
    let trust = match (ca, &peer_tls) {
        (Some(ca), _) => Trust::Only(ca),
        // The certificate for clients may come from a public CA.
        (None, Some(files)) => Trust::SystemAnd(&files.authority),
        (None, None) => Trust::System,
    };

    let local_server = [address_of(local)];
    Client::new(if servers.is_empty() { &local_server } else { servers }, token, trust)
}

fn address_of(node: &NodeConfig) -> ServerAddress {
    let listen = node.http.listen;
    // A certificate names the advertised host, and usually not the loopback address.
    if node.http.tls().is_some()
        && let Ok(address) = format!("https://{}", node.http_address()).parse()
    {
        address
    } else if listen.ip().is_unspecified() {
        SocketAddr::from((Ipv4Addr::LOCALHOST, listen.port())).into()
    } else {
        listen.into()
    }
}

/// The settings from which a restored node takes its identity. Only a machine without the file
/// gets the defaults, because they would make any machine node 1.
pub(super) fn identity() -> Result<NodeConfig, Failure> {
    let loaded = match EffectiveConfig::load(Some(Path::new(SETTINGS)), setting_variables(), &[]) {
        Ok(loaded) => loaded,
        Err(NodeConfigError::Read { source, .. }) if source.kind() == ErrorKind::NotFound => {
            return Ok(NodeConfig::default());
        }
        Err(error) => return Err(Failure::Usage(error.to_string())),
    };

    let is_numbered = loaded.is_set("node.id");
    let mut config = loaded.config;
    // An added machine may have no id, while another machine's settings claim the default one.
    // `qiang init` lists it after the machines that have an id.
    let address = config.peer_address();
    let mut peers = (1..).zip(&config.discovery.peers.0);
    if !is_numbered && let Some((id, _)) = peers.find(|(_, peer)| **peer == address) {
        config.node.id = id;
    }
    Ok(config)
}
