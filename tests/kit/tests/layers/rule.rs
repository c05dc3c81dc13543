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

/// Checks the top-level modules of a crate. In a layer, it checks the layer's modules instead.
pub fn check_modules(table: &Table, source: &Crate) -> Vec<String> {
    let listed_name = |module: &[String]| match module {
        [layer, name, ..] if table.layers.contains(layer) => Some(format!("{layer}::{name}")),
        [name, ..] if !table.layers.contains(name) => Some(name.clone()),
        _ => None,
    };
    let existing = source.module_names().filter_map(|module| listed_name(module)).collect();
    let mut violations = check_layers(table, &existing, &edges(source, listed_name));

    // A layer's own file is in no row, so no rule would cover its imports.
    for import in source.imports() {
        if matches!(&import.from[..], [layer] if table.layers.contains(layer)) {
            violations.push(format!("{}: a layer may only declare its modules", import.place));
        }
    }
    violations.dedup();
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
    let edges = edges(source, |module| match module {
        [first, child, ..] if first == parent => Some(child.clone()),
        _ => None,
    });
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

/// The imports between modules with different names. A module without a name is left out.
fn edges(source: &Crate, name_of: impl Fn(&[String]) -> Option<String>) -> BTreeSet<Edge> {
    let edges = source.imports().into_iter().filter_map(|import| {
        Some(Edge { from: name_of(&import.from)?, to: name_of(&import.to)?, place: import.place })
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
