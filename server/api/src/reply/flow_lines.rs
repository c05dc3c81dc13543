//! Serializes flows, one JSON line each.
//!
//! Invariant: every line has a cursor, shard, index, time and type. Numbers that JSON parsers
//! would round are written as strings.

use hex::Hex;
use qiang_engine::Flow;
use qiang_engine::erasure::ErasedOrderIds;
use qiang_engine::order::legacy::Told;
use qiang_engine::order::{GrantedItem, Item, OrderState, SubOrder};
use qiang_engine::promotion::{CloseReason, Promotion};
use qiang_engine::record::{CallOff, PromotionChanged, ReturnedFrom};
use qiang_engine::{FlowRecord, OrderId, Pin, PromotionId, TryId};
use serde::{Deserialize, Serialize};

use super::Text;
use super::cursor::Cursor;
use super::exchange_flow::ExchangedJson;
use super::flow_kind::FlowKind;
use super::grant_flow::GrantJson;
use super::money_json::FlowMoneyJson;
use super::promotion_view::{CreatedTermsJson, TermsJson};
use super::time::Time;

#[derive(Debug, Serialize)]
struct FlowLine<'a> {
    cursor: Cursor,
    shard: u16,
    index: u64,
    at: Time,
    #[serde(rename = "type")]
    kind: FlowKind,
    #[serde(flatten)]
    body: FlowBody<'a>,
    #[serde(flatten)]
    money: FlowMoneyJson<'a>,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum FlowBody<'a> {
    Created(CreatedJson<'a>),
    Changed(ChangedJson<'a>),
    Closed { promotion_id: &'a PromotionId, reason: CloseReason },
    CalledOff(CalledOffJson<'a>),
    Grant(GrantJson<'a>),
    Sealed(SealedJson<'a>),
    Confirmed { order_id: &'a OrderId, from: &'static str, items: &'a [Item] },
    Returned(ReturnedJson<'a>),
    Undone(UndoneJson<'a>),
    Told { order_id: &'a OrderId, before: &'static str, after: &'static str },
    Forgotten { order_ids: Vec<&'a OrderId>, try_ids: Vec<Hex<[u8; 8]>> },
    Promotion { promotion_id: &'a PromotionId },
    Order { order_id: &'a OrderId },
    Checkpoint { digest: Hex<[u8; 8]> },
    OrderChanged(OrderChangedJson<'a>),
    OrdersErased(ErasedOrderIds),
    PinErased { pin_hash: String },
    Exchanged(ExchangedJson<'a>),
}

#[derive(Debug, Serialize)]
struct OrderChangedJson<'a> {
    order_id: &'a OrderId,
    /// The order's state: held or confirmed.
    from: &'static str,
    /// The units returned to stock.
    items: &'a [Item],
    #[serde(skip_serializing_if = "Option::is_none")]
    pay_by: Option<Time>,
    /// The new buyer account.
    #[serde(skip_serializing_if = "Option::is_none")]
    pin: Option<&'a Pin>,
}

#[derive(Debug, Serialize)]
pub(super) struct CreatedJson<'a> {
    promotion_id: &'a PromotionId,
    quantity: u64,
    #[serde(flatten)]
    terms: CreatedTermsJson<'a>,
    /// Whether the request had no `limits.ipv6_prefix`, and the leader has added it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    default_ipv6_prefix: bool,
}

#[derive(Debug, Serialize)]
pub(super) struct ChangedJson<'a> {
    promotion_id: &'a PromotionId,
    add_quantity: i64,
    stopped: bool,
    /// The new terms. Absent if they did not change.
    #[serde(flatten)]
    terms: Option<TermsJson<'a>>,
}

#[derive(Debug, Serialize)]
pub(super) struct CalledOffJson<'a> {
    promotion_id: &'a PromotionId,
    /// Set if the call-off closes the promotion.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<CloseReason>,
    call_off: CallOffJson,
    /// Whether the orders granted so far can no longer be paid late. Despite the field's name, that
    /// also applies to a call-off before the end time.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    after_end: bool,
}

#[derive(Debug, Serialize)]
struct CallOffJson {
    refund: bool,
}

impl<'a> From<&'a CallOff> for CalledOffJson<'a> {
    fn from(call_off: &'a CallOff) -> Self {
        CalledOffJson {
            promotion_id: &call_off.promotion_id,
            reason: call_off.ends.then_some(CloseReason::Ended),
            call_off: CallOffJson { refund: call_off.refund },
            after_end: call_off.cutoff.is_some(),
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FlowItemJson<'a> {
    pub promotion_id: Text<'a>,
    pub quantity: u32,
}

#[derive(Debug, Serialize)]
struct SealedJson<'a> {
    order_id: &'a OrderId,
    items: &'a [Item],
    pay_by: Time,
    /// On the first shard: all items of the order, with the remaining stock of each.
    #[serde(skip_serializing_if = "<[GrantedItem]>::is_empty")]
    order_items: &'a [GrantedItem],
}

#[derive(Debug, Serialize)]
struct ReturnedJson<'a> {
    order_id: &'a OrderId,
    reason: &'static str,
    from: &'static str,
    items: &'a [Item],
    /// The items whose units a cancel took off sale.
    #[serde(skip_serializing_if = "<[PromotionId]>::is_empty")]
    missing: &'a [PromotionId],
    /// Set only for an order that was cancelled before its grab arrived. The cancellation is stored
    /// on this promotion's shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    promotion_id: Option<&'a PromotionId>,
}

#[derive(Debug, Serialize)]
struct UndoneJson<'a> {
    try_id: Hex<[u8; 8]>,
    /// Absent if this shard received the `undone` step before the tentative reservation arrived.
    #[serde(skip_serializing_if = "Option::is_none")]
    order_id: Option<&'a OrderId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    items: Option<Vec<FlowItemJson<'a>>>,
}

/// Appends one flow and a newline.
pub fn write_flow(flow: &Flow, out: &mut Vec<u8>) {
    let grant = flow.record.grant();
    let body = match &grant {
        Some(grant) => FlowBody::Grant(GrantJson::new(grant)),
        None => body_of(&flow.record),
    };

    let line = FlowLine {
        cursor: Cursor(flow.cursor),
        shard: flow.shard.0,
        index: flow.index,
        at: Time(flow.record.at()),
        kind: FlowKind::of(&flow.record),
        body,
        money: FlowMoneyJson::of(&flow.record, flow.posting.as_deref()),
    };

    serde_json::to_writer(&mut *out, &line)
        .expect("writing to memory cannot fail, and all keys are strings");
    out.push(b'\n');
}

/// The fields of a record that is not a grant.
fn body_of(record: &FlowRecord) -> FlowBody<'_> {
    match record {
        FlowRecord::PromotionCreated { promotion } => FlowBody::Created(created(promotion)),
        FlowRecord::PromotionChanged(changed) | FlowRecord::PromotionReopened { changed, .. } => {
            FlowBody::Changed(changed_json(changed))
        }
        FlowRecord::PromotionClosed { promotion_id, reason, .. } => {
            FlowBody::Closed { promotion_id, reason: *reason }
        }
        FlowRecord::PromotionCalledOff(call_off) => FlowBody::CalledOff(call_off.into()),
        FlowRecord::Sealed { order_id, lines, pay_by, items, .. } => FlowBody::Sealed(SealedJson {
            order_id,
            items: lines,
            pay_by: Time(*pay_by),
            order_items: items,
        }),
        FlowRecord::Confirmed { order_id, lines, from, .. } => {
            FlowBody::Confirmed { order_id, from: OrderState::as_str(*from), items: lines }
        }
        FlowRecord::Returned { order_id, lines, reason, missing, from, .. } => {
            FlowBody::Returned(ReturnedJson {
                order_id,
                reason: reason.as_str(),
                from: returned_from(from),
                items: lines,
                missing,
                promotion_id: match from {
                    ReturnedFrom::Unknown { promotion_id } => Some(promotion_id),
                    _ => None,
                },
            })
        }
        FlowRecord::OrdersErased(erased) => FlowBody::OrdersErased(ErasedOrderIds::of([&**erased])),
        FlowRecord::PinErased(erased) => FlowBody::PinErased { pin_hash: erased.hash.to_string() },
        FlowRecord::Undone { try_id, order, .. } => {
            FlowBody::Undone(undone(*try_id, order.as_deref()))
        }
        FlowRecord::Told { order_id, before, after, .. } => {
            FlowBody::Told { order_id, before: told_name(*before), after: told_name(*after) }
        }
        FlowRecord::Forgotten { orders, tries, .. } => FlowBody::Forgotten {
            order_ids: orders.iter().map(|order| &order.order_id).collect(),
            try_ids: tries.iter().map(|(try_id, _)| Hex(try_id.0.to_be_bytes())).collect(),
        },
        FlowRecord::PromotionForgotten { promotion, .. } => {
            FlowBody::Promotion { promotion_id: &promotion.id }
        }
        FlowRecord::PromotionPlanned(changed) => {
            FlowBody::Promotion { promotion_id: &changed.promotion_id }
        }
        FlowRecord::RevenueCounted(counted) => {
            FlowBody::Promotion { promotion_id: &counted.promotion_id }
        }
        FlowRecord::Posted(posting) => FlowBody::Order { order_id: &posting.order_id },
        FlowRecord::Checkpoint { digest, .. } => {
            FlowBody::Checkpoint { digest: Hex(digest.to_be_bytes()) }
        }
        FlowRecord::OrderChanged(changed) => FlowBody::OrderChanged(OrderChangedJson {
            order_id: &changed.order_id,
            from: OrderState::as_str(changed.state),
            items: &changed.lines,
            pay_by: changed.pay_by.map(|(_, pay_by)| Time(pay_by)),
            pin: changed.pin.as_ref().map(|(_, pin)| pin),
        }),
        FlowRecord::OrderReplaced(replaced) => FlowBody::Exchanged(ExchangedJson::new(replaced)),
        FlowRecord::Granted(_) | FlowRecord::GrantedTogether(_) | FlowRecord::Placed(_) => {
            unreachable!("these records are always grants")
        }
    }
}

pub(super) fn created(promotion: &Promotion) -> CreatedJson<'_> {
    CreatedJson {
        promotion_id: &promotion.id,
        quantity: promotion.counters.original,
        terms: (&*promotion.terms).into(),
        default_ipv6_prefix: promotion.terms.limits.ipv6_prefix.is_some()
            && promotion.created_terms.limits.ipv6_prefix.is_none(),
    }
}

pub(super) fn changed_json(changed: &PromotionChanged) -> ChangedJson<'_> {
    ChangedJson {
        promotion_id: &changed.promotion_id,
        add_quantity: changed.add_quantity,
        stopped: changed.stopped_after,
        terms: changed.terms_after.as_deref().map(TermsJson::from),
    }
}

fn undone(try_id: TryId, order: Option<&SubOrder>) -> UndoneJson<'_> {
    UndoneJson {
        try_id: Hex(try_id.0.to_be_bytes()),
        order_id: order.map(|order| &order.order_id),
        items: order.map(|order| items_json(&order.items)),
    }
}

pub(super) fn items_json(items: &[GrantedItem]) -> Vec<FlowItemJson<'_>> {
    items
        .iter()
        .map(|item| FlowItemJson {
            promotion_id: item.promotion_id.as_str().into(),
            quantity: item.quantity,
        })
        .collect()
}

fn returned_from(from: &ReturnedFrom) -> &'static str {
    match from {
        ReturnedFrom::Held => "held",
        ReturnedFrom::Confirmed { .. } => "confirmed",
        ReturnedFrom::Tentative => "tentative",
        ReturnedFrom::Unknown { .. } => "unknown",
        ReturnedFrom::Waiting { .. } => "waiting",
    }
}

fn told_name(told: Told) -> &'static str {
    match told {
        Told::Nothing => "nothing",
        Told::Sealed => "sealed",
        Told::Confirmed => "confirmed",
        Told::Returned => "returned",
    }
}

#[cfg(test)]
mod tests;
