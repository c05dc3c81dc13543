//! Rate limits per pin and IP address.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use qiang_engine::command::Code;
use qiang_engine::early_refusal;
use qiang_engine::key_filter::KnownKeys;
use qiang_engine::promotion::{CallerRate, Limits, Rate, Terms};
use qiang_engine::shard::DecisionContext;
use qiang_engine::{Command, ShardIndex, UnixMs};

use crate::support::{DrivenShard, grab, promotion_id};

const START: u64 = 1_000_000;
const WINDOW_MS: u64 = 100;

/// Promotions `A` and `B`, without stock. Attempts count although they are refused as sold out.
fn shard_with(per_pin: Option<u32>, per_ip: Option<u32>, attempts: u64) -> DrivenShard {
    let (mut driven, window_ms) = (DrivenShard::new(7), WINDOW_MS);
    let terms = Terms {
        rate: Some(Rate {
            window_ms,
            attempts,
        }),
        caller_rate: Some(CallerRate {
            window_ms,
            per_pin,
            per_ip,
        }),
        limits: Limits {
            ipv6_prefix: Some(64),
            ..Limits::default()
        },
        ..Terms::default()
    };
    for name in ["A", "B"] {
        let create = Command::CreatePromotion {
            promotion_id: promotion_id(name),
            quantity: 0,
            terms: Box::new(terms.clone()),
        };
        driven.at(START, &create).unwrap();
    }
    driven
}

/// The time to wait if the grab is rate limited.
fn attempt(driven: &mut DrivenShard, now: u64, [name, pin, ip]: [&str; 3]) -> Option<u64> {
    let grab = Command::Grab(grab("o-1", pin, ip, &[(name, 1)]));
    match driven.at(now, &grab).unwrap_err().code {
        Code::RateLimited { retry_after_ms } => Some(retry_after_ms),
        Code::SoldOut { .. } => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn one_accounts_refused_grabs_do_not_use_up_the_shared_limit() {
    let mut driven = shard_with(Some(2), None, 5);
    let mut attempt = |pin| attempt(&mut driven, START, ["A", pin, "203.0.113.9"]);
    let passed = (0..99).filter(|_| attempt("mallory").is_none()).count();
    assert_eq!(passed, 2);
    let others = ["a", "b", "c", "d"].map(attempt);
    assert_eq!(others, [None, None, None, Some(WINDOW_MS)]);
}

#[test]
fn more_new_pins_than_fit_neither_reset_a_pin_nor_lock_out_another() {
    let mut driven = shard_with(Some(2), None, u64::MAX);
    let mut attempt = |pin: &str| attempt(&mut driven, START, ["A", pin, "203.0.113.9"]);
    assert_eq!([attempt("mallory"), attempt("mallory")], [None, None]);
    assert!((0..400_000).all(|pin| attempt(&pin.to_string()).is_none()));
    assert_eq!(attempt("mallory"), Some(WINDOW_MS));
    assert_eq!(["alice"; 3].map(attempt), [None, None, Some(WINDOW_MS)]);
}

#[test]
fn a_sold_out_grab_is_not_refused_early_because_its_caller_must_be_counted() {
    let mut driven = shard_with(Some(1), None, 9);
    attempt(&mut driven, START, ["A", "alice", "203.0.113.9"]);
    let grab = grab("o-1", "bob", "203.0.113.9", &[("A", 1)]);
    let (known_keys, context) = (KnownKeys::new(1, 1), DecisionContext::at(UnixMs(START)));
    let updates = driven.shard.publish_all();
    let (published, _) = updates[0].promotion();
    assert_eq!(published.id().as_str(), "A");
    let refused = early_refusal::refuse(published, &grab, (&known_keys, ShardIndex(0)), &context);
    assert_eq!(refused, None);
}

proptest! {
    #[test]
    fn rate_limits_agree_with_a_map_of_all_windows(
        per_pin in proptest::option::of(1..4_u32),
        per_ip in proptest::option::of(1..6_u32),
        shared in 1..12_u32,
        steps in vec((0..2_usize, 0..3_usize, 0..3_usize, 0..3_u64), 0..120),
    ) {
        let mut driven = shard_with(per_pin, per_ip, shared.into());
        // The end and the attempts of each window.
        let mut windows: BTreeMap<(&str, &str), (u64, u32)> = BTreeMap::new();
        let mut now = START;
        for (name, pin, ip, pause) in steps {
            now += 5 * pause;
            windows.retain(|_, (end, _)| now < *end);
            let (name, pin) = (["A", "B"][name], ["alice", "bob", "carol"][pin]);
            let (ip, network) = [("203.0.113.9", "v4"), ("2001:db8::1", "v6"), ("2001:db8::2", "v6")][ip];
            let left_ms = |caller, limit: Option<u32>| {
                let (end, attempts) = windows.get(&(name, caller))?;
                (*attempts >= limit?).then_some(end - now)
            };
            let own = left_ms(pin, per_pin).max(left_ms(network, per_ip));
            let expected = own.or(left_ms("all", Some(shared)));
            prop_assert_eq!(attempt(&mut driven, now, [name, pin, ip]), expected);
            for caller in [pin, network, "all"].into_iter().filter(|_| expected.is_none()) {
                windows.entry((name, caller)).or_insert((now + WINDOW_MS, 0)).1 += 1;
            }
        }
    }
}
