//! The three-way merge of a plan: applies what a row has changed since the plan's last statement to
//! the promotion, which staff may have edited meanwhile.
//!
//! Invariant: a term that the row has not changed keeps the promotion's value. Each struct is built
//! field by field, so a new term does not compile until it is merged here.

use std::collections::{BTreeMap, BTreeSet};

use qiang_engine::promotion::{CallerRate, KeyLimit, Limits, Price, Rate, Terms};
use qiang_engine::waiting_list::WaitingList;

/// One value in the last statement, in the row, and in the promotion.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Versions<T> {
    pub(crate) before: T,
    pub(crate) after: T,
    pub(crate) live: T,
}

impl<T> Versions<T> {
    fn map<U>(self, part: impl Fn(T) -> U) -> Versions<U> {
        Versions { before: part(self.before), after: part(self.after), live: part(self.live) }
    }

    /// The row's value if the row has changed it, and otherwise the promotion's.
    pub(crate) fn merge(self) -> T
    where
        T: PartialEq,
    {
        if self.before == self.after { self.live } else { self.after }
    }
}

impl<T: PartialEq + Default> Versions<Option<T>> {
    /// Merges a group of terms that may be absent, such as a rate limit. Its fields are merged only
    /// if the row has changed the group, and both the row and the promotion have it.
    fn merge_group(self, fields: impl FnOnce(Versions<&T>) -> T) -> Option<T> {
        match (&self.after, &self.live) {
            (Some(after), Some(live)) if self.before != self.after => {
                let unset = T::default();
                let before = self.before.as_ref().unwrap_or(&unset);
                Some(fields(Versions { before, after, live }))
            }
            _ => self.merge(),
        }
    }
}

/// The terms that the promotion must get. They may contradict each other, as when the row starts
/// after an end that staff have set.
pub(crate) fn merge_terms(versions: Versions<&Terms>) -> Terms {
    let (rate, caller_rate) = merge_rates(versions);
    // Sets of channels can differ in how they were requested, and draws in their seeds.
    let keeps_channels = versions.before.channels.names().eq(versions.after.channels.names());
    let draw_at = versions.map(|terms| terms.draw.map(|draw| draw.at));
    let source = |is_unchanged| if is_unchanged { versions.live } else { versions.after };

    Terms {
        kind: versions.map(|terms| terms.kind).merge(),
        title: versions.map(|terms| &terms.title).merge().clone(),
        sku_ids: versions.map(|terms| &terms.sku_ids).merge().clone(),
        starts_at: versions.map(|terms| terms.starts_at).merge(),
        ends_at: versions.map(|terms| terms.ends_at).merge(),
        limits: merge_limits(versions.map(|terms| &terms.limits)),
        rate,
        payment_timeout_ms: versions.map(|terms| terms.payment_timeout_ms).merge(),
        channels: source(keeps_channels).channels.clone(),
        price: merge_price(versions.map(|terms| terms.price.as_ref())),
        waiting_list: versions.map(|terms| terms.waiting_list).merge_group(merge_list),
        draw: source(draw_at.before == draw_at.after).draw,
        pools: versions.map(|terms| &terms.pools).merge().clone(),
        caller_rate,
        imported_quantity: versions.live.imported_quantity,
    }
}

fn merge_limits(versions: Versions<&Limits>) -> Limits {
    let keys = versions.map(|limits| {
        let keys = limits.per_key.iter().map(|key| (key.name.as_str(), key.units));
        Some(keys.collect::<BTreeMap<_, _>>()).filter(|keys| !keys.is_empty())
    });

    let keys = keys.merge_group(|keys| {
        let names: BTreeSet<_> = keys.after.keys().chain(keys.live.keys()).copied().collect();
        let units =
            |name| Some((name, *keys.map(|units_by_name| units_by_name.get(name)).merge()?));
        names.into_iter().filter_map(units).collect()
    });

    let key_limit = |(name, units): (&str, u32)| KeyLimit { name: name.to_owned(), units };
    Limits {
        per_order: versions.map(|limits| limits.per_order).merge(),
        per_pin: versions.map(|limits| limits.per_pin).merge(),
        per_ip: versions.map(|limits| limits.per_ip).merge(),
        unpaid_per_pin: versions.map(|limits| limits.unpaid_per_pin).merge(),
        ipv6_prefix: versions.map(|limits| limits.ipv6_prefix).merge(),
        per_key: keys.into_iter().flatten().map(key_limit).collect(),
        period_ms: versions.map(|limits| limits.period_ms).merge(),
        unpaid_counts_cancels: versions.map(|limits| limits.unpaid_counts_cancels).merge(),
        ignores_waiting: versions.map(|limits| limits.ignores_waiting).merge(),
    }
}

fn merge_list(versions: Versions<&WaitingList>) -> WaitingList {
    WaitingList {
        max: versions.map(|list| list.max).merge(),
        strict: versions.map(|list| list.strict).merge(),
        payment_timeout_ms: versions.map(|list| list.payment_timeout_ms).merge(),
    }
}

/// Both rate limits of a promotion, which share one window.
#[derive(Debug, Default, PartialEq, Eq)]
struct Rates {
    window_ms: u64,
    attempts: Option<u64>,
    per_pin: Option<u32>,
    per_ip: Option<u32>,
}

impl Rates {
    fn of(terms: &Terms) -> Option<Self> {
        let shared = terms.rate;
        let for_caller = terms.caller_rate;
        let window_ms = shared.map(|rate| rate.window_ms);
        Some(Rates {
            window_ms: window_ms.or(for_caller.map(|rate| rate.window_ms))?,
            attempts: shared.map(|rate| rate.attempts),
            per_pin: for_caller.and_then(|rate| rate.per_pin),
            per_ip: for_caller.and_then(|rate| rate.per_ip),
        })
    }
}

fn merge_rates(versions: Versions<&Terms>) -> (Option<Rate>, Option<CallerRate>) {
    let merged = versions.map(Rates::of).merge_group(|versions| Rates {
        window_ms: versions.map(|rates| rates.window_ms).merge(),
        attempts: versions.map(|rates| rates.attempts).merge(),
        per_pin: versions.map(|rates| rates.per_pin).merge(),
        per_ip: versions.map(|rates| rates.per_ip).merge(),
    });

    let Rates { window_ms, attempts, per_pin, per_ip } = merged.unwrap_or_default();
    (
        attempts.map(|attempts| Rate { window_ms, attempts }),
        per_pin.or(per_ip).map(|_| CallerRate { window_ms, per_pin, per_ip }),
    )
}

fn merge_price(versions: Versions<Option<&Price>>) -> Option<Price> {
    // Amounts in different currencies cannot be mixed.
    let (Some(after), Some(live)) = (versions.after, versions.live) else {
        return versions.merge().cloned();
    };
    if versions.before == versions.after || after.currency != live.currency {
        return versions.merge().cloned();
    }

    // A promotion without an original price has its sale price in both fields.
    let original =
        |price: &Price| Some(price.original_cents).filter(|cents| *cents != price.promotion_cents);
    let mut originals = versions.map(|price| price.and_then(original));
    // Staff have raised the sale price to the original price, and have not removed that.
    if originals.before == Some(live.original_cents) {
        originals.live = originals.before;
    }

    let promotion_cents = versions.map(|price| price.map(|price| price.promotion_cents)).merge()?;
    Some(Price {
        original_cents: originals.merge().unwrap_or(promotion_cents),
        promotion_cents,
        currency: after.currency.clone(),
    })
}

#[cfg(test)]
mod tests {
    use qiang_api::request::promotion_body::read_offer;
    use serde_json::{Value, json};

    use super::*;

    #[track_caller]
    fn assert_merges(field: &str, versions: [Value; 3], expected: Value) {
        let terms = |value| {
            let offer = json!({"promotion_id": "A", "quantity": 1, field: value});
            *read_offer(offer.to_string().as_bytes()).unwrap().terms
        };
        let [before, after, live] = &versions.map(terms);
        assert_eq!(merge_terms(Versions { before, after, live }), terms(expected));
    }

    #[test]
    fn a_changed_field_leaves_the_edits_of_its_neighbours() {
        let limits = |per_pin, card| json!({"per_pin": per_pin, "per_key": {"card": card}});
        let edited = json!({"per_pin": 2, "per_key": {"card": 1, "device": 4}});
        let expected = json!({"per_pin": 2, "per_key": {"card": 3, "device": 4}});
        assert_merges("limits", [limits(1, 1), limits(1, 3), edited], expected);
        let rate =
            |attempts, per_ip| json!({"window_ms": 9, "attempts": attempts, "per_ip": per_ip});
        assert_merges("rate", [rate(1, 1), rate(2, 1), rate(1, 3)], rate(2, 3));
        assert_merges("rate", [rate(1, 1), rate(1, 1), Value::Null], Value::Null);
        let list = |max, strict| json!({"max": max, "strict": strict});
        let lists = [list(1, false), list(2, false), list(1, true)];
        assert_merges("waiting_list", lists, list(2, true));
    }

    #[test]
    fn prices_are_merged_only_within_one_currency() {
        let price = |sale, original, currency| json!({"promotion_cents": sale, "original_cents": original, "currency": currency});
        let euro = |sale, original| price(sale, original, "EUR");
        assert_merges("price", [euro(5, 9), euro(5, 8), euro(4, 9)], euro(4, 8));
        assert_merges("price", [euro(5, 5), euro(6, 6), euro(4, 4)], euro(6, 6));
        assert_merges("price", [euro(5, 5), euro(6, 6), euro(5, 9)], euro(6, 9));
        assert_merges("price", [euro(5, 9), euro(6, 9), euro(9, 9)], euro(6, 9));
        assert_merges("price", [euro(5, 9), euro(5, 8), price(4, 9, "USD")], euro(5, 8));
    }
}
