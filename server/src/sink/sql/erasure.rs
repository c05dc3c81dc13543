//! Overwrites the rows of erased buyers.
//!
//! An `orders_erased` flow names the orders that the cluster still has. The tables also keep purged
//! orders and all flows, so the `pin_erased` flow that follows causes a scan for the account's
//! hash. The database runs that scan in windows of rows, so that no statement times out.
//!
//! Invariant: an erasure changes only rows from before its log entry. The account may buy again.

use std::collections::BTreeMap;

use qiang_engine::erasure::PinHash;
use qiang_engine::routing::SHARDS;
use serde_json::Value;

use super::changes::Changes;
use super::database::{Database, DatabaseError};
use super::dialect::{Dialect, Statements};
use super::rows::{ErasureRow, FlowRow, params};
use crate::sink::flow::SinkFlow;

/// The rows that one statement scans. It takes the database well under a second.
const WINDOW_ROWS: usize = 20_000;

/// The fields of a flow that an erasure sets to null.
const BUYER_FIELDS: [&str; 3] = ["pin", "ip", "pin_hash"];

/// The hash of each erased account, with the log index of its latest erasure.
#[derive(Debug, Default)]
pub(super) struct ErasedHashes(BTreeMap<String, u64>);

impl Changes {
    /// Applies a flow of an erasure, or a flow that the node has redacted.
    pub(super) fn apply_erasure(&mut self, flow: &mut SinkFlow) {
        match (flow.kind.as_str(), &flow.order_id) {
            ("orders_erased", _) => {
                for id in &flow.order_ids {
                    self.erase_order(ErasureRow {
                        id: id.clone(),
                        erases_pin: !flow.handed_over_ids.contains(id),
                        erases_granted_pin: !flow.received_ids.contains(id),
                        erases_ip: true,
                    });
                    self.erase_queued_keys(id, flow.shard);
                }
            }
            // The order was handed over to an account that was erased later.
            ("order_changed" | "order_exchanged", Some(id))
                if flow.line.contains(r#""pin":null"#) =>
            {
                self.erase_order(ErasureRow {
                    id: id.clone(),
                    erases_pin: true,
                    ..ErasureRow::default()
                });
            }
            ("pin_erased", _) => {
                let is_hex = |hash: &String| hash.bytes().all(|byte| byte.is_ascii_hexdigit());
                if let Some(hash) = flow.pin_hash.take().filter(is_hex) {
                    self.erased_hashes.0.insert(hash, flow.index);
                }
                flow.line = redacted(&flow.line);
            }
            _ => {}
        }
    }

    /// Erases the stored row of an order, and the update that is queued for it.
    fn erase_order(&mut self, mut row: ErasureRow) {
        if let Some(queued) = self.orders.get_mut(&row.id) {
            queued.pin.take_if(|_| row.erases_pin);
            queued.granted_pin.take_if(|_| row.erases_granted_pin);
            queued.ip.take_if(|_| row.erases_ip);
        }
        if let Some(earlier) = self.erased.get(&row.id) {
            row.erases_pin |= earlier.erases_pin;
            row.erases_granted_pin |= earlier.erases_granted_pin;
            row.erases_ip |= earlier.erases_ip;
        }
        self.erased.insert(row.id.clone(), row);
    }

    /// Erases the keys in an order's queued lines on one shard. The flows of a log entry arrive
    /// shard by shard, so other lines may already have keys that were added after the erasure.
    fn erase_queued_keys(&mut self, order_id: &str, shard: u16) {
        if let Some(queued) = self.lines.get_mut(order_id) {
            for line in queued.granted.iter_mut().filter(|line| line.is_on(shard)) {
                line.key_hashes = None;
            }
        }
    }
}

impl ErasedHashes {
    /// Overwrites the accounts in `orders` and `flows`, in the open transaction.
    pub(super) fn overwrite(
        &self,
        database: &mut dyn Database,
        statements: &Statements,
    ) -> Result<(), DatabaseError> {
        if self.0.is_empty() {
            return Ok(());
        }
        self.overwrite_orders(database, statements)?;
        (0..SHARDS).try_for_each(|shard| self.overwrite_flows(database, statements, shard))
    }

    fn overwrite_orders(
        &self,
        database: &mut dyn Database,
        statements: &Statements,
    ) -> Result<(), DatabaseError> {
        let dialect = statements.dialect;
        let [pin, granted_pin] = ["pin", "granted_pin"].map(|of| self.matches(dialect, of));
        // Most orders never change their owner, so one hash is enough for them.
        let is_erased = format!("{pin} OR (COALESCE(pin, '') <> granted_pin AND {granted_pin})");
        let literal = |id: &str| dialect.literal(id);
        for_each_window(
            database,
            "orders",
            "order_id",
            "1 = 1",
            literal,
            |database, window| {
                let query = format!(
                    "SELECT order_id, log_index, pin, granted_pin FROM orders \
                 WHERE {window} AND ({is_erased})"
                );
                let erasures = database.read(&query)?.into_iter().filter_map(|row| {
                    let [id, index, pin, granted_pin] = <[_; 4]>::try_from(row).ok()?;
                    let index = index?.parse().ok()?;
                    let covers =
                        |pin: Option<String>| pin.is_some_and(|pin| self.covers(index, &pin));
                    let row = ErasureRow {
                        id: id?,
                        erases_pin: covers(pin),
                        erases_granted_pin: covers(granted_pin),
                        erases_ip: true,
                    };
                    (row.erases_pin || row.erases_granted_pin).then_some(row)
                });
                let erasures = params(erasures);
                database.run(&statements.erase_keys, erasures.clone())?;
                database.run(&statements.erase_orders, erasures).map(drop)
            },
        )
    }

    fn overwrite_flows(
        &self,
        database: &mut dyn Database,
        statements: &Statements,
        shard: u16,
    ) -> Result<(), DatabaseError> {
        let pin = match statements.dialect {
            Dialect::MySql => "JSON_UNQUOTE(JSON_EXTRACT(flow, '$.pin'))",
            Dialect::Postgres => "(flow::json ->> 'pin')",
        };
        // Only flows about an order are parsed. PostgreSQL rejects some titles of promotions.
        let pin =
            format!("CASE WHEN order_id IS NOT NULL AND flow LIKE '%\"pin\":%' THEN {pin} END");
        let is_erased = self.matches(statements.dialect, &pin);
        let of_shard = format!("shard = {shard}");
        for_each_window(
            database,
            "flows",
            "flow_cursor",
            &of_shard,
            str::to_owned,
            |database, window| {
                let query = format!("SELECT flow FROM flows WHERE {window} AND {is_erased}");
                let lines = database.read(&query)?.into_iter().flatten().flatten();
                let rows = lines.filter_map(|line| {
                    let mut flow = SinkFlow::read(&line).ok()?;
                    flow.line = redacted(&line);
                    let is_covered = self.covers(flow.index, flow.pin.as_deref()?);
                    is_covered.then(|| FlowRow::from(flow))
                });
                database.run(&statements.put_flows, params(rows)).map(drop)
            },
        )
    }

    /// Whether the account was erased after the log entry at `index`.
    fn covers(&self, index: u64, pin: &str) -> bool {
        let erased_at = self.0.get(&PinHash::of(pin).to_string());
        erased_at.is_some_and(|erased_at| index < *erased_at)
    }

    /// An SQL condition: the expression `pin` is one of the accounts.
    fn matches(&self, dialect: Dialect, pin: &str) -> String {
        let prefix = PinHash::PREFIX;
        let hash = match dialect {
            Dialect::MySql => format!("SHA2(CONCAT('{prefix}', {pin}), 256)"),
            Dialect::Postgres => {
                format!("encode(sha256(convert_to('{prefix}' || {pin}, 'UTF8')), 'hex')")
            }
        };
        let hashes: Vec<String> = self.0.keys().map(|hash| format!("'{hash}'")).collect();
        format!("{hash} IN ({})", hashes.join(", "))
    }
}

/// Calls `each` with conditions that divide the rows in `scope` into windows, by their `key`.
fn for_each_window(
    database: &mut dyn Database,
    table: &str,
    key: &str,
    scope: &str,
    literal: impl Fn(&str) -> String,
    mut each: impl FnMut(&mut dyn Database, &str) -> Result<(), DatabaseError>,
) -> Result<(), DatabaseError> {
    let mut rest = scope.to_owned();
    loop {
        let next = format!(
            "SELECT {key} FROM {table} WHERE {rest} ORDER BY {key} LIMIT 1 OFFSET {WINDOW_ROWS}"
        );
        let Some(next) = database.read(&next)?.into_iter().flatten().flatten().next() else {
            return each(database, &rest);
        };
        let next = literal(&next);
        each(database, &format!("{rest} AND {key} < {next}"))?;
        rest = format!("{scope} AND {key} >= {next}");
    }
}

/// A flow's line with null in place of its buyer and without keys, exactly as a node sends it
/// after an erasure.
pub(super) fn redacted(line: &str) -> String {
    let flow: Value = serde_json::from_str(line).unwrap_or_default();
    let keys = format!(",\"key_hashes\":{}", flow["key_hashes"]);
    BUYER_FIELDS
        .iter()
        .fold(line.replacen(&keys, "", 1), |line, name| {
            let field = format!("\"{name}\":{}", flow[name]);
            line.replacen(&field, &format!("\"{name}\":null"), 1)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_buyer_of_a_line_is_replaced() {
        let line = r#"{"order_id":"\"pin\":\"张\\\"","pin":"张\"","ip":"::1","channel":"app"}"#;
        let expected = r#"{"order_id":"\"pin\":\"张\\\"","pin":null,"ip":null,"channel":"app"}"#;
        assert_eq!(redacted(line), expected);
        assert_eq!(redacted(expected), expected);
        let other = r#"{"type":"confirmed","order_id":"pin"}"#;
        assert_eq!(redacted(other), other);
    }
}
