//! Extracts a flow's effect on the counters, from an API line or a log record. `tally` applies the
//! effect.
//!
//! Invariant: like `tally`, this module shares no code with the engine's own replay.

use std::borrow::Cow;

use qiang_api::reply::money_json::{AmountJson, TotalJson};
use qiang_engine::FlowRecord;
use qiang_engine::order::OrderState;
use qiang_engine::record::OrderReplaced;
use serde::Deserialize;

use super::revenue::{TalliedRevenue, shown_amount};

/// What a flow does to the counters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CounterChange {
    Created {
        promotion: String,
        quantity: i64,
    },
    /// Units were added or taken away.
    Added {
        promotion: String,
        units: i64,
    },
    /// Units were granted to an order.
    Granted {
        order: String,
        items: Vec<(String, i64)>,
    },
    /// Units were granted to an order that had been returned. It may be new to this shard.
    GrantedAgain {
        order: String,
        items: Vec<(String, i64)>,
    },
    /// An order was paid.
    Confirmed {
        order: String,
    },
    /// An order's units were released.
    Returned {
        order: String,
    },
    /// Some of an order's units were released.
    Reduced {
        order: String,
        items: Vec<(String, i64)>,
    },
    /// An order released some units and took others. The order may be new to this shard.
    Exchanged {
        order: String,
        released: Vec<(String, i64)>,
        taken: Vec<(String, i64)>,
        is_paid: bool,
        /// Whether the order is returned afterwards.
        is_returned: bool,
    },
    /// A grant was rolled back.
    Undone {
        order: String,
    },
    /// Closed orders were purged, so their ids may be reused.
    Forgotten {
        orders: Vec<String>,
    },
    /// A closed promotion was purged, so its id may be reused.
    PromotionForgotten {
        promotion: String,
    },
    /// Money was paid or refunded. A flow from the API may also move units; `with` holds that
    /// effect. The log stores the two in separate records, so `with` is `None` for a log record.
    Posted {
        amounts: Vec<AmountJson<'static>>,
        with: Option<Box<CounterChange>>,
    },
    /// The revenue of an older promotion was counted from its orders.
    RevenueCounted {
        promotion: String,
        revenue: TalliedRevenue,
    },
    /// No units moved.
    Nothing,
}

/// Why a sequence of flows is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Contradiction {
    /// A line is not a valid flow.
    #[error("a flow cannot be read: {0}")]
    Unreadable(String),
    /// A required field is missing.
    #[error("a flow of type {kind} has no {field}")]
    Incomplete { kind: String, field: &'static str },
    /// A flow refers to a promotion that was not created.
    #[error("promotion {0} appears before its creation")]
    NoPromotion(String),
    /// A flow refers to an order that was not granted.
    #[error("order {0} appears before its grant")]
    NoOrder(String),
    /// A promotion was created again.
    #[error("promotion {0} is created twice")]
    Twice(String),
    /// An order was granted again.
    #[error("order {0} is granted twice")]
    GrantedTwice(String),
    /// A flow makes a state transition that the order's state does not allow.
    #[error("order {order} is {verb} though it was {state} before")]
    OutOfOrder {
        order: String,
        /// The attempted transition.
        verb: &'static str,
        /// The order's state before it.
        state: &'static str,
    },
}

/// The fields of an API flow that affect counters.
#[derive(Deserialize)]
struct FlowFields<'a> {
    #[serde(borrow, rename = "type")]
    kind: Cow<'a, str>,
    promotion_id: Option<String>,
    order_id: Option<String>,
    quantity: Option<i64>,
    add_quantity: Option<i64>,
    items: Option<Vec<LineItem>>,
    order_ids: Option<Vec<String>>,
    taken: Option<Vec<LineItem>>,
    from: Option<String>,
    state: Option<String>,
    #[serde(default)]
    again: bool,
    amounts: Option<Vec<AmountJson<'static>>>,
    revenue: Option<Vec<TotalJson<'static>>>,
}

#[derive(Deserialize)]
struct LineItem {
    promotion_id: String,
    quantity: i64,
}

impl CounterChange {
    /// The effect of a flow in the API's JSON format.
    pub(crate) fn from_line(line: &str) -> Result<Self, Contradiction> {
        let mut flow: FlowFields<'_> = serde_json::from_str(line)
            .map_err(|error| Contradiction::Unreadable(error.to_string()))?;
        let amounts = flow.amounts.take();
        let change = Self::from_fields(flow)?;
        Ok(match amounts {
            Some(amounts) => CounterChange::Posted { amounts, with: Some(Box::new(change)) },
            None => change,
        })
    }

    fn from_fields(flow: FlowFields<'_>) -> Result<Self, Contradiction> {
        let kind = flow.kind;
        let missing = |field| Contradiction::Incomplete { kind: kind.to_string(), field };
        let promotion = || flow.promotion_id.ok_or_else(|| missing("promotion_id"));
        let order = || flow.order_id.clone().ok_or_else(|| missing("order_id"));

        Ok(match &*kind {
            "promotion_created" => {
                let quantity = flow.quantity.ok_or_else(|| missing("quantity"))?;
                CounterChange::Created { promotion: promotion()?, quantity }
            }
            "promotion_changed" => {
                let units = flow.add_quantity.unwrap_or_default();
                CounterChange::Added { promotion: promotion()?, units }
            }

            "granted" | "order_changed" => {
                let order = order()?;
                let items = units_of(flow.items.ok_or_else(|| missing("items"))?);
                if flow.again {
                    CounterChange::GrantedAgain { order, items }
                } else if kind == "granted" {
                    CounterChange::Granted { order, items }
                } else {
                    CounterChange::Reduced { order, items }
                }
            }

            "order_exchanged" if flow.state.as_deref() == Some("waiting") => CounterChange::Nothing,
            "order_exchanged" if flow.from.as_deref() == Some("returned") => CounterChange::Nothing,
            "order_exchanged" => CounterChange::Exchanged {
                order: order()?,
                released: units_of(flow.items.ok_or_else(|| missing("items"))?),
                taken: units_of(flow.taken.ok_or_else(|| missing("taken"))?),
                is_paid: flow.from.ok_or_else(|| missing("from"))? == "confirmed",
                is_returned: flow.state.ok_or_else(|| missing("state"))? == "returned",
            },

            "confirmed" => CounterChange::Confirmed { order: order()? },
            "returned" => CounterChange::Returned { order: order()? },
            // If a multi-shard grab was aborted before it reached this shard, the flow names no
            // order.
            "undone" => flow
                .order_id
                .map_or(CounterChange::Nothing, |order| CounterChange::Undone { order }),

            "forgotten" => CounterChange::Forgotten {
                orders: flow.order_ids.ok_or_else(|| missing("order_ids"))?,
            },
            "promotion_forgotten" => CounterChange::PromotionForgotten { promotion: promotion()? },
            "revenue_counted" => CounterChange::RevenueCounted {
                promotion: promotion()?,
                revenue: flow.revenue.ok_or_else(|| missing("revenue"))?.into_iter().collect(),
            },
            _ => CounterChange::Nothing,
        })
    }

    /// The effect of a log record.
    pub(crate) fn from_record(record: &FlowRecord) -> Self {
        match record {
            FlowRecord::PromotionCreated { promotion } => CounterChange::Created {
                promotion: promotion.id.to_string(),
                quantity: i64::try_from(promotion.counters.original).unwrap_or(i64::MAX),
            },
            FlowRecord::PromotionChanged(changed)
            | FlowRecord::PromotionReopened { changed, .. } => CounterChange::Added {
                promotion: changed.promotion_id.to_string(),
                units: changed.add_quantity,
            },

            FlowRecord::Granted(granted) | FlowRecord::GrantedTogether(granted) => {
                CounterChange::Granted {
                    order: granted.order_id.to_string(),
                    items: items_of(&granted.items),
                }
            }
            FlowRecord::Placed(placed) if placed.ticket.is_some() => CounterChange::Nothing,
            FlowRecord::Placed(placed) => CounterChange::Granted {
                order: placed.grant.order_id.to_string(),
                items: items_of(&placed.grant.items),
            },

            FlowRecord::OrderReplaced(replaced) if replaced.changes_waiting_order() => {
                CounterChange::Nothing
            }
            FlowRecord::OrderReplaced(replaced) => Self::from_replaced(replaced),
            FlowRecord::OrderChanged(changed) => CounterChange::Reduced {
                order: changed.order_id.to_string(),
                items: items_of(&changed.lines),
            },

            FlowRecord::Confirmed { order_id, .. } => {
                CounterChange::Confirmed { order: order_id.to_string() }
            }
            FlowRecord::Returned { order_id, .. } => {
                CounterChange::Returned { order: order_id.to_string() }
            }
            FlowRecord::Undone { order: Some(order), .. } => {
                CounterChange::Undone { order: order.order_id.to_string() }
            }

            FlowRecord::Forgotten { orders, .. } => CounterChange::Forgotten {
                orders: orders.iter().map(|order| order.order_id.to_string()).collect(),
            },
            FlowRecord::PromotionForgotten { promotion, .. } => {
                CounterChange::PromotionForgotten { promotion: promotion.id.to_string() }
            }

            FlowRecord::Posted(posting) => CounterChange::Posted {
                amounts: posting.amounts.iter().map(shown_amount).collect(),
                with: None,
            },
            FlowRecord::RevenueCounted(counted) => CounterChange::RevenueCounted {
                promotion: counted.promotion_id.to_string(),
                revenue: TalliedRevenue::from_engine(&counted.after),
            },

            FlowRecord::Undone { order: None, .. }
            | FlowRecord::OrdersErased(_)
            | FlowRecord::PinErased(_)
            | FlowRecord::PromotionCalledOff(_)
            | FlowRecord::PromotionClosed { .. }
            | FlowRecord::Sealed { .. }
            | FlowRecord::PromotionPlanned(_)
            | FlowRecord::Told { .. }
            | FlowRecord::Checkpoint { .. } => CounterChange::Nothing,
        }
    }

    fn from_replaced(replaced: &OrderReplaced) -> Self {
        let order = replaced.after.order_id.to_string();
        let moved = |sign: i64| {
            replaced
                .units()
                .map(|(promotion_id, before, after)| {
                    (promotion_id.to_string(), sign * (i64::from(after) - i64::from(before)))
                })
                .filter(|(_, units)| *units > 0)
                .collect()
        };

        if replaced.is_grant() {
            let items = moved(1);
            return if replaced.holds_again() {
                CounterChange::GrantedAgain { order, items }
            } else {
                CounterChange::Granted { order, items }
            };
        }

        let from = replaced.before.as_ref().unwrap_or(&replaced.after).state;
        if !from.live() {
            return CounterChange::Nothing;
        }

        CounterChange::Exchanged {
            order,
            released: moved(-1),
            taken: moved(1),
            is_paid: matches!(from, OrderState::Confirmed { .. }),
            is_returned: !replaced.after.state.live(),
        }
    }
}

fn units_of(items: Vec<LineItem>) -> Vec<(String, i64)> {
    let units = |item: LineItem| (item.promotion_id, item.quantity);
    items.into_iter().map(units).collect()
}

fn items_of(items: &[qiang_engine::order::Item]) -> Vec<(String, i64)> {
    let item = |item: &qiang_engine::order::Item| {
        (item.promotion_id.to_string(), i64::from(item.quantity))
    };
    items.iter().map(item).collect()
}
