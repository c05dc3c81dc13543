//! Sorts grabs by shard, for a leader that runs an older version and needs one request per shard.
//!
//! Invariant: the grabs of one shard keep their order, and each grab gets its own result.

use std::iter::zip;

use qiang_engine::{Command, ShardId};

use crate::commands::retry::AttemptResult;
use crate::mailbox::command_list::own_shard;

/// Grabs, sorted by shard.
pub struct ByShard {
    grabs: Vec<Command>,
    /// The original position of each grab.
    positions: Vec<usize>,
}

impl ByShard {
    pub fn of(grabs: &[Command]) -> Self {
        let mut positions: Vec<usize> = (0..grabs.len()).collect();
        positions.sort_by_cached_key(|at| own_shard(&grabs[*at]).0);
        let grabs = positions.iter().map(|at| grabs[*at].clone()).collect();
        ByShard { grabs, positions }
    }

    /// Splits the grabs into chunks of one shard and at most `grabs_max` grabs.
    pub fn chunks(&self, grabs_max: usize) -> Vec<(ShardId, &[Command])> {
        let of_shards = self.grabs.chunk_by(|a, b| own_shard(a) == own_shard(b));
        let chunks = of_shards.flat_map(|grabs| grabs.chunks(grabs_max));
        chunks.map(|chunk| (own_shard(&chunk[0]), chunk)).collect()
    }

    /// Puts the results of the chunks back into the original order of the grabs.
    pub fn in_order(&self, result: AttemptResult) -> AttemptResult {
        let AttemptResult::Completed(outcomes) = result else {
            return result;
        };
        let mut positioned: Vec<_> = zip(&self.positions, outcomes).collect();
        positioned.sort_by_key(|(position, _)| **position);
        AttemptResult::Completed(positioned.into_iter().map(|(_, outcome)| outcome).collect())
    }
}

#[cfg(test)]
mod tests {
    use qiang_engine::command::{CallerLimits, Code, Grab};
    use qiang_engine::order::{Item, Items};
    use qiang_engine::promotion::Channel;
    use qiang_engine::{OrderId, Pin, PromotionId, Refusal, Rejection};

    use super::*;
    use crate::mailbox::command_list::{CommandResult, PerCommand};

    fn grab(number: usize) -> Command {
        let item = Item {
            promotion_id: PromotionId::new(&format!("P{number}")).expect("an id"),
            quantity: 1,
        };
        Command::Grab(Grab {
            order_id: OrderId::new("o-1").expect("an id"),
            pin: Pin::new("alice").expect("an id"),
            ip: [203, 0, 113, 9].into(),
            channel: Channel::App,
            items: Items::from_iter([item]),
            caller_limits: CallerLimits::default(),
        })
    }

    /// A result that names the promotion of its grab.
    fn answer(command: &Command) -> CommandResult {
        let Command::Grab(grab) = command else {
            panic!("only grabs were given");
        };
        let promotion_id = Some(grab.items[0].promotion_id.clone());
        Err(Refusal::Rejected(Rejection::new(
            Code::PromotionNotFound,
            promotion_id,
        )))
    }

    #[test]
    fn grabs_keep_their_order_within_a_shard_and_get_their_own_results() {
        let grabs: Vec<Command> = (0..100).map(grab).collect();
        let sorted = ByShard::of(&grabs);
        let chunks = sorted.chunks(3);
        for (shard, chunk) in &chunks {
            assert!(chunk.len() <= 3);
            let asked = chunks.iter().filter(|(other, _)| other == shard);
            let own = grabs.iter().filter(|grab| own_shard(grab) == *shard);
            assert!(asked.flat_map(|(_, chunk)| *chunk).eq(own), "{shard:?}");
        }
        let outcomes = chunks.iter().flat_map(|(_, chunk)| *chunk).map(answer);
        let AttemptResult::Completed(outcomes) =
            sorted.in_order(AttemptResult::Completed(outcomes.collect()))
        else {
            panic!("all were answered");
        };
        assert_eq!(
            outcomes,
            grabs.iter().map(answer).collect::<PerCommand<_>>()
        );
    }
}
