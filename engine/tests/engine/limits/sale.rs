//! A leader and a follower of all shards, and the commands that the tests of limits send.

use qiang_engine::command::{Code, Grab, OrderChange, PromotionChange};
use qiang_engine::keys::RequestKey;
use qiang_engine::order::{Item, Items, ReturnReason};
use qiang_engine::promotion::{KeyLimit, Limits, Terms};
use qiang_engine::routing::SHARDS;
use qiang_engine::shard::{DecisionContext, Retention};
use qiang_engine::{Answer, Command, Refusal, UnixMs};

use crate::driver::{Driver, reloaded};
use crate::support::{order_id, promotion_id};

/// How long closed orders are kept.
pub const RETENTION_MS: u64 = 20_000;

pub type Outcome = Result<Answer, Refusal>;

pub struct Sale {
    pub driver: Driver,
    pub now: u64,
}

/// The code of a rejection, or `None` for a success.
pub fn code(outcome: &Outcome) -> Option<Code> {
    match outcome {
        Ok(_) => None,
        Err(Refusal::Rejected(rejection)) => Some(rejection.code),
        Err(other) => panic!("{other:?}"),
    }
}

pub fn per_card(units: u32) -> Vec<KeyLimit> {
    let name = "card".to_owned();
    vec![KeyLimit { name, units }]
}

pub fn card(value: &str) -> Vec<RequestKey> {
    let (name, value) = ("card".to_owned(), value.to_owned());
    vec![RequestKey { name, value }]
}

pub fn with_options(grab: Grab, wait: bool, keys: Vec<RequestKey>) -> Grab {
    Grab { wait, keys, ..grab }
}

pub fn items(promotion: &str, quantity: u32) -> Items {
    let promotion_id = promotion_id(promotion);
    Items::inline([Item { promotion_id, quantity }])
}

pub fn confirm(order: &str) -> Command {
    Command::Confirm { order_id: order_id(order), promotion_hint: None, payment: None }
}

/// A cancel that also refunds.
pub fn cancel(order: &str, reason: ReturnReason) -> Command {
    Command::Cancel {
        order_id: order_id(order),
        reason,
        refund: true,
        promotion_ids: Vec::new(),
        promotion_hint: None,
        scope: None,
    }
}

/// A change by the buyer that changes nothing yet.
pub fn change_of(order: &str) -> OrderChange {
    OrderChange {
        order_id: order_id(order),
        promotion_hint: None,
        items: Items::new(),
        reason: ReturnReason::User,
        refund: true,
        restock: true,
        pay_by: None,
        pin: None,
        exchange: None,
        keep_price: false,
        to_front: false,
    }
}

pub fn set_limits(promotion: &str, limits: Limits) -> Command {
    Command::ChangePromotion {
        promotion_id: promotion_id(promotion),
        change: Box::new(PromotionChange { limits: Some(limits), ..PromotionChange::default() }),
    }
}

impl Sale {
    pub fn new() -> Self {
        Sale { driver: Driver::with_follower(SHARDS.into()), now: 1_750_000_000_000 }
    }

    pub fn create(&mut self, promotion: &str, quantity: u64, terms: Terms) {
        let create = Command::CreatePromotion {
            promotion_id: promotion_id(promotion),
            quantity,
            terms: Box::new(terms),
        };
        self.execute(&create).unwrap();
    }

    /// Executes a command in a batch of its own, which also serves the waiting lists.
    pub fn execute(&mut self, command: &Command) -> Outcome {
        self.batch(Some(command), true).unwrap()
    }

    pub fn grab(&mut self, grab: Grab) -> Option<Code> {
        code(&self.execute(&Command::Grab(grab)))
    }

    /// Lets time pass. Orders expire and are purged.
    pub fn wait(&mut self, ms: u64) {
        self.now += ms;
        self.batch(None, true);
    }

    /// Replaces the follower by one that has loaded its snapshot.
    pub fn restart_follower(&mut self) {
        self.driver.follower = Some(reloaded(self.driver.follower(), self.driver.index));
    }

    /// Decides a command, or runs the maintenance. Unless it `commits`, the batch is reverted.
    pub fn batch(&mut self, command: Option<&Command>, commits: bool) -> Option<Outcome> {
        self.propose(command);
        if !commits && self.driver.refuse_newest().is_some() {
            self.driver.begin_write_session();
        }
        self.driver.commit().pop()
    }

    /// Decides a command, or runs the maintenance. The batch stays pending.
    pub fn propose(&mut self, command: Option<&Command>) {
        let driver = &mut self.driver;
        driver.begin_batch(DecisionContext::at(UnixMs(self.now)));
        if let Some(command) = command {
            driver.decide(std::slice::from_ref(command));
        } else {
            driver.maintain(Retention::of(RETENTION_MS));
        }
        driver.sequencer.serve_waiting_lists().unwrap();
        driver.end_batch();
    }
}
