//! Creates many promotions at once, or checks in a dry run whether they could be created.
//!
//! Invariant: promotions with the same id are decided in the order given. Promotions are sent in
//! chunks of at most [`CHUNK_MAX`], so grabs on the same shards can run between the chunks.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use futures::future::join_all;
use qiang_engine::command::Code;
use qiang_engine::promotion::{CloseReason, Promotion, Terms};
use qiang_engine::routing::shard_of;
use qiang_engine::{Answer, Command, PromotionId, Refusal, Rejection, ShardId};
use qiang_raft::{CommandList, CommandResult};
use tokio::time::Instant;

use super::{Service, as_read};

/// The maximum number of promotions in flight. This is small compared with a shard's batch limit,
/// but large enough to fill one commit.
const CHUNK_MAX: usize = 256;

/// The size limit for the promotion terms in one chunk. Grabs wait until a chunk has been
/// replicated, which takes long for a large chunk on a slow link.
const CHUNK_BYTES: usize = 64 << 10;

/// A promotion to be created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    /// The id of the new promotion.
    pub promotion_id: PromotionId,
    /// The number of units on offer.
    pub quantity: u64,
    /// Its times, limits, prices and other terms.
    pub terms: Box<Terms>,
}

impl Offer {
    fn rejected(&self, code: Code) -> Refusal {
        let promotion_id = Some(self.promotion_id.clone());
        Refusal::Rejected(Rejection::new(code, promotion_id))
    }

    /// The command that creates the promotion.
    pub fn create(&self) -> Command {
        Command::CreatePromotion {
            promotion_id: self.promotion_id.clone(),
            quantity: self.quantity,
            terms: self.terms.clone(),
        }
    }

    fn look_up(&self) -> Command {
        Command::GetPromotion {
            promotion_id: self.promotion_id.clone(),
        }
    }
}

/// The result of importing one promotion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Imported {
    /// The promotion was created.
    Created,
    /// The promotion already exists and was created with the same quantity and terms.
    Exists,
    /// The promotion would be created. This is the result of a dry run.
    Valid,
}

impl Service {
    /// Creates promotions and returns one result for each. Those that miss the deadline are
    /// `unavailable`. It is safe to retry the whole import.
    pub async fn import(&self, offers: &[Offer]) -> Vec<Result<Imported, Refusal>> {
        let outcomes = self.execute_each(offers, Offer::create).await;
        let imported = |outcome| match outcome {
            Ok(Answer::Promotion { created: true, .. }) => Ok(Imported::Created),
            Ok(Answer::Promotion { created: false, .. }) => Ok(Imported::Exists),
            Ok(_) => Err(Refusal::OutcomeUnknown),
            Err(refusal) => Err(refusal),
        };
        outcomes.into_iter().map(imported).collect()
    }

    /// Returns what [`Service::import`] would return, without changing anything.
    pub async fn import_dry_run(&self, offers: &[Offer]) -> Vec<Result<Imported, Refusal>> {
        let outcomes = self.execute_each(offers, Offer::look_up).await;
        let found = outcomes.into_iter().map(|outcome| match outcome {
            Ok(Answer::Promotion { view, .. }) => Ok(Some(view.promotion)),
            Ok(_) => Err(Refusal::Unavailable),
            Err(Refusal::Rejected(rejection)) if rejection.code == Code::PromotionNotFound => {
                Ok(None)
            }
            Err(refusal) => Err(as_read(refusal)),
        });
        predict(offers, found)
    }

    /// Runs `command` for each offer on its shard. The results are in the order of the offers.
    async fn execute_each(
        &self,
        offers: &[Offer],
        command: impl Fn(&Offer) -> Command,
    ) -> Vec<CommandResult> {
        let deadline = self.deadline();
        let mut outcomes = Vec::with_capacity(offers.len());
        let mut left = offers;
        while !left.is_empty() {
            let (chunk, later) = left.split_at(chunk_len(left));
            outcomes.extend(self.execute_chunk(chunk, &command, deadline).await);
            left = later;
        }
        outcomes
    }

    async fn execute_chunk(
        &self,
        offers: &[Offer],
        command: impl Fn(&Offer) -> Command,
        deadline: Instant,
    ) -> Vec<CommandResult> {
        // Do not send commands whose results would arrive too late.
        if Instant::now() >= deadline {
            return vec![Err(Refusal::Unavailable); offers.len()];
        }
        let mut by_shard: HashMap<ShardId, Vec<usize>> = HashMap::new();
        for (position, offer) in offers.iter().enumerate() {
            let shard = shard_of(&offer.promotion_id);
            by_shard.entry(shard).or_default().push(position);
        }
        let requests = by_shard.into_iter().map(async |(shard, positions)| {
            let commands = positions.iter().map(|position| command(&offers[*position]));
            let list = CommandList::new(commands.collect::<Vec<_>>());
            let answers = self.node.execute_list(shard, &list, deadline).await;
            (positions, answers)
        });
        let mut outcomes = vec![Err(Refusal::OutcomeUnknown); offers.len()];
        for (positions, answers) in join_all(requests).await {
            for (position, answer) in positions.into_iter().zip(answers) {
                outcomes[position] = answer;
            }
        }
        outcomes
    }
}

/// The number of offers in the next chunk, which is at least one.
fn chunk_len(offers: &[Offer]) -> usize {
    let mut bytes = 0;
    let fits = |offer: &&Offer| {
        let before = bytes;
        bytes += offer.terms.bytes();
        before < CHUNK_BYTES
    };
    offers.iter().take(CHUNK_MAX).take_while(fits).count()
}

/// Predicts the result of each offer. `found` holds the existing promotion with its id, if any.
fn predict(
    offers: &[Offer],
    found: impl IntoIterator<Item = Result<Option<Promotion>, Refusal>>,
) -> Vec<Result<Imported, Refusal>> {
    let mut pending: HashMap<&PromotionId, &Offer> = HashMap::new();
    let outcomes = offers.iter().zip(found).map(|(offer, found)| {
        let is_same = match (found?, pending.entry(&offer.promotion_id)) {
            (Some(known), _) if matches!(known.closed, Some((CloseReason::Deleted, _))) => {
                return Err(offer.rejected(Code::Deleted));
            }
            (Some(known), _) => known.was_created_with(offer.quantity, &offer.terms),
            // An earlier line of the import would have created the promotion by then.
            (None, Entry::Occupied(earlier)) => *earlier.get() == offer,
            (None, Entry::Vacant(first)) => {
                first.insert(offer);
                return Ok(Imported::Valid);
            }
        };
        if is_same {
            Ok(Imported::Exists)
        } else {
            Err(offer.rejected(Code::PromotionExists))
        }
    });
    outcomes.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use qiang_engine::UnixMs;
    use qiang_engine::promotion::Counters;
    use std::sync::Arc;

    fn offer(id: &str, quantity: u64) -> Offer {
        Offer {
            promotion_id: PromotionId::new(id).unwrap(),
            quantity,
            terms: Box::default(),
        }
    }

    fn promotion(offer: &Offer, closed: Option<CloseReason>) -> Promotion {
        let terms = Arc::new((*offer.terms).clone());
        let now = Terms {
            title: "changed since".to_owned(),
            ..Terms::default()
        };
        Promotion {
            id: offer.promotion_id.clone(),
            terms: Arc::new(now),
            created_terms: terms,
            counters: Counters::offered(offer.quantity),
            stopped: false,
            closed: closed.map(|reason| (reason, UnixMs(5))),
            version: 2,
            created_at: UnixMs(1),
        }
    }

    #[test]
    fn a_dry_run_predicts_the_result_of_creating() {
        let given = offer("A", 5);
        let is_there = |closed| vec![Ok(Some(promotion(&given, closed)))];
        let alone = std::slice::from_ref(&given);
        assert_eq!(predict(alone, [Ok(None)]), [Ok(Imported::Valid)]);
        for closed in [None, Some(CloseReason::Ended)] {
            assert_eq!(predict(alone, is_there(closed)), [Ok(Imported::Exists)]);
        }
        let deleted = predict(alone, is_there(Some(CloseReason::Deleted)));
        assert_eq!(deleted, [Err(given.rejected(Code::Deleted))]);
        let other = [offer("A", 6)];
        let refused = predict(&other, is_there(None));
        assert_eq!(refused, [Err(other[0].rejected(Code::PromotionExists))]);
        let unknown = predict(alone, [Err(Refusal::Unavailable)]);
        assert_eq!(unknown, [Err(Refusal::Unavailable)]);
    }

    #[test]
    fn a_line_is_compared_with_the_lines_before_it() {
        let offers = [offer("A", 5), offer("B", 5), offer("A", 5), offer("A", 6)];
        let predicted = predict(&offers, vec![Ok(None); 4]);
        let expected = [
            Ok(Imported::Valid),
            Ok(Imported::Valid),
            Ok(Imported::Exists),
            Err(offers[3].rejected(Code::PromotionExists)),
        ];
        assert_eq!(predicted, expected);
    }
}
