//! Random stories: what happens to one shard, drawn by proptest, over so few ids that everything
//! meets everything. A story is told to a shard; whoever listens checks what it says.

use std::collections::BTreeMap;

use proptest::prelude::*;

use qiang_engine::command::{
    CallerLimits, Grab, OrderChange, OrderFilter, OrderSearch, OrderStage, PromotionChange,
    sum_items,
};
use qiang_engine::limits::FORGET_BITE;
use qiang_engine::order::{Item, Items, Order, ReturnReason};
use qiang_engine::promotion::{Channel, Channels, Limits, Price, PromotionState, Rate, Terms};
use qiang_engine::shard::{DecisionContext, Retention};
use qiang_engine::{
    Answer, Command, OrderId, PromotionId, Record, Rejection, Shard, ShardIndex, UnixMs,
};

use crate::support::{self, Driven};

/// When a story begins, in milliseconds of Unix time.
const BEGINS_AT: u64 = 1_750_000_000_000;

/// How long closed orders of closed promotions are kept, in milliseconds.
pub const RETENTION_MS: u64 = 30_000;

const PROMOTIONS: [&str; 4] = ["A", "B", "C", "never-created"];
const PINS: [&str; 3] = ["alice", "bob", "carol-with-a-long-name"];
const IPS: [&str; 4] = ["1.2.3.4", "2001:db8::1", "2001:db8::2", "2001:db8:1::1"];
const ORDERS: [&str; 7] = ["o-1", "o-2", "o-3", "order-4", "order-000005", "o:6", "o.7"];

/// Items as drawn: places in `PROMOTIONS` with quantities; the same promotion may come twice.
type Drawn = Vec<(usize, u32)>;

/// One thing that happens. Numbers are places in the lists above.
#[derive(Debug, Clone)]
pub enum Step {
    Grab {
        order: usize,
        pin: usize,
        ip: usize,
        channel: usize,
        items: Drawn,
        within: CallerLimits,
    },
    /// One of the latest grabs comes again.
    Again {
        back: usize,
    },
    Confirm {
        order: usize,
    },
    Cancel {
        order: usize,
        reason: ReturnReason,
        refund: bool,
        promotion: Option<usize>,
    },
    GetOrder {
        order: usize,
    },
    /// `pay_by` counts from now, in milliseconds.
    ChangeOrder {
        order: usize,
        items: BTreeMap<usize, u32>,
        refund: bool,
        restock: bool,
        pay_by: Option<u64>,
        pin: Option<usize>,
    },
    Create {
        promotion: usize,
        quantity: u64,
        terms: Terms,
    },
    Change {
        promotion: usize,
        change: PromotionChange,
    },
    Stop {
        promotion: usize,
        stopped: bool,
    },
    Delete {
        promotion: usize,
    },
    End {
        promotion: usize,
    },
    /// Of a promotion and pin, or of any; the time counts from now, in milliseconds.
    Find {
        promotion: Option<usize>,
        pin: Option<usize>,
        state: Option<OrderStage>,
        pay_before: Option<u64>,
    },
    Holders {
        promotion: usize,
        paid: bool,
    },
    Get {
        promotion: usize,
    },
    List {
        state: Option<PromotionState>,
        after: Option<usize>,
        limit: usize,
    },
    /// Time passes, and what it brings about happens.
    Wait {
        ms: u64,
    },
    /// Closed orders and promotions past their retention are forgotten.
    Forget,
    /// The digest is recorded.
    Checkpoint,
}

/// Hears a story as it is told.
pub trait Listener {
    /// A command is about to be executed.
    fn before_command(&mut self, _command: &Command, _moment: &DecisionContext, _shard: &Shard) {}
    /// A command was executed.
    fn on_command(
        &mut self,
        _command: &Command,
        _moment: &DecisionContext,
        _answer: &Result<Answer, Rejection>,
    ) {
    }
    /// An order's time has come. Called before anything is done about it.
    fn on_due(&mut self, _order_id: &OrderId, _now: UnixMs) {}
    /// A promotion was closed because its end had come.
    fn on_end(&mut self, _promotion_id: &PromotionId, _now: UnixMs) {}
    /// Everything that time brings about until `now` has happened.
    fn on_time(&mut self, _now: UnixMs) {}
    /// These orders were forgotten, if any were.
    fn on_forgotten(&mut self, _orders: Vec<Order>, _now: UnixMs) {}
    /// After them, these promotions.
    fn on_promotions_forgotten(&mut self, _ids: Vec<PromotionId>, _now: UnixMs) {}
    /// A record was applied.
    fn on_record(&mut self, _record: &Record, _after: &Shard) {}
    /// A step is over.
    fn on_step(&mut self, _shard: &Shard, _moment: &DecisionContext) {}
}

/// Tells a story to a new shard and returns it.
pub fn tell(steps: &[Step], default_rate: Option<Rate>, listener: &mut impl Listener) -> Driven {
    let mut told = Telling {
        driven: Driven::new(7),
        context: DecisionContext {
            default_rate,
            ..DecisionContext::at(UnixMs(BEGINS_AT))
        },
        grabs: Vec::new(),
        listener,
    };
    for step in steps {
        told.step(step);
        told.listener.on_step(&told.driven.shard, &told.context);
    }
    told.driven
}

struct Telling<'l, L> {
    driven: Driven,
    context: DecisionContext,
    /// Grabs that came, to let them come again.
    grabs: Vec<Command>,
    listener: &'l mut L,
}

impl<L: Listener> Telling<'_, L> {
    fn step(&mut self, step: &Step) {
        match step {
            Step::Wait { ms } => {
                self.context.now = self.context.now.plus_ms(*ms);
                self.pass_time();
            }
            Step::Forget => self.forget(),
            Step::Checkpoint => {
                let digest = self.driven.shard.digest();
                self.apply(Record::Checkpoint {
                    digest,
                    at: self.context.now,
                });
            }
            Step::Again { back } => {
                if let Some(place) = self.grabs.len().checked_sub(back + 1) {
                    let command = self.grabs[place].clone();
                    self.execute(&command);
                }
            }
            step => {
                if let Some(command) = self.command(step) {
                    if matches!(command, Command::Grab(_)) {
                        self.grabs.push(command.clone());
                    }
                    self.execute(&command);
                }
            }
        }
    }

    fn execute(&mut self, command: &Command) {
        let records = self.driven.records.len();
        let shard = &self.driven.shard;
        self.listener.before_command(command, &self.context, shard);
        let answer = self.driven.execute(command, &self.context);
        self.listener.on_command(command, &self.context, &answer);
        let new = &self.driven.records[records..];
        for (at, record) in new.iter().enumerate() {
            let later = &new[at + 1..];
            if later.is_empty() {
                self.listener.on_record(record, &self.driven.shard);
            } else {
                let mut after = self.driven.shard.clone();
                let mut later = later.iter().rev();
                later.try_for_each(|record| after.revert(record)).unwrap();
                self.listener.on_record(record, &after);
            }
        }
    }

    fn apply(&mut self, record: Record) {
        self.driven.apply(record);
        let record = self.driven.records.last().unwrap();
        self.listener.on_record(record, &self.driven.shard);
    }

    fn pass_time(&mut self) {
        let now = self.context.now;
        while let Some(slot) = self.driven.shard.first_due(now) {
            let records = self.driven.alone().end_due(ShardIndex(0), slot, now);
            for (_, record) in records {
                let Record::Returned { order_id, .. } = &record else {
                    panic!("not what time brings about: {record:?}")
                };
                self.listener.on_due(order_id, now);
                self.apply(record);
            }
        }
        for record in self.driven.shard.ended(now, usize::MAX) {
            if let Record::PromotionClosed { promotion_id, .. } = &record {
                self.listener.on_end(promotion_id, now);
            }
            self.apply(record);
        }
        self.listener.on_time(now);
    }

    fn forget(&mut self) {
        let now = self.context.now;
        let retention = Retention::of(RETENTION_MS);
        let all = self.driven.alone();
        let (records, _) = all.forgettable(ShardIndex(0), 0, now, retention, FORGET_BITE);
        let mut forgotten = Vec::new();
        for (_, record) in records {
            if let Record::Forgotten { orders, .. } = &record {
                forgotten.extend(orders.clone());
            }
            self.apply(record);
        }
        self.listener.on_forgotten(forgotten, now);
        let mut ids = Vec::new();
        while let Some(record) = self.driven.shard.forgettable_promotion(now, retention) {
            if let Record::PromotionForgotten { promotion, .. } = &record {
                ids.push(promotion.id.clone());
            }
            self.apply(record);
        }
        self.listener.on_promotions_forgotten(ids, now);
    }

    /// The command of a step, if the step makes sense now.
    fn command(&self, step: &Step) -> Option<Command> {
        let order_at = |place: &usize| support::order_id(ORDERS[*place]);
        let promotion_at = |place: &usize| support::promotion_id(PROMOTIONS[*place]);
        let command = match step {
            Step::Grab {
                order,
                pin,
                ip,
                channel,
                items,
                within,
            } => Command::Grab(Grab {
                order_id: order_at(order),
                pin: support::pin(PINS[*pin]),
                ip: support::ip(IPS[*ip]),
                channel: Channel::ALL[*channel],
                items: items_of(items),
                within: *within,
            }),
            Step::Confirm { order } => Command::Confirm {
                order_id: order_at(order),
                lead: None,
            },
            Step::Cancel {
                order,
                reason,
                refund,
                promotion,
            } => Command::Cancel {
                order_id: order_at(order),
                reason: *reason,
                refund: *refund,
                promotion_ids: promotion.iter().map(promotion_at).collect(),
                lead: None,
            },
            Step::GetOrder { order } => Command::GetOrder {
                order_id: order_at(order),
                lead: None,
            },
            Step::ChangeOrder {
                order,
                items,
                refund,
                restock,
                pay_by,
                pin,
            } => {
                let item = |(place, quantity): (&usize, &u32)| Item {
                    promotion_id: promotion_at(place),
                    quantity: *quantity,
                };
                Command::ChangeOrder(Box::new(OrderChange {
                    order_id: order_at(order),
                    lead: None,
                    items: items.iter().map(item).collect(),
                    reason: ReturnReason::User,
                    refund: *refund,
                    restock: *restock,
                    pay_by: pay_by.map(|ms| self.context.now.plus_ms(ms)),
                    pin: pin.map(|place| support::pin(PINS[place])),
                }))
            }
            Step::Create {
                promotion,
                quantity,
                terms,
            } => Command::CreatePromotion {
                promotion_id: promotion_at(promotion),
                quantity: *quantity,
                terms: Box::new(from_now(terms, self.context.now)),
            },
            Step::Change { promotion, change } => {
                let mut change = change.clone();
                for time in [&mut change.starts_at, &mut change.ends_at] {
                    if let Some(Some(time)) = time {
                        *time = self.context.now.plus_ms(time.0);
                    }
                }
                Command::ChangePromotion {
                    promotion_id: promotion_at(promotion),
                    change: Box::new(change),
                }
            }
            Step::Stop { promotion, stopped } => Command::StopPromotion {
                promotion_id: promotion_at(promotion),
                stopped: *stopped,
            },
            Step::Delete { promotion } => Command::DeletePromotion {
                promotion_id: promotion_at(promotion),
            },
            Step::End { promotion } => Command::EndPromotion {
                promotion_id: promotion_at(promotion),
            },
            Step::Find {
                promotion,
                pin,
                state,
                pay_before,
            } => Command::FindOrders(Box::new(OrderSearch {
                filter: OrderFilter {
                    promotion_id: promotion.as_ref().map(promotion_at),
                    pin: pin.map(|place| support::pin(PINS[place])),
                    state: *state,
                    pay_before: pay_before.map(|ms| self.context.now.plus_ms(ms)),
                },
                after: None,
                from: None,
                wanted: usize::MAX,
            })),
            Step::Holders { promotion, paid } => Command::FindHolders {
                promotion_id: promotion_at(promotion),
                paid: *paid,
                from: 0,
            },
            Step::Get { promotion } => Command::GetPromotion {
                promotion_id: promotion_at(promotion),
            },
            Step::List {
                state,
                after,
                limit,
            } => Command::ListPromotions {
                state: *state,
                after: after.as_ref().map(promotion_at),
                limit: *limit,
            },
            Step::Again { .. } | Step::Wait { .. } | Step::Forget | Step::Checkpoint => {
                return None;
            }
        };
        Some(command)
    }
}

/// Times of drawn terms count from the moment of the command.
fn from_now(terms: &Terms, now: UnixMs) -> Terms {
    Terms {
        starts_at: terms.starts_at.map(|at| now.plus_ms(at.0)),
        ends_at: terms.ends_at.map(|at| now.plus_ms(at.0)),
        ..terms.clone()
    }
}

fn items_of(items: &Drawn) -> Items {
    let named = items
        .iter()
        .map(|(place, quantity)| (support::promotion_id(PROMOTIONS[*place]), *quantity));
    sum_items(named).unwrap()
}

// How stories are drawn.

fn drawn_items() -> impl Strategy<Value = Drawn> {
    let place = prop_oneof![6 => 0..3usize, 1 => Just(3usize)];
    prop::collection::vec((place, 1..=3u32), 1..=3)
}

fn limit() -> impl Strategy<Value = Option<u32>> {
    prop_oneof![2 => Just(None), 1 => (1..=5u32).prop_map(Some)]
}

fn limits() -> impl Strategy<Value = Limits> {
    let prefix = prop_oneof![2 => Just(None), 1 => prop_oneof![Just(1u8), Just(64), Just(128)].prop_map(Some)];
    let limits = (limit(), limit(), limit(), limit(), prefix);
    limits.prop_map(|(per_order, per_pin, per_ip, unpaid, prefix)| Limits {
        per_order,
        per_pin,
        per_ip,
        unpaid_per_pin: unpaid,
        ipv6_prefix: prefix,
    })
}

fn caller_limits() -> impl Strategy<Value = CallerLimits> {
    let some = (limit(), limit(), limit()).prop_map(|(attempts, per_pin, per_ip)| CallerLimits {
        attempts,
        per_pin,
        per_ip,
    });
    prop_oneof![3 => Just(CallerLimits::default()), 1 => some]
}

fn rate() -> impl Strategy<Value = Option<Rate>> {
    let rate = (prop_oneof![Just(100u64), Just(1_000)], 0..=6u64);
    prop_oneof![3 => Just(None), 1 => rate.prop_map(|(window_ms, attempts)| Some(Rate { window_ms, attempts }))]
}

fn channels() -> impl Strategy<Value = Channels> {
    prop_oneof![
        4 => Just(Channels::ALL),
        1 => Just([Channel::App, Channel::Qq].into_iter().collect::<Channels>()),
    ]
}

fn payment_timeout_ms() -> impl Strategy<Value = u64> {
    prop_oneof![Just(1u64), Just(63), Just(64), Just(1_000), Just(100_000)]
}

fn price() -> impl Strategy<Value = Option<Price>> {
    let price = (1..=9u64).prop_map(|cents| Price {
        original_cents: 10,
        promotion_cents: cents,
        currency: "CNY".into(),
    });
    prop::option::of(price)
}

prop_compose! {
    fn terms()(
        kind in 0..2u32,
        starts_at in prop_oneof![5 => Just(None), 1 => (0..2_000u64).prop_map(|ms| Some(UnixMs(ms)))],
        ends_at in prop_oneof![3 => Just(None), 1 => (100..5_000u64).prop_map(|ms| Some(UnixMs(ms)))],
        limits in limits(),
        rate in rate(),
        payment_timeout_ms in payment_timeout_ms(),
        channels in channels(),
        price in price(),
    ) -> Terms {
        Terms { kind, title: "Phone".into(), sku_ids: vec!["sku".into()], starts_at, ends_at, limits, rate, payment_timeout_ms, channels, price }
    }
}

prop_compose! {
    fn change()(
        add_quantity in prop_oneof![
            1 => Just(None),
            6 => (-6..=6i64).prop_map(Some),
            1 => prop_oneof![Just(1i64 << 31), Just(i64::MIN), Just(i64::MAX)].prop_map(Some),
        ],
        expected_version in prop::option::weighted(0.1, 1..=4u64),
        title in prop::option::weighted(0.2, Just("Telephone".to_owned())),
        starts_at in prop::option::weighted(0.1, prop::option::of((0..3_000u64).prop_map(UnixMs))),
        ends_at in prop::option::weighted(0.2, prop::option::of((0..3_000u64).prop_map(UnixMs))),
        limits in prop::option::weighted(0.3, limits()),
        rate in prop::option::weighted(0.3, rate()),
        payment_timeout_ms in prop::option::weighted(0.2, payment_timeout_ms()),
        channels in prop::option::weighted(0.2, channels()),
        price in prop::option::weighted(0.2, price()),
    ) -> PromotionChange {
        PromotionChange { expected_version, add_quantity, title, starts_at, ends_at, limits, rate, payment_timeout_ms, channels, price }
    }
}

fn reason() -> impl Strategy<Value = ReturnReason> {
    prop_oneof![
        Just(ReturnReason::User),
        Just(ReturnReason::Stock),
        Just(ReturnReason::Downstream)
    ]
}

fn find() -> impl Strategy<Value = Step> {
    let stage = prop::option::of((0..3usize).prop_map(|stage| OrderStage::ALL[stage]));
    let (promotion, pin) = (prop::option::of(0..3usize), prop::option::of(0..PINS.len()));
    let pay_before = prop::option::weighted(0.2, 0..2_000u64);
    (promotion, pin, stage, pay_before).prop_map(|(promotion, pin, state, pay_before)| Step::Find {
        promotion,
        pin,
        state,
        pay_before,
    })
}

fn wait_ms() -> impl Strategy<Value = u64> {
    prop_oneof![
        Just(0u64),
        Just(1),
        Just(30),
        Just(64),
        Just(128),
        Just(700),
        Just(2_000),
        Just(61_000),
    ]
}

prop_compose! {
    fn change_order()(
        order in 0..ORDERS.len(),
        items in prop::collection::btree_map(0..PROMOTIONS.len(), 0..=2u32, 0..=2),
        refund in any::<bool>(),
        restock in any::<bool>(),
        pay_by in prop::option::weighted(0.3, prop_oneof![
            6 => 0..5_000u64,
            1 => Just(31 * 24 * 3_600_000u64),
        ]),
        pin in prop::option::weighted(0.4, 0..PINS.len()),
    ) -> Step {
        Step::ChangeOrder { order, items, refund, restock, pay_by, pin }
    }
}

fn state() -> impl Strategy<Value = PromotionState> {
    use PromotionState::{Active, Deleted, Ended, Scheduled, SoldOut, Stopped};
    prop::sample::select(vec![Scheduled, Active, SoldOut, Stopped, Ended, Deleted])
}

fn step() -> impl Strategy<Value = Step> {
    let order = || 0..ORDERS.len();
    let promotion = || 0..PROMOTIONS.len();
    let channel = prop_oneof![3 => Just(0usize), 1 => 0..4usize];
    prop_oneof![
        20 => (order(), 0..PINS.len(), 0..IPS.len(), channel, drawn_items(), caller_limits())
            .prop_map(|(order, pin, ip, channel, items, within)| {
                Step::Grab { order, pin, ip, channel, items, within }
            }),
        8 => (0..6usize).prop_map(|back| Step::Again { back }),
        6 => order().prop_map(|order| Step::Confirm { order }),
        8 => (order(), reason(), any::<bool>(), prop::option::of(promotion()))
            .prop_map(|(order, reason, refund, promotion)| Step::Cancel { order, reason, refund, promotion }),
        2 => order().prop_map(|order| Step::GetOrder { order }),
        8 => change_order(),
        6 => (0..3usize, 0..12u64, terms()).prop_map(|(promotion, quantity, terms)| Step::Create { promotion, quantity, terms }),
        6 => (promotion(), change()).prop_map(|(promotion, change)| Step::Change { promotion, change }),
        3 => (promotion(), prop::bool::weighted(0.3)).prop_map(|(promotion, stopped)| Step::Stop { promotion, stopped }),
        1 => promotion().prop_map(|promotion| Step::Delete { promotion }),
        1 => promotion().prop_map(|promotion| Step::End { promotion }),
        2 => (promotion(), any::<bool>())
            .prop_map(|(promotion, paid)| Step::Holders { promotion, paid }),
        2 => find(),
        2 => promotion().prop_map(|promotion| Step::Get { promotion }),
        1 => (prop::option::of(state()), prop::option::of(promotion()), 0..4usize)
            .prop_map(|(state, after, limit)| Step::List { state, after, limit }),
        8 => wait_ms().prop_map(|ms| Step::Wait { ms }),
        2 => Just(Step::Forget),
        1 => Just(Step::Checkpoint),
    ]
}

/// A story that begins with three promotions on sale.
pub fn steps() -> impl Strategy<Value = Vec<Step>> {
    let plain = payment_timeout_ms().prop_map(|payment_timeout_ms| Terms {
        payment_timeout_ms,
        ..Terms::default()
    });
    let terms = prop_oneof![plain, terms()].boxed();
    let sales = (0..3usize).map(|promotion| {
        (4..20u64, terms.clone()).prop_map(move |(quantity, terms)| Step::Create {
            promotion,
            quantity,
            terms,
        })
    });
    let sales: Vec<_> = sales.collect();
    (sales, prop::collection::vec(step(), 1..150)).prop_map(|(mut sales, steps)| {
        sales.extend(steps);
        sales
    })
}

pub fn default_rate() -> impl Strategy<Value = Option<Rate>> {
    let rate = Rate {
        window_ms: 1_000,
        attempts: 10,
    };
    prop::option::weighted(0.2, Just(rate))
}

/// Nobody listens.
impl Listener for () {}
