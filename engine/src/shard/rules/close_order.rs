//! Closes an order: decides a confirm, and builds the records of a payment or a rollback.
//!
//! Invariant: all sub-orders of an order are closed in one log entry.

use super::checks::reject;
use super::shard_set::{Decision, Records, ShardSet};
use super::sub_orders::SubOrderRef;
use crate::ids::{OrderId, PromotionId, UnixMs};
use crate::log::record::{FlowRecord, ReturnedFrom};
use crate::model::command::{Code, Payment, Rejection};
use crate::model::order::{OrderState, ReturnReason};
use crate::shard::DecisionContext;
use crate::shard::read::order::OrderView;

/// How an order is closed. It applies to all sub-orders of the order.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Closing {
    Confirmed,
    Returned(ReturnReason),
}

impl ShardSet<'_> {
    pub(crate) fn decide_confirm(
        &self,
        order_id: &OrderId,
        promotion_hint: Option<&PromotionId>,
        payment: Option<&Payment>,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let sub_order = self.find(order_id, promotion_hint)?;
        if let Some(payment) = payment {
            return self
                .decide_payment(sub_order, payment, context)
                .map_err(|rejection| self.showing_order(rejection, sub_order));
        }

        match self.order_at(sub_order).state() {
            OrderState::Confirmed { .. } => Ok(self.answer(sub_order)),
            OrderState::Returned { .. } => reject(Code::OrderReturned, None),
            OrderState::Waiting { .. } => reject(Code::OrderWaiting, None),
            OrderState::Held | OrderState::Tentative => self.pay_held(sub_order, context),
        }
    }

    /// The records that close these sub-orders with `outcome`. `sub_orders` must start with the
    /// first sub-order.
    pub(crate) fn close_sub_orders(
        &self,
        sub_orders: &[SubOrderRef],
        outcome: Closing,
        now: UnixMs,
    ) -> Records {
        let mut records = Records::new();
        for sub_order in sub_orders {
            if let Some(record) = closing_record(self.order_at(*sub_order), outcome, now) {
                records.push((sub_order.shard_index, record));
            }
        }

        if let Some(ack) = self.two_phase_ack_of_closing(sub_orders[0], outcome, now) {
            records.push(ack);
        }

        records
    }
}

/// The record that closes a sub-order with `outcome`, or `None` if nothing needs to
/// change.
pub(crate) fn closing_record(
    order: OrderView<'_>,
    outcome: Closing,
    at: UnixMs,
) -> Option<FlowRecord> {
    let state = order.state();
    match outcome {
        Closing::Confirmed if state.closed_at().is_some() => None,
        Closing::Confirmed => Some(FlowRecord::Confirmed {
            order_id: order.id(),
            lines: order.local_items(),
            from: state,
            at,
        }),

        Closing::Returned(reason) => {
            let from = match state {
                OrderState::Tentative => ReturnedFrom::Tentative,
                OrderState::Held => ReturnedFrom::Held,
                OrderState::Confirmed { at } => ReturnedFrom::Confirmed { at },
                OrderState::Returned { .. } => return None,
                OrderState::Waiting { ticket } => ReturnedFrom::Waiting { ticket },
            };

            let order_id = order.id();
            let mut lines = order.local_items();
            if !state.holds_units() {
                lines.iter_mut().for_each(|line| line.quantity = 0);
            }

            Some(FlowRecord::Returned { order_id, lines, reason, missing: Vec::new(), from, at })
        }
    }
}
