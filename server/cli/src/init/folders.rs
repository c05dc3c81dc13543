//! The nodes that a directory describes, and their ids.
//!
//! Invariant: an id goes to one host only. A node with the id of an unreachable member replaces
//! that member, so a shared id would let one machine evict another.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use qiang_consumers::program::Failure;
use qiang_node::settings::node_config::EffectiveConfig;

use super::machine::Machine;
use super::settings::PEER_PORT;

/// What a machine's `node.toml` says.
#[derive(Debug)]
pub(super) struct NodeFolder {
    pub(super) machine: Machine,
    /// `None` if the cluster has assigned it.
    id: Option<u64>,
    peers: Vec<String>,
    /// Every setting of the file, by name.
    settings: BTreeMap<String, String>,
}

/// The folders in `dir`, sorted by name.
pub(super) fn subfolders(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let unreadable = |error| Failure::Usage(format!("cannot read {}: {error}", dir.display()));
    let mut folders = Vec::new();
    for entry in fs::read_dir(dir).map_err(unreadable)? {
        folders.push(entry.map_err(unreadable)?.path());
    }

    folders.retain(|path| path.is_dir());
    folders.sort();
    Ok(folders)
}

/// The folders in `dir` that hold a node's settings. Those without an id come last.
pub(super) fn read_nodes(dir: &Path) -> Result<Vec<NodeFolder>, Failure> {
    let mut nodes = Vec::new();
    for folder in subfolders(dir)? {
        let file = folder.join("node.toml");
        let name = folder.file_name().unwrap_or_default();
        if let Ok(host) = name.to_string_lossy().parse()
            && file.exists()
        {
            let settings = EffectiveConfig::load(Some(&file), [], &[])
                .map_err(|error| Failure::Usage(error.to_string()))?;

            let id = settings.is_set("node.id").then_some(settings.config.node.id);
            let given = settings.given();
            let dc = settings.config.node.dc;
            let peers = settings.config.discovery.peers.0;
            let machine = Machine { dc, host };
            nodes.push(NodeFolder { machine, id, peers, settings: given });
        }
    }

    nodes.sort_by_key(|node| node.id.unwrap_or(u64::MAX));
    Ok(nodes)
}

/// The machines of the nodes in `dir`.
pub(super) fn read_machines(dir: &Path) -> Result<Vec<Machine>, Failure> {
    Ok(read_nodes(dir)?.into_iter().map(|node| node.machine).collect())
}

/// The settings that a new node takes over: those that all `nodes` have with the same value, unless
/// they belong to one machine or need a file of its folder.
pub(super) fn common_settings(nodes: &[NodeFolder]) -> BTreeMap<String, String> {
    let Some(first) = nodes.first() else {
        return BTreeMap::new();
    };

    let own_address = format!("{}:", first.machine.host);
    let mut common = first.settings.clone();
    common.retain(|name, value| {
        let is_per_machine = name.starts_with("node.")
            || name.starts_with("discovery.")
            || name.ends_with(".advertise")
            || name.ends_with(".listen") && value.contains(&own_address);
        let needs_secret = value.contains("/etc/qiang/") || value.contains("<hidden>");
        !is_per_machine
            && !needs_secret
            && nodes.iter().all(|node| node.settings.get(name) == Some(value))
    });
    common
}

/// The id of a machine that is added. A machine that returns gets its former id, so that it
/// replaces itself. If that id is unknown, it gets none, and the cluster recognises its address.
pub(super) fn id_for(
    added: &Machine,
    current: &[NodeFolder],
    removed: &[NodeFolder],
) -> Result<Option<u64>, Failure> {
    for (one, next) in current.iter().zip(current.iter().skip(1)) {
        if let Some(id) = one.id
            && one.id == next.id
        {
            return Err(Failure::Usage(format!(
                "{} and {} both have the id {id}: remove one of them with --remove-node",
                one.machine.host, next.machine.host
            )));
        }
    }

    let is_free = |id: u64| current.iter().all(|node| node.id != Some(id));
    let all = || current.iter().chain(removed);
    let addresses: BTreeSet<&String> = all().flat_map(|node| &node.peers).collect();

    match removed.iter().rfind(|node| node.machine.host == added.host) {
        Some(former) if former.machine == *added && former.id.is_none_or(is_free) => {
            return Ok(former.id);
        }
        // Its folder was deleted by hand.
        None if addresses.contains(&added.host.with_port(PEER_PORT)) => return Ok(None),
        _ => {}
    }

    // The cluster assigns the lowest free id, which is at most the number of machines so far.
    let machines = addresses.len().max(current.len()) as u64;
    let highest = all().filter_map(|node| node.id).fold(machines, u64::max);
    Ok(Some(highest.saturating_add(1)))
}
