//! Generates scenarios with waiting lists, draws, pools, keys, periods and exchanges. Stock is
//! scarce and few promotions share it, so most grabs compete for the same units.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::{collection, option};
use qiang_engine::command::{Grab, ItemSku, OrderStage, PromotionChange};
use qiang_engine::keys::RequestKey;
use qiang_engine::order::ReturnReason;
use qiang_engine::promotion::{CallerRate, Channel, KeyLimit, Limits, Rate, Terms};
use qiang_engine::waiting_list::{Draw, WaitingList};
use qiang_engine::{Command, PromotionId, UnixMs};

use crate::limits::sale;
use crate::scenario::{IPS, PINS, price};
use crate::support::{grab, promotion_id};

/// The usual pools. They are on two shards.
const POOLS: [&str; 2] = ["A", "C"];

/// The usual members. The first shares its shard with a pool, and the others have their own.
const MEMBERS: [&str; 3] = ["B", "D", "E"];

/// Most promotions have both SKUs.
const SKUS: [&str; 2] = ["cable", "watch"];

pub const KEY_NAMES: [&str; 2] = ["card", "device"];

/// The commands of one log entry. Times in the commands count from the time of the batch.
#[derive(Debug, Clone)]
pub struct Batch {
    /// The time since the batch before.
    pub after_ms: u64,
    pub steps: Vec<Step>,
    pub ending: Ending,
}

/// What happens after the commands of a batch are decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    Commit,
    /// The log refuses the entry, so the leader reverts it.
    Refuse,
    /// The entry is committed, and the leader then restarts from a snapshot.
    Restart,
    /// The entry is committed, and everything past its retention is then purged.
    Purge,
}

/// Selects an order when the step runs.
#[derive(Debug, Clone, Copy)]
pub enum Pick {
    /// The order of the previous step.
    Same,
    /// One of the orders that hold units, by this number modulo their count.
    Holding(usize),
    /// One of the waiting orders.
    Waiting(usize),
    /// One of the returned orders that have a revision.
    Returned(usize),
    /// Any order, or an unknown id.
    Any(usize),
}

#[derive(Debug, Clone)]
pub enum Step {
    /// A grab, which gets a new order id.
    Grab(Grab),
    /// The same grab as the one that placed the order.
    Retry(Pick),
    Confirm(Pick),
    /// A grab with `replace`, of a picked order or a new one.
    Replace(Option<Pick>, Cart),
    /// A confirm of the order's items. The first has this many more units. The last field is
    /// like [`Cart::excess_cents`].
    Pay(Pick, i32, Option<u64>),
    /// Like [`Step::Pay`], as a settle with these keys.
    Settle(Pick, i32, Option<u64>, Vec<RequestKey>),
    Cancel(Pick, ReturnReason, bool),
    Change(Pick, Amendment),
    /// Shrinks a waiting order to this quantity, or moves it to the front, or both.
    ChangeWaiting(Pick, Option<u32>, bool),
    /// Swaps up to this many units of the first item for units of a promotion, at their prices.
    Swap(Pick, u32, PromotionId, Vec<RequestKey>),
    Find(Option<PromotionId>, Option<OrderStage>),
    Erase(&'static str),
    Promotion(Command),
}

/// A cart whose order is not known yet.
#[derive(Debug, Clone)]
pub struct Cart {
    pub grab: Grab,
    /// How much higher than the order's revision the grab's is.
    pub ahead: i64,
    pub is_of_owner: bool,
    /// Whether the order's other items stay in the cart.
    pub keeps_items: bool,
    /// If the cart states totals, how far each is above the current price.
    pub excess_cents: Option<u64>,
}

/// A change of an order whose items are not known yet.
#[derive(Debug, Clone)]
pub struct Amendment {
    /// The quantities to keep of the order's first items.
    pub keep: Vec<Option<u32>>,
    pub take: BTreeMap<PromotionId, u32>,
    pub keys: Vec<RequestKey>,
    pub refund: bool,
    pub restock: bool,
    pub pay_within_ms: Option<u64>,
    pub pin: Option<&'static str>,
}

fn promotion_name() -> impl Strategy<Value = &'static str> {
    prop_oneof![6 => select(&MEMBERS[..]), 1 => select(&POOLS[..])]
}

fn promotion() -> impl Strategy<Value = PromotionId> {
    promotion_name().prop_map(promotion_id)
}

/// Unlike [`promotion`], it selects pools as often as members.
fn any_promotion() -> impl Strategy<Value = PromotionId> {
    select([&POOLS[..], &MEMBERS].concat()).prop_map(promotion_id)
}

fn size() -> impl Strategy<Value = u32> {
    select(&[1, 1, 1, 2, 2, 3][..])
}

fn keys() -> impl Strategy<Value = Vec<RequestKey>> {
    let key = |name: &'static str| {
        let key = move |value: u8| RequestKey { name: name.to_owned(), value: value.to_string() };
        option::weighted(0.9, (0..2u8).prop_map(key))
    };
    let keys = KEY_NAMES.map(key);
    keys.prop_map(|keys| keys.into_iter().flatten().collect())
}

fn sku_ids() -> impl Strategy<Value = Vec<String>> {
    let names = prop_oneof![2 => Just(SKUS.to_vec()), 1 => subsequence(&SKUS[..], 0..=1)];
    names.prop_map(|names| names.into_iter().map(str::to_owned).collect()).boxed()
}

prop_compose! {
    fn limits()(
        [per_order, per_pin, per_ip] in [0.1, 0.3, 0.15].map(|chance| option::weighted(chance, 2..=4u32)),
        unpaid_per_pin in option::weighted(0.3, 1..=2u32),
        [unpaid_counts_cancels, ignores_waiting] in any::<[bool; 2]>(),
        ipv6_prefix in option::weighted(0.3, Just(64)),
        names in prop_oneof![Just(Vec::new()), subsequence(&KEY_NAMES[..], 1..=2)],
        units in 2..=4u32,
        period_ms in option::of(select(&[100, 400][..])),
    ) -> Limits {
        let limit = |name: &str| KeyLimit { name: name.to_owned(), units };
        let per_key = names.into_iter().map(limit).collect();
        Limits { per_order, per_pin, per_ip, unpaid_per_pin, ipv6_prefix, per_key, period_ms, unpaid_counts_cancels, ignores_waiting }
    }
}

prop_compose! {
    fn caller_rate()(
        window_ms in select(&[100, 400][..]),
        [per_pin, per_ip] in [0.7, 0.5].map(|chance| option::weighted(chance, 1..=3u32)),
    ) -> CallerRate {
        CallerRate { window_ms, per_pin, per_ip }
    }
}

prop_compose! {
    fn waiting_list()(
        max in select(&[2, 10, 10][..]),
        strict in any::<bool>(),
        payment_timeout_ms in option::weighted(0.3, select(&[100, 300][..])),
    ) -> WaitingList {
        WaitingList { max, strict, payment_timeout_ms }
    }
}

/// Mostly the usual pools, and sometimes a promotion that cannot be one.
fn pools() -> impl Strategy<Value = Vec<PromotionId>> {
    let names = prop_oneof![
        8 => Just(vec![POOLS[0]]),
        8 => subsequence(&POOLS[..], 0..=2).prop_shuffle(),
        1 => subsequence(&MEMBERS[..], 1),
    ];
    names.prop_map(|names| names.into_iter().map(promotion_id).collect())
}

/// Mostly multiples of 100 ms, like the times of the batches, so that boundaries are met exactly.
fn soon() -> impl Strategy<Value = UnixMs> {
    select(&[0, 1, 100, 200, 300, 500, 1_000][..]).prop_map(UnixMs)
}

prop_compose! {
    fn create(name: &'static str)(
        quantity in if POOLS.contains(&name) { select(&[1, 3, 5, 8, 12][..]) } else { select(&[0, 2, 5, 30, 30][..]) },
        list in option::weighted(if POOLS.contains(&name) { 0.3 } else { 0.95 }, waiting_list()),
        draw in option::weighted(if POOLS.contains(&name) { 0.03 } else { 0.3 }, (soon(), any::<u8>())),
        pools in if POOLS.contains(&name) { Just(Vec::new()).boxed() } else { pools().boxed() },
        limits in option::weighted(0.3, limits()),
        caller_rate in option::weighted(0.12, caller_rate()),
        rate in option::weighted(0.08, (1..=5u64).prop_map(|attempts| Rate { window_ms: 400, attempts })),
        starts_at in option::weighted(0.04, Just(UnixMs(100))),
        ends_at in option::weighted(0.06, select(&[400, 2_000][..]).prop_map(UnixMs)),
        payment_timeout_ms in select(&[100, 500, 100_000][..]),
        (price, sku_ids) in (price(), sku_ids()),
    ) -> Step {
        let terms = Terms {
            waiting_list: list,
            draw: draw.map(|(at, seed)| Draw::new(at, [seed; 32])),
            limits: limits.unwrap_or_default(),
            pools, caller_rate, rate, starts_at, ends_at, payment_timeout_ms, price, sku_ids,
            ..Terms::default()
        };
        let (promotion_id, terms) = (promotion_id(name), Box::new(terms));
        Step::Promotion(Command::CreatePromotion { promotion_id, quantity, terms })
    }
}

/// A change of one term, or of the quantity.
fn promotion_change() -> impl Strategy<Value = PromotionChange> {
    fn of<T>(set: fn(&mut PromotionChange, T)) -> impl Fn(T) -> PromotionChange {
        move |value| {
            let mut change = PromotionChange::default();
            set(&mut change, value);
            change
        }
    }
    let only_app = Just([Channel::App].into_iter().collect());
    prop_oneof![
        12 => (-2..=6i64).prop_map(of(|change, units| change.add_quantity = Some(units))),
        3 => limits().prop_map(of(|change, limits| change.limits = Some(limits))),
        3 => price().prop_map(of(|change, price| change.price = Some(price))),
        2 => sku_ids().prop_map(of(|change, ids| change.sku_ids = Some(ids))),
        2 => option::of(soon()).prop_map(of(|change, at| change.ends_at = Some(at))),
        1 => only_app.prop_map(of(|change, channels| change.channels = Some(channels))),
        2 => option::of(waiting_list()).prop_map(of(|change, list| change.waiting_list = Some(list))),
        2 => soon().prop_map(of(|change, at| change.draw_at = Some(at))),
        2 => pools().prop_map(of(|change, pools| change.pools = Some(pools))),
        1 => option::of(caller_rate()).prop_map(of(|change, rate| change.caller_rate = Some(rate))),
    ]
    .boxed()
}

fn promotion_step() -> impl Strategy<Value = Step> {
    let command = prop_oneof![
        24 => (any_promotion(), promotion_change()).prop_map(|(promotion_id, change)| {
            Command::ChangePromotion { promotion_id, change: Box::new(change) }
        }),
        6 => (any_promotion(), prop::bool::weighted(0.35))
            .prop_map(|(promotion_id, stopped)| Command::StopPromotion { promotion_id, stopped }),
        1 => (promotion(), any::<bool>())
            .prop_map(|(promotion_id, refund)| Command::CallOff { promotion_id, refund }),
        1 => promotion().prop_map(|promotion_id| Command::DeletePromotion { promotion_id }),
        1 => promotion().prop_map(|promotion_id| Command::DiscardPromotion { promotion_id }),
        2 => any_promotion().prop_map(|promotion_id| Command::GetPromotion { promotion_id }),
    ];
    prop_oneof![
        8 => command.prop_map(Step::Promotion),
        1 => promotion_name().prop_flat_map(create),
    ]
    .boxed()
}

prop_compose! {
    fn grab_step()(
        items in prop_oneof![
            6 => collection::vec((promotion_name(), size()), 1),
            1 => collection::vec((promotion_name(), size()), 2..=3),
        ],
        (pin, ip) in (select(&PINS[..]), select(&IPS[..])),
        channel in prop_oneof![9 => Just(Channel::App), 1 => Just(Channel::Web)],
        wait in prop::bool::weighted(0.7),
        keys in keys(),
        sku in option::weighted(0.2, select(&SKUS[..])),
    ) -> Step {
        let skus = sku.map_or_default(|sku| {
            let of_item = |(id, _): &(&str, u32)| ItemSku { promotion_id: promotion_id(id), sku_id: sku.parse().unwrap() };
            items.iter().map(of_item).collect()
        });
        Step::Grab(Grab { channel, wait, keys, skus, ..grab("new", pin, ip, &items) })
    }
}

prop_compose! {
    fn amendment()(
        keep in collection::vec(option::of(select(&[0, 0, 1][..])), 0..=2),
        take in collection::btree_map(promotion(), select(&[0, 1, 1, 1, 2, 3][..]), 0..=2),
        keys in keys(),
        [refund, restock] in [prop::bool::weighted(0.8); 2],
        pay_within_ms in option::weighted(0.1, 0..500u64),
        pin in option::weighted(0.15, select(&PINS[..])),
    ) -> Amendment {
        Amendment { keep, take, keys, refund, restock, pay_within_ms, pin }
    }
}

fn pick() -> impl Strategy<Value = Pick> {
    prop_oneof![
        2 => Just(Pick::Same),
        4 => (0..60usize).prop_map(Pick::Holding),
        2 => (0..60usize).prop_map(Pick::Any),
    ]
}

fn waiting_change() -> impl Strategy<Value = Step> {
    let pick = prop_oneof![6 => (0..60usize).prop_map(Pick::Waiting), 1 => pick()];
    let keep = option::of(select(&[0, 1, 1, 1, 2][..]));
    (pick, keep, any::<bool>())
        .prop_map(|(pick, keep, front)| Step::ChangeWaiting(pick, keep, front))
        .boxed()
}

prop_compose! {
    fn cart()(
        step in grab_step().boxed(),
        ahead in select(&[1, 1, 1, 1, 2, 2, 0, -1][..]),
        [is_empty, is_of_owner, keeps_items] in [0.2, 0.95, 0.35].map(prop::bool::weighted),
        excess_cents in excess_cents(),
    ) -> Cart {
        let Step::Grab(mut grab) = step else { unreachable!("a grab") };
        grab.items.retain(|_| !is_empty);
        Cart { grab, ahead, is_of_owner, keeps_items, excess_cents }
    }
}

fn excess_cents() -> impl Strategy<Value = Option<u64>> {
    select(&[None, None, None, Some(0), Some(0), Some(1)][..])
}

/// A buyer empties the cart and fills it with other items, several times.
fn refills() -> impl Strategy<Value = Vec<Step>> {
    let refill = |cart: Cart| {
        let full = Cart { ahead: 1, keeps_items: false, ..cart };
        let mut empty = full.clone();
        empty.grab.items.clear();
        [empty, full].map(|cart| Step::Replace(Some(Pick::Same), cart))
    };
    (cart(), collection::vec(cart().prop_map(refill), 3..7))
        .prop_map(|(first, refills)| [vec![Step::Replace(None, first)], refills.concat()].concat())
        .boxed()
}

/// Buyers check out, come back to their carts, and pay in time or late.
fn checkouts() -> impl Strategy<Value = Vec<Step>> {
    let pick = || prop_oneof![Just(Pick::Same), (0..60usize).prop_map(Pick::Returned), pick()];
    let step = prop_oneof![
        8 => (option::weighted(0.6, pick()), cart()).prop_map(|(pick, cart)| Step::Replace(pick, cart)),
        3 => (pick(), select(&[0, 0, 0, -1, -1, 1][..]), excess_cents())
            .prop_map(|(pick, more, excess_cents)| Step::Pay(pick, more, excess_cents)),
        3 => settle(pick()),
        2 => step(),
    ];
    collection::vec(step.boxed(), 2..12).boxed()
}

fn settle(pick: impl Strategy<Value = Pick> + 'static) -> BoxedStrategy<Step> {
    (pick, select(&[0, 0, 0, -1, 1][..]), excess_cents(), keys())
        .prop_map(|(pick, more, excess_cents, keys)| Step::Settle(pick, more, excess_cents, keys))
        .boxed()
}

prop_compose! {
    /// A promotion limits keys. Its buyers change their cards while its price changes, and pay.
    /// Some of them were served from its waiting list, and some pay late.
    fn card_changes()(
        (limited, bought) in prop_oneof![
            promotion_name().prop_map(|name| (name, name)),
            (Just(POOLS[0]), select(&MEMBERS[..])),
        ],
        units in 2..=4u32,
        buyers in collection::vec((cart().boxed(), keys(), price(), settle(Just(Pick::Same))), 2..5),
        served in collection::vec(settle((0..60usize).prop_map(Pick::Holding)), 6),
        after_ms in select(&[0, 600][..]),
    ) -> Vec<Batch> {
        let change = |name, change| {
            let (promotion_id, change) = (promotion_id(name), Box::new(change));
            Step::Promotion(Command::ChangePromotion { promotion_id, change })
        };
        let per_key = vec![KeyLimit { name: KEY_NAMES[0].to_owned(), units }];
        let limits = Some(Limits { per_key, ..Limits::default() });
        let mut steps = vec![change(limited, PromotionChange { limits, add_quantity: Some(9), ..PromotionChange::default() })];
        for (mut cart, keys, price, settle) in buyers {
            (cart.ahead, cart.excess_cents) = (1, None);
            cart.grab.items = sale::items(bought, cart.grab.items.first().map_or(1, |item| item.quantity));
            steps.push(Step::Replace(None, cart.clone()));
            steps.push(change(bought, PromotionChange { price: Some(price), ..PromotionChange::default() }));
            cart.grab.keys = keys;
            steps.extend([Step::Replace(Some(Pick::Same), cart), settle]);
        }
        let last = steps.pop().into_iter().chain(served).collect();
        let batch = |after_ms, steps| Batch { after_ms, steps, ending: Ending::Commit };
        vec![batch(0, steps), batch(after_ms, Vec::new()), batch(0, last)]
    }
}

/// An order is paid, and then swapped a few times.
fn swaps() -> impl Strategy<Value = Vec<Step>> {
    let swap = (select(&[1u32, 1, 2, 3, 3][..]), promotion(), keys());
    let swap = swap.prop_map(|(units, id, keys)| Step::Swap(Pick::Same, units, id, keys));
    let step = prop_oneof![4 => swap, 1 => promotion_step()];
    let first = (0..60usize).prop_map(|n| vec![Step::Confirm(Pick::Holding(n))]);
    (first, collection::vec(step, 1..5)).prop_map(|(first, steps)| [first, steps].concat()).boxed()
}

/// The strategies are boxed, because their nested value trees would overflow the stack.
fn step() -> impl Strategy<Value = Step> {
    let reason = select(
        &[
            ReturnReason::User,
            ReturnReason::User,
            ReturnReason::User,
            ReturnReason::Downstream,
            ReturnReason::Stock,
        ][..],
    );
    prop_oneof![
        22 => grab_step(),
        3 => pick().prop_map(Step::Retry),
        3 => pick().prop_map(Step::Confirm),
        1 => settle(pick()),
        6 => (pick(), reason, prop::bool::weighted(0.8))
            .prop_map(|(pick, reason, refund)| Step::Cancel(pick, reason, refund)),
        10 => (pick(), amendment()).prop_map(|(pick, change)| Step::Change(pick, change)),
        1 => (option::of(any_promotion()), option::of(select(&OrderStage::ALL[..])))
            .prop_map(|(promotion_id, state)| Step::Find(promotion_id, state)),
        2 => select(&PINS[..]).prop_map(Step::Erase),
        8 => promotion_step(),
        5 => waiting_change(),
    ]
    .boxed()
}

/// Mostly grabs, which fill the waiting lists.
fn rush() -> impl Strategy<Value = Vec<Step>> {
    collection::vec(prop_oneof![4 => grab_step(), 1 => step()], 6..16)
}

/// Units return to the first pool, and later grabs of the same batch compete with the lists.
fn release() -> impl Strategy<Value = Vec<Step>> {
    let steps = (2..=7i64, collection::vec(step(), 0..5));
    steps.prop_map(|(units, mut steps)| {
        let change =
            Box::new(PromotionChange { add_quantity: Some(units), ..PromotionChange::default() });
        let promotion_id = promotion_id(POOLS[0]);
        steps.insert(0, Step::Promotion(Command::ChangePromotion { promotion_id, change }));
        steps
    })
}

/// One order is changed several times, right after its grab.
fn amendments() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => amendment().prop_map(|change| Step::Change(Pick::Same, change)),
        1 => Just(Step::Confirm(Pick::Same)),
        1 => Just(Step::Cancel(Pick::Same, ReturnReason::User, true)),
        1 => Just(Step::Retry(Pick::Same)),
    ];
    let first = prop_oneof![grab_step(), (0..60usize).prop_map(|n| Step::Retry(Pick::Holding(n)))];
    (first, collection::vec(step, 2..7)).prop_map(|(first, steps)| [vec![first], steps].concat())
}

prop_compose! {
    fn batch()(
        after_ms in select(&[0, 0, 1, 100, 100, 100, 300][..]),
        steps in prop_oneof![5 => collection::vec(step(), 0..12), 1 => rush(), 2 => release(), 2 => amendments(), 3 => swaps(), 3 => checkouts(), 1 => refills()],
        ending in prop_oneof![
            9 => Just(Ending::Commit),
            1 => Just(Ending::Refuse),
            1 => Just(Ending::Restart),
            1 => Just(Ending::Purge),
        ],
    ) -> Batch {
        Batch { after_ms, steps, ending }
    }
}

prop_compose! {
    /// An order expires. Its buyer may try to check out again, and then the payment arrives. The
    /// sale may be called off and reopened, before the grant or after the expiry.
    fn late_payment()(
        cart in cart().boxed(),
        promotion_id in any_promotion(),
        limits_unpaid in any::<bool>(),
        (more, excess_cents) in (select(&[0, 0, 0, -1][..]), excess_cents()),
        call_off_after_batches in option::weighted(0.3, select(&[0, 2][..])),
    ) -> Vec<Batch> {
        let call_off = call_off_and_reopening(&promotion_id);
        let mut cart = Cart { ahead: 1, excess_cents: None, ..cart };
        cart.grab.items = sale::items(promotion_id.as_str(), 2);
        let change = Box::new(PromotionChange {
            add_quantity: Some(4),
            payment_timeout_ms: Some(100),
            limits: limits_unpaid.then(|| Limits { unpaid_per_pin: Some(1), ..Limits::default() }),
            ..PromotionChange::default()
        });
        let restock = Step::Promotion(Command::ChangePromotion { promotion_id, change });
        let again = limits_unpaid.then(|| Step::Replace(Some(Pick::Same), cart.clone()));
        let pay = again.into_iter().chain([Step::Pay(Pick::Same, more, excess_cents)]);
        let batch = |after_ms, steps| Batch { after_ms, steps, ending: Ending::Commit };
        let mut batches = vec![
            batch(1, vec![restock, Step::Replace(None, cart)]),
            batch(300, Vec::new()),
            batch(0, pay.collect()),
        ];
        if let Some(position) = call_off_after_batches {
            batches.insert(position, batch(0, call_off));
        }
        batches
    }
}

fn call_off_and_reopening(id: &PromotionId) -> Vec<Step> {
    let change = Box::new(PromotionChange { ends_at: Some(None), ..PromotionChange::default() });
    vec![
        Step::Promotion(Command::CallOff { promotion_id: id.clone(), refund: false }),
        Step::Promotion(Command::ChangePromotion { promotion_id: id.clone(), change }),
    ]
}

/// A scenario whose first batch creates the promotions and grabs them.
pub fn batches() -> impl Strategy<Value = Vec<Batch>> {
    let creates: Vec<_> = POOLS.into_iter().chain(MEMBERS).map(create).collect();
    let rush = prop_oneof![6 => rush(), 2 => checkouts(), 1 => refills()];
    let late = option::weighted(0.4, late_payment().boxed());
    let batches = collection::vec(batch(), 1..16);
    let cards = option::weighted(0.3, card_changes().boxed());
    (creates, rush, batches, late, cards).prop_map(|(creates, rush, mut batches, late, cards)| {
        let middle = batches.len().div_ceil(2);
        batches.splice(middle..middle, late.into_iter().chain(cards).flatten());
        batches[0].steps.splice(..0, creates.into_iter().chain(rush));
        batches[0].ending = Ending::Commit;
        batches
    })
}
