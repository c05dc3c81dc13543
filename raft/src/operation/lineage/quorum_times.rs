//! When a cluster had a quorum. Each node records what it observes, and nodes merge their records.
//!
//! Invariant: the periods are in order and do not touch.

use qiang_engine::UnixMs;
use serde::{Deserialize, Serialize};

/// The number of periods that are kept. Beyond it, the shortest outage is forgotten.
const PERIODS_MAX: usize = 32;

/// Periods, each with its first and its last millisecond.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumTimes(Vec<(UnixMs, UnixMs)>);

impl QuorumTimes {
    pub fn add(&mut self, mut from: UnixMs, mut until: UnixMs) {
        self.0.retain(|&(start, end)| {
            let is_apart = end < from || until < start;
            if !is_apart {
                from = from.min(start);
                until = until.max(end);
            }
            is_apart
        });

        let place = self.0.partition_point(|(start, _)| *start < from);
        self.0.insert(place, (from, until));

        if self.0.len() > PERIODS_MAX {
            let outage_before = |at: &usize| self.0[*at].0.ms_since(self.0[at - 1].1);
            let shortest =
                (1..self.0.len()).min_by_key(outage_before).expect("there are several periods");
            self.0[shortest - 1].1 = self.0.remove(shortest).1;
        }
    }

    pub fn merge(&mut self, other: &QuorumTimes) {
        for (from, until) in &other.0 {
            self.add(*from, *until);
        }
    }

    pub fn contains(&self, at: UnixMs) -> bool {
        self.0.iter().any(|(from, until)| (*from..=*until).contains(&at))
    }

    /// Whether no period ends after `at`.
    pub fn ends_by(&self, at: UnixMs) -> bool {
        self.0.last().is_some_and(|(_, until)| *until <= at)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub fn times(periods: &[(u64, u64)]) -> QuorumTimes {
        let mut times = QuorumTimes::default();
        for (from, until) in periods {
            times.add(UnixMs(*from), UnixMs(*until));
        }
        times
    }

    #[test]
    fn the_records_of_two_nodes_fill_each_others_gaps() {
        let mut merged = times(&[(50, 60), (10, 20), (30, 40)]);
        merged.merge(&times(&[(20, 35), (70, 80)]));
        assert_eq!(merged, times(&[(10, 40), (50, 60), (70, 80)]));
        assert!(merged.contains(UnixMs(25)) && !merged.contains(UnixMs(45)));
    }

    #[test]
    fn a_long_outage_outlasts_many_short_ones() {
        let mut all = times(&[(0, 10)]);
        for start in (1_000..2_000).step_by(10) {
            all.add(UnixMs(start), UnixMs(start + 5));
        }
        assert_eq!(all.0.len(), PERIODS_MAX);
        assert!(!all.contains(UnixMs(500)));
    }
}
