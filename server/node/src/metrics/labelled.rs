//! A metric family with a small, fixed set of labels. A lookup scans a short list, without locking
//! or hashing.
//!
//! Invariant: a metric never moves to another slot, so no count is lost or misattributed.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::OnceLock;

use prometheus_client::encoding::{EncodeLabelValue, LabelValueEncoder};
use prometheus_client::metrics::family::Family;

/// Capacity of the list. Further metrics use the family's own, slower lookup.
const LISTED_MAX: usize = 48;

/// A label's value. Equal constants usually have the same address, so that is compared first.
#[derive(Debug, Clone, Copy, Eq)]
pub(super) struct Label(pub(super) &'static str);

impl PartialEq for Label {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self.0, other.0) || self.0 == other.0
    }
}

impl Hash for Label {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

impl EncodeLabelValue for Label {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> fmt::Result {
        EncodeLabelValue::encode(&self.0, encoder)
    }
}

/// Metrics of type `M` by labels `L`.
pub(super) struct Labelled<L, M> {
    family: Family<L, M>,
    listed: [OnceLock<(L, M)>; LISTED_MAX],
}

impl<L: Clone + Hash + Eq, M: Default> Default for Labelled<L, M> {
    fn default() -> Self {
        Labelled { family: Family::default(), listed: [const { OnceLock::new() }; LISTED_MAX] }
    }
}

impl<L: Clone + Hash + Eq, M: Clone + Default> Labelled<L, M> {
    /// The underlying family, for registration.
    pub(super) fn family(&self) -> Family<L, M> {
        self.family.clone()
    }

    /// Calls `act` with the metric that has these labels.
    pub(super) fn with(&self, labels: &L, act: impl FnOnce(&M)) {
        let metric = || self.family.get_or_create_owned(labels);
        for slot in &self.listed {
            let (known, metric) = slot.get_or_init(|| (labels.clone(), metric()));
            if known == labels {
                return act(metric);
            }
        }
        act(&metric());
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::counter::Counter;

    use super::*;

    type Labels = [(&'static str, String); 1];

    #[test]
    fn each_label_has_one_metric_whether_listed_or_not() {
        let known = Labelled::<Labels, Counter>::default();
        let labels = |number: usize| [("number", number.to_string())];
        for round in 1..=3_u64 {
            for number in 0..2 * LISTED_MAX {
                known.with(&labels(number), |counter| {
                    counter.inc();
                });
                let counted = known.family().get_or_create_owned(&labels(number)).get();
                assert_eq!(counted, round, "of number {number}");
            }
        }
    }

    #[test]
    fn threads_racing_on_a_new_label_share_one_metric() {
        let known = Labelled::<Labels, Counter>::default();
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for number in 0..10_000_usize {
                        known.with(&[("number", (number % 60).to_string())], |counter| {
                            counter.inc();
                        });
                    }
                });
            }
        });
        let counted = |number: usize| {
            let labels = [("number", number.to_string())];
            known.family().get_or_create_owned(&labels).get()
        };
        assert_eq!((0..60).map(counted).sum::<u64>(), 40_000);
    }
}
