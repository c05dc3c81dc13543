//! The `warnings` in the response to a creation or a change: results that are valid, but probably
//! not meant.
//!
//! Invariant: a warning never changes what a request does.

use jiff::Timestamp;
use qiang_engine::promotion::Terms;
use qiang_sheets::warnings::Warning;

use super::corrections::view;

/// The warnings about the new terms. A price is checked only by the request that sets it.
pub(super) fn of_terms(terms: &Terms, sets_price: bool) -> Vec<Warning> {
    // None of the warnings that are kept depends on the quantity or on the time.
    let mut warnings = Warning::all_of(&view(terms, 0), Timestamp::MIN);
    warnings.retain(|warning| match warning {
        Warning::PriceAboveOriginal | Warning::PriceNearZero => sets_price,
        other => *other == Warning::StrictWithoutPerOrder,
    });
    warnings
}

/// The warning about a new key. A creation has none, because no checkout depends on it yet.
pub(super) fn of_keys(before: &Terms, after: &Terms) -> Option<Warning> {
    Warning::of_keys(&view(before, 0), &view(after, 0))
}

/// The warning about a limit per IP address without an IPv6 prefix. It is for a request that has
/// set such a limit, for example when it was too late to add the default prefix.
pub(super) fn of_ip_limits(terms: &Terms) -> Option<Warning> {
    let lacks_prefix = terms.with_default_prefix(None).is_some();
    lacks_prefix.then_some(Warning::NoIpv6Prefix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_per_address_has_a_warning_only_without_a_prefix() {
        let mut terms = Terms::default();
        assert_eq!(of_ip_limits(&terms), None);

        terms.limits.per_ip = Some(1);
        assert_eq!(of_ip_limits(&terms), Some(Warning::NoIpv6Prefix));

        terms.limits.ipv6_prefix = Some(128);
        assert_eq!(of_ip_limits(&terms), None);
    }
}
