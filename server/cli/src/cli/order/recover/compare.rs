//! Compares a shop's paid orders with those that qiang has for the same promotions, and finds the
//! orders that contradict qiang.
//!
//! Invariant: it only reads orders, so it needs neither the role `admin` nor a new node.

use std::collections::{BTreeMap, HashMap, HashSet};

use qiang_api::reply::order_view::OrderJson;
use qiang_consumers::client::Client;
use qiang_consumers::client::url::url_encode;
use qiang_consumers::program::Failure;
use qiang_engine::PromotionId;
use qiang_engine::money::{Currency, LineTotal, PaidLines};
use qiang_sheets::paid_orders::PaidOrder;

use super::difference::{Difference, Finding};
use super::sales::Sales;
use crate::cli::order::list::{OrderQuery, fetch};

pub(super) struct Comparison<'a> {
    /// The orders that are paid in qiang, and differ from the file.
    pub(super) differences: Vec<Difference>,
    /// The file's orders that are not paid in qiang.
    pub(super) lost: Vec<Lost<'a>>,
}

pub(super) struct Lost<'a> {
    pub(super) order: &'a PaidOrder,
    /// Why the order may be wrong.
    pub(super) contradiction: Option<String>,
}

/// An order that is paid in qiang.
struct Known {
    /// `None` if the buyer was erased.
    pin: Option<String>,
    lines: PaidLines,
}

/// A buyer, and her units of each promotion.
type Purchase<'a> = (&'a str, Vec<(PromotionId, u64)>);

pub(super) async fn compare<'a>(
    orders: &'a [PaidOrder],
    sales: &Sales,
    client: &Client,
) -> Result<Comparison<'a>, Failure> {
    let mut confirmed = BTreeMap::new();
    for id in sales.known() {
        let listed =
            fetch(client, &OrderQuery::in_state(id.as_str(), "confirmed")).await?.whole()?;
        for order in listed.into_iter().filter(|order| order.has_units_of(id.as_str())) {
            let pin = order.pin.as_ref().map(ToString::to_string);
            confirmed
                .insert(order.order_id.to_string(), Known { pin, lines: known_lines(&order)? });
        }
    }

    let mut differences = Vec::new();
    let mut lost = Vec::new();
    for order in orders {
        match confirmed.remove(&order.order_id) {
            None => lost.push(Lost { order, contradiction: other_currency(order, sales) }),
            Some(known) => differences.extend(other_lines(order, &known.lines)),
        }
    }

    mark_renumbered(&mut lost, &confirmed);
    mark_renumbered_holds(&mut lost, orders, sales, client).await?;
    differences.extend(confirmed.keys().map(|id| Difference::of(id, Finding::OnlyInQiang)));
    Ok(Comparison { differences, lost })
}

/// Compares an order that the lists of the file's sales lack, because it is paid for other sales.
pub(super) async fn compare_unlisted(
    order: &PaidOrder,
    client: &Client,
) -> Result<Option<Difference>, Failure> {
    let path = format!("/v1/orders/{}", url_encode(&order.order_id));
    let known: OrderJson<'_> = client.get(&path).await?.read()?;
    Ok(other_lines(order, &known_lines(&known)?))
}

fn other_lines(order: &PaidOrder, known: &PaidLines) -> Option<Difference> {
    let mismatch = stated_lines(order).mismatch(known)?;
    Some(Difference::other_lines(order, &mismatch))
}

fn other_currency(order: &PaidOrder, sales: &Sales) -> Option<String> {
    order.items.iter().find_map(|line| {
        let id = &line.promotion_id;
        let stated = &line.total.as_ref()?.currency;
        let own = &sales.price(id)?.currency;
        (stated != own).then(|| format!("it is in {stated}, but {id} sells in {own}"))
    })
}

/// Marks the lost orders that qiang may have under another number, as after a spreadsheet has
/// dropped leading zeros. Such an export may alter the totals too, and the zeros of the buyers.
fn mark_renumbered(lost: &mut [Lost<'_>], only_in_qiang: &BTreeMap<String, Known>) {
    let order_ids: HashMap<Purchase<'_>, &String> = only_in_qiang
        .iter()
        .filter_map(|(id, known)| Some((purchase(known.pin.as_deref()?, &known.lines), id)))
        .collect();

    for Lost { order, contradiction } in lost {
        if let Some(id) = order_ids.get(&purchase(&order.pin, &stated_lines(order))) {
            *contradiction =
                Some(format!("it has the buyer and the units of {id}, which the file lacks"));
        }
    }
}

/// Marks the lost orders whose buyer has a held order with the same number, apart from leading
/// zeros. The units alone prove nothing here, because a buyer may have left an equal order unpaid.
async fn mark_renumbered_holds(
    lost: &mut [Lost<'_>],
    listed: &[PaidOrder],
    sales: &Sales,
    client: &Client,
) -> Result<(), Failure> {
    if lost.is_empty() {
        return Ok(());
    }

    let key = |order_id: &str, pin: &str| [order_id, pin].map(|it| without_zeros(it).to_owned());
    let listed: HashSet<&str> = listed.iter().map(|order| order.order_id.as_str()).collect();
    let mut order_ids = HashMap::new();
    for id in sales.known() {
        for held in fetch(client, &OrderQuery::in_state(id.as_str(), "held")).await?.whole()? {
            if let Some(pin) = &held.pin
                && !listed.contains(&*held.order_id)
            {
                order_ids.insert(key(&held.order_id, pin), held.order_id.to_string());
            }
        }
    }

    for Lost { order, contradiction } in lost {
        if let Some(id) = order_ids.get(&key(&order.order_id, &order.pin)) {
            *contradiction = Some(format!(
                "it has the buyer and the number of the held order {id}, which the file lacks"
            ));
        }
    }
    Ok(())
}

fn without_zeros(id: &str) -> &str {
    id.trim_start_matches('0')
}

fn purchase<'a>(pin: &'a str, lines: &PaidLines) -> Purchase<'a> {
    let units = lines.units().map(|(id, units)| (id.clone(), units));
    (without_zeros(pin), units.collect())
}

fn stated_lines(order: &PaidOrder) -> PaidLines {
    let mut lines = PaidLines::default();
    for line in &order.items {
        let total = line.total.as_ref().and_then(|it| line_total(it.total_cents, &it.currency));
        lines.add(&line.promotion_id, line.quantity, total);
    }
    lines
}

fn known_lines(order: &OrderJson<'_>) -> Result<PaidLines, Failure> {
    let mut lines = PaidLines::default();
    for item in &order.items {
        let id = PromotionId::new(&item.promotion_id).map_err(|error| {
            Failure::Server(format!("a node has sent an invalid promotion id: {error}"))
        })?;
        let mut add = |units: u32, price_cents: Option<u64>, currency: Option<&str>| {
            let cents = price_cents.unwrap_or(0).saturating_mul(units.into());
            lines.add(&id, units.into(), currency.and_then(|code| line_total(cents, code)));
        };

        let mut granted_units = item.quantity;
        for added in &item.added {
            add(added.quantity, added.price_cents, added.currency.as_deref());
            granted_units = granted_units.saturating_sub(added.quantity);
        }
        add(granted_units, item.price_cents, item.currency.as_deref());
    }
    Ok(lines)
}

fn line_total(cents: u64, currency: &str) -> Option<LineTotal> {
    Some(LineTotal { cents, currency: Currency::new(currency)? })
}
