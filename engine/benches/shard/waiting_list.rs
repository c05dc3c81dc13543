//! Compares joining a waiting list with a plain grab. Both include building the response, because
//! that is where an order's position is looked up.

use std::hint::black_box;
use std::time::Duration;

use qiang_engine::codec::Since;
use qiang_engine::command::GrabOptions;
use qiang_engine::limits::WAITING_ORDERS_MAX;
use qiang_engine::promotion::Terms;
use qiang_engine::shard::{Decision, DecisionContext, ShardSet};
use qiang_engine::waiting_list::{Draw, WaitingList};
use qiang_engine::{Answer, Command, Shard, ShardIndex};

use crate::commands::{NOW, accept, decide, grab, limits, promotion_id, scattered};
use crate::{ORDERS, ROUND, clock};

/// What a grab leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    /// A grant, by a promotion without a waiting list.
    Grab,
    /// An order at the end of a waiting list.
    Join,
    /// An order of a draw, which is sorted in by its rank.
    Draw,
}

impl Placement {
    pub fn named(name: &str) -> Self {
        match name {
            "grab" => Placement::Grab,
            "join" => Placement::Join,
            "draw" => Placement::Draw,
            _ => panic!("--count takes grab, join or draw, not {name:?}"),
        }
    }

    /// Times placing this many orders on an empty shard.
    pub fn place(self, orders: usize) -> (usize, Duration) {
        let (mut shard, commands) = (self.empty_shard(), self.commands(orders));
        let took = clock(|| measured(&mut shard, &commands));
        let waiting = shard.orders().filter(|order| !order.state.holds_units());
        let expected = if self == Placement::Grab { 0 } else { orders };
        assert_eq!(waiting.count(), expected);
        (orders, took)
    }

    fn empty_shard(self) -> Shard {
        let max = WAITING_ORDERS_MAX;
        let terms = Terms {
            limits: limits(),
            waiting_list: (self != Placement::Grab).then_some(WaitingList::of(max)),
            draw: (self == Placement::Draw).then(|| Draw::new(NOW.plus_ms(60_000), [7; 32])),
            ..Terms::default()
        };
        let create = Command::CreatePromotion {
            promotion_id: promotion_id("A"),
            quantity: if self == Placement::Join { 0 } else { 1 << 30 },
            terms: Box::new(terms),
        };
        let mut shard = Shard::new(1);
        accept(&mut shard, &create, &DecisionContext::at(NOW));
        shard
    }

    fn commands(self, count: usize) -> Vec<Command> {
        let command = |number| {
            let mut grab = grab(number, &promotion_id("A"), 8);
            let (wait, keys) = (self != Placement::Grab, Vec::new());
            grab.options =
                Since(wait.then(|| Box::new(GrabOptions { wait, keys, ..GrabOptions::default() })));
            Command::Grab(grab)
        };
        (0..count).map(command).collect()
    }
}

/// Decides, applies and answers the commands. `callgrind` finds this function by its name.
#[inline(never)]
fn measured(shard: &mut Shard, commands: &[Command]) {
    let context = DecisionContext::at(NOW);
    for command in commands {
        let records = [(ShardIndex(0), accept(shard, command, &context))];
        black_box(ShardSet::new([&*shard]).answer_to(&records, &context));
    }
}

/// Times retries of waiting grabs in random order. Each looks up its position.
pub fn positions() -> (usize, Duration) {
    let (mut shard, commands) = (Placement::Join.empty_shard(), Placement::Join.commands(ORDERS));
    measured(&mut shard, &commands);
    let context = DecisionContext::at(NOW);
    let took = clock(|| {
        for number in scattered() {
            let Ok(Decision::Answer(Answer::Waiting(order))) =
                decide(&shard, &commands[number], &context)
            else {
                panic!("order {number} does not wait");
            };
            assert_eq!(order.position, u32::try_from(number + 1).ok());
        }
    });
    (ROUND, took)
}
