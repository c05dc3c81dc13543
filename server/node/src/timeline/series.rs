//! A sparse time series of counts. Old buckets are downsampled from seconds to minutes, hours or
//! days.
//!
//! Invariant: buckets are sorted, and unique by start time and kind. Downsampling preserves all
//! sums.

use std::ops::Range;

use qiang_engine::UnixMs;
use serde::{Deserialize, Serialize};

use super::kind::CountKind;

/// Seconds of Unix time.
pub(super) type Second = u32;

pub(super) const MINUTE: Second = 60;
pub(super) const HOUR: Second = 60 * MINUTE;
pub(super) const DAY: Second = 24 * HOUR;

/// The latest supported second, in the year 2100. Later times are clamped to it.
pub(super) const LAST_SECOND: Second = 47_500 * DAY;

/// How many minutes keep one-minute resolution. Minutes without counts do not count towards this
/// limit, so it covers at least a month.
const MINUTES_KEPT: usize = 31 * 24 * 60;

/// `Series::add` checks this many of the newest buckets before it does a binary search. They
/// usually include all buckets of the current second.
const NEWEST: usize = 6;

pub(super) fn second_of(at: UnixMs) -> Second {
    (at.0 / 1000).min(LAST_SECOND.into()) as Second
}

/// Rounds `second` down to a multiple of `step`.
pub(super) fn floor(second: Second, step: Second) -> Second {
    second - second % step
}

/// The time span of a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum BucketWidth {
    Second,
    Minute,
    Hour,
    Day,
}

impl BucketWidth {
    pub(super) fn seconds(self) -> Second {
        match self {
            BucketWidth::Second => 1,
            BucketWidth::Minute => MINUTE,
            BucketWidth::Hour => HOUR,
            BucketWidth::Day => DAY,
        }
    }
}

/// The count of one kind in the time span that starts at `second`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Bucket {
    pub(super) second: Second,
    pub(super) width: BucketWidth,
    pub(super) kind: CountKind,
    pub(super) count: u64,
}

impl Bucket {
    pub(super) fn end(&self) -> Second {
        self.second + self.width.seconds()
    }

    /// The bucket's effect on the remaining stock.
    pub(super) fn change(&self) -> i64 {
        self.kind.sign() * self.count.cast_signed()
    }

    fn key(&self) -> (Second, CountKind) {
        (self.second, self.kind)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Series(Vec<Bucket>);

impl Series {
    /// Adds `count` to the bucket for this second and kind. Returns the number of buckets created
    /// (0 or 1).
    pub(super) fn add(&mut self, second: Second, kind: CountKind, count: u64) -> usize {
        let key = (second, kind);
        let mut newest = self.0.iter_mut().rev().take(NEWEST);
        if let Some(cell) = newest.find(|cell| cell.key() == key) {
            cell.count += count;
            return 0;
        }

        match self.0.binary_search_by_key(&key, Bucket::key) {
            Ok(at) => {
                self.0[at].count += count;
                0
            }
            Err(at) => {
                let cell = Bucket { second, width: BucketWidth::Second, kind, count };
                self.0.insert(at, cell);
                1
            }
        }
    }

    pub(super) fn cells(&self) -> &[Bucket] {
        &self.0
    }

    /// The buckets that end after the start of `second`.
    pub(super) fn since(&self, second: Second) -> impl Iterator<Item = &Bucket> + Clone {
        let day = floor(second, DAY);
        let later = &self.0[self.0.partition_point(|cell| cell.second < day)..];
        later.iter().filter(move |cell| cell.end() > second)
    }

    pub(super) fn forget_before(&mut self, second: Second) {
        self.0.retain(|cell| cell.end() > second);
    }

    /// Downsamples old data. Age is not measured with the clock, which may be wrong. It is measured
    /// in active seconds and minutes, which are those that have at least one count.
    ///
    /// The newest `seconds_kept` active seconds keep their resolution, and so do the seconds in
    /// `spared`. Older data is merged into minutes. Data before the newest [`MINUTES_KEPT`] active
    /// minutes is merged into days.
    pub(super) fn age(&mut self, seconds_kept: usize, spared: &Range<Second>) {
        if self.0.len() <= seconds_kept {
            return;
        }

        let seconds_from = floor(self.start_of_newest(seconds_kept, 1), MINUTE);
        let minutes_from = floor(self.start_of_newest(MINUTES_KEPT, MINUTE), DAY);
        self.coarsen(|second| match second {
            _ if second < minutes_from => BucketWidth::Day,
            _ if second < seconds_from && !spared.contains(&second) => BucketWidth::Minute,
            _ => BucketWidth::Second,
        });
    }

    /// Widens each bucket to at least the width that `width_at` returns for its time.
    pub(super) fn coarsen(&mut self, width_at: impl Fn(Second) -> BucketWidth) {
        for cell in &mut self.0 {
            cell.width = cell.width.max(width_at(cell.second));
            cell.second = floor(cell.second, cell.width.seconds());
        }

        self.0.sort_by_key(Bucket::key);
        self.0.dedup_by(|cell, kept| {
            let is_same = cell.key() == kept.key();
            if is_same {
                kept.count += cell.count;
                kept.width = kept.width.max(cell.width);
            }
            is_same
        });
        self.0.shrink_to_fit();
    }

    /// Divides time into intervals of `step` seconds, and takes the newest `steps` intervals that
    /// have counts. Returns the time of their oldest bucket, or 0 if there are too few intervals.
    fn start_of_newest(&self, steps: usize, step: Second) -> Second {
        let mut intervals = self.0.chunk_by(|a, b| a.second / step == b.second / step);
        intervals.nth_back(steps - 1).map_or(0, |cells| cells[0].second)
    }
}
