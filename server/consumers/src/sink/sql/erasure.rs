//! Overwrites the rows of erased buyers.
//!
//! An `orders_erased` flow lists only the orders that the cluster still has. The tables also keep
//! purged orders and all flows. To find those rows, the sink takes the account's hash from the
//! `pin_erased` flow that follows, and looks it up in `buyer_index`.
//!
//! Invariant: an erasure changes only rows from before its log entry, because the account may buy
//! again afterwards.

use std::collections::BTreeMap;

use qiang_api::reply::flow_kind::FlowKind;
use qiang_engine::erasure::PinHash;
use serde_json::Value;

use super::buyer_index::{self, key_of};
use super::changes::Changes;
use super::columns::params;
use super::database::{Database, DatabaseError};
use super::dialect::Statements;
use super::schema::{PAGE_ROWS, SqlSchema};
use super::tables::{BuyerRow, ErasureRow, FlowRow, OrderRow};
use crate::sink::flow::SinkFlow;

/// The fields of a flow that an erasure sets to null.
const BUYER_FIELDS: [&str; 3] = ["pin", "ip", "pin_hash"];

/// The accounts that appear in one batch, and the accounts that the batch erases.
#[derive(Debug, Default)]
pub(super) struct BatchBuyers {
    /// The entries for the index, each with the log index of its flow.
    index_entries: Vec<(BuyerRow, u64)>,
    /// The hash of each erased account, with the log index of its latest erasure.
    erased: BTreeMap<String, u64>,
}

impl Changes {
    /// Applies the erasure in a flow. That is either an erasure flow, or a flow whose buyer the
    /// node has redacted. If the flow contains an account, indexes the account for later erasures.
    pub(super) fn apply_erasure(&mut self, flow: &mut SinkFlow) {
        self.buyers.index_entries.extend(BuyerRow::of_flow(flow).map(|entry| (entry, flow.index)));

        match flow.kind {
            FlowKind::OrdersErased => {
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
            FlowKind::OrderChanged | FlowKind::OrderExchanged => {
                if let Some(id) = &flow.order_id
                    && flow.line.contains(r#""pin":null"#)
                {
                    self.erase_order(ErasureRow {
                        id: id.clone(),
                        erases_pin: true,
                        ..ErasureRow::default()
                    });
                }
            }

            FlowKind::PinErased => {
                if let Some(hash) = flow.pin_hash.take() {
                    self.buyers.erased.insert(hash, flow.index);
                }
                flow.line = redacted(&flow.line);
            }

            FlowKind::PromotionCreated
            | FlowKind::PromotionChanged
            | FlowKind::PromotionClosed
            | FlowKind::PromotionCalledOff
            | FlowKind::PromotionForgotten
            | FlowKind::RevenueCounted
            | FlowKind::Granted
            | FlowKind::Waiting
            | FlowKind::Sealed
            | FlowKind::Confirmed
            | FlowKind::Returned
            | FlowKind::Posted
            | FlowKind::Undone
            | FlowKind::Told
            | FlowKind::Forgotten
            | FlowKind::PromotionPlanned
            | FlowKind::Checkpoint
            | FlowKind::Unknown => {}
        }
    }

    /// Erases the stored row of an order, and the update that is queued for it.
    fn erase_order(&mut self, mut row: ErasureRow) {
        if let Some(queued) = self.orders.get_mut(&row.id) {
            if row.erases_pin {
                queued.pin = None;
            }
            if row.erases_granted_pin {
                queued.granted_pin = None;
            }
            if row.erases_ip {
                queued.ip = None;
            }
        }

        if let Some(earlier) = self.erased.get(&row.id) {
            row.erases_pin |= earlier.erases_pin;
            row.erases_granted_pin |= earlier.erases_granted_pin;
            row.erases_ip |= earlier.erases_ip;
        }
        self.erased.insert(row.id.clone(), row);
    }

    /// Erases the key hashes in an order's queued lines, on `shard` only. The flows of a log entry
    /// arrive shard by shard, so other shards' lines may have keys added after the erasure.
    fn erase_queued_keys(&mut self, order_id: &str, shard: u16) {
        if let Some(queued) = self.lines.get_mut(order_id) {
            for line in queued.granted.iter_mut().filter(|line| line.is_on(shard)) {
                line.key_hashes = None;
            }
        }
    }
}

impl BatchBuyers {
    /// Updates the index and overwrites the erased accounts, in the open transaction.
    pub(super) fn write(
        mut self,
        database: &mut dyn Database,
        schema: &SqlSchema,
        statements: &Statements,
    ) -> Result<(), DatabaseError> {
        let erased: BTreeMap<u64, u64> =
            self.erased.iter().filter_map(|(hash, index)| Some((key_of(hash)?, *index))).collect();

        // An erasure covers only the flows before it. Later ones are indexed as usual.
        let mut orders_to_erase = Vec::new();
        let mut entries_to_add = Vec::new();
        for (entry, index) in self.index_entries.drain(..) {
            match erased.get(&entry.buyer_key) {
                Some(erased_at) if index < *erased_at => orders_to_erase.push(entry.buyer_order_id),
                _ => entries_to_add.push(entry),
            }
        }

        if !erased.is_empty() {
            let keys: Vec<u64> = erased.into_keys().collect();
            orders_to_erase.extend(buyer_index::take_orders(database, schema, statements, &keys)?);
        }

        for order_ids in orders_to_erase.chunks(PAGE_ROWS) {
            let ids = || order_ids.iter().map(String::as_str);
            let orders: Vec<OrderRow> = schema.select_by_key(database, ids())?;
            let erasures = orders.iter().filter_map(|row| self.erasure_of(row));
            database.run(&statements.erase_orders, params(erasures))?;

            let erasures = orders.iter().filter_map(|row| self.key_erasure_of(row));
            database.run(&statements.erase_keys, params(erasures))?;

            let flows: Vec<FlowRow> = schema.select_by(database, "order_id", ids())?;
            let flows = flows.into_iter().filter_map(|row| self.overwritten(row));
            database.run(&statements.put_flows, params(flows))?;
        }

        buyer_index::add(database, statements, entries_to_add)
    }

    fn erasure_of(&self, order: &OrderRow) -> Option<ErasureRow> {
        let row = ErasureRow {
            erases_pin: self.covers(order.log_index, order.pin.as_deref()),
            erases_granted_pin: self.covers(order.log_index, order.granted_pin.as_deref()),
            erases_ip: true,
            id: order.order_id.clone(),
        };
        (row.erases_pin || row.erases_granted_pin).then_some(row)
    }

    /// A purged order loses its keys even if it no longer names the account, which may have added
    /// one between two transfers. For any other order, the cluster's erasure flow says so.
    fn key_erasure_of(&self, order: &OrderRow) -> Option<ErasureRow> {
        let of_purged = order.order_purged_at.as_ref().map(|_| ErasureRow {
            id: order.order_id.clone(),
            erases_ip: true,
            ..ErasureRow::default()
        });
        of_purged.or_else(|| self.erasure_of(order))
    }

    /// The row without its buyer, if that buyer was erased.
    fn overwritten(&self, row: FlowRow) -> Option<FlowRow> {
        let flow = SinkFlow::read(&row.flow).ok()?;
        self.covers(flow.index, flow.pin.as_deref())
            .then(|| FlowRow { flow: redacted(&row.flow), ..row })
    }

    /// Whether the account was erased after the log entry at `index`.
    fn covers(&self, index: u64, pin: Option<&str>) -> bool {
        let erased_at = pin.and_then(|pin| self.erased.get(&PinHash::of(pin).to_string()));
        erased_at.is_some_and(|erased_at| index < *erased_at)
    }
}

/// Sets the buyer's fields in a flow's line to null, and removes its keys. The result is exactly
/// the line that a node sends after an erasure.
fn redacted(line: &str) -> String {
    let flow: Value = serde_json::from_str(line).unwrap_or_default();
    let keys = format!(",\"key_hashes\":{}", flow["key_hashes"]);
    BUYER_FIELDS.iter().fold(line.replacen(&keys, "", 1), |line, name| {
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
