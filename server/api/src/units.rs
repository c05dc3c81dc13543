//! Parses the durations and sizes that flags and settings take.

use std::time::Duration;

use jiff::fmt::friendly::{Designator, Spacing, SpanPrinter};
use jiff::{SignedDuration, Span, SpanRelativeTo, SpanRound, Unit};

/// The one syntax of all durations and relative times: `500ms`, `30s`, `15m`, `1h30m`, `7d`. A day
/// has 24 hours.
pub fn with_units(text: &str) -> Result<SignedDuration, jiff::Error> {
    let span: Span = text.parse()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours())
}

/// Parses a duration that states its unit.
pub fn duration(text: &str) -> Result<Duration, String> {
    with_units(text)
        .and_then(Duration::try_from)
        .map_err(|_| "write a duration such as 30s, 15m, 12h or 7d".to_owned())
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
    let duration = duration_in(text, Duration::from_secs(1))?;
    u32::try_from(duration.as_secs())
        .ok()
        .filter(|seconds| *seconds > 0)
        .ok_or_else(|| format!("write a duration from 1s to {}s", u32::MAX))
}

/// Parses a duration into milliseconds. A bare number is in milliseconds.
pub fn milliseconds(text: &str) -> Result<u64, String> {
    duration_in(text.trim(), Duration::from_millis(1))
        .ok()
        .and_then(|duration| u64::try_from(duration.as_millis()).ok())
        .ok_or_else(|| {
            "write a whole number of milliseconds, or a duration such as 500ms, 30s or 7d"
                .to_owned()
        })
}

/// Writes a duration with its units in full, such as `1 day, 6 hours`.
pub fn in_words(duration: SignedDuration) -> String {
    let in_days = SpanRound::new().largest(Unit::Day).days_are_24_hours();
    let printer = SpanPrinter::new()
        .designator(Designator::Verbose)
        .spacing(Spacing::BetweenUnitsAndDesignators)
        .comma_after_designator(true);

    match Span::try_from(duration).and_then(|span| span.round(in_days)) {
        Ok(span) => printer.span_to_string(&span),
        // A span has at most 20,000 years.
        Err(_) => printer.duration_to_string(&duration),
    }
}

/// Parses a size into bytes. `G`, `Gi` and `GiB` are powers of 1024, as in systemd and Kubernetes'
/// `Gi`, and `GB` is a power of 1000. A bare number is in bytes.
pub fn bytes(text: &str) -> Result<u64, String> {
    let text = text.trim().to_ascii_uppercase();
    let count = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = &text[count.len()..];

    let of_prefix = |(prefix, power): (char, u32)| match unit.strip_prefix(prefix)? {
        "" | "I" | "IB" => Some(1024_u64.pow(power)),
        "B" => Some(1000_u64.pow(power)),
        _ => None,
    };
    let factor = match unit {
        "" | "B" => Some(1),
        _ => "KMGT".chars().zip(1..).find_map(of_prefix),
    };

    let size = factor.and_then(|factor| factor.checked_mul(count.trim_end().parse().ok()?));
    size.ok_or_else(|| "write a whole number of bytes, or a size such as 512MiB or 8GiB".to_owned())
}

/// Whether a setting's name has this unit, as `outage_hold_ms_max` has `ms`.
pub fn is_in(unit: &str, setting: &str) -> bool {
    setting.split('_').any(|word| word == unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_has_a_binary_or_a_decimal_unit_or_none() {
        for text in ["2147483648", "2G", "2Gi", "2GiB", "2 gib", "2048M"] {
            assert_eq!(bytes(text), Ok(2 << 30), "{text}");
        }
        assert_eq!((bytes("2GB"), bytes("7B")), (Ok(2_000_000_000), Ok(7)));
        for wrong in ["", "G", "-1", "1.5G", "2X", "2GiBs", "99999999T", "2兆"] {
            assert!(bytes(wrong).is_err(), "{wrong:?} was accepted");
        }
    }

    #[test]
    fn a_duration_has_a_unit_unless_its_flag_has_one() {
        let minute = Duration::from_mins(1);
        for (text, minutes) in [("15", 15), ("900s", 15), ("1h30m", 90), ("1d", 1440)] {
            assert_eq!(duration_in(text, minute), Ok(minute * minutes), "{text}");
        }
        assert_eq!((seconds("3"), seconds("2m")), (Ok(3), Ok(120)));
        assert!(duration("15").is_err() && seconds("0").is_err());
        for wrong in ["", "-1", "-1h", "1mo", "1.5", "soon"] {
            assert!(duration_in(wrong, minute).is_err(), "{wrong:?} was accepted");
        }
    }
}
