//! A workload that runs one scarce sale after another. Two promotions with waiting lists share a
//! pool, which limits a key and a period. In every second sale, one of the lists starts with a
//! draw. Buyers join the lists, pay, cancel and exchange. An operator adds units and stops the
//! pool, and finally deletes the promotions. Every other sale uses the options of waiting lists: a
//! strict list, offers, limits that ignore entries, and entries that shrink or are moved.
//!
//! `checks/fairness.rs` checks the outcome. This module checks what one buyer can see.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use qiang_engine::command::{Code, CommandResult, Exchange, Grab, OrderChange, PromotionChange};
use qiang_engine::keys::RequestKey;
use qiang_engine::order::{Item, OrderState, ReturnReason};
use qiang_engine::promotion::{CallerRate, Channel, KeyLimit, Limits, Terms};
use qiang_engine::waiting_list::{Draw, WaitingList};
use qiang_engine::{Answer, Command, OrderId, Pin, PromotionId, Refusal};
use qiang_node::sale::SaleList;
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::sleep;

use crate::sim::Sim;
use crate::workloads::buyers::{call_any_process, order_id, promotion_command, short};
use crate::workloads::draws::{DRAW_AFTER_MS, move_command};

/// The prefix of the promotion ids of this workload and of `draws`.
pub const ID_PREFIX: &str = "fair/";

/// The buyers of one sale, and how many batches of requests each of them sends.
const BUYERS: u8 = 3;
const ROUNDS: u32 = 8;

/// The most requests in one batch. They are usually decided in the same log entry, so a grab can
/// follow a release before the waiting lists are served.
const BATCH_MAX: u32 = 3;

/// The maximum pause before a batch.
const BATCH_EVERY_MS: u64 = 500;

/// How often the operator changes the pool during one sale, and the maximum pause before that.
const CHANGES: u32 = 3;
const CHANGE_EVERY_MS: u64 = 1_200;

/// The stock of the pool and of its two members. One member can sell out before the pool.
const POOL_UNITS: u64 = 4;
const MEMBER_UNITS: [u64; 2] = [100, 3];

const WAITING_MAX: u32 = 12;
const PAYMENT_TIMEOUT_MS: u64 = 1_200;

/// Whether a promotion belongs to this workload or to `draws`.
pub fn is_fair_sale(promotion: &PromotionId) -> bool {
    promotion.as_bytes().starts_with(ID_PREFIX.as_bytes())
}

/// Runs sales until the workloads stop.
pub async fn run(sim: Arc<Sim>) {
    for number in 0.. {
        let id = |name| PromotionId::new(&format!("{ID_PREFIX}{number} {name}")).expect("an id");
        let sale = FairSale {
            sim: sim.clone(),
            pool: id("hall"),
            members: [id("stalls"), id("balcony")],
            has_options: Random.random_bool(0.5),
        };
        if sale.play().await.is_none() {
            return;
        }
    }
}

/// One sale. Its methods return `None` once the workloads stop.
struct FairSale {
    sim: Arc<Sim>,
    pool: PromotionId,
    members: [PromotionId; 2],
    has_options: bool,
}

/// A grab, and how far its order has come according to the responses.
struct SentGrab {
    grab: Grab,
    progress: Progress,
}

/// An order only moves down this list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    Unknown,
    AwaitsDraw,
    /// The negated position, which can only improve unless entries are moved.
    Waiting(i64),
    Granted,
    Returned,
}

impl FairSale {
    async fn play(&self) -> Option<()> {
        self.open().await?;
        let buyers = join_all((0..BUYERS).map(|buyer| self.buy(buyer)));
        join(buyers, self.operate()).await;
        for id in self.members.iter().chain([&self.pool]) {
            let promotion_id = id.clone();
            let delete = Command::DeletePromotion { promotion_id };
            while !self.is_decided(id, &delete).await? {}
        }
        Some(())
    }

    async fn open(&self) -> Option<()> {
        let [ignores_waiting, strict, offers] =
            [0.4, 0.6, 0.5].map(|chance| self.has_options && Random.random_bool(chance));

        let limits = Limits {
            per_key: vec![KeyLimit { name: "card".to_owned(), units: 12 }],
            period_ms: Some(1_000),
            unpaid_per_pin: Some(8),
            unpaid_counts_cancels: true,
            per_pin: ignores_waiting.then_some(3),
            ignores_waiting,
            ..Limits::default()
        };
        let pool = Terms { limits, ..Terms::default() };
        self.create(&self.pool, POOL_UNITS, pool).await?;

        let member = Terms {
            waiting_list: Some(WaitingList::of(WAITING_MAX)),
            pools: vec![self.pool.clone()],
            payment_timeout_ms: PAYMENT_TIMEOUT_MS,
            caller_rate: Some(CallerRate { window_ms: 500, per_pin: Some(4), per_ip: None }),
            ..Terms::default()
        };
        let waiting_list = Some(WaitingList {
            max: WAITING_MAX,
            strict,
            payment_timeout_ms: offers.then_some(2 * PAYMENT_TIMEOUT_MS),
        });
        let first = Terms { waiting_list, ..member.clone() };
        self.create(&self.members[0], MEMBER_UNITS[0], first).await?;

        let at = self.sim.clocks().earliest().plus_ms(DRAW_AFTER_MS);
        let draw = Random.random_bool(0.5).then(|| Draw::new(at, Random.random()));
        self.create(&self.members[1], MEMBER_UNITS[1], Terms { draw, ..member }).await
    }

    async fn create(&self, id: &PromotionId, quantity: u64, terms: Terms) -> Option<()> {
        let create =
            Command::CreatePromotion { promotion_id: id.clone(), quantity, terms: Box::new(terms) };
        while !self.is_decided(id, &create).await? {
            self.pause(BATCH_EVERY_MS).await?;
        }
        Some(())
    }

    /// Sends a command about a promotion once. Returns whether its result is definite.
    async fn is_decided(&self, id: &PromotionId, command: &Command) -> Option<bool> {
        self.pause(BATCH_EVERY_MS / 10).await?;
        let response = promotion_command(&self.sim, id, command.clone()).await;
        let summary = short(response.as_ref());
        self.sim.trace.note(format_args!("{id} is set up or changed -> {summary}"));
        Some(matches!(response, Some(Ok(_) | Err(Refusal::Rejected(_)))))
    }

    /// Adds units to the pool. Sometimes stops it first, so that free units accumulate.
    async fn operate(&self) -> Option<()> {
        let stop = |stopped| Command::StopPromotion { promotion_id: self.pool.clone(), stopped };
        for change in 0..CHANGES {
            if change == CHANGES - 1 {
                self.draw().await?;
            }
            let stops = Random.random_bool(0.25);
            if stops {
                self.is_decided(&self.pool, &stop(true)).await?;
            }
            self.pause(CHANGE_EVERY_MS).await?;
            let add = Command::ChangePromotion {
                promotion_id: self.pool.clone(),
                change: Box::new(PromotionChange {
                    add_quantity: Some(Random.random_range(1..=3)),
                    ..PromotionChange::default()
                }),
            };
            self.is_decided(&self.pool, &add).await?;
            while stops && !self.is_decided(&self.pool, &stop(false)).await? {}
        }
        Some(())
    }

    /// Moves the draw to the present. A sale without a draw refuses that.
    async fn draw(&self) -> Option<()> {
        let draw = move_command(&self.members[1], self.sim.clocks().earliest());
        while !self.is_decided(&self.members[1], &draw).await? {}
        Some(())
    }

    async fn buy(&self, buyer: u8) -> Option<()> {
        let mut sent: Vec<SentGrab> = Vec::new();
        for _ in 0..ROUNDS {
            self.pause(BATCH_EVERY_MS).await?;
            let requests = 0..Random.random_range(1..=BATCH_MAX);
            let requests = requests.map(|_| self.next_request(buyer, &mut sent));
            let (positions, commands): (Vec<usize>, Vec<Command>) = requests.unzip();

            // Requests of one batch are compared only with the responses to earlier batches. A
            // node may retry a part of a batch.
            let before: Vec<Progress> = sent.iter().map(|sent| sent.progress).collect();
            for (position, result) in positions.into_iter().zip(self.send(commands).await) {
                let (sent, was) = (&mut sent[position], before[position]);
                let is = match progress_in(&result) {
                    Some(Progress::Waiting(_)) if self.has_options => Progress::Waiting(0),
                    Some(is) => is,
                    None => continue,
                };

                // After a purge, a retry of the grab places a new order.
                if is < was && !self.sim.retention.is_short() {
                    let order = &sent.grab.order_id;
                    let trace = &self.sim.trace;
                    trace.violate(format_args!("order {order} went from {was:?} to {result:?}"));
                }
                sent.progress = sent.progress.max(is);
            }
        }
        Some(())
    }

    /// A new grab or a request about an earlier one, with the position of that grab in `sent`.
    fn next_request(&self, buyer: u8, sent: &mut Vec<SentGrab>) -> (usize, Command) {
        let member = &self.members[Random.random_range(0..self.members.len())];
        let mut open: Vec<usize> = (0..sent.len()).collect();
        open.retain(|position| sent[*position].progress != Progress::Returned);

        if open.is_empty() || Random.random_bool(0.5) {
            let order = order_id(&format!("{} {buyer}-{}", self.pool, sent.len()));
            let (grab, progress) = (new_grab(order, buyer, member), Progress::Unknown);
            let command = Command::Grab(grab.clone());
            sent.push(SentGrab { grab, progress });
            return (sent.len() - 1, command);
        }

        let position = open[Random.random_range(0..open.len())];
        let SentGrab { grab, progress } = &sent[position];
        let (order_id, promotion_hint) = (grab.order_id.clone(), None);
        let command = match (Random.random_range(0..6), *progress == Progress::Granted) {
            (0, true) => Command::Confirm { order_id, promotion_hint, payment: None },
            (1 | 2, true) => {
                let mut change = exchange(&order_id, Some(&grab.items[0]), item(member));
                if self.has_options && Random.random_bool(0.3) {
                    change.keep_price = true;
                }
                Command::ChangeOrder(change)
            }
            (2 | 3, false) if self.has_options => change_entry(grab),
            (_, true) | (0, false) => Command::Cancel {
                order_id,
                reason: ReturnReason::User,
                refund: true,
                promotion_ids: Vec::new(),
                promotion_hint,
                scope: None,
            },
            (1 | 2, false) => Command::GetOrder { order_id, promotion_hint },
            (_, false) => Command::Grab(grab.clone()),
        };
        (position, command)
    }

    /// Sends a batch to a random node. Returns no results if no response arrives.
    async fn send(&self, commands: Vec<Command>) -> Vec<CommandResult> {
        let orders: Vec<OrderId> = commands.iter().filter_map(Command::order_id).cloned().collect();
        let results = call_any_process(&self.sim, |process| {
            process.send_list(SaleList::Transaction, commands)
        });
        let results = results.await.unwrap_or_default();
        for (position, order) in orders.iter().enumerate() {
            let result = results.get(position);
            let (summary, progress) = (short(result), result.and_then(progress_in));
            self.sim.trace.note(format_args!("{order} -> {summary}, {progress:?}"));
        }
        results
    }

    async fn pause(&self, ms_max: u64) -> Option<()> {
        sleep(Duration::from_millis(Random.random_range(1..ms_max))).await;
        (!self.sim.is_stopping()).then_some(())
    }
}

fn item(promotion: &PromotionId) -> Item {
    Item { promotion_id: promotion.clone(), quantity: [1, 1, 2, 3][Random.random_range(0..4usize)] }
}

fn new_grab(order_id: OrderId, buyer: u8, promotion: &PromotionId) -> Grab {
    let card = RequestKey { name: "card".to_owned(), value: format!("card-{buyer}") };
    Grab {
        wait: Random.random_bool(0.8),
        keys: vec![card],
        ..Grab::new(
            order_id,
            Pin::new(&format!("fan-{buyer}")).expect("an id"),
            [192, 0, 2, 100 + buyer].into(),
            Channel::App,
            [item(promotion)].into_iter().collect(),
        )
    }
}

/// Takes an item, and gives up the `old` item if that is of another promotion.
fn exchange(order_id: &OrderId, old: Option<&Item>, new: Item) -> Box<OrderChange> {
    let old = old.filter(|old| old.promotion_id != new.promotion_id);
    let given_up = old.map(|old| Item { promotion_id: old.promotion_id.clone(), quantity: 0 });
    Box::new(OrderChange {
        order_id: order_id.clone(),
        promotion_hint: None,
        items: given_up.into_iter().collect(),
        reason: ReturnReason::User,
        refund: true,
        restock: true,
        pay_by: None,
        pin: None,
        exchange: Some(Exchange { take: [new].into_iter().collect(), keys: Vec::new() }),
        keep_price: false,
        to_front: false,
    })
}

/// Shrinks a waiting order to one unit, or moves it to the front, or both.
fn change_entry(grab: &Grab) -> Command {
    let mut kept = grab.items.clone();
    kept[0].quantity = kept[0].quantity.min(Random.random_range(1..=3));
    let mut change = exchange(&grab.order_id, None, kept[0].clone());
    (change.items, change.exchange) = (kept, None);
    if Random.random_bool(0.5) {
        change.to_front = true;
    }
    Command::ChangeOrder(change)
}

/// What a result says about its order. `None` if it says nothing.
fn progress_in(result: &CommandResult) -> Option<Progress> {
    let waiting = |position: Option<u32>| {
        position.map_or(Progress::AwaitsDraw, |position| Progress::Waiting(-i64::from(position)))
    };
    match result {
        Ok(Answer::Waiting(entry)) => Some(waiting(entry.position)),
        Ok(Answer::Granted(_)) => Some(Progress::Granted),
        Ok(Answer::Order(order)) => Some(match order.state {
            OrderState::Waiting { .. } => waiting(order.extras().position),
            OrderState::Returned { .. } => Progress::Returned,
            _ => Progress::Granted,
        }),
        Err(Refusal::Rejected(rejection)) => match rejection.code {
            Code::OrderReturned => Some(Progress::Returned),
            // These refusals mean that the order does not exist.
            Code::OrderNotFound | Code::WaitingListFull => Some(Progress::Unknown),
            _ => None,
        },
        _ => None,
    }
}
