//! Order details: data that the change feed needs but the records lack, such as the buyer of a paid
//! order. The leader copies the details from the command's response into the log entry, beside the
//! records.
//!
//! A shard's details are stored one after the other, each after the position of its record. *Short*
//! details have only a marker and the buyer. Their prices are those of the details before them.
//!
//! Invariant: details never affect the state. Replicas skip them without decoding them.

use std::ops::Deref;

use serde::{Deserialize, Serialize};

use crate::codec::{self, DecodeError};
use crate::ids::{Pin, PromotionId};
use crate::limits::ORDER_LINES_MAX;
use crate::log::decode_limit::{DECODED_RECORDS_MAX, too_many_records};
use crate::log::record::{FlowRecord, LastValue};
use crate::model::command::{Answer, Command};
use crate::model::order::{
    Item, Items, OrderExtras, OrderLine, Prices, ReturnReason, list_of, listed_prices,
};

// The markers of short details. Long details start with 0 or 1 instead, the marker of their pin.
pub(super) const SHORT_WITHOUT_PIN: u8 = 2;
pub(super) const SHORT_WITH_PIN: u8 = 3;

/// The details of one decision about an order. They belong to the decision's first record.
///
/// The order of the fields is the stored format (see [`crate::codec`]).
#[derive(Debug, Deserialize)]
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
    /// A payment whose request has replaced the order just before.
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

            _ if let Some(order) = answer.order() => {
                let is_change =
                    matches!(first, FlowRecord::OrderChanged(_) | FlowRecord::OrderReplaced(_));
                let closed_lines = match first {
                    FlowRecord::Confirmed { lines, .. } | FlowRecord::Returned { lines, .. } => {
                        Some(lines)
                    }
                    _ => None,
                };

                // The event of a payment or a return does not show the checkout.
                let extras = order
                    .extras
                    .as_deref()
                    .filter(|extras| closed_lines.is_none() || !extras.has_only_checkout());
                let record_lists_all = extras.is_none()
                    && closed_lines.is_some_and(|lines| are_same(lines, &order.items));
                let items = if record_lists_all { &[] } else { &order.items[..] };
                let release = if is_change { command.and_then(release_of) } else { None };

                Some(OrderDetails {
                    pin: Some(order.buyer.as_ref()?.pin.clone()),
                    items: list_of(items.iter().map(OrderLine::to_item)),
                    prices: listed_prices(order.items.iter().map(|item| item.price)),
                    more: match extras {
                        Some(extras) => MoreDetails::WithExtras(release, extras),
                        None => release.map_or(MoreDetails::Nothing, MoreDetails::Release),
                    },
                })
            }

            _ => None,
        }
    }
}

/// Whether a record's lines are the items of the whole order, in the same sequence.
fn are_same(lines: &[Item], items: &[OrderLine]) -> bool {
    let lines = lines.iter().map(|line| (&line.promotion_id, line.quantity));
    lines.eq(items.iter().map(|item| (&item.promotion_id, item.quantity)))
}

fn release_of(command: &Command) -> Option<Release> {
    let Command::ChangeOrder(change) = command else {
        return command
            .states_items()
            .then_some(Release { reason: ReturnReason::User, restocked: true });
    };
    Some(Release { reason: change.reason, restocked: change.restock })
}

/// Writes the details of one shard.
#[derive(Debug, Default)]
pub(crate) struct DetailsWriter {
    prices: LastValue<Prices>,
    /// How much larger the details would be if none were short, in bytes.
    pub(crate) omitted_bytes: usize,
}

impl DetailsWriter {
    /// Appends long details.
    pub(crate) fn put_long(&mut self, details: &OrderDetails<impl Serialize>, out: &mut Vec<u8>) {
        let OrderDetails { pin, items, prices, more } = details;
        codec::put(&(pin, items), out);
        self.prices.put(prices, out);
        codec::put(more, out);
    }

    /// Appends short details, if these have a short encoding. Returns whether they have.
    pub(crate) fn put_short(&mut self, details: &NewDetails<'_>, out: &mut Vec<u8>) -> bool {
        let OrderDetails { pin, items, prices, more: MoreDetails::Nothing } = details else {
            return false;
        };
        let ([], Some(prices_bytes)) = (&items[..], self.prices.repeated_bytes(prices)) else {
            return false;
        };

        match pin {
            Some(pin) => codec::put(&(SHORT_WITH_PIN, pin), out),
            None => out.push(SHORT_WITHOUT_PIN),
        }

        // Long details also count their items, and have a marker for their last field.
        self.omitted_bytes += prices_bytes + 2;
        true
    }
}

/// Decodes the details of one shard, each with the position of its record.
pub(crate) fn decode_details(mut bytes: &[u8]) -> Result<Vec<(usize, OrderDetails)>, DecodeError> {
    let mut all: Vec<(usize, OrderDetails)> = Vec::new();
    while !bytes.is_empty() {
        if all.len() == DECODED_RECORDS_MAX {
            return Err(too_many_records());
        }

        let position = codec::take(&mut bytes)?;
        // No order has more prices. Each copy of a longer list would take memory for two bytes.
        let previous = all.last().filter(|(_, previous)| previous.prices.len() <= ORDER_LINES_MAX);
        let details = match (bytes, previous) {
            ([marker @ (SHORT_WITHOUT_PIN | SHORT_WITH_PIN), rest @ ..], Some((_, previous))) => {
                bytes = rest;
                let has_pin = *marker == SHORT_WITH_PIN;
                OrderDetails {
                    pin: has_pin.then(|| codec::take(&mut bytes)).transpose()?,
                    items: Items::new(),
                    prices: previous.prices.clone(),
                    more: MoreDetails::Nothing,
                }
            }
            _ => codec::take(&mut bytes)?,
        };
        all.push((position, details));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_details_repeat_no_more_prices_than_an_order_has() {
        let long_then_short = |lines: usize| {
            let prices: Prices = (0..lines).map(|_| None).collect();
            let long = (0_usize, None::<Pin>, Items::new(), prices, MoreDetails::<()>::Nothing);
            let mut bytes = Vec::new();
            codec::put(&(long, 1_usize, SHORT_WITHOUT_PIN), &mut bytes);
            decode_details(&bytes)
        };

        assert_eq!(long_then_short(ORDER_LINES_MAX).unwrap()[1].1.prices.len(), ORDER_LINES_MAX);
        assert!(long_then_short(ORDER_LINES_MAX + 1).is_err());
    }

    #[test]
    fn a_shard_has_no_more_details_than_a_log_entry_can_hold() {
        let decoded_count = |count: usize| {
            let long =
                (0_usize, None::<Pin>, Items::new(), Prices::new(), MoreDetails::<()>::Nothing);
            let mut bytes = Vec::new();
            codec::put(&long, &mut bytes);
            bytes.extend([0, SHORT_WITHOUT_PIN].repeat(count - 1));
            decode_details(&bytes).map(|all| all.len())
        };

        assert_eq!(decoded_count(DECODED_RECORDS_MAX).unwrap(), DECODED_RECORDS_MAX);
        assert!(decoded_count(DECODED_RECORDS_MAX + 1).is_err());
    }
}
