//! The responses that one shard can build: those to a grab, and to a command about a promotion.

use super::order::OrderView;
use crate::ids::PromotionId;
use crate::log::record;
use crate::log::record::FlowRecord;
use crate::model::command::{Answer, ErasureStep, Granted, Waiting};
use crate::model::order::{
    GrantedItem, GrantedItems, Item, OrderExtras, OrderState, Prices, listed_prices,
};
use crate::shard::state::numbers::PromotionNumber;
use crate::shard::state::orders::stored_remaining;
use crate::shard::{DecisionContext, Shard};

impl Shard {
    /// The response to the command that produced `record`. The record must be applied already. For
    /// a change of an order, use [`ShardSet::answer_to`](crate::shard::ShardSet::answer_to)
    /// instead.
    pub(crate) fn answer(&self, record: &FlowRecord, context: &DecisionContext) -> Answer {
        match record {
            FlowRecord::PromotionCreated { promotion } => {
                self.answer_about(&promotion.id, true, context)
            }
            FlowRecord::PromotionChanged(changed)
            | FlowRecord::PromotionReopened { changed, .. } => {
                self.answer_about(&changed.promotion_id, false, context)
            }
            FlowRecord::PromotionClosed { promotion_id, .. }
            | FlowRecord::PromotionCalledOff(record::CallOff { promotion_id, .. }) => {
                self.answer_about(promotion_id, false, context)
            }
            FlowRecord::Granted(granted) => Answer::Granted(self.just_granted(granted)),
            FlowRecord::GrantedTogether(_) | FlowRecord::Placed(_) => record
                .new_sub_order()
                .and_then(|granted| self.orders.slot_of(&granted.order_id))
                .map_or(Answer::Done, |slot| self.order_at(slot).granted_answer(false)),
            FlowRecord::OrdersErased(erased) => {
                Answer::Erased(ErasureStep::Orders(erased.order_count))
            }
            FlowRecord::PinErased(erased) => {
                Answer::Erased(ErasureStep::Complete { through: erased.through })
            }
            FlowRecord::OrderReplaced(_)
            | FlowRecord::Confirmed { .. }
            | FlowRecord::Returned { .. }
            | FlowRecord::OrderChanged(_)
            | FlowRecord::Sealed { .. }
            | FlowRecord::Posted(_)
            | FlowRecord::PromotionPlanned(_)
            | FlowRecord::RevenueCounted(_)
            | FlowRecord::Undone { .. }
            | FlowRecord::Told { .. }
            | FlowRecord::Forgotten { .. }
            | FlowRecord::PromotionForgotten { .. }
            | FlowRecord::Checkpoint { .. } => Answer::Done,
        }
    }

    /// The response to the grab that was just applied. It matches what
    /// [`OrderView::granted_answer`] returns for that order.
    fn just_granted(&self, granted: &record::GrantRecord) -> Granted {
        let granted_item = |item: &Item| {
            let number =
                self.promotions.number_of(&item.promotion_id).expect("it was granted just now");
            let remaining = self.promotions[number].counters.remaining;
            let item = GrantedItem {
                promotion_id: item.promotion_id.clone(),
                quantity: item.quantity,
                remaining: u64::from(stored_remaining(remaining)),
            };
            (item, self.promotions.price(self.promotions.derived(number).price))
        };

        let (items, prices) = if let [only_item] = granted.items.as_slice() {
            let (item, price) = granted_item(only_item);
            let prices = price.map_or_else(Prices::new, |_| Prices::inline([price]));
            (GrantedItems::inline([item]), prices)
        } else {
            let (items, prices): (_, Prices) = granted.items.iter().map(granted_item).unzip();
            (items, listed_prices(prices.into_iter()))
        };

        Granted {
            order_id: granted.order_id.clone(),
            replayed: false,
            pay_by: granted.at.plus_ms(u64::from(granted.pay_within_ms)),
            items,
            prices,
            current: None,
        }
    }

    fn answer_about(
        &self,
        promotion_id: &PromotionId,
        created: bool,
        context: &DecisionContext,
    ) -> Answer {
        self.promotions
            .number_of(promotion_id)
            .map_or(Answer::Done, |number| self.promotion_answer(number, created, context))
    }

    pub(crate) fn promotion_answer(
        &self,
        number: PromotionNumber,
        created: bool,
        context: &DecisionContext,
    ) -> Answer {
        Answer::Promotion { view: Box::new(self.view_at(number, context)), created }
    }
}

impl OrderView<'_> {
    /// The response to a grab: either the whole order as it was granted, or the order's position on
    /// a waiting list. The caller must add the prices, because they may be on other shards.
    pub(crate) fn granted_answer(self, replayed: bool) -> Answer {
        if matches!(self.stored().state(), OrderState::Waiting { .. }) {
            return Answer::Waiting(Waiting {
                order_id: self.id(),
                replayed,
                position: self.position(),
            });
        }

        let order = self.stored();
        let mut items = self.items_as_granted();
        // If the order was reduced while it waited, report the reduced quantity as granted.
        if let Some(units) = self.rare_extras().and_then(OrderExtras::served_units) {
            items[0].quantity = units;
        } else if order.listing().is_some_and(|listing| listing.is_shrunk)
            && order.line.quantity > 0
        {
            items[0].quantity = items[0].quantity.min(order.line.quantity);
        }

        Answer::Granted(Granted {
            order_id: self.id(),
            replayed,
            pay_by: order.pay_by(),
            items,
            prices: Prices::new(),
            current: None,
        })
    }
}
