//! Reconstructs the state of all shards from the tables, for when the cluster is lost.
//!
//! Each promotion starts with its stored counters, minus the units of the orders to be replayed.
//! The units left in those counters belong to closed orders that are past their retention. The
//! engine then replays every order, and rejects data that it could not have produced.
//!
//! Replaying a returned order reserves its units briefly, but those units may have been taken off
//! sale since. Each promotion therefore gets extra stock for the replay, which is removed
//! afterwards.
//!
//! Invariant: every counter ends with the value that it has in the tables.

use std::collections::{BTreeMap, HashMap};

use jiff::Timestamp;
use qiang_engine::order::{
    ATOMIC_TRY, CartRole, GrantedItem, GrantedItems, Item, Items, OrderState, ReturnReason,
    SubOrderLink, Told,
};
use qiang_engine::promotion::{Channel, CloseReason, Counters, Promotion};
use qiang_engine::record::{GrantRecord, OrderChanged, PromotionChanged, ReturnedFrom};
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::{FlowRecord, OrderId, Pin, PromotionId, Replica, ShardId, UnixMs};
use serde_json::Value;

use super::DatabaseUrl;
use super::database::{Database, ResultRow};
use crate::program::Failure;
use crate::settings::cluster_config::ClusterConfig;
use crate::sink::flow::SinkFlow;

const PROMOTIONS: &str = "SELECT promotion_id, original, added, remaining, held, confirmed, granted, returned, \
    stopped, closed, closed_at, created_at, terms FROM promotions ORDER BY created_at, promotion_id";

/// Selects the orders to replay, with their lines.
///
/// It excludes the closed orders of purged promotions. A promotion counts as purged if its row is
/// missing, or if the row belongs to a newer promotion with the same id. A promotion is newer if it
/// comes after the order in the log and was created at least a minute (the minimum retention) after
/// the grant.
const ORDERS: &str = "SELECT o.order_id, o.state, o.pin, o.ip, o.channel, o.granted_at, o.pay_by, o.confirmed_at, \
    o.returned_at, o.reason, l.promotion_id, l.quantity FROM orders o \
    JOIN order_lines l ON l.order_id = o.order_id \
    WHERE o.pin IS NOT NULL AND COALESCE(o.reason, '') <> 'undone' AND NOT EXISTS (\
    SELECT 1 FROM order_lines f LEFT JOIN promotions p ON p.promotion_id = f.promotion_id \
    WHERE f.order_id = o.order_id AND o.state <> 'held' AND (p.promotion_id IS NULL \
    OR o.log_index * 65536 < p.counted_from AND o.granted_at + INTERVAL '1' MINUTE <= p.created_at)) \
    ORDER BY o.order_id, l.promotion_id";

/// Selects the `granted` flows of orders that were changed later, if the `flows` table has them.
const CHANGED: &str = "SELECT order_id, at, flow FROM flows WHERE type = 'granted' \
    AND order_id IN (SELECT order_id FROM flows WHERE type = 'order_changed')";

/// The result of a rebuild.
#[derive(Debug)]
pub(in crate::sink) struct RebuiltState {
    /// The state of all shards.
    pub(in crate::sink) state: Replica,
    /// The last log index in the state. The restored cluster continues from this index, so the
    /// cursors in the tables stay valid.
    pub(in crate::sink) index: u64,
    pub(in crate::sink) promotions: usize,
    pub(in crate::sink) orders: usize,
}

/// An order with its items.
struct StoredOrder {
    order_id: OrderId,
    row: ResultRow,
    items: Vec<Item>,
    /// The buyer and the quantities at the time of the grab.
    grabbed_by: String,
    grabbed: Vec<Item>,
}

impl StoredOrder {
    /// The units released by changes to the order.
    fn given_back(&self) -> Vec<Item> {
        let items = self.items.iter().zip(&self.grabbed);
        let back = items.map(|(now, then)| Item {
            promotion_id: now.promotion_id.clone(),
            quantity: then.quantity.saturating_sub(now.quantity),
        });
        back.collect()
    }
}

/// The failure for a row with an invalid value.
fn invalid_column(row: &ResultRow, what: &str) -> Failure {
    let key = row.first().cloned().flatten().unwrap_or_default();
    Failure::Check(format!("the row of {key}: {what}"))
}

fn text(row: &ResultRow, column: usize) -> Option<&str> {
    row.get(column)?.as_deref()
}

fn number(row: &ResultRow, column: usize) -> Result<i64, Failure> {
    let number = text(row, column).and_then(|text| text.parse().ok());
    number.ok_or_else(|| invalid_column(row, &format!("column {} is not a number", column + 1)))
}

/// Parses a time in the format that both databases print.
fn time(row: &ResultRow, column: usize) -> Result<Option<UnixMs>, Failure> {
    let Some(text) = text(row, column) else {
        return Ok(None);
    };
    let utc = text.trim_end_matches("+00").replacen(' ', "T", 1);
    let time: Option<Timestamp> = format!("{utc}Z").parse().ok();
    let ms = time.and_then(|time| u64::try_from(time.as_millisecond()).ok());
    let ms = ms.ok_or_else(|| invalid_column(row, &format!("{text:?} is not a time")))?;
    Ok(Some(UnixMs(ms)))
}

/// Reads the tables at `address` and rebuilds the state.
pub(in crate::sink) fn read(
    address: &DatabaseUrl,
    password: Option<&str>,
    seed: u64,
    now: UnixMs,
) -> Result<RebuiltState, Failure> {
    let mut database = address.connect(password)?;
    let orders = orders(&mut *database, now)?;
    let mut state = Replica::new(usize::from(SHARDS), seed);
    let units = units_of(&orders);
    let mut last = Vec::new();
    let mut promotions = 0;
    for row in database.read(PROMOTIONS)? {
        let (promotion, then) = promotion(&row, &units)?;
        promotions += 1;
        last.extend(
            then.into_iter()
                .map(|record| (shard_of(&promotion.id).0, record)),
        );
        let shard = shard_of(&promotion.id);
        apply(
            &mut state,
            shard.0,
            &FlowRecord::PromotionCreated {
                promotion: Box::new(promotion),
            },
        )?;
    }
    for order in &orders {
        put(&mut state, order)?;
    }
    for (shard, record) in last {
        apply(&mut state, shard, &record)?;
    }
    let cursors = database.read("SELECT MAX(flow_cursor) FROM cursors")?;
    let last = cursors.first().map_or(Ok(0), |row| number(row, 0))?;
    Ok(RebuiltState {
        state,
        index: (last.unsigned_abs() >> 16).max(1),
        promotions,
        orders: orders.len(),
    })
}

fn apply(state: &mut Replica, shard: u16, record: &FlowRecord) -> Result<(), Failure> {
    let applied = state.shard_mut(ShardId(shard).shard_index()).apply(record);
    applied.map_err(|error| Failure::Check(format!("the tables contradict themselves: {error}")))
}

/// Reads all orders that are still within their retention.
fn orders(database: &mut dyn Database, now: UnixMs) -> Result<Vec<StoredOrder>, Failure> {
    let mut orders: Vec<StoredOrder> = Vec::new();
    let remembered_ms = ClusterConfig::default().order_retention_ms;
    for row in database.read(ORDERS)? {
        let returned_at = time(&row, 8)?.filter(|_| text(&row, 1) == Some("returned"));
        if returned_at.is_some_and(|at| at.0 + remembered_ms < now.0) {
            continue;
        }
        let id = |column| text(&row, column).unwrap_or_default();
        let order_id =
            OrderId::new(id(0)).map_err(|error| invalid_column(&row, &error.to_string()))?;
        let promotion_id =
            PromotionId::new(id(10)).map_err(|error| invalid_column(&row, &error.to_string()))?;
        let quantity = u32::try_from(number(&row, 11)?);
        let quantity =
            quantity.map_err(|_| invalid_column(&row, "its quantity is out of range"))?;
        let item = Item {
            promotion_id,
            quantity,
        };
        match orders.last_mut() {
            Some(last) if last.order_id == order_id => last.items.push(item),
            _ => orders.push(StoredOrder {
                order_id,
                grabbed_by: id(2).to_owned(),
                row,
                items: vec![item],
                grabbed: Vec::new(),
            }),
        }
    }
    let grants = grants_of_changed(database)?;
    for order in &mut orders {
        order.grabbed.clone_from(&order.items);
        let (id, granted_at) = (order.order_id.as_str(), text(&order.row, 5));
        // The table may also hold grants of earlier orders with the same id.
        let grants = grants.get(id).into_iter().flatten();
        for (_, flow) in grants.filter(|(at, _)| Some(at.as_str()) == granted_at) {
            order.grabbed_by = flow.pin.clone().unwrap_or_default();
            for then in &flow.items {
                let id = then.promotion_id.as_str();
                let mut items = order.grabbed.iter_mut();
                if let Some(item) = items.find(|item| item.promotion_id.as_str() == id) {
                    item.quantity = u32::try_from(then.quantity).unwrap_or(item.quantity);
                }
            }
        }
    }
    // Replay in grant order, because a grab's response includes the units that remained after it.
    let granted_at = |order: &StoredOrder| text(&order.row, 5).map(str::to_owned);
    orders.sort_by_cached_key(granted_at);
    Ok(orders)
}

/// The grant times and flows of changed orders, by order id.
fn grants_of_changed(
    database: &mut dyn Database,
) -> Result<HashMap<String, Vec<(String, SinkFlow)>>, Failure> {
    let mut grants: HashMap<String, Vec<(String, SinkFlow)>> = HashMap::new();
    for row in database.read(CHANGED)? {
        let line = text(&row, 2).unwrap_or_default();
        let flow =
            SinkFlow::read(line).map_err(|error| invalid_column(&row, &error.to_string()))?;
        let at = text(&row, 1).unwrap_or_default().to_owned();
        let of_order = text(&row, 0).unwrap_or_default().to_owned();
        grants.entry(of_order).or_default().push((at, flow));
    }
    Ok(grants)
}

/// Sums the orders' units per promotion. The `added` field is reused for the extra stock that the
/// replay needs: the largest number of units that a single order released.
fn units_of(orders: &[StoredOrder]) -> HashMap<PromotionId, Counters> {
    let mut units: HashMap<PromotionId, Counters> = HashMap::new();
    for order in orders {
        for (item, back) in order.items.iter().zip(order.given_back()) {
            let of = units.entry(item.promotion_id.clone()).or_default();
            let (kept, mut back) = (u64::from(item.quantity), u64::from(back.quantity));
            of.granted += kept + back;
            match text(&order.row, 1) {
                Some("confirmed") => of.confirmed += kept,
                Some("returned") => back += kept,
                _ => of.held += kept,
            }
            of.returned += back;
            of.added = of.added.max(i64::try_from(back).unwrap_or(i64::MAX));
        }
    }
    units
}

/// Returns the promotion's state before its orders are replayed, and the records to apply after the
/// replay.
fn promotion(
    row: &ResultRow,
    units: &HashMap<PromotionId, Counters>,
) -> Result<(Promotion, Vec<FlowRecord>), Failure> {
    let terms: Option<Value> = text(row, 12).and_then(|text| serde_json::from_str(text).ok());
    let mut body = terms.ok_or_else(|| invalid_column(row, "its terms are not JSON"))?;
    body["promotion_id"] = text(row, 0).into();
    body["quantity"] = 1.into();
    let offer = crate::api::request::promotion_body::read_offer(body.to_string().as_bytes());
    let offer = offer.map_err(|why| invalid_column(row, &why))?;
    let of_orders = units.get(&offer.promotion_id).copied().unwrap_or_default();
    let rest = |column, of_orders: u64| {
        let all = u64::try_from(number(row, column)?).ok();
        let rest = all.and_then(|all| all.checked_sub(of_orders));
        rest.ok_or_else(|| invalid_column(row, "its counters have fewer units than its orders"))
    };
    let lent = of_orders.added;
    let counters = Counters {
        original: rest(1, 0)?,
        added: number(row, 2)? + lent,
        remaining: rest(3, 0)? + of_orders.held + of_orders.confirmed + lent.unsigned_abs(),
        held: rest(4, of_orders.held)?,
        confirmed: rest(5, of_orders.confirmed)?,
        granted: rest(6, of_orders.granted)?,
        returned: rest(7, of_orders.returned)?,
    };
    if !counters.balanced() {
        return Err(invalid_column(row, "its counters do not balance"));
    }
    let created_at = time(row, 11)?.unwrap_or_default();
    let terms = std::sync::Arc::new(*offer.terms);
    let reason = match text(row, 9) {
        Some("deleted") => Some(CloseReason::Deleted),
        Some("ended") => Some(CloseReason::Ended),
        _ => None,
    };
    let at = time(row, 10)?.unwrap_or(created_at);
    let stopped = matches!(text(row, 8), Some("1" | "t"));
    let mut then = vec![FlowRecord::PromotionChanged(Box::new(PromotionChanged {
        promotion_id: offer.promotion_id.clone(),
        terms_before: None,
        terms_after: None,
        add_quantity: -lent,
        stopped_before: stopped,
        stopped_after: stopped,
        at,
    }))];
    then.extend(reason.map(|reason| FlowRecord::PromotionClosed {
        promotion_id: offer.promotion_id.clone(),
        reason,
        before: None,
        at,
    }));
    let promotion = Promotion {
        id: offer.promotion_id,
        created_terms: terms.clone(),
        terms,
        counters,
        stopped,
        closed: None,
        version: 1,
        created_at,
    };
    Ok((promotion, then))
}

/// Replays one order in the engine: its grant and all later changes.
fn put(state: &mut Replica, order: &StoredOrder) -> Result<(), Failure> {
    let row = &order.row;
    let ip = text(row, 3).and_then(|ip| ip.parse().ok());
    let pin = text(row, 2).unwrap_or_default().parse::<Pin>();
    let grabbed_by = order.grabbed_by.parse::<Pin>();
    let channel = text(row, 4);
    let channel = Channel::ALL
        .into_iter()
        .find(|known| Some(known.as_str()) == channel);
    let (Some(ip), Ok(pin), Ok(grabbed_by), Some(channel)) = (ip, pin, grabbed_by, channel) else {
        return Err(invalid_column(row, "its pin, ip or channel is invalid"));
    };
    let granted_at = time(row, 5)?.ok_or_else(|| invalid_column(row, "it has no granted_at"))?;
    let pay_by = time(row, 6)?.unwrap_or(granted_at);
    let given_back = order.given_back();
    let is_changed = grabbed_by != pin || given_back.iter().any(|item| item.quantity > 0);
    let (items, mut back) = (by_shard(&order.items), by_shard(&given_back));
    let is_cart = items.len() > 1;
    let home = &order.items[0].promotion_id;
    for (shard, grabbed) in by_shard(&order.grabbed) {
        let is_home = shard == shard_of(home).0;
        let role = if is_home {
            CartRole::First {
                items: all_items(state, &order.grabbed),
                told: Told::Nothing,
            }
        } else {
            CartRole::Other {
                first_promotion: home.clone(),
            }
        };
        let cart = is_cart.then(|| {
            Box::new(SubOrderLink {
                try_id: ATOMIC_TRY,
                tentative_until: granted_at,
                role,
            })
        });
        let granted = GrantRecord {
            order_id: order.order_id.clone(),
            pin: grabbed_by.clone(),
            ip,
            channel,
            items: grabbed,
            at: granted_at,
            pay_within_ms: u32::try_from(pay_by.0.saturating_sub(granted_at.0)).unwrap_or(u32::MAX),
            cart,
        };
        let grant = if is_cart {
            FlowRecord::GrantedTogether(granted)
        } else {
            FlowRecord::Granted(granted)
        };
        apply(state, shard, &grant)?;
        if is_changed {
            let changed = OrderChanged {
                order_id: order.order_id.clone(),
                lines: back.remove(&shard).unwrap_or_default(),
                order_lines: if is_cart && is_home {
                    given_back.clone().into()
                } else {
                    Items::new()
                },
                state: OrderState::Held,
                pay_by: None,
                pin: (grabbed_by != pin).then(|| (grabbed_by.clone(), pin.clone())),
                at: granted_at,
            };
            apply(state, shard, &FlowRecord::OrderChanged(Box::new(changed)))?;
        }
        for record in outcome(order, &items[&shard])? {
            apply(state, shard, &record)?;
        }
    }
    Ok(())
}

/// Groups items by shard.
fn by_shard(items: &[Item]) -> BTreeMap<u16, Items> {
    let mut by_shard: BTreeMap<u16, Items> = BTreeMap::new();
    for item in items {
        let of_shard = by_shard.entry(shard_of(&item.promotion_id).0).or_default();
        of_shard.push(item.clone());
    }
    by_shard
}

/// All items of a multi-shard order, with each promotion's remaining units.
fn all_items(state: &Replica, items: &[Item]) -> GrantedItems {
    let granted = items.iter().map(|item| {
        let shard = state.shard(shard_of(&item.promotion_id).shard_index());
        let remaining = shard.promotion(&item.promotion_id);
        GrantedItem {
            promotion_id: item.promotion_id.clone(),
            quantity: item.quantity,
            remaining: remaining.map_or(0, |promotion| promotion.counters.remaining),
        }
    });
    granted.collect()
}

/// The confirm and return records of an order, for the shard that holds `items`.
fn outcome(order: &StoredOrder, items: &Items) -> Result<Vec<FlowRecord>, Failure> {
    let row = &order.row;
    let mut records = Vec::new();
    let confirmed_at = time(row, 7)?;
    if let Some(at) = confirmed_at {
        records.push(FlowRecord::Confirmed {
            order_id: order.order_id.clone(),
            lines: items.clone(),
            from: OrderState::Held,
            at,
        });
    }
    if text(row, 1) == Some("returned") {
        let reason = match text(row, 9) {
            Some("stock") => ReturnReason::Stock,
            Some("downstream") => ReturnReason::Downstream,
            Some("expired") => ReturnReason::Expired,
            _ => ReturnReason::User,
        };
        records.push(FlowRecord::Returned {
            order_id: order.order_id.clone(),
            lines: items.clone(),
            reason,
            from: confirmed_at.map_or(ReturnedFrom::Held, |at| ReturnedFrom::Confirmed { at }),
            at: time(row, 8)?.unwrap_or_default(),
        });
    }
    Ok(records)
}
