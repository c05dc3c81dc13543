//! Rate limits per pin and IP address.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use qiang_engine::command::Code;
use qiang_engine::early_refusal::{self, EarlyRefusal};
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
        rate: Some(Rate { window_ms, attempts }),
        caller_rate: Some(CallerRate { window_ms, per_pin, per_ip }),
        limits: Limits { ipv6_prefix: Some(64), ..Limits::default() },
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
    wait_ms(driven.at(now, &grab).unwrap_err().code)
}

fn wait_ms(code: Code) -> Option<u64> {
    match code {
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

/// Refuses a grab early, and counts it as the leader does.
fn refuse_early(
    driven: &mut DrivenShard,
    now: u64,
    [name, pin, ip]: [&str; 3],
) -> Option<EarlyRefusal> {
    let grab = grab("o-1", pin, ip, &[(name, 1)]);
    let updates = driven.shard.publish_all();
    let mut published = updates.iter().map(|update| update.promotion().0);
    let published = published.find(|one| one.id().as_str() == name).unwrap();
    let context = DecisionContext::at(UnixMs(now));
    let refused =
        early_refusal::refuse(published, &grab, (&KnownKeys::new(1, 1), ShardIndex(0)), &context)?;
    if refused.counts_as_attempt {
        published.count_early_attempt(&grab, context.now);
    }
    Some(refused)
}

#[test]
fn an_early_refusal_overtakes_no_grab_that_could_need_its_callers_attempt() {
    let mut driven = shard_with(Some(2), Some(4), 99);
    // Only the shard actor starts the promotion's window.
    attempt(&mut driven, START, ["A", "alice", "203.0.113.9"]);
    let refusals = ["bob", "bob", "bob", "carol", "dave"].map(|pin| {
        let refused = refuse_early(&mut driven, START, ["A", pin, "203.0.113.9"]).unwrap();
        (wait_ms(refused.rejection.code), refused.overtakes_max)
    });
    let limited = (Some(WINDOW_MS), u64::MAX);
    assert_eq!(refusals, [(None, 1), (None, 0), limited, (None, 0), limited]);
}

proptest! {
    #[test]
    fn rate_limits_agree_with_a_map_of_all_windows(
        per_pin in proptest::option::of(1..4_u32),
        per_ip in proptest::option::of(1..6_u32),
        shared in 1..12_u32,
        steps in vec((0..2_usize, 0..3_usize, 0..3_usize, 0..3_u64, any::<bool>()), 0..120),
    ) {
        let mut driven = shard_with(per_pin, per_ip, shared.into());
        // The end and the attempts of each window.
        let mut windows: BTreeMap<(&str, &str), (u64, u32)> = BTreeMap::new();
        let mut now = START;
        for (name, pin, ip, pause, tries_early) in steps {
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
            let early = tries_early.then(|| refuse_early(&mut driven, now, [name, pin, ip]));
            let waits = match early.flatten() {
                Some(refused) => wait_ms(refused.rejection.code),
                None => attempt(&mut driven, now, [name, pin, ip]),
            };
            prop_assert_eq!(waits, expected);
            for caller in [pin, network, "all"].into_iter().filter(|_| expected.is_none()) {
                windows.entry((name, caller)).or_insert((now + WINDOW_MS, 0)).1 += 1;
            }
        }
    }
}
