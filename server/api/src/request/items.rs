//! The items of a grab, a confirm or a settle, with their SKUs and the totals that the buyer was
//! shown.
//!
//! Invariant: items of the same promotion are summed, and so are their totals.

use std::fmt;

use qiang_engine::command::{ItemSku, StatedTotals, sum_items};
use qiang_engine::limits::{GRAB_SKUS_MAX, ITEMS_MAX, QUANTITY_MAX};
use qiang_engine::money::{Currency, LineTotal};
use qiang_engine::order::{Item, Items};
use qiang_engine::{PromotionId, SkuId};
use serde::Deserialize;
use serde::de::{Deserializer, Error, SeqAccess, Visitor};

use super::json::{BoundedUint, List, Object, present};
use crate::Problem;

/// The largest total or revision. Every JSON parser reads it exactly.
pub(super) const EXACT_MAX: u64 = (1 << 53) - 1;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ItemBody {
    promotion_id: PromotionId,
    quantity: BoundedUint<1, QUANTITY_MAX>,
    #[serde(default, deserialize_with = "present")]
    total_cents: Option<BoundedUint<0, EXACT_MAX>>,
    #[serde(default, deserialize_with = "present")]
    currency: Option<CurrencyCode>,
    #[serde(default, deserialize_with = "present")]
    sku_ids: Option<List<SkuId, 1, GRAB_SKUS_MAX>>,
}

/// An ISO 4217 currency code: three capital letters.
#[derive(Debug)]
pub(super) struct CurrencyCode(pub(super) Currency);

/// Up to 32 items. Most requests have one item, which needs no allocation.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ItemsBody {
    pub(super) items: Items,
    /// It ends with the last item that states a total.
    pub(super) totals: StatedTotals,
    /// Only a grab uses them. A payment that has started must be sold whatever its SKUs are.
    pub(super) skus: Vec<ItemSku>,
}

impl CurrencyCode {
    #[inline]
    pub(super) fn of(text: &str) -> Option<Self> {
        let currency = Currency::new(text)?;
        let is_valid = text.bytes().all(|byte| byte.is_ascii_uppercase());
        is_valid.then_some(CurrencyCode(currency))
    }
}

impl<'de> Deserialize<'de> for CurrencyCode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Self::of(&text).ok_or_else(|| {
            D::Error::custom(format_args!("{text:?} is not three capital letters such as CNY"))
        })
    }
}

impl ItemsBody {
    /// Sets the total of the last item. `None` if only one of the two fields is given.
    #[inline]
    pub(super) fn state_total(
        &mut self,
        cents: Option<u64>,
        currency: Option<CurrencyCode>,
    ) -> Option<()> {
        if cents.is_some() || currency.is_some() {
            let total = LineTotal { cents: cents?, currency: currency?.0 };
            while self.totals.len() + 1 < self.items.len() {
                self.totals.push(None);
            }
            self.totals.push(Some(total));
        }
        Some(())
    }

    /// Adds the SKUs of the last item. `None` if the items then have too many.
    pub(super) fn state_skus(&mut self, sku_ids: impl IntoIterator<Item = SkuId>) -> Option<()> {
        let promotion_id = &self.items.last()?.promotion_id;
        for sku_id in sku_ids {
            self.skus.push(ItemSku { promotion_id: promotion_id.clone(), sku_id });
        }
        (self.skus.len() <= GRAB_SKUS_MAX).then_some(())
    }

    #[inline]
    pub(super) fn check_not_empty(&self) -> Result<(), Problem> {
        if self.items.is_empty() {
            let what = format!("invalid length 0, expected a list of 1 to {ITEMS_MAX} items");
            return Err(Problem::invalid("items", &what));
        }
        Ok(())
    }

    /// Merges the items that name the same promotion.
    pub(super) fn summed(self) -> Result<Self, Problem> {
        let quantities = self.items.iter().map(|item| (item.promotion_id.clone(), item.quantity));
        let items = sum_items(quantities).map_err(|id| {
            invalid_sum(&id, &format!("have a quantity of more than {QUANTITY_MAX} together"))
        })?;

        let totals = items
            .iter()
            .take(self.totals.len())
            .map(|item| self.total_of(&item.promotion_id))
            .collect::<Result<_, _>>()?;
        Ok(ItemsBody { items, totals, skus: self.skus })
    }

    fn total_of(&self, id: &PromotionId) -> Result<Option<LineTotal>, Problem> {
        let positions = (0..self.items.len()).filter(|at| self.items[*at].promotion_id == *id);
        let mut totals = positions.map(|at| self.totals.get(at).copied().flatten());

        let first = totals.next().flatten();
        let sum = totals.try_fold(first, |sum, total| match (sum, total) {
            (None, None) => Some(None),
            _ => sum?.plus(total?).map(Some),
        });
        sum.ok_or_else(|| {
            invalid_sum(id, "must all have a total in one currency, or all have none")
        })
    }
}

fn invalid_sum(id: &PromotionId, what: &str) -> Problem {
    Problem::invalid("items", &format!("the items of promotion {id} {what}"))
}

impl<'de> Deserialize<'de> for ItemsBody {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(ItemsVisitor)
    }
}

struct ItemsVisitor;

impl<'de> Visitor<'de> for ItemsVisitor {
    type Value = ItemsBody;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list of 1 to {ITEMS_MAX} items")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<ItemsBody, A::Error> {
        let mut body = ItemsBody::default();
        while let Some(Object(item)) = list.next_element::<Object<ItemBody>>()? {
            if body.items.len() == ITEMS_MAX {
                return Err(A::Error::custom(format_args!("has more than {ITEMS_MAX} items")));
            }

            body.items
                .push(Item { promotion_id: item.promotion_id, quantity: item.quantity.u32() });
            body.state_total(item.total_cents.map(|cents| cents.0), item.currency)
                .ok_or_else(|| A::Error::custom("total_cents and currency need each other"))?;

            if let Some(List(sku_ids)) = item.sku_ids {
                body.state_skus(sku_ids).ok_or_else(|| {
                    A::Error::custom(format_args!("has more than {GRAB_SKUS_MAX} sku_ids in all"))
                })?;
            }
        }

        Ok(body)
    }
}
