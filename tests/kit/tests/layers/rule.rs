//! Compares the imports with the layers. Each check returns a message for each violation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::modules::{Crate, Reader};
use crate::tables::Table;

/// An import between two modules of one parent, or a dependency between two crates.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Edge {
    place: String,
    from: String,
    to: String,
}

impl Edge {
    fn violation(&self, why: &str) -> String {
        let Edge { place, from, to } = self;
        format!("{place}: `{from}` imports `{to}`, {why}")
    }
}

/// Checks the top-level modules of a crate.
pub fn check_modules(table: &Table, source: &Crate) -> Vec<String> {
    let names = source.module_names().filter_map(|name| name.first());
    check_layers(table, &names.cloned().collect(), &edges(&[], source))
}

/// Checks that each module is in the subfolder under which the table lists it.
pub fn check_folders(table: &Table, source: &Crate) -> Vec<String> {
    let root = Path::new(&table.folder).join("src");
    let (mut folder, mut violations) = (root.clone(), Vec::new());
    for row in &table.rows {
        if let Some(name) = &row.starts_folder {
            folder = root.join(name);
        }
        let files = row.names.iter().filter_map(|name| source.file_of(name));
        let misplaced = files.filter(|file| !file.starts_with(&folder));
        violations.extend(misplaced.map(|file| {
            let (file, folder) = (file.display(), folder.display());
            format!("ARCHITECTURE.md lists {file} under {folder}")
        }));
    }
    violations
}

/// Checks the crates of the workspace that are in the table's folder.
pub fn check_crates(table: &Table, read: Reader) -> Vec<String> {
    let workspace = read(Path::new("Cargo.toml")).expect("the manifest exists");
    let mut members = BTreeSet::new();
    let mut folders_by_name = BTreeMap::new();
    for line in workspace.lines().map(str::trim) {
        let mut strings = line.split('"').skip(1).step_by(2);
        let Some(folder) = strings.find(|it| Path::new(it).starts_with(&table.folder)) else {
            continue;
        };
        if line.starts_with('"') {
            members.insert(folder.to_owned());
        } else if line.contains("path = ") {
            folders_by_name.insert(key(line), folder);
        }
    }
    let mut edges = BTreeSet::new();
    for from in &members {
        let place = format!("{from}/Cargo.toml");
        let manifest = read(Path::new(&place)).unwrap_or_default();
        let lines = manifest.lines().skip_while(|line| *line != "[dependencies]");
        let dependencies = lines.skip(1).take_while(|line| !line.starts_with('['));
        let folders = dependencies.filter_map(|line| folders_by_name.get(key(line)));
        edges.extend(folders.map(|to| Edge {
            place: place.clone(),
            from: from.clone(),
            to: (*to).to_owned(),
        }));
    }
    check_layers(table, &members, &edges)
}

/// Finds the imports that are part of a circle among the modules of the top-level module `parent`.
pub fn check_circles(parent: &str, source: &Crate) -> Vec<String> {
    let edges = edges(&[parent.to_owned()], source);
    assert!(!edges.is_empty(), "`{parent}` has no modules with imports");
    let leads_back = |edge: &&Edge| reachable(&edge.to, &edges).contains(edge.from.as_str());
    let circular = edges.iter().filter(leads_back);
    circular.map(|edge| edge.violation("which leads back to it")).collect()
}

fn check_layers(table: &Table, existing: &BTreeSet<String>, edges: &BTreeSet<Edge>) -> Vec<String> {
    let folder = &table.folder;
    let row_of = |name: &String| table.rows.iter().position(|row| row.names.contains(name));
    let unlisted = existing.iter().filter(|name| row_of(name).is_none());
    let unlisted =
        unlisted.map(|name| format!("ARCHITECTURE.md does not list `{name}` of `{folder}`"));
    let listed = table.rows.iter().flat_map(|row| &row.names);
    let missing = listed.filter(|name| !existing.contains(*name));
    let missing = missing
        .map(|name| format!("ARCHITECTURE.md lists `{name}` of `{folder}`, which does not exist"));
    let forbidden = edges.iter().filter_map(|edge| {
        let from = row_of(&edge.from)?;
        let to = row_of(&edge.to)?;
        if to == from && table.rows[from].is_independent {
            return Some(edge.violation("but neither may import the other"));
        }
        (to < from).then(|| edge.violation("which is in a higher row"))
    });
    unlisted.chain(missing).chain(forbidden).collect()
}

/// The imports between different modules of `parent`.
fn edges(parent: &[String], source: &Crate) -> BTreeSet<Edge> {
    let child = |module: &[String]| module.strip_prefix(parent)?.first().cloned();
    let edges = source.imports().into_iter().filter_map(|import| {
        Some(Edge { from: child(&import.from)?, to: child(&import.to)?, place: import.place })
    });
    edges.filter(|edge| edge.from != edge.to).collect()
}

fn reachable<'a>(start: &'a str, edges: &'a BTreeSet<Edge>) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    let mut open = vec![start];
    while let Some(name) = open.pop() {
        if found.insert(name) {
            let outgoing = edges.iter().filter(|edge| edge.from == name);
            open.extend(outgoing.map(|edge| edge.to.as_str()));
        }
    }
    found
}

/// The key of a line in a manifest.
fn key(line: &str) -> &str {
    line.split([' ', '.']).next().unwrap_or_default()
}
