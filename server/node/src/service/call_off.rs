//! Calls off a promotion: ends it, then releases its units from the orders, batch by batch.
//!
//! Invariant: every step is idempotent. After a crash or a timeout, the client continues by
//! repeating the request.

use qiang_engine::command::OrderChange;
use qiang_engine::order::{Item, Items, Order, ReturnReason};
use qiang_engine::promotion::PromotionView;
use qiang_engine::routing::shard_of;
use qiang_engine::{Answer, Command, OrderId, PromotionId, Refusal};
use qiang_raft::ListKind;
use tokio::time::{Instant, timeout_at};

use super::Service;

/// A call-off stops after this many consecutive scans find no order. One scan is not enough,
/// because a leader change can make it miss orders. If the `confirmed` counter is still above 0
/// after these scans, its units belong to orders that were already purged.
const EMPTY_SCANS_NEEDED: u32 = 2;

/// How a client asks for a call-off.
#[derive(Debug, Clone, Copy)]
pub struct CallOffRequest<'a> {
    /// Whether paid orders release their units too.
    pub refund: bool,
    /// The token's name for the audit trail.
    pub by: Option<&'a str>,
    /// Whether it repeats a lost call-off. Its changes of orders are then marked as recovered.
    pub is_recovery: bool,
}

/// The result of one call-off request.
#[derive(Debug)]
pub struct CalledOff {
    /// The promotion after the request.
    pub view: PromotionView,
    /// True if no order is left to release. Even after a refund, the promotion's `confirmed`
    /// counter can stay above 0, because it includes orders that were already purged.
    pub is_done: bool,
}

impl Service {
    /// Ends a promotion and releases its units from held orders. With `refund`, also releases them
    /// from paid orders. Stops after half of the request timeout; the client repeats the request to
    /// release the remaining orders.
    pub async fn call_off(
        &self,
        promotion_id: &PromotionId,
        request: CallOffRequest<'_>,
    ) -> Result<CalledOff, Refusal> {
        let now = Instant::now();
        let deadline = self.deadline();
        let until = now + deadline.saturating_duration_since(now) / 2;

        let end = Command::CallOff { promotion_id: promotion_id.clone(), refund: request.refund };
        self.promotion(promotion_id, end.audited(request.by)).await?;

        // The promotion has ended, so a later failure must not be reported as "nothing was done".
        match timeout_at(deadline, self.release(promotion_id, request, until)).await {
            Ok(Ok(called_off)) => Ok(called_off),
            _ => Err(Refusal::OutcomeUnknown),
        }
    }

    /// Repeats the scan until no order is left or the time is up.
    async fn release(
        &self,
        promotion_id: &PromotionId,
        request: CallOffRequest<'_>,
        until: Instant,
    ) -> Result<CalledOff, Refusal> {
        let mut empty_scans = 0;
        loop {
            let was_empty = self.scan_and_release(promotion_id, request, until).await?;
            empty_scans = if was_empty { empty_scans + 1 } else { 0 };

            let found_none = empty_scans >= EMPTY_SCANS_NEEDED;
            let get = Command::GetPromotion { promotion_id: promotion_id.clone() };
            let (view, _) = self.promotion(promotion_id, get).await?;
            let counters = &view.promotion.counters;
            // The engine itself empties the waiting list of an ended promotion.
            let is_idle = counters.held == 0 && view.waiting.unwrap_or(0) == 0;
            let is_done = is_idle && (!request.refund || counters.confirmed == 0 || found_none);

            if is_done || found_none || Instant::now() >= until {
                return Ok(CalledOff { view, is_done });
            }
        }
    }

    /// Scans the shard's orders once and releases those of the promotion. Returns `true` if the
    /// scan finished in time and found no such order.
    async fn scan_and_release(
        &self,
        promotion_id: &PromotionId,
        request: CallOffRequest<'_>,
        until: Instant,
    ) -> Result<bool, Refusal> {
        let refund = request.refund;
        let shard = shard_of(promotion_id);
        let mut from = 0;
        let mut is_empty = true;
        loop {
            let find =
                Command::FindHolders { promotion_id: promotion_id.clone(), paid: refund, from };
            let found = self.execute(shard, find, self.deadline()).await?;
            let Answer::Holders { order_ids, next } = found else {
                return Err(Refusal::OutcomeUnknown);
            };
            is_empty &= order_ids.is_empty();

            let remove_items = |order_id| remove_items_command(order_id, [promotion_id], refund);
            let changes = order_ids.into_iter().map(remove_items).collect();
            let orders = self.change_orders(promotion_id, changes, request).await?;

            // If the promotion is a pool, other promotions (its members) take their units from it.
            // An order for a member also holds units of the pool, so remove those items too.
            let of_members = |order: &Order| {
                let mut members = order
                    .extras()
                    .pools
                    .iter()
                    .filter(|link| link.pool == *promotion_id)
                    .map(|link| &link.member)
                    .peekable();
                if members.peek().is_none() || !order.state.holds_units() {
                    return None;
                }
                Some(remove_items_command(order.order_id.clone(), members, refund))
            };
            let changes = orders.iter().filter_map(of_members).collect();
            self.change_orders(promotion_id, changes, request).await?;

            match next {
                Some(next) if Instant::now() < until => from = next,
                _ => return Ok(is_empty && next.is_none()),
            }
        }
    }

    /// Changes orders for the call-off of a promotion. Returns the orders that were changed.
    async fn change_orders(
        &self,
        promotion_id: &PromotionId,
        changes: Vec<Command>,
        request: CallOffRequest<'_>,
    ) -> Result<Vec<Order>, Refusal> {
        let mut orders = Vec::new();
        if changes.is_empty() {
            return Ok(orders);
        }

        let audited = |change: Command| {
            let mut command = change.audited_as_call_off(promotion_id, request.by);
            if let Command::Audited(audited) = &mut command {
                audited.recovered = request.is_recovery.then_some(());
            }
            command
        };
        let commands: Vec<_> = changes.into_iter().map(audited).collect();
        let kind = ListKind::Shard(shard_of(promotion_id));
        for outcome in self.node.execute(kind, commands, self.deadline()).await {
            match outcome {
                Ok(Answer::Order(order)) => orders.push(*order),
                // Both errors can be ignored. A rejection means that the order was paid or returned
                // meanwhile. After an unknown outcome, the next scan finds the order if it still
                // has units.
                Ok(_) | Err(Refusal::Rejected(_) | Refusal::OutcomeUnknown) => {}
                Err(refusal) => return Err(refusal),
            }
        }
        Ok(orders)
    }
}

/// The command that releases all of an order's units of these promotions.
fn remove_items_command<'a>(
    order_id: OrderId,
    promotion_ids: impl IntoIterator<Item = &'a PromotionId>,
    refund: bool,
) -> Command {
    let no_units =
        |promotion_id: &PromotionId| Item { promotion_id: promotion_id.clone(), quantity: 0 };
    let items: Items = promotion_ids.into_iter().map(no_units).collect();

    Command::ChangeOrder(Box::new(OrderChange {
        order_id,
        promotion_hint: items.first().map(|item| item.promotion_id.clone()),
        items,
        reason: ReturnReason::Stock,
        refund,
        restock: true,
        pay_by: None,
        pin: None,
        exchange: None,
        keep_price: false,
        to_front: false,
    }))
}
