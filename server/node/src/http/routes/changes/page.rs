//! Builds one response of the change feed, directly as JSON text.
//!
//! Invariant: the page holds every matching event after its first cursor and up to `next`.

use std::io::Write;

use qiang_api::reply::change_json::write_change;
use qiang_api::reply::cursor::Cursor;
use qiang_api::reply::flow_lines::write_flow;
use qiang_engine::change::ChangeEvent;
use qiang_engine::{FlowRecord, OrderId, PromotionId};
use qiang_raft::{FeedChunk, FeedEntry, FlowError};

/// A page is built in memory, so it ends at this size even if it has fewer events than requested. A
/// page of single-item grants stays below this size, even with the maximum `limit`.
const PAGE_BYTES: usize = 4 << 20;

/// What a page shows of the log.
#[derive(Debug)]
pub(super) enum FeedView {
    /// The change events of these types. An empty list means all types.
    Changes { types: Vec<&'static str> },
    /// The flows of all shards. Such a page ends at the end of a log entry.
    Flows,
}

/// Which events a page holds.
#[derive(Debug)]
pub(super) struct FeedFilter {
    pub(super) view: FeedView,
    pub(super) limit: usize,
    pub(super) promotion_id: Option<PromotionId>,
    pub(super) order_id: Option<OrderId>,
}

impl FeedFilter {
    fn matches_event(&self, event: &ChangeEvent) -> bool {
        let is_of_type = match &self.view {
            FeedView::Changes { types } => types.is_empty() || types.contains(&event.type_name()),
            FeedView::Flows => false,
        };
        let promotion = self.promotion_id.as_ref();
        let order = self.order_id.as_ref();
        is_of_type
            && promotion.is_none_or(|id| event.concerns_promotion(id))
            && order.is_none_or(|id| event.concerns_order(id))
    }

    fn matches_flow(&self, record: &FlowRecord) -> bool {
        let promotion = self.promotion_id.as_ref();
        let order = self.order_id.as_ref();
        // An erasure matches every promotion filter. The erased account may have had orders that
        // are already purged, so the list of affected promotions is unknown.
        let is_of_any_promotion = matches!(record, FlowRecord::PinErased(_));
        promotion.is_none_or(|id| is_of_any_promotion || record.concerns_promotion(id))
            && order.is_none_or(|id| record.concerns_order(id))
    }
}

/// A response under construction.
#[derive(Debug)]
pub(super) struct FeedPage {
    filter: FeedFilter,
    /// The start of the JSON document. Each event is followed by a comma.
    json: Vec<u8>,
    count: usize,
    next: u64,
}

impl FeedPage {
    /// An empty page that starts after the cursor `after`.
    pub(super) fn after(after: u64, filter: FeedFilter) -> Self {
        let start = match filter.view {
            FeedView::Changes { .. } => r#"{"changes":["#,
            FeedView::Flows => r#"{"flows":["#,
        };
        FeedPage { filter, json: start.into(), count: 0, next: after }
    }

    /// The cursor up to which the log was read.
    pub(super) fn next(&self) -> u64 {
        self.next
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(super) fn is_full(&self) -> bool {
        self.count >= self.filter.limit || self.json.len() >= PAGE_BYTES
    }

    /// Adds a chunk's matching events until the page is full. The chunk must start after the cursor
    /// [`FeedPage::next`].
    pub(super) fn add(&mut self, chunk: &FeedChunk) -> Result<(), FlowError> {
        for entry in &chunk.entries {
            match self.filter.view {
                FeedView::Changes { .. } => self.add_events(entry)?,
                FeedView::Flows => self.add_flows(entry)?,
            }
            if self.is_full() {
                return Ok(());
            }
        }
        self.next = chunk.next;
        Ok(())
    }

    fn add_events(&mut self, entry: &FeedEntry) -> Result<(), FlowError> {
        let after = self.next;
        for (cursor, (event, attribution)) in entry.events()?.filter(|(cursor, _)| *cursor > after)
        {
            // Events that share a cursor must not be split between pages.
            if self.is_full() && cursor > self.next {
                return Ok(());
            }

            self.next = cursor;
            if self.filter.matches_event(&event) {
                write_change(cursor, &event, &attribution, &mut self.json);
                self.end_item();
            }
        }

        self.next = entry.end();
        Ok(())
    }

    fn add_flows(&mut self, entry: &FeedEntry) -> Result<(), FlowError> {
        let mut flows = entry.flows()?;
        flows.retain(|flow| self.filter.matches_flow(&flow.record));

        for flow in flows {
            write_flow(&flow, &mut self.json);
            self.json.pop_if(|last| *last == b'\n');
            self.end_item();
        }
        self.next = entry.end();
        Ok(())
    }

    fn end_item(&mut self) {
        self.json.push(b',');
        self.count += 1;
    }

    /// The whole document. `end` is the end of the feed.
    pub(super) fn finish(mut self, end: u64, history: &str) -> Vec<u8> {
        self.json.pop_if(|last| *last == b',');
        let next = Cursor(self.next);
        let end = Cursor(end);
        let history = serde_json::Value::from(history);
        write!(self.json, r#"],"next":"{next}","end":"{end}","history":{history}}}"#)
            .expect("writing to memory cannot fail");
        self.json
    }
}
