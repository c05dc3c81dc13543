//! `qiang init`: writes the settings, certificates and tokens of a production cluster.
//!
//! The directory has one folder for each machine, named after its host, whose files belong into
//! `/etc/qiang`. Beside them are the folder `prometheus`, the CA, the operator's tokens, and the
//! script that installs the folders.
//!
//! Invariants:
//! - No content is lost. Each change keeps what it replaces in the folder `replaced`.
//! - The CA's key is in no machine's folder, and a token is only in the folder that needs it.
//! - There is one list of tokens, to which each node's folder links. So no folder can bring back a
//!   token that was revoked.

// `qiang init` stays offline, and its script copies the folders with `ssh`. An operator can read
// that script, or replace it with a configuration tool, and the binary needs no SSH client. The
// script records a checksum of each installed file. So it can tell an edit on a machine, which it
// must not discard unasked, from an older version of the folder.
//
// The script, and not `init`, removes `expect`. Only the script can see that a node has data, and a
// directory that is copied by other means must still found its cluster.

mod authority;
mod files;
mod folders;
mod machine;
mod prometheus;
mod readers;
mod settings;
mod sinks;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::print_stderr;
use qiang_node::auth::{Role, generate_token};
use qiang_raft::WITNESS_DC;
use rcgen::KeyPair;

use self::authority::{Authority, generate_key};
use self::files::{NewFiles, REPLACED, read, replaced_now, unwritable};
use self::folders::{common_settings, id_for, read_machines, read_nodes, subfolders};
pub(crate) use self::machine::{Host, Machine};
use self::readers::ARCHIVER_SETTINGS;
pub(crate) use self::readers::{add_sinks, move_to as move_readers};
use self::settings::Start;
use self::sinks::read_sinks;
pub(crate) use self::sinks::{Sink, WEBHOOK};

const AUTHORITY_KEY: &str = "authority.key";
const AUTHORITY_CERTIFICATE: &str = "authority.pem";
const TOKENS: &str = "tokens";
const ADMIN_SETTINGS: &str = "admin.env";
const PROMETHEUS: &str = prometheus::FOLDER;

/// The name of the script that installs the folders.
pub(crate) const INSTALL: &str = "install.sh";

/// What every node of the cluster shares.
struct Credentials {
    authority: Authority,
    authority_certificate: String,
}

/// Writes the files of a new cluster. The archiver and a sink for each of `destinations` run on
/// `readers`. Returns the files, and the sinks.
pub(crate) fn create(
    dir: &Path,
    nodes: &[Machine],
    readers: &Host,
    destinations: &[String],
) -> Result<(Vec<PathBuf>, Vec<Sink>), Failure> {
    if fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(Failure::Usage(format!(
            "{} is not empty, so nothing was written. To change its cluster, use --add-node, --remove-node, --archiver, --sink, --renew or --refresh without --node",
            dir.display()
        )));
    }
    check_layout(nodes)?;
    check_folder_name(readers)?;
    let sinks = sinks::place(dir, readers, &[], destinations)?;

    let mut files = NewFiles::default();
    let key = generate_key()?;
    files.add(AUTHORITY_KEY, key.serialize_pem());
    let authority = Authority::new(key);
    let credentials = Credentials { authority_certificate: authority.certificate()?, authority };

    let tokens = add_tokens(&mut files, readers, &sinks)?;
    files.add(TOKENS, tokens);
    for path in [
        AUTHORITY_CERTIFICATE.to_owned(),
        format!("{readers}/{AUTHORITY_CERTIFICATE}"),
        format!("{PROMETHEUS}/qiang-authority.pem"),
    ] {
        files.add(path, &credentials.authority_certificate);
    }

    for (id, node) in (1..).zip(nodes) {
        let text = settings::node(node, nodes, Start::Found { id });
        add_node_files(&mut files, &credentials, &node.host, text)?;
    }

    files.add(format!("{readers}/{ARCHIVER_SETTINGS}"), settings::archiver(readers, nodes));
    for sink in &sinks {
        let path = format!("{readers}/{}", sink.slot.settings_file());
        files.add(path, settings::sink(readers, nodes, sink));
    }

    prometheus::add_configuration(&mut files);
    prometheus::add_readers(&mut files, readers, &sinks);
    add_files_of_this_version(&mut files);

    let absolute = std::path::absolute(dir).map_err(|error| unwritable(dir, &error))?;
    files.add(ADMIN_SETTINGS, settings::admin(&absolute, nodes, readers, &sinks));
    Ok((files.write(dir)?, sinks))
}

fn add_script(files: &mut NewFiles) {
    files.add(INSTALL, include_str!("install.sh"));
}

fn add_files_of_this_version(files: &mut NewFiles) {
    add_script(files);
    prometheus::add_alerts(files);
}

/// Brings a directory that another version wrote up to date. Returns the changed files.
pub(crate) fn refresh(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    read(&dir.join(AUTHORITY_CERTIFICATE))?;
    let nodes = read_machines(dir)?;

    let mut files = changed_lists(dir, &nodes, &[], |text| settings::with_nodes(text, &nodes))?;
    add_files_of_this_version(&mut files);

    if let [home] = &readers::homes(dir)?[..] {
        prometheus::convert(&mut files, dir, home)?;
        prometheus::add_readers(&mut files, home, &read_sinks(dir, home)?);
    }
    files.update(dir, &[])
}

/// The files that list the nodes, after `change`. Those in `gone` are left out.
fn changed_lists(
    dir: &Path,
    nodes: &[Machine],
    gone: &[PathBuf],
    change: impl Fn(&str) -> String,
) -> Result<NewFiles, Failure> {
    let mut files = NewFiles::default();
    if let Ok(text) = read(&dir.join(ADMIN_SETTINGS)) {
        let mut text = settings::with_machines(&change(&text), nodes);
        if let [home] = &readers::homes(dir)?[..] {
            text = settings::with_readers(&text, home, &read_sinks(dir, home)?);
        }
        files.add(ADMIN_SETTINGS, text);
    }

    for folder in subfolders(dir)? {
        for file in readers::settings_files().map(|(file, _)| file).chain(["node.toml".into()]) {
            let name = Path::new(folder.file_name().unwrap_or_default()).join(&file);
            if folder.join(&file).exists() && !gone.contains(&name) {
                files.add(name, change(&read(&folder.join(file))?));
            }
        }
    }
    Ok(files)
}

/// Writes the folder of a node that joins the cluster in `dir`, and adds its address to the other
/// files. Returns the changed files, and the node's id unless the cluster assigns it.
///
/// The common settings are copied only on request. A script may add them itself, and TOML forbids
/// duplicate keys.
pub(crate) fn add_node(
    dir: &Path,
    node: &Machine,
    copy_settings: bool,
) -> Result<(Vec<PathBuf>, Option<u64>), Failure> {
    let credentials = read_credentials(dir)?;
    // The new folder links to this file.
    read(&dir.join(TOKENS))?;

    let current = read_nodes(dir)?;
    let mut removed = Vec::new();
    if dir.join(REPLACED).exists() {
        for folder in subfolders(&dir.join(REPLACED))? {
            removed.extend(read_nodes(&folder)?);
        }
    }

    let id = id_for(node, &current, &removed)?;
    let common = common_settings(&current);
    let mut nodes: Vec<Machine> = current.into_iter().map(|folder| folder.machine).collect();
    nodes.push(node.clone());
    check_layout(&nodes)?;

    let mut files = NewFiles::default();
    let mut text = settings::node(node, &nodes, Start::Join { id });
    let complete = settings::with_settings(&text, &common);
    if copy_settings {
        text.clone_from(&complete);
    }
    let is_lacking = |line: &&str| text.lines().all(|present_line| present_line != *line);
    let lacking: Vec<&str> = complete.lines().filter(is_lacking).collect();

    add_node_files(&mut files, &credentials, &node.host, text)?;
    let mut written = files.write(dir)?;

    if !lacking.is_empty() {
        print_stderr(format_args!(
            "warning: without --copy-settings, {}/node.toml lacks these settings of all other nodes. Add them:\n{}",
            node.host,
            lacking.join("\n")
        ));
    }

    let lists = changed_lists(dir, &nodes, &[], |text| settings::with_nodes(text, &nodes))?;
    written.extend(lists.update(dir, &[])?);
    Ok((written, id))
}

/// Removes a node's files from `dir`, and its address from the other files. Returns the changed
/// files. The settings go last, so an interrupted removal can be repeated.
pub(crate) fn remove_node(dir: &Path, host: &Host) -> Result<Vec<PathBuf>, Failure> {
    let (removed, nodes): (Vec<Machine>, Vec<Machine>) =
        read_machines(dir)?.into_iter().partition(|machine| machine.host == *host);
    if removed.is_empty() {
        return Err(Failure::Usage(format!("{} has no node on {host}", dir.display())));
    }
    check_layout(&nodes)?;

    let mut gone = vec![prometheus::node_file(host)];
    let folder = PathBuf::from(host.to_string());
    if readers::homes(dir)?.contains(host) {
        print_stderr(format_args!(
            "{host} keeps the archiver's files. To move them, run `qiang init {} --archiver HOST`",
            dir.display()
        ));
    } else {
        gone.push(folder.join(AUTHORITY_CERTIFICATE));
    }
    gone.extend([TOKENS, "node.key", "node.pem", "node.toml"].map(|name| folder.join(name)));

    let without = |text: &str| {
        let text = settings::without_node(text, host, &nodes);
        for line in text.lines().filter(|line| settings::names_node(line, host)) {
            print_stderr(format_args!("warning: this line still names {host}: {line}"));
        }
        text
    };
    let written = changed_lists(dir, &nodes, &gone, without)?.update(dir, &gone)?;

    // The folder stays if it has other files.
    let _ = fs::remove_dir(dir.join(folder));
    Ok(written)
}

/// Issues a new certificate for every node in `dir`. The keys stay, so one file changes per node.
pub(crate) fn renew(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let authority = read_credentials(dir)?.authority;

    let kept_in = replaced_now();
    let mut kept = NewFiles::default();
    let mut renewed = NewFiles::default();
    let mut paths = Vec::new();
    for Machine { host, .. } in read_machines(dir)? {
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
fn add_tokens(files: &mut NewFiles, readers: &Host, sinks: &[Sink]) -> Result<String, Failure> {
    let always = [
        ("admin", Role::Admin, "admin.token".to_owned()),
        ("shop", Role::Checkout, "shop.token".to_owned()),
        ("prometheus", Role::Monitor, format!("{PROMETHEUS}/qiang.token")),
        ("archiver", Role::Feed, format!("{readers}/archive.token")),
    ];

    let mut lines = String::new();
    for (name, role, path) in always {
        lines += &add_token(files, name, role, path)?;
    }
    for sink in sinks {
        readers::add_sink_token(files, &mut lines, readers, sink)?;
    }
    Ok(lines)
}

/// Adds the file of a new token. Returns its line for the nodes' token file.
fn add_token(
    files: &mut NewFiles,
    name: &str,
    role: Role,
    path: String,
) -> Result<String, Failure> {
    let (token, line) = generate_token(name, role.into())
        .map_err(|_| Failure::Server("the system provides no random numbers".to_owned()))?;
    files.add(path, token + "\n");
    Ok(line + "\n")
}

fn add_node_files(
    files: &mut NewFiles,
    credentials: &Credentials,
    host: &Host,
    settings: String,
) -> Result<(), Failure> {
    let key = generate_key()?;
    for (name, content) in [
        ("node.toml", settings),
        ("node.pem", credentials.authority.issue(host, &key)?),
        ("node.key", key.serialize_pem()),
        (AUTHORITY_CERTIFICATE, credentials.authority_certificate.clone()),
    ] {
        files.add(format!("{host}/{name}"), content);
    }

    files.link(format!("{host}/{TOKENS}"), format!("../{TOKENS}"));
    prometheus::add_node(files, host);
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

    let mut centres: Vec<&Machine> = Vec::new();
    for node in nodes.iter().filter(|node| node.dc != WITNESS_DC) {
        if centres.iter().all(|first| first.dc != node.dc) {
            centres.push(node);
        }
    }

    match centres[..] {
        [] => Err(Failure::Usage(format!(
            "a cluster has one or two data centres, beside any {WITNESS_DC}"
        ))),
        [one, other, Machine { dc, host }, ..] => Err(Failure::Usage(format!(
            "a cluster has one or two data centres, here {} and {}. For a third site, write {WITNESS_DC}={host} instead of {dc}={host}. \
            To replace a data centre, first remove its nodes with --remove-node",
            one.dc, other.dc
        ))),
        _ => Ok(()),
    }
}

/// What is unwise about the machines in `dir`, although they can form a cluster.
pub(crate) fn warnings(dir: &Path) -> Vec<String> {
    let nodes = read_machines(dir).unwrap_or_default();
    let homes = readers::homes(dir).unwrap_or_default();
    let is_archiving_witness =
        |node: &&Machine| node.dc == WITNESS_DC && homes.contains(&node.host);
    let archiver = nodes.iter().find(is_archiving_witness).map(|node| {
        format!(
            "a witness cannot restore the archive that {} keeps. Move the archiver with `qiang init {} --archiver HOST`",
            node.host,
            dir.display()
        )
    });
    uneven_sites(&nodes).into_iter().chain(archiver).collect()
}

/// A warning if there is a witness, but the cluster cannot lose each single site.
fn uneven_sites(nodes: &[Machine]) -> Option<String> {
    let mut voters: BTreeMap<&str, usize> = BTreeMap::new();
    for node in nodes {
        let count = voters.entry(&node.dc).or_default();
        *count = (*count + 1).min(2);
    }

    voters.remove(WITNESS_DC)?;
    let total = voters.values().sum::<usize>() + 1;
    let (dc, _) = voters.iter().find(|(_, count)| 2 * (total - **count) <= total)?;
    Some(format!(
        "the loss of data centre {dc} would stop sales, despite the witness. Give both data centres one node each, or two each"
    ))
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
