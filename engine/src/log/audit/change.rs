//! Describes the change that an audited command made, from its records and its response.
//!
//! The order of the variants and of their fields is the stored format (see [`crate::codec`]):
//! append, never reorder.
//!
//! Invariant: a description is self-contained, and holds no pin or IP address.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::order::{AuditedOrder, AuditedWaitingOrder, OrderEffect};
use crate::ids::{OrderId, PromotionId, ShardIndex};
use crate::log::record::{FlowRecord, PromotionChanged};
use crate::model::command::{Answer, AuditedCommand, Command, ErasureStep, OrderStage};
use crate::model::money::Posting;
use crate::model::promotion::{CloseReason, Promotion, Terms};

/// One audited change in the sales log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditedChange {
    Promotion(AuditedPromotion),
    Order(AuditedOrder),
    CallOff(CallOffProgress),
    /// One step of erasing a buyer.
    Erasure {
        /// The orders from which the step removed the account, sorted.
        order_ids: Vec<OrderId>,
        /// Whether this is the last step. The last step makes readers redact older events.
        is_complete: bool,
    },
    /// A waiting order shrank or was moved.
    Waiting(AuditedWaitingOrder),
    /// An exchange of paid units that moved revenue between promotions.
    Exchange {
        order: AuditedOrder,
        /// Whether the buyer also gets money back.
        is_refund: bool,
    },
    /// The primary data centre continued alone, or the other one has caught up again.
    Sites {
        dc: String,
        is_alone: bool,
    },
    /// A recovery has paid an order.
    Booking(AuditedOrder),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditedPromotion {
    pub action: PromotionAction,
    pub promotion_id: PromotionId,
    /// Its version after the change.
    pub version: u64,
    /// Its old values. `None` if it was created.
    pub before: Option<PromotionValues>,
    /// Its new values.
    pub after: PromotionValues,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PromotionAction {
    Created,
    /// Its terms or its stock changed.
    Changed,
    Stopped,
    Resumed,
    /// It had ended, and was opened again.
    Reopened,
    CalledOff,
    Deleted,
}

/// The values of a promotion that a client can change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromotionValues {
    /// The terms, if they changed. SKU ids that did not change are left out.
    pub terms: Option<Arc<Terms>>,
    /// The units offered in total.
    pub stock: u64,
    pub stopped: bool,
    /// Why it is closed, if it is.
    pub closed: Option<CloseReason>,
}

/// The orders that a call-off released in one log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallOffProgress {
    pub promotion_id: PromotionId,
    /// The number of unpaid orders.
    pub held_orders: u32,
    /// The number of paid orders.
    pub paid_orders: u32,
    /// The total units that these orders released.
    pub units: u64,
}

impl AuditedChange {
    /// The change that an accepted command made. `answer` is its response.
    pub(crate) fn of(
        audited: &AuditedCommand,
        records: &[(ShardIndex, FlowRecord)],
        answer: &Answer,
    ) -> Option<Self> {
        let mut records = records.iter().map(|(_, record)| record);
        match answer {
            Answer::Promotion { view, .. } => records
                .find_map(|record| AuditedPromotion::of(record, &view.promotion))
                .map(Self::Promotion),

            // These are wrapped only to mark a recovery. Of a booking, only its payment is listed.
            Answer::Order(order)
                if audited.command.states_items()
                    || matches!(audited.command, Command::Confirm { .. }) =>
            {
                let is_booked = matches!(audited.command, Command::Recover(_))
                    && order.confirmed_at().is_some();
                let effect = OrderEffect::of(records, &order.order_id);
                is_booked.then(|| Self::Booking(AuditedOrder::of(&audited.command, &effect, order)))
            }

            Answer::Order(order) if order.state.is_waiting() => {
                records.next().and_then(AuditedWaitingOrder::of).map(Self::Waiting)
            }

            Answer::Order(order) => {
                let effect = OrderEffect::of(records.clone(), &order.order_id);
                Some(match &audited.called_off {
                    Some(promotion_id) => Self::CallOff(CallOffProgress::of(promotion_id, &effect)),
                    None => {
                        Self::of_order(AuditedOrder::of(&audited.command, &effect, order), records)
                    }
                })
            }

            Answer::Erased(step) => Some(Self::Erasure {
                order_ids: erased_order_ids(records),
                is_complete: matches!(step, ErasureStep::Complete { .. }),
            }),

            _ => None,
        }
    }

    fn of_order<'a>(
        order: AuditedOrder,
        records: impl Iterator<Item = &'a FlowRecord> + Clone,
    ) -> Self {
        let postings = records.filter_map(|record| match record {
            FlowRecord::Posted(posting) => Some(posting),
            _ => None,
        });
        if !postings.clone().any(Posting::moves_revenue) {
            return Self::Order(order);
        }

        let is_refund = postings
            .flat_map(|posting| &posting.amounts)
            .any(|amount| !amount.total.refunded.is_zero());
        Self::Exchange { order, is_refund }
    }

    /// Whether the change concerns this promotion, or an order that has units of the promotion.
    pub fn concerns_promotion(&self, id: &PromotionId) -> bool {
        match self {
            Self::Promotion(promotion) => promotion.promotion_id == *id,
            Self::Order(order) | Self::Exchange { order, .. } | Self::Booking(order) => {
                order.pools.contains(id) || order.items.iter().any(|item| item.promotion_id == *id)
            }
            Self::Waiting(order) => order.promotion_ids.contains(id),
            Self::CallOff(progress) => progress.promotion_id == *id,
            Self::Erasure { .. } | Self::Sites { .. } => false,
        }
    }

    pub fn concerns_order(&self, id: &OrderId) -> bool {
        match self {
            Self::Order(order) | Self::Exchange { order, .. } | Self::Booking(order) => {
                order.order_id == *id
            }
            Self::Waiting(order) => order.order_id == *id,
            Self::Erasure { order_ids, .. } => order_ids.contains(id),
            Self::Promotion(_) | Self::CallOff(_) | Self::Sites { .. } => false,
        }
    }
}

fn erased_order_ids<'a>(records: impl Iterator<Item = &'a FlowRecord>) -> Vec<OrderId> {
    let mut order_ids = BTreeSet::new();
    for record in records {
        if let FlowRecord::OrdersErased(erased) = record {
            order_ids.extend(erased.orders.iter().map(|order| &order.before.order_id));
        }
    }
    order_ids.into_iter().cloned().collect()
}

impl AuditedPromotion {
    /// The change that `record` made. `promotion` is the result.
    fn of(record: &FlowRecord, promotion: &Promotion) -> Option<Self> {
        let mut after = PromotionValues {
            terms: None,
            stock: promotion.total_quantity(),
            stopped: promotion.stopped,
            closed: promotion.closed.map(|(reason, _)| reason),
        };

        let (action, before) = match record {
            FlowRecord::PromotionCreated { .. } => {
                after.terms = Some(promotion.terms.clone());
                (PromotionAction::Created, None)
            }

            FlowRecord::PromotionChanged(changed) => {
                let action = match (changed.stopped_before, changed.stopped_after) {
                    (false, true) => PromotionAction::Stopped,
                    (true, false) => PromotionAction::Resumed,
                    _ => PromotionAction::Changed,
                };
                (action, Some(values_before(changed, &mut after)))
            }

            FlowRecord::PromotionReopened { changed, .. } => {
                let mut before = values_before(changed, &mut after);
                before.closed = Some(CloseReason::Ended);
                (PromotionAction::Reopened, Some(before))
            }

            FlowRecord::PromotionClosed { reason, before, .. } => {
                let action = match reason {
                    CloseReason::Ended => PromotionAction::CalledOff,
                    CloseReason::Deleted => PromotionAction::Deleted,
                };
                let before =
                    PromotionValues { closed: before.map(|(reason, _)| reason), ..after.clone() };
                (action, Some(before))
            }

            FlowRecord::PromotionCalledOff(call_off) => {
                let before = PromotionValues {
                    closed: if call_off.ends { None } else { after.closed },
                    ..after.clone()
                };
                (PromotionAction::CalledOff, Some(before))
            }

            _ => return None,
        };

        Some(AuditedPromotion {
            action,
            promotion_id: promotion.id.clone(),
            version: promotion.version,
            before,
            after,
        })
    }
}

/// The values before a change. Also adds the new terms to `after`, if the terms changed.
fn values_before(changed: &PromotionChanged, after: &mut PromotionValues) -> PromotionValues {
    let mut terms = [changed.terms_before.clone(), changed.terms_after.clone()];
    // The SKU ids can be a thousand times larger than all other terms.
    if let [Some(old), Some(new)] = &mut terms
        && old.sku_ids == new.sku_ids
    {
        Arc::make_mut(old).sku_ids.clear();
        Arc::make_mut(new).sku_ids.clear();
    }

    let [old, new] = terms;
    after.terms = new;
    PromotionValues {
        terms: old,
        stock: after.stock.saturating_add_signed(-changed.add_quantity),
        stopped: changed.stopped_before,
        closed: after.closed,
    }
}

impl CallOffProgress {
    fn of(promotion_id: &PromotionId, effect: &OrderEffect<'_>) -> Self {
        let is_paid = effect.stage == OrderStage::Confirmed;
        CallOffProgress {
            promotion_id: promotion_id.clone(),
            held_orders: u32::from(!is_paid),
            paid_orders: u32::from(is_paid),
            units: effect.released(promotion_id).max(0).unsigned_abs(),
        }
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.held_orders += other.held_orders;
        self.paid_orders += other.paid_orders;
        self.units += other.units;
    }
}
