//! The text of the settings files. They name the paths that the Debian package uses.

use std::fmt::Write as _;
use std::path::Path;

use super::machine::{Host, Machine};

const HTTP_PORT: u16 = 7400;
const SINK_METRICS_PORT: u16 = 7410;
const ARCHIVER_METRICS_PORT: u16 = 7420;
pub(super) const PEER_PORT: u16 = 7500;

pub(super) const ALERTS: &str = include_str!("../../../deploy/prometheus/alerts.yml");

/// How a node gets its cluster.
#[derive(Debug, Clone, Copy)]
pub(super) enum Start {
    /// It founds the cluster with all other nodes.
    Found { id: u64 },
    /// It joins the existing cluster, and never founds one. Without an id, it gets that of the
    /// unreachable member with its address.
    Join { id: Option<u64> },
}

/// `node.toml` of `own`, which is one of `all`.
pub(super) fn node(own: &Machine, all: &[Machine], start: Start) -> String {
    let Machine { dc, host } = own;
    let peers = peers(all);
    let (id, expect) = match start {
        Start::Found { id } => (format!("id = {id}\n"), format!("expect = {}\n", all.len())),
        Start::Join { id: Some(id) } => (format!("id = {id}\n"), String::new()),
        Start::Join { id: None } => (String::new(), String::new()),
    };
    format!(
        r#"# The settings of the node on {host}. /usr/share/doc/qiang/node.toml describes all settings.

[node]
{id}dc = "{dc}"
data_dir = "/var/lib/qiang"

[http]
listen = "{http_listen}"
tokens = "@/etc/qiang/tokens"
tls_certificate = "/etc/qiang/node.pem"
tls_key = "/etc/qiang/node.key"

[peer]
listen = "{peer_listen}"
advertise = "{advertise}"
tls_certificate = "/etc/qiang/node.pem"
tls_key = "/etc/qiang/node.key"
tls_authority = "/etc/qiang/authority.pem"

[discovery]
peers = {peers}
{expect}"#,
        http_listen = host.wildcard(HTTP_PORT),
        peer_listen = host.wildcard(PEER_PORT),
        advertise = host.with_port(PEER_PORT),
    )
}

fn peers(nodes: &[Machine]) -> String {
    let peers: Vec<String> = nodes
        .iter()
        .map(|it| it.host.with_port(PEER_PORT))
        .collect();
    format!("{peers:?}")
}

/// Whether a settings file has an address of the node on `host`.
pub(super) fn names_node(text: &str, host: &Host) -> bool {
    text.contains(&format!("\"{}\"", host.with_port(PEER_PORT)))
        || text.contains(&format!("//{}", host.with_port(HTTP_PORT)))
}

/// Replaces each list of nodes that names `removed` by a list of `nodes`. Other lines stay.
pub(super) fn without_node(text: &str, removed: &Host, nodes: &[Machine]) -> String {
    let update = |line: &str| match line.split_once('=').filter(|_| names_node(line, removed)) {
        Some(("peers ", list)) if list.trim().ends_with(']') => {
            format!("peers = {}\n", peers(nodes))
        }
        Some((name @ "QIANG_SERVER", _)) => format!("{name}={}\n", servers(nodes)),
        Some((name @ "export QIANG_SERVER", _)) => format!("{name}={}\n", quoted(&servers(nodes))),
        _ => line.to_owned(),
    };
    text.split_inclusive('\n').map(update).collect()
}

/// `archive.env`, for an archiver on `host`.
pub(super) fn archiver(host: &Host, nodes: &[Machine]) -> String {
    format!(
        "# Settings of the systemd unit qiang-archive.\n{}\
         ARCHIVE_DIRECTORY=/var/lib/qiang-archive\n\
         ARCHIVE_FLAGS=--keep 7d --metrics {}\n",
        connection(nodes, "archive.token"),
        host.wildcard(ARCHIVER_METRICS_PORT)
    )
}

/// `sink.env`, for a sink on `host`.
pub(super) fn sink(host: &Host, nodes: &[Machine], database: &str) -> String {
    format!(
        "# Settings of the systemd unit qiang-sink.\n{}\
         #QIANG_DATABASE_PASSWORD=\n\
         SINK_DESTINATION={}\n\
         SINK_FLAGS=--create-tables --metrics {}\n",
        connection(nodes, "sink.token"),
        quoted(database),
        host.wildcard(SINK_METRICS_PORT)
    )
}

fn connection(nodes: &[Machine], token_file: &str) -> String {
    format!(
        "QIANG_SERVER={}\nQIANG_TOKEN=@/etc/qiang/{token_file}\nQIANG_CA=/etc/qiang/authority.pem\n",
        servers(nodes)
    )
}

/// `admin.env`, which connects the command line in a shell. `dir` is an absolute path.
pub(super) fn admin(dir: &Path, nodes: &[Machine]) -> String {
    let file = |name| quoted(&dir.join(name).to_string_lossy());
    format!(
        "export QIANG_SERVER={}\nexport QIANG_TOKEN=@{}\nexport QIANG_CA={}\n",
        quoted(&servers(nodes)),
        file("admin.token"),
        file("authority.pem"),
    )
}

fn servers(nodes: &[Machine]) -> String {
    let url = |node: &Machine| format!("https://{}", node.host.with_port(HTTP_PORT));
    nodes.iter().map(url).collect::<Vec<_>>().join(",")
}

/// Quotes a word for a shell or for systemd.
fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// `prometheus.yml`. Each node has a [file of its own](prometheus_target), so that a new node
/// changes no existing file.
pub(super) fn prometheus(archiver: &Host, has_sink: bool) -> String {
    let mut text = "\
# Scrapes every process of one qiang cluster. The alerts depend on the names of the jobs.
rule_files: [qiang-alerts.yml]

scrape_configs:
  - job_name: qiang
    scrape_interval: 5s
    scheme: https
    tls_config: {ca_file: qiang-authority.pem}
    authorization: {credentials_file: qiang.token}
    file_sd_configs:
      - files: [qiang-node-*.yml]
"
    .to_owned();
    let sink = has_sink.then_some(("sink", SINK_METRICS_PORT));
    for (job, port) in [("archiver", ARCHIVER_METRICS_PORT)]
        .into_iter()
        .chain(sink)
    {
        let target = archiver.with_port(port);
        let _ = write!(
            text,
            "  - job_name: {job}\n    scrape_interval: 5s\n    static_configs:\n      - targets: [{target:?}]\n"
        );
    }
    text
}

pub(super) fn prometheus_target(node: &Host) -> String {
    format!("- targets: [{:?}]\n", node.with_port(HTTP_PORT))
}
