//! Waiting lists, draws, pools, limit keys, periods, exchanges and checkouts, in random scenarios
//! over sixteen shards. Every batch of a scenario is checked in these ways:
//!
//! - Responses, promotions, orders, the read view and early refusals match the reference model.
//! - Deciding the commands in parallel gives the same log entry as deciding them one by one.
//! - A follower that applies the entry equals the leader, and so does a loaded snapshot.
//! - The availability of each promotion predicts the decision on a grab.
//! - A refused entry is reverted completely.
//! - The change events describe the model's changes, and the entry can be cut after each of them.
//! - The timeline's scan of the entry agrees with its records.

mod availability;
mod commands;
mod coverage;
mod crowded_pools;
mod earlier_revenue;
mod entries;
mod large_dismissal;
mod large_release;
mod responses;
mod steps;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use qiang_engine::limits::DEADLINE_BUCKET_MS_LOG2;
use qiang_engine::order::SubOrder;
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::shard::{Decision, DecisionContext, Retention, ShardSet};
use qiang_engine::{Answer, ChangeSet, Command, Refusal, Replica, Shard, UnixMs, early_refusal};

use self::commands::Clients;
use self::coverage::Coverage;
use self::steps::{Batch, Ending, Step};
use crate::driver::{Driver, Schedule, sent_to};
use crate::model::{Model, Outcome};

/// When a scenario starts, in milliseconds of Unix time.
const BEGINS_AT: u64 = 1_750_000_000_000;

/// The retention in a purge. All other batches keep everything.
const RETENTION_MS: u64 = 200;
const NO_PURGE_MS: u64 = 3_600_000;

struct Scenario<'c> {
    parallel: Driver,
    serial: Driver,
    follower: Vec<Shard>,
    model: Model,
    clients: Clients,
    context: DecisionContext,
    coverage: &'c mut Coverage,
}

fn run(batches: &[Batch], seed: u64, coverage: &mut Coverage) {
    let mut scenario = Scenario {
        parallel: Driver::leader(Schedule::Parallel(seed)),
        serial: Driver::leader(Schedule::Serial),
        follower: Replica::new(SHARDS.into(), 2).into_shards().collect(),
        model: Model::default(),
        clients: Clients::default(),
        context: DecisionContext::at(UnixMs(BEGINS_AT)),
        coverage,
    };
    for batch in batches {
        scenario.context.now = scenario.context.now.plus_ms(batch.after_ms);
        scenario.batch(&batch.steps, batch.ending == Ending::Refuse, NO_PURGE_MS);
        match batch.ending {
            Ending::Commit | Ending::Refuse => {}
            Ending::Restart => scenario.restart(),
            Ending::Purge => scenario.purge(),
        }
        scenario.check_state();
    }
}

impl Scenario<'_> {
    fn batch(&mut self, steps: &[Step], is_refused: bool, retention_ms: u64) {
        self.model.updates.clear();
        let (committed, now) = (self.model.clone(), self.context.now);
        let mut expected = Vec::new();
        let mut commands = Vec::new();
        let mut is_after_a_change = Vec::new();
        for step in steps {
            let command = self.clients.command(step, &self.model, now);
            self.check_early_refusal(&command, &committed);
            let must_wait = self.model.interrupts_dismissal(&command, &self.context);
            expected.push((!must_wait).then(|| self.expect(&command)));
            commands.push(command);
            is_after_a_change
                .push(!self.model.updates.is_empty() || self.model.revisions > committed.revisions);
        }
        self.model.pass_time(now, 1 << DEADLINE_BUCKET_MS_LOG2);
        self.model.end_batch(now);
        for ((expected, command), has_commit) in
            (expected.iter_mut().zip(&commands)).zip(is_after_a_change)
        {
            // A change of a waiting order shows it as its commit leaves it.
            if let (Some(expected), Command::ChangeOrder(change)) = (expected, command)
                && matches!(expected.last(), Some(Ok(Answer::Order(order))) if order.state.is_waiting())
            {
                expected.retain(|_| !has_commit);
                expected.push(self.model.execute(&commands::read(&change.order_id), &self.context));
            }
        }

        let retention = Retention::of(retention_ms);
        let entry = self.parallel.propose(&commands, self.context, retention);
        let serial = self.serial.propose(&commands, self.context, retention);
        let decoded = entry.as_ref().map(|entry| ChangeSet::decode(entry).unwrap());
        assert!(entry == serial, "parallel and serial differ: {decoded:?}");
        if entry.is_some() && is_refused {
            for leader in [&mut self.parallel, &mut self.serial] {
                leader.refuse_newest();
                leader.begin_write_session();
            }
            let reverted = self.parallel.replica().shards();
            assert!(reverted.eq(&self.follower), "the reverted state");
            return self.model.revert_to(committed);
        }
        self.serial.commit();
        let results = self.parallel.commit();
        assert_eq!(results.len(), commands.len());
        for ((result, expected), command) in results.into_iter().zip(expected).zip(&commands) {
            let Some(expected) = expected else {
                assert_eq!(result, Err(Refusal::Unavailable), "{command:?}");
                continue;
            };
            let found = result.map_err(|refusal| match refusal {
                Refusal::Rejected(rejection) => rejection,
                other => panic!("{other:?} for {command:?}"),
            });
            responses::assert_among(found, expected, command);
        }
        if let Some((entry, decoded)) = entry.zip(decoded) {
            entries::check_events(&entry, &self.model.updates);
            entries::check_scan(&entry, &decoded);
            entries::check_cuts(&entry, &mut self.follower);
            entries::check_replay(&entry, &mut self.follower, self.parallel.replica());
            self.coverage.note_entry(&decoded, &self.model);
        }
    }

    /// Executes a command in the model, and returns the acceptable responses.
    ///
    /// The model has a formula for the units that waiting orders claim. This checks its purpose: a
    /// grab must not change which orders are served. It may only use up a limit that does not
    /// count them.
    fn expect(&mut self, command: &Command) -> Vec<Outcome> {
        let served = |model: &Model| model.clone().serve(self.context.now);
        let has_waiting = |model: &Model| {
            let mut states = model.orders.values().map(|order| order.state);
            states.any(|state| state.live() && !state.holds_units())
        };
        let order = command.order_id().and_then(|id| self.model.orders.get(id));
        let may_release = command.states_items() && order.is_some_and(|order| order.state.live());
        let takes = matches!(command, Command::Grab(_)) || command.states_items();
        let competes = takes && !may_release && has_waiting(&self.model);
        let without_grab = competes.then(|| served(&self.model));
        // A payment clears unpaid holds, so a waiting order may then be within its limits.
        let was_over_limit = competes
            && matches!(command, Command::Confirm { .. } | Command::Settle(_))
            && self.model.would_return_a_waiting_order(self.context.now);
        let outcome = self.model.execute(command, &self.context);
        if let (Some(without_grab), Ok(Answer::Granted(_) | Answer::Order(_) | Answer::Settled(_))) =
            (without_grab, &outcome)
            && !was_over_limit
            && !self.model.would_return_a_waiting_order(self.context.now)
        {
            assert_eq!(served(&self.model), without_grab, "after {command:?}");
        }
        self.coverage.note_outcome(command, &outcome, &self.model);
        let others = self.model.other_refusals.drain(..).map(Err);
        let others = others.chain(self.model.other_answers.drain(..).map(Ok));
        others.chain([outcome]).collect()
    }

    /// An early refusal must be the model's response in the committed state.
    fn check_early_refusal(&mut self, command: &Command, committed: &Model) {
        let Command::Grab(grab) = command else { return };
        let Some(id) = grab.items.first().map(|item| &item.promotion_id) else {
            return;
        };
        let keys = (&self.parallel.known_keys, shard_of(id).shard_index());
        let published = self.parallel.published.get(id);
        let refuse = |published| early_refusal::refuse(published, grab, keys, &self.context);
        let Some(mut refused) = published.map(|published| &**published).and_then(refuse) else {
            return;
        };
        let view = committed.view(id, &self.context);
        let terms = &view.promotion.terms;
        if !terms.pools.is_empty() {
            refused.rejection.note_sell_out(grab, terms, view.available());
        }
        self.coverage.note_refusal("early_", &refused.rejection);
        let mut model = committed.clone();
        let attempts = |model: &Model| model.view(id, &self.context).attempts;
        let expected = model.execute(command, &self.context);
        responses::assert_among(Err(refused.rejection), [expected], command);
        let counted = u64::from(refused.counts_as_attempt);
        assert_eq!(attempts(&model), attempts(committed) + counted);
    }

    fn restart(&mut self) {
        self.parallel = self.parallel.restarted();
        self.serial = self.serial.restarted();
        self.model.forget_attempts();
    }

    /// A scan continues where the last one stopped. A promotion is purged after its last order, and
    /// a pool after its last member. So four batches are needed to purge everything that is due.
    fn purge(&mut self) {
        for _ in 0..4 {
            self.batch(&[], false, RETENTION_MS);
        }
        self.model.purge(self.context.now, RETENTION_MS);
        self.model.purge_promotions(self.context.now, RETENTION_MS);
    }

    /// Reads every promotion and order, over all shards at once.
    fn check_state(&mut self) {
        let (leader, context) = (&self.parallel, &self.context);
        let ids: Vec<_> = self.model.promotion_ids().cloned().collect();
        assert!(leader.published.keys().eq(&ids), "the read view");
        let restarted = leader.restarted();
        let mut reads: Vec<Command> = self.model.orders.keys().map(commands::read).collect();
        for promotion_id in ids {
            let (view, published) =
                (self.model.view(&promotion_id, context), &leader.published[&promotion_id]);
            assert_eq!(published.promotion(), view.promotion, "the read view");
            assert_eq!(published.waiting(), view.waiting, "the read view");
            availability::check([leader, &restarted], &promotion_id, context, self.coverage);
            reads.push(Command::GetPromotion { promotion_id });
        }
        let all = ShardSet::new(leader.replica().shards());
        for read in reads {
            let shard = sent_to(&read).unwrap_or_default();
            let found = all.decide(shard, &read, context).map(|decision| match decision {
                Decision::Answer(answer) => answer,
                change => panic!("a read wrote {change:?}"),
            });
            responses::assert_among(found, [self.model.execute(&read, context)], &read);
        }
        for shard in leader.replica().shards().filter(|shard| shard.order_count() > 0) {
            for order in shard.orders() {
                assert!(self.model.orders.contains_key(&order.order_id), "{order:?}");
            }
            let first_orders = shard.orders().filter(SubOrder::is_first);
            assert_eq!(shard.first_order_count(), first_orders.count());
            for (id, pin, units) in shard.pin_units() {
                assert_eq!(u64::from(units), self.model.pin_units(&id, &pin), "{pin}");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(80))]

    #[test]
    fn every_batch_matches_the_reference_model(batches in steps::batches(), seed in any::<u64>()) {
        run(&batches, seed, &mut Coverage::default());
    }
}

#[test]
fn scenarios_cover_every_rule() {
    let (mut runner, mut coverage) = (TestRunner::deterministic(), Coverage::default());
    let all = "served_mixed_sizes served_before_a_larger_order served_two_lists_of_a_pool \
        served_while_another_list_of_the_pool_waits draw_with_winners_and_losers units_claimed \
        retry_while_waiting long_list not_served expired created_with_pools_and_grabbed \
        exchange_adds_shard_among_other_changes exchange_of_paid_order purged_with_extras \
        WaitingListFull DrawPending OrderWaiting KeyLimit MissingKey PinLimit IpLimit UnpaidLimit \
        RateLimited PoolsFixed NestedPool InvalidDraw pool_SoldOut pool_PinLimit pool_KeyLimit \
        pool_Stopped exchange_SoldOut exchange_PinLimit exchange_KeyLimit \
        exchange_DrawPending exchange_OrderWaiting early_SoldOut early_DrawPending \
        erased_with_extras unavailable_because_of_a_pool units_kept served_after_shrinking offered \
        moved served_over_limit kept_by_another_list swapped_at_paid_price exchange_UnevenSwap \
        held_again held_again_on_a_new_shard paid_late PriceChanged StaleRevision NotHeld \
        settled_in_part settled_nothing settled_for_less keys_changed keys_of_a_pool_changed \
        keys_of_a_served_order_changed payment_too_high payment_too_late no_price \
        not_held order_cancelled order_waiting key_limit currency_mismatch SkuMismatch";
    let mut rare: Vec<&str> = all.split_whitespace().collect();
    for seed in 0..1_000 {
        let batches = steps::batches().new_tree(&mut runner).unwrap().current();
        run(&batches, seed, &mut coverage);
        rare.retain(|name| coverage.times(name) < 10);
        if rare.is_empty() {
            return;
        }
    }
    panic!("{rare:?} were reached fewer than 10 times: {coverage:?}");
}
