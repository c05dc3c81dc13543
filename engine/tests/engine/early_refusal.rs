//! An early refusal must match the shard's own decision, including the attempt count.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use qiang_engine::command::{Code, Grab};
use qiang_engine::early_refusal::{self, EarlyRefusal};
use qiang_engine::key_filter::KnownKeys;
use qiang_engine::keys::RequestKey;
use qiang_engine::promotion::{KeyLimit, Limits, Rate, Terms};
use qiang_engine::shard::DecisionContext;
use qiang_engine::{Answer, Command, PromotionId, Rejection, Shard, ShardIndex, UnixMs};

use crate::scenario::{self, Listener};
use crate::support::{DrivenShard, grab, promotion_id};

/// Refuses grabs early where possible, and compares that with the shard's decision.
#[derive(Default)]
struct EarlyRefusalChecker {
    refused: Option<EarlyRefusal>,
    /// The requested promotion, and its attempt count before the command.
    attempts: Option<(PromotionId, u64)>,
    /// Early refusals by code.
    reached: BTreeMap<String, u32>,
}

impl Listener for EarlyRefusalChecker {
    fn before_command(&mut self, command: &Command, context: &DecisionContext, shard: &Shard) {
        self.refused = None;
        let Command::Grab(grab) = command else { return };
        let Some(item) = grab.items.first() else {
            return;
        };
        let mut shard_shown = shard.clone();
        let mut published =
            shard_shown.publish_all().into_iter().map(|change| change.promotion().0.clone());
        let Some(published) = published.find(|published| *published.id() == item.promotion_id)
        else {
            return;
        };
        let known_keys = KnownKeys::new(1, 1);
        shard_shown.register_keys(&known_keys.filters(), ShardIndex(0));
        self.refused =
            early_refusal::refuse(&published, grab, (&known_keys, ShardIndex(0)), context);
        let attempts = shard.view(&item.promotion_id, context).unwrap().attempts;
        self.attempts = Some((item.promotion_id.clone(), attempts));
    }

    fn on_command(&mut self, _: &Command, _: &DecisionContext, answer: &Result<Answer, Rejection>) {
        let Some(refused) = &self.refused else { return };
        assert_eq!(Err(&refused.rejection), answer.as_ref());
        let code = format!("{:?}", refused.rejection.code);
        let name = code.split(' ').next().unwrap_or_default().to_owned();
        *self.reached.entry(name).or_default() += 1;
    }

    fn on_step(&mut self, shard: &Shard, context: &DecisionContext) {
        if let (Some(refused), Some((promotion_id, before))) =
            (self.refused.take(), self.attempts.take())
        {
            let after = shard.view(&promotion_id, context).unwrap().attempts;
            assert_eq!(after, before + u64::from(refused.counts_as_attempt), "{refused:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, ..ProptestConfig::default() })]

    #[test]
    fn an_early_refusal_has_the_same_code_as_the_shards_decision(
        steps in scenario::steps(),
        default_rate in scenario::default_rate(),
    ) {
        scenario::run(&steps, default_rate, &mut EarlyRefusalChecker::default());
    }
}

#[test]
fn scenarios_cover_every_early_refusal_code() {
    let mut runner = TestRunner::deterministic();
    let mut early = EarlyRefusalChecker::default();
    let all = "RateLimited NotStarted Ended Stopped Deleted ChannelClosed OrderLimit PinLimit IpLimit SoldOut";
    let mut rare: Vec<&str> = all.split_whitespace().collect();
    for _ in 0..4_000 {
        let steps = scenario::steps().new_tree(&mut runner).unwrap().current();
        scenario::run(&steps, None, &mut early);
        rare.retain(|name| early.reached.get(*name).copied().unwrap_or_default() < 10);
        if rare.is_empty() {
            return;
        }
    }
    panic!("{rare:?} were reached fewer than 10 times: {:?}", early.reached);
}

/// How many undecided grabs the refusal of two units may overtake, after one unit was sold.
fn overtakes_max(quantity: u64, attempts: Option<u64>) -> u64 {
    let rate = attempts.map(|attempts| Rate { attempts, window_ms: 1_000 });
    let create = Command::CreatePromotion {
        promotion_id: promotion_id("A"),
        quantity,
        terms: Box::new(Terms { rate, ..Terms::default() }),
    };
    let mut driven = DrivenShard::new(1);
    for command in [create, Command::Grab(grab("1", "a", "1.2.3.4", &[("A", 1)]))] {
        driven.at(100_000, &command).unwrap();
    }
    let updates = driven.shard.publish_all();
    let refused = early_refusal::refuse(
        updates[0].promotion().0,
        &grab("2", "b", "1.2.3.4", &[("A", 2)]),
        (&KnownKeys::new(1, 1), ShardIndex(0)),
        &DecisionContext::at(UnixMs(100_000)),
    );
    refused.expect("it is refused early").overtakes_max
}

#[test]
fn a_refusal_overtakes_no_grab_that_could_take_a_unit_or_needs_its_attempt() {
    assert_eq!(overtakes_max(1, None), u64::MAX, "sold out");
    assert_eq!(overtakes_max(2, None), 0, "one unit remains");
    assert_eq!(overtakes_max(1, Some(5)), 3, "four attempts are left");
    assert_eq!(overtakes_max(2, Some(1)), u64::MAX, "rate limited");
}

fn grab_with_card(promotion: &str, buyer: u8, card: u8) -> Grab {
    let key = RequestKey { name: "card".to_owned(), value: card.to_string() };
    let order = format!("{promotion}-{buyer}-{card}");
    let ip = format!("203.0.113.{buyer}");
    Grab { keys: vec![key], ..grab(&order, &format!("pin-{buyer}"), &ip, &[(promotion, 1)]) }
}

#[test]
fn only_the_buyers_and_keys_of_the_same_promotion_lose_the_early_refusal() {
    let card = KeyLimit { name: "card".to_owned(), units: 1 };
    let limits = Limits {
        per_pin: Some(1),
        per_ip: Some(1),
        per_key: [card].into_iter().collect(),
        ..Limits::default()
    };
    // One set of filters gets each order as it arrives, and the other is built afterwards.
    let filled = KnownKeys::new(1, 1);
    let mut driven = DrivenShard::new(1);
    driven.shard.register_keys(&filled.filters(), ShardIndex(0));
    for (id, buyer) in [("A", 1), ("B", 2)] {
        let create = Command::CreatePromotion {
            promotion_id: promotion_id(id),
            quantity: 1,
            terms: Box::new(Terms { limits: limits.clone(), ..Terms::default() }),
        };
        driven.at(100_000, &create).unwrap();
        let first = Command::Grab(grab_with_card(id, buyer, buyer));
        driven.at(100_000, &first).unwrap();
    }
    let built = KnownKeys::new(1, 1);
    driven.shard.register_keys(&built.filters(), ShardIndex(0));
    let updates = driven.shard.publish_all();
    let mut published = updates.iter().map(|update| update.promotion().0);
    let published = published.find(|one| one.id().as_str() == "A").unwrap();
    for known_keys in [&filled, &built] {
        let code = |grab: Grab| {
            let context = DecisionContext::at(UnixMs(100_000));
            let keys = (known_keys, ShardIndex(0));
            Some(early_refusal::refuse(published, &grab, keys, &context)?.rejection.code)
        };
        let is_sold_out = |code| matches!(code, Some(Code::SoldOut { .. }));
        assert!(is_sold_out(code(grab_with_card("A", 2, 2))), "B's buyer");
        assert_eq!(code(grab_with_card("A", 1, 3)), None, "A's buyer");
        assert_eq!(code(grab_with_card("A", 3, 1)), None, "A's card");
        assert_eq!(code(grab("o", "p", "1.2.3.4", &[("A", 1)])), None, "no card");
    }
}
