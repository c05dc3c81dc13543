//! The sales that a file of paid orders names, and the checks of the file that need their terms.

use std::collections::{BTreeMap, BTreeSet};

use qiang_api::reply::promotion_view::{PromotionJson, TermsJson};
use qiang_consumers::client::Client;
use qiang_consumers::client::url::url_encode;
use qiang_consumers::program::Failure;
use qiang_engine::PromotionId;
use qiang_engine::limits::ITEMS_MAX;
use qiang_engine::promotion::Price;
use qiang_sheets::paid_orders::{PaidFile, PaidOrder};

pub(super) struct Sales {
    /// The terms of each sale that the file names. `None` if qiang lacks the sale.
    terms: BTreeMap<PromotionId, Option<TermsJson<'static>>>,
    /// The keys that those sales or their pools limit.
    key_names: BTreeSet<String>,
}

impl Sales {
    pub(super) async fn fetch(orders: &[PaidOrder], client: &Client) -> Result<Self, Failure> {
        let mut terms = BTreeMap::new();
        for line in orders.iter().flat_map(|order| &order.items) {
            if !terms.contains_key(&line.promotion_id) {
                let fetched = fetch_terms(&line.promotion_id, client).await?;
                terms.insert(line.promotion_id.clone(), fetched);
            }
        }

        let pool_ids: BTreeSet<&PromotionId> =
            terms.values().flatten().flat_map(|sale| sale.pools.iter()).collect();
        let mut pools = Vec::new();
        for id in pool_ids {
            pools.extend(fetch_terms(id, client).await?);
        }

        let limits = terms.values().flatten().chain(&pools).map(|sale| &sale.limits);
        let key_names = limits.flat_map(|it| it.per_key.keys()).map(ToString::to_string).collect();
        Ok(Sales { terms, key_names })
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

async fn fetch_terms(
    id: &PromotionId,
    client: &Client,
) -> Result<Option<TermsJson<'static>>, Failure> {
    match client.get(&format!("/v1/promotions/{}", url_encode(id.as_str()))).await {
        Err(failure) if failure.has_code("promotion_not_found") => Ok(None),
        response => Ok(Some(response?.read::<PromotionJson<'_>>()?.terms)),
    }
}
