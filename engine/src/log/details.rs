//! Order details: data that the change feed needs but the records lack, such as the buyer of a paid
//! order. The leader copies the details from the command's response into the log entry, beside the
//! records.
//!
//! Invariant: details never affect the state. Replicas skip them without decoding them.

use std::ops::Deref;

use serde::{Deserialize, Serialize};

use crate::ids::{Pin, PromotionId};
use crate::log::record::FlowRecord;
use crate::model::command::{Answer, Command};
use crate::model::order::{
    Items, OrderExtras, OrderLine, Prices, ReturnReason, list_of, listed_prices,
};

/// The details of one decision about an order. They belong to the decision's first record.
///
/// The order of the fields is the stored format (see [`crate::codec`]).
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OrderDetails<Extras = Box<OrderExtras>> {
    /// The buyer after the decision. `None` for a grant, whose record has the buyer.
    pub(crate) pin: Option<Pin>,
    /// The items of the whole order after the decision. Empty if the record lists them.
    pub(crate) items: Items,
    /// The unit prices of the whole order's items. Empty if no item has a price.
    pub(crate) prices: Prices,
    more: MoreDetails<Extras>,
}

/// Details that are about to be written. They borrow from the response.
pub(crate) type NewDetails<'a> = OrderDetails<&'a OrderExtras>;

/// The details that few decisions have. The first two variants are encoded like an `Option`.
#[derive(Debug, Serialize, Deserialize)]
enum MoreDetails<Extras> {
    Nothing,
    Release(Release),
    WithExtras(Option<Release>, Extras),
    /// A payment whose request has replaced the order just before. Since protocol 17.
    SecondStep(Option<Extras>),
}

/// Why a change of an order released units, and whether they are on sale again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub reason: ReturnReason,
    /// Whether the units are on sale again.
    pub restocked: bool,
}

impl<Extras: Deref<Target = OrderExtras>> OrderDetails<Extras> {
    /// How a change of the order releases units.
    pub(crate) fn release(&self) -> Option<Release> {
        match self.more {
            MoreDetails::Nothing | MoreDetails::SecondStep(_) => None,
            MoreDetails::Release(release) => Some(release),
            MoreDetails::WithExtras(release, _) => release,
        }
    }

    /// The items whose units a cancel took off sale.
    pub(crate) fn missing(&self) -> &[PromotionId] {
        self.extras().map_or(&[], |extras| &extras.missing)
    }

    /// The size of the order's optional parts, counted in order items.
    pub(crate) fn item_count(&self) -> usize {
        self.extras().map_or(0, OrderExtras::item_count)
    }

    /// The order's optional parts after the decision. A grant has them in its record instead.
    pub(crate) fn extras(&self) -> Option<&OrderExtras> {
        match &self.more {
            MoreDetails::WithExtras(_, extras) => Some(extras),
            MoreDetails::SecondStep(extras) => extras.as_deref(),
            _ => None,
        }
    }

    /// Whether the decision belongs to the same request as the order's previous decision.
    pub(crate) fn is_second_step(&self) -> bool {
        matches!(self.more, MoreDetails::SecondStep(_))
    }
}

impl<'a> NewDetails<'a> {
    /// Given the details of a confirm that first replaces its order, those of the payment itself.
    pub(crate) fn into_second_step(self) -> Self {
        let more = MoreDetails::SecondStep(match self.more {
            MoreDetails::WithExtras(_, extras) => Some(extras),
            MoreDetails::SecondStep(extras) => extras,
            _ => None,
        });
        OrderDetails { more, ..self }
    }

    /// The details of a decision, from its first record, its response and its command. `None` if
    /// the records need no details, as for a grant without prices.
    pub(crate) fn of(
        first: &FlowRecord,
        answer: &'a Answer,
        command: Option<&Command>,
    ) -> Option<Self> {
        match answer {
            Answer::Granted(granted) if !granted.prices.is_empty() => Some(OrderDetails {
                pin: None,
                items: Items::new(),
                prices: Prices::from(&granted.prices[..]),
                more: MoreDetails::Nothing,
            }),

            Answer::Order(order) => {
                let is_change =
                    matches!(first, FlowRecord::OrderChanged(_) | FlowRecord::OrderReplaced(_));
                let record_lists_all = order.extras.is_none()
                    && matches!(first, FlowRecord::Confirmed { lines, .. } | FlowRecord::Returned { lines, .. }
                        if lines.len() == order.items.len());
                let items = if record_lists_all { &[] } else { &order.items[..] };
                let release = if is_change { command.and_then(release_of) } else { None };

                Some(OrderDetails {
                    pin: Some(order.buyer.as_ref()?.pin.clone()),
                    items: list_of(items.iter().map(OrderLine::to_item)),
                    prices: listed_prices(order.items.iter().map(|item| item.price)),
                    more: match order.extras.as_deref() {
                        Some(extras) => MoreDetails::WithExtras(release, extras),
                        None => release.map_or(MoreDetails::Nothing, MoreDetails::Release),
                    },
                })
            }

            _ => None,
        }
    }
}

fn release_of(command: &Command) -> Option<Release> {
    let Command::ChangeOrder(change) = command else {
        return command
            .states_items()
            .then_some(Release { reason: ReturnReason::User, restocked: true });
    };
    Some(Release { reason: change.reason, restocked: change.restock })
}
