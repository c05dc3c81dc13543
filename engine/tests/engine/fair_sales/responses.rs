//! Compares a response of the engine with that of the model, as far as a client can see it.

use qiang_engine::command::{Basis, Rejection};
use qiang_engine::erasure::ErasureStep;
use qiang_engine::order::{GrantedItem, Order, OrderExtras, OrderState};
use qiang_engine::waiting_list::Ticket;
use qiang_engine::{Answer, Command};

use crate::model::Outcome;

/// A refusal lists at most this many of the orders that count towards its limit.
const HOLDERS_SHOWN_MAX: usize = 10;

/// `found` must be one of the `acceptable` responses.
#[track_caller]
pub fn assert_among(found: Outcome, acceptable: impl IntoIterator<Item = Outcome>, to: &Command) {
    let mut found = comparable(found);
    let mut acceptable: Vec<Outcome> = acceptable.into_iter().map(comparable).collect();
    if let Some(shown) = holders(&mut found).filter(|shown| shown.len() == HOLDERS_SHOWN_MAX) {
        for all in acceptable.iter_mut().filter_map(holders) {
            all.retain(|id| shown.contains(id));
        }
    }
    assert!(
        acceptable.contains(&found),
        "for {to:?}\nengine: {found:?}\n model: {acceptable:?}"
    );
}

fn holders(outcome: &mut Outcome) -> Option<&mut Vec<qiang_engine::OrderId>> {
    match outcome {
        Err(Rejection {
            basis: Basis::Holders(order_ids),
            ..
        }) => Some(order_ids),
        _ => None,
    }
}

fn comparable(mut outcome: Outcome) -> Outcome {
    match &mut outcome {
        Ok(Answer::Order(order))
        | Err(Rejection {
            basis: Basis::Order(order),
            ..
        }) => without_layout(order),
        // The model has no log.
        Ok(Answer::Erased(ErasureStep::Complete { through })) => *through = 0,
        Ok(Answer::FoundOrders { orders, state, .. }) => {
            *state = 0;
            orders.iter_mut().for_each(without_layout);
            orders.sort_by(|a, b| a.order_id.cmp(&b.order_id));
        }
        Err(Rejection {
            basis: Basis::Holders(order_ids),
            ..
        }) => order_ids.sort(),
        _ => {}
    }
    outcome
}

/// Removes what depends on how the engine stores an order: its shards, its links to pools, its
/// ticket, and the position of items that were added or emptied. Retries check the original grant.
fn without_layout(order: &mut Order) {
    let prices = order.prices.iter().copied().chain(std::iter::repeat(None));
    let mut items: Vec<(GrantedItem, _)> = order.all_items().iter().cloned().zip(prices).collect();
    items.retain(|(item, _)| item.quantity > 0);
    items.sort_by(|(a, _), (b, _)| a.promotion_id.cmp(&b.promotion_id));
    let mut additions = order.extras().additions.clone();
    additions.sort_by(|a, b| a.promotion_id.cmp(&b.promotion_id));
    for (item, _) in &mut items {
        item.remaining = 0;
    }
    (order.items, order.prices) = items.into_iter().unzip();
    (order.cart, order.as_granted) = (None, None);
    let extras = OrderExtras {
        pools: Vec::new(),
        additions,
        ..order.extras().clone()
    };
    order.extras = extras.boxed();
    if let OrderState::Waiting { ticket } = &mut order.state {
        *ticket = Ticket(0);
    }
}
