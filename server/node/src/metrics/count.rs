//! A counter that many threads can increment without contention.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::{MetricType, TypedMetric};

use crate::striped::Striped;

/// A monotonic counter. Clones share the same value.
#[derive(Debug, Clone, Default)]
pub(super) struct Count(Arc<Striped<AtomicU64>>);

impl Count {
    /// Increments the counter.
    pub(super) fn add_one(&self) {
        self.0.local().fetch_add(1, Ordering::Relaxed);
    }

    /// The current total.
    pub(super) fn get(&self) -> u64 {
        self.0.parts().map(|part| part.load(Ordering::Relaxed)).sum()
    }
}

impl TypedMetric for Count {
    const TYPE: MetricType = MetricType::Counter;
}

impl EncodeMetric for Count {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        encoder.encode_counter::<NoLabelSet, _, u64>(&self.get(), None)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;
    use prometheus_client::registry::Registry;

    use super::*;

    #[test]
    fn increments_from_all_threads_are_counted() {
        let count = Count::default();
        std::thread::scope(|scope| {
            for _ in 0..3 * count.0.parts().count() {
                scope.spawn(|| (0..10_000).for_each(|_| count.add_one()));
            }
        });
        let added = 30_000 * count.0.parts().count() as u64;
        assert_eq!(count.get(), added);
        let mut registry = Registry::default();
        registry.register("things", "Things", count);
        let mut page = String::new();
        encode(&mut page, &registry).unwrap();
        let line = format!("things_total {added}");
        assert!(page.lines().any(|found| found == line), "{page}");
    }
}
