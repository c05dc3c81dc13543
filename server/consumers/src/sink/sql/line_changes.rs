//! Converts the flows of one order to changes of its rows in `order_lines`.
//!
//! A grant's flow contains neither the prices nor the stock that remained afterwards. Like the
//! engine, this module takes both from the promotion's state at the time of the grant.
//!
//! Invariant: within a batch, a line is written either as a whole row or as a delta, never as both.

use qiang_api::reply::flow_kind::FlowKind;
use qiang_api::reply::flow_lines::FlowItemJson;

use super::pools::count_pooled;
use super::rows::{key_hashes, merged_keys, return_reason, time};
use super::stocks::Stocks;
use super::tables::LineRow;
use crate::sink::flow::SinkFlow;

/// The changes of one order's lines.
#[derive(Debug, Default)]
pub(super) struct LineChanges {
    /// Whole rows.
    pub(super) granted: Vec<LineRow>,
    /// Identifies rows in `granted` by promotion id. These rows have only their new keys, and keep
    /// the other stored `key_hashes`.
    pub(super) keeping_keys: Vec<String>,
    /// Deltas for lines that are already in the tables. A delta subtracts units, and may set
    /// flags and the refunds.
    pub(super) given_back: Vec<LineRow>,
    /// The order's promotion ids, in item order. Empty until the flow of its first shard is read.
    pub(super) item_order: Vec<String>,
    /// The originally granted quantity of each item. Empty unless the first shard's flow has them.
    granted_quantities: Vec<Option<i64>>,
}

impl LineChanges {
    /// Adds the lines that one shard granted or put on a waiting list. `stocks` must already
    /// include the grant.
    pub(super) fn place(&mut self, order_id: &str, flow: &SinkFlow, at: &str, stocks: &Stocks) {
        let order_items = flow.cart.as_ref().map_or(&flow.items, |cart| &cart.order_items);
        if !order_items.is_empty() {
            self.item_order =
                order_items.iter().map(|item| item.promotion_id.to_string()).collect();
            // All lines of a waiting order have the same quantity.
            let requested =
                flow.requested_quantity.map(|units| vec![Some(units); order_items.len()]);
            self.granted_quantities = requested.unwrap_or_default();
        }

        let is_waiting = flow.kind == FlowKind::Waiting;
        for item in &flow.items {
            let stock = if is_waiting {
                None
            } else {
                stocks.get(&*item.promotion_id).filter(|stock| stock.counted_from < flow.cursor)
            };

            self.keeping_keys.retain(|id| *id != item.promotion_id);
            self.put(LineRow {
                order_id: order_id.to_owned(),
                promotion_id: item.promotion_id.to_string(),
                quantity: item.quantity.into(),
                granted_at: at.to_owned(),
                unit_price_cents: stock.and_then(|stock| stock.price_cents),
                unit_currency: stock.and_then(|stock| stock.currency.clone()),
                granted_quantity: Some(item.quantity.into()),
                remaining_after: stock.map(|stock| stock.remaining).or(is_waiting.then_some(0)),
                key_hashes: key_hashes(&flow.key_hashes, &item.promotion_id),
                counts_as_unpaid: flow.counts_as_unpaid,
                ..LineRow::default()
            });
        }

        self.complete();
    }

    /// Replaces one shard's lines after an exchange.
    pub(super) fn exchange(&mut self, order_id: &str, flow: &SinkFlow) {
        let order_lines = [&flow.order_lines, &flow.lines]
            .into_iter()
            .find(|lines| lines.first().is_some_and(|line| line.granted_quantity.is_some()));
        if let Some(order_lines) = order_lines {
            let lines = order_lines
                .iter()
                .map(|line| (line.promotion_id.to_string(), line.granted_quantity.map(i64::from)));
            (self.item_order, self.granted_quantities) = lines.unzip();
        }

        let granted_at = time(flow.granted_at.as_deref().unwrap_or(&flow.at));
        for line in &flow.lines {
            let mut row = LineRow::of(order_id, &granted_at, line, &flow.key_hashes, &flow.refunds);
            // The flow has only the new keys.
            match self.granted.iter().find(|queued| queued.promotion_id == line.promotion_id) {
                Some(queued) => {
                    row.key_hashes = merged_keys(queued.key_hashes.iter().chain(&row.key_hashes));
                }
                None => self.keeping_keys.push(line.promotion_id.to_string()),
            }
            self.put(row);
        }

        self.complete();
    }

    /// Removes and returns the rows whose new keys must be merged with the stored ones.
    pub(super) fn take_rekeyed(&mut self) -> impl Iterator<Item = LineRow> {
        let keeping_keys = &self.keeping_keys;
        self.granted.extract_if(.., move |line| {
            line.key_hashes.is_some() && keeping_keys.contains(&line.promotion_id)
        })
    }

    fn put(&mut self, row: LineRow) {
        for rows in [&mut self.granted, &mut self.given_back] {
            rows.retain(|line| line.promotion_id != row.promotion_id);
        }
        self.granted.push(row);
    }

    /// Sets each line's item index and granted quantity. These come from the flow of the order's
    /// first shard, which may arrive after the flows of its other shards.
    fn complete(&mut self) {
        for line in &mut self.granted {
            line.item_index = item_index(&self.item_order, &line.promotion_id);
            let listed =
                line.item_index.and_then(|at| self.granted_quantities.get(usize::from(at)));
            line.granted_quantity = listed.copied().unwrap_or(line.granted_quantity);
        }
    }

    /// Removes the released units from an order that stays open.
    pub(super) fn give_back(&mut self, order_id: &str, flow: &SinkFlow, at: &str) {
        for item in flow.items.iter().filter(|item| item.quantity > 0) {
            let (line, is_delta) = self.row_of(order_id, &item.promotion_id, at);
            let units = i64::from(item.quantity);
            line.quantity += if is_delta { units } else { -units };
        }
    }

    /// Sets the refunds that a return or a change lists.
    pub(super) fn refund(&mut self, order_id: &str, flow: &SinkFlow, at: &str) {
        for refund in &flow.refunds {
            let (line, _) = self.row_of(order_id, &refund.promotion_id, at);
            line.set_refunds(&flow.refunds);
        }
    }

    /// The queued row of a line, and whether it is a delta.
    fn row_of(&mut self, order_id: &str, promotion_id: &str, at: &str) -> (&mut LineRow, bool) {
        let is_of_item = |line: &LineRow| line.promotion_id == promotion_id;
        if let Some(position) = self.granted.iter().position(is_of_item) {
            return (&mut self.granted[position], false);
        }

        let position = self.given_back.iter().position(is_of_item).unwrap_or_else(|| {
            self.given_back.push(LineRow {
                order_id: order_id.to_owned(),
                promotion_id: promotion_id.to_owned(),
                granted_at: at.to_owned(),
                ..LineRow::default()
            });
            self.given_back.len() - 1
        });
        (&mut self.given_back[position], true)
    }

    /// Marks the lines that a cancel has taken off sale.
    pub(super) fn mark_missing(&mut self, order_id: &str, flow: &SinkFlow, at: &str) {
        for promotion_id in &flow.missing {
            self.row_of(order_id, promotion_id, at).0.stock_missing = Some(true);
        }
    }

    /// Updates the rows of pools. Call it after every change of a quantity, because the flows of a
    /// pool and of its members may arrive in any order.
    pub(super) fn count_pooled(&mut self, stocks: &Stocks) {
        count_pooled(&mut self.granted, stocks);
        count_pooled(&mut self.given_back, stocks);
    }

    /// Marks a line as [counting as unpaid](counts_as_unpaid), unless it is already marked false.
    pub(super) fn mark_unpaid(&mut self, order_id: &str, item: &FlowItemJson<'_>, at: &str) {
        let (line, _) = self.row_of(order_id, &item.promotion_id, at);
        line.counts_as_unpaid.get_or_insert(true);
    }
}

/// Whether an item counts as unpaid when its held order is returned. This requires the setting
/// `unpaid_counts_cancels`. In addition, either the buyer cancelled the order, or the order expired
/// and the item had no units left.
pub(super) fn counts_as_unpaid(flow: &SinkFlow, item: &FlowItemJson<'_>, stocks: &Stocks) -> bool {
    stocks.get(&*item.promotion_id).is_some_and(|stock| stock.unpaid_counts_cancels)
        && return_reason(flow.reason.as_deref())
            .is_some_and(|reason| reason.abandons_line(item.quantity > 0))
}

/// The position of a promotion among an order's items.
pub(super) fn item_index(item_order: &[String], promotion_id: &str) -> Option<u16> {
    let position = item_order.iter().position(|id| id == promotion_id)?;
    position.try_into().ok()
}
