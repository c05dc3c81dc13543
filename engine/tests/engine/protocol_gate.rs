//! Until a cluster has switched to protocol 14, no command that uses it may be forwarded, and the
//! leader writes nothing for it. Nodes of protocol 13 could read neither. The same holds for 15
//! and 16.

use qiang_engine::change::{ChangeEvent, events_in};
use qiang_engine::codec::Since;
use qiang_engine::command::{
    CancelScope, Exchange, ExtraTermsChange, Grab, GrabFlags, GrabOptions, OrderFilter,
    OrderSearch, OrderStage, Position, PromotionChange,
};
use qiang_engine::keys::RequestKey;
use qiang_engine::order::Item;
use qiang_engine::promotion::{CallerRate, Channel, Channels, KeyLimit, Limits, Terms};
use qiang_engine::waiting_list::{Draw, WaitingList};
use qiang_engine::{Answer, ChangeSet, Command, UnixMs, protocol};

use crate::changes::{Leader, change, confirm, grab_of, refund};
use crate::sale_script::SaleScript;
use crate::script::ScriptLine;
use crate::support::{grab, pin, promotion_id};

const LIST: WaitingList = WaitingList::of(9);
const CALLER_RATE: CallerRate = CallerRate { window_ms: 1_000, per_pin: Some(1), per_ip: None };

fn with<T: Default>(set: impl FnOnce(&mut T)) -> T {
    let mut value = T::default();
    set(&mut value);
    value
}

fn create(set: impl FnOnce(&mut Terms)) -> Command {
    Command::CreatePromotion {
        promotion_id: promotion_id("new"),
        quantity: 1,
        terms: Box::new(with(set)),
    }
}

fn change_terms(set: impl FnOnce(&mut PromotionChange)) -> Command {
    Command::ChangePromotion { promotion_id: promotion_id("B"), change: Box::new(with(set)) }
}

fn change_extras(set: impl FnOnce(&mut ExtraTermsChange)) -> Command {
    change_terms(|change| change.extras = Since(Some(with(set))))
}

fn grab_with(set: impl FnOnce(&mut Grab)) -> Command {
    let mut grab = grab("o-2", "bob", "1.2.3.4", &[("A", 1)]);
    set(&mut grab);
    Command::Grab(grab)
}

fn find(state: OrderStage) -> Command {
    Command::FindOrders(Box::new(OrderSearch {
        filter: with(|filter: &mut OrderFilter| filter.state = Some(state)),
        after: None,
        from: None,
        wanted: 1,
    }))
}

fn kiosk() -> Channel {
    "kiosk".parse().unwrap()
}

/// One command for each feature whose records need protocol 14.
fn newer_writes() -> Vec<Command> {
    let channels: Channels = [kiosk()].into_iter().collect();
    let Command::ChangeOrder(mut exchange) = change("o-1", &[], true, None) else {
        unreachable!("a change of an order")
    };
    let item = Item { promotion_id: promotion_id("C"), quantity: 1 };
    exchange.exchange = Since(Some(with(|it: &mut Exchange| it.take.push(item))));
    let mut commands = vec![
        create(|terms| terms.waiting_list = Some(LIST)),
        create(|terms| {
            terms.waiting_list = Some(LIST);
            terms.draw = Some(Draw::new(UnixMs(1_760_000_000_000), [7; 32]));
        }),
        create(|terms| terms.pools = vec![promotion_id("A")]),
        create(|terms| terms.caller_rate = Some(CALLER_RATE)),
        create(|terms| terms.channels = channels.clone()),
        change_extras(|extras| extras.waiting_list = Some(Some(LIST))),
        change_extras(|extras| extras.pools = Some(vec![promotion_id("A")])),
        change_extras(|extras| extras.caller_rate = Some(Some(CALLER_RATE))),
        change_terms(|change| change.channels = Some(channels)),
        Command::ChangeOrder(exchange),
        Command::ErasePin { pin: pin("alice"), is_resumed: false, may_complete: true },
    ];
    let card = KeyLimit { name: "card".to_owned(), units: 1 };
    for limits in [
        with(|limits: &mut Limits| limits.per_key = vec![card]),
        with(|limits: &mut Limits| limits.period_ms = Some(1_000)),
        with(|limits: &mut Limits| limits.unpaid_counts_cancels = true),
    ] {
        commands.push(create(|terms| terms.limits = limits.clone()));
        commands.push(change_terms(|change| change.limits = Some(limits)));
    }
    commands
}

/// Commands that need protocol 14 to be decoded, although they write no newer record by themselves.
fn newer_messages() -> Vec<Command> {
    let options = |options: GrabOptions| Since(Some(Box::new(options)));
    let card = RequestKey { name: "card".to_owned(), value: "7".to_owned() };
    vec![
        grab_with(|grab| grab.options = options(with(|it: &mut GrabOptions| it.wait = true))),
        grab_with(|grab| grab.options = options(with(|it: &mut GrabOptions| it.keys.push(card)))),
        grab_with(|grab| grab.channel = kiosk()),
        change_extras(|extras| extras.draw_at = Some(UnixMs(1))),
        change_extras(|extras| extras.waiting_list = Some(None)),
        find(OrderStage::Waiting),
    ]
}

#[test]
fn every_command_that_an_older_node_cannot_decode_needs_protocol_14() {
    for command in [newer_writes(), newer_messages()].concat() {
        assert_eq!(command.min_protocol_version(), 14, "{command:?}");
        let audited = command.audited(Some("admin"));
        assert_eq!(audited.min_protocol_version(), 14, "{audited:?}");
    }
}

#[test]
fn the_commands_of_older_nodes_need_no_newer_protocol() {
    let limits = with(|limits: &mut Limits| limits.unpaid_per_pin = Some(1));
    for command in [
        create(|terms| terms.limits = limits.clone()),
        change_terms(|change| change.limits = Some(limits)),
        change_terms(|change| change.channels = Some(Channels::ALL)),
        grab_with(|_| {}),
        change("o-1", &[("A", 1)], false, Some("bob")),
        refund("o-1").audited(Some("admin")),
        find(OrderStage::Returned),
    ] {
        let needed = command.min_protocol_version();
        assert_eq!(needed, protocol::OLDEST, "{command:?}");
    }
}

#[test]
fn the_leader_writes_newer_records_only_after_the_switch() {
    for command in newer_writes() {
        let mut leader = Leader::with_promotions(13);
        leader.decide(&[grab_of("o-1", &[("A", 1)]), confirm("o-1")]);
        let command = [command];
        assert_eq!(leader.decide(&command), None, "{command:?}");
        leader.context.protocol_version = 14;
        assert!(leader.decide(&command).is_some(), "{command:?}");
    }
}

/// A sale with a paid order and two waiting ones, in a cluster of protocol 14.
fn sale_before_list_options() -> SaleScript {
    let mut sale = SaleScript::new();
    sale.protocol_version = 14;
    let lines = "create A quantity=1 list=9; create B quantity=1; grab o ann 10.0.0.1 A:1; \
        confirm o; grab w1 bob 10.0.0.2 A:2 wait; grab w2 cat 10.0.0.3 A:2 wait";
    let commands = lines.split(';').map(|line| ScriptLine::of(line).command());
    assert!(sale.batch(commands.collect()).0.iter().all(Result::is_ok));
    sale
}

#[test]
fn the_options_of_lists_are_sent_and_written_only_with_protocol_15() {
    for (line, needed) in [
        ("create C quantity=1 list=9 strict", 15),
        ("create C quantity=1 list=9 offer_ms=5", 15),
        ("create C quantity=1 count_waiting=false", 15),
        ("change A list=9 strict", 15),
        ("change A list=9 offer_ms=5", 15),
        ("change A count_waiting=false", 15),
        ("patch w2 front", 15),
        // Only the leader knows that this order waits.
        ("patch w2 keep=A:1", protocol::OLDEST),
    ] {
        let (mut sale, command) = (sale_before_list_options(), ScriptLine::of(line).command());
        assert_eq!(command.min_protocol_version(), needed, "{line}");
        assert_eq!(sale.batch(vec![command.clone()]).1, None, "{line}");
        sale.protocol_version = 15;
        assert!(sale.batch(vec![command]).0[0].is_ok(), "{line}");
    }
    let swap = ScriptLine::of("patch o keep=A:0 take=B:1 refund keep-price");
    assert_eq!(swap.command().min_protocol_version(), 15);
}

#[test]
fn a_search_follows_the_order_of_a_list_only_with_protocol_15() {
    let mut sale = sale_before_list_options();
    for version in [14, 15] {
        sale.protocol_version = version;
        let Command::FindOrders(mut search) = find(OrderStage::Waiting) else {
            unreachable!("a search")
        };
        search.filter.promotion_id = Some(promotion_id("A"));
        let (results, _) = sale.batch(vec![Command::FindOrders(search.clone())]);
        let Ok(Answer::FoundOrders { next, .. }) = results[0] else { panic!("{results:?}") };
        assert_eq!(matches!(next, Some(Position::Waiting { .. })), version == 15);
        search.from = next;
        assert_eq!(Command::FindOrders(search).min_protocol_version(), version);
    }
}

#[test]
fn the_options_of_grabs_and_cancels_are_sent_only_with_protocol_16() {
    let mut cancel = refund("o-1");
    if let Command::Cancel { scope, .. } = &mut cancel {
        *scope = Since(Some(CancelScope::Missing(Vec::new())));
    }
    let flags = with(|flags: &mut GrabFlags| flags.is_cart_item = true);
    for command in [cancel, grab_with(|grab| grab.flags = Since(Some(flags)))] {
        assert_eq!(command.min_protocol_version(), 16, "{command:?}");
    }
}

#[test]
fn a_swap_that_protocol_15_books_as_a_refund_is_read_as_an_exchange() {
    for version in [15, 16] {
        let mut sale = SaleScript::new();
        sale.protocol_version = version;
        let mut decide = |line| sale.batch(vec![ScriptLine::of(line).command()]).1.unwrap();
        decide("create L quantity=1 price=70");
        decide("create M quantity=1 price=30");
        decide("grab o ann 10.0.0.1 M:1");
        decide("confirm o");
        let entry = decide("patch o keep=M:0 take=L:1 refund keep-price");

        let change_set = ChangeSet::decode(&entry).unwrap();
        let records = change_set.records();
        let needed = records.map(|(_, record)| record.min_protocol_version());
        assert_eq!(needed.max() == Some(16), version == 16);

        let events = events_in(&entry).unwrap();
        let [ChangeEvent::Order(swap)] = &events[..] else { panic!("{events:?}") };
        let mut moved: Vec<i128> = swap.amounts.iter().map(|amount| amount.moved).collect();
        moved.sort_unstable();
        assert_eq!(moved, [-30, 30]);
        for amount in &swap.amounts {
            assert_eq!((amount.total.paid.0, amount.total.refunded.0), (0, 0));
        }
    }
}
