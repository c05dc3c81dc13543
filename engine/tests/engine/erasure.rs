//! Erasing a buyer on sixteen shards: no event, flow or snapshot keeps the account, steps are
//! bounded, and a follower reaches the leader's state.

use std::collections::BTreeSet;
use std::net::IpAddr;

use bytes::Bytes;
use proptest::prelude::*;
use qiang_engine::change::{ChangeEvent, change_set_until, events_in};
use qiang_engine::erasure::{ERASED_IP, ERASED_PINS_SHARD, ErasedPins, PinHash};
use qiang_engine::executor::SingleThread;
use qiang_engine::promotion::{Limits, Terms};
use qiang_engine::shard::DecisionContext;
use qiang_engine::{
    Answer, ChangeSet, Command, FlowRecord, Pin, Replica, Shard, ShardIndex, UnixMs, codec,
};

use crate::changes::{Leader, change, commands, confirm, refund};
use crate::old_logs::stored_entry;
use crate::support::{DrivenShard, create, grab, ip, order_id, pin, promotion_id};

/// The address of all grabs in `commands`.
const IP: [u8; 4] = [1, 2, 3, 4];

fn erase(account: &str) -> Command {
    Command::ErasePin { pin: pin(account), is_resumed: false, may_complete: true }
}

/// A leader and its log.
struct Cluster {
    leader: Leader,
    /// The state before the log.
    base: Replica,
    log: Vec<(u64, Bytes)>,
}

impl Cluster {
    fn new() -> Self {
        let leader = Leader::with_promotions();
        let base = leader.driver.replica().clone();
        let log = Vec::new();
        Cluster { leader, base, log }
    }

    fn decide(&mut self, commands: &[Command]) -> Vec<ChangeEvent> {
        let Some(bytes) = self.leader.decide(commands) else {
            return Vec::new();
        };
        self.log.push((self.leader.driver.index, bytes.clone()));
        events_in(&bytes).unwrap()
    }

    /// Runs all steps of an erasure. Returns the order ids of each step's event.
    fn erase(&mut self, account: &str) -> Vec<Vec<String>> {
        let step = || match &self.decide(&[erase(account)])[..] {
            [] => None,
            [ChangeEvent::BuyerErased(event)] => {
                Some(event.ids.order_ids.iter().map(ToString::to_string).collect())
            }
            events => panic!("not one event: {events:?}"),
        };
        std::iter::from_fn(step).collect()
    }

    fn state(&self) -> &Replica {
        self.leader.driver.replica()
    }

    fn erased_pins(&self) -> &ErasedPins {
        self.state().shard(ERASED_PINS_SHARD).erased_pins()
    }

    /// All events as readers see them.
    fn events(&self) -> String {
        let mut events = Vec::new();
        for (index, bytes) in &self.log {
            for mut event in events_in(bytes).unwrap() {
                self.erased_pins().redact_event(*index, &mut event);
                events.push(event);
            }
        }
        format!("{events:?}")
    }

    /// The buyers that the flows show.
    fn buyers_in_flows(&self) -> Vec<(Pin, Option<IpAddr>)> {
        let mut buyers = Vec::new();
        for (index, bytes) in &self.log {
            for (_, record) in ChangeSet::decode(bytes).unwrap().records() {
                let mut record = record.clone();
                self.erased_pins().redact_flow(*index, &mut record);
                buyers.extend(match record {
                    FlowRecord::Granted(granted) | FlowRecord::GrantedTogether(granted) => {
                        Some((granted.pin, Some(granted.ip)))
                    }
                    FlowRecord::OrderChanged(changed) => changed.pin.map(|(_, to)| (to, None)),
                    _ => None,
                });
            }
        }
        buyers
    }

    fn snapshot(&self) -> Vec<u8> {
        let mut saved = Vec::new();
        self.state().clone().save(&mut saved, &SingleThread).unwrap();
        saved
    }
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn nothing_shows_an_erased_account(commands in commands(), batch in 1..20_usize) {
        let mut cluster = Cluster::new();
        for commands in commands.chunks(batch) {
            cluster.decide(commands);
        }
        // The orders that were handed over to bob stay open.
        let orders = cluster.state().shards().flat_map(Shard::orders);
        let own = orders.filter(|order| order.buyer.as_ref().unwrap().pin == pin("alice"));
        let mut last_batch: Vec<_> = own.map(|order| confirm(order.order_id.as_str())).collect();
        let bobs = cluster.events().matches("\"bob\"").count();
        let before = cluster.state().clone();
        // The first step shares its entry with events that name the account.
        last_batch.push(erase("alice"));
        let events = cluster.decide(&last_batch);
        let (index, entry) = cluster.log.last().unwrap().clone();
        prop_assert_eq!(cluster.erase("alice"), Vec::<Vec<String>>::new());

        // Every order was granted to alice.
        let ids = |order: qiang_engine::order::SubOrder| order.order_id;
        let all: BTreeSet<_> = before.shards().flat_map(Shard::orders).map(ids).collect();
        let erased = events.iter().filter_map(|event| match event {
            ChangeEvent::BuyerErased(event) => Some(event.ids.order_ids.clone()),
            _ => None,
        });
        let expected = (!all.is_empty()).then(|| all.into_iter().collect::<Vec<_>>());
        prop_assert_eq!(erased.collect::<Vec<_>>(), Vec::from_iter(expected));

        let shown = cluster.events();
        prop_assert!(!shown.contains("alice") && !shown.contains("1.2.3.4"), "{}", shown);
        prop_assert_eq!(shown.matches("\"bob\"").count(), bobs);
        for (account, from) in cluster.buyers_in_flows() {
            prop_assert!(account != pin("alice") && from != Some(IP.into()));
        }
        let saved = cluster.snapshot();
        prop_assert!(!contains(&saved, b"alice") && !contains(&saved, &IP));

        let loaded = Replica::load(&mut saved.as_slice(), 5, &SingleThread).unwrap();
        prop_assert!(loaded.shards().eq(cluster.state().shards()));
        let mut follower = cluster.base.clone();
        follower.apply_entries(&cluster.log, &SingleThread).unwrap();
        prop_assert!(follower.shards().eq(cluster.state().shards()));

        // A restore to any event erases all sub-orders or none.
        for position in (0..).take(events.len()) {
            let mut cut = before.clone();
            cut.apply_change_set(index, &change_set_until(&entry, position).unwrap()).unwrap();
            let orders = cut.shards().flat_map(Shard::orders);
            let ips: BTreeSet<_> = orders.map(|order| order.buyer.unwrap().ip).collect();
            prop_assert_eq!(ips.len(), 1);
        }
    }
}

#[test]
fn an_account_with_many_carts_is_erased_in_bounded_steps() {
    let mut cluster = Cluster::new();
    let names = ["P", "Q", "R"];
    cluster.decide(&names.map(|name| create(name, 10_000)));
    let ids: BTreeSet<String> = (0..900).map(|number| format!("o-{number}")).collect();
    for (number, id) in ids.iter().enumerate() {
        // Some orders lack the first promotion, so their erasure cuts the others' chains.
        let items = &names.map(|name| (name, 1))[number % 3..];
        cluster.decide(&[Command::Grab(grab(id, "alice", "1.2.3.4", items)), confirm(id)]);
    }
    let steps = cluster.erase("alice");
    assert!(steps.len() > 3 && steps.iter().all(|step| step.len() <= 256));
    let mut erased = steps.concat();
    erased.sort();
    assert_eq!(erased, Vec::from_iter(ids), "each order once");
    assert!(!contains(&cluster.snapshot(), b"alice"));
}

#[test]
fn an_account_that_buys_again_is_shown_from_then_on() {
    let mut cluster = Cluster::new();
    let buy = |id, from| Command::Grab(grab(id, "alice", from, &[("A", 1)]));
    cluster.decide(&[buy("old", "1.2.3.4"), refund("old")]);
    cluster.decide(&[erase("alice")]);
    cluster.decide(&[erase("alice"), buy("new", "5.6.7.8")]);
    let expected = [(Pin::erased(), Some(ERASED_IP)), (pin("alice"), Some(ip("5.6.7.8")))];
    assert_eq!(cluster.buyers_in_flows(), expected);
}

#[test]
fn a_former_owner_is_redacted_although_no_order_names_it() {
    let mut cluster = Cluster::new();
    cluster.decide(&[
        Command::Grab(grab("o", "alice", "1.2.3.4", &[("A", 1), ("D", 1)])),
        change("o", &[], true, Some("bob")),
        change("o", &[], true, Some("carol")),
    ]);
    assert!(cluster.erase("bob").is_empty());
    let shown = cluster.events();
    assert!(!shown.contains("bob"), "{shown}");
    assert!(["alice", "1.2.3.4", "carol"].iter().all(|kept| shown.contains(kept)));
}

#[test]
fn a_hand_over_in_the_batch_of_the_first_step_is_redacted() {
    let mut cluster = Cluster::new();
    cluster.decide(&[
        Command::Grab(grab("o", "alice", "1.2.3.4", &[("A", 1)])),
        change("o", &[], true, Some("bob")),
    ]);
    let first_step = Command::ErasePin { pin: pin("bob"), is_resumed: false, may_complete: false };
    cluster.decide(&[change("o", &[], true, Some("carol")), first_step]);
    let through = cluster.erased_pins().through(PinHash::of("bob"));
    assert_eq!(through, None, "this step cannot cover its own entry");
    cluster.decide(&[erase("bob")]);
    let shown = cluster.events();
    assert!(!shown.contains("bob") && shown.contains("carol"), "{shown}");
}

#[test]
fn erased_units_count_towards_no_ipv6_network() {
    let mut driven = DrivenShard::new(1);
    let limits = Limits { per_ip: Some(1), ipv6_prefix: Some(64), ..Limits::default() };
    let create = Command::CreatePromotion {
        promotion_id: promotion_id("A"),
        quantity: 9,
        terms: Box::new(Terms { limits, ..Terms::default() }),
    };
    let buy = |id, account| Command::Grab(grab(id, account, "::1", &[("A", 1)]));
    for command in [create, buy("o-1", "alice"), confirm("o-1"), erase("alice")] {
        driven.at(1_000, &command).unwrap();
    }
    let granted = driven.at(1_000, &buy("o-2", "bob"));
    std::assert_matches!(granted, Ok(Answer::Granted(_)));
}

#[test]
fn a_replica_that_misses_an_erasure_has_another_digest() {
    let mut driven = DrivenShard::new(1);
    let buy = Command::Grab(grab("o", "alice", "1.2.3.4", &[("A", 1)]));
    for command in [create("A", 1), buy, confirm("o")] {
        driven.at(1_000, &command).unwrap();
    }
    let mut digests = BTreeSet::from([driven.shard.digest()]);
    for _ in 0..2 {
        driven.at(1_000, &erase("alice")).unwrap();
        assert!(digests.insert(driven.shard.digest()));
    }
    assert!(driven.shard.order(&order_id("o")).unwrap().buyer.unwrap().pin.is_erased());
}

#[test]
fn only_the_binary_encoding_accepts_the_placeholder() {
    let erased = Pin::erased();
    assert!(Pin::new(erased.as_str()).is_err());
    assert_eq!(codec::decode::<Pin>(&codec::encode(&erased)).unwrap(), erased);
    let text = serde::de::value::StrDeserializer::<serde::de::value::Error>::new(erased.as_str());
    assert!(<Pin as serde::Deserialize>::deserialize(text).is_err());
}

#[test]
fn a_snapshot_with_an_erased_buyer_loads_as_it_was_written() {
    let mut driven = DrivenShard::new(1);
    let buy = Command::Grab(grab("o", "alice", "1.2.3.4", &[("A", 1)]));
    for command in [create("A", 1), buy, confirm("o"), erase("alice"), erase("alice")] {
        let context = DecisionContext { log_index: 7, ..DecisionContext::at(UnixMs(1_000)) };
        driven.execute(&command, &context).unwrap();
    }

    // The stored promotion is older than the count of revenue, so only the orders are the same.
    let stored = stored_entry("snapshot_with_erasure");
    let mut loaded = Replica::load(&mut &stored[..], 2, &SingleThread).unwrap();
    assert!(loaded.shard(ShardIndex(0)).orders().eq(driven.shard.orders()));
    let mut saved = Vec::new();
    loaded.save(&mut saved, &SingleThread).unwrap();
    assert_eq!(saved, stored);

    let hash = PinHash::of("alice");
    assert_eq!(loaded.shard(ShardIndex(0)).erased_pins().through(hash), Some(7));
    // The output of `printf qiang-erased:alice | sha256sum`.
    assert_eq!(
        hash.to_string(),
        "165e069ea8e344c18dce601a3c03c92c594992acaded3a85cbeee45aefea90c1"
    );
}
