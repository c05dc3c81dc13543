//! The sales that a file of paid orders names, and the checks that need their terms or state.

use std::collections::{BTreeMap, BTreeSet};

use qiang_api::reply::promotion_view::{PromotionJson, TermsJson};
use qiang_consumers::client::Client;
use qiang_consumers::client::url::url_encode;
use qiang_consumers::program::Failure;
use qiang_engine::PromotionId;
use qiang_engine::limits::ITEMS_MAX;
use qiang_engine::promotion::Price;
use qiang_sheets::paid_orders::{PaidFile, PaidOrder};

use super::difference::Difference;
use super::plan::Booking;

pub(super) struct Sales {
    /// The terms of each sale that the file names. `None` if qiang lacks the sale.
    terms: BTreeMap<PromotionId, Option<TermsJson<'static>>>,
    /// The keys that those sales or their pools limit.
    key_names: BTreeSet<String>,
    /// Those sales and pools that are called off, and were not reopened.
    called_off: BTreeSet<String>,
    /// Those that are deleted. Their view no longer shows a call-off.
    deleted: BTreeSet<String>,
}

impl Sales {
    pub(super) async fn fetch(orders: &[PaidOrder], client: &Client) -> Result<Self, Failure> {
        let mut views = BTreeMap::new();
        for line in orders.iter().flat_map(|order| &order.items) {
            if !views.contains_key(&line.promotion_id) {
                let fetched = fetch_view(&line.promotion_id, client).await?;
                views.insert(line.promotion_id.clone(), fetched);
            }
        }

        let pool_ids: BTreeSet<&PromotionId> =
            views.values().flatten().flat_map(|sale| sale.terms.pools.iter()).collect();
        let mut pools = Vec::new();
        for id in pool_ids {
            pools.extend(fetch_view(id, client).await?);
        }

        let mut key_names = BTreeSet::new();
        let mut called_off = BTreeSet::new();
        let mut deleted = BTreeSet::new();
        for view in views.values().flatten().chain(&pools) {
            key_names.extend(view.terms.limits.per_key.keys().map(ToString::to_string));
            if view.called_off_at.is_some() {
                called_off.insert(view.promotion_id.to_string());
            } else if view.state == "deleted" {
                deleted.insert(view.promotion_id.to_string());
            }
        }

        let terms = views.into_iter().map(|(id, view)| (id, view.map(|it| it.terms))).collect();
        Ok(Sales { terms, key_names, called_off, deleted })
    }

    /// Refuses a booking that takes units of a called-off sale or pool, because staff may have put
    /// those units on sale under another id. The node has no such rule.
    ///
    /// A deleted sale may have been called off. It refuses only the orders that qiang knows without
    /// these units, as a call-off leaves them, because nothing could reopen it for the others.
    pub(super) fn refusal(&self, booking: &Booking<'_>) -> Option<Difference> {
        booking.stock.iter().filter(|change| change.taken > 0).find_map(|change| {
            let id = &change.promotion_id;
            if self.called_off.contains(id.as_str()) {
                return Some(Difference::refused(booking.order, "called_off", Some(id)));
            }

            let is_refused = booking.is_known && self.deleted.contains(id.as_str());
            is_refused.then(|| Difference::refused(booking.order, "deleted", Some(id)))
        })
    }

    /// The file's sales that qiang has.
    pub(super) fn known(&self) -> impl Iterator<Item = &PromotionId> {
        self.terms.iter().filter(|(_, terms)| terms.is_some()).map(|(id, _)| id)
    }

    pub(super) fn price(&self, id: &PromotionId) -> Option<&Price> {
        self.terms_of(id)?.price.as_deref()
    }

    /// Checks that no order is too large once its pools count.
    pub(super) fn check_sizes(&self, orders: &[PaidOrder]) -> Result<(), String> {
        for PaidOrder { row, order_id, items, .. } in orders {
            let sales = items.iter().filter_map(|line| self.terms_of(&line.promotion_id));
            let pools: usize = sales.map(|sale| sale.pools.len()).sum();
            if items.len() + pools > ITEMS_MAX {
                return Err(format!(
                    "order {order_id}, which begins in row {row}, has more than {ITEMS_MAX} \
                     promotions, including their pools"
                ));
            }
        }
        Ok(())
    }

    /// Spells the file's keys as the sales do. A node would drop any other key, and later purchases
    /// would not count it.
    pub(super) fn match_keys(&self, file: &mut PaidFile) -> Result<(), String> {
        let mut names = BTreeMap::new();
        for written in &file.key_names {
            let name = self.key_name(written).ok_or_else(|| self.unlimited_key(written))?;
            if names.values().any(|earlier| *earlier == name) {
                return Err(format!("it has two columns key:{name}"));
            }
            names.insert(written, name);
        }

        for order in &mut file.orders {
            let keys = std::mem::take(&mut order.keys).into_iter();
            order.keys = keys.map(|(written, value)| (names[&written].clone(), value)).collect();
        }
        Ok(())
    }

    /// The limited key that a heading means. Its case matters only if two keys differ in no more.
    fn key_name(&self, written: &str) -> Option<&String> {
        let mut similar = self.key_names.iter().filter(|name| name.eq_ignore_ascii_case(written));
        match (similar.next(), similar.next()) {
            (Some(name), None) => Some(name),
            _ => self.key_names.get(written),
        }
    }

    fn unlimited_key(&self, written: &str) -> String {
        let names: Vec<&str> = self.key_names.iter().map(String::as_str).collect();
        let hint = match self.terms.iter().find(|(_, terms)| terms.is_none()) {
            Some((id, _)) => format!(", and qiang has no sale {id}"),
            None if names.is_empty() => String::new(),
            None => format!(", only {}", names.join(", ")),
        };
        format!(
            "none of its sales limits the key {written}{hint}: repeat a lost change of the sale, \
             correct the heading, or name it with --ignore-column"
        )
    }

    fn terms_of(&self, id: &PromotionId) -> Option<&TermsJson<'static>> {
        self.terms.get(id)?.as_ref()
    }
}

async fn fetch_view(
    id: &PromotionId,
    client: &Client,
) -> Result<Option<PromotionJson<'static>>, Failure> {
    match client.get(&format!("/v1/promotions/{}", url_encode(id.as_str()))).await {
        Err(failure) if failure.has_code("promotion_not_found") => Ok(None),
        response => Ok(Some(response?.read()?)),
    }
}
