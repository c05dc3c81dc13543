//! A snapshot of the cluster's promotions and orders (`GET /v1/changes/snapshot`), as table rows.
//!
//! It is kept in a temporary file, so that a slow database does not keep the node waiting.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, SeekFrom};
use std::time::Duration;

use hyper::Method;
use qiang_api::reply::cursor::Cursor;
use qiang_api::reply::snapshot_lines::{
    SnapshotHeadJson, SnapshotOrderJson, SnapshotPromotionJson,
};
use qiang_api::reply::time::Time;
use serde::de::DeserializeOwned;

use super::money::revenue_of;
use super::rows::{created_terms, time_column};
use super::tables::{LineRow, OrderRow, PromotionRow};
use crate::client::url::with_query;
use crate::client::{Client, Received};
use crate::program::Failure;

/// The time that the node may take to catch up with its leader before it responds.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct DownloadedSnapshot {
    /// It includes exactly the flows up to this cursor.
    pub(super) cursor: u64,
    pub(super) at: String,
    pub(super) promotions: Vec<PromotionRow>,
    /// The orders that are left to read.
    lines: BufReader<File>,
    /// The position of the first order in the file.
    orders_at: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct OrderRows {
    pub(super) order: OrderRow,
    pub(super) lines: Vec<LineRow>,
}

impl DownloadedSnapshot {
    /// Downloads a snapshot. The node refuses if its history is not `history`.
    pub(super) async fn download(client: &Client, history: &str) -> Result<Self, Failure> {
        let parameters = [("history", Some(history.to_owned()))];
        let path = with_query("/v1/changes/snapshot", &parameters);
        let download = client.download(Method::GET, &path, BEGIN_TIMEOUT).await?;

        let saving = download.read_with(|body| {
            let mut file = tempfile::tempfile()?;
            io::copy(body, &mut file)?;
            file.rewind().map(|()| file)
        });
        let file = saving.await?.map_err(|error| {
            let folder = std::env::temp_dir();
            Failure::Usage(format!(
                "cannot save the cluster's snapshot in {}: {error}; set TMPDIR to another directory",
                folder.display()
            ))
        })?;

        let mut lines = BufReader::new(file);
        let head: SnapshotHeadJson = next(&mut lines)?.ok_or_else(|| unreadable(&"it is empty"))?;

        let promotion = |_| {
            next(&mut lines)?
                .map(|line| promotion_row(line, head.cursor.0))
                .ok_or_else(|| unreadable(&"a promotion is missing"))
        };
        let promotions = (0..head.promotions).map(promotion).collect::<Result<_, _>>()?;

        Ok(DownloadedSnapshot {
            cursor: head.cursor.0,
            at: time_column(head.at),
            promotions,
            orders_at: lines.stream_position().map_err(|error| unreadable(&error))?,
            lines,
        })
    }

    pub(super) fn next_order(&mut self) -> Result<Option<OrderRows>, Failure> {
        let line = next(&mut self.lines)?;
        Ok(line.map(|line| order_rows(line, Cursor(self.cursor).index())))
    }

    /// Makes [`Self::next_order`] start at the first order again.
    pub(super) fn rewind_orders(&mut self) -> Result<(), Failure> {
        self.lines
            .seek(SeekFrom::Start(self.orders_at))
            .map(drop)
            .map_err(|error| unreadable(&error))
    }
}

fn unreadable(why: &dyn std::fmt::Display) -> Failure {
    Failure::Server(format!("cannot read the cluster's snapshot: {why}"))
}

fn next<T: DeserializeOwned>(lines: &mut BufReader<File>) -> Result<Option<T>, Failure> {
    let line = lines.lines().next().transpose().map_err(|error| unreadable(&error))?;
    line.map(|line| serde_json::from_str(&line)).transpose().map_err(|error| unreadable(&error))
}

fn promotion_row(
    Received { view: line, json }: Received<SnapshotPromotionJson<'_>>,
    cursor: u64,
) -> PromotionRow {
    let view = &line.view;
    let revenue = if line.revenue_counted {
        revenue_of(&view.revenue.revenue, Some(view.revenue.revenue_incomplete))
    } else {
        None
    };

    // A node of 0.10.0 omits `last_called_off_at`. Its view shows that time after the end.
    let is_after_end = |at: &Time| view.terms.ends_at.is_some_and(|end| end.0 <= at.0);
    let called_off_at = line.last_called_off_at.or(view.called_off_at.filter(is_after_end));

    PromotionRow {
        promotion_id: view.promotion_id.to_string(),
        shard: view.shard,
        original: view.original.cast_signed(),
        added: view.added,
        remaining: view.remaining.cast_signed(),
        held: view.held.cast_signed(),
        confirmed: view.confirmed.cast_signed(),
        granted: view.granted.cast_signed(),
        returned: view.returned.cast_signed(),
        stopped: Some(line.stopped),
        closed: line.closed.map(String::from),
        closed_at: line.closed_at.map(time_column),
        called_off_at: called_off_at.map(time_column),
        created_at: Some(time_column(view.created_at)),
        counted_from: cursor,
        version: Some(view.version),
        // Use the raw JSON for the terms, to keep any fields that a newer node has added.
        created_terms: created_terms(json["created_terms"].clone()),
        ..PromotionRow::of_terms(json).with_revenue(revenue.as_ref())
    }
}

fn order_rows(line: SnapshotOrderJson<'_>, log_index: u64) -> OrderRows {
    let closed_at = |state: &str| if line.state == state { line.closed_at } else { None };
    let mut order = OrderRow {
        confirmed_at: line.confirmed_at.or(closed_at("confirmed")).map(time_column),
        returned_at: closed_at("returned").map(time_column),
        granted_at: line.granted_at.map(time_column),
        pay_by: line.pay_by.map(time_column),
        order_id: line.order_id.into(),
        state: line.state.into(),
        pin: line.pin.map(String::from),
        ip: line.ip.map(|ip| ip.to_string()),
        channel: line.channel.map(String::from),
        reason: line.reason.map(String::from),
        log_index,
        granted_pin: line.granted_pin.map(String::from),
        cancelled_in_advance_of: None,
        order_purged_at: None,
        joined_at: line.joined_at.map(time_column),
        list_ticket: line.ticket.map(|ticket| u64::from_be_bytes(ticket.0)),
        draw_entry: line.draw_entry,
        shrunk: line.shrunk,
        served_quantity: line.served_quantity.map(i64::from),
        revision: line.revision,
        reuse: line.reuse.map(|reuse| reuse.as_str().to_owned()),
    };

    // A snapshot omits `lines` if they add nothing to `items`.
    let stored = if line.lines.is_empty() { line.items } else { line.lines };
    let mut lines = Vec::with_capacity(stored.len());
    for (item_index, item) in (0..).zip(stored) {
        match order.granted_at.as_ref().or(order.joined_at.as_ref()) {
            None => order.cancelled_in_advance_of = Some(item.promotion_id.into()),
            Some(placed_at) => lines.push(LineRow {
                item_index: Some(item_index),
                stock_missing: line.missing.contains(&item.promotion_id).then_some(true),
                ..LineRow::of(&order.order_id, placed_at, &item, &line.key_hashes, &line.refunds)
            }),
        }
    }

    OrderRows { order, lines }
}
