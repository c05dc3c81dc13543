//! Compares the encodings of the meta state, votes and memberships with `raft/tests/golden`.
//!
//! Invariant: a golden file is never edited. A new field must leave the existing encodings
//! unchanged, and gets a new file in which it is set. `QIANG_REGENERATE=1` writes missing files.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use openraft::impls::leader_id_adv::LeaderId;
use openraft::type_config::alias::VoteOf;
use openraft::{EntryPayload, Membership};
use qiang_engine::audit::Direction;
use qiang_engine::replica::Head;
use qiang_engine::sites::{LoneSite, SiteMode, SiteSwitch};
use qiang_engine::{Replica, UnixMs, codec};
use qiang_storage::new_node_id;
use qiang_testkit::{GoldenFolder, golden};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::base::cluster::audit::{AuditedMetaCommand, MetaChange, Requester};
use crate::base::cluster::desired_state::{Cluster, ClusterChange};
use crate::base::cluster::generation::tests::{child, verdict};
use crate::base::cluster::generation::{Generation, LineageRecord, Replaced, TablesEnd};
use crate::base::cluster::history::{EarlierHistory, HistoryChange};
use crate::base::cluster::member::{Duty, Member, NodeInfo};
use crate::base::cluster::placement::Placement;
use crate::base::cluster::state::{ConfigVersion, MetaCommand, MetaState};
use crate::base::health_state::{
    Cause, CommitBlock, DiskHealth, NodeHealth, NotSelling, PeerHealth,
};
use crate::operation::discovery::{AcceptorState, Ballot, Founding};
use crate::operation::lineage::card::Card;
use crate::operation::lineage::knowledge::Knowledge;
use crate::operation::lineage::knowledge::tests::card;
use crate::operation::messages::NodeReport;
use crate::replication::clock::uptime::UptimeRecord;
use crate::replication::lease::liveness::NodeHeartbeat;
use crate::replication::log::types::{
    Entry, StoredMembership, TypeConfig, decode_entry, encode_entry,
};
use crate::testing::log_id;

/// Asserts that `bytes` equal the golden file.
pub fn assert_golden(name: &str, bytes: &[u8]) {
    let folder = GoldenFolder::Hex("raft/tests/golden");
    assert_eq!(golden(folder, name, bytes), bytes, "{name}");
}

/// Asserts that `value` encodes to the golden file and decodes from it.
pub fn golden_value<T: Serialize + DeserializeOwned + Debug>(name: &str, value: &T) {
    let bytes = codec::encode(value);
    assert_golden(name, &bytes);
    let read: T = codec::decode(&bytes).unwrap();
    assert_eq!(format!("{read:?}"), format!("{value:?}"));
}

fn info(number: u64) -> NodeInfo {
    NodeInfo {
        peer_address: format!("10.0.0.{number}:7500"),
        http_address: format!("10.0.0.{number}:7400"),
        dc: if number <= 2 { "a" } else { "b" }.to_owned(),
        name: format!("node-{number}"),
    }
}

/// A generated id for node 2.
fn made() -> u64 {
    new_node_id(2, 77).unwrap()
}

fn document() -> Cluster {
    let member = |number, duty| Member { info: info(number), duty };
    Cluster {
        revision: 300,
        nodes: BTreeMap::from([
            (1, member(1, Duty::Serves)),
            (made(), member(2, Duty::NoLeading)),
            (3, member(3, Duty::Leaving)),
            (4, member(4, Duty::Spare)),
        ]),
        removed: BTreeSet::from([2]),
        preferred_dc: "a".to_owned(),
        placement: Placement { voters: vec![1, made()], leader: Some(1) },
        history: codec::Since(None),
        restored_from: codec::Since(None),
        primary: codec::Since(None),
        earlier_histories: codec::Since(None),
    }
}

#[test]
fn the_commands_and_the_state_of_the_cluster_keep_their_bytes() {
    let next = ConfigVersion {
        version: 0,
        at: UnixMs(1_781_740_800_000),
        document: r#"{"degraded":true}"#.to_owned(),
    };
    let put_config = MetaCommand::PutConfig { expected: 0, next };
    golden_value("put_config", &put_config);
    golden_value("put_cluster", &MetaCommand::PutCluster { next: document() });
    let speak = MetaCommand::SetProtocol { protocol: 13 };
    golden_value("speak", &speak);

    let mut state = MetaState { cluster: document().into(), ..MetaState::default() };
    for (name, command) in [("state", put_config), ("state_with_protocol", speak)] {
        state.execute(command);
        assert_golden(name, &state.encode());
        assert_eq!(MetaState::decode(&state.encode()).unwrap(), state);
    }
}

#[test]
fn audited_commands_and_their_trail_keep_their_bytes() {
    let at = UnixMs(1_781_740_800_000);
    let audited = |request, command| {
        let by = Some("ops".to_owned());
        MetaCommand::Audited(Box::new(AuditedMetaCommand {
            requester: Requester { by },
            at,
            request,
            command,
        }))
    };
    let next = ConfigVersion { version: 0, at, document: r#"{"degraded":true}"#.to_owned() };
    let put_config = audited(None, MetaCommand::PutConfig { expected: 0, next });
    let (node_id, drain) = (1, true);
    let request = ClusterChange::Drain { node_id, drain };
    let next = document().decide(&request, &BTreeSet::new()).unwrap();
    let put_cluster = audited(Some(request), MetaCommand::PutCluster { next });
    golden_value("audited_put_config", &put_config);
    golden_value("audited_put_cluster", &put_cluster);

    let mut state = MetaState { cluster: document().into(), protocol: 14, ..MetaState::default() };
    // The repeated commands lose the compare-and-set, so they are not recorded.
    for command in [&put_config, &put_cluster, &put_config, &put_cluster] {
        state.execute(command.clone());
    }
    assert_eq!(state.audit.last_seq(), 2);
    assert_golden("state_with_audit", &state.encode());
    assert_eq!(MetaState::decode(&state.encode()).unwrap(), state);
}

#[test]
fn a_take_over_and_a_finalized_upgrade_are_audited_once_and_keep_their_bytes() {
    let [winner, loser] = ["a", "b"].map(|name| Generation::implicit(name, 1));
    let take_over = MetaCommand::Lineage(vec![verdict(1, &winner, &loser)].into());
    let finalize = MetaCommand::SetProtocol { protocol: 16 };
    let mut state = MetaState { protocol: 15, ..MetaState::default() };
    for command in [&finalize, &take_over, &finalize, &take_over] {
        state.execute(MetaCommand::Audited(Box::new(AuditedMetaCommand {
            requester: Requester { by: None },
            at: UnixMs(1),
            request: None,
            command: command.clone(),
        })));
    }
    let entries = state.audit.entries(0, Direction::OldestFirst);
    let changes: Vec<MetaChange> = entries.map(|entry| entry.unwrap().change).collect();
    let expected = [
        MetaChange::Upgrade { before: 15, after: 16 },
        MetaChange::TakeOver { winner: "a-1".to_owned(), losers: vec!["b-1".to_owned()] },
    ];
    assert_eq!(changes, expected);
    golden_value("audited_switches", &expected);
    assert_eq!(MetaState::decode(&state.encode()).unwrap(), state);
}

#[test]
fn the_fields_of_later_protocols_keep_their_bytes() {
    let mut next = document();
    next.history.0 = Some(HistoryChange {
        id: "93f7".to_owned(),
        replaces: vec!["0123456789abcdef".to_owned()],
        entry: (3, made(), 70_000),
    });
    golden_value("put_cluster_with_history", &MetaCommand::PutCluster { next });
    let mut report = NodeReport {
        node_id: made(),
        info: info(2),
        cluster_id: "0123456789abcdef".to_owned(),
        incarnation: 1,
        version: "0.1.0".to_owned(),
        started_at: 1_781_740_800_000,
        draining: false,
        fault: None,
        fenced: None,
        groups: Vec::new(),
        catching_up: Some("it is behind".to_owned()),
        snapshot_progress: None,
        certificate: None,
        sinks: None,
        archivers: None,
        memory: None,
        disk: None,
        sites: None,
        sink_lags_ms: None,
        self_check: None,
        health: None,
        settings: None,
    };
    golden_value("report_catching_up", &report);
    let mut loading = report.clone();
    loading.snapshot_progress = Some(70_000);
    golden_value("report_with_snapshot_progress", &loading);
    report.certificate = Some(crate::operation::messages::CertificateExpiry {
        name: "peer".to_owned(),
        at: UnixMs(1_789_516_800_000),
    });
    report.sinks = Some([("kafka".to_owned(), UnixMs(7))].into());
    golden_value("report_with_certificate", &report);
    let mut with_archivers = report.clone();
    with_archivers.archivers = Some([("/archive".to_owned(), UnixMs(8))].into());
    with_archivers.memory = Some(crate::base::memory::MemoryStatus {
        needed_bytes: 300,
        budget_bytes: 70_000,
        is_full: false,
    });
    golden_value("report_with_archivers", &with_archivers);
    let mut with_disk = with_archivers;
    with_disk.disk = Some(crate::base::disk::DiskStatus { free_bytes: 70_000, is_full: true });
    golden_value("report_with_disk", &with_disk);
    with_disk.sink_lags_ms = Some([("kafka".to_owned(), 9)].into());
    golden_value("report_with_sink_lags", &with_disk);
    with_disk.self_check = Some(crate::operation::messages::SelfCheck {
        files: crate::operation::messages::ReloadStatus {
            tokens_fingerprint: 70_000,
            failed: vec!["the tokens".to_owned()],
        },
        corruption: Some("entry 7".to_owned()),
        archives_without_base: [("/archive".to_owned(), UnixMs(9))].into(),
    });
    golden_value("report_with_self_check", &with_disk);
    with_disk.settings = Some([("a.b".to_owned(), "true".to_owned())].into());
    golden_value("report_with_settings", &with_disk);
    let readiness = crate::operation::control::upgrade::UpgradeReadiness {
        holds: true,
        ready_for: Some(std::time::Duration::from_millis(2_500)),
    };
    golden_value("upgrade_readiness", &readiness);
}

#[test]
fn votes_and_memberships_keep_their_bytes() {
    let vote = VoteOf::<TypeConfig> {
        leader_id: LeaderId { term: 300, node_id: made() },
        committed: true,
    };
    golden_value("vote", &vote);
    golden_value("log_id", &log_id(70_000));

    // A joint consensus, with node 4 as a learner.
    let voters = vec![BTreeSet::from([1, 3]), BTreeSet::from([1, made()])];
    let nodes = document().nodes.into_iter();
    let nodes: BTreeMap<_, _> = nodes.map(|(id, member)| (id, member.info.into())).collect();
    let membership = Membership::new(voters, nodes).unwrap();
    let stored = StoredMembership::new(Some(log_id(5)), membership.clone());
    golden_value("snapshot_head", &(Some(log_id(9)), stored));
    let entry = Entry { log_id: log_id(5), payload: EntryPayload::Membership(membership) };
    assert_golden("membership_entry", &encode_entry(&entry));
    assert_eq!(decode_entry(5, &encode_entry(&entry)).unwrap(), entry);
}

#[test]
fn a_log_segment_matches_its_golden_file() {
    let segment = crate::operation::backup::segment::tests::example();
    let bytes = segment.encode();
    assert_golden("segment", &bytes);
    assert_eq!(crate::operation::backup::Segment::decode(&bytes).unwrap(), segment);
}

#[test]
fn the_state_of_a_founding_keeps_its_encoding() {
    let founding = Founding {
        cluster_id: "0123456789abcdef".to_owned(),
        voters: BTreeMap::from([(made(), info(2))]),
        protocol: 14,
    };
    let ballot = |round| Ballot { round, proposer: 9 };
    let state = AcceptorState {
        token: Some(7),
        promised: ballot(3),
        accepted: Some((ballot(2), founding.clone())),
        chosen: Some(founding),
    };
    golden_value("founding", &state);
}

#[test]
fn a_heartbeat_keeps_its_encoding_unless_the_memory_is_full() {
    let heartbeat = |is_full| NodeHeartbeat {
        lease_ms: 200,
        is_memory_full: is_full,
        unused: None,
        uptime: None,
        is_disk_full: None,
        health: None,
    };
    assert_eq!(codec::encode(&heartbeat(None)), codec::encode(&200_u64));
    golden_value("heartbeat_memory_full", &heartbeat(Some(true)));
}

#[test]
fn a_heartbeat_with_an_uptime_record_or_a_full_disk_keeps_its_encoding() {
    let record = UptimeRecord {
        served_at: UnixMs(1_781_740_800_000),
        held_until: UnixMs(1_781_740_920_000),
    };
    let heartbeat = NodeHeartbeat {
        lease_ms: 200,
        is_memory_full: None,
        unused: None,
        uptime: Some(record),
        is_disk_full: None,
        health: None,
    };
    golden_value("heartbeat_uptime", &heartbeat);
    let is_disk_full = Some(true);
    let heartbeat = NodeHeartbeat { is_disk_full, ..heartbeat };
    golden_value("heartbeat_disk_full", &heartbeat);
}

#[test]
fn the_health_in_heartbeats_and_reports_keeps_its_encoding() {
    let disk = DiskHealth { is_slow: false, is_blocked: true, is_hanging: true, is_stalled: true };
    let heartbeat = NodeHeartbeat {
        lease_ms: 200,
        is_memory_full: None,
        unused: None,
        uptime: None,
        is_disk_full: None,
        health: Some(PeerHealth {
            disk,
            has_stopped_shards: false,
            commit_block: Some(CommitBlock::OtherDc),
        }),
    };
    golden_value("heartbeat_health", &heartbeat);
    let health = |cause: Cause| NodeHealth {
        disk,
        silent_nodes: vec![3, 4],
        not_selling: Some(NotSelling { cause, detail: cause.as_str().to_owned() }),
    };
    let causes = [
        (Cause::OutOfCluster, "out_of_cluster"),
        (Cause::StorageFault, "storage_fault"),
        (Cause::ShardsStopped, "shards_stopped"),
        (Cause::NoLeader, "no_leader"),
        (Cause::DiskStalled, "disk_stalled"),
        (Cause::OtherDc, "other_dc"),
        (Cause::NoCommit, "no_commit"),
        (Cause::MemoryFull, "memory_full"),
        (Cause::DiskFull, "disk_full"),
    ];
    assert_eq!(causes.map(|it| it.0.as_str()), causes.map(|it| it.1));
    golden_value("node_health", &causes.map(|it| health(it.0)).to_vec());
}

#[test]
fn the_earlier_histories_of_a_restored_cluster_keep_their_encoding() {
    let earlier =
        EarlierHistory { id: "93f7".to_owned(), shared_until: 0x7_ffff, restored_until: 0x9_ffff };
    let cluster =
        Cluster { earlier_histories: codec::Since(Some(vec![earlier])), ..Cluster::default() };
    golden_value("cluster_with_earlier_histories", &cluster);
}

#[test]
fn the_source_of_a_restored_cluster_keeps_its_encoding() {
    let cluster =
        Cluster { restored_from: codec::Since(Some("93f7".to_owned())), ..Cluster::default() };
    golden_value("restored_cluster", &cluster);
}

#[test]
fn generations_and_verdicts_keep_their_encoding() {
    let old = Generation::implicit("93f7", 1);
    let new = child("93f8", 1_000).begun(UnixMs(2_000));
    let change = LineageRecord {
        generation: Some(new.clone()),
        verdicts: vec![verdict(1, &new, &old)],
        replaced: codec::Since(None),
        taken_over: codec::Since(None),
        needs_take_over: codec::Since(None),
    };
    let command = MetaCommand::Lineage(change.clone());
    golden_value("lineage_command", &command);
    let mut state = MetaState::default();
    state.execute(command);
    assert_golden("state_with_lineage", &state.encode());
    assert_eq!(MetaState::decode(&state.encode()).unwrap(), state);
    let card = Card {
        superseded_by: vec![new.id.clone()],
        verdicts: change.verdicts,
        ..card(&old, &[(10, 900)])
    };
    golden_value("card", &card);
    let mut knowledge = Knowledge::default();
    knowledge.adopt(&new);
    knowledge.meet(&card);
    knowledge.learn(&card.verdicts);
    assert_golden("lineage_file", &codec::encode(&knowledge));
}

#[test]
fn a_replacement_keeps_its_encoding() {
    let new = child("93f8", 1_000);
    let history = "93f7".to_owned();
    let replaced =
        Replaced { nonces: vec![7], rebuilt_from: Some(TablesEnd { history, index: 9 }) };
    let command = MetaCommand::Lineage(LineageRecord {
        replaced: codec::Since(Some(replaced)),
        ..new.clone().into()
    });
    golden_value("lineage_command_replacement", &command);
    let mut state = MetaState::default();
    state.execute(command);
    assert_golden("state_with_replacement", &state.encode());
    assert_eq!(MetaState::decode(&state.encode()).unwrap(), state);
    let mut knowledge = Knowledge::default();
    knowledge.adopt(&new);
    knowledge.adopt_replaced(&state.lineage);
    knowledge.set_changes_at(12, 30);
    let card = Card {
        stake: codec::Since(Some(knowledge.stake(40))),
        ..card(&child("93f9", 2_000), &[(10, 900)])
    };
    golden_value("card_with_stake", &card);
    knowledge.meet(&card);
    assert_golden("lineage_file_with_stake", &codec::encode(&knowledge));
}

#[test]
fn an_early_take_over_is_audited_once_and_keeps_its_encoding() {
    let new = child("93f8", 1_000);
    let mut state = MetaState::default();
    state.execute(MetaCommand::Lineage(LineageRecord {
        replaced: codec::Since(Some(Replaced::default())),
        ..new.clone().into()
    }));
    let command = MetaCommand::Lineage(LineageRecord {
        taken_over: codec::Since(Some(new.id.clone())),
        ..LineageRecord::default()
    });
    golden_value("lineage_command_take_over", &command);
    let mut audited = state.clone();
    for _ in 0..2 {
        audited.execute(MetaCommand::Audited(Box::new(AuditedMetaCommand {
            requester: Requester { by: None },
            at: UnixMs(1),
            request: None,
            command: command.clone(),
        })));
    }
    assert_eq!(audited.audit.last_seq(), 1);
    state.execute(command);
    assert_golden("state_with_take_over", &state.encode());
    assert_eq!(MetaState::decode(&state.encode()).unwrap(), state);
    let mut knowledge = Knowledge::default();
    knowledge.adopt(&new);
    knowledge.adopt_replaced(&state.lineage);
    golden_value("lineage_file_with_take_over", &knowledge);
}

#[test]
fn the_wait_for_a_take_over_keeps_its_encoding() {
    use crate::operation::messages::RecoverRequest;

    let lost_orders_in = Some(2);
    let fence = RecoverRequest::Fence { incarnation: 3, attempt: 7, history: None, lost_orders_in };
    golden_value("fence_with_lost_orders", &fence);

    let new = child("93f8", 1_000);
    let command = MetaCommand::Lineage(LineageRecord {
        replaced: codec::Since(Some(Replaced::default())),
        needs_take_over: codec::Since(Some(())),
        ..new.clone().into()
    });
    golden_value("lineage_command_wait", &command);

    let mut state = MetaState::default();
    state.execute(command);
    assert_golden("state_with_wait", &state.encode());
    assert_eq!(MetaState::decode(&state.encode()).unwrap(), state);

    let mut knowledge = Knowledge::default();
    knowledge.adopt(&new);
    knowledge.adopt_replaced(&state.lineage);
    golden_value("lineage_file_with_wait", &knowledge);

    let taken_over = codec::Since(Some(new.id));
    state.execute(MetaCommand::Lineage(LineageRecord { taken_over, ..LineageRecord::default() }));
    assert_golden("state_after_wait", &state.encode());
    assert_eq!(MetaState::decode(&state.encode()).unwrap(), state);
}

#[test]
fn a_forwarded_batch_keeps_its_encoding() {
    use crate::replication::commands::messages::{Forwarded, ListKind};
    use qiang_engine::Command;

    let shard = ListKind::Batch.encode();
    let commands = Vec::<Command>::new();
    golden_value("forwarded_batch", &Forwarded { shard, commands });
}

#[test]
fn sku_lookups_keep_their_encoding() {
    use crate::operation::messages::{ShardRequest, SkuLookup};
    use crate::replication::commands::sku_index::SkuSelection;

    let current = SkuSelection::Current { now: UnixMs(1_000), starts_by: UnixMs(2_000), limit: 10 };
    let all = SkuSelection::All { after: "A".parse().ok(), limit: 100 };
    let requests = [current, all].map(|selection| {
        let sku_ids = vec!["tea".to_owned()];
        ShardRequest::SkuLookup(SkuLookup { sku_ids, selection })
    });
    golden_value("sku_lookups", &requests);
}

#[test]
fn a_primary_and_its_switches_keep_their_encoding() {
    let mut next = document();
    next.primary.0 =
        Some(crate::base::cluster::primary::Primary { dc: "a".to_owned(), timeout_ms: 5_000 });
    golden_value("put_cluster_with_primary", &MetaCommand::PutCluster { next });
    let at = UnixMs(1_781_740_800_000);
    let switch = SiteSwitch {
        mode: SiteMode::Alone(LoneSite { dc: "a".to_owned(), since: at }),
        at,
        by: Some("ops".to_owned()),
    };
    assert_golden("site_switch", &switch.encode());
    let decoded = SiteSwitch::decode(&switch.encode()).unwrap();
    assert_eq!(decoded.as_ref(), Some(&switch));
    let status = crate::operation::messages::SiteStatus {
        mode: switch.mode.clone(),
        needs_confirmation: false,
        other_dc_seen_at: Some(at),
    };
    golden_value("site_status", &status);

    let mut replica = Replica::new(1, 0);
    replica.apply_site_switch(switch);
    let mut head = Vec::new();
    replica.head(1).write(&mut head).unwrap();
    assert_golden("head_with_sites", &head);
    assert_eq!(Head::read(&mut head.as_slice()).unwrap(), replica.head(1));
}
