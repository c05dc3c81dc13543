//! Test helpers: constructors for ids and commands, and a shard that is driven as its actor drives
//! it (decide, count the attempt, apply, respond). It keeps every applied record, in order.

use std::net::IpAddr;

use qiang_engine::command::{Grab, sum_items};
use qiang_engine::promotion::Channel;
use qiang_engine::routing::shard_of;
use qiang_engine::shard::{Decision, DecisionContext, Records, ShardSet};
use qiang_engine::{
    Answer, Command, FlowRecord, OrderId, Pin, PromotionId, Rejection, Shard, ShardIndex, UnixMs,
};
use qiang_testkit::GoldenFolder;

/// The golden files of records, change sets, snapshots and messages.
pub const RECORDS: GoldenFolder = GoldenFolder::Hex("engine/tests/golden/records");

pub fn order_id(text: &str) -> OrderId {
    OrderId::new(text).unwrap()
}

pub fn promotion_id(text: &str) -> PromotionId {
    PromotionId::new(text).unwrap()
}

pub fn shard_index_of(id: &PromotionId) -> ShardIndex {
    shard_of(id).shard_index()
}

pub fn pin(text: &str) -> Pin {
    Pin::new(text).unwrap()
}

pub fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// A grab by the app, of items as `(promotion, quantity)`.
pub fn grab(order: &str, buyer: &str, from: &str, items: &[(&str, u32)]) -> Grab {
    let items = items.iter().map(|(promotion, quantity)| (promotion_id(promotion), *quantity));
    Grab::new(order_id(order), pin(buyer), ip(from), Channel::App, sum_items(items).unwrap())
}

/// A command that creates a promotion with plain terms.
pub fn create(promotion: &str, quantity: u64) -> Command {
    Command::CreatePromotion {
        promotion_id: promotion_id(promotion),
        quantity,
        terms: Box::default(),
    }
}

/// A shard, driven as its actor drives it.
pub struct DrivenShard {
    pub shard: Shard,
    pub records: Vec<FlowRecord>,
}

impl DrivenShard {
    pub fn new(hash_seed: u64) -> Self {
        DrivenShard {
            // With two groups, three promotions are enough for overflow entries.
            shard: Shard::with_pin_groups(hash_seed, 2),
            records: Vec::new(),
        }
    }

    /// Executes a command as if it were committed at once.
    pub fn execute(
        &mut self,
        command: &Command,
        context: &DecisionContext,
    ) -> Result<Answer, Rejection> {
        let all = self.alone();
        let decided = all.decide(ShardIndex(0), command, context);
        if let Command::Grab(grab) = command {
            all.count_attempts(ShardIndex(0), grab, &decided, context);
        }
        match decided? {
            Decision::Answer(answer) => Ok(answer),
            Decision::Records(records) | Decision::Paid(records, _) => {
                self.apply_all(records.clone());
                Ok(self.alone().answer_to(&records, context))
            }
        }
    }

    /// A shard set with only this shard.
    pub fn alone(&self) -> ShardSet<'_> {
        ShardSet::new(std::slice::from_ref(&self.shard))
    }

    pub fn apply_all(&mut self, records: Records) {
        for (shard_index, record) in records {
            assert_eq!(shard_index, ShardIndex(0));
            self.apply(record);
        }
    }

    /// Executes a command at the time `now`, with no default rate.
    pub fn at(&mut self, now: u64, command: &Command) -> Result<Answer, Rejection> {
        self.execute(command, &DecisionContext::at(UnixMs(now)))
    }

    pub fn apply(&mut self, record: FlowRecord) {
        self.shard.apply(&record).unwrap_or_else(|error| panic!("{error}: {record:?}"));
        self.records.push(record);
    }
}
