//! Parses the durations that flags take.

use std::time::Duration;

use jiff::{SignedDuration, Span, SpanRelativeTo};

/// The one syntax of all durations and relative times: `500ms`, `30s`, `15m`, `1h30m`, `7d`. A day
/// has 24 hours.
pub fn with_units(text: &str) -> Result<SignedDuration, jiff::Error> {
    let span: Span = text.parse()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours())
}

/// Parses a duration that states its unit.
pub fn duration(text: &str) -> Result<Duration, String> {
    let duration = with_units(text).and_then(Duration::try_from);
    duration.map_err(|_| "write a duration such as 30s, 15m, 12h or 7d".to_owned())
}

/// Parses a duration with a unit, or a bare number, which is multiplied by `unit`.
pub fn duration_in(text: &str, unit: Duration) -> Result<Duration, String> {
    let Ok(count) = text.parse::<u64>() else {
        return duration(text);
    };
    let ms = u64::try_from(unit.as_millis() * u128::from(count));
    Ok(Duration::from_millis(ms.unwrap_or(u64::MAX)))
}

/// Parses a duration of at least one second into whole seconds. A bare number is in seconds.
pub fn seconds(text: &str) -> Result<u32, String> {
    let seconds = u32::try_from(duration_in(text, Duration::from_secs(1))?.as_secs()).ok();
    let seconds = seconds.filter(|seconds| *seconds > 0);
    seconds.ok_or_else(|| format!("write a duration from 1s to {}s", u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_a_unit_unless_its_flag_has_one() {
        let minute = Duration::from_mins(1);
        for (text, minutes) in [("15", 15), ("900s", 15), ("1h30m", 90), ("1d", 1440)] {
            assert_eq!(duration_in(text, minute), Ok(minute * minutes), "{text}");
        }
        assert_eq!((seconds("3"), seconds("2m")), (Ok(3), Ok(120)));
        assert!(duration("15").is_err() && seconds("0").is_err());
        for wrong in ["", "-1", "-1h", "1mo", "1.5", "soon"] {
            assert!(
                duration_in(wrong, minute).is_err(),
                "{wrong:?} was accepted"
            );
        }
    }
}
