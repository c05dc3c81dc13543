//! The arguments that describe a restored node, whatever its source.

use std::io::Write;
use std::path::{Path, PathBuf};

use clap::Args;
use qiang_api::address::check_no_password;
use qiang_consumers::program::terminal::{print_stderr, shell_quoted};
use qiang_consumers::program::{AtomicFile, Failure};
use qiang_node::auth::{Role, generate_token};
use qiang_node::settings::node_config::NodeConfig;
use qiang_raft::NodeInfo;
use qiang_raft::backup::{RestoreOptions, RestorePurpose};
use qiang_storage::chown_to_directory_owner;

use crate::cli::machine;

/// The file with a copy's token, in its data directory. Its readers can also read the data.
const COPY_TOKEN: &str = "admin.token";

/// The arguments that describe a restored node.
#[derive(Debug, Args)]
pub(crate) struct NewNodeArgs {
    /// The new node's data directory, absent or empty
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: PathBuf,
    /// The new node's id; defaults to that in /etc/qiang/node.toml, or else to 1
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    node_id: Option<u64>,
    /// The new node's data centre; defaults to that in /etc/qiang/node.toml, or else to a
    #[arg(long, value_name = "NAME")]
    dc: Option<String>,
    /// The new node's peer address; defaults to that in /etc/qiang/node.toml, or else to
    /// 127.0.0.1:7500
    #[arg(long, value_name = "ADDRESS")]
    peer: Option<String>,
    #[command(flatten)]
    purpose: PurposeArgs,
}

// The flags that say how a restored cluster relates to the original. Neither is a safe default.
#[derive(Debug, Clone, Copy, Args)]
#[group(required = true, multiple = false)]
struct PurposeArgs {
    /// Take the original's place after a disaster. Sales begin with `qiang raft take-over`
    #[arg(long)]
    replace: bool,
    /// Create an independent copy, for staging or a drill, which may sell beside the original.
    /// Its pending draws get new seeds
    #[arg(long)]
    copy: bool,
}

impl NewNodeArgs {
    pub(crate) fn is_copy(&self) -> bool {
        self.purpose.copy
    }

    /// After a restore with `--copy`: gives the copy an admin token of its own. The copy has
    /// production's buyers, but must not accept production's tokens.
    pub(crate) fn create_token_of_copy(&self) -> Result<(), Failure> {
        if !self.is_copy() {
            return Ok(());
        }

        let (token, _) = generate_token("admin", Role::Admin.into())
            .map_err(|_| Failure::Server("the system provides no random numbers".to_owned()))?;

        let path = self.data_dir.join(COPY_TOKEN);
        let unwritable =
            |error| Failure::Server(format!("cannot write {}: {error}", path.display()));
        let file = AtomicFile::create(&path)?;
        writeln!(file.file(), "{token}").map_err(unwritable)?;
        file.finish(&path)?;
        chown_to_directory_owner(&self.data_dir).map_err(unwritable)?;

        print_stderr(format_args!("clients of the copy need the token in {}", path.display()));
        Ok(())
    }

    /// After a restore with `--replace`: prints that the cluster waits for its operator.
    pub(crate) fn announce_take_over(&self) {
        if self.purpose.replace {
            print_stderr(
                "the new cluster sells nothing until you have recovered the paid orders that it \
                 lacks, and have run `qiang raft take-over`",
            );
        }
    }

    pub(crate) fn options(&self) -> Result<RestoreOptions, Failure> {
        let names_port = |peer: &str| {
            peer.rsplit_once(':')
                .filter(|(host, _)| !host.is_empty())
                .is_some_and(|(_, port)| port.parse::<u16>().is_ok())
        };

        // A copy must not take the place of this machine's node.
        let mut config = if self.is_copy() { NodeConfig::default() } else { machine::identity()? };
        config.node.id = self.node_id.unwrap_or(config.node.id);
        let peer = self.peer.clone().unwrap_or_else(|| config.peer_address());
        check_no_password(&peer).map_err(|why| Failure::Usage(format!("--peer: {why}")))?;
        if !names_port(&peer) {
            return Err(Failure::Usage(format!(
                "--peer {peer:?} is not an address: give host:port"
            )));
        }

        // The disk reserve that the restore leaves free depends on the node's storage settings.
        let storage = qiang_storage::Options { wal_warm_bytes: 0, ..config.storage_options() };
        Ok(RestoreOptions {
            data_dir: self.data_dir.clone(),
            node_id: config.node.id,
            info: NodeInfo {
                peer_address: peer,
                http_address: config.http_address(),
                name: config.node_name(),
                dc: self.dc.clone().unwrap_or(config.node.dc),
            },
            storage,
            purpose: if self.is_copy() {
                RestorePurpose::Copy
            } else {
                RestorePurpose::Replacement
            },
        })
    }

    /// How to start the restored node: the end of a sentence that begins with "Start it".
    ///
    /// A restore usually runs as root. A node that ran as root would create files that its service
    /// cannot open, so this machine's own node is started by the service.
    pub(crate) fn how_to_start(&self, node_id: u64) -> String {
        const START: &str = "systemctl start qiang";
        let is_this_machines = !self.is_copy() && self.node_id.is_none();
        match machine::data_dir() {
            Some(dir) if is_this_machines && is_same_directory(&dir, &self.data_dir) => {
                format!(": {START}")
            }
            Some(dir) if is_this_machines => {
                format!(", once its files have replaced those in {}: {START}", dir.display())
            }
            _ => format!(" as the owner of that directory: {}", self.serve_command(node_id)),
        }
    }

    /// The command that runs the restored node. Without its settings file, the node would have no
    /// tokens, and no peers at which to look for the old cluster. Flags override that file, so the
    /// command has none for the addresses and the data centre.
    ///
    /// A copy must not have production's addresses, peers and tokens, so it gets no settings file.
    fn serve_command(&self, node_id: u64) -> String {
        let data_dir = shell_quoted(&self.data_dir.to_string_lossy());
        let node_flags = format!("--data-dir {data_dir} --node-id {node_id}");
        if !self.is_copy() {
            return format!("qiang serve --config /etc/qiang/node.toml {node_flags}");
        }

        let token_file = shell_quoted(&self.data_dir.join(COPY_TOKEN).to_string_lossy());
        let tokens = format!("QIANG_HTTP__ADMIN_TOKENS=@{token_file}");
        let mut words = vec![tokens.as_str(), "qiang serve", node_flags.as_str()];
        for (flag, value) in [("--dc", &self.dc), ("--peer-listen", &self.peer)] {
            if let Some(value) = value {
                words.extend([flag, value.as_str()]);
            }
        }
        words.join(" ")
    }
}

fn is_same_directory(one: &Path, other: &Path) -> bool {
    matches!((one.canonicalize(), other.canonicalize()), (Ok(one), Ok(other)) if one == other)
}
