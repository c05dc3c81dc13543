//! The archiver and the sinks, which run on one machine.
//!
//! Invariant: their settings are the last to leave a folder, so an interrupted move can be
//! repeated.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use qiang_consumers::program::Failure;
use qiang_node::auth::Role;

use super::files::{NewFiles, read};
use super::folders::{read_machines, subfolders};
use super::machine::Host;
use super::settings::{self, ARCHIVER_METRICS_PORT};
use super::sinks::{SLOTS, Sink, place, read_sinks};
use super::{
    ADMIN_SETTINGS, AUTHORITY_CERTIFICATE, TOKENS, add_script, add_token, check_folder_name,
    prometheus,
};

pub(super) const ARCHIVER_SETTINGS: &str = "archive.env";

/// The name of each reader's settings file, with the port of its metrics.
pub(super) fn settings_files() -> impl Iterator<Item = (String, u16)> {
    let sinks = SLOTS.into_iter().map(|slot| (slot.settings_file(), slot.metrics_port));
    sinks.chain([(ARCHIVER_SETTINGS.to_owned(), ARCHIVER_METRICS_PORT)])
}

/// The machines whose folders have the settings of an archiver or a sink.
pub(super) fn homes(dir: &Path) -> Result<Vec<Host>, Failure> {
    let mut folders = subfolders(dir)?;
    folders.retain(|folder| settings_files().any(|(name, _)| folder.join(name).exists()));
    let host = |folder: &PathBuf| folder.file_name()?.to_str()?.parse().ok();
    Ok(folders.iter().filter_map(host).collect())
}

fn only(dir: &Path, homes: &[Host]) -> Result<Host, Failure> {
    let dir = dir.display();
    match homes {
        [home] => Ok(home.clone()),
        [] => Err(Failure::Usage(format!(
            "no folder in {dir} has {ARCHIVER_SETTINGS}. Take the archiver's folder from a copy of the directory"
        ))),
        [one, other, ..] => Err(Failure::Usage(format!(
            "in {dir}, both {one} and {other} have an archiver or a sink, so change their files by hand"
        ))),
    }
}

/// Points Prometheus and `admin.env` to the archiver and the `sinks` on `host`.
fn add_pointers(files: &mut NewFiles, dir: &Path, host: &Host, sinks: &[Sink]) {
    prometheus::add_readers(files, host, sinks);
    if let Ok(text) = read(&dir.join(ADMIN_SETTINGS)) {
        files.add(ADMIN_SETTINGS, settings::with_readers(&text, host, sinks));
    }
}

/// The names of the files in `/etc/qiang` that a settings file uses, such as a password's.
fn files_named_in(text: &str) -> impl Iterator<Item = &str> {
    let is_end = |c: char| !c.is_alphanumeric() && !"._-".contains(c);
    text.split("/etc/qiang/").skip(1).filter_map(move |tail| tail.split(is_end).next())
}

/// Gives the files of the archiver and the sinks to `to`. Returns the changed files.
pub(crate) fn move_to(dir: &Path, to: &Host) -> Result<Vec<PathBuf>, Failure> {
    check_folder_name(to)?;
    let certificate = read(&dir.join(AUTHORITY_CERTIFICATE))?;

    let mut homes = homes(dir)?;
    if homes == std::slice::from_ref(to) {
        return Ok(Vec::new());
    }
    homes.retain(|home| home != to);
    let from = only(dir, &homes)?;

    let old = |name: &str| Path::new(&from.to_string()).join(name);
    let mut files = NewFiles::default();
    let mut used = BTreeSet::new();
    let mut old_settings = Vec::new();
    for (name, port) in settings_files() {
        if dir.join(old(&name)).exists() {
            let text = read(&dir.join(old(&name)))?;
            used.extend(files_named_in(&text).map(str::to_owned));
            let text = text
                .replace(&from.wildcard(port), &to.wildcard(port))
                .replace(&from.with_port(port), &to.with_port(port));
            files.add(format!("{to}/{name}"), text);
            old_settings.push(old(&name));
        }
    }

    used.retain(|name| name != AUTHORITY_CERTIFICATE && dir.join(old(name)).is_file());
    for name in &used {
        files.add(format!("{to}/{name}"), read(&dir.join(old(name)))?);
    }

    let certificate_path = format!("{to}/{AUTHORITY_CERTIFICATE}");
    if !dir.join(&certificate_path).exists() {
        files.add(certificate_path, certificate);
    }
    let mut written = files.write(dir)?;

    let mut targets = NewFiles::default();
    prometheus::convert(&mut targets, dir, &from)?;
    add_pointers(&mut targets, dir, to, &read_sinks(dir, to)?);

    // Remove the old files, except those that a node on the old machine still needs.
    used.insert(AUTHORITY_CERTIFICATE.to_owned());
    if let Ok(node) = read(&dir.join(old("node.toml"))) {
        used.retain(|name| !files_named_in(&node).any(|needed| needed == name));
    }

    let gone: Vec<PathBuf> = used.iter().map(|name| old(name)).chain(old_settings).collect();
    written.extend(targets.update(dir, &gone)?);

    // The folder stays if it has other files.
    let _ = fs::remove_dir(dir.join(from.to_string()));
    Ok(written)
}

/// Gives the archiver's machine a sink for each destination. Returns the changed files, and the new
/// sinks.
pub(crate) fn add_sinks(
    dir: &Path,
    destinations: &[String],
) -> Result<(Vec<PathBuf>, Vec<Sink>), Failure> {
    let mut tokens = read(&dir.join(TOKENS))?;
    let host = only(dir, &homes(dir)?)?;
    let present = read_sinks(dir, &host)?;
    let added = place(dir, &host, &present, destinations)?;

    let nodes = read_machines(dir)?;
    let mut files = NewFiles::default();
    let mut new_settings = NewFiles::default();
    for sink in &added {
        add_sink_token(&mut files, &mut tokens, &host, sink)?;
        let path = format!("{host}/{}", sink.slot.settings_file());
        new_settings.add(path, settings::sink(&host, &nodes, sink));
    }
    files.add(TOKENS, tokens);

    prometheus::convert(&mut files, dir, &host)?;
    add_pointers(&mut files, dir, &host, &[present, added.clone()].concat());
    // The script of an older version would not start every sink.
    add_script(&mut files);

    // The settings mark a sink as added. Write them last, so that an interrupted run can be
    // repeated.
    let mut written = files.update(dir, &[])?;
    written.extend(new_settings.write(dir)?);
    Ok((written, added))
}

/// Adds the token file of a new sink, and appends that token to `tokens` under an unused name.
pub(super) fn add_sink_token(
    files: &mut NewFiles,
    tokens: &mut String,
    host: &Host,
    sink: &Sink,
) -> Result<(), Failure> {
    let names: Vec<&str> =
        tokens.lines().filter_map(|line| line.split_whitespace().next()).collect();
    let numbered = (2..=names.len() + 1).map(|number| format!("{}-{number}", sink.slot.name));
    let name = std::iter::once(sink.slot.name.to_owned())
        .chain(numbered)
        .find(|name| !names.contains(&name.as_str()))
        .expect("there are more candidates than names");

    if !tokens.is_empty() && !tokens.ends_with('\n') {
        tokens.push('\n');
    }
    let path = format!("{host}/{}", sink.slot.token_file());
    *tokens += &add_token(files, &name, Role::Events, path)?;
    Ok(())
}
