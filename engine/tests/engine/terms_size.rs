//! The size of a log entry is bounded with `Terms::bytes`, so that must never be too low.

use qiang_engine::limits::{
    CHANNEL_BYTES_MAX, DECLARED_CHANNELS_MAX, ID_BYTES_MAX, KEYS_MAX, NAME_BYTES_MAX, POOLS_MAX,
    SKUS_MAX, TERMS_BYTES_MAX, TITLE_BYTES_MAX,
};
use qiang_engine::promotion::{CallerRate, Channel, KeyLimit, Limits, Price, Rate, Terms};
use qiang_engine::waiting_list::{Draw, WaitingList};
use qiang_engine::{UnixMs, codec};

/// `count` different names of this length.
fn names(count: usize, bytes: usize) -> impl Iterator<Item = String> {
    (0..count).map(move |number| format!("{number:x>bytes$}"))
}

/// No field has its default, so a new one fails to compile until it has its largest value here.
fn largest_terms() -> Terms {
    let units = Some(u32::MAX);
    let time = UnixMs(u64::MAX);
    let declared =
        names(DECLARED_CHANNELS_MAX, CHANNEL_BYTES_MAX).map(|name| name.parse().unwrap());
    let key_limit = |name| KeyLimit { name, units: u32::MAX };

    Terms {
        kind: u32::MAX,
        title: "x".repeat(TITLE_BYTES_MAX),
        sku_ids: names(SKUS_MAX, ID_BYTES_MAX).collect(),
        starts_at: Some(time),
        ends_at: Some(time),
        limits: Limits {
            per_order: units,
            per_pin: units,
            per_ip: units,
            unpaid_per_pin: units,
            ipv6_prefix: Some(128),
            per_key: names(KEYS_MAX, NAME_BYTES_MAX).map(key_limit).collect(),
            period_ms: Some(u64::MAX),
            unpaid_counts_cancels: true,
            ignores_waiting: true,
        },
        rate: Some(Rate { window_ms: u64::MAX, attempts: u64::MAX }),
        payment_timeout_ms: u64::MAX,
        channels: Channel::ALL.into_iter().chain(declared).collect(),
        price: Some(Price {
            original_cents: u64::MAX,
            promotion_cents: u64::MAX,
            currency: "CNY".to_owned(),
        }),
        waiting_list: Some(WaitingList {
            max: u32::MAX,
            strict: true,
            payment_timeout_ms: Some(u64::MAX),
        }),
        draw: Some(Draw::new(time, [u8::MAX; 32])),
        pools: names(POOLS_MAX, ID_BYTES_MAX).map(|id| id.parse().unwrap()).collect(),
        caller_rate: Some(CallerRate { window_ms: u64::MAX, per_pin: units, per_ip: units }),
        imported_quantity: Some(u64::MAX),
    }
}

#[test]
fn the_largest_terms_fit_into_their_bound() {
    // The bound for each SKU has slack, which must not hide another field.
    let without_skus = Terms { sku_ids: Vec::new(), ..largest_terms() };

    for terms in [largest_terms(), without_skus] {
        let encoded = codec::encode(&terms).len();
        assert!(encoded <= terms.bytes(), "{encoded} bytes exceed {}", terms.bytes());
        assert!(2 * terms.bytes() <= TERMS_BYTES_MAX);
    }
}
