//! Creates many promotions at once, or checks in a dry run whether they could be created.
//!
//! Invariant: promotions with the same id are decided in the order given. Promotions are sent in
//! chunks of at most [`CHUNK_MAX`], so grabs on the same shards can run between the chunks.
//! Promotions that use pools are sent last, so a pool may be defined anywhere in the same import.

use std::collections::{BTreeSet, HashMap, HashSet};

use futures::future::join_all;
use qiang_api::request::offer::Offer;
use qiang_engine::command::{Basis, Code, PlanCommand};
use qiang_engine::ids::PlanName;
use qiang_engine::limits::MEMBERS_NAMED_MAX;
use qiang_engine::plan::PlannedPromotion;
use qiang_engine::promotion::{CloseReason, Promotion, Terms};
use qiang_engine::routing::shard_of;
use qiang_engine::{Answer, Command, PromotionId, Refusal, Rejection, ShardId};
use qiang_raft::{CommandResult, ListKind};
use tokio::time::Instant;

use super::{Service, as_read, shards};

/// The maximum number of promotions in flight. This is small compared with a shard's batch limit,
/// but large enough to fill one commit.
const CHUNK_MAX: usize = 256;

/// The size limit for the promotion terms in one chunk. Grabs wait until a chunk has been
/// replicated, which takes long for a large chunk on a slow link.
const CHUNK_BYTES: usize = 64 << 10;

/// The assumed size of a promotion's terms if only its id is known. A chunk then has at most 64
/// lookups.
const TERMS_BYTES: usize = 1 << 10;

/// One command of an import.
struct ImportStep {
    shard: ShardId,
    /// The expected size of the terms in the command or its result.
    bytes: usize,
    command: Command,
}

impl ImportStep {
    fn create(offer: &Offer, by: Option<&str>) -> Self {
        ImportStep {
            shard: shard_of(&offer.promotion_id),
            bytes: offer.terms.bytes(),
            command: offer.create().audited(by),
        }
    }

    fn look_up_offer(offer: &Offer) -> Self {
        Self::look_up(&offer.promotion_id, offer.terms.bytes())
    }

    fn look_up(id: &PromotionId, bytes: usize) -> Self {
        let promotion_id = id.clone();
        ImportStep { shard: shard_of(id), bytes, command: Command::GetPromotion { promotion_id } }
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

/// A pool must exist before its members, and can be discarded only after them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PoolOrder {
    PoolsFirst,
    MembersFirst,
}

impl Service {
    /// Creates promotions and returns one result for each. Those that miss the deadline are
    /// `unavailable`, or have an unknown outcome if they were sent. It is safe to retry the whole
    /// import. `by` is the token's name for the audit trail.
    pub async fn import(
        &self,
        offers: &[Offer],
        by: Option<&str>,
    ) -> Vec<Result<Imported, Refusal>> {
        let deadline = self.deadline();
        let mut outcomes = vec![Err(Refusal::Unavailable); offers.len()];

        for positions in creation_rounds(offers) {
            let creates = positions.iter().map(|at| ImportStep::create(&offers[*at], by));
            let results = self.execute_each(creates.collect(), deadline).await;
            for (position, result) in positions.into_iter().zip(results) {
                outcomes[position] = result;
            }
        }

        let imported = |outcome| match outcome {
            Ok(Answer::Promotion { created: true, .. }) => Ok(Imported::Created),
            Ok(Answer::Promotion { created: false, .. }) => Ok(Imported::Exists),
            Ok(_) => Err(Refusal::OutcomeUnknown),
            Err(refusal) => Err(refusal),
        };
        outcomes.into_iter().map(imported).collect()
    }

    /// Predicts the results of [`Service::import`], with `Valid` for `Created`. Changes nothing.
    pub async fn import_dry_run(&self, offers: &[Offer]) -> Vec<Result<Imported, Refusal>> {
        let pools: Vec<&PromotionId> = offers
            .iter()
            .flat_map(|offer| &offer.terms.pools)
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect();
        let of_pools = pools.iter().map(|id| ImportStep::look_up(id, TERMS_BYTES));
        let reads = offers.iter().map(ImportStep::look_up_offer).chain(of_pools);
        let mut found = self.find(reads.collect()).await;

        let pools = pools.into_iter().zip(found.split_off(offers.len()));
        let mut outcomes = predict(offers, &found, &pools.collect());

        for (offer, outcome) in offers.iter().zip(&mut outcomes) {
            if *outcome == Ok(Imported::Valid) {
                *outcome = self.check_no_members(&offer.promotion_id).map(|()| Imported::Valid);
            }
        }
        outcomes
    }

    /// Predicts the refusal of a new promotion whose id is that of a purged pool. No promotion can
    /// join such a pool, so the local replica knows all its members.
    fn check_no_members(&self, id: &PromotionId) -> Result<(), Refusal> {
        let replica = self.read_view();
        let members: Vec<PromotionId> = replica
            .members_of(&BTreeSet::from([id.clone()]), None, usize::MAX)
            .into_iter()
            .filter(|member| replica.get(member).is_some_and(|member| member.may_take_from(id)))
            .take(MEMBERS_NAMED_MAX)
            .collect();

        // A replica that still has the pool has not applied the latest discards.
        if members.is_empty() || replica.get(id).is_some() {
            return Ok(());
        }
        let rejection = Rejection::new(Code::PromotionInUse, Some(id.clone()));
        Err(Refusal::Rejected(Rejection { basis: Basis::Members(members), ..rejection }))
    }

    /// The existing promotion with the id of each offer.
    pub(crate) async fn find_existing(&self, offers: &[&Offer]) -> Vec<Found> {
        let reads = offers.iter().copied().map(ImportStep::look_up_offer);
        self.find(reads.collect()).await
    }

    /// The existing promotion with each of these ids.
    pub(crate) async fn find_by_id(&self, ids: &[PromotionId]) -> Vec<Found> {
        let reads = ids.iter().map(|id| ImportStep::look_up(id, TERMS_BYTES));
        self.find(reads.collect()).await
    }

    /// The promotion and the plan's statement for each of these ids.
    pub(crate) async fn find_planned(
        &self,
        ids: &[&PromotionId],
    ) -> Vec<Result<PlannedPromotion, Refusal>> {
        let read = |id: &&PromotionId| ImportStep {
            command: PlanCommand::Get((*id).clone()).into(),
            ..ImportStep::look_up(id, TERMS_BYTES)
        };
        let results = self.execute_each(ids.iter().map(read).collect(), self.deadline()).await;
        let only = |result| planned_in(result)?.0.pop().ok_or(Refusal::Unavailable);
        results.into_iter().map(only).collect()
    }

    /// One page of a plan, and the id after which the next page starts. The promotions are sorted
    /// by shard, and then by id.
    pub(crate) async fn plan_page(
        &self,
        plan: &PlanName,
        mut after: Option<PromotionId>,
    ) -> Result<(Vec<PlannedPromotion>, Option<PromotionId>), Refusal> {
        let deadline = self.deadline();
        let first_shard = after.as_ref().map(shard_of);
        let mut page = Vec::new();
        for shard in shards().filter(|shard| Some(*shard) >= first_shard) {
            let list = PlanCommand::List { plan: plan.clone(), after: after.take() };
            let (found, mut next) = planned_in(self.execute(shard, list.into(), deadline).await)?;
            page.extend(found);

            if page.len() >= CHUNK_MAX {
                next = next.or_else(|| Some(page.last()?.id.clone()));
            }
            if next.is_some() {
                return Ok((page, next));
            }
        }
        Ok((page, None))
    }

    /// Runs commands that each change one promotion with such terms. Those with pools run before
    /// or after all others, as `order` says. The results are in the order of the commands.
    pub(crate) async fn change_each(
        &self,
        changes: Vec<(&PromotionId, &Terms, Command)>,
        order: PoolOrder,
    ) -> Vec<CommandResult> {
        let deadline = self.deadline();
        let mut results = vec![Err(Refusal::Unavailable); changes.len()];

        let mut rounds: [(Vec<usize>, Vec<ImportStep>); 2] = Default::default();
        for (at, (id, terms, command)) in changes.into_iter().enumerate() {
            let is_later = terms.pools.is_empty() == (order == PoolOrder::MembersFirst);
            let (positions, steps) = &mut rounds[usize::from(is_later)];
            positions.push(at);
            steps.push(ImportStep { command, ..ImportStep::look_up(id, terms.bytes()) });
        }

        for (positions, steps) in rounds {
            for (at, result) in positions.into_iter().zip(self.execute_each(steps, deadline).await)
            {
                results[at] = result;
            }
        }
        results
    }

    async fn find(&self, reads: Vec<ImportStep>) -> Vec<Found> {
        let outcomes = self.execute_each(reads, self.deadline()).await;
        outcomes
            .into_iter()
            .map(|outcome| match outcome {
                Ok(Answer::Promotion { view, .. }) => Ok(Some(view.promotion)),
                Ok(_) => Err(Refusal::Unavailable),
                Err(Refusal::Rejected(rejection)) if rejection.code == Code::PromotionNotFound => {
                    Ok(None)
                }
                Err(refusal) => Err(as_read(refusal)),
            })
            .collect()
    }

    /// Runs each command on its shard. The results are in the order of the steps.
    async fn execute_each(
        &self,
        mut steps: Vec<ImportStep>,
        deadline: Instant,
    ) -> Vec<CommandResult> {
        let mut outcomes = Vec::with_capacity(steps.len());
        while !steps.is_empty() {
            let later = steps.split_off(chunk_len(&steps));
            outcomes.extend(self.execute_chunk(steps, deadline).await);
            steps = later;
        }
        outcomes
    }

    async fn execute_chunk(&self, steps: Vec<ImportStep>, deadline: Instant) -> Vec<CommandResult> {
        // Do not send commands whose results would arrive too late.
        if Instant::now() >= deadline {
            return vec![Err(Refusal::Unavailable); steps.len()];
        }

        let mut outcomes = vec![Err(Refusal::OutcomeUnknown); steps.len()];
        let mut by_shard: HashMap<ShardId, (Vec<usize>, Vec<Command>)> = HashMap::new();
        for (position, step) in steps.into_iter().enumerate() {
            let (positions, commands) = by_shard.entry(step.shard).or_default();
            positions.push(position);
            commands.push(step.command);
        }

        let requests = by_shard.into_iter().map(async |(shard, (positions, commands))| {
            let kind = ListKind::Shard(shard);
            let answers = self.node.execute(kind, commands, deadline).await;
            (positions, answers)
        });

        for (positions, answers) in join_all(requests).await {
            for (position, answer) in positions.into_iter().zip(answers) {
                outcomes[position] = answer;
            }
        }
        outcomes
    }
}

fn planned_in(
    result: CommandResult,
) -> Result<(Vec<PlannedPromotion>, Option<PromotionId>), Refusal> {
    match result.map_err(as_read)? {
        Answer::Planned { found, next } => Ok((found, next)),
        _ => Err(Refusal::Unavailable),
    }
}

/// The number of steps in the next chunk, which is at least one.
fn chunk_len(steps: &[ImportStep]) -> usize {
    let mut bytes = 0;
    let fits = |step: &&ImportStep| {
        let before = bytes;
        bytes += step.bytes;
        before < CHUNK_BYTES
    };
    steps.iter().take(CHUNK_MAX).take_while(fits).count()
}

/// Splits the positions of the offers into two rounds. Offers that use pools go into the second
/// round. So does any later offer with the same id, to keep the order of offers for one id.
fn creation_rounds(offers: &[Offer]) -> [Vec<usize>; 2] {
    let mut members = HashSet::new();
    let (second, first) = (0..offers.len()).partition(|position| {
        let offer = &offers[*position];
        if !offer.terms.pools.is_empty() {
            members.insert(&offer.promotion_id);
        }
        members.contains(&offer.promotion_id)
    });
    [first, second]
}

/// The result of looking up a promotion by its id.
pub(crate) type Found = Result<Option<Promotion>, Refusal>;

/// Predicts the result of each offer. `found` has the lookup result for each offer. `pools` has the
/// lookup result for each pool that the offers name.
fn predict(
    offers: &[Offer],
    found: &[Found],
    pools: &HashMap<&PromotionId, Found>,
) -> Vec<Result<Imported, Refusal>> {
    // The promotions that earlier lines of the import would have created by then.
    let mut pending: HashMap<&PromotionId, &Offer> = HashMap::new();
    let mut outcomes = vec![Ok(Imported::Valid); offers.len()];

    for position in creation_rounds(offers).concat() {
        let offer = &offers[position];
        let exists_if = |is_same: bool| {
            if is_same { Ok(Imported::Exists) } else { Err(offer.rejected(Code::PromotionExists)) }
        };

        outcomes[position] = match (&found[position], pending.get(&offer.promotion_id)) {
            (Err(refusal), _) => Err(refusal.clone()),
            (Ok(Some(known)), _) if matches!(known.closed, Some((CloseReason::Deleted, _))) => {
                Err(offer.rejected(Code::Deleted))
            }
            (Ok(Some(known)), _) => exists_if(known.was_created_with(offer.quantity, &offer.terms)),
            (Ok(None), Some(earlier)) => exists_if(offer.repeats(earlier)),
            (Ok(None), None) => offer
                .terms
                .pools
                .iter()
                .try_for_each(|id| check_pool(id, &pools[id], pending.get(id).copied()))
                .map(|()| Imported::Valid),
        };

        if outcomes[position] == Ok(Imported::Valid) {
            pending.insert(&offer.promotion_id, offer);
        }
    }
    outcomes
}

/// Checks that a pool exists or would be created, and has no pools itself.
fn check_pool(id: &PromotionId, found: &Found, pending: Option<&Offer>) -> Result<(), Refusal> {
    let known = found.as_ref().map_err(Refusal::clone)?.as_ref();
    let terms = known.map(|pool| &*pool.terms);
    let code = match terms.or(pending.map(|offer| &*offer.terms)) {
        Some(terms) if terms.pools.is_empty() => return Ok(()),
        Some(_) => Code::NestedPool,
        None => Code::PromotionNotFound,
    };
    Err(Refusal::Rejected(Rejection::new(code, Some(id.clone()))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use qiang_engine::UnixMs;
    use qiang_engine::money::Revenue;
    use qiang_engine::promotion::Counters;
    use std::sync::Arc;

    fn offer(id: &str, quantity: u64) -> Offer {
        Offer { promotion_id: PromotionId::new(id).unwrap(), quantity, terms: Box::default() }
    }

    fn promotion(offer: &Offer, closed: Option<CloseReason>) -> Promotion {
        let terms = Arc::new((*offer.terms).clone());
        let now = Terms { title: "changed since".to_owned(), ..Terms::default() };
        Promotion {
            id: offer.promotion_id.clone(),
            terms: Arc::new(now),
            created_terms: terms,
            counters: Counters::offered(offer.quantity),
            stopped: false,
            closed: closed.map(|reason| (reason, UnixMs(5))),
            version: 2,
            created_at: UnixMs(1),
            revenue: Revenue::default(),
            called_off_at: None,
        }
    }

    /// Predicts the results of offers without pools.
    fn predict(offers: &[Offer], found: impl Into<Vec<Found>>) -> Vec<Result<Imported, Refusal>> {
        super::predict(offers, &found.into(), &HashMap::new())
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
