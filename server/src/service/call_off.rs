//! Calling a promotion off: it ends, then its orders give back what they have of it, some at a
//! time.
//!
//! Invariant: every step stands for itself and is safely repeated. Whoever is interrupted, by a
//! crash or a deadline, goes on by asking again.

use qiang_engine::command::OrderChange;
use qiang_engine::order::{Item, ReturnReason};
use qiang_engine::promotion::PromotionView;
use qiang_engine::routing::shard_of;
use qiang_engine::{Answer, Command, OrderId, PromotionId, Refusal};
use qiang_raft::CommandBatch;
use tokio::time::{Instant, timeout_at};

use super::Service;

impl Service {
    /// Ends a promotion and gives back what held orders have of it, and with `refund` paid ones.
    /// What is not done within half of the time that a call may take is left for the next one: the
    /// promotion shows it.
    pub async fn call_off(
        &self,
        promotion_id: &PromotionId,
        refund: bool,
    ) -> Result<PromotionView, Refusal> {
        let now = Instant::now();
        let deadline = self.deadline();
        let until = now + deadline.saturating_duration_since(now) / 2;
        let end = Command::EndPromotion {
            promotion_id: promotion_id.clone(),
        };
        self.promotion(promotion_id, end).await?;
        // Another leader has orders at other places, so that a look may miss some: whoever has
        // found any looks once more.
        let given_back = async {
            while self.release_all(promotion_id, refund, until).await? && Instant::now() < until {}
            let get = Command::GetPromotion {
                promotion_id: promotion_id.clone(),
            };
            let (view, _) = self.promotion(promotion_id, get).await?;
            Ok(view)
        };
        // It has ended, whatever comes after.
        let given_back = timeout_at(deadline, given_back).await;
        let given_back = given_back.unwrap_or(Err(Refusal::OutcomeUnknown));
        given_back.map_err(|_: Refusal| Refusal::OutcomeUnknown)
    }

    /// Looks through all orders once, while there is time; whether any had units to give back.
    async fn release_all(
        &self,
        promotion_id: &PromotionId,
        refund: bool,
        until: Instant,
    ) -> Result<bool, Refusal> {
        let shard = shard_of(promotion_id);
        let (mut from, mut any) = (Some(0), false);
        while let Some(at) = from
            && Instant::now() < until
        {
            let find = Command::FindHolders {
                promotion_id: promotion_id.clone(),
                paid: refund,
                from: at,
            };
            let found = self.execute(shard, find, self.deadline()).await?;
            let Answer::Holders { order_ids, next } = found else {
                return Err(Refusal::OutcomeUnknown);
            };
            any |= !order_ids.is_empty();
            let changes = order_ids.into_iter();
            let changes =
                changes.map(|order_id| remove_items_command(order_id, promotion_id, refund));
            let batch = CommandBatch::new(changes.collect::<Vec<_>>());
            let outcomes = self.node.execute_batch(shard, &batch, self.deadline());
            for outcome in outcomes.await {
                match outcome {
                    // What was paid or given back meanwhile is refused, and what is in doubt is
                    // found again.
                    Ok(_) | Err(Refusal::Rejected(_) | Refusal::OutcomeUnknown) => {}
                    Err(refusal) => return Err(refusal),
                }
            }
            from = next;
        }
        Ok(any)
    }
}

/// The command by which an order keeps nothing of a promotion.
fn remove_items_command(order_id: OrderId, promotion_id: &PromotionId, refund: bool) -> Command {
    let nothing = Item {
        promotion_id: promotion_id.clone(),
        quantity: 0,
    };
    Command::ChangeOrder(Box::new(OrderChange {
        order_id,
        promotion_hint: Some(promotion_id.clone()),
        items: [nothing].into_iter().collect(),
        reason: ReturnReason::Stock,
        refund,
        restock: true,
        pay_by: None,
        pin: None,
    }))
}
