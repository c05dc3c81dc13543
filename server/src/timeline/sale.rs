//! What one node knows of the sale of one promotion, or of all together.
//!
//! Invariant: `flows` is the same on every node that has read the same log; `refusals` are those
//! that this node gave.

use qiang_engine::UnixMs;
use serde::{Deserialize, Serialize};

use super::kind::CountKind;
use super::series::{Bucket, BucketWidth, MINUTE, Second, Series, floor, second_of};

/// How long before and after its first grant a sale stays in seconds when it grows old: that is
/// what people look at next morning.
const PEAK_WINDOW: (Second, Second) = (MINUTE, 10 * MINUTE);

/// What a sale takes beside its cells, as a number of cells.
const OWN_WEIGHT: usize = 24;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sale {
    pub(super) flows: FlowTotals,
    pub(super) refusals: Series,
}

/// What the flows say.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FlowTotals {
    pub(super) series: Series,
    /// Whether all of them were read, from the creation on. After a restore they are not.
    pub(super) is_whole: bool,
    pub(super) first_granted_at: Option<UnixMs>,
    /// What those that were read did to the units that remain.
    net: i64,
    /// The lowest `net` that a grant has left, and when it first did.
    lowest: Option<(i64, UnixMs)>,
    /// When it sold out, if that was before flows were passed over.
    sold_out_earlier: Option<UnixMs>,
}

impl FlowTotals {
    /// Counts; returns how many cells there are more for it.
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

    /// Some flows will never be read.
    pub(super) fn on_gap(&mut self) {
        if self.is_whole {
            self.sold_out_earlier = self.sold_out_at(self.net);
        }
        (self.is_whole, self.lowest) = (false, None);
    }

    /// What remains after the last flow that was read. Where some are lacking it is what the
    /// promotion shows, which is a moment ahead while it sells.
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
    /// The room that it takes, as a number of cells.
    pub(super) fn weight(&self) -> usize {
        OWN_WEIGHT + self.flows.series.cells().len() + self.refusals.cells().len()
    }

    pub(super) fn since(&self, second: Second) -> impl Iterator<Item = &Bucket> + Clone {
        let flows = self.flows.series.since(second);
        flows.chain(self.refusals.since(second))
    }

    /// Grabs since then, granted or refused.
    pub(super) fn grabs_since(&self, second: Second) -> u64 {
        let cells = self.since(second);
        let grabs =
            cells.filter(|cell| matches!(cell.kind, CountKind::Orders | CountKind::Refused(_)));
        grabs.map(|cell| cell.count).sum()
    }

    /// When anything last happened.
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
