//! Changes that the leader makes without a command: expiring unpaid orders, ending promotions,
//! counting the revenue of old promotions, and purging data whose retention has passed. The
//! sequencer's thread decides these changes.
//!
//! Invariant: each batch does a bounded amount of this work, because the grabs in the same log
//! entry wait for it.

use smallvec::SmallVec;

use super::{Fatal, Sequencer};
use crate::ids::{ShardIndex, UnixMs};
use crate::limits::{
    EXPIRY_BUDGET, EXPIRY_BUDGET_IDLE, PROMOTION_END_BUDGET, PURGE_BUDGET, REVENUE_COUNT_BUDGET,
    REVENUE_SCAN_BUDGET,
};
use crate::log::record::FlowRecord;
use crate::model::order::SubOrder;
use crate::shard::{Records, Retention, ScheduleRules, ShardSet, ShardStock, statement_purge};

/// A batch with fewer records than this counts as idle, and gets the larger expiry budget.
const FEW_RECORDS: usize = 64;

/// If a batch purges this many orders and promotions, more are likely to be due.
const MANY_PURGED: usize = PURGE_BUDGET / 8;

impl<R> Sequencer<R> {
    /// Resolves the orders that the former two-phase commit left in doubt. Returns whether all are
    /// resolved. No command may be decided until they are.
    pub fn resolve_two_phase_orders(&mut self) -> Result<bool, Fatal> {
        while let Some(from) = self.two_phase_orders_from
            && self.write_session.is_some()
            && !self.batch_full()
        {
            let next = self.shard_set().resolve_next_two_phase_order(from, self.batch.context.now);
            self.two_phase_orders_from = next.as_ref().map(|(from, _)| *from);
            if let Some((_, records)) = next {
                self.accept(&records)?;
            }
        }
        Ok(self.two_phase_orders_from.is_none())
    }

    /// Expires unpaid orders, up to a budget. Each expiry is delayed by `delay_ms`, for example
    /// because the clock may be that far ahead.
    pub fn expire_orders(&mut self, delay_ms: u64) -> Result<(), Fatal> {
        if self.write_session.is_none() || !self.resolve_two_phase_orders()? {
            return Ok(());
        }

        // The budget grows with the batch's record count, so that expiry keeps up with sales.
        let mut budget = match self.batch.size.records {
            ..FEW_RECORDS => EXPIRY_BUDGET_IDLE,
            records => records.clamp(EXPIRY_BUDGET, EXPIRY_BUDGET_IDLE),
        };

        let now = self.batch.context.now;
        let due_by = UnixMs(now.0.saturating_sub(delay_ms));
        for shard in self.shards_round_robin() {
            while budget > 0
                && let Some(slot) = self.replica.shard(shard).first_due(due_by)
            {
                let records = self.shard_set().expiry_records(shard, slot, now);
                budget = budget.saturating_sub(self.accept_items(&records)?.max(1));
            }
        }

        self.first_to_expire = (self.first_to_expire + 1) % self.replica.actors.len();
        Ok(())
    }

    /// Ends promotions and purges old data, up to a budget. Call it within a batch, a few times a
    /// second. Returns true if there is more to purge. The next call should then come sooner.
    pub fn run_maintenance(&mut self, retention: Retention) -> Result<bool, Fatal> {
        if self.write_session.is_none() || !self.resolve_two_phase_orders()? {
            return Ok(false);
        }

        // Purging waits for the revenue count, which needs the old orders.
        let may_purge = self.count_earlier_revenue()?;

        let now = self.batch.context.now;
        // Closing a promotion would dismiss its waiting orders.
        let ends_max = if self.batch.context.awaits_take_over { 0 } else { PROMOTION_END_BUDGET };
        let mut orders = 0;
        let mut promotions = 0;
        for shard in self.shards_round_robin() {
            for record in ScheduleRules::of(self.replica.shard(shard)).ended(now, ends_max) {
                self.accept(&SmallVec::from([(shard, record)]))?;
            }

            if may_purge {
                let orders_max = PURGE_BUDGET.saturating_sub(orders);
                orders += self.purge_orders(shard, retention, orders_max)?;
                promotions += self.purge_promotions(shard, retention)?;
            }
        }

        Ok(!may_purge || orders + promotions >= MANY_PURGED)
    }

    /// Reopens promotions that a wrong clock ended too early. Stops when the change set is full.
    ///
    /// `latest` is the batch's time, or a later time that is known to have passed. It prevents a
    /// node whose clock is far behind from reopening a finished sale.
    pub fn undo_early_ends(&mut self, latest: UnixMs) -> Result<(), Fatal> {
        if self.write_session.is_none() || !self.resolve_two_phase_orders()? {
            return Ok(());
        }

        let now = self.batch.context.now;
        for shard in (0..).map(ShardIndex).take(self.replica.actors.len()) {
            while !self.batch_full()
                && let Some(record) =
                    ScheduleRules::of(self.replica.shard(shard)).ended_early(now, latest.max(now))
                && !ShardStock::of(self.replica.shard(shard)).interrupts_dismissal(&record)
            {
                let records: Records = SmallVec::from([(shard, record)]);
                if !self.batch.context.allows(&records) {
                    break;
                }
                self.accept(&records)?;
            }
        }

        Ok(())
    }

    /// Counts the revenue of promotions that were created before the cluster wrote postings.
    /// Returns false if the count is unfinished and the next batch must continue it.
    fn count_earlier_revenue(&mut self) -> Result<bool, Fatal> {
        let now = self.batch.context.now;
        let mut budget = REVENUE_SCAN_BUDGET;
        // Visit the shards in a fixed order, so that only one at a time has a count in memory.
        for shard in (0..).map(ShardIndex).take(self.replica.actors.len()) {
            if !self.replica.shard(shard).has_uncounted_revenue() {
                continue;
            }

            let mut count = self.replica.shard_mut(shard).revenue_count.take().unwrap_or_default();
            let shards = self.shard_set();
            let records = if shards.continue_count(shard, &mut count, &mut budget) {
                count.records(&shards, shard, REVENUE_COUNT_BUDGET, now)
            } else {
                Vec::new()
            };
            self.replica.shard_mut(shard).revenue_count = Some(count);

            for record in records {
                if !self.batch_full() {
                    self.accept(&SmallVec::from([(shard, record)]))?;
                }
            }

            if self.replica.shard(shard).has_uncounted_revenue() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Purges up to about `orders_max` orders of a shard. Returns how many it purged.
    fn purge_orders(
        &mut self,
        shard: ShardIndex,
        retention: Retention,
        orders_max: usize,
    ) -> Result<usize, Fatal> {
        let cursor = self.replica.actors[shard.index()].purge_cursor;
        let now = self.batch.context.now;
        let (records, next) =
            self.shard_set().purge_records(shard, cursor, now, retention, orders_max);
        self.replica.actors[shard.index()].purge_cursor = next;

        self.accept(&records)?;
        let scanned = self.replica.shard_mut(shard);
        scanned.update_closing_times(cursor, next, retention.closed_ms, now);

        let orders = records.iter().map(|(_, record)| match record {
            FlowRecord::Forgotten { orders, .. } => orders.iter().map(SubOrder::purge_weight).sum(),
            _ => 0,
        });
        Ok(orders.sum())
    }

    /// Purges promotions of a shard until the batch's change set is full. Each record includes the
    /// promotion's terms, which count towards the size limit. Returns the number purged.
    fn purge_promotions(
        &mut self,
        shard: ShardIndex,
        retention: Retention,
    ) -> Result<usize, Fatal> {
        let now = self.batch.context.now;
        let mut cursor = self.replica.actors[shard.index()].promotion_cursor;
        let mut promotions = 0;
        while !self.batch_full()
            && let Some(record) =
                self.shard_set().promotion_purge_record(shard, &mut cursor, now, retention)
        {
            let statement = statement_purge(self.replica.shard(shard), &record);
            let records: Records =
                [record].into_iter().chain(statement).map(|record| (shard, record)).collect();

            if !self.batch.context.allows(&records) {
                break;
            }
            self.accept(&records)?;
            promotions += 1;
        }

        self.replica.actors[shard.index()].promotion_cursor = cursor;
        Ok(promotions)
    }

    /// All shards, starting with a different one in each batch. This prevents one busy shard from
    /// using up the budget every time.
    fn shards_round_robin(&self) -> impl Iterator<Item = ShardIndex> + use<R> {
        let count = self.replica.actors.len();
        let first = self.first_to_expire;
        (first..count).chain(0..first).map(ShardIndex::from_index)
    }

    pub(super) fn shard_set(&self) -> ShardSet<'_> {
        ShardSet::new(self.replica.shards())
    }
}
