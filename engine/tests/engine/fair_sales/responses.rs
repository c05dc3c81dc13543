//! Compares a response of the engine with that of the model, as far as a client can see it.

use qiang_engine::command::{Basis, ErasureStep, Rejection};
use qiang_engine::order::{Order, OrderExtras, OrderState};
use qiang_engine::waiting_list::Ticket;
use qiang_engine::{Answer, Command, codec};

use crate::model::Outcome;

/// A refusal lists at most this many of the orders that count towards its limit.
const HOLDERS_SHOWN_MAX: usize = 10;

/// `found` must be one of the `acceptable` responses.
#[track_caller]
pub fn assert_among(found: Outcome, acceptable: impl IntoIterator<Item = Outcome>, to: &Command) {
    let forwarded: Outcome = codec::decode(&codec::encode(&found)).unwrap();
    assert_eq!(forwarded, found, "the response to another node");
    let mut found = comparable(found);
    let mut acceptable: Vec<Outcome> = acceptable.into_iter().map(comparable).collect();
    if let Some(shown) = holders(&mut found).filter(|shown| shown.len() == HOLDERS_SHOWN_MAX) {
        for all in acceptable.iter_mut().filter_map(holders) {
            all.retain(|id| shown.contains(id));
        }
    }
    assert!(acceptable.contains(&found), "for {to:?}\nengine: {found:?}\n model: {acceptable:?}");
}

fn holders(outcome: &mut Outcome) -> Option<&mut Vec<qiang_engine::OrderId>> {
    let basis = match &mut outcome.as_mut().err()?.basis {
        Basis::WithOrder(basis, _) => basis,
        basis => basis,
    };
    match basis {
        Basis::Holders(order_ids) => Some(order_ids),
        _ => None,
    }
}

fn comparable(mut outcome: Outcome) -> Outcome {
    match &mut outcome {
        Ok(Answer::Order(order))
        | Err(Rejection { basis: Basis::Order(order) | Basis::WithOrder(_, order), .. }) => {
            without_layout(order);
        }
        Ok(Answer::Settled(settled)) => without_layout(&mut settled.order),
        // `availability` compares the kept units with the decisions on grabs.
        Ok(Answer::Promotion { view, .. }) => {
            view.kept = None;
            for pool in view.pools.iter_mut().flatten().flatten() {
                pool.free_units = pool.remaining;
            }
        }
        // The model has no log.
        Ok(Answer::Erased(ErasureStep::Complete { through })) => *through = 0,
        Ok(Answer::FoundOrders { orders, state, .. }) => {
            *state = 0;
            orders.iter_mut().for_each(without_layout);
            orders.sort_by(|a, b| a.order_id.cmp(&b.order_id));
        }
        Ok(Answer::Granted(granted)) => {
            if let Some(current) = &mut granted.current {
                without_layout(&mut current.order);
                // The items of a replaced order follow its lines. The order has their prices.
                if !current.is_changed {
                    granted.items.sort_by_key(|item| item.promotion_id.clone());
                    granted.prices.clear();
                }
            }
        }
        _ => {}
    }
    if let Some(order_ids) = holders(&mut outcome) {
        order_ids.sort();
    }
    outcome
}

/// Removes what depends on how the engine stores an order: its links to pools, its ticket, and the
/// position of items that were added or emptied.
fn without_layout(order: &mut Order) {
    order.items.retain(|item| item.quantity > 0);
    order.items.sort_by(|a, b| a.promotion_id.cmp(&b.promotion_id));
    let mut additions = order.extras().additions.clone();
    additions.sort_by(|a, b| a.promotion_id.cmp(&b.promotion_id));
    for item in &mut order.items {
        item.remaining = 0;
    }
    let mut missing = order.extras().missing.clone();
    missing.sort();
    let extras = OrderExtras { pools: Vec::new(), additions, missing, ..order.extras().clone() };
    order.extras = extras.boxed();
    if let OrderState::Waiting { ticket } = &mut order.state {
        *ticket = Ticket(0);
    }
}
