//! The reads that a listing sends to the leader: a step of a search, and the lookup of orders.
//!
//! Invariant: a search is sent only if the cluster's protocol version allows it.

use qiang_engine::command::{OrderFilter, OrderSearch, OrderStage, Position};
use qiang_engine::order::{Order, OrderState};
use qiang_engine::{Answer, Command, OrderId, Pin, PromotionId, Refusal, ShardId};
use qiang_raft::ListKind;
use tokio::time::Instant;

use super::ListRefusal;
use crate::service::{Service, as_read};

/// The shard that receives the requests. A search or a lookup covers all shards.
const ANY_SHARD: ShardId = ShardId(0);

/// The result of one search command.
pub(super) struct Found {
    pub(super) orders: Vec<Order>,
    pub(super) next: Option<Position>,
    pub(super) layout: u16,
}

/// Runs one step of a search.
pub(super) async fn find_orders(
    service: &Service,
    search: OrderSearch,
    deadline: Instant,
) -> Result<Found, ListRefusal> {
    let find = Command::FindOrders(Box::new(search));
    match service.execute(ANY_SHARD, find, deadline).await {
        Ok(Answer::FoundOrders { orders, next, state }) => {
            Ok(Found { orders, next, layout: state })
        }
        Ok(_) => Err(ListRefusal::Refused(Refusal::Unavailable)),
        Err(refusal) => Err(ListRefusal::Refused(as_read(refusal))),
    }
}

/// Reads the current state of queued orders, and leaves out those that no longer match. Each order
/// is given by its id and its first promotion.
pub(super) async fn read_orders(
    service: &Service,
    filter: &OrderFilter,
    queued: Vec<(OrderId, PromotionId)>,
    deadline: Instant,
) -> Result<Vec<Order>, ListRefusal> {
    let lookup = |(order_id, promotion_id)| Command::GetOrder {
        order_id,
        promotion_hint: Some(promotion_id),
    };
    let commands: Vec<_> = queued.into_iter().map(lookup).collect();
    let mut orders = Vec::with_capacity(commands.len());
    if commands.is_empty() {
        return Ok(orders);
    }

    for result in service.node.execute(ListKind::Shard(ANY_SHARD), commands, deadline).await {
        match result {
            Ok(Answer::Order(order)) if is_match(filter, &order) => orders.push(*order),
            Ok(_) | Err(Refusal::Rejected(_)) => {}
            Err(refusal) => return Err(ListRefusal::Refused(as_read(refusal))),
        }
    }
    Ok(orders)
}

/// Whether an order matches a filter in its current state.
fn is_match(filter: &OrderFilter, order: &Order) -> bool {
    let is_in = |stage: OrderStage| stage.as_str() == order.state.as_str();
    let is_due_before = |time| order.state == OrderState::Held && order.pay_by < time;
    let has_pin = |pin: &Pin| order.buyer.as_ref().is_some_and(|buyer| buyer.pin == *pin);
    let has_promotion = |id| order.has_units_of(id) || order.has_refund_for(id);

    filter.promotion_id.as_ref().is_none_or(has_promotion)
        && filter.pin.as_ref().is_none_or(has_pin)
        && filter.state.is_none_or(is_in)
        && filter.pay_before.is_none_or(is_due_before)
}
