//! A series of resource samples, and the check that it levels off.
//!
//! The check compares the medians of the two halves of the series, so a single spike or dip has no
//! effect.

/// A resource grew too much if `later > earlier * GROWTH_MAX + slack`. Here `earlier` is the median
/// of the first half of its samples, and `later` is the median of the second half.
const GROWTH_MAX: f64 = 1.1;

/// A resource whose usage must not grow without bound.
#[derive(Debug)]
pub struct Curve {
    /// The resource's name, with its unit.
    pub name: &'static str,
    /// The absolute growth that counts as noise, in the curve's unit.
    pub slack: f64,
    /// The samples, in order.
    pub values: Vec<f64>,
}

impl Curve {
    /// Checks whether the resource's usage grew too much, ignoring the first `settling` samples. If
    /// it did, returns the medians of the first and the second half of the remaining samples.
    pub fn growth(&self, settling: usize) -> Option<(f64, f64)> {
        let settled = self.values.get(settling..)?;
        let (earlier, later) = settled.split_at(settled.len() / 2);
        let (earlier, later) = (median(earlier)?, median(later)?);
        (later > earlier * GROWTH_MAX + self.slack).then_some((earlier, later))
    }
}

fn median(values: &[f64]) -> Option<f64> {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn growth(value: impl Fn(u32) -> u32) -> Option<(f64, f64)> {
        let values = (0..30).map(|sample| f64::from(value(sample))).collect();
        let (name, slack) = ("it", 1.0);
        Curve { name, slack, values }.growth(12)
    }

    #[test]
    fn only_a_sustained_rise_counts_as_growth() {
        assert_eq!(growth(|sample| sample), Some((16.0, 25.0)));
        assert_eq!(growth(|sample| sample.min(12)), None);
        assert_eq!(growth(|sample| if sample == 28 { 900 } else { 9 }), None);
    }
}
