//! What a leader looks at now and then: ends of promotions, and what is past its retention.
//!
//! Invariant: a turn takes a bounded bite of it, for grabs of the same entry wait meanwhile.

use smallvec::smallvec;

use super::turn::place_at;
use super::{Actor, Fatal};
use crate::ids::{Place, UnixMs};
use crate::limits::{END_BITE, FORGET_BITE};
use crate::record::Record;
use crate::shard::{AllShards, Records, Retention};

/// Orders and promotions forgotten in one turn from which on more are likely to be due.
const MANY: usize = FORGET_BITE / 8;

impl<R> Actor<R> {
    /// One bite of the chores. The host calls it a few times a second within a turn, and sooner
    /// where it says that there is more to forget.
    pub fn run_chores(&mut self, retention: Retention) -> Result<bool, Fatal> {
        if self.stint.is_none() || !self.settle()? {
            return Ok(false);
        }
        let now = self.turn.moment.now;
        let (mut orders, mut promotions) = (0, 0);
        // As with deadlines, each shard is the first in its turn.
        let (shards, first) = (self.shard_work.len(), self.first_due);
        for place in (first..shards).chain(0..first).map(place_at) {
            for record in self.shard_mut(place)?.ended(now, END_BITE) {
                self.accept_all(smallvec![(place, record)])?;
            }
            orders += self.forget_orders(place, retention, FORGET_BITE.saturating_sub(orders))?;
            promotions += self.forget_promotions(place, retention)?;
        }
        Ok(orders + promotions >= MANY)
    }

    /// Opens promotions again that a wrong clock has ended, while the turn has room for their
    /// terms. `latest` is the turn's time, or a later one that the host knows to have come: a clock
    /// that is far behind must not bring back a sale that is over.
    pub fn undo_early_ends(&mut self, latest: UnixMs) -> Result<(), Fatal> {
        if self.stint.is_none() || !self.settle()? {
            return Ok(());
        }
        let now = self.turn.moment.now;
        for place in (0..self.shard_work.len()).map(place_at) {
            while !self.turn_full()
                && let Some(record) = self.shard_mut(place)?.ended_early(now, latest.max(now))
            {
                self.turn.terms_bytes += record.terms_bytes();
                self.accept_all(smallvec![(place, record)])?;
            }
        }
        Ok(())
    }

    /// Forgets about so many orders of a shard at most; how many they were.
    fn forget_orders(
        &mut self,
        place: Place,
        retention: Retention,
        most: usize,
    ) -> Result<usize, Fatal> {
        let cursor = &mut self.shard_work[place.index()].forget_cursor;
        let all = AllShards::new(&self.replica.shards);
        let (records, next) =
            all.forgettable(place, *cursor, self.turn.moment.now, retention, most);
        *cursor = next;
        let orders = records.iter().map(|(_, record)| match record {
            Record::Forgotten { orders, .. } => orders.len(),
            _ => 0,
        });
        let orders = orders.sum();
        self.accept_all(records)?;
        Ok(orders)
    }

    /// Forgets promotions of a shard while the turn has room for their terms; how many they were.
    fn forget_promotions(&mut self, place: Place, retention: Retention) -> Result<usize, Fatal> {
        let now = self.turn.moment.now;
        let mut promotions = 0;
        while !self.turn_full()
            && let Some(record) = self.shard_mut(place)?.forgettable_promotion(now, retention)
        {
            let terms_bytes = record.terms_bytes();
            let records: Records = smallvec![(place, record)];
            if !self.may_write(&records) {
                break;
            }
            self.turn.terms_bytes += terms_bytes;
            self.accept_all(records)?;
            promotions += 1;
        }
        Ok(promotions)
    }
}
