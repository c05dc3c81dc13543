//! Early-warning metrics: the cluster's voters, the age of the archive, certificate expiry, and
//! whether an upgrade can still be rolled back.

use std::fmt;

use qiang_raft::Node;

use super::page::Page;

pub(super) fn encode(node: &Node, page: &mut Page<'_>) -> fmt::Result {
    let redundancy = node.status().redundancy();
    let help = "Voters in the data centre";
    let voters =
        redundancy.voters_by_dc.iter().map(|(dc, voters)| ([("dc", dc.as_str())], *voters as u64));
    page.gauges("voters", help, voters)?;

    let help = "Voters from which this node has had no heartbeat for 5 seconds";
    page.gauge("voters_missing", help, redundancy.missing_voters as u64)?;
    let help = "1 if one of two data centres has a majority, so its loss can lose grabs";
    page.gauge("majority_in_one_dc", help, redundancy.has_majority_in_one_dc)?;

    let sites = node.status().site_status();
    let is_alone = sites.as_ref().is_some_and(|status| status.mode.lone_site().is_some());
    let help = "1 while the primary data centre is alone, so grabs are stored in one data centre";
    page.gauge("primary_alone", help, is_alone)?;
    let is_waiting = sites.is_some_and(|status| status.needs_confirmation);
    let help = "1 on the leader while sales wait for the other data centre or for an operator";
    page.gauge("primary_waiting", help, is_waiting)?;

    let help = "1 while the cluster still uses the protocol of an older release";
    page.gauge("rollback_possible", help, node.upgrade().is_rollback_possible())?;

    let name = "archive_reported_timestamp_seconds";
    let help = "Up to when an archive is complete, as its archiver last reported to this node";
    let archivers = node.status().archivers().progress().into_iter().flatten();
    let times = archivers.map(|(archive, at)| ([("archive", archive)], at.0 / 1000));
    page.gauges(name, help, times)?;

    let name = "certificate_expiry_timestamp_seconds";
    let help = "When a certificate in use expires, in Unix time";
    let certificates = node.status().certificates().into_iter();
    let expiries = certificates
        .map(|certificate| ([("certificate", certificate.name)], certificate.at.0 / 1000));
    page.gauges(name, help, expiries)
}
