//! Reconstructs the cluster's state from the tables, for when the cluster is lost.
//!
//! The rows are converted to the engine's promotions and orders. These are inserted in the same way
//! as from a snapshot, so the engine itself derives limit usage, deadlines and digests. `orders`
//! and `promotions` convert the rows, and `earlier` completes older rows.
//!
//! Invariant: every held unit belongs to an order. Any data that the tables lack is reported.

mod dropped_lines;
mod earlier;
mod extras;
mod orders;
mod promotions;

use std::collections::{BTreeMap, BTreeSet};

use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::{FlowRecord, Replica, UnixMs};
use qiang_raft::ConfigVersion;
use serde_json::{Map, Value};

use self::earlier::EarlierFacts;
use self::promotions::UnitsInOrders;
use super::changes::timestamp;
use super::database::{Database, DatabaseError};
use super::position::TablePosition;
use super::repair::with_lines;
use super::schema::SqlSchema;
use super::snapshot::OrderRows;
use super::tables::{OrderRow, PromotionRow};
use super::{DatabaseLogin, DatabaseUrl};
use crate::program::Failure;

#[derive(Debug)]
pub(in crate::sink) struct RebuiltState {
    /// The state of all shards.
    pub(in crate::sink) state: Replica,
    /// The last log index in the state. The new cluster continues from this index, so the cursors
    /// in the tables stay valid.
    pub(in crate::sink) index: u64,
    /// The history id of the cluster that the tables have followed.
    pub(in crate::sink) history: String,
    pub(in crate::sink) config: Option<ConfigVersion>,
    pub(in crate::sink) promotions: usize,
    pub(in crate::sink) orders: usize,
    /// Each warning names data that the tables lacked, and the fallback that was used.
    pub(in crate::sink) warnings: Vec<String>,
}

/// The rows of the promotions, by id.
type PromotionRows = BTreeMap<String, PromotionRow>;

/// Reads the tables at `address` and rebuilds the state. A sink may write them meanwhile.
pub(in crate::sink) fn read(
    address: &DatabaseUrl,
    login: &DatabaseLogin,
    seed: u64,
    now: UnixMs,
) -> Result<RebuiltState, Failure> {
    let database = &mut *address.connect(login)?;
    let schema = SqlSchema::inspect(database, address.dialect)?;
    for statement in address.dialect.begin_snapshot() {
        database.execute(statement)?;
    }

    let position = TablePosition::read(database, &schema)?.ok_or_else(|| {
        Failure::Usage("the tables are empty: no sink has written to this database".to_owned())
    })?;
    if let Some(id) = &position.only_promotion_id {
        return Err(Failure::Usage(format!(
            "cannot rebuild a cluster from these tables: the sink wrote them with --promotion {id}, \
             so they lack the other promotions and parts of carts"
        )));
    }

    let mut promotions = read_promotions(database, &schema)?;
    let mut orders = read_orders(database, &schema)?;

    let mut warnings = Vec::new();
    if position.pending.is_some() {
        let facts = EarlierFacts::read(database, &schema, &mut orders)?;
        facts.complete(&mut promotions, &mut orders, now, &mut warnings);
    }
    if !position.is_current {
        forget_revisions(database, &mut orders, &mut warnings)?;
    }
    database.execute("COMMIT")?;

    if position.pending.is_some() || !position.has_money {
        // The stored revenue may be incomplete. Clear it, so that the new cluster recounts it.
        for row in promotions.values_mut() {
            row.revenue = None;
        }
    }

    let config = position.config.as_deref().and_then(|text| config_of(text, now));
    if config.is_none() {
        warnings.push(
            "the tables do not have the cluster's configuration, so the defaults apply: \
             set yours again with `qiang config set`"
                .to_owned(),
        );
    }

    for rows in &mut orders {
        dropped_lines::remove(&mut rows.lines, &promotions);
    }
    leave_out_incomplete(&mut orders, &promotions, &mut warnings);

    let order_count = orders.len();
    let state = replica_of(&promotions, orders, seed, &mut warnings)?;

    Ok(RebuiltState {
        state,
        index: position.last_index().max(1),
        history: position.history.clone(),
        config: config.filter(|config| config.version > 0),
        promotions: promotions.len(),
        orders: order_count,
        warnings,
    })
}

/// Converts the rows, and inserts them into new shards.
fn replica_of(
    promotions: &PromotionRows,
    mut orders: Vec<OrderRows>,
    seed: u64,
    warnings: &mut Vec<String>,
) -> Result<Replica, Failure> {
    let mut state = Replica::new(usize::from(SHARDS), seed);

    let units = UnitsInOrders::of(&orders);
    for row in promotions.values() {
        let promotion = Box::new(promotions::promotion(row, &units, warnings)?);
        let shard = state.shard_mut(shard_of(&promotion.id).shard_index());
        shard
            .apply(&FlowRecord::PromotionCreated { promotion })
            .map_err(|error| invalid(&row.promotion_id, error))?;
    }

    // Among orders with the same deadline, the earlier grant expires first.
    orders.sort_by_key(|rows| rows.order.log_index);
    for rows in orders {
        orders::restore(&mut state, &rows)?;
    }

    Ok(state)
}

fn read_promotions(
    database: &mut dyn Database,
    schema: &SqlSchema,
) -> Result<PromotionRows, DatabaseError> {
    let mut promotions = PromotionRows::new();
    schema.scan(
        database,
        "1 = 1",
        |row: &PromotionRow| &row.promotion_id,
        |_, rows| {
            let live = rows.into_iter().filter(|row| row.promotion_purged_at.is_none());
            promotions.extend(live.map(|row| (row.promotion_id.clone(), row)));
            Ok::<_, DatabaseError>(())
        },
    )?;
    Ok(promotions)
}

fn read_orders(
    database: &mut dyn Database,
    schema: &SqlSchema,
) -> Result<Vec<OrderRows>, DatabaseError> {
    let mut orders = Vec::new();
    schema.scan(
        database,
        "COALESCE(reason, '') <> 'undone'",
        |row: &OrderRow| &row.order_id,
        |database, mut rows| {
            rows.retain(|row| row.order_purged_at.is_none());
            orders.extend(with_lines(database, schema, rows)?);
            Ok::<_, DatabaseError>(())
        },
    )?;
    Ok(orders)
}

/// An older sink stores the units and prices of orders with `replace`, but not whether such an
/// order is final. So none of them may be held again.
fn forget_revisions(
    database: &mut dyn Database,
    orders: &mut [OrderRows],
    warnings: &mut Vec<String>,
) -> Result<(), DatabaseError> {
    let query = r#"SELECT DISTINCT order_id FROM flows WHERE flow LIKE '%,"revision":%'"#;
    let with_revision: BTreeSet<String> =
        database.read(query)?.into_iter().flatten().flatten().collect();
    let mut order_ids = Vec::new();
    for OrderRows { order, .. } in orders {
        if order.revision.take().is_some() || with_revision.contains(&order.order_id) {
            order_ids.push(order.order_id.clone());
        }
    }

    let what = "cannot be held again or paid late, because an older sink wrote the tables";
    warn_about(&order_ids, what, warnings);
    Ok(())
}

/// Leaves out the orders whose grant or promotions are not in the tables.
fn leave_out_incomplete(
    orders: &mut Vec<OrderRows>,
    promotions: &PromotionRows,
    warnings: &mut Vec<String>,
) {
    let is_complete = |OrderRows { order, lines }: &OrderRows| {
        let is_known = |id: &String| promotions.contains_key(id);
        match &order.cancelled_in_advance_of {
            Some(id) => is_known(id),
            None if order.began_at().is_none() || lines.is_empty() => false,
            None => lines.iter().all(|line| is_known(&line.promotion_id)),
        }
    };

    let left_out: Vec<String> =
        orders.extract_if(.., |rows| !is_complete(rows)).map(|rows| rows.order.order_id).collect();
    let what = "left out, because the tables lack the grant or one of the promotions";
    warn_about(&left_out, what, warnings);
}

/// Adds a warning about some orders, and lists the first few ids.
fn warn_about(order_ids: &[String], what: &str, warnings: &mut Vec<String>) {
    const NAMED_MAX: usize = 10;
    if !order_ids.is_empty() {
        let count = order_ids.len();
        let named = order_ids[..count.min(NAMED_MAX)].join(", ");
        let more = if count > NAMED_MAX { ", …" } else { "" };
        let orders = if count == 1 { "order" } else { "orders" };
        warnings.push(format!("{count} {orders} {what}: {named}{more}"));
    }
}

/// Converts the response of `GET /v1/config`.
fn config_of(text: &str, at: UnixMs) -> Option<ConfigVersion> {
    let mut fields: Map<String, Value> = serde_json::from_str(text).ok()?;
    Some(ConfigVersion {
        version: fields.remove("version")?.as_u64()?,
        at,
        document: Value::Object(fields).to_string(),
    })
}

/// The failure for a row with an invalid value.
fn invalid(key: &str, what: impl std::fmt::Display) -> Failure {
    Failure::Check(format!("the row of {key}: {what}"))
}

/// Parses the column `name` of a row, which must hold a time.
fn unix_ms(key: &str, name: &str, time: Option<&str>) -> Result<UnixMs, Failure> {
    time.and_then(timestamp)
        .and_then(|time| time.as_millisecond().try_into().ok())
        .map(UnixMs)
        .ok_or_else(|| invalid(key, format_args!("its {name} is not a time")))
}
