//! `qiang init`: writes the settings, certificates and tokens of a production cluster.
//!
//! The directory has one folder for each machine, named after its host, whose files belong into
//! `/etc/qiang`. Beside them are the folder `prometheus`, the CA and the operator's tokens.
//!
//! Invariants:
//! - No content is lost. A renewal and a removal keep what they replace in the folder `replaced`.
//! - The CA's key is in no machine's folder, and a token is only in the folder that needs it.
//! - There is one list of tokens, to which each node's folder links. So no folder can bring back a
//!   token that was revoked.

mod authority;
mod files;
mod folders;
mod machine;
mod settings;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use qiang_programs::program::Failure;
use qiang_programs::program::terminal::print_stderr;
use qiang_raft::WITNESS_DC;
use qiang_server::auth::{Role, generate_token};
use rcgen::KeyPair;

use self::authority::{Authority, generate_key};
use self::files::{NewFiles, read, replace, unwritable};
use self::folders::{id_for, read_nodes, subfolders};
pub(crate) use self::machine::{Host, Machine};
use self::settings::Start;

const AUTHORITY_KEY: &str = "authority.key";
const AUTHORITY_CERTIFICATE: &str = "authority.pem";
const TOKENS: &str = "tokens";
const PROMETHEUS: &str = "prometheus";

/// The folder of the files that a renewal or a removal has replaced.
const REPLACED: &str = "replaced";

/// What every node of the cluster shares.
struct Credentials {
    authority: Authority,
    authority_certificate: String,
}

/// Writes the files of a new cluster. The archiver and the optional sink run on `readers`.
pub(crate) fn create(
    dir: &Path,
    nodes: &[Machine],
    readers: &Host,
    database: Option<&str>,
) -> Result<Vec<PathBuf>, Failure> {
    if fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(Failure::Usage(format!(
            "{} is not empty, so nothing was written. To change its cluster, use --add-node, --remove-node or --renew",
            dir.display()
        )));
    }
    check_layout(nodes)?;
    check_folder_name(readers)?;
    let mut files = NewFiles::default();
    let key = generate_key()?;
    files.add(AUTHORITY_KEY, key.serialize_pem());
    let authority = Authority::new(key);
    let credentials = Credentials {
        authority_certificate: authority.certificate()?,
        authority,
    };
    let tokens = add_tokens(&mut files, readers, database.is_some())?;
    files.add(TOKENS, tokens);
    for path in [
        AUTHORITY_CERTIFICATE.to_owned(),
        format!("{readers}/{AUTHORITY_CERTIFICATE}"),
        format!("{PROMETHEUS}/qiang-authority.pem"),
    ] {
        files.add(path, &credentials.authority_certificate);
    }
    for (id, node) in (1..).zip(nodes) {
        add_node_files(&mut files, &credentials, node, nodes, Start::Found { id })?;
    }
    files.add(
        format!("{readers}/archive.env"),
        settings::archiver(readers, nodes),
    );
    if let Some(database) = database {
        files.add(
            format!("{readers}/sink.env"),
            settings::sink(readers, nodes, database),
        );
    }
    let scrapes = settings::prometheus(readers, database.is_some());
    files.add(format!("{PROMETHEUS}/prometheus.yml"), scrapes);
    files.add(format!("{PROMETHEUS}/qiang-alerts.yml"), settings::ALERTS);
    let absolute = std::path::absolute(dir).map_err(|error| unwritable(dir, &error))?;
    files.add("admin.env", settings::admin(&absolute, nodes));
    files.write(dir)
}

/// Writes the folder of a node that joins the cluster in `dir`.
pub(crate) fn add_node(dir: &Path, node: &Machine) -> Result<Vec<PathBuf>, Failure> {
    let credentials = read_credentials(dir)?;
    // The new folder links to this file.
    read(&dir.join(TOKENS))?;
    let (current, mut removed) = (read_nodes(dir)?, Vec::new());
    if dir.join(REPLACED).exists() {
        for folder in subfolders(&dir.join(REPLACED))? {
            removed.extend(read_nodes(&folder)?);
        }
    }
    let id = id_for(node, &current, &removed)?;
    let mut nodes: Vec<Machine> = current.into_iter().map(|it| it.machine).collect();
    nodes.push(node.clone());
    check_layout(&nodes)?;
    let mut files = NewFiles::default();
    add_node_files(&mut files, &credentials, node, &nodes, Start::Join { id })?;
    files.write(dir)
}

/// Removes a node's files from `dir`, and its address from the other files. Returns the changed
/// files. The settings go last, so an interrupted removal can be repeated.
pub(crate) fn remove_node(dir: &Path, host: &Host) -> Result<Vec<PathBuf>, Failure> {
    let all = read_nodes(dir)?.into_iter().map(|it| it.machine);
    let (own, nodes): (Vec<Machine>, Vec<Machine>) = all.partition(|it| it.host == *host);
    if own.is_empty() {
        return Err(Failure::Usage(format!(
            "{} has no node on {host}",
            dir.display()
        )));
    }
    check_layout(&nodes)?;
    let mut gone = vec![dir.join(format!("{PROMETHEUS}/qiang-node-{host}.yml"))];
    let folder = dir.join(host.to_string());
    if folder.join("archive.env").exists() {
        print_stderr(format_args!(
            "{} keeps the archiver's files",
            folder.display()
        ));
    } else {
        gone.push(folder.join(AUTHORITY_CERTIFICATE));
    }
    gone.extend([TOKENS, "node.key", "node.pem", "node.toml"].map(|name| folder.join(name)));
    gone.retain(|path| path.exists());
    let mut lists = vec![dir.join("admin.env")];
    for folder in subfolders(dir)? {
        lists.extend(["node.toml", "archive.env", "sink.env"].map(|name| folder.join(name)));
    }
    let names_node = |text: String| settings::names_node(&text, host);
    lists.retain(|path| !gone.contains(path) && read(path).is_ok_and(names_node));

    let (mut kept, kept_in) = (NewFiles::default(), replaced_now());
    for path in gone.iter().chain(&lists).filter(|path| !path.is_symlink()) {
        let name = path
            .strip_prefix(dir)
            .expect("it was joined to the directory");
        kept.add(kept_in.join(name), read(path)?);
    }
    kept.write(dir)?;
    for path in &lists {
        let text = settings::without_node(&read(path)?, host, &nodes);
        replace(path, &text)?;
        if names_node(text) {
            print_stderr(format_args!(
                "warning: {} still names {host}",
                path.display()
            ));
        }
    }
    for path in &gone {
        fs::remove_file(path).map_err(|error| unwritable(path, &error))?;
    }
    // The folder stays if it has other files.
    let _ = fs::remove_dir(folder);
    Ok(lists)
}

/// A new folder for replaced files, relative to the cluster's directory.
fn replaced_now() -> PathBuf {
    let now = Timestamp::now().strftime("%Y%m%dT%H%M%S%.3fZ");
    Path::new(REPLACED).join(now.to_string())
}

/// Issues a new certificate for every node in `dir`. The keys stay, so one file changes per node.
pub(crate) fn renew(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let authority = read_credentials(dir)?.authority;
    let kept_in = replaced_now();
    let mut kept = NewFiles::default();
    let mut renewed = NewFiles::default();
    let mut paths = Vec::new();
    for host in read_nodes(dir)?.into_iter().map(|it| it.machine.host) {
        let key = read_key(&dir.join(format!("{host}/node.key")))?;
        let path = format!("{host}/node.pem");
        renewed.add(&path, authority.issue(&host, &key)?);
        // An interrupted renewal may have left a node without a certificate.
        if dir.join(&path).exists() {
            kept.add(kept_in.join(format!("{host}.pem")), read(&dir.join(&path))?);
            paths.push(dir.join(path));
        }
    }
    kept.write(dir)?;
    for path in paths {
        fs::remove_file(&path).map_err(|error| unwritable(&path, &error))?;
    }
    renewed.write(dir)
}

/// Adds each token's own file. Returns the content of the nodes' token file.
fn add_tokens(files: &mut NewFiles, readers: &Host, has_sink: bool) -> Result<String, Failure> {
    let always = [
        ("admin", Role::Admin, "admin.token".to_owned()),
        ("shop", Role::Checkout, "shop.token".to_owned()),
        (
            "prometheus",
            Role::Monitor,
            format!("{PROMETHEUS}/qiang.token"),
        ),
        ("archiver", Role::Feed, format!("{readers}/archive.token")),
    ];
    let sink = has_sink.then(|| ("sink", Role::Feed, format!("{readers}/sink.token")));
    let mut lines = String::new();
    for (name, role, path) in always.into_iter().chain(sink) {
        let (token, line) = generate_token(name, role.into())
            .map_err(|_| Failure::Server("the system provides no random numbers".to_owned()))?;
        files.add(path, token + "\n");
        lines += &(line + "\n");
    }
    Ok(lines)
}

fn add_node_files(
    files: &mut NewFiles,
    credentials: &Credentials,
    node: &Machine,
    all: &[Machine],
    start: Start,
) -> Result<(), Failure> {
    let host = &node.host;
    let key = generate_key()?;
    for (name, content) in [
        ("node.toml", settings::node(node, all, start)),
        ("node.pem", credentials.authority.issue(host, &key)?),
        ("node.key", key.serialize_pem()),
        (
            AUTHORITY_CERTIFICATE,
            credentials.authority_certificate.clone(),
        ),
    ] {
        files.add(format!("{host}/{name}"), content);
    }
    files.link(format!("{host}/{TOKENS}"), format!("../{TOKENS}"));
    let target = settings::prometheus_target(host);
    files.add(format!("{PROMETHEUS}/qiang-node-{host}.yml"), target);
    Ok(())
}

/// Rejects the nodes that could never form a cluster.
fn check_layout(nodes: &[Machine]) -> Result<(), Failure> {
    for (at, Machine { host, .. }) in nodes.iter().enumerate() {
        check_folder_name(host)?;
        if nodes[..at].iter().any(|other| other.host == *host) {
            return Err(Failure::Usage(format!("{host} already has a node")));
        }
    }
    let mut centres: BTreeSet<&str> = nodes.iter().map(|node| node.dc.as_str()).collect();
    centres.remove(WITNESS_DC);
    if !(1..=2).contains(&centres.len()) {
        return Err(Failure::Usage(format!(
            "a cluster has one or two data centres, not {}. A node in a third place is written as {WITNESS_DC}=HOST",
            centres.len()
        )));
    }
    Ok(())
}

fn check_folder_name(host: &Host) -> Result<(), Failure> {
    if [TOKENS, PROMETHEUS, REPLACED].contains(&host.to_string().as_str()) {
        return Err(Failure::Usage(format!(
            "the folder name {host} is taken: give that machine's full name or its address"
        )));
    }
    Ok(())
}

fn read_credentials(dir: &Path) -> Result<Credentials, Failure> {
    Ok(Credentials {
        authority: Authority::new(read_key(&dir.join(AUTHORITY_KEY))?),
        authority_certificate: read(&dir.join(AUTHORITY_CERTIFICATE))?,
    })
}

fn read_key(path: &Path) -> Result<KeyPair, Failure> {
    KeyPair::from_pem(&read(path)?)
        .map_err(|error| Failure::Usage(format!("{} is not a key: {error}", path.display())))
}
