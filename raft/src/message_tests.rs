//! Compares the messages that have optional fields with `raft/tests/golden`. Each is stored with
//! none of those fields, with each one, and with all.
//!
//! Invariant: the files have the bytes that 0.10.0 writes and reads. `sent_NAME` has the oldest
//! version byte of each value, as that release sends it. `sent_NAME_20` has at least version 20.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::num::NonZeroU64;

use openraft::impls::Vote;
use openraft::raft::VoteRequest;
use qiang_engine::codec;
use qiang_engine::command::*;
use qiang_engine::keys::RequestKey;
use qiang_engine::money::{Currency, LineTotal, Posting, Revenue};
use qiang_engine::order::{Items, Order, OrderState, Prices, ReturnReason, SubOrder};
use qiang_engine::promotion::{
    CallerRate, Channel, Channels, Counters, Limits, Promotion, PromotionView, Source, Terms,
};
use qiang_engine::sites::SiteMode;
use qiang_engine::waiting_list::{Kept, WaitingList};
use qiang_engine::{Flow, FlowRecord, OrderId, PromotionId, ShardId, UnixMs, protocol};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::base::cluster::desired_state::Cluster;
use crate::base::cluster::member::NodeInfo;
use crate::base::disk::DiskStatus;
use crate::base::health_state::{NodeHealth, PeerHealth};
use crate::base::memory::MemoryStatus;
use crate::golden_tests::assert_golden;
use crate::operation::across_nodes::stale_reads::StaleRead;
use crate::operation::messages::{
    CertificateExpiry, NodeReport, RecoverRequest, SelfCheck, SiteStatus, SurvivorState,
};
use crate::replication::clock::uptime::UptimeRecord;
use crate::replication::group::messages::RequestVote;
use crate::replication::lease::liveness::NodeHeartbeat;

const AT: UnixMs = UnixMs(1_781_740_800_000);

/// Checks `plain`, its result after each of `setters`, and its result after all of them.
fn assert_sent_with<T>(name: &str, plain: &T, setters: &[fn(&mut T)])
where
    T: Clone + Debug + Serialize + DeserializeOwned,
{
    let with = |setters: &[fn(&mut T)]| {
        let mut value = plain.clone();
        for set in setters {
            set(&mut value);
        }
        value
    };

    let mut values = vec![with(&[]), with(setters)];
    values.extend(setters.chunks(1).map(with));
    assert_sent(name, &values);
}

fn assert_sent<T: Debug + Serialize + DeserializeOwned>(name: &str, values: &[T]) {
    let oldest: Vec<_> = values.iter().map(codec::encode).collect();
    assert_golden(&format!("sent_{name}"), &codec::encode(&oldest));

    let messages: Vec<_> = values.iter().map(codec::encode_message).collect();
    assert_golden(&format!("sent_{name}_{}", protocol::PREVIOUS), &codec::encode(&messages));

    for encodings in [oldest, messages] {
        let decoded: Vec<T> = encodings.iter().map(|bytes| codec::decode(bytes).unwrap()).collect();
        assert_eq!(format!("{decoded:?}"), format!("{values:?}"));
    }
}

fn order_id() -> OrderId {
    "order-1".parse().unwrap()
}

fn tea() -> PromotionId {
    "tea".parse().unwrap()
}

fn items() -> Items {
    sum_items([(tea(), 2)]).unwrap()
}

fn keys() -> Vec<RequestKey> {
    vec![RequestKey { name: "card".to_owned(), value: "4242".to_owned() }]
}

fn totals() -> StatedTotals {
    [Some(LineTotal { cents: 70_000, currency: Currency::new("EUR").unwrap() })].into()
}

fn order() -> Order {
    let first = SubOrder {
        order_id: order_id(),
        buyer: None,
        items: [].into_iter().collect(),
        granted_at: AT,
        pay_by: AT,
        state: OrderState::Held,
        cart: None,
        as_granted: None,
        prices: Prices::new(),
        extras: None,
        refund: None,
    };
    Order::join(first, [])
}

fn promotion() -> Promotion {
    Promotion {
        id: tea(),
        terms: Terms::default().into(),
        created_terms: Terms::default().into(),
        counters: Counters::offered(300),
        stopped: false,
        closed: None,
        version: 1,
        created_at: AT,
        revenue: Revenue::default(),
        called_off_at: None,
    }
}

fn kept() -> Kept {
    Kept { units: 5, order_id: order_id(), promotion_id: tea() }
}

fn report() -> NodeReport {
    NodeReport {
        node_id: 2,
        info: NodeInfo::default(),
        cluster_id: "93f7".to_owned(),
        incarnation: 1,
        version: "0.10.0".to_owned(),
        started_at: AT.0,
        draining: false,
        fault: None,
        fenced: None,
        groups: Vec::new(),
        catching_up: None,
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
    }
}

#[test]
fn a_grab_keeps_its_encoding() {
    let grab = Grab::new(
        order_id(),
        "alice".parse().unwrap(),
        [203, 0, 113, 9].into(),
        Channel::Web,
        items(),
    );

    assert_sent_with(
        "grab",
        &grab,
        &[
            |grab| grab.caller_limits.per_pin = Some(3),
            |grab| grab.wait = true,
            |grab| grab.keys = keys(),
            |grab| {
                let replace = Replace { revision: NonZeroU64::MAX, totals: totals() };
                grab.replace = Some(Box::new(replace));
            },
            |grab| {
                let sku = ItemSku { promotion_id: tea(), sku_id: "green".parse().unwrap() };
                grab.skus = vec![sku];
            },
            |grab| grab.is_cart_item = true,
            |grab| grab.has_unknown_channel = true,
        ],
    );
}

#[test]
fn a_change_of_an_order_keeps_its_encoding() {
    let change = OrderChange {
        order_id: order_id(),
        promotion_hint: None,
        items: Items::new(),
        reason: ReturnReason::User,
        refund: false,
        restock: true,
        pay_by: None,
        pin: None,
        exchange: None,
        keep_price: false,
        to_front: false,
    };

    assert_sent_with(
        "order_change",
        &change,
        &[
            |change| change.promotion_hint = Some(tea()),
            |change| change.items = items(),
            |change| change.refund = true,
            |change| change.restock = false,
            |change| change.pay_by = Some(AT),
            |change| change.pin = "bob".parse().ok(),
            |change| change.exchange = Some(Exchange { take: items(), keys: keys() }),
            |change| change.keep_price = true,
            |change| change.to_front = true,
        ],
    );
}

#[test]
fn a_change_of_a_promotion_keeps_its_encoding() {
    assert_sent_with(
        "promotion_change",
        &PromotionChange::default(),
        &[
            |change| change.expected_version = Some(4),
            |change| change.add_quantity = Some(-5),
            |change| change.title = Some("Tea".to_owned()),
            |change| change.starts_at = Some(None),
            |change| change.ends_at = Some(Some(AT)),
            |change| change.limits = Some(Limits { per_pin: Some(2), ..Limits::default() }),
            |change| change.rate = Some(None),
            |change| change.payment_timeout_ms = Some(70_000),
            |change| change.channels = Some(Channels::ALL),
            |change| change.price = Some(None),
            |change| change.waiting_list = Some(Some(WaitingList::of(9))),
            |change| change.draw_at = Some(AT),
            |change| change.pools = Some(vec![tea()]),
            |change| {
                let rate = CallerRate { window_ms: 1_000, per_pin: Some(1), per_ip: None };
                change.caller_rate = Some(Some(rate));
            },
            |change| change.imported_quantity = Some(300),
            |change| change.sku_ids = Some(vec!["green".to_owned()]),
            |change| change.kind = Some(7),
            |change| change.caps_remaining = true,
        ],
    );
}

#[test]
fn the_other_commands_keep_their_encoding() {
    let confirm =
        |payment| Command::Confirm { order_id: order_id(), promotion_hint: None, payment };
    let cancel = |scope| Command::Cancel {
        order_id: order_id(),
        reason: ReturnReason::User,
        refund: false,
        promotion_ids: vec![tea()],
        promotion_hint: None,
        scope,
    };
    let list = |search| Command::ListPromotions { state: None, after: None, limit: 9, search };
    let search = PromotionSearch { from: Some(AT), to: None, text: "tea".to_owned() };

    let commands = [
        confirm(None),
        confirm(Some(Box::new(Payment { items: items(), totals: totals() }))),
        cancel(None),
        cancel(Some(CancelScope::Missing(vec![tea()]))),
        list(None),
        list(Some(Box::new(search))),
        confirm(None).audited(Some("ops")),
        confirm(None).as_recovery(Some("ops")),
    ];
    assert_sent("commands", &commands);
}

#[test]
fn the_responses_to_a_grab_and_a_settle_keep_their_encoding() {
    let granted = Granted {
        order_id: order_id(),
        replayed: true,
        pay_by: AT,
        items: [].into_iter().collect(),
        prices: Prices::new(),
        current: None,
    };
    assert_sent_with(
        "granted",
        &granted,
        &[|granted| {
            granted.current = Some(Box::new(CurrentOrder { order: order(), is_changed: true }));
        }],
    );

    let settlement = Settlement {
        sold: SettledLines::new(),
        unsold: SettledLines::new(),
        order: order(),
        unsold_reasons: None,
    };
    assert_sent_with(
        "settlement",
        &settlement,
        &[|settlement| {
            settlement.unsold_reasons = Some(vec![(tea(), UnsoldReason::PaymentTooLate)]);
        }],
    );
}

#[test]
fn the_reads_of_a_promotion_keep_their_encoding() {
    let view = PromotionView {
        promotion: promotion(),
        attempts: 3,
        waiting: None,
        pool_remaining: None,
        kept: None,
        pools: None,
    };
    assert_sent_with(
        "promotion_view",
        &view,
        &[
            |view| view.waiting = Some(4),
            |view| view.pool_remaining = Some(300),
            |view| view.kept = Some(kept()),
            |view| {
                let pool = Source {
                    closed: None,
                    is_stopped: true,
                    starts_at: Some(AT),
                    ends_at: None,
                    has_channel: true,
                    pending_draw_at: None,
                    remaining: 7,
                    free_units: 2,
                };
                view.pools = Some(vec![Some(pool), None]);
            },
        ],
    );

    let read = StaleRead {
        promotion: Some(promotion()),
        applied_index: 70_000,
        lag_entries: 1,
        leader_heard_ms: Some(20),
        waiting: None,
        pool_remaining: None,
        kept: None,
    };
    assert_sent_with(
        "stale_read",
        &read,
        &[
            |read| read.waiting = Some(4),
            |read| read.pool_remaining = Some(300),
            |read| read.kept = Some(kept()),
        ],
    );
}

#[test]
fn a_flow_keeps_its_encoding() {
    let record = FlowRecord::Checkpoint { digest: 7, at: AT };
    let flow = Flow { cursor: 70_000, shard: ShardId(3), index: 1, record, posting: None };

    assert_sent_with(
        "flow",
        &flow,
        &[|flow| {
            let amounts = [].into_iter().collect();
            flow.posting =
                Some(Box::new(Posting { order_id: order_id(), amounts, refund: None, at: AT }));
        }],
    );
}

#[test]
fn a_report_keeps_its_encoding() {
    fn named<T>(value: T) -> BTreeMap<String, T> {
        [("name".to_owned(), value)].into()
    }

    assert_sent_with(
        "report",
        &report(),
        &[
            |report| report.catching_up = Some("it is behind".to_owned()),
            |report| report.snapshot_progress = Some(70_000),
            |report| {
                report.certificate = Some(CertificateExpiry { name: "peer".to_owned(), at: AT });
            },
            |report| report.sinks = Some(named(UnixMs(7))),
            |report| report.archivers = Some(named(UnixMs(8))),
            |report| {
                report.memory =
                    Some(MemoryStatus { needed_bytes: 3, budget_bytes: 4, is_full: false });
            },
            |report| report.disk = Some(DiskStatus { free_bytes: 5, is_full: true }),
            |report| {
                let mode = SiteMode::default();
                report.sites =
                    Some(SiteStatus { mode, needs_confirmation: true, other_dc_seen_at: None });
            },
            |report| report.sink_lags_ms = Some(named(9)),
            |report| report.self_check = Some(SelfCheck::default()),
            |report| report.health = Some(NodeHealth::default()),
            |report| report.settings = Some(named("true".to_owned())),
        ],
    );
}

#[test]
fn the_messages_of_a_recovery_keep_their_encoding() {
    let fence = |lost_orders_in| RecoverRequest::Fence {
        incarnation: 3,
        attempt: 7,
        history: None,
        lost_orders_in,
    };
    assert_sent("fence", &[fence(None), fence(Some(2))]);

    let state = SurvivorState {
        report: report(),
        history: "93f7".to_owned(),
        cluster: Cluster::default(),
        ends: Vec::new(),
        alive_peers: vec![1],
        is_fenced: false,
        exclusion: None,
        successor: None,
        lost_orders_in: None,
    };
    assert_sent_with(
        "survivor_state",
        &state,
        &[
            |state| state.successor = Some("93f8".to_owned()),
            |state| state.lost_orders_in = Some(2),
        ],
    );
}

#[test]
fn heartbeats_and_vote_requests_keep_their_encoding() {
    let heartbeat = NodeHeartbeat {
        lease_ms: 200,
        is_memory_full: None,
        unused: None,
        uptime: None,
        is_disk_full: None,
        health: None,
    };
    assert_sent_with(
        "heartbeat",
        &heartbeat,
        &[
            |heartbeat| heartbeat.is_memory_full = Some(true),
            |heartbeat| heartbeat.uptime = Some(UptimeRecord { served_at: AT, held_until: AT }),
            |heartbeat| heartbeat.is_disk_full = Some(true),
            |heartbeat| heartbeat.health = Some(PeerHealth::default()),
        ],
    );

    let requests = [None, Some(Vote::new_committed(300, 2))].map(|leadership_transfer_from| {
        let election = VoteRequest::new(Vote::new(301, 3), None);
        RequestVote::of(&VoteRequest { leadership_transfer_from, ..election })
    });
    assert_sent("vote_request", &requests);
}
