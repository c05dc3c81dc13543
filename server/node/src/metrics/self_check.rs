//! Metrics of the faults that leave a node ready.

use std::fmt;

use qiang_raft::Node;

use super::page::Page;
use crate::process::stderr;

pub(super) fn encode(node: &Node, page: &mut Page<'_>) -> fmt::Result {
    let check = node.status().self_check();
    let help = "Equal on the nodes that accept the same tokens with the same roles";
    page.gauge("tokens_fingerprint", help, check.files.tokens_fingerprint)?;
    let help = "1 if the last reload of the tokens or of a certificate has failed";
    page.gauge("reload_failed", help, !check.files.failed.is_empty())?;
    let help = "1 if the node has found a damaged log entry since it started";
    page.gauge("storage_corrupt", help, check.corruption.is_some())?;
    let help = "Log lines that could not be written to standard error in time";
    page.counter("log_lines_dropped", help, stderr::dropped_lines())
}
