//! The stored format of records (version 1) and change sets (versions 1 and 2). Each kind has one
//! hex file under `tests/golden/records`. Every later version must decode these bytes to these
//! values.

use std::collections::BTreeSet;
use std::sync::Arc;

use qiang_engine::change_set::{ChangeSet, ChangeSetId, ShardRecords};
use qiang_engine::codec::{self, DecodeError};
use qiang_engine::erasure::{ErasedOrder, OrdersErased, PinErased, PinHash};
use qiang_engine::keys::OrderKey;
use qiang_engine::money::{
    Amount, Coverage, Currency, Posting, Refund, RefundedAmount, Revenue, RevenueCounted, Total,
};
use qiang_engine::order::legacy::{Told, TwoPhaseCommit};
use qiang_engine::order::{
    AsGranted, Buyer, CartRole, GrantedItem, Item, Items, OrderExtras, OrderState, Prices,
    ReturnReason, SubOrder, SubOrderLink, UnitPrice,
};
use qiang_engine::promotion::{
    Channel, Channels, CloseReason, Counters, Limits, Price, Promotion, Rate, Terms,
};
use qiang_engine::record::{CallOff, GrantRecord, OrderChanged, PromotionChanged, ReturnedFrom};
use qiang_engine::{FlowRecord, ShardIndex, TryId, UnixMs};
use qiang_testkit::golden;

use crate::support::{RECORDS, ip, order_id, pin, promotion_id};

const AT: UnixMs = UnixMs(1_750_000_000_123);

fn terms() -> Terms {
    Terms {
        kind: 7,
        title: "Phone −500".into(),
        sku_ids: vec!["100012043978".into(), "sku-2".into()],
        starts_at: Some(UnixMs(1_750_000_000_000)),
        ends_at: Some(UnixMs(1_760_000_000_000)),
        limits: Limits {
            per_order: Some(2),
            per_pin: None,
            per_ip: Some(4_000_000_000),
            unpaid_per_pin: None,
            ipv6_prefix: None,
            ..Limits::default()
        },
        rate: Some(Rate { window_ms: 60_000, attempts: 70_000 }),
        payment_timeout_ms: 1_200_000,
        channels: [Channel::App, Channel::Web].into_iter().collect::<Channels>(),
        price: Some(Price {
            original_cents: 499_900,
            promotion_cents: 449_900,
            currency: "CNY".into(),
        }),
        ..Terms::default()
    }
}

fn item(promotion: &str, quantity: u32) -> Item {
    Item { promotion_id: promotion_id(promotion), quantity }
}

fn granted_item(promotion: &str, quantity: u32, remaining: u64) -> GrantedItem {
    GrantedItem { promotion_id: promotion_id(promotion), quantity, remaining }
}

fn first_shard() -> SubOrderLink {
    SubOrderLink {
        legacy: Some(Box::new(TwoPhaseCommit {
            try_id: TryId(0x0123_4567_89ab_cdef),
            tentative_until: UnixMs(AT.0 + 3_000),
            told: Told::Nothing,
        })),
        role: CartRole::First {
            items: [granted_item("A", 1, 0), granted_item("B", 2, 0)].into_iter().collect(),
        },
    }
}

/// The first sub-order of an order that was decided on all its shards at once.
fn together() -> SubOrderLink {
    SubOrderLink {
        legacy: None,
        role: CartRole::First {
            items: [granted_item("A", 1, 99), granted_item("B", 2, 7)].into_iter().collect(),
        },
    }
}

fn order(state: OrderState) -> SubOrder {
    SubOrder {
        order_id: order_id("order-0000000001"),
        buyer: Some(Buyer { pin: pin("alice"), ip: ip("2001:db8::7"), channel: Channel::Wechat }),
        items: [granted_item("A", 1, 99)].into_iter().collect(),
        granted_at: AT,
        pay_by: UnixMs(AT.0 + 1_200_000),
        state,
        cart: Some(Box::new(first_shard())),
        as_granted: None,
        prices: Prices::new(),
        extras: None,
        refund: None,
    }
}

/// An order that has another pin and fewer units than it was granted with.
fn changed_order(cart: Option<Box<SubOrderLink>>) -> SubOrder {
    let as_granted =
        AsGranted { pin: pin("bob"), items: [granted_item("A", 3, 97)].into_iter().collect() };
    SubOrder {
        cart,
        as_granted: Some(Box::new(as_granted)),
        ..order(OrderState::Confirmed { at: AT })
    }
}

fn lines() -> Items {
    [item("A", 1), item("B", 300)].into_iter().collect()
}

/// One example of each kind of record, and of each variant of its fields.
pub fn examples() -> Vec<(&'static str, FlowRecord)> {
    let promotion = Promotion {
        id: promotion_id("A"),
        terms: terms().into(),
        created_terms: Terms::default().into(),
        counters: Counters::offered(2_147_483_648),
        stopped: false,
        closed: None,
        version: 1,
        created_at: AT,
        revenue: Revenue::default(),
        called_off_at: None,
    };
    let changed = PromotionChanged {
        promotion_id: promotion_id("A"),
        terms_before: Some(Terms::default().into()),
        terms_after: Some(terms().into()),
        add_quantity: -50,
        stopped_before: false,
        stopped_after: true,
        at: AT,
    };
    let granted = |ip_text: &str, cart| {
        FlowRecord::Granted(GrantRecord {
            order_id: order_id("order-0000000001"),
            pin: pin("alice"),
            ip: ip(ip_text),
            channel: Channel::Qq,
            items: lines(),
            at: AT,
            pay_within_ms: 1_200_000,
            cart,
            revision: None,
        })
    };
    let other_shard = SubOrderLink {
        role: CartRole::Other { first_promotion: promotion_id("Z") },
        ..first_shard()
    };
    let returned = |reason, from| FlowRecord::Returned {
        order_id: order_id("o-1"),
        lines: lines(),
        reason,
        missing: Vec::new(),
        from,
        at: AT,
    };
    let confirmed =
        |from| FlowRecord::Confirmed { order_id: order_id("o-1"), lines: lines(), from, at: AT };
    let o_1 = || order_id("o-1");
    let closed = |reason, before| FlowRecord::PromotionClosed {
        promotion_id: promotion_id("A"),
        reason,
        before,
        at: AT,
    };
    let forgotten = vec![
        order(OrderState::Confirmed { at: AT }),
        SubOrder {
            buyer: None,
            cart: None,
            ..order(OrderState::Returned { at: AT, reason: ReturnReason::Stock })
        },
    ];
    vec![
        ("promotion_created", FlowRecord::PromotionCreated { promotion: Box::new(promotion) }),
        ("promotion_changed", FlowRecord::PromotionChanged(Box::new(changed))),
        ("promotion_closed", closed(CloseReason::Ended, None)),
        ("promotion_closed_again", closed(CloseReason::Deleted, Some((CloseReason::Ended, AT)))),
        ("granted", granted("203.0.113.9", None)),
        ("granted_at_home", granted("2001:db8::7", Some(Box::new(first_shard())))),
        ("granted_at_guest", granted("203.0.113.9", Some(Box::new(other_shard)))),
        (
            "granted_together",
            match granted("203.0.113.9", Some(Box::new(together()))) {
                FlowRecord::Granted(granted) => FlowRecord::GrantedTogether(granted),
                other => other,
            },
        ),
        (
            "sealed",
            FlowRecord::Sealed {
                order_id: o_1(),
                lines: lines(),
                pay_by: UnixMs(AT.0 + 60_000),
                pay_by_before: UnixMs(AT.0 + 1_200_000),
                items: [granted_item("A", 1, 99), granted_item("Z", 2, 1_000_000)]
                    .into_iter()
                    .collect(),
                at: AT,
            },
        ),
        ("confirmed", confirmed(OrderState::Held)),
        ("confirmed_at_guest", confirmed(OrderState::Tentative)),
        ("returned", returned(ReturnReason::User, ReturnedFrom::Held)),
        ("returned_expired", returned(ReturnReason::Expired, ReturnedFrom::Tentative)),
        ("returned_refund", returned(ReturnReason::Stock, ReturnedFrom::Confirmed { at: AT })),
        (
            "returned_unknown",
            returned(
                ReturnReason::Downstream,
                ReturnedFrom::Unknown { promotion_id: promotion_id("A") },
            ),
        ),
        ("undone", FlowRecord::Undone { try_id: TryId(u64::MAX), order: None, at: AT }),
        (
            "undone_with_order",
            FlowRecord::Undone {
                try_id: TryId(5),
                order: Some(Box::new(order(OrderState::Tentative))),
                at: AT,
            },
        ),
        (
            "told",
            FlowRecord::Told {
                order_id: o_1(),
                before: Told::Sealed,
                after: Told::Returned,
                at: AT,
            },
        ),
        (
            "forgotten",
            FlowRecord::Forgotten { orders: forgotten, tries: vec![(TryId(5), AT)], at: AT },
        ),
        ("checkpoint", FlowRecord::Checkpoint { digest: 0xfedc_ba98_7654_3210, at: AT }),
    ]
}

/// Examples of the kinds and variants that were added later.
fn later_examples() -> Vec<(&'static str, FlowRecord)> {
    let mut with_unpaid = terms();
    with_unpaid.limits.unpaid_per_pin = Some(2);
    let mut households = terms();
    households.limits.ipv6_prefix = Some(64);
    let plain = PromotionChanged {
        promotion_id: promotion_id("A"),
        terms_before: None,
        terms_after: None,
        add_quantity: 0,
        stopped_before: false,
        stopped_after: false,
        at: AT,
    };
    vec![
        (
            "order_changed",
            FlowRecord::OrderChanged(Box::new(OrderChanged {
                order_id: order_id("o-1"),
                lines: [item("A", 1)].into_iter().collect(),
                order_lines: lines(),
                state: OrderState::Held,
                pay_by: Some((AT, UnixMs(AT.0 + 60_000))),
                pin: Some((pin("alice"), pin("bob"))),
                at: AT,
            })),
        ),
        (
            "promotion_changed_unpaid",
            FlowRecord::PromotionChanged(Box::new(PromotionChanged {
                terms_after: Some(Arc::new(with_unpaid)),
                ..plain.clone()
            })),
        ),
        (
            "forgotten_changed",
            FlowRecord::Forgotten {
                orders: vec![changed_order(None), changed_order(Some(Box::new(first_shard())))],
                tries: Vec::new(),
                at: AT,
            },
        ),
        (
            "promotion_reopened",
            FlowRecord::PromotionReopened {
                changed: Box::new(PromotionChanged {
                    terms_before: Some(terms().into()),
                    terms_after: Some(Arc::new(households)),
                    ..plain
                }),
                ended_at: UnixMs(AT.0 - 60_000),
            },
        ),
        (
            "promotion_forgotten",
            FlowRecord::PromotionForgotten {
                promotion: Box::new(Promotion {
                    id: promotion_id("A"),
                    terms: terms().into(),
                    created_terms: Arc::default(),
                    counters: Counters::offered(100),
                    stopped: false,
                    closed: Some((CloseReason::Deleted, UnixMs(AT.0 - 60_000))),
                    version: 2,
                    created_at: UnixMs(AT.0 - 90_000),
                    revenue: Revenue::default(),
                    called_off_at: None,
                }),
                at: AT,
            },
        ),
        (
            "promotion_called_off",
            FlowRecord::PromotionCalledOff(CallOff {
                promotion_id: promotion_id("A"),
                refund: true,
                ends: false,
                at: AT,
                cutoff: None,
            }),
        ),
        (
            "forgotten_priced",
            FlowRecord::Forgotten {
                orders: vec![SubOrder {
                    cart: None,
                    prices: [terms().price.as_ref().and_then(UnitPrice::of)].into(),
                    ..order(OrderState::Confirmed { at: AT })
                }],
                tries: Vec::new(),
                at: AT,
            },
        ),
    ]
}

fn erasure_examples() -> Vec<(&'static str, FlowRecord)> {
    let orders = OrdersErased {
        pin: pin("alice"),
        orders: vec![ErasedOrder { before: changed_order(None), was_granted_to_pin: false }],
        first_order: order_id("o-1"),
        order_count: 2,
        at: AT,
    };
    let account =
        PinErased { hash: PinHash::of("alice"), through: 70_000, before: Some(9), at: AT };
    vec![
        ("orders_erased", FlowRecord::OrdersErased(Box::new(orders))),
        ("pin_erased", FlowRecord::PinErased(Box::new(account))),
    ]
}

/// The records of money, and the values that hold it.
fn money_examples() -> Vec<(&'static str, FlowRecord)> {
    let total = Total {
        currency: Currency::new("CNY").unwrap(),
        paid: 70_000.into(),
        refunded: 500.into(),
    };
    let refund = Some(Box::new(Refund {
        confirmed_at: Some(AT),
        amounts: [RefundedAmount {
            promotion_id: promotion_id("A"),
            currency: total.currency,
            cents: 1_500.into(),
        }]
        .into(),
    }));
    let posting = Posting {
        order_id: order_id("o-1"),
        amounts: [Amount { promotion_id: promotion_id("A"), total, moved: 0 }].into(),
        refund: refund.clone(),
        at: AT,
    };
    let counted = RevenueCounted {
        promotion_id: promotion_id("A"),
        before: Revenue::default(),
        after: Revenue::of([total], Coverage::Incomplete),
        at: AT,
    };
    let Some((_, FlowRecord::PromotionCreated { mut promotion })) = examples().into_iter().next()
    else {
        panic!("the first example creates a promotion");
    };
    promotion.revenue = Revenue::of([total], Coverage::Complete);
    let refunded = FlowRecord::Forgotten {
        orders: vec![SubOrder { refund, ..changed_order(None) }],
        tries: Vec::new(),
        at: AT,
    };
    vec![
        ("booked", FlowRecord::Posted(posting)),
        ("revenue_counted", FlowRecord::RevenueCounted(Box::new(counted))),
        ("promotion_forgotten_with_revenue", FlowRecord::PromotionForgotten { promotion, at: AT }),
        ("forgotten_refunded", refunded),
    ]
}

#[test]
fn records_of_version_1_decode_and_encode_as_they_were_written() {
    for (name, record) in
        [examples(), later_examples(), erasure_examples(), money_examples()].concat()
    {
        let bytes = golden(RECORDS, name, &codec::encode(&record));
        assert_eq!(codec::decode::<FlowRecord>(&bytes).unwrap(), record, "{name} decoded");
        assert_eq!(codec::encode(&record), bytes, "{name} encoded");
    }
}

#[test]
fn records_of_protocol_16_decode_and_encode_as_they_were_written() {
    let amount = |id, paid: u64, moved| Amount {
        promotion_id: promotion_id(id),
        total: Total {
            currency: Currency::new("CNY").unwrap(),
            paid: paid.into(),
            refunded: 0.into(),
        },
        moved,
    };
    let exchange = FlowRecord::Posted(Posting {
        order_id: order_id("o-1"),
        amounts: vec![amount("A", 0, -3_000), amount("B", 4_000, 3_000)].into(),
        refund: None,
        at: AT,
    });
    let bytes = golden(RECORDS, "booked_exchange", &codec::encode(&exchange));
    assert_eq!(codec::decode::<FlowRecord>(&bytes).unwrap(), exchange);
    assert_eq!(codec::encode(&exchange), bytes);

    let listing = qiang_engine::waiting_list::Listing {
        in_draw: false,
        served: true,
        is_offer: true,
        is_shrunk: true,
        served_units: Some(300),
    };
    let bytes = golden(RECORDS, "listing_with_served_units", &codec::encode(&listing));
    assert_eq!(codec::decode(&bytes).ok(), Some(listing));
    assert_eq!(codec::encode(&listing), bytes);
}

#[test]
fn missing_items_and_the_owners_of_keys_decode_from_their_golden_files() {
    let returned = FlowRecord::Returned {
        order_id: order_id("o-1"),
        lines: lines(),
        reason: ReturnReason::Stock,
        missing: vec![promotion_id("A")],
        from: ReturnedFrom::Held,
        at: AT,
    };
    let bytes = golden(RECORDS, "returned_missing", &codec::encode(&returned));
    assert_eq!(codec::decode::<FlowRecord>(&bytes).unwrap(), returned);
    assert_eq!(codec::encode(&returned), bytes);

    let key = |name: &str, added_by: Option<&str>| OrderKey {
        promotion_id: promotion_id("A"),
        name: name.to_owned(),
        hash: [7; 16],
        added_by: added_by.map(|owner| Box::new(pin(owner))),
    };
    let extras = OrderExtras {
        keys: vec![key("card", None), key("device", Some("bob"))],
        missing: vec![promotion_id("A")],
        ..OrderExtras::default()
    };
    let bytes =
        golden(RECORDS, "extras_with_missing_items_and_key_owners", &codec::encode(&extras));
    assert_eq!(codec::decode::<OrderExtras>(&bytes).unwrap(), extras);
    assert_eq!(codec::encode(&extras), bytes);
}

#[test]
fn every_kind_of_record_has_a_golden_file() {
    let examples = [examples(), later_examples(), erasure_examples(), money_examples()].concat();
    let kinds = examples.iter().map(|(_, record)| record.type_name());
    let kinds: BTreeSet<&str> = kinds.collect();
    let all = "promotion_created promotion_changed promotion_closed granted granted_together sealed \
        confirmed returned undone told forgotten checkpoint order_changed promotion_reopened \
        promotion_forgotten orders_erased pin_erased promotion_called_off booked revenue_counted";
    assert_eq!(kinds, all.split_whitespace().collect());
}

#[test]
fn a_change_set_of_version_1_decodes_as_the_only_shards() {
    let bytes = golden(RECORDS, "batch", &[]);
    assert_eq!(bytes[0], 1);
    let records = examples().into_iter().map(|(_, record)| record);
    let sections =
        vec![ShardRecords { shard_index: ShardIndex(0), records: records.take(6).collect() }];
    let decoded = ChangeSet::decode(&bytes).unwrap();
    assert_eq!(decoded.sections, sections);
    let peeked = ChangeSet::peek(&bytes).unwrap();
    assert_eq!(peeked, (decoded.change_set_id, decoded.prev_id));
    let records = ChangeSet::records_of(ShardIndex(0), &bytes).unwrap();
    assert_eq!(records, sections[0].records);
    assert_eq!(ChangeSet::records_of(ShardIndex(1), &bytes).unwrap(), []);
}

#[test]
fn a_change_set_of_version_2_decodes_and_encodes_as_it_was_written() {
    let records: Vec<FlowRecord> = examples().into_iter().map(|(_, record)| record).collect();
    let section = |shard_index, records: &[FlowRecord]| ShardRecords {
        shard_index: ShardIndex(shard_index),
        records: records.to_vec(),
    };
    let change_set = ChangeSet {
        change_set_id: ChangeSetId { write_session: 0x0102_0304_0506_0708, seq: 2 },
        prev_id: ChangeSetId { write_session: 9, seq: u64::MAX },
        sections: vec![
            section(0, &records[..2]),
            section(1, &records[2..5]),
            section(3, &records[5..6]),
        ],
    };
    let bytes = golden(RECORDS, "batch_of_shards", &change_set.encode());
    assert_eq!(ChangeSet::decode(&bytes).unwrap(), change_set);
    assert_eq!(change_set.encode(), bytes);
    assert_eq!(ChangeSet::peek(&bytes).unwrap(), (change_set.change_set_id, change_set.prev_id));
    for section in &change_set.sections {
        let records = ChangeSet::records_of(section.shard_index, &bytes).unwrap();
        assert_eq!(records, section.records);
    }
    assert_eq!(ChangeSet::records_of(ShardIndex(2), &bytes).unwrap(), []);
    let decided = change_set.sections.iter().flat_map(|section| {
        let records = section.records.iter();
        records.map(|record| (section.shard_index, record.clone()))
    });
    let decided: Vec<_> = decided.collect();
    let encoded = ChangeSet::of(change_set.change_set_id, change_set.prev_id, &decided).encode();
    assert_eq!(encoded, bytes, "as an actor encodes it");
}

#[test]
fn an_invalid_record_gives_a_specific_error() {
    let (_, record) = examples().remove(4);
    let bytes = codec::encode(&record);
    assert!(matches!(codec::decode::<FlowRecord>(&[]), Err(DecodeError::Empty)));
    let newer = [&[codec::VERSION + 1], &bytes[1..]].concat();
    let error = codec::decode::<FlowRecord>(&newer).unwrap_err();
    assert!(matches!(error, DecodeError::Newer { found: 2 }), "{error}");
    assert!(error.to_string().contains("use a newer binary"));
    let longer = [&bytes[..], &[0, 0, 0]].concat();
    assert!(matches!(
        codec::decode::<FlowRecord>(&longer),
        Err(DecodeError::Trailing { bytes: 3 })
    ));
    for length in 1..bytes.len() {
        let cut = codec::decode::<FlowRecord>(&bytes[..length]);
        assert!(matches!(cut, Err(DecodeError::Malformed(_))), "cut to {length} bytes: {cut:?}");
    }
    let no_kind = [codec::VERSION, 200];
    assert!(matches!(codec::decode::<FlowRecord>(&no_kind), Err(DecodeError::Malformed(_))));
}

#[test]
fn an_invalid_id_does_not_decode() {
    let told = FlowRecord::Told {
        order_id: order_id("o-1"),
        before: Told::Nothing,
        after: Told::Sealed,
        at: AT,
    };
    let mut bytes = codec::encode(&told);
    let at = bytes.windows(3).position(|found| found == b"o-1").unwrap();
    bytes[at + 1] = b'\n';
    assert!(matches!(codec::decode::<FlowRecord>(&bytes), Err(DecodeError::Malformed(_))));
}

#[test]
fn an_invalid_change_set_gives_a_specific_error() {
    let change_set = ChangeSet {
        change_set_id: ChangeSetId::default(),
        prev_id: ChangeSetId::default(),
        sections: vec![ShardRecords {
            shard_index: ShardIndex(0),
            records: vec![examples().remove(4).1],
        }],
    };
    let bytes = change_set.encode();
    assert!(matches!(ChangeSet::decode(&[]), Err(DecodeError::Empty)));
    assert!(matches!(ChangeSet::peek(&[9, 9]), Err(DecodeError::Newer { found: 9 })));
    const HEAD_BYTES: usize = 33;
    for length in (1..HEAD_BYTES).chain(HEAD_BYTES + 1..bytes.len()) {
        assert!(ChangeSet::decode(&bytes[..length]).is_err(), "cut to {length} bytes");
    }
    let longer = [&bytes[..], &[1]].concat();
    assert!(matches!(ChangeSet::decode(&longer), Err(DecodeError::Malformed(_))));
    let mut section_too_long = longer;
    section_too_long[HEAD_BYTES + 1] += 1;
    assert!(matches!(
        ChangeSet::decode(&section_too_long),
        Err(DecodeError::Trailing { bytes: 1 })
    ));
}

#[test]
fn flow_consumers_can_group_sub_orders_by_attempt_id() {
    let try_of = |order: &str, first: &str| {
        let role = CartRole::Other { first_promotion: promotion_id(first) };
        let cart = SubOrderLink { legacy: None, role };
        let granted = GrantRecord {
            order_id: order_id(order),
            pin: pin("alice"),
            ip: ip("203.0.113.9"),
            channel: Channel::App,
            items: Items::new(),
            at: AT,
            pay_within_ms: 60_000,
            cart: Some(Box::new(cart)),
            revision: None,
        };
        match FlowRecord::GrantedTogether(granted).into_flows().into_iter().next() {
            Some(FlowRecord::Granted(granted)) => granted.cart.unwrap().legacy.unwrap().try_id,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(try_of("o-1", "A"), try_of("o-1", "B"), "parts of one order");
    assert_ne!(try_of("o-1", "A"), try_of("o-2", "A"));
}
