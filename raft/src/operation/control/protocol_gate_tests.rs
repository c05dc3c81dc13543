//! The control plane uses the messages and fields of protocol 14 only after the switch to it.

use std::time::Duration;

use qiang_engine::protocol;

use crate::base::cluster::state::MetaCommand;
use crate::base::memory::MemoryReading;
use crate::operation::control::log_comparison::find_contradiction;
use crate::operation::messages::MetaRequest;
use crate::operation::node::Node;
use crate::replication::lease::liveness::NodeHeartbeat;
use crate::replication::log::group_id::META_GROUP;
use crate::testing::start_node;

fn heartbeat_of(node: &Node) -> NodeHeartbeat {
    node.inner.control.heartbeats.own_heartbeat()
}

/// Asserts that `uses_it` is false with protocol 13 and true with protocol 14.
async fn assert_needs_14(uses_it: impl AsyncFn(&Node) -> bool) {
    let dir = tempfile::tempdir().unwrap();
    for newest in [13, 14] {
        let node = start_node(&dir, newest).await;
        let is_used = uses_it(&node).await;
        node.stop().await;
        assert_eq!(is_used, newest == 14, "protocol {newest}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_reports_a_full_memory_only_after_the_switch() {
    assert_needs_14(async |node| {
        node.record_memory(MemoryReading { used_bytes: 2 << 30, budget_bytes: 1 << 30 });
        heartbeat_of(node).is_memory_full.0.is_some()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_to_the_meta_leader_names_its_token_only_after_the_switch() {
    assert_needs_14(async |node| {
        let request = MetaRequest::Number("other:1".to_owned());
        let meta = node.admin().acting_for(Some("admin")).meta;
        let request = meta.with_requester(request);
        matches!(request, MetaRequest::Audited(..))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_meta_entry_names_its_token_only_after_the_switch() {
    assert_needs_14(async |node| {
        let meta = node.admin().acting_for(Some("admin")).meta;
        let protocol = protocol::OLDEST;
        let command = MetaCommand::SetProtocol { protocol };
        let command = meta.audited(command, meta.requester.as_ref(), None);
        matches!(command, MetaCommand::Audited(_))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_names_a_certificate_and_sinks_only_from_protocol_15() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_node(&dir, 15).await;
    let (name, at) = ("peer".to_owned(), node.now());
    let expiry = crate::operation::messages::CertificateExpiry { name, at };
    node.status().report_certificates(move || vec![expiry.clone()]);
    node.status().sinks().record("kafka".to_owned(), None, None, at);
    let reports = [14, 15].map(|protocol| node.status().report_in(protocol));
    let is_named = reports.map(|report| (report.certificate.0.is_some(), report.sinks.0.is_some()));
    node.stop().await;
    assert_eq!(is_named, [(false, false), (true, true)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_names_archivers_memory_and_lags_only_from_protocol_16() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_node(&dir, 16).await;
    node.status().archivers().record("a".to_owned(), None, None, node.now());
    node.status().sinks().record("s".to_owned(), None, Some(1), node.now());
    node.record_memory(crate::base::memory::MemoryReading { used_bytes: 1, budget_bytes: 1 << 40 });
    let reports = [15, 16].map(|protocol| node.status().report_in(protocol));
    let is_named = reports.map(|report| {
        [report.archivers.0.is_some(), report.memory.0.is_some(), report.sink_lags_ms.0.is_some()]
    });
    node.stop().await;
    assert_eq!(is_named, [[false; 3], [true; 3]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_has_a_self_check_only_from_protocol_17() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_node(&dir, 17).await;
    let checks = [16, 17].map(|protocol| node.status().report_in(protocol).self_check.0);
    node.stop().await;
    assert_eq!(checks, [None, Some(crate::operation::messages::SelfCheck::default())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_has_the_settings_only_from_protocol_18() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_node(&dir, 18).await;
    let settings = [("a.b".to_owned(), "true".to_owned())];
    node.status().report_settings(settings.clone().into());
    let reported = [17, 18].map(|protocol| node.status().report_in(protocol).settings.0);
    node.stop().await;
    assert_eq!(reported, [None, Some(settings.into())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn health_is_reported_only_from_protocol_18() {
    for (newest, is_sent) in [(17, false), (18, true)] {
        let dir = tempfile::tempdir().unwrap();
        let node = start_node(&dir, newest).await;
        node.stop().await;
        node.groups().shards.set_stopped(Some("a bug".to_owned()));
        let in_heartbeat = heartbeat_of(&node).health.0.is_some();
        let in_report = node.status().report_in(newest).health.0.is_some();
        assert_eq!([in_heartbeat, in_report], [is_sent; 2], "protocol {newest}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_has_an_uptime_record_only_from_protocol_16() {
    for (newest, is_sent) in [(15, false), (16, true)] {
        let dir = tempfile::tempdir().unwrap();
        let node = start_node(&dir, newest).await;
        node.inner.uptime.record_following(node.now());
        let heartbeat = heartbeat_of(&node);
        node.stop().await;
        assert_eq!(heartbeat.uptime.0.is_some(), is_sent, "protocol {newest}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_reported_only_from_protocol_16() {
    for (newest, is_sent) in [(15, false), (16, true)] {
        let dir = tempfile::tempdir().unwrap();
        let node = start_node(&dir, newest).await;
        // Stopping the node ends its own readings.
        node.stop().await;
        let sent = loop {
            node.groups().shards.disk.record(crate::base::disk::DiskReading {
                free_bytes: 0,
                temporary_bytes: 0,
                needed_bytes: 1,
            });
            let in_heartbeat = heartbeat_of(&node).is_disk_full.0.is_some();
            let in_report = node.status().report_in(newest).disk.0.is_some();
            // A last reading may have been in progress.
            if node.groups().shards.disk.is_full() {
                break [in_heartbeat, in_report];
            }
        };
        assert_eq!(sent, [is_sent; 2], "protocol {newest}");
    }
}

/// A new history needs such a comparison too.
#[tokio::test(flavor = "multi_thread")]
async fn logs_are_compared_only_after_the_switch() {
    assert_needs_14(async |node| {
        // A node without committed entries has nothing to compare.
        node.admin().put_config(0, "{}".to_owned()).await.unwrap();
        // The other node has no address, so a request fails without being sent.
        let timeout = Duration::from_secs(1);
        let found = find_contradiction(node.groups(), 2, META_GROUP, u64::MAX, timeout);
        found.await.is_err()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_a_primary_are_refused_before_protocol_16() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_node(&dir, 15).await;
    let refusals = [
        node.admin().set_primary(None, None).await.err(),
        node.admin().continue_alone().await.err(),
    ];
    node.stop().await;
    for refusal in refusals.map(|refusal| format!("{refusal:?}")) {
        assert!(refusal.contains("needs protocol 16"), "{refusal}");
    }
}
