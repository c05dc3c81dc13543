//! Fetches all pages of a list of orders.

use std::collections::{BTreeSet, HashSet};

use qiang_api::reply::order_view::{OrderJson, OrdersPage};
use qiang_api::reply::promotion_view::{PromotionJson, PromotionsPage};
use qiang_consumers::client::url::with_query;
use qiang_consumers::client::{Client, Received};
use qiang_consumers::program::Failure;

const PAGE_MAX: usize = 1000;

/// Why a list may lack orders, and what to do.
pub(super) const INCOMPLETE: &str = "orders that changed during the listing may be missing, because \
    a node did not know the earlier pages; run the command again against a single node";

/// The filters of `GET /v1/orders`.
#[derive(Debug, Default)]
pub(super) struct OrderQuery {
    pub(super) promotion_id: Option<String>,
    pub(super) pin: Option<String>,
    pub(super) state: Option<String>,
    pub(super) pay_before: Option<String>,
    /// The most orders to fetch.
    pub(super) limit: Option<usize>,
}

pub(super) struct OrderList {
    pub(super) orders: Vec<Received<OrderJson<'static>>>,
    /// The cursor of the next page, if the limit has ended the list.
    pub(super) next: Option<String>,
    pub(super) may_be_incomplete: bool,
}

impl OrderQuery {
    pub(super) fn in_state(promotion_id: &str, state: &str) -> Self {
        OrderQuery {
            promotion_id: Some(promotion_id.to_owned()),
            state: Some(state.to_owned()),
            ..OrderQuery::default()
        }
    }
}

impl OrderList {
    /// The orders, unless some may be missing.
    pub(super) fn whole(self) -> Result<Vec<OrderJson<'static>>, Failure> {
        if self.may_be_incomplete {
            return Err(Failure::Server(INCOMPLETE.to_owned()));
        }
        Ok(self.orders.into_iter().map(|order| order.view).collect())
    }
}

pub(super) async fn fetch(client: &Client, query: &OrderQuery) -> Result<OrderList, Failure> {
    let limit = query.limit.unwrap_or(usize::MAX);
    let mut list = OrderList { orders: Vec::new(), next: None, may_be_incomplete: false };
    let mut seen = HashSet::new();
    loop {
        let page_size = PAGE_MAX.min(limit - list.orders.len());
        let parameters = [
            ("promotion_id", query.promotion_id.clone()),
            ("pin", query.pin.clone()),
            ("state", query.state.clone()),
            ("pay_before", query.pay_before.clone()),
            ("after", list.next),
            ("limit", Some(page_size.to_string())),
        ];

        let path = with_query("/v1/orders", &parameters);
        let page: OrdersPage<Received<OrderJson<'_>>> = client.get(&path).await?.read()?;

        list.orders.extend(page.orders.into_iter().filter(|order| is_new(&order.view, &mut seen)));
        list.may_be_incomplete |= page.may_repeat;
        list.next = page.next;
        if list.next.is_none() || list.orders.len() >= limit {
            return Ok(list);
        }
    }
}

/// The id of a promotion, and those of its members if it is a pool.
pub(super) async fn with_members(client: &Client, id: &str) -> Result<BTreeSet<String>, Failure> {
    let mut ids = BTreeSet::from([id.to_owned()]);
    let mut after = None;
    loop {
        let parameters = [
            ("pool", Some(id.to_owned())),
            ("after", after),
            ("limit", Some(PAGE_MAX.to_string())),
        ];
        let path = with_query("/v1/promotions", &parameters);
        let page: PromotionsPage<PromotionJson<'_>> = client.get(&path).await?.read()?;
        ids.extend(page.promotions.iter().map(|member| member.promotion_id.to_string()));

        after = page.next;
        if after.is_none() {
            return Ok(ids);
        }
    }
}

/// Adds an order to `seen`, and returns whether it is new. Data from older versions may have two
/// orders with the same id. Such orders share no promotion, so their promotions distinguish them.
fn is_new(order: &OrderJson<'_>, seen: &mut HashSet<(String, String)>) -> bool {
    let mut promotions: Vec<String> =
        order.items.iter().map(|item| item.promotion_id.to_string()).collect();
    if promotions.is_empty() {
        promotions.push(String::new());
    }

    let before = seen.len();
    let count = promotions.len();
    let order_id = order.order_id.to_string();
    seen.extend(promotions.into_iter().map(|id| (order_id.clone(), id)));
    seen.len() == before + count
}
