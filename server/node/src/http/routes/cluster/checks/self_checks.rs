//! The checks of what each node knows about its own files.
//!
//! Invariant: a node that does not report these is a warning. It neither passes nor fails.

use std::collections::BTreeMap;

use qiang_api::reply::checks_view::CheckView;
use qiang_raft::SelfCheck;

use super::findings::Findings;

/// The responding nodes, each with its self-check if it has sent one.
pub(super) type Reports<'a> = [(u64, Option<&'a SelfCheck>)];

/// The nodes that have sent a self-check. Each other node is a warning.
fn known<'a>(reports: &Reports<'a>, found: &mut Findings) -> Vec<(u64, &'a SelfCheck)> {
    let mut known = Vec::new();
    for &(id, check) in reports {
        match check {
            Some(check) => known.push((id, check)),
            None => found.warn(
                format!("unknown for node {id}"),
                "Check again after the upgrade",
            ),
        }
    }
    known
}

pub(super) fn tokens(reports: &Reports<'_>) -> CheckView {
    let mut found = Findings::default();
    let mut groups: BTreeMap<u32, Vec<String>> = BTreeMap::new();
    for (id, check) in known(reports, &mut found) {
        let group = groups.entry(check.files.tokens_fingerprint).or_default();
        group.push(id.to_string());
    }
    if groups.len() > 1 {
        let mut lists: Vec<String> = groups.values().map(|ids| ids.join(", ")).collect();
        lists.sort();
        found.fail(
            format!(
                "the nodes [{}] accept different tokens",
                lists.join("] and [")
            ),
            "Install the same token file on every node, and reload each",
        );
    }
    let if_equal = if groups.contains_key(&0) {
        "no node requires one"
    } else {
        "every node accepts the same ones"
    };
    found.into_check("tokens", if_equal)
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

pub(super) fn storage(reports: &Reports<'_>) -> CheckView {
    let mut found = Findings::default();
    for (id, check) in known(reports, &mut found) {
        if let Some(corruption) = &check.corruption {
            found.fail(
                format!("node {id} may not start again: {corruption}"),
                "Take a backup, and replace that node's disk",
            );
        }
    }
    found.into_check("storage", "no node has found damage")
}
