//! The checks of what each node knows about its own files.
//!
//! Invariant: a node that does not report these is a warning. It neither passes nor fails.

use std::collections::BTreeMap;

use qiang_api::reply::checks_view::CheckView;
use qiang_api::reply::cluster_view::ClusterView;
use qiang_raft::SelfCheck;

use super::findings::Findings;
use super::nodes::keep_node;
use crate::settings::node_config::SHOULD_BE_EQUAL;

/// The responding nodes, each with its self-check if it has sent one.
pub(super) type Reports<'a> = [(u64, Option<&'a SelfCheck>)];

/// The nodes that have sent this part of the report. Each other node is a warning.
fn known<'a, T>(reports: &[(u64, Option<&'a T>)], found: &mut Findings) -> Vec<(u64, &'a T)> {
    let mut known = Vec::new();
    for &(id, check) in reports {
        match check {
            Some(check) => known.push((id, check)),
            None => found.warn(format!("unknown for node {id}"), "Check again after the upgrade"),
        }
    }
    known
}

/// Compares each setting among the nodes that report it. A later version may report more.
pub(super) fn settings(reports: &[(u64, Option<&BTreeMap<String, String>>)]) -> CheckView {
    let mut found = Findings::default();
    let mut nodes_by_value: BTreeMap<&str, BTreeMap<&str, Vec<String>>> = BTreeMap::new();
    for (id, settings) in known(reports, &mut found) {
        for (name, value) in settings {
            nodes_by_value.entry(name).or_default().entry(value).or_default().push(id.to_string());
        }
    }

    for (name, values) in nodes_by_value.iter().filter(|(_, values)| values.len() > 1) {
        let describe =
            |(value, ids): (&&str, &Vec<String>)| format!("[{}] {value}", ids.join(", "));
        let mut groups: Vec<String> = values.iter().map(describe).collect();
        groups.sort();
        let detail = format!("the nodes differ in {name}: {}", groups.join(", "));

        let remedy = "Install the same settings on every node, and restart the changed ones";
        if SHOULD_BE_EQUAL.contains(name) {
            found.warn(detail, remedy);
        } else {
            found.fail(detail, remedy);
        }
    }
    found.into_check("settings", "the nodes agree where they must")
}

pub(super) fn tokens(reports: &Reports<'_>) -> CheckView {
    let mut found = Findings::default();
    let mut groups: BTreeMap<u32, Vec<String>> = BTreeMap::new();
    for (id, check) in known(reports, &mut found) {
        groups.entry(check.files.tokens_fingerprint).or_default().push(id.to_string());
    }

    if groups.len() > 1 {
        let mut lists: Vec<String> = groups.values().map(|ids| ids.join(", ")).collect();
        lists.sort();
        found.fail(
            format!("the nodes [{}] accept different tokens", lists.join("] and [")),
            "Install the same token file on every node, and reload each",
        );
    }

    if groups.contains_key(&0) {
        return found.into_unused("tokens", "no node requires one");
    }
    found.into_check("tokens", "every node accepts the same ones")
}

pub(super) fn reloads(reports: &Reports<'_>) -> CheckView {
    let mut found = Findings::default();
    for (id, check) in known(reports, &mut found) {
        for part in &check.files.failed {
            found.fail(
                format!("node {id} could not reload {part}"),
                "Correct the file that its log names, and reload the node before you restart it",
            );
        }
    }
    found.into_check("reloads", "none has failed")
}

pub(super) fn storage(view: &ClusterView, reports: &Reports<'_>) -> CheckView {
    let mut found = Findings::default();
    for (id, check) in known(reports, &mut found) {
        if let Some(corruption) = &check.corruption {
            let remedy = if view.node(id).is_some_and(|node| view.may_have_only_copy(node)) {
                keep_node(view)
            } else {
                "Take a backup, and replace that node's disk"
            };
            found.fail(format!("node {id} may not start again: {corruption}"), remedy);
        }
    }
    found.into_check("storage", "no node has found damage")
}
