//! Repairs the tables when the sink cannot continue from their cursors. This happens if the change
//! feed (history) has changed, for example after a restore, or if flows were purged before the sink
//! read them.
//!
//! All shards share one log, so the tables and the cluster agree up to some log entry. Any later
//! flows in the tables are unknown to the cluster, and are moved to a file. The tables then catch
//! up with a snapshot, as in `start`.
//!
//! Invariant: a flow is deleted from the tables only after it is durable in that file. Orders are
//! backed up before removal; see `safeguards`. A backup has no purged rows, so a purged row is
//! removed only if the file has the flow that began it.

use std::collections::HashSet;
use std::fs::OpenOptions;
use std::io::{BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use super::columns::params;
use super::position::{CopyScope, TablePosition};
use super::repair::LOST_INDEX;
use super::reuse::{Renamer, renamed_id};
use super::safeguards::Relation;
use super::schema::PAGE_ROWS;
use super::tables::{FlowRow, KeyRow, OrderRow, PromotionRow};
use super::writer::{SessionEnd, SqlSession};
use crate::client::flow_reader::HttpFlowReader;
use crate::program::Failure;
use crate::program::terminal::print_stderr;
use crate::sink::flow::SinkFlow;
use crate::sink::take_over::history_after_take_over;

use qiang_api::reply::cursor::Cursor;

impl SqlSession<'_> {
    /// Repairs the tables. Flows that the cluster does not have are saved to `lost`.
    ///
    /// It first waits for the cluster's take-over. Until then, the operator needs the untouched
    /// tables to find the lost changes, or to restore again.
    pub(super) fn reconcile(
        &mut self,
        stored: &TablePosition,
        lost: &Path,
    ) -> Result<TablePosition, SessionEnd> {
        // Report a wrong address at once, because the wait outlasts an unreachable cluster.
        self.end_of_feed()?;
        let history = self.request(history_after_take_over(&self.writer.client))?;

        let is_same_history = history == stored.history;
        let mut common = TablePosition {
            history,
            cursor: if is_same_history { stored.cursor } else { 0 },
            pending: Some(CopyScope::AllOrders),
            ..stored.clone()
        };

        // `shared` is the last log entry known to be in both the tables and the cluster. Only flows
        // that the cluster still stores can be compared, so only those count.
        let mut shared = 0;
        for (shard, cursor) in &mut common.shards {
            let oldest = self.oldest(Some(*shard))?;
            if *cursor <= oldest || is_same_history {
                *cursor = oldest.max(*cursor);
                continue;
            }

            *cursor = self.last_common_flow(*shard, oldest, *cursor)?;
            if *cursor > oldest {
                shared = shared.max(Cursor(*cursor).index());
            }
        }

        let last = common.last_index();
        let catch_up = self.prepare(common)?;
        if is_same_history {
            shared = Cursor(catch_up.snapshot.cursor).index();
        }

        let relation = if is_same_history {
            Relation::Related
        } else {
            self.relation(&catch_up.snapshot.promotions)?
        };
        let is_ahead = |cursor: &u64| Cursor(*cursor).index() > shared;
        if relation == Relation::Unrelated || stored.shards.values().any(is_ahead) {
            self.back_up_tables(stored, lost)?;
        }

        let flows = self.save_lost_flows(&catch_up.position, lost)?;
        self.begin_at(&catch_up.position, true)?;
        let mut removed = self.remove_lost_successors(&catch_up.position)?;
        if relation == Relation::Related {
            removed += self.remove_lost_purged_orders(last)?;
            self.remove_lost_promotions(&catch_up.position)?;
        }
        self.rewind(&catch_up.position, last, &catch_up.snapshot.promotions)?;
        let (position, mut repairs) = self.catch_up(catch_up)?;
        repairs.removed += removed;

        print_stderr(format_args!(
            "the tables follow history {} from log entry {last} on: {repairs}; {flows} flows were put into {}",
            position.history,
            lost.display()
        ));
        Ok(position)
    }

    /// Finds a shard's last flow that is in both the tables and the cluster. Uses a binary search
    /// between the cursors `common` and `last`.
    fn last_common_flow(
        &mut self,
        shard: u16,
        mut common: u64,
        last: u64,
    ) -> Result<u64, SessionEnd> {
        let mut upper_bound = last + 1;
        while upper_bound - common > 1 {
            let middle = common + (upper_bound - common) / 2;
            let next = self.flows_after(shard, middle - 1, 1)?.pop();
            upper_bound = match next.filter(|next| next.flow_cursor < upper_bound) {
                Some(next) if self.is_in_cluster(&next)? => {
                    common = next.flow_cursor;
                    upper_bound
                }
                _ => middle,
            };
        }
        Ok(common)
    }

    fn is_in_cluster(&mut self, flow: &FlowRow) -> Result<bool, SessionEnd> {
        let before = Some(flow.flow_cursor - 1);
        let mut reader = HttpFlowReader::new(&self.writer.client, flow.shard, before).with_limit(1);
        let page = self.request(reader.next(Duration::ZERO))?;

        // Compare only the identifying fields, because the same flow can have different JSON. Its
        // buyer may be erased in only one history, and a later version may have added fields.
        let identity = |line: &str| {
            let flow = SinkFlow::read(line).ok()?;
            Some((flow.cursor, flow.at, flow.type_name, flow.order_id, flow.promotion_id))
        };
        let in_cluster = page.lines().next().and_then(identity);
        Ok(in_cluster.is_some() && in_cluster == identity(&flow.flow))
    }

    fn flows_after(
        &mut self,
        shard: u16,
        after: u64,
        limit: usize,
    ) -> Result<Vec<FlowRow>, SessionEnd> {
        Ok(self.schema.flows_after(&mut *self.database, shard, after, limit)?)
    }

    /// Appends the flows after the common position to a file. Returns their number.
    fn save_lost_flows(
        &mut self,
        common: &TablePosition,
        path: &Path,
    ) -> Result<usize, SessionEnd> {
        let cannot_write = |error: std::io::Error| {
            Failure::Usage(format!("cannot write to {}: {error}", path.display()))
        };
        let file = OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(path)
            .map_err(cannot_write)?;
        let mut file = BufWriter::new(file);

        let mut flows = 0;
        for (shard, cursor) in &common.shards {
            let mut page = self.flows_after(*shard, *cursor, PAGE_ROWS)?;
            while let Some(last) = page.last() {
                for row in &page {
                    writeln!(file, "{}", row.flow).map_err(cannot_write)?;
                }
                flows += page.len();
                page = self.flows_after(*shard, last.flow_cursor, PAGE_ROWS)?;
            }
        }

        file.flush().map_err(cannot_write)?;
        file.get_ref().sync_all().map_err(cannot_write)?;
        Ok(flows)
    }

    /// Removes the orders that reused an id after a purge that the cluster has lost, and returns
    /// their number. The cluster repeats that purge, which would otherwise preserve them as purged.
    fn remove_lost_successors(&mut self, common: &TablePosition) -> Result<usize, SessionEnd> {
        let mut removed = 0;
        for (shard, cursor) in &common.shards {
            let lost_purges =
                format!("WHERE shard = {shard} AND flow_cursor > {cursor} AND type = 'forgotten'");
            let purges: Vec<FlowRow> = self.schema.select(&mut *self.database, &lost_purges)?;
            let order_ids: Vec<String> = purges
                .iter()
                .filter_map(|row| SinkFlow::read(&row.flow).ok())
                .flat_map(|flow| flow.order_ids)
                .collect();

            for page in order_ids.chunks(PAGE_ROWS) {
                let ids = page.iter().map(String::as_str);
                let mut rows: Vec<OrderRow> =
                    self.schema.select_by_key(&mut *self.database, ids)?;
                rows.retain(|row| row.order_purged_at.is_none());
                removed += rows.len();
                self.renamer().remove_orders(rows.iter().map(OrderRow::key).collect())?;
            }
        }
        Ok(removed)
    }

    /// Removes the purged orders that began after log entry `last`, and returns their number. Such
    /// an order would count twice once it is recovered.
    fn remove_lost_purged_orders(&mut self, last: u64) -> Result<usize, SessionEnd> {
        let end = Cursor::end_of_entry(last).0;
        let is_lost = format!(
            "order_purged_at IS NOT NULL AND log_index > {last} AND EXISTS (SELECT 1 FROM flows \
             WHERE flows.order_id = orders.order_id AND flows.flow_cursor > {end} \
             AND flows.type IN ('granted', 'waiting'))"
        );

        let schema = &self.schema;
        let statements = &self.writer.statements;
        let mut removed = 0;
        schema.scan(
            &mut *self.database,
            &is_lost,
            |row: &OrderRow| &row.order_id,
            |database, rows| {
                removed += rows.len();
                let keys = rows.iter().map(OrderRow::key).collect();
                Renamer { database, schema, statements }.remove_orders(keys)
            },
        )?;
        Ok(removed)
    }

    /// Removes the promotions whose creation is among the lost flows, even if purged or renamed.
    fn remove_lost_promotions(&mut self, common: &TablePosition) -> Result<(), SessionEnd> {
        for (shard, cursor) in &common.shards {
            let lost_creations = format!(
                "WHERE shard = {shard} AND flow_cursor > {cursor} AND type = 'promotion_created'"
            );
            let creations: Vec<FlowRow> =
                self.schema.select(&mut *self.database, &lost_creations)?;

            // A row that still has the id is this promotion or a later one, so it is lost too.
            let mut keys = Vec::new();
            for flow in &creations {
                if let Some(id) = &flow.promotion_id {
                    keys.push(KeyRow::of(id, None));
                    keys.push(KeyRow::of(&renamed_id(id, &flow.at), None));
                }
            }
            self.database.run(&self.writer.statements.remove_promotions, params(keys))?;
        }
        Ok(())
    }

    /// Removes the flows and promotions that came after log entry `last`. Orders that changed after
    /// it are marked with `LOST_INDEX`. The snapshot later restores any rows that the cluster has.
    /// Other purged promotions stay, because no backup contains them.
    fn rewind(
        &mut self,
        common: &TablePosition,
        last: u64,
        in_cluster: &[PromotionRow],
    ) -> Result<(), SessionEnd> {
        for (shard, cursor) in &common.shards {
            let of_shard = format!("shard = {shard} AND flow_cursor > {cursor}");
            self.database.execute(&format!("DELETE FROM flows WHERE {of_shard}"))?;
        }

        // A promotion that the cluster has keeps its row, because a shop's rows may refer to it.
        let identity = |row: &PromotionRow| (row.promotion_id.clone(), row.created_at.clone());
        let in_cluster: HashSet<_> = in_cluster.iter().map(identity).collect();
        let end = Cursor::end_of_entry(last).0;
        let is_later = format!("WHERE counted_from > {end} AND promotion_purged_at IS NULL");
        let mut lost: Vec<PromotionRow> = self.schema.select(&mut *self.database, &is_later)?;
        lost.retain(|row| !in_cluster.contains(&identity(row)));
        let keys = lost.iter().map(PromotionRow::key);
        self.database.run(&self.writer.statements.remove_promotions, params(keys))?;

        let mark = format!("UPDATE orders SET log_index = {LOST_INDEX} WHERE log_index > {last}");
        Ok(self.database.execute(&mark)?)
    }
}
