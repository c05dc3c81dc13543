//! The settings of this machine's node, which supply the defaults of other commands.
//!
//! Invariant: they never make a command fail, and they never supply a token.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use qiang_api::tokens::TokenSource;
use qiang_programs::client::address::ServerAddress;
use qiang_programs::client::{Client, Trust};
use qiang_programs::program::Failure;
use qiang_programs::program::terminal::print_stderr;
use qiang_server::settings::node_config::{EffectiveConfig, NodeConfig, NodeConfigError};

const SETTINGS: &str = "/etc/qiang/node.toml";

/// The environment, without the variables whose names are not UTF-8. Those cannot be settings.
pub(super) fn variables() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().filter_map(|(name, value)| {
        Some((name.into_string().ok()?, value.to_string_lossy().into_owned()))
    })
}

fn load() -> Result<EffectiveConfig, NodeConfigError> {
    // A script may have variables of its own that start with `QIANG_`.
    let settings = variables().filter(|(name, _)| name.contains("__"));
    EffectiveConfig::load(Some(Path::new(SETTINGS)), settings, &[])
}

/// This machine's settings, or the defaults if it has no usable ones.
pub(super) fn settings() -> NodeConfig {
    load().map(|loaded| loaded.config).unwrap_or_default()
}

/// The data directory of this machine's service, if it has settings.
pub(super) fn data_dir() -> Option<PathBuf> {
    load().ok().map(|loaded| loaded.config.node.data_dir)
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

/// The settings from which a restored node takes its identity.
pub(super) fn identity() -> NodeConfig {
    let loaded = match load() {
        Ok(loaded) => loaded,
        Err(NodeConfigError::Read { .. }) => return NodeConfig::default(),
        Err(error) => {
            print_stderr(format_args!("warning: the restore ignores {SETTINGS}: {error}"));
            return NodeConfig::default();
        }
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
    config
}
