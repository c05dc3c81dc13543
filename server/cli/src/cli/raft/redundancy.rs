//! Warnings about lost redundancy: the cluster sells, but one more failure may stop it or lose
//! orders.

use std::collections::BTreeMap;

use jiff::Timestamp;
use qiang_api::reply::cluster_view::{ClusterView, NodeView};
use qiang_consumers::client::cluster_view::outsider_warning;
use qiang_consumers::program::terminal::printable;
use qiang_raft::WITNESS_DC;

use crate::cli::cells::local_time;

pub(super) fn warnings(view: &ClusterView, now: Timestamp) -> Vec<String> {
    // To a node outside the cluster, all others look unreachable.
    let is_member = outsider_warning(view).is_none();

    let voters = view.nodes.iter().filter(|node| node.voter && is_member);
    // An awaited or diverged voter may have the only copy of some orders, and so may a faulted one.
    // The error says whether to keep it. An outdated voter has its own line.
    let is_missing = |node: &&NodeView| {
        node.is_absent()
            && !matches!(node.state.as_str(), "diverged" | "outdated")
            && view.awaited_voter != Some(node.id)
            && !view.may_have_only_copy(node)
    };
    let missing = voters.filter(is_missing).map(|node| {
        format!(
            "voter {} is {}: restore or replace it before another node fails",
            node.id,
            printable(&node.state)
        )
    });

    let majority = majority_in_one_dc(view, None).map(|dc| {
        format!(
            "data centre {dc} has a majority of the voters, so its loss can lose acknowledged grabs: add nodes in a second data centre"
        )
    });

    let mut layout = Vec::new();
    if is_member && majority.is_none() {
        for site in view.indispensable_sites(WITNESS_DC) {
            layout.push(format!(
                "despite the witness, the loss of site {} stops sales: run one witness, and one or two nodes in each of two data centres, equally many in both",
                printable(site)
            ));
        }
    }
    layout.extend(majority);

    let certificates = view.nodes.iter().filter_map(|node| expiry(node, now));

    let sinks = view.sinks.iter().map(|sink| ("sink", sink));
    let archivers = view.archivers.iter().map(|reader| ("archiver of", reader));
    let stalled_readers = sinks.chain(archivers).filter(|(_, reader)| reader.is_stalled(now));
    let stalled = stalled_readers.map(|(kind, reader)| {
        format!(
            "the {kind} {} has stalled or stopped, and made its last progress at {}: read its log",
            printable(&reader.name),
            local_time(reader.progress_at)
        )
    });

    let behind = view.sinks.iter().filter(|sink| !sink.is_stalled(now)).filter_map(|sink| {
        let seconds = sink.seconds_behind()?;
        let name = printable(&sink.name);
        Some(format!(
            "the sink {name} is {seconds} s behind: if the lag grows, read its log, because its \
             destination may reject changes, or be too slow"
        ))
    });

    let readers = stalled.chain(behind);
    missing
        .chain(layout)
        .chain(certificates)
        .chain(readers)
        .map(|warning| format!("warning: {warning}"))
        .collect()
}

fn expiry(node: &NodeView, now: Timestamp) -> Option<String> {
    let certificate = node.certificate.as_ref()?;
    let at = certificate.expires_at.timestamp();
    let name = &certificate.name;
    let verb = if at < now { "expired" } else { "expires" };
    certificate.expires_soon(now).then(|| {
        format!(
            "the {} certificate of node {} {verb} at {}: renew it",
            printable(name),
            node.id,
            local_time(certificate.expires_at)
        )
    })
}

/// The data centre that has a majority of the voters. Always `None` if the cluster has a primary,
/// or if it has only one data centre and has never lost one. With `removed`, predicts the result
/// after removing that node. An eligible learner in the same data centre is assumed to replace it.
pub(super) fn majority_in_one_dc(view: &ClusterView, removed: Option<u64>) -> Option<String> {
    if view.primary.is_some() {
        return None;
    }

    let mut voters: BTreeMap<&str, usize> = BTreeMap::new();
    for node in &view.nodes {
        let is_spare = |other: &NodeView| {
            other.dc == node.dc && !other.voter && other.duty.as_deref() == Some("serves")
        };
        let keeps_seat = removed != Some(node.id) || view.nodes.iter().any(is_spare);
        *voters.entry(&node.dc).or_default() += usize::from(node.voter && keeps_seat);
    }

    let total: usize = voters.values().sum();
    voters.remove(WITNESS_DC);
    let spans_two = voters.len() > 1 || view.incarnation > 1;
    if !spans_two {
        return None;
    }
    voters.into_iter().find(|(_, count)| 2 * count > total).map(|(dc, _)| printable(dc))
}
