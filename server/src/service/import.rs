//! Many promotions created together, or only looked at for whether they could be.
//!
//! Invariant: those of one id are decided in the order in which they were given, and no more than
//! [`TOGETHER_MAX`] are on their way at a time, so that grabs of the same shards go on in between.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use futures::future::join_all;
use qiang_engine::command::Code;
use qiang_engine::promotion::{CloseReason, Promotion, Terms};
use qiang_engine::routing::shard_of;
use qiang_engine::{Answer, Command, PromotionId, Refusal, Rejection, ShardId};
use qiang_raft::{CommandBatch, CommandResult};
use tokio::time::Instant;

use super::{Service, as_read};

/// Promotions asked about at a time: few beside what a turn of a shard may
/// take, and many for one commit.
const TOGETHER_MAX: usize = 256;

/// Bytes of their terms after which no more are asked about at a time: on a slow link grabs wait
/// until they have arrived.
const TOGETHER_BYTES: usize = 64 << 10;

/// A promotion to be created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    /// Its id.
    pub promotion_id: PromotionId,
    /// Units offered.
    pub quantity: u64,
    /// What the shop sets.
    pub terms: Box<Terms>,
}

impl Offer {
    fn rejected(&self, code: Code) -> Refusal {
        let promotion_id = Some(self.promotion_id.clone());
        Refusal::Rejected(Rejection::new(code, promotion_id))
    }

    /// The command that creates it.
    pub fn create(&self) -> Command {
        Command::CreatePromotion {
            promotion_id: self.promotion_id.clone(),
            quantity: self.quantity,
            terms: self.terms.clone(),
        }
    }

    fn look(&self) -> Command {
        Command::GetPromotion {
            promotion_id: self.promotion_id.clone(),
        }
    }
}

/// What became of an offer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Imported {
    /// The promotion was created.
    Created,
    /// It was there already, created with the same.
    Exists,
    /// It would be created: nothing was changed.
    Valid,
}

impl Service {
    /// Creates promotions, and says of each what became of it. What the time does not suffice for
    /// is `unavailable`; creating all of them again is harmless.
    pub async fn import(&self, offers: &[Offer]) -> Vec<Result<Imported, Refusal>> {
        let outcomes = self.ask_each(offers, Offer::create).await;
        let imported = |outcome| match outcome {
            Ok(Answer::Promotion { created: true, .. }) => Ok(Imported::Created),
            Ok(Answer::Promotion { created: false, .. }) => Ok(Imported::Exists),
            Ok(_) => Err(Refusal::OutcomeUnknown),
            Err(refusal) => Err(refusal),
        };
        outcomes.into_iter().map(imported).collect()
    }

    /// Says what [`Service::import`] would, and changes nothing.
    pub async fn foresee_import(&self, offers: &[Offer]) -> Vec<Result<Imported, Refusal>> {
        let outcomes = self.ask_each(offers, Offer::look).await;
        let found = outcomes.into_iter().map(|outcome| match outcome {
            Ok(Answer::Promotion { view, .. }) => Ok(Some(view.promotion)),
            Ok(_) => Err(Refusal::Unavailable),
            Err(Refusal::Rejected(rejection)) if rejection.code == Code::PromotionNotFound => {
                Ok(None)
            }
            Err(refusal) => Err(as_read(refusal)),
        });
        foresee(offers, found)
    }

    /// Asks of each offer's shard what `command` makes of it; the
    /// answers in the order of the offers.
    async fn ask_each(
        &self,
        offers: &[Offer],
        command: impl Fn(&Offer) -> Command,
    ) -> Vec<CommandResult> {
        let deadline = self.deadline();
        let mut outcomes = Vec::with_capacity(offers.len());
        let mut left = offers;
        while !left.is_empty() {
            let (together, later) = left.split_at(count_together(left));
            outcomes.extend(self.ask_together(together, &command, deadline).await);
            left = later;
        }
        outcomes
    }

    async fn ask_together(
        &self,
        offers: &[Offer],
        command: impl Fn(&Offer) -> Command,
        deadline: Instant,
    ) -> Vec<CommandResult> {
        // Without this the shards would still be asked, each for an answer that comes too late.
        if Instant::now() >= deadline {
            return vec![Err(Refusal::Unavailable); offers.len()];
        }
        let mut of_shard: HashMap<ShardId, Vec<usize>> = HashMap::new();
        for (position, offer) in offers.iter().enumerate() {
            let shard = shard_of(&offer.promotion_id);
            of_shard.entry(shard).or_default().push(position);
        }
        let asked = of_shard.into_iter().map(async |(shard, positions)| {
            let commands = positions.iter().map(|position| command(&offers[*position]));
            let batch = CommandBatch::new(commands.collect::<Vec<_>>());
            let answers = self.node.execute_batch(shard, &batch, deadline).await;
            (positions, answers)
        });
        let mut outcomes = vec![Err(Refusal::OutcomeUnknown); offers.len()];
        for (positions, answers) in join_all(asked).await {
            for (position, answer) in positions.into_iter().zip(answers) {
                outcomes[position] = answer;
            }
        }
        outcomes
    }
}

/// How many of these offers, one at least, are asked about together.
fn count_together(offers: &[Offer]) -> usize {
    let mut bytes = 0;
    let are_few = |offer: &&Offer| {
        let before = bytes;
        bytes += offer.terms.bytes();
        before < TOGETHER_BYTES
    };
    offers.iter().take(TOGETHER_MAX).take_while(are_few).count()
}

/// What would become of each offer, where the promotion of its id was `found` as it is.
fn foresee(
    offers: &[Offer],
    found: impl IntoIterator<Item = Result<Option<Promotion>, Refusal>>,
) -> Vec<Result<Imported, Refusal>> {
    let mut would_be: HashMap<&PromotionId, &Offer> = HashMap::new();
    let outcomes = offers.iter().zip(found).map(|(offer, found)| {
        let is_same = match (found?, would_be.entry(&offer.promotion_id)) {
            (Some(known), _) if matches!(known.closed, Some((CloseReason::Deleted, _))) => {
                return Err(offer.rejected(Code::Deleted));
            }
            (Some(known), _) => known.was_created_with(offer.quantity, &offer.terms),
            // An earlier line would have created it by then.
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
    fn what_is_foreseen_is_what_creating_would_answer() {
        let given = offer("A", 5);
        let is_there = |closed| vec![Ok(Some(promotion(&given, closed)))];
        let alone = std::slice::from_ref(&given);
        assert_eq!(foresee(alone, [Ok(None)]), [Ok(Imported::Valid)]);
        for closed in [None, Some(CloseReason::Ended)] {
            assert_eq!(foresee(alone, is_there(closed)), [Ok(Imported::Exists)]);
        }
        let deleted = foresee(alone, is_there(Some(CloseReason::Deleted)));
        assert_eq!(deleted, [Err(given.rejected(Code::Deleted))]);
        let other = [offer("A", 6)];
        let refused = foresee(&other, is_there(None));
        assert_eq!(refused, [Err(other[0].rejected(Code::PromotionExists))]);
        let unknown = foresee(alone, [Err(Refusal::Unavailable)]);
        assert_eq!(unknown, [Err(Refusal::Unavailable)]);
    }

    #[test]
    fn a_line_is_compared_with_the_lines_before_it() {
        let offers = [offer("A", 5), offer("B", 5), offer("A", 5), offer("A", 6)];
        let foreseen = foresee(&offers, vec![Ok(None); 4]);
        let expected = [
            Ok(Imported::Valid),
            Ok(Imported::Valid),
            Ok(Imported::Exists),
            Err(offers[3].rejected(Code::PromotionExists)),
        ];
        assert_eq!(foreseen, expected);
    }
}
