//! Decides a command over the shards that it requires. A change to an order is atomic across all of
//! those shards.
//!
//! An order has a sub-order on the shard of each of its promotions. The shard of the first item is
//! the order's *first shard*, and stores the list of all items. Every other sub-order stores the id
//! of a promotion on the first shard, so that the first shard can be found. All sub-orders change
//! together: each grant, payment, return or purge is one log entry.
//!
//! Invariants:
//! - Between two log entries, all sub-orders of an order are in the same state.
//! - An order id is unique across all promotions. Only legacy orders may share an id, because each
//!   shard once had its own log. Such orders are distinguished by a promotion id.

use smallvec::SmallVec;

use super::plans;
use super::rollback::Cancel;
use super::settle::RefusedLines;
use super::sub_orders::SubOrderRef;
use super::{discard, promotions};
use crate::ids::{OrderId, PromotionId, ShardIndex};
use crate::log::record::FlowRecord;
use crate::model::command::{Answer, Basis, CancelScope, Code, Command, Rejection};
use crate::model::order::{GrantedItem, GrantedItems, listed_prices};
use crate::routing::{SHARDS, shard_of};
use crate::shard::read::order::OrderView;
use crate::shard::read::prefetch::Prefetcher;
use crate::shard::{DecisionContext, Shard, ShardMask};

/// The records of one decision: usually a grant, or a payment and its posting. If the decision
/// changes an order, the record of the order's first shard comes first.
pub type Records = SmallVec<(ShardIndex, FlowRecord), 2>;

/// The decision on a command that was not rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// An accepted change. Apply all records, then respond with [`ShardSet::answer_to`].
    Records(Records),
    /// Like `Records`, for a payment whose rule has already built the response.
    Paid(Records, Answer),
    /// Nothing to change.
    Answer(Answer),
}

/// The shards that a decision reads: all of them, or only those that one command requires.
#[derive(Debug)]
pub struct ShardSet<'a> {
    shards: [Option<&'a Shard>; SHARDS as usize],
    /// How many shards exist, including those that are not in this set.
    count: usize,
    /// The shards on which an order id is looked up.
    pub(crate) order_shards: ShardMask,
}

impl<'a> ShardSet<'a> {
    /// The set of all shards, given in order.
    pub fn new(shards: impl IntoIterator<Item = &'a Shard>) -> Self {
        let mut all = Self::subset((0..).map(ShardIndex).zip(shards), 0, ShardMask::NONE);
        all.count = all.shards.iter().flatten().count();
        all.order_shards = all.shard_indexes().collect();
        all
    }

    /// A subset of the `count` shards. The command's order id is looked up only on `order_shards`,
    /// so no other shard may hold it.
    pub(crate) fn subset(
        shards: impl Iterator<Item = (ShardIndex, &'a Shard)>,
        count: usize,
        order_shards: ShardMask,
    ) -> Self {
        let mut set = ShardSet { shards: [None; SHARDS as usize], count, order_shards };
        for (index, shard) in shards {
            set.shards[index.index()] = Some(shard);
        }
        set
    }

    /// Decides a command. The shard index is that of the command's promotion, or of a grab's first
    /// item.
    pub fn decide(
        &self,
        shard_index: ShardIndex,
        command: &Command,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        match command {
            Command::Audited(audited) => self.decide(shard_index, &audited.command, context),
            Command::Grab(grab) => self.decide_grab(shard_index, grab, context),
            Command::Confirm { order_id, promotion_hint, payment } => {
                self.decide_confirm(order_id, promotion_hint.as_ref(), payment.as_deref(), context)
            }
            Command::Settle(settle) => {
                self.decide_settle(settle, &mut RefusedLines::default(), context)
            }

            Command::Cancel { order_id, reason, refund, promotion_ids, promotion_hint, scope } => {
                match self.find(order_id, promotion_hint.as_ref()) {
                    Ok(first) => {
                        let cancel = Cancel {
                            reason: *reason,
                            refund: *refund,
                            promotion_ids,
                            missing: command.missing(),
                        };
                        if *scope == Some(CancelScope::CartItem) {
                            self.decide_cart_rollback(first, cancel, context)
                        } else {
                            self.decide_cancel(first, cancel, context)
                        }
                    }

                    Err(Rejection { code: Code::OrderNotFound, .. }) => {
                        self.decide_cancel_in_advance(order_id, *reason, promotion_ids, context)
                    }
                    Err(rejection) => Err(rejection),
                }
            }

            Command::Recover(recover) => self.decide_recover(recover, context),
            Command::ChangeOrder(change) => self.decide_change_order(change, context),
            Command::DiscardPromotion { promotion_id } => {
                discard::decide(self, shard_index, promotion_id, context.now)
            }
            Command::Plan(plan) => plans::decide(self, shard_index, plan, context),
            Command::FindOrders(search) => Ok(Decision::Answer(self.find_orders(search, context))),
            Command::ErasePin { pin, is_resumed, may_complete } => {
                self.decide_erasure(pin, *is_resumed, *may_complete, context)
            }
            Command::GetOrder { order_id, promotion_hint } => {
                self.find(order_id, promotion_hint.as_ref()).map(|sub_order| self.answer(sub_order))
            }
            _ => promotions::decide(self, shard_index, command, context),
        }
    }

    /// Loads the memory that deciding a command over several shards will read.
    pub(crate) fn prefetch(&self, first_shard: ShardIndex, command: &Command) {
        let mut prefetcher = Prefetcher::default();
        if let Command::Grab(grab) = command {
            for (shard, item) in self.items_with_shards(first_shard, grab) {
                prefetcher.item(self.shard(shard), grab, item);
            }
        } else {
            for shard in self.shards.iter().flatten() {
                prefetcher.command(shard, command);
            }
        }
        prefetcher.fetch();
    }

    pub(crate) fn shard(&self, index: ShardIndex) -> &'a Shard {
        self.shards[index.index()].expect("a decision reads only the shards that it requires")
    }

    pub(crate) fn shard_of(&self, promotion_id: &PromotionId) -> &'a Shard {
        self.shard(self.shard_index_of(promotion_id))
    }

    pub(crate) fn order_at(&self, sub_order: SubOrderRef) -> OrderView<'a> {
        self.shard(sub_order.shard_index).order_at(sub_order.slot)
    }

    /// The shards that are in this set.
    pub(crate) fn included_shards(&self) -> impl Iterator<Item = (ShardIndex, &'a Shard)> {
        self.shard_indexes().zip(&self.shards).filter_map(|(index, shard)| Some((index, (*shard)?)))
    }

    pub(crate) fn shard_indexes(&self) -> impl Iterator<Item = ShardIndex> + use<> {
        (0..).map(ShardIndex).take(self.count)
    }

    pub(crate) fn shard_index_of(&self, promotion_id: &PromotionId) -> ShardIndex {
        let shard = usize::from(shard_of(promotion_id).0) % self.count;
        ShardIndex(u8::try_from(shard).expect("there are few shards"))
    }

    /// The `OrderMismatch` rejection. It includes the order whose first sub-order is `sub_order`.
    pub(crate) fn mismatch(&self, sub_order: SubOrderRef) -> Rejection {
        Rejection {
            code: Code::OrderMismatch,
            promotion_id: None,
            basis: Basis::Order(Box::new(self.order_response(sub_order))),
        }
    }

    pub(crate) fn answer(&self, sub_order: SubOrderRef) -> Decision {
        Decision::Answer(Answer::Order(Box::new(self.order_response(sub_order))))
    }

    /// The response for these records, which must be applied already. They start with the first
    /// shard's record.
    pub fn answer_to(
        &self,
        records: &[(ShardIndex, FlowRecord)],
        context: &DecisionContext,
    ) -> Answer {
        let (shard_index, ref record) = records[0];
        let shard = self.shard(shard_index);
        let order_id = match record {
            FlowRecord::Granted(_) => return shard.answer(record, context),
            FlowRecord::Confirmed { order_id, .. } | FlowRecord::Returned { order_id, .. } => {
                order_id
            }
            FlowRecord::OrderChanged(changed) => &changed.order_id,
            FlowRecord::OrderReplaced(replaced) => &replaced.after.order_id,

            _ => {
                let answer = match records {
                    [_, (_, FlowRecord::PromotionForgotten { promotion, .. }), ..] => {
                        discard::answer(promotion)
                    }
                    _ => shard.answer(record, context),
                };
                return self.with_pools(self.complete(answer), context);
            }
        };

        shard.orders.slot_of(order_id).map_or(Answer::Done, |slot| {
            Answer::Order(Box::new(self.order_response(SubOrderRef { shard_index, slot })))
        })
    }

    /// Completes a grant with its prices, which may be on other shards.
    pub(crate) fn complete(&self, mut answer: Answer) -> Answer {
        let prices = |order_id: &OrderId, items: &GrantedItems| {
            let price = |item: &GrantedItem| {
                let shard = self.shard(self.shard_index_of(&item.promotion_id));
                shard.order_at(shard.orders.slot_of(order_id)?).price_of(item)
            };
            listed_prices(items.iter().map(price))
        };

        if let Answer::Granted(granted) = &mut answer {
            granted.prices = prices(&granted.order_id, &granted.items);
        }
        answer
    }

    /// Completes the promotions in a response with their pools, which may be on other shards.
    pub(super) fn with_pools(&self, mut answer: Answer, context: &DecisionContext) -> Answer {
        let views = match &mut answer {
            Answer::Promotion { view, .. } => std::slice::from_mut(&mut **view),
            Answer::Promotions(views) | Answer::PromotionsUpTo { views, .. } => views,
            _ => return answer,
        };

        let pool = |id: &PromotionId| {
            let shard = self.shard_of(id);
            shard.promotions.number_of(id).map(|number| shard.view_with_kept(number, context))
        };
        for view in views {
            let pools: Vec<_> = view.promotion.terms.pools.iter().map(pool).collect();
            view.set_pools(&pools);
            view.limit_to_protocol(context.protocol_version);
        }
        answer
    }
}
