//! An early refusal must match the shard's own decision, including the attempt count.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use qiang_engine::early::{self, Refused};
use qiang_engine::key_filter::KnownKeys;
use qiang_engine::shard::DecisionContext;
use qiang_engine::{Answer, Command, PromotionId, Rejection, Shard, ShardIndex};

use crate::story::{self, Listener};

/// Refuses grabs early where possible, and compares that with the shard's decision.
#[derive(Default)]
struct Early {
    refused: Option<Refused>,
    /// The requested promotion, and its attempt count before the command.
    attempts: Option<(PromotionId, u64)>,
    /// Early refusals by code.
    reached: BTreeMap<String, u32>,
}

impl Listener for Early {
    fn before_command(&mut self, command: &Command, context: &DecisionContext, shard: &Shard) {
        self.refused = None;
        let Command::Grab(grab) = command else { return };
        let Some(item) = grab.items.first() else {
            return;
        };
        let mut shard_shown = shard.clone();
        let mut shown = shard_shown
            .publish_all()
            .into_iter()
            .map(|change| change.promotion().0.clone());
        let Some(shown) = shown.find(|shown| *shown.id() == item.promotion_id) else {
            return;
        };
        let known_keys = KnownKeys::new(1, 1);
        shard_shown.register_keys(&known_keys, ShardIndex(0));
        self.refused = early::refuse(&shown, grab, (&known_keys, ShardIndex(0)), context);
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
            assert_eq!(after, before + u64::from(refused.counts), "{refused:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4_000, ..ProptestConfig::default() })]

    #[test]
    fn what_is_refused_early_the_shard_refuses_with_the_same_code(
        steps in story::steps(),
        default_rate in story::default_rate(),
    ) {
        story::tell(&steps, default_rate, &mut Early::default());
    }
}

#[test]
fn every_code_that_can_be_is_refused_early() {
    let mut runner = TestRunner::deterministic();
    let mut early = Early::default();
    for _ in 0..4_000 {
        let steps = story::steps().new_tree(&mut runner).unwrap().current();
        story::tell(&steps, None, &mut early);
    }
    let all = "RateLimited NotStarted Ended Stopped Deleted ChannelClosed OrderLimit PinLimit IpLimit SoldOut";
    for name in all.split_whitespace() {
        let times = early.reached.get(name).copied().unwrap_or_default();
        assert!(times >= 10, "{name} {times} times: {:?}", early.reached);
    }
}
