//! The rows about plain orders. Most of them start from a shard that is already large.

use std::hint::black_box;
use std::time::Duration;

use bytes::Bytes;
use foldhash::fast::FixedState;
use qiang_engine::change_set::{ChangeSet, ChangeSetId, ShardRecords};
use qiang_engine::codec::Since;
use qiang_engine::promotion::Limits;
use qiang_engine::shard::{Decision, DecisionContext, ShardSet};
use qiang_engine::{Command, FlowRecord, OrderId, Pin, Replica, Shard, ShardIndex};

use crate::commands::{NOW, accept, create, decide, grab, grabs, limits, promotion_id, scattered};
use crate::{ORDERS, ROUND, clock};

/// Records per change set, as under heavy load.
const BATCH: usize = 1_000;

/// A shard with [`ORDERS`] held orders of one promotion, and another promotion that is sold out.
pub struct Full {
    shard: Shard,
    grabs: Vec<Command>,
    /// Encoded change sets that lead to `shard`.
    change_sets: Vec<Bytes>,
}

impl Full {
    pub fn new() -> Self {
        let context = DecisionContext::at(NOW);
        let mut shard = Shard::new(1);
        let sales = [
            create("A", 1 << 30, limits()),
            create("gone", 0, Limits::default()),
            create("gone-limited", 0, limits()),
        ];
        let grabs = grabs(0, ORDERS, &promotion_id("A"));
        let mut records: Vec<FlowRecord> = Vec::new();
        records.extend(sales.iter().map(|command| accept(&mut shard, command, &context)));
        records.extend(grabs.iter().map(|command| accept(&mut shard, command, &context)));
        let mut last_change_set = ChangeSetId::default();
        let change_sets = records.chunks(BATCH).map(|records| {
            let change_set_id = ChangeSetId { write_session: 1, seq: last_change_set.seq + 1 };
            let change_set = ChangeSet {
                change_set_id,
                prev_id: std::mem::replace(&mut last_change_set, change_set_id),
                sections: vec![ShardRecords {
                    shard_index: ShardIndex(0),
                    records: records.to_vec(),
                }],
            };
            change_set.encode()
        });
        Full { change_sets: change_sets.collect(), shard, grabs }
    }

    /// Times deciding and applying these commands on `shard`, collecting the records in change sets
    /// as an actor does.
    fn clock_accepted(shard: &mut Shard, commands: &[Command]) -> (usize, Duration) {
        let context = DecisionContext::at(NOW);
        let mut records = Vec::with_capacity(BATCH);
        let took = clock(|| {
            for commands in commands.chunks(BATCH) {
                records.extend(commands.iter().map(|command| accept(shard, command, &context)));
                black_box(&records);
                records.clear();
            }
        });
        (commands.len(), took)
    }

    pub fn fresh_grabs(&self) -> (usize, Duration) {
        Self::clock_accepted(&mut self.shard.clone(), &grabs(ORDERS, ROUND, &promotion_id("A")))
    }

    /// The full shard after another round of grabs, and their records.
    fn fuller(&self) -> (Shard, Vec<FlowRecord>) {
        let (mut shard, context) = (self.shard.clone(), DecisionContext::at(NOW));
        let commands = grabs(ORDERS, ROUND, &promotion_id("A"));
        let records = commands.iter().map(|command| accept(&mut shard, command, &context));
        let records = records.collect();
        (shard, records)
    }

    pub fn grabs_from_empty(&self) -> (usize, Duration) {
        let mut shard = Shard::new(1);
        accept(&mut shard, &create("A", 1 << 30, limits()), &DecisionContext::at(NOW));
        Self::clock_accepted(&mut shard, &self.grabs)
    }

    fn refused(&self, commands: &[Command]) -> (usize, Duration) {
        let (shard, context) = (self.shard.clone(), DecisionContext::at(NOW));
        let took = clock(|| {
            for command in commands {
                assert!(black_box(decide(&shard, command, &context)).is_err());
            }
        });
        (commands.len(), took)
    }

    pub fn sold_out(&self, name: &str) -> (usize, Duration) {
        self.refused(&grabs(ORDERS, ROUND, &promotion_id(name)))
    }

    /// New orders of pins that have one already.
    pub fn pin_limit(&self) -> (usize, Duration) {
        let commands: Vec<Command> = scattered()
            .map(|number| {
                let mut grab = grab(number, &promotion_id("A"), 8);
                grab.order_id = OrderId::new(&format!("n{number:015}")).expect("an id");
                Command::Grab(grab)
            })
            .collect();
        self.refused(&commands)
    }

    pub fn replayed(&self) -> (usize, Duration) {
        let (shard, context) = (self.shard.clone(), DecisionContext::at(NOW));
        let commands: Vec<&Command> = scattered().map(|number| &self.grabs[number]).collect();
        let took = clock(|| {
            for command in &commands {
                let answer = black_box(decide(&shard, command, &context));
                assert!(matches!(answer, Ok(Decision::Answer(_))));
            }
        });
        (ROUND, took)
    }

    pub fn apply_alone(&self) -> (usize, Duration) {
        let (_, records) = self.fuller();
        let mut shard = self.shard.clone();
        let took = clock(|| {
            for record in &records {
                shard.apply(record).expect("it was applied before");
            }
        });
        (ROUND, took)
    }

    pub fn revert(&self) -> (usize, Duration) {
        let (mut shard, records) = self.fuller();
        let took = clock(|| {
            for record in records.iter().rev() {
                shard.revert(record).expect("it was applied");
            }
        });
        assert_eq!(shard.digest(), self.shard.digest());
        (ROUND, took)
    }

    pub fn encode(&self) -> (usize, Duration) {
        let change_sets: Vec<ChangeSet> = self
            .change_sets
            .iter()
            .map(|bytes| ChangeSet::decode(bytes).expect("a batch"))
            .collect();
        let took = clock(|| {
            for change_set in &change_sets {
                black_box(change_set.encode());
            }
        });
        (ORDERS, took)
    }

    pub fn fold(&self) -> (usize, Duration) {
        let mut replica = Replica::new(1, 1);
        let took = clock(|| {
            for (index, bytes) in (1..).zip(&self.change_sets) {
                let change_set = ChangeSet::decode(bytes).expect("a batch");
                replica.apply_change_set(index, &change_set).expect("it was applied before");
            }
        });
        assert_eq!(replica.shard(ShardIndex(0)).digest(), self.shard.digest());
        (ORDERS, took)
    }

    pub fn confirm(&self) -> (usize, Duration) {
        let command = |number: usize| match &self.grabs[number] {
            Command::Grab(grab) => Command::Confirm {
                order_id: grab.order_id.clone(),
                promotion_hint: None,
                payment: Since(None),
            },
            other => panic!("not a grab: {other:?}"),
        };
        let commands: Vec<Command> = scattered().map(command).collect();
        Self::clock_accepted(&mut self.shard.clone(), &commands)
    }

    pub fn expire(&self) -> (usize, Duration) {
        let mut shard = self.shard.clone();
        let later = NOW.plus_ms(30 * 60_000);
        let mut expired = 0;
        let took = clock(|| {
            while let Some(slot) = shard.first_due(later) {
                let all = ShardSet::new(std::slice::from_ref(&shard));
                for (_, record) in all.expiry_records(ShardIndex(0), slot, later) {
                    shard.apply(&record).expect("it was decided here");
                }
                expired += 1;
            }
        });
        assert_eq!(expired, ORDERS);
        (ORDERS, took)
    }
}

/// The least that could do the job: a map of orders, and a map of how much every pin has.
#[expect(
    clippy::disallowed_types,
    reason = "the yardstick is the map that everyone has, with the hash that the engine uses"
)]
pub fn bare_maps(capacity: usize) -> (usize, Duration) {
    use std::collections::HashMap;
    let open = promotion_id("A");
    let keys: Vec<(OrderId, Pin)> = (0..ORDERS)
        .map(|number| grab(number, &open, 8))
        .map(|grab| (grab.order_id, grab.pin))
        .collect();
    let hasher = FixedState::with_seed(1);
    let mut orders = HashMap::with_capacity_and_hasher(capacity, hasher.clone());
    let mut pins = HashMap::with_capacity_and_hasher(capacity, hasher);
    let took = clock(|| {
        for (order_id, pin) in &keys {
            if !orders.contains_key(order_id) {
                *pins.entry(pin.clone()).or_insert(0u32) += 1;
                orders.insert(order_id.clone(), (1u32, NOW.0));
            }
        }
    });
    assert_eq!((orders.len(), pins.len()), (ORDERS, ORDERS));
    (ORDERS, took)
}
