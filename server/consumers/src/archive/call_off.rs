//! Finds the call-off of a promotion in an archive, for `qiang restore --before-call-off`.
//!
//! Invariants:
//! - If the promotion was called off more than once, the operator must choose a call-off.
//! - The archive may be out of date, so only the running cluster can show that all later changes
//!   have been counted.

use std::path::Path;

use qiang_api::reply::cursor::Cursor;
use qiang_engine::change::{ChangeEvent, OrderEventKind, events_in};
use qiang_engine::codec::DecodeError;
use qiang_engine::order::ReturnReason;
use qiang_engine::record::CallOff;
use qiang_engine::routing::shard_of;
use qiang_engine::{ChangeSet, FlowRecord, PromotionId};
use qiang_raft::backup::{LogPosition, RestoreTarget};

use super::catalog::{ArchiveSeries, check_no_gap, open_archive};
use super::restore::{check_no_attempt, newest_winner, numbered};
use super::{cursor_after, cursor_text, time_text};
use crate::client::Client;
use crate::client::backup::fetch_segment;
use crate::program::Failure;

/// A call-off found in the archive. A restore to the point before it also discards `later`.
#[derive(Debug)]
pub struct ArchivedCallOff {
    pub series: u64,
    pub cursor: u64,
    record: CallOff,
    pub later: LaterChanges,
}

/// The end of the archived log in which a call-off was found.
#[derive(Debug)]
pub struct ArchiveEnd {
    history: String,
    position: LogPosition,
}

/// Counts the changes after a call-off. It excludes the changes that the call-off itself made. It
/// also excludes expiries, because those orders expire again after a restore.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LaterChanges {
    pub grants: u64,
    pub payments: u64,
    pub others: u64,
}

impl ArchivedCallOff {
    /// Describes the call-off: its time, its cursor and whether it refunded paid orders.
    pub fn describe(&self) -> String {
        let refund = if self.record.refund { "with" } else { "without" };
        let at = time_text(self.record.at);
        let cursor = cursor_text(self.cursor);
        format!("{at}, {refund} a refund (cursor {cursor})")
    }

    /// Whether every later change is either an expiry or a release by the call-off itself.
    pub fn discards_nothing_else(&self) -> bool {
        self.later == LaterChanges::default()
    }

    /// Adds to `later` the changes that the running cluster has committed after the archive's end.
    ///
    /// # Errors
    /// The cluster cannot be read up to its last change, so `later` may be incomplete.
    pub async fn count_unarchived(
        &mut self,
        promotion_id: &PromotionId,
        end: &ArchiveEnd,
        client: &Client,
    ) -> Result<(), Failure> {
        let mut position = end.position;
        loop {
            let (segment, _) = fetch_segment(client, &end.history, position).await?;
            for (index, change_set) in segment.change_sets_after(position.index) {
                let events = events_in(change_set).map_err(|error| {
                    Failure::Server(format!("log entry {index} cannot be read: {error}"))
                })?;
                for event in events {
                    self.later.count(&event, event.concerns_promotion(promotion_id));
                }
            }

            if segment.current_at.is_some() {
                return Ok(());
            }
            if segment.end() == position {
                let server = client.server();
                return Err(Failure::Server(format!("{server} is behind its leader")));
            }
            position = segment.end();
        }
    }
}

/// Finds the promotion's call-off in the series `number`, which defaults to the newest series.
/// Fails unless that series has exactly one call-off of the promotion.
pub fn find_call_off(
    archive: &Path,
    number: Option<u64>,
    promotion_id: &PromotionId,
) -> Result<(ArchivedCallOff, ArchiveEnd), Failure> {
    let all = open_archive(archive)?;
    let mut series = numbered(&all, number)?.last().expect("an archive has a series");
    if number.is_none() && !series.dir.lost_to().is_empty() {
        series = newest_winner(&all)?;
    }
    if number.is_none() {
        check_no_attempt(&all, series, RestoreTarget::End)?;
    }

    let id = promotion_id;
    let number = series.dir.number;
    let (mut call_offs, position) = call_offs_in(series, id)?;
    if call_offs.len() > 1 {
        let call_offs: Vec<String> = call_offs.iter().map(ArchivedCallOff::describe).collect();
        return Err(Failure::Usage(format!(
            "promotion {id} was called off more than once: choose with --series {number} --before CURSOR\n  {}",
            call_offs.join("\n  ")
        )));
    }

    let call_off = call_offs.pop().ok_or_else(|| {
        let advice = advice_on_other_series(&all, number, id);
        Failure::Usage(format!(
            "series {number} of the archive has no call-off of promotion {id}. {advice}"
        ))
    })?;

    let history = series.dir.history.clone();
    Ok((call_off, ArchiveEnd { history, position }))
}

/// Lists the promotion's call-offs in all series except `searched`. None is chosen automatically,
/// because a restore from an earlier series also discards all later series.
fn advice_on_other_series(all: &[ArchiveSeries], searched: u64, id: &PromotionId) -> String {
    let mut lines = Vec::new();
    for series in all.iter().filter(|series| series.dir.number != searched) {
        let number = series.dir.number;
        let line = |what: String| format!("\n  --series {number}: {what}");
        match call_offs_in(series, id) {
            Ok((call_offs, _)) => {
                lines.extend(call_offs.iter().map(ArchivedCallOff::describe).map(line));
            }
            Err(failure) => lines.push(line(format!("cannot be searched: {failure}"))),
        }
    }

    if lines.is_empty() {
        return "Check with `qiang archive verify` that the archive covers it. For a call-off from \
                before protocol 15, use --before with the cursor of its first change"
            .to_owned();
    }
    format!(
        "Choose another series. The restored node then lacks all changes of later series{}",
        lines.concat()
    )
}

/// The promotion's call-offs in a series, and the position at which the series ends.
fn call_offs_in(
    series: &ArchiveSeries,
    promotion_id: &PromotionId,
) -> Result<(Vec<ArchivedCallOff>, LogPosition), Failure> {
    let base = series.bases.first().ok_or_else(|| series.no_base())?;
    let mut search = Search {
        promotion_id,
        series: series.dir.number,
        call_offs: Vec::new(),
        is_reopened: false,
    };

    let mut previous = (base.path.as_path(), base.position);
    for file in series.segments_after(base.position) {
        let segment = series.read(file)?;
        check_no_gap(previous, (&file.path, segment.after))?;
        for (index, change_set) in segment.change_sets_after(previous.1.index) {
            search.read(index, change_set).map_err(|error| {
                let file = file.path.display();
                Failure::Check(format!("{file}: log entry {index} cannot be read: {error}"))
            })?;
        }
        previous = (&file.path, file.end);
    }

    Ok((search.call_offs, previous.1))
}

struct Search<'a> {
    promotion_id: &'a PromotionId,
    series: u64,
    call_offs: Vec<ArchivedCallOff>,
    /// Whether the promotion has granted an order since its last call-off.
    is_reopened: bool,
}

impl Search<'_> {
    fn read(&mut self, index: u64, change_set: &[u8]) -> Result<(), DecodeError> {
        if self.call_offs.is_empty() {
            // Up to the first call-off, only one shard needs to be decoded.
            let shard = shard_of(self.promotion_id).shard_index();
            let is_call_off = |record| matches!(record, FlowRecord::PromotionCalledOff(_));
            if !ChangeSet::records_of(shard, change_set)?.into_iter().any(is_call_off) {
                return Ok(());
            }
        }

        let mut events = (Cursor::start_of_entry(index).0..).zip(events_in(change_set)?).peekable();
        while let Some((cursor, event)) = events.next() {
            let is_last = events.peek().is_none();
            self.add(if is_last { cursor_after(index) } else { cursor }, event);
        }
        Ok(())
    }

    fn add(&mut self, cursor: u64, event: ChangeEvent) {
        let is_of_promotion = event.concerns_promotion(self.promotion_id);
        match (event, self.call_offs.last_mut()) {
            // A long call-off takes several requests, each with its own event. Count it once.
            (ChangeEvent::PromotionCalledOff(record), Some(last))
                if is_of_promotion
                    && !record.ends
                    && !self.is_reopened
                    && record.refund == last.record.refund => {}

            (ChangeEvent::PromotionCalledOff(record), _) if is_of_promotion => {
                self.is_reopened = false;
                self.call_offs.push(ArchivedCallOff {
                    series: self.series,
                    cursor,
                    record,
                    later: LaterChanges::default(),
                });
            }

            (event, Some(last)) => {
                self.is_reopened |= is_of_promotion && event.type_name() == "order.granted";
                last.later.count(&event, is_of_promotion);
            }
            (_, None) => {}
        }
    }
}

impl LaterChanges {
    fn count(&mut self, event: &ChangeEvent, is_of_promotion: bool) {
        let ChangeEvent::Order(order) = event else {
            self.others += 1;
            return;
        };

        let release = match order.kind {
            OrderEventKind::Granted { .. } => {
                self.grants += 1;
                return;
            }
            OrderEventKind::Confirmed => {
                self.payments += 1;
                return;
            }
            OrderEventKind::Returned { release, .. } => Some(release),
            OrderEventKind::Changed { release, .. } => release,
            OrderEventKind::Waiting { .. } | OrderEventKind::WaitingChanged { .. } => None,
        };

        match release.map(|release| release.reason) {
            Some(ReturnReason::Expired) => {}
            Some(ReturnReason::Stock | ReturnReason::NotServed) if is_of_promotion => {}
            _ => self.others += 1,
        }
    }
}
