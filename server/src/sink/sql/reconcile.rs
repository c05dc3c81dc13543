//! Repairs the tables when the sink cannot continue from their cursors. This happens if the change
//! feed (history) has changed, for example after a restore, or if flows were purged before the sink
//! read them.
//!
//! All shards share one log, so the tables and the cluster agree up to some log entry. Any later
//! flows in the tables are unknown to the cluster, and are saved to a file. The orders that they
//! changed, and all promotions, are then fetched again from the cluster.
//!
//! Invariant: the tables change in one transaction. A fetched order or promotion is at least as new
//! as the cursors, and later flows update it as usual.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use serde::Serialize;
use serde_json::Value;

use super::database::Database;
use super::dialect::Statements;
use super::rows::{LineRow, OrderRow, PromotionRow, time};
use super::writer::{SessionEnd, SqlWriter, run, set_cursors};
use crate::client::url::url_encode;
use crate::program::Failure;
use crate::program::terminal::print_stderr;
use crate::sink::end_of_entry;

/// A cursor before all flows.
const BEGINNING: u64 = 1;

/// Orders, their lines, and the ids of orders that the cluster does not know.
type Orders = (Vec<OrderRow>, Vec<LineRow>, Vec<String>);

#[derive(Serialize)]
struct RowKey<'a> {
    order_id: &'a str,
    promotion_id: &'a str,
}

/// The flows of one shard that the tables and the cluster have in common.
struct CommonPrefix {
    cursor: u64,
    /// Whether flows are missing between the tables' last flow and `cursor`.
    has_gap: bool,
}

impl SqlWriter {
    /// Repairs the tables; does nothing if they have no cursors yet. Flows that the cluster does
    /// not have are saved to `lost`.
    pub(super) fn reconcile(
        &self,
        database: &mut dyn Database,
        statements: &Statements,
        lost: &Path,
    ) -> Result<(), SessionEnd> {
        let Some((known, cursors)) = Self::known_cursors(database)? else {
            return Ok(());
        };
        let history = self.runtime.block_on(self.client.history())?;
        let mut common = BTreeMap::new();
        for (shard, cursor) in cursors {
            let of_shard = self.common(database, shard, cursor, known == history)?;
            common.insert(shard, of_shard);
        }
        let last = common.values().map(|common| common.cursor >> 16).max();
        let last = last.unwrap_or_default();
        let has_gap = common.values().any(|common| common.has_gap);
        let flows = save_lost_flows(database, &common, lost)?;
        let (orders, lines, gone) = self.orders(database, last, has_gap)?;
        let (promotions, closed) = self.promotions(database, last)?;

        database.execute("BEGIN")?;
        for (shard, CommonPrefix { cursor, .. }) in &common {
            let of_shard = format!("shard = {shard} AND flow_cursor > {cursor}");
            database.execute(&format!("DELETE FROM flows WHERE {of_shard}"))?;
        }
        database.execute(&format!(
            "UPDATE orders SET log_index = {last} WHERE log_index > {last}"
        ))?;
        run(database, &statements.put_orders, &orders)?;
        run(database, &statements.put_lines, &lines)?;
        let gone_keys = || {
            gone.iter().map(|order_id| RowKey {
                order_id,
                promotion_id: "",
            })
        };
        run(database, &statements.remove_lines, gone_keys())?;
        run(database, &statements.remove_orders, gone_keys())?;
        run(database, &statements.put_promotions, &promotions)?;
        let closed = closed.iter().map(|promotion_id| RowKey {
            order_id: "",
            promotion_id,
        });
        run(database, &statements.remove_promotions, closed)?;
        let cursors = common.iter().map(|(shard, common)| (*shard, common.cursor));
        set_cursors(database, statements, &history, cursors)?;
        database.execute("COMMIT")?;
        print_stderr(format_args!(
            "the tables follow history {history} from log entry {last} on: {} orders were corrected, {} that it does not know were removed, and {flows} flows put into {}",
            orders.len(),
            gone.len(),
            lost.display()
        ));
        Ok(())
    }

    /// Finds the last flow of a shard that the tables and the cluster have in common.
    fn common(
        &self,
        database: &mut dyn Database,
        shard: u16,
        cursor: u64,
        is_same_history: bool,
    ) -> Result<CommonPrefix, SessionEnd> {
        let oldest = self.oldest(shard)?;
        if cursor <= oldest || is_same_history {
            return Ok(CommonPrefix {
                cursor: cursor.max(oldest),
                has_gap: cursor < oldest && cursor > 0,
            });
        }
        // Binary search for the point where the two histories diverge.
        let (mut same, mut other) = (oldest, cursor + 1);
        while other - same > 1 {
            let middle = same + (other - same) / 2;
            let next = database.read(&format!(
                "SELECT flow_cursor, flow FROM flows WHERE shard = {shard} AND flow_cursor >= {middle} \
                 AND flow_cursor < {other} ORDER BY flow_cursor LIMIT 1"
            ))?;
            let Some([Some(at), Some(line)]) = next.first().map(|row| &row[..]) else {
                other = middle;
                continue;
            };
            let at: u64 = at.parse().unwrap_or(middle);
            let path = format!("/v1/flows?shard={shard}&after={}&limit=1", at - 1);
            let response = self.runtime.block_on(self.client.get(&path))?;
            if response.text()?.trim_end() == line.as_str() {
                same = at;
            } else {
                other = middle;
            }
        }
        Ok(CommonPrefix {
            cursor: same,
            has_gap: false,
        })
    }

    /// The cursor just before the shard's oldest available flow.
    fn oldest(&self, shard: u16) -> Result<u64, Failure> {
        let path = format!("/v1/flows?shard={shard}&after={BEGINNING}&limit=1");
        let refusal = self.runtime.block_on(self.client.refusal(&path))?;
        let Some(refusal) = refusal else {
            return Ok(0);
        };
        let oldest = refusal["oldest"]
            .as_str()
            .and_then(|text| text.parse().ok());
        oldest.ok_or_else(|| Failure::from_problem(503, refusal.to_string().as_bytes()))
    }

    /// Fetches again every order whose row changed after log entry `last`. If flows are missing
    /// (`has_gap`), also fetches every order that is not returned, because it may have changed.
    /// Returns the orders, their lines, and the ids that the cluster does not know.
    fn orders(
        &self,
        database: &mut dyn Database,
        last: u64,
        has_gap: bool,
    ) -> Result<Orders, SessionEnd> {
        let or_open = if has_gap {
            " OR state <> 'returned'"
        } else {
            ""
        };
        let doubtful = format!(
            "SELECT order_id, log_index > {last} FROM orders WHERE log_index > {last}{or_open}"
        );
        let (mut orders, mut lines, mut gone) = (Vec::new(), Vec::new(), Vec::new());
        for row in database.read(&doubtful)? {
            let [Some(order_id), Some(is_new)] = &row[..] else {
                continue;
            };
            let path = format!("/v1/orders/{}", url_encode(order_id));
            match self.runtime.block_on(self.client.refusal(&path))? {
                // The cluster does not know the order. Delete its row only if it changed after
                // `last`. An older order was merely purged, and keeps its row.
                Some(refusal) if refusal["code"] == "order_not_found" => {
                    if matches!(is_new.as_str(), "1" | "t") {
                        gone.push(order_id.clone());
                    }
                }
                Some(refusal) => {
                    return Err(Failure::from_problem(503, refusal.to_string().as_bytes()).into());
                }
                None => {
                    let response = self.runtime.block_on(self.client.get(&path))?;
                    let view = response.json()?;
                    lines.extend(LineRow::of_view(&view));
                    orders.push(order_of(&view, last));
                }
            }
        }
        Ok((orders, lines, gone))
    }

    /// Fetches from the cluster every promotion that has a row. Also returns the ids of the rows to
    /// delete: promotions that were created after log entry `last` and that the cluster does not
    /// know. An older promotion that the cluster does not know was merely purged, and keeps its
    /// row.
    fn promotions(
        &self,
        database: &mut dyn Database,
        last: u64,
    ) -> Result<(Vec<PromotionRow>, Vec<String>), SessionEnd> {
        let (mut known, mut gone) = (Vec::new(), Vec::new());
        let end = end_of_entry(last);
        let all = format!("SELECT promotion_id, counted_from > {end} FROM promotions");
        for row in database.read(&all)? {
            let [Some(promotion_id), Some(is_new)] = &row[..] else {
                continue;
            };
            if !self.is_unknown(promotion_id)? {
                known.extend(self.fetch_promotion(promotion_id, 0)?);
            } else if matches!(is_new.as_str(), "1" | "t") {
                gone.push(promotion_id.clone());
            }
        }
        Ok((known, gone))
    }
}

/// Converts the response of `GET /v1/orders/{id}` to a row.
fn order_of(view: &Value, log_index: u64) -> OrderRow {
    let text = |name: &str| view[name].as_str().map(str::to_owned);
    let at = |name: &str| view[name].as_str().map(time);
    let state = match view["state"].as_str() {
        Some("confirmed") => "confirmed",
        Some("returned") => "returned",
        _ => "held",
    };
    let closed = |of: &str| (state == of).then(|| at("closed_at")).flatten();
    OrderRow {
        order_id: text("order_id").unwrap_or_default(),
        state,
        pin: text("pin"),
        ip: text("ip"),
        channel: text("channel"),
        granted_at: at("granted_at"),
        pay_by: at("pay_by"),
        confirmed_at: closed("confirmed"),
        returned_at: closed("returned"),
        reason: text("reason"),
        log_index,
    }
}

/// Appends the flows that the cluster does not have to a file. Returns their number.
fn save_lost_flows(
    database: &mut dyn Database,
    common: &BTreeMap<u16, CommonPrefix>,
    path: &Path,
) -> Result<u64, SessionEnd> {
    const PAGE: usize = 10_000;
    let wrong = |error: std::io::Error| {
        Failure::Usage(format!("cannot write to {}: {error}", path.display()))
    };
    let file = OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(path);
    let mut file = file.map_err(wrong)?;
    let mut flows = 0;
    for (shard, CommonPrefix { cursor, .. }) in common {
        let mut after = *cursor;
        loop {
            let rows = database.read(&format!(
                "SELECT flow_cursor, flow FROM flows WHERE shard = {shard} AND flow_cursor > {after} \
                 ORDER BY flow_cursor LIMIT {PAGE}"
            ))?;
            for row in &rows {
                if let [Some(at), Some(line)] = &row[..] {
                    after = at.parse().unwrap_or(end_of_entry(after >> 16));
                    writeln!(file, "{line}").map_err(wrong)?;
                    flows += 1;
                }
            }
            if rows.len() < PAGE {
                break;
            }
        }
    }
    file.sync_all().map_err(wrong)?;
    Ok(flows)
}
