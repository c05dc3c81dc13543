//! What an import does to a sale, and which changes of an existing sale need no question.
//!
//! Invariant: a change is a question, unless `Change::question` lists it as a plain correction.
//! So is a change of a field that this binary does not know.

use jiff::Timestamp;
use qiang_api::fields::Field;
use qiang_api::reply::audit_view::FieldChange;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cell::time::time_of;
use crate::warnings::Warning;

/// The fields that make up a price.
pub const PRICE: &[Field] = &[Field::Price, Field::OriginalPrice, Field::Currency];

/// The old and the new value of one field.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "FieldChange")]
pub struct Change {
    /// `None` if only a newer node knows the field.
    #[serde(skip)]
    pub field: Option<Field>,
    /// The name in the API, such as `limits.per_key.card`.
    #[serde(rename = "field")]
    pub path: String,
    pub old: Value,
    pub new: Value,
}

impl From<FieldChange> for Change {
    fn from(FieldChange { field: path, old, new }: FieldChange) -> Self {
        Change { field: Field::at(&path), path, old, new }
    }
}

/// What an import does to one sale.
#[derive(Debug, Clone, Copy)]
pub enum Effect<'a> {
    Create,
    Update(&'a [Change]),
}

impl<'a> Effect<'a> {
    /// Whether the import gives one of these fields a new value. A creation sets all fields.
    pub fn sets(self, fields: &[Field]) -> bool {
        matches!(self, Effect::Create) || fields.iter().any(|field| self.change(*field).is_some())
    }

    /// The change of an existing sale's field. A column of dates stands for the field of its time.
    pub fn change(self, field: Field) -> Option<&'a Change> {
        let Effect::Update(changes) = self else {
            return None;
        };
        changes.iter().find(|change| change.field.map(Field::day) == Some(field.day()))
    }
}

/// What decides about a change, besides its values.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Circumstances<'a> {
    /// The promotion as its row states it.
    pub line: &'a Value,
    pub has_sku: bool,
    /// The row's sale price is empty, and does not say `none`.
    pub lacks_price: bool,
    /// The sale has an original price, and the row's only price may be meant as that.
    pub may_state_original_price: bool,
    pub now: Timestamp,
}

impl Change {
    pub fn adds_units(&self) -> bool {
        self.field == Some(Field::Quantity) && self.is_rise()
    }

    fn is_rise(&self) -> bool {
        self.new.as_u64() > self.old.as_u64()
    }

    pub fn adds_key(&self) -> bool {
        self.field == Some(Field::PerKey) && self.old.is_null()
    }

    /// The question about this change of an existing sale, or `None` for a plain correction.
    ///
    /// The match has no wildcard, so that each new field needs a choice. If in doubt, ask.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub(crate) fn question(&self, sale: Circumstances<'_>) -> Option<Warning> {
        let Some(field) = self.field else {
            return Some(Warning::ChangesTerms);
        };
        let is_added = is_unset(&self.old);
        let is_removed = is_unset(&self.new);
        let is_past = |time| time_of(time).is_some_and(|at| at <= sale.now);

        let is_plain = match field {
            Field::Start => return Some(Warning::Moves),
            Field::End if is_past(&self.new) && !is_past(&self.old) => {
                return Some(Warning::EndsNow);
            }
            Field::End if is_past(&self.old) && !is_past(&self.new) => {
                return Some(Warning::Reopens);
            }
            Field::Price if is_removed && sale.lacks_price => return Some(Warning::NoPrice),
            Field::Price if sale.may_state_original_price && self.is_rise() => false,
            Field::Skus if is_removed => return Some(Warning::NoSku),
            Field::PerKey if is_added => return Some(Warning::KeyAdded),

            Field::Quantity
            | Field::Price
            | Field::End
            | Field::PerPin
            | Field::PerOrder
            | Field::PerIp
            | Field::PerKey
            | Field::UnpaidPerPin
            | Field::LimitPeriod
            | Field::RateAttempts
            | Field::RateWindow
            | Field::RatePerPin
            | Field::RatePerIp
            | Field::PaymentTimeout
            | Field::ListPaymentTimeout => !is_removed,

            // A limit per IP address brings the default prefix, and an emptied cell restores it.
            Field::Ipv6Prefix => is_added || !is_removed && field.get(sale.line).is_number(),
            // The size is a limit, but a new list changes how the sale sells.
            Field::WaitingList => !is_added && !is_removed,
            // Without a SKU, only the title shows that the row is still the same product.
            Field::Title => sale.has_sku && !is_removed,
            // A price of 0 is none. If the whole price goes, the sale price has the question.
            Field::OriginalPrice => {
                !is_removed || self.old == 0 || Field::Price.get(sale.line).is_null()
            }
            // It comes and goes with the sale price.
            Field::Currency => is_added || is_removed,

            Field::Id
            | Field::Skus
            | Field::Channels
            | Field::Kind
            | Field::Pools
            | Field::DrawAt
            | Field::StrictList
            | Field::CountWaiting
            | Field::UnpaidCountsCancels
            | Field::StartDay
            | Field::EndDay
            | Field::Zone => false,
        };
        (!is_plain).then_some(Warning::ChangesTerms)
    }
}

/// The API shows a title or a list that is not set as an empty one.
fn is_unset(value: &Value) -> bool {
    value.is_null() || value == "" || value.as_array().is_some_and(Vec::is_empty)
}
