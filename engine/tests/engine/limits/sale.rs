//! A leader and a follower of all shards, and the commands that the tests of limits send.

use std::sync::Arc;

use qiang_engine::change_set::ChangeSet;
use qiang_engine::codec::Since;
use qiang_engine::command::{Code, Grab, GrabOptions, OrderChange, PromotionChange};
use qiang_engine::executor::SingleThread;
use qiang_engine::key_filter::KnownKeys;
use qiang_engine::keys::RequestKey;
use qiang_engine::order::{Item, Items, ReturnReason};
use qiang_engine::promotion::{KeyLimit, Limits, Terms};
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::sequencer::{Sequencer, SequencerAction};
use qiang_engine::shard::{DecisionContext, Retention};
use qiang_engine::{Answer, Command, PromotionId, Refusal, Replica, ShardIndex, UnixMs};

use crate::support::{SingleStep, order_id, promotion_id};

/// How long closed orders are kept.
pub const RETENTION_MS: u64 = 20_000;

pub type Outcome = Result<Answer, Refusal>;

pub struct Sale {
    pub sequencer: Sequencer<()>,
    pub follower: Replica,
    pub now: u64,
    index: u64,
}

pub fn shard_index_of(id: &PromotionId) -> ShardIndex {
    ShardIndex(u8::try_from(shard_of(id).0).unwrap())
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
    let options = Since(Some(Box::new(GrabOptions {
        wait,
        keys,
        replace: Since(None),
    })));
    Grab { options, ..grab }
}

pub fn items(promotion: &str, quantity: u32) -> Items {
    let promotion_id = promotion_id(promotion);
    Items::from_buf([Item {
        promotion_id,
        quantity,
    }])
}

pub fn confirm(order: &str) -> Command {
    Command::Confirm {
        order_id: order_id(order),
        promotion_hint: None,
        payment: Since(None),
    }
}

/// A cancel that also refunds.
pub fn cancel(order: &str, reason: ReturnReason) -> Command {
    Command::Cancel {
        order_id: order_id(order),
        reason,
        refund: true,
        promotion_ids: Vec::new(),
        promotion_hint: None,
        scope: Since(None),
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
        exchange: Since(None),
        options: Since(None),
    }
}

pub fn set_limits(promotion: &str, limits: Limits) -> Command {
    Command::ChangePromotion {
        promotion_id: promotion_id(promotion),
        change: Box::new(PromotionChange {
            limits: Some(limits),
            ..PromotionChange::default()
        }),
    }
}

impl Sale {
    pub fn new() -> Self {
        let shards = usize::from(SHARDS);
        let (replica, keys) = (Replica::new(shards, 1), KnownKeys::new(shards, 1));
        let mut sale = Sale {
            sequencer: Sequencer::new(replica, 0, keys, Arc::new(SingleThread)),
            follower: Replica::new(shards, 2),
            now: 1_750_000_000_000,
            index: 0,
        };
        sale.begin_write_session();
        sale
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
        let mut saved = Vec::new();
        self.follower.save(&mut saved, &SingleThread).unwrap();
        self.follower = Replica::load(&mut saved.as_slice(), self.index, &SingleThread).unwrap();
    }

    /// Decides a command, or runs the maintenance. Unless it `commits`, the batch is reverted.
    pub fn batch(&mut self, command: Option<&Command>, commits: bool) -> Option<Outcome> {
        let mut actions = self.propose(command);
        for action in &actions {
            match action {
                SequencerAction::Propose { bytes, .. } if commits => self.commit(bytes),
                SequencerAction::Propose { change_set_id, .. } => {
                    self.sequencer.handle_refused(*change_set_id).unwrap();
                    self.begin_write_session();
                }
                _ => {}
            }
        }
        self.sequencer.take_actions(&mut actions);
        actions.into_iter().find_map(|action| match action {
            SequencerAction::Reply { mut outcomes, .. } => outcomes.pop(),
            _ => None,
        })
    }

    /// Decides a command, or runs the maintenance. The batch stays pending.
    pub fn propose(&mut self, command: Option<&Command>) -> Vec<SequencerAction<()>> {
        let sequencer = &mut self.sequencer;
        sequencer.begin_batch(DecisionContext::at(UnixMs(self.now)));
        if let Some(command) = command {
            let shard = match command {
                Command::Grab(grab) => shard_index_of(&grab.items[0].promotion_id),
                Command::CreatePromotion { promotion_id, .. }
                | Command::ChangePromotion { promotion_id, .. }
                | Command::GetPromotion { promotion_id } => shard_index_of(promotion_id),
                _ => ShardIndex(0),
            };
            sequencer.handle_command(shard, command, ()).unwrap();
        } else {
            sequencer.expire_orders(0).unwrap();
            let retention = Retention::of(RETENTION_MS);
            sequencer.run_maintenance(retention).unwrap();
        }
        sequencer.serve_waiting_lists().unwrap();
        sequencer.end_batch(true);
        let mut actions = Vec::new();
        sequencer.take_actions(&mut actions);
        actions
    }

    pub fn commit(&mut self, bytes: &[u8]) {
        self.index += 1;
        self.sequencer.handle_change_set(self.index, bytes).unwrap();
        let change_set = ChangeSet::decode(bytes).unwrap();
        let applied = self.follower.apply_change_set(self.index, &change_set);
        applied.unwrap();
    }

    /// Reverts all pending batches.
    pub fn begin_write_session(&mut self) {
        self.index += 1;
        let began = self.sequencer.handle_blank(self.index, Some(self.index));
        began.unwrap();
    }
}
