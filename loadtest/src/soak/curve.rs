//! What is measured again and again, and whether it levels off.
//!
//! Invariant: a peak or a dip decides nothing; the medians of two halves are compared.

/// By how much the later half may be above the earlier one, beside the curve's own slack.
const GROWTH_MAX: f64 = 1.1;

/// One thing that must not grow without end.
#[derive(Debug)]
pub struct Curve {
    /// What it is, with its unit.
    pub name: &'static str,
    /// Growth that says nothing, in its unit.
    pub slack: f64,
    /// One for each look.
    pub values: Vec<f64>,
}

impl Curve {
    /// The medians of the earlier and the later half of the looks after the first `settling`, if
    /// the later is too much higher.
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
        let values = (0..30).map(|look| f64::from(value(look))).collect();
        let (name, slack) = ("it", 1.0);
        Curve {
            name,
            slack,
            values,
        }
        .growth(12)
    }

    #[test]
    fn only_what_goes_on_rising_grows() {
        assert_eq!(growth(|look| look), Some((16.0, 25.0)));
        assert_eq!(growth(|look| look.min(12)), None);
        assert_eq!(growth(|look| if look == 28 { 900 } else { 9 }), None);
    }
}
