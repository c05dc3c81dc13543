//! The text of the settings files. They name the paths that the Debian package uses.

use std::collections::BTreeMap;
use std::path::Path;

use super::machine::{Host, Machine};
use super::sinks::{Kind, Sink};

pub(super) const HTTP_PORT: u16 = 7400;
pub(super) const ARCHIVER_METRICS_PORT: u16 = 7420;
pub(super) const PEER_PORT: u16 = 7500;

/// How a node gets its cluster.
#[derive(Debug, Clone, Copy)]
pub(super) enum Start {
    /// It founds the cluster with all other nodes.
    Found { id: u64 },
    /// It joins the existing cluster, and never founds one. Without an id, it gets that of the
    /// unreachable member with its address.
    Join { id: Option<u64> },
}

/// `node.toml` of `machine`, which is one of `all`.
pub(super) fn node(machine: &Machine, all: &[Machine], start: Start) -> String {
    let Machine { dc, host } = machine;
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

/// Adds each of `settings` that the text of [`node`] lacks.
pub(super) fn with_settings(text: &str, settings: &BTreeMap<String, String>) -> String {
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    for (name, value) in settings {
        let (section, key) = name.split_once('.').expect("a setting has a section");
        let heading = format!("[{section}]");
        if !lines.contains(&heading) {
            lines.extend([String::new(), heading.clone()]);
        }

        let start = lines.iter().take_while(|line| **line != heading).count();
        let end = start + lines[start..].iter().take_while(|line| !line.is_empty()).count();
        let assignment = format!("{key} = ");
        if !lines[start..end].iter().any(|line| line.starts_with(&assignment)) {
            lines.insert(end, assignment + value);
        }
    }
    lines.join("\n") + "\n"
}

fn is_expect(line: &str) -> bool {
    line.split_once('=').is_some_and(|(key, _)| key.trim() == "expect")
}

pub(super) fn without_expect(text: &str) -> String {
    text.split_inclusive('\n').filter(|line| !is_expect(line)).collect()
}

fn peers(nodes: &[Machine]) -> String {
    let peers: Vec<String> = nodes.iter().map(|node| node.host.with_port(PEER_PORT)).collect();
    format!("{peers:?}")
}

/// Whether a settings file has an address of the node on `host`.
pub(super) fn names_node(text: &str, host: &Host) -> bool {
    text.contains(&format!("\"{}\"", host.with_port(PEER_PORT)))
        || text.contains(&format!("//{}", host.with_port(HTTP_PORT)))
}

/// Replaces each list of nodes that names `removed` by a list of `nodes`. Other lines stay.
pub(super) fn without_node(text: &str, removed: &Host, nodes: &[Machine]) -> String {
    let update = |line: &str| {
        if !names_node(line, removed) {
            return line.to_owned();
        }

        match line.split_once('=') {
            Some(("peers ", list)) if list.trim().ends_with(']') => {
                format!("peers = {}\n", peers(nodes))
            }
            Some((name @ "QIANG_SERVER", _)) => format!("{name}={}\n", servers(nodes)),
            Some((name @ "export QIANG_SERVER", _)) => {
                format!("{name}={}\n", quoted(&servers(nodes)))
            }
            _ => line.to_owned(),
        }
    };

    text.split_inclusive('\n').map(update).collect()
}

/// Appends the missing `nodes` to each list that names one of them. The other entries keep their
/// places, because a node without an id derives one from its place.
pub(super) fn with_nodes(text: &str, nodes: &[Machine]) -> String {
    // The founders must cover most of their list, so it stays until the cluster exists.
    let may_found = text.lines().any(is_expect);

    let update = |line: &str| {
        let (named, missing): (Vec<_>, Vec<_>) =
            nodes.iter().cloned().partition(|node| names_node(line, &node.host));
        if named.is_empty() || missing.is_empty() {
            return line.to_owned();
        }

        let whole = line.trim_end();
        let key = whole.split('=').next().unwrap_or_default();
        match (key, whole.strip_suffix("\"]")) {
            ("peers ", Some(open)) if !may_found => {
                format!("{open}\", {}\n", &peers(&missing)[1..])
            }
            ("QIANG_SERVER" | "export QIANG_SERVER", _) if !whole.contains('#') => {
                let open = whole.trim_end_matches(['\'', '"']);
                format!("{open},{}{}\n", servers(&missing), &whole[open.len()..])
            }
            _ => line.to_owned(),
        }
    };

    text.split_inclusive('\n').map(update).collect()
}

/// Sets the variable `machines` in `admin.env`. The manual's commands use it.
pub(super) fn with_machines(text: &str, nodes: &[Machine]) -> String {
    let hosts: Vec<String> = nodes.iter().map(|node| node.host.to_string()).collect();
    let machines = format!("machines={}", quoted(&hosts.join(" ")));
    let lines: Vec<&str> = text
        .lines()
        .filter(|line| !line.starts_with("machines="))
        .chain([machines.as_str()])
        .collect();
    lines.join("\n") + "\n"
}

/// Sets the variables in `admin.env` by which the manual's commands find the archiver's host, and
/// the name of each kind of sink. That name is empty if there is no such sink.
pub(super) fn with_readers(text: &str, host: &Host, sinks: &[Sink]) -> String {
    let name_of = |kind| {
        let sink = sinks.iter().find(|sink| sink.kind() == Some(kind));
        sink.map_or("", |sink| sink.slot.name)
    };
    let host = host.to_string();
    let variables = [
        ("sql_sink=", name_of(Kind::Database)),
        ("webhook_sink=", name_of(Kind::Webhook)),
        ("archiver=", host.as_str()),
    ];
    let assignments = variables.map(|(start, value)| format!("{start}{}", quoted(value)));

    let is_other = |line: &&str| variables.iter().all(|(start, _)| !line.starts_with(start));
    let (machines, mut lines): (Vec<&str>, Vec<&str>) =
        text.lines().filter(is_other).partition(|line| line.starts_with("machines="));
    // `with_machines` puts its line last, so this order leaves the file unchanged by either.
    lines.extend(assignments.iter().map(String::as_str));
    lines.extend(machines);
    lines.join("\n") + "\n"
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

/// The settings of a sink on `host`.
pub(super) fn sink(host: &Host, nodes: &[Machine], sink: &Sink) -> String {
    let (secret, flags) = if sink.kind() == Some(Kind::Webhook) {
        ("QIANG_WEBHOOK_SECRET", "--feed changes --state webhook.state")
    } else {
        ("QIANG_DATABASE_PASSWORD", "--create-tables")
    };

    format!(
        "# Settings of the systemd unit qiang-{}.\n{}\
         #{secret}=\n\
         SINK_DESTINATION={}\n\
         SINK_FLAGS={flags} --metrics {}\n",
        sink.slot.name,
        connection(nodes, &sink.slot.token_file()),
        quoted(&sink.destination),
        host.wildcard(sink.slot.metrics_port)
    )
}

fn connection(nodes: &[Machine], token_file: &str) -> String {
    format!(
        "QIANG_SERVER={}\nQIANG_TOKEN=@/etc/qiang/{token_file}\nQIANG_CA=/etc/qiang/authority.pem\n",
        servers(nodes)
    )
}

/// `admin.env`, which connects the command line in a shell. `dir` is an absolute path.
pub(super) fn admin(dir: &Path, nodes: &[Machine], archiver: &Host, sinks: &[Sink]) -> String {
    let file = |name| quoted(&dir.join(name).to_string_lossy());
    let connection = format!(
        "export QIANG_SERVER={}\nexport QIANG_TOKEN=@{}\nexport QIANG_CA={}\n",
        quoted(&servers(nodes)),
        file("admin.token"),
        file("authority.pem"),
    );
    with_machines(&with_readers(&connection, archiver, sinks), nodes)
}

fn servers(nodes: &[Machine]) -> String {
    let url = |node: &Machine| format!("https://{}", node.host.with_port(HTTP_PORT));
    nodes.iter().map(url).collect::<Vec<_>>().join(",")
}

/// Quotes a word for a shell or for systemd.
fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}
