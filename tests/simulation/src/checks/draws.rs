//! The invariants of draws. [`DrawChecker`] checks the change feed, and [`check_entries`] checks a
//! backup against the responses that buyers have received.
//!
//! - A promotion has one draw, not before its time, and grants nothing before it.
//! - The revealed seed matches the commitment, and entries are served in the order that it gives.
//! - No acknowledged entry, grant or payment is lost, and nothing is oversold.
//!
//! The ranks are computed here by the published formula, without the engine's code.

use std::collections::{BTreeMap, VecDeque};

use qiang_engine::change::{ChangeEvent, OrderEvent, OrderEventKind};
use qiang_engine::order::{OrderState, SubOrder};
use qiang_engine::promotion::Terms;
use qiang_engine::record::PromotionChanged;
use qiang_engine::routing::shard_of;
use qiang_engine::waiting_list::{Bytes32, Draw};
use qiang_engine::{OrderId, PromotionId, Shard};
use sha2::{Digest, Sha256};

use crate::trace::DrawCounts;
use crate::workloads::draws::{Acknowledged, DrawEntries, entry_id};

/// All draws, as far as the change feed has described them.
#[derive(Default)]
pub struct DrawChecker {
    draws: BTreeMap<PromotionId, FollowedDraw>,
    /// The promotion of each waiting order.
    waiting: BTreeMap<OrderId, PromotionId>,
}

struct FollowedDraw {
    draw: Draw,
    /// The waiting entries: by arrival before the draw, and in the order of serving after it.
    line: VecDeque<DrawEntry>,
    /// The entries of the draw that were served.
    winners: u64,
    /// The winners at the end of the first log entry that had any.
    first_winners: Option<u64>,
}

#[derive(Debug)]
struct DrawEntry {
    order_id: OrderId,
    size: u32,
    is_in_draw: bool,
}

impl DrawChecker {
    /// Applies and checks the events of one log entry, and adds its draws to `counts`.
    pub fn check_entry(
        &mut self,
        events: &[ChangeEvent],
        counts: &mut DrawCounts,
    ) -> Result<(), String> {
        for event in events {
            match event {
                ChangeEvent::PromotionCreated(promotion) => {
                    let followed = promotion.terms.draw.map(FollowedDraw::new);
                    self.draws.extend(followed.map(|draw| (promotion.id.clone(), draw)));
                }
                ChangeEvent::PromotionChanged(changed) => {
                    let id = &changed.promotion_id;
                    if let Some(followed) = self.draws.get_mut(id) {
                        let applied = followed.change(changed);
                        applied.map_err(|why| format!("the draw of {id} {why}"))?;
                    }
                }
                ChangeEvent::Order(order) => self.apply_order(order, counts)?,
                _ => {}
            }
        }
        for followed in self.draws.values_mut().filter(|draw| draw.winners > 0) {
            followed.first_winners.get_or_insert(followed.winners);
        }
        Ok(())
    }

    fn apply_order(&mut self, event: &OrderEvent, counts: &mut DrawCounts) -> Result<(), String> {
        let order_id = &event.order_id;
        let is_grant = matches!(event.kind, OrderEventKind::Granted { .. });

        if let OrderEventKind::WaitingChanged { is_moved } = event.kind {
            let list = self.waiting.get(order_id);
            if let Some(followed) = list.and_then(|id| self.draws.get_mut(id)) {
                followed.change_entry(event, is_moved);
            }
            return Ok(());
        }

        let list = self.waiting.remove(order_id);
        for item in &event.items {
            let id = &item.promotion_id;
            let Some(FollowedDraw { draw, line, .. }) = self.draws.get_mut(id) else {
                continue;
            };
            if is_grant && !draw.drawn {
                return Err(format!("{order_id} was granted before the draw of {id}"));
            }
            if matches!(event.kind, OrderEventKind::Waiting { .. }) {
                line.push_back(DrawEntry {
                    order_id: order_id.clone(),
                    size: item.quantity.unwrap_or_default(),
                    is_in_draw: !draw.drawn && event.at < draw.at,
                });
                self.waiting.insert(order_id.clone(), id.clone());
            }
        }

        match list.and_then(|id| self.draws.get_mut(&id)) {
            Some(followed) if is_grant => followed.serve(order_id, counts)?,
            Some(followed) => followed.line.retain(|entry| entry.order_id != *order_id),
            None => {}
        }
        Ok(())
    }
}

impl FollowedDraw {
    fn new(draw: Draw) -> Self {
        FollowedDraw { draw, line: VecDeque::new(), winners: 0, first_winners: None }
    }

    fn change_entry(&mut self, event: &OrderEvent, is_moved: bool) {
        let line = self.line.make_contiguous();
        if let Some(at) = line.iter().position(|entry| entry.order_id == event.order_id) {
            line[at].size = event.items[0].quantity.unwrap_or_default();
            line[..=at].rotate_right(usize::from(is_moved));
        }
    }

    /// Applies a change of the promotion, which may move or perform the draw.
    fn change(&mut self, changed: &PromotionChanged) -> Result<(), String> {
        let Some(terms) = &changed.terms_after else {
            return Ok(());
        };
        let (was, is) = (self.draw, terms.draw.ok_or("was removed")?);
        let before = changed.terms_before.as_deref();
        if was.drawn && (is != was || before.and_then(Terms::pending_draw).is_some()) {
            return Err(format!("was repeated or changed: {was:?}, then {is:?}"));
        }
        if is.commitment() != was.commitment() {
            return Err("has a new commitment".to_owned());
        }
        self.draw = is;
        let Some(seed) = checked_seed(&is)?.filter(|_| !was.drawn) else {
            return Ok(());
        };
        if changed.at < is.at {
            return Err(format!("took place early, at {}: {is:?}", changed.at.0));
        }
        // The sort is stable, so late entries stay in the order of their arrival.
        self.line.make_contiguous().sort_by_cached_key(|entry| {
            let rank = entry.is_in_draw.then(|| rank(&seed, &entry.order_id));
            (!entry.is_in_draw, rank)
        });
        Ok(())
    }

    /// Removes an entry that was granted its units. Only larger entries may be ahead of it.
    fn serve(&mut self, order_id: &OrderId, counts: &mut DrawCounts) -> Result<(), String> {
        let mut line = self.line.iter();
        let position = line.position(|entry| entry.order_id == *order_id);
        let position = position.ok_or_else(|| format!("{order_id} was served without an entry"))?;
        let served = &self.line[position];
        let mut ahead = self.line.range(..position);
        if let Some(other) = ahead.find(|other| other.size <= served.size) {
            return Err(format!("{served:?} was served, but the draw's seed puts {other:?} first"));
        }
        if served.is_in_draw {
            counts.with_winners += u64::from(self.winners == 0);
            counts.with_later_winners += u64::from(self.first_winners == Some(self.winners));
            self.winners += 1;
        }
        self.line.remove(position);
        Ok(())
    }
}

/// The seed, if it is revealed. It must match the commitment.
fn checked_seed(draw: &Draw) -> Result<Option<Bytes32>, String> {
    match draw.revealed_seed() {
        Some(seed) if Bytes32::from(Sha256::digest(seed)) != draw.commitment() => {
            Err("has a seed that does not match its commitment".to_owned())
        }
        seed => Ok(seed),
    }
}

fn rank(seed: &Bytes32, order_id: &OrderId) -> Bytes32 {
    Sha256::digest([&seed[..], order_id.as_bytes()].concat()).into()
}

/// Checks the promotions of the `draws` workload in a backup. `entries` is what had been
/// acknowledged before the backup was requested. This needs no complete change feed.
pub fn check_entries(shards: &[Shard], entries: &DrawEntries) -> Result<(), String> {
    for (id, acknowledged) in entries {
        let shard = &shards[usize::from(shard_of(id).0)];
        check_draw(shard, id, acknowledged).map_err(|why| format!("the draw of {id} {why}"))?;
    }
    Ok(())
}

fn check_draw(shard: &Shard, id: &PromotionId, entries: &[Acknowledged]) -> Result<(), String> {
    let promotion = shard.promotion(id).ok_or("has lost its promotion")?;

    let mut orders = Vec::new();
    for (number, acknowledged) in entries.iter().enumerate() {
        let order = shard.order(&entry_id(id, number));
        let stored = order.as_ref().map_or(Acknowledged::Nothing, stage_of);
        if stored < *acknowledged {
            return Err(format!(
                "has acknowledged entry {number} as {acknowledged:?}, but has {order:?}"
            ));
        }
        orders.extend(order);
    }

    let held = orders.iter().filter(|order| order.state.holds_units());
    let (held, counters) = (held.count() as u64, promotion.counters);
    if held + counters.remaining != counters.original {
        return Err(format!("has {held} units in orders, and {counters:?}"));
    }

    let has_won = |order: &&SubOrder| stage_of(order) >= Acknowledged::Granted;
    let Some(seed) = checked_seed(&promotion.terms.draw.ok_or("was removed")?)? else {
        let winner = orders.iter().find(has_won);
        return winner.map_or(Ok(()), |won| Err(format!("is pending, but has {won:?}")));
    };

    // No entry is cancelled and all have the same size, so the winners are the first in the line.
    orders.sort_by_cached_key(|order| {
        let is_in_draw = order.extras().listing.is_some_and(|entry| entry.in_draw);
        let rank = is_in_draw.then(|| rank(&seed, &order.order_id));
        (!is_in_draw, rank, !has_won(&order))
    });
    match orders.iter().skip_while(has_won).find(has_won) {
        Some(winner) => Err(format!("has a winner behind a waiting entry: {winner:?}")),
        None => Ok(()),
    }
}

/// The stage that a stored order has reached. No response may have acknowledged a later stage.
fn stage_of(order: &SubOrder) -> Acknowledged {
    let is_unserved = order.extras().listing.is_some_and(|entry| !entry.served);
    match order.state {
        _ if is_unserved => Acknowledged::Entered,
        OrderState::Confirmed { .. } => Acknowledged::Paid,
        _ => Acknowledged::Granted,
    }
}
