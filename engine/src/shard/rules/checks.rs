//! Checks and responses that need only one shard. They serve promotion commands and grab items.
//! Nothing here changes replicated state.

use crate::command::{Answer, Code, Command, ErasureStep, Grab, Granted, Rejection, Waiting};
use crate::ids::{PromotionId, UnixMs};
use crate::limits::ORDERS_MAX;
use crate::order::pool::{PoolLink, units_from, units_in, without_pools};
use crate::order::{CartRole, GrantedItem, GrantedItems, Item, Items, Prices, SubOrderLink};
use crate::order::{OrderExtras, OrderState};
use crate::order::{items_of, listed_prices};
use crate::promotion::{Channel, CloseReason, Promotion};
use crate::protocol;
use crate::record::{self, FlowRecord};
use crate::shard::state::orders::{Line, stored_remaining};
use crate::shard::state::waiting_lists::WaitingOrder;
use crate::shard::{DecisionContext, Shard};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PromotionDecision {
    /// An accepted change. Apply it, commit it, then respond with [`Shard::answer`].
    Record(FlowRecord),
    /// Nothing to change: a read, a replay, or something already done.
    Answer(Answer),
}

pub(crate) fn reject<T>(code: Code, promotion_id: Option<&PromotionId>) -> Result<T, Rejection> {
    Err(Rejection::new(code, promotion_id.cloned()))
}

/// Rejects the request if the memory or the disks are full. Call it for requests that store more
/// data.
pub(crate) fn check_room(context: &DecisionContext) -> Result<(), Rejection> {
    let (code, since) = if context.is_memory_full {
        (Code::MemoryFull, protocol::MEMORY_FULL)
    } else if context.is_disk_full {
        (Code::DiskFull, protocol::DISK_FULL)
    } else {
        return Ok(());
    };
    // The rejection may be forwarded to an older node, which cannot decode a newer code.
    let is_known = context.protocol_version >= since;
    reject(if is_known { code } else { Code::ShardFull }, None)
}

/// How many items of a grab count as attempts. An item counts if it passed the rate limit check,
/// even if a later check failed. `granted` is `Ok(true)` for a new grant and `Ok(false)` for a
/// replay. A grab with a known order id never reaches the rate limit check.
pub(crate) fn attempts_of(grab: &Grab, granted: Result<bool, &Rejection>) -> usize {
    let rejection = match granted {
        Ok(true) => return grab.items.len(),
        Ok(false) => return 0,
        Err(rejection) => rejection,
    };
    let mut items = grab.items.iter();
    let failing =
        items.position(|item| Some(&item.promotion_id) == rejection.promotion_id.as_ref());
    // The rejection names a pool. Pools are checked after all items, so every item counts.
    if failing.is_none() && rejection.promotion_id.is_some() {
        return grab.items.len();
    }
    let failing = failing.unwrap_or(0);
    match rejection.code {
        Code::OrderMismatch
        | Code::OrderReturned
        | Code::PromotionNotFound
        | Code::NotStarted
        | Code::Ended
        | Code::Stopped
        | Code::Deleted
        | Code::ChannelClosed
        | Code::DrawPending
        | Code::RateLimited { .. } => failing,
        // All items had passed all checks.
        Code::ShardFull | Code::MemoryFull | Code::DiskFull | Code::TooManyItems => {
            grab.items.len()
        }
        _ => failing + 1,
    }
}

/// The record that grants these items of `grab`. All checks must have passed.
#[expect(
    clippy::inline_always,
    reason = "the calls cost a plain grab 2 % of its instructions"
)]
#[inline(always)]
pub(crate) fn grant_record(
    grab: &Grab,
    items: Items,
    cart: Option<Box<SubOrderLink>>,
    pay_within_ms: u64,
    context: &DecisionContext,
) -> record::GrantRecord {
    record::GrantRecord {
        order_id: grab.order_id.clone(),
        pin: grab.pin.clone(),
        ip: grab.ip,
        channel: grab.channel,
        items,
        at: context.now,
        pay_within_ms: u32::try_from(pay_within_ms).expect("the longest timeout fits 32 bits"),
        cart,
    }
}

impl Shard {
    /// Decides a promotion command.
    pub(crate) fn decide_about_promotions(
        &self,
        command: &Command,
        context: &DecisionContext,
    ) -> Result<PromotionDecision, Rejection> {
        match command {
            Command::CreatePromotion {
                promotion_id,
                quantity,
                terms,
            } => self.decide_create(promotion_id, *quantity, terms, context),
            Command::ChangePromotion {
                promotion_id,
                change,
            } => self.decide_change(promotion_id, change, context),
            Command::StopPromotion {
                promotion_id,
                stopped,
            } => self.decide_stop(promotion_id, *stopped, context),
            Command::DeletePromotion { promotion_id } => {
                self.decide_close(promotion_id, CloseReason::Deleted, context)
            }
            Command::EndPromotion { promotion_id } => {
                self.decide_close(promotion_id, CloseReason::Ended, context)
            }
            Command::CallOff {
                promotion_id,
                refund,
            } => self.decide_call_off(promotion_id, *refund, context),
            Command::FindHolders {
                promotion_id,
                paid,
                from,
            } => {
                let number = self.known_promotion(promotion_id)?;
                Ok(PromotionDecision::Answer(
                    self.find_holders(number, *paid, *from),
                ))
            }
            Command::GetPromotion { promotion_id } => {
                let number = self.known_promotion(promotion_id)?;
                let answer = Answer::Promotion {
                    view: Box::new(self.view_with_kept(number, context)),
                    created: false,
                };
                Ok(PromotionDecision::Answer(answer))
            }
            Command::Grab(_)
            | Command::ListPromotions { .. }
            | Command::Audited(_)
            | Command::ChangeOrder(_)
            | Command::Confirm { .. }
            | Command::Cancel { .. }
            | Command::FindOrders(_)
            | Command::ErasePin { .. }
            | Command::DiscardPromotion { .. }
            | Command::GetOrder { .. } => {
                unreachable!("this command is decided over several shards")
            }
        }
    }

    /// The response to the command that produced `record`. The record must be applied already. For
    /// a change of an order, use [`ShardSet::answer_to`](super::shard_set::ShardSet::answer_to)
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
                .and_then(|granted| self.order_slot(&granted.order_id))
                .map_or(Answer::Done, |slot| self.granted_answer(slot, false)),
            FlowRecord::OrdersErased(erased) => {
                Answer::Erased(ErasureStep::Orders(erased.order_count))
            }
            FlowRecord::PinErased(erased) => Answer::Erased(ErasureStep::Complete {
                through: erased.through,
            }),
            FlowRecord::OrderReplaced(_)
            | FlowRecord::Confirmed { .. }
            | FlowRecord::Returned { .. }
            | FlowRecord::OrderChanged(_)
            | FlowRecord::Sealed { .. }
            | FlowRecord::Booked(_)
            | FlowRecord::RevenueCounted(_)
            | FlowRecord::Undone { .. }
            | FlowRecord::Told { .. }
            | FlowRecord::Forgotten { .. }
            | FlowRecord::PromotionForgotten { .. }
            | FlowRecord::Checkpoint { .. } => Answer::Done,
        }
    }

    /// Counts an attempt on a promotion, if the promotion exists.
    pub(crate) fn count_attempt(
        &self,
        promotion_id: &PromotionId,
        grab: &Grab,
        context: &DecisionContext,
    ) {
        if let Some(number) = self.promotion_number(promotion_id) {
            let terms = &self.promotions[number as usize].terms;
            self.attempts_of(number).count(terms, context);
            if let Some(callers) = self.callers(number, terms, grab) {
                callers.count(context.now);
            }
        }
    }

    /// Whether the shard has capacity for one more order.
    pub(crate) fn has_capacity(&self) -> bool {
        self.orders.len() < ORDERS_MAX && self.texts.has_capacity()
    }

    /// Rejects with `ShardFull` if the shard has no capacity for another order.
    pub(crate) fn check_capacity(&self) -> Result<(), Rejection> {
        if self.has_capacity() {
            Ok(())
        } else {
            reject(Code::ShardFull, None)
        }
    }

    /// Checks that the promotion exists and is on sale on this channel. Returns its number.
    #[inline]
    pub(crate) fn check_on_sale(
        &self,
        promotion_id: &PromotionId,
        channel: &Channel,
        waits: bool,
        now: UnixMs,
    ) -> Result<u32, Rejection> {
        let number = self.known_promotion(promotion_id)?;
        if let Err(code) = self.promotion_at(number).check_on_sale(channel, waits, now) {
            return reject(code, Some(promotion_id));
        }
        Ok(number)
    }

    /// Checks that the promotion exists, is on sale on the grab's channel and is within its rate
    /// limits. Returns its number.
    pub(crate) fn check_open(
        &self,
        item: &Item,
        grab: &Grab,
        context: &DecisionContext,
    ) -> Result<u32, Rejection> {
        let number =
            self.check_on_sale(&item.promotion_id, &grab.channel, grab.waits(), context.now)?;
        let terms = &self.promotions[number as usize].terms;
        let attempts = self.attempts_of(number);
        let used_up = (self.callers(number, terms, grab))
            .and_then(|callers| callers.allowance(context.now)?.wait_ms())
            .or_else(|| attempts.used_up(terms, grab.caller_limits.attempts, context));
        if let Some(retry_after_ms) = used_up {
            return reject(
                Code::RateLimited { retry_after_ms },
                Some(&item.promotion_id),
            );
        }
        Ok(number)
    }

    /// Whether `grab` is a retry of the order whose first sub-order is at `slot`. A retry has the
    /// same pin and the same items, in any sequence. The IP address and the channel may differ,
    /// because a buyer may retry from another network or device.
    pub(crate) fn is_same_grab(&self, slot: u32, grab: &Grab) -> bool {
        let pin = match self.as_granted.get(slot) {
            Some(granted) => granted.pin.as_bytes(),
            None => self.pins.key(&self.texts, self.orders.get(slot).line.pin),
        };
        let items = items_of(&self.items_as_granted(slot));
        pin == grab.pin.as_bytes()
            && items.len() == grab.items.len()
            && items.iter().all(|item| grab.items.contains(item))
    }

    /// The items originally requested for the order at `slot`, ignoring later changes.
    fn items_as_granted(&self, slot: u32) -> GrantedItems {
        let granted = self.as_granted.get(slot);
        let lines =
            granted.map_or_else(|| self.granted_items(slot), |granted| granted.items.clone());
        match self.pool_links(slot) {
            [] => lines,
            links => without_pools(&lines, links),
        }
    }

    pub(crate) fn known_promotion(&self, promotion_id: &PromotionId) -> Result<u32, Rejection> {
        match self.promotion_number(promotion_id) {
            Some(number) => Ok(number),
            None => reject(Code::PromotionNotFound, Some(promotion_id)),
        }
    }

    /// The response to the grab that was just applied. It matches what [`Shard::granted_answer`]
    /// returns for that order.
    fn just_granted(&self, granted: &record::GrantRecord) -> Granted {
        let granted_item = |item: &Item| {
            let number = self.promotion_number(&item.promotion_id);
            let number = number.expect("it was granted just now");
            let remaining = self.promotion_at(number).counters.remaining;
            let item = GrantedItem {
                promotion_id: item.promotion_id.clone(),
                quantity: item.quantity,
                remaining: u64::from(stored_remaining(remaining)),
            };
            (item, self.prices.get(self.promotions.derived(number).price))
        };
        let (items, prices) = if let [one] = granted.items.as_slice() {
            let (item, price) = granted_item(one);
            let prices = price.map_or_else(Prices::new, |_| Prices::from_buf([price]));
            (GrantedItems::from_buf([item]), prices)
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
        }
    }

    /// The response to a grab: either the whole order as it was granted, or the order's position on
    /// a waiting list. The caller must add the prices, because they may be on other shards.
    pub(crate) fn granted_answer(&self, slot: u32, replayed: bool) -> Answer {
        if matches!(self.orders.get(slot).state(), OrderState::Waiting { .. }) {
            return Answer::Waiting(Waiting {
                order_id: self.order_id_at(slot),
                replayed,
                position: self.position_at(slot),
            });
        }
        let (order, mut items) = (self.orders.get(slot), self.items_as_granted(slot));
        // If the order was reduced while it waited, report the reduced quantity as granted.
        if let Some(units) = self.extras_at(slot).and_then(OrderExtras::served_units) {
            items[0].quantity = units;
        } else if order.listing().is_some_and(|listing| listing.is_shrunk)
            && order.line.quantity > 0
        {
            items[0].quantity = items[0].quantity.min(order.line.quantity);
        }
        Answer::Granted(Granted {
            order_id: self.order_id_at(slot),
            replayed,
            pay_by: order.pay_by(),
            items,
            prices: Prices::new(),
        })
    }

    /// All items of the order whose first sub-order is at `slot`, with their remaining stock.
    pub(crate) fn granted_items(&self, slot: u32) -> GrantedItems {
        match self.cart(slot).map(|cart| &cart.role) {
            Some(CartRole::First { items }) => items.clone(),
            _ => self.lines(slot).map(|line| self.item_of(line)).collect(),
        }
    }

    fn answer_about(
        &self,
        promotion_id: &PromotionId,
        created: bool,
        context: &DecisionContext,
    ) -> Answer {
        self.promotion_number(promotion_id)
            .map_or(Answer::Done, |number| {
                self.promotion_answer(number, created, context)
            })
    }

    pub(crate) fn promotion_answer(
        &self,
        number: u32,
        created: bool,
        context: &DecisionContext,
    ) -> Answer {
        Answer::Promotion {
            view: Box::new(self.view_at(number, context)),
            created,
        }
    }

    pub(crate) fn promotion_at(&self, number: u32) -> &Promotion {
        &self.promotions[number as usize]
    }

    /// The items of an order on this shard.
    pub(crate) fn lines_of(&self, slot: u32) -> Items {
        let item = |line: Line| Item {
            promotion_id: self.promotions[line.promotion as usize].id.clone(),
            quantity: line.quantity,
        };
        self.lines(slot).map(item).collect()
    }

    /// All items of the order whose first sub-order is at `slot`.
    pub(crate) fn order_items(&self, slot: u32) -> Items {
        match self.cart(slot).map(|cart| &cart.role) {
            Some(CartRole::First { items }) => items_of(items),
            _ => self.lines_of(slot),
        }
    }

    /// The order's lines, with the quantities that the buyer requested. `slot` is its first
    /// sub-order. A line that only serves as a pool has quantity 0.
    pub(crate) fn requested_items(&self, slot: u32) -> Items {
        let (lines, links) = (self.order_items(slot), self.pool_links(slot));
        if links.is_empty() {
            return lines;
        }
        let requested = |line: &Item| {
            let pooled = units_from(links, &line.promotion_id, |id| units_in(&lines, id));
            Item {
                promotion_id: line.promotion_id.clone(),
                quantity: line.quantity.saturating_sub(pooled),
            }
        };
        lines.iter().map(requested).collect()
    }

    /// The pools of the order whose first sub-order is at `slot`.
    pub(crate) fn pool_links(&self, slot: u32) -> &[PoolLink] {
        self.extras_at(slot).map_or(&[], |extras| &extras.pools)
    }

    /// The position of an order on its waiting list. `slot` is its first sub-order. `None` if the
    /// order is not waiting, or if the draw is pending.
    pub(crate) fn position_at(&self, slot: u32) -> Option<u32> {
        let order = self.orders.get(slot);
        let OrderState::Waiting { ticket } = order.state() else {
            return None;
        };
        self.waiting.position(&WaitingOrder {
            slot,
            order_id: self.texts.get(order.id),
            ticket,
            item: order.line,
            promotion: self.promotion_at(order.line.promotion),
        })
    }
}
