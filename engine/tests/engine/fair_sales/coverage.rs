//! Counts the situations that scenarios reach, so that the tests cannot pass without them.

use std::collections::{BTreeMap, BTreeSet};

use qiang_engine::command::Code;
use qiang_engine::order::{OrderState, SubOrder};
use qiang_engine::{Answer, ChangeSet, Command, FlowRecord, OrderId, Rejection};

use crate::model::{Model, Outcome};

/// How often each situation was reached.
#[derive(Debug, Default)]
pub struct Coverage(BTreeMap<String, u32>);

impl Coverage {
    pub fn times(&self, name: &str) -> u32 {
        self.0.get(name).copied().unwrap_or_default()
    }

    pub fn note_if(&mut self, is_reached: bool, name: &str) {
        if is_reached {
            *self.0.entry(name.to_owned()).or_default() += 1;
        }
    }

    /// Notes a refusal by its code, with this prefix.
    pub fn note_refusal(&mut self, prefix: &str, rejection: &Rejection) {
        let code = format!("{:?}", rejection.code);
        self.note_if(true, &format!("{prefix}{}", code.split(' ').next().unwrap()));
    }

    /// Notes the outcome of a command. `model` has executed it.
    pub fn note_outcome(&mut self, command: &Command, outcome: &Outcome, model: &Model) {
        match (command, outcome) {
            (_, Ok(Answer::Waiting(waiting))) => {
                self.note_if(waiting.replayed, "retry_while_waiting");
                self.note_if(waiting.position > Some(2), "long_list");
            }
            (_, Ok(Answer::Settled(settled))) => {
                let (has_sold, rest) = (!settled.sold.is_empty(), settled.unsold.first());
                self.note_if(!has_sold, "settled_nothing");
                self.note_if(has_sold && rest.is_some_and(|it| it.quantity > 0), "settled_in_part");
                self.note_if(rest.is_some_and(|it| it.quantity == 0), "settled_for_less");
                for (_, reason) in settled.unsold_reasons.iter().flatten() {
                    self.note_if(true, reason.as_str());
                }
            }
            (Command::ChangeOrder(change), Ok(_)) if change.keep_price => {
                self.note_if(!change.items.is_empty(), "swapped_at_paid_price");
            }
            (Command::Grab(grab), Err(rejection)) => {
                let id = rejection.promotion_id.as_ref();
                let is_item = grab.items.iter().any(|item| Some(&item.promotion_id) == id);
                let prefix = if is_item || id.is_none() { "" } else { "pool_" };
                self.note_refusal(prefix, rejection);
                if let Code::SoldOut { remaining } = rejection.code {
                    let is_claimed = remaining < model.remaining(id.unwrap());
                    self.note_if(is_claimed, "units_claimed");
                    self.note_if(is_claimed && model.is_strict(id.unwrap()), "units_kept");
                }
            }
            (Command::ChangeOrder(change), Err(rejection)) if change.exchange.is_some() => {
                self.note_refusal("exchange_", rejection);
            }
            (_, Err(rejection)) => self.note_refusal("", rejection),
            _ => {}
        }
    }

    /// Notes what a committed entry contains. `model` has executed its batch.
    pub fn note_entry(&mut self, entry: &ChangeSet, model: &Model) {
        let mut created = BTreeSet::new();
        let mut served: Vec<&SubOrder> = Vec::new();
        for (_, record) in entry.records() {
            match record {
                FlowRecord::PromotionCreated { promotion } => {
                    created.extend(promotion.terms.pools.first().map(|_| &promotion.id));
                }
                FlowRecord::Placed(placed) => {
                    let is_new = created.contains(&placed.grant.items[0].promotion_id);
                    self.note_if(is_new, "created_with_pools_and_grabbed");
                }
                FlowRecord::OrderReplaced(replaced) if replaced.holds_again() => {
                    let is_paid = replaced.after.pay_by == replaced.at;
                    self.note_if(true, if is_paid { "paid_late" } else { "held_again" });
                    self.note_if(replaced.before.is_none(), "held_again_on_a_new_shard");
                }
                FlowRecord::OrderReplaced(replaced) if replaced.is_grant() => {
                    served.push(&model.orders[&replaced.after.order_id]);
                    self.note_if(replaced.after.as_granted.is_some(), "served_after_shrinking");
                    self.note_if(replaced.after.extras().listing.unwrap().is_offer, "offered");
                }
                FlowRecord::OrderReplaced(replaced) if replaced.changes_keys() => {
                    let extras = replaced.after.extras();
                    let mut keys = replaced.new_keys();
                    let first = &model.orders[&replaced.after.order_id].items[0].promotion_id;
                    let is_of_pool =
                        keys.any(|key| model.pools_of(first).contains(&key.promotion_id));
                    self.note_if(true, "keys_changed");
                    self.note_if(is_of_pool, "keys_of_a_pool_changed");
                    self.note_if(extras.listing.is_some(), "keys_of_a_served_order_changed");
                }
                FlowRecord::OrderReplaced(replaced) if replaced.moves_to_front() => {
                    self.note_if(true, "moved");
                }
                FlowRecord::OrderReplaced(replaced) if replaced.before.is_none() => {
                    self.note_new_shard(&replaced.after.order_id, model);
                }
                FlowRecord::Returned { reason, lines, .. } => {
                    self.note_if(true, reason.as_str());
                    let is_open = || !model.is_over(&lines[0].promotion_id);
                    self.note_if(reason.as_str() == "not_served" && is_open(), "served_over_limit");
                }
                FlowRecord::OrdersErased(erased) => {
                    let has_extras =
                        erased.orders.iter().any(|order| order.before.extras.is_some());
                    self.note_if(has_extras, "erased_with_extras");
                }
                FlowRecord::Forgotten { orders, .. } => {
                    let has_extras = orders.iter().any(|order| order.extras.is_some());
                    self.note_if(has_extras, "purged_with_extras");
                }
                _ => {}
            }
        }
        self.note_served(&served, model);
    }

    fn note_new_shard(&mut self, order_id: &OrderId, model: &Model) {
        let updates = model.updates.iter();
        let updates = updates.filter(|update| update.order_id == *order_id);
        self.note_if(updates.count() >= 3, "exchange_adds_shard_among_other_changes");
        let is_paid = matches!(model.orders[order_id].state, OrderState::Confirmed { .. });
        self.note_if(is_paid, "exchange_of_paid_order");
    }

    fn note_served(&mut self, served: &[&SubOrder], model: &Model) {
        let list = |order: &SubOrder| order.items[0].promotion_id.clone();
        let size = |order: &SubOrder| order.items[0].quantity;
        let in_draw = |order: &SubOrder| order.extras().listing.unwrap().in_draw;
        let waiting = model.orders.values().filter(|order| order.state.as_str() == "waiting");
        let waiting: Vec<&SubOrder> = waiting.collect();
        let mut note = |name, others: &[&SubOrder], is: &dyn Fn(&SubOrder, &SubOrder) -> bool| {
            let is_reached = served.iter().any(|a| others.iter().any(|b| is(a, b)));
            self.note_if(is_reached, name);
        };
        let share_a_pool = |a: &SubOrder, b: &SubOrder| {
            let mut pools = model.pools_of(&list(a)).iter();
            list(a) != list(b) && pools.any(|pool| model.pools_of(&list(b)).contains(pool))
        };
        note("served_mixed_sizes", served, &|a, b| list(a) == list(b) && size(a) != size(b));
        note("served_two_lists_of_a_pool", served, &share_a_pool);
        note("served_while_another_list_of_the_pool_waits", &waiting, &share_a_pool);
        note("served_before_a_larger_order", &waiting, &|a, b| {
            list(a) == list(b) && size(a) < size(b)
        });
        note("draw_with_winners_and_losers", &waiting, &|a, b| {
            list(a) == list(b) && in_draw(a) && in_draw(b)
        });
    }
}
