//! One node's counts for one promotion, or for all promotions together.
//!
//! Invariant: `flows` is the same on all nodes that have read the same log. `refusals` covers only
//! this node's refusals.

use qiang_engine::UnixMs;
use serde::{Deserialize, Serialize};

use super::kind::CountKind;
use super::series::{Bucket, BucketWidth, MINUTE, Second, Series, floor, second_of};

/// The period around a sale's first grant that keeps one-second resolution, as seconds before and
/// after it. People review this period after the sale.
const PEAK_WINDOW: (Second, Second) = (MINUTE, 10 * MINUTE);

/// The fixed memory overhead of a `Sale`, as a multiple of the size of one bucket.
const OWN_WEIGHT: usize = 24;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sale {
    pub(super) flows: FlowTotals,
    pub(super) refusals: Series,
}

/// The totals derived from flows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FlowTotals {
    pub(super) series: Series,
    /// Whether all flows since the promotion's creation were read. False after a restore.
    pub(super) is_whole: bool,
    pub(super) first_granted_at: Option<UnixMs>,
    /// The net change in remaining stock over all flows that were read.
    net: i64,
    /// The lowest value that `net` has had after a grant, and the time when it first had that
    /// value.
    lowest: Option<(i64, UnixMs)>,
    /// The sell-out time from before a gap in the flows. A gap resets `lowest`, so the time is
    /// saved here.
    sold_out_earlier: Option<UnixMs>,
}

impl FlowTotals {
    /// Adds `count` to the series and updates the totals. Returns the number of buckets created.
    pub(super) fn add(&mut self, kind: CountKind, count: u64, at: UnixMs) -> usize {
        self.net += kind.sign() * count.cast_signed();
        if kind == CountKind::Granted {
            self.first_granted_at.get_or_insert(at);
            if self.lowest.is_none_or(|(lowest, _)| self.net < lowest) {
                self.lowest = Some((self.net, at));
            }
        }
        self.series.add(second_of(at), kind, count)
    }

    /// Records that some flows were skipped.
    pub(super) fn on_gap(&mut self) {
        if self.is_whole {
            self.sold_out_earlier = self.sold_out_at(self.net);
        }
        self.is_whole = false;
        self.lowest = None;
    }

    /// The remaining stock after the last flow that was read. If flows were skipped, the stock
    /// cannot be computed from them. This then returns `published`, the promotion's live counter,
    /// which may be slightly ahead of the flows.
    pub(super) fn remaining(&self, published: i64) -> i64 {
        if self.is_whole { self.net } else { published }
    }

    /// When a grant first took the last unit.
    pub(super) fn sold_out_at(&self, published: i64) -> Option<UnixMs> {
        let unread = self.remaining(published) - self.net;
        let lowest = self.lowest.filter(|(lowest, _)| unread + lowest <= 0);
        self.sold_out_earlier.or(lowest.map(|(_, at)| at))
    }
}

impl Sale {
    /// The memory use, as a multiple of the size of one bucket.
    pub(super) fn weight(&self) -> usize {
        OWN_WEIGHT + self.flows.series.cells().len() + self.refusals.cells().len()
    }

    pub(super) fn since(&self, second: Second) -> impl Iterator<Item = &Bucket> + Clone {
        self.flows.series.since(second).chain(self.refusals.since(second))
    }

    /// The number of grabs since `second`, whether granted, waiting or refused.
    pub(super) fn grabs_since(&self, second: Second) -> u64 {
        self.since(second)
            .filter(|cell| {
                matches!(cell.kind, CountKind::Orders | CountKind::Waiting | CountKind::Refused(_))
            })
            .map(|cell| cell.count)
            .sum()
    }

    /// The time of the last activity.
    pub(super) fn last_second(&self) -> Second {
        let last = |series: &Series| series.cells().last().map_or(0, |cell| cell.second);
        last(&self.flows.series).max(last(&self.refusals))
    }

    pub(super) fn age(&mut self, seconds_kept: usize) {
        let rush = self.flows.first_granted_at.map_or(0..0, |at| {
            let minute = floor(second_of(at), MINUTE);
            minute.saturating_sub(PEAK_WINDOW.0)..minute + MINUTE + PEAK_WINDOW.1
        });

        self.flows.series.age(seconds_kept, &rush);
        self.refusals.age(seconds_kept, &rush);
    }

    pub(super) fn coarsen(&mut self, width: BucketWidth) {
        self.flows.series.coarsen(|_| width);
        self.refusals.coarsen(|_| width);
    }
}
