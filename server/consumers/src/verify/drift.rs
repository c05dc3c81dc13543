//! Drift: counters that differ from the sum of their flows.
//!
//! Invariant: drift always causes exit code 6. Its report names the promotion, the counter and both
//! values.

use std::collections::BTreeSet;

use super::tally::{NAMES, TalliedCounters};
use crate::program::Failure;

/// One counter that differs.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Drift {
    #[serde(rename = "promotion_id")]
    pub promotion: String,
    pub shard: u16,
    /// The counter's name. For an amount of money, the name includes the currency.
    pub counter: String,
    /// The stored counter; `None` if the promotion does not exist.
    pub counted: Option<i64>,
    /// The value computed from the flows; `None` if the flows do not include the promotion.
    pub flows: Option<i64>,
}

/// The counters of one promotion that differ.
pub fn drift(
    shard: u16,
    promotion: &str,
    counted: Option<&TalliedCounters>,
    flows: Option<&TalliedCounters>,
) -> Vec<Drift> {
    let compare = |counter: &str, value: &dyn Fn(&TalliedCounters) -> i64| {
        let (counted, flows) = (counted.map(value), flows.map(value));
        (counted != flows).then(|| Drift {
            promotion: promotion.to_owned(),
            shard,
            counter: counter.to_owned(),
            counted,
            flows,
        })
    };

    let units = NAMES
        .into_iter()
        .enumerate()
        .filter_map(|(position, name)| compare(name, &|counters| counters.values()[position]));

    let sums: BTreeSet<&str> =
        counted.into_iter().chain(flows).flat_map(|counters| counters.revenue.names()).collect();
    let money =
        sums.into_iter().filter_map(|name| compare(name, &|counters| counters.revenue.get(name)));
    units.chain(money).collect()
}

/// What was found in one shard.
#[derive(Debug, Default)]
pub struct ShardReport {
    pub shard: u16,
    /// The number of flows applied.
    pub flows: u64,
    pub compared: u64,
    /// Promotions that could not be compared, because retention removed their first flows.
    pub too_old: Vec<String>,
    /// The counters that differ.
    pub drift: Vec<Drift>,
}

/// Fails with exit code 6 if there is any drift.
pub fn verdict(drift: &[&Drift]) -> Result<(), Failure> {
    let Some(first) = drift.first() else {
        return Ok(());
    };

    let display = |value: Option<i64>| value.map_or("absent".to_owned(), |value| value.to_string());
    Err(Failure::Check(format!(
        "{} counters drift from their flows, the first: {} of promotion {} on shard {} is {}, its flows say {}",
        drift.len(),
        first.counter,
        first.promotion,
        first.shard,
        display(first.counted),
        display(first.flows)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_counter_that_differs_is_named_with_both_values() {
        let counted =
            TalliedCounters { original: 5, remaining: 3, granted: 2, ..TalliedCounters::default() };
        let flows = TalliedCounters { remaining: 4, granted: 1, ..counted.clone() };
        assert_eq!(drift(3, "A", Some(&counted), Some(&counted)), []);
        let found = drift(3, "A", Some(&counted), Some(&flows));
        let display: Vec<_> = found
            .iter()
            .map(|drift| (drift.counter.as_str(), drift.counted, drift.flows))
            .collect();
        assert_eq!(display, [("remaining", Some(3), Some(4)), ("granted", Some(2), Some(1))]);
        let failure = verdict(&found.iter().collect::<Vec<_>>()).unwrap_err();
        assert_eq!(failure.exit_code(), 6);
        assert!(
            failure
                .to_string()
                .contains("remaining of promotion A on shard 3 is 3, its flows say 4"),
            "{failure}"
        );
        assert_eq!(
            drift(3, "A", None, Some(&flows)).len(),
            NAMES.len(),
            "a promotion that is not there differs in all"
        );
    }
}
