//! A turn: read the clock once, decide what waits, propose what was accepted as one batch.

use super::{Actor, Effect, Fatal, Pending};
use crate::batch::{Batch, Tag};
use crate::command::{Answer, Command, Refusal};
use crate::ids::{Place, UnixMs};
use crate::limits::{
    BATCH_ITEMS_MAX, BATCH_RECORDS_MAX, BATCH_TERMS_BYTES, CHECKPOINT_RECORDS, CLOCK_STANDS_MS,
    ENTRIES_IN_FLIGHT_MAX, EXPIRE_BITE, EXPIRE_BITE_IDLE, RECORDS_ON_THEIR_WAY_FEW,
};
use crate::record::Record;
use crate::shard::{Ahead, AllShards, DecisionContext, Records, Shard, Together};

/// Records of commands beside which a turn has as much time for deadlines as without any.
const FEW_RECORDS: usize = 64;

impl<R> Actor<R> {
    /// Whether a turn may accept anything now: the actor decides, and few enough batches are on
    /// their way. Otherwise the mailbox gathers, and batches grow with load by themselves.
    pub fn ready(&self) -> bool {
        self.stint.is_some() && self.pending.len() < ENTRIES_IN_FLIGHT_MAX
    }

    /// Whether a turn for `waiting` commands is worth an entry of its own now. Every entry costs
    /// the same beside what it holds, on every replica, so while many records are on their way what
    /// waits gathers until it is half as many. With every word of the log fewer are on their way,
    /// so it never waits longer than until those of now have ended.
    pub fn pays(&self, waiting: usize) -> bool {
        let pending = self.pending.iter().map(|pending| pending.accepted);
        let pending: usize = pending.sum();
        pending <= RECORDS_ON_THEIR_WAY_FEW || 2 * waiting >= pending
    }

    /// Begins a turn. For a clock that was set back a little time stands still; one that was far
    /// ahead and was set right is followed, as that of another node that leads would be.
    pub fn begin_turn(&mut self, moment: DecisionContext) {
        let last = self.turn.moment.now;
        let is_set_right = moment.now.plus_ms(CLOCK_STANDS_MS) < last;
        let now = if is_set_right {
            moment.now
        } else {
            moment.now.max(last)
        };
        self.turn.moment = DecisionContext { now, ..moment };
        self.turn.terms_bytes = 0;
        self.turn.items = 0;
        self.turn.accepted = 0;
    }

    /// Settles orders that were left undecided when shards still had to agree on them; whether all
    /// are settled. Nothing else is decided before.
    pub fn settle(&mut self) -> Result<bool, Fatal> {
        while let Some(from) = self.unsettled_from
            && self.stint.is_some()
            && !self.turn_full()
        {
            let all = AllShards::new(&self.replica.shards);
            let next = all.settle(from, self.turn.moment.now);
            self.unsettled_from = next.as_ref().map(|(from, _)| *from);
            if let Some((_, records)) = next {
                self.accept_all(records)?;
            }
        }
        Ok(self.unsettled_from.is_none())
    }

    /// Whether the turn has accepted as much as one batch should hold.
    pub fn turn_full(&self) -> bool {
        self.turn.decided.len() >= BATCH_RECORDS_MAX
            || self.turn.items >= BATCH_ITEMS_MAX
            || self.turn.terms_bytes >= BATCH_TERMS_BYTES
    }

    /// Proposes what the turn holds, if it is full, and begins another at the same moment: what is
    /// asked at once may come to more than one entry should hold. Says whether it did.
    pub fn split_turn(&mut self) -> bool {
        let is_full = self.turn_full();
        if is_full {
            let moment = self.turn.moment;
            // What it has recorded vouches for all its answers.
            self.end_turn(false);
            self.begin_turn(moment);
        }
        is_full
    }

    /// Has the processor fetch what deciding these commands, each on the
    /// shard at its place, will look at.
    pub fn prefetch<'c>(&self, commands: impl Iterator<Item = (Place, &'c Command)>) {
        let mut ahead = Ahead::default();
        let all = AllShards::new(&self.replica.shards);
        for (place, command) in commands {
            all.look_ahead(place, command, &mut ahead);
        }
        ahead.fetch();
    }

    /// Decides one command of a client, which came to the shard at `place`.
    pub fn handle_command(&mut self, place: Place, command: &Command, to: R) -> Result<(), Fatal> {
        if self.stint.is_none() {
            self.effects.push(Effect::Reply {
                to,
                result: Err(Refusal::Unavailable),
            });
            return Ok(());
        }
        let (all, moment) = (AllShards::new(&self.replica.shards), &self.turn.moment);
        let decided = all.decide(place, command, moment);
        if let Command::Grab(grab) = command {
            all.count_attempts(place, grab, &decided, moment);
        }
        let result = match decided {
            Ok(Together::Records(records)) if !self.may_write(&records) => {
                Err(Refusal::Unavailable)
            }
            Ok(Together::Records(records)) => {
                let first = self.turn.decided.len();
                self.accept_all(records)?;
                let of_command = &self.turn.decided[first..];
                let terms_bytes = of_command.iter().map(|(_, record)| record.terms_bytes());
                self.turn.terms_bytes += terms_bytes.sum::<usize>();
                let all = AllShards::new(&self.replica.shards);
                Ok(all.answer_to(of_command, &self.turn.moment))
            }
            Ok(Together::Answer(answer)) => Ok(answer),
            Err(rejection) => Err(Refusal::Rejected(rejection)),
        };
        self.reply(to, result);
        Ok(())
    }

    /// What time alone brings about, a bounded bite of it: deadlines that have passed, even if the
    /// turn's time is `doubt_ms` too late.
    pub fn run_deadlines(&mut self, doubt_ms: u64) -> Result<(), Fatal> {
        if self.stint.is_none() || !self.settle()? {
            return Ok(());
        }
        // Units come back as fast as others buy: deadlines get as many records as commands did.
        let commands = self.turn.decided.len();
        let mut bite = match commands {
            ..FEW_RECORDS => EXPIRE_BITE_IDLE,
            _ => commands.clamp(EXPIRE_BITE, EXPIRE_BITE_IDLE),
        };
        let surely = UnixMs(self.turn.moment.now.0.saturating_sub(doubt_ms));
        // Each shard is the first in its turn, so that one with many deadlines does
        // not hold up the others for long.
        let (shards, first) = (self.shard_work.len(), self.first_due);
        for place in (first..shards).chain(0..first) {
            self.end_due(place_at(place), surely, &mut bite)?;
        }
        self.first_due = (first + 1) % shards;
        Ok(())
    }

    /// Ends orders that are due at a place by this time, whichever shards they are on.
    fn end_due(&mut self, place: Place, by: UnixMs, bite: &mut usize) -> Result<(), Fatal> {
        let now = self.turn.moment.now;
        while *bite > 0 {
            let Some(slot) = self.shard_mut(place)?.first_due(by) else {
                break;
            };
            let all = AllShards::new(&self.replica.shards);
            let records = all.end_due(place, slot, now);
            let items = records.iter().map(|(_, record)| record.item_count());
            *bite = bite.saturating_sub(items.sum::<usize>().max(1));
            self.accept_all(records)?;
        }
        Ok(())
    }

    /// Ends the turn: what it accepted becomes one batch, pending from now on. `lease` says whether
    /// now, after everything was decided, this node is sure to be the only one that decides:
    /// without it, what no record of this turn confirms is answered `unavailable`.
    pub fn end_turn(&mut self, lease: bool) {
        self.answer_unvouched(lease);
        if self.turn.decided.is_empty() {
            debug_assert!(
                self.turn.waiting.is_empty(),
                "nothing waits for a batch that is not"
            );
            return;
        }
        let Some(stint) = self.stint else { return };
        self.checkpoint();
        self.seq += 1;
        let me = Tag {
            stint,
            seq: self.seq,
        };
        let prev = self
            .pending
            .back()
            .map_or(self.replica.tail, |pending| pending.me);
        let decided = take(&mut self.turn.decided);
        self.effects.push(Effect::Propose {
            tag: me,
            bytes: Batch::encode_decided(me, prev, &decided),
        });
        self.pending.push_back(Pending {
            me,
            decided,
            accepted: self.turn.accepted,
            touched: self.replica.take_touched(),
            waiting: take(&mut self.turn.waiting),
        });
    }

    pub(super) fn shard_mut(&mut self, place: Place) -> Result<&mut Shard, Fatal> {
        let shard = self.replica.shard_mut(place);
        shard.map_err(|source| Fatal::Apply { index: 0, source })
    }

    /// Whether every node of the cluster can read these records.
    pub(super) fn may_write(&self, records: &Records) -> bool {
        let spoken = self.turn.moment.protocol;
        records
            .iter()
            .all(|(_, record)| record.protocol() <= spoken)
    }

    /// Accepts one change, which may have records of several shards, unless a node could not read
    /// it. What time brings about then stays due until all can.
    pub(super) fn accept_all(&mut self, mut records: Records) -> Result<(), Fatal> {
        if !self.may_write(&records) {
            return Ok(());
        }
        self.turn.accepted += usize::from(!records.is_empty());
        for (place, record) in records.drain(..) {
            apply(self.shard_mut(place)?, &record)?;
            self.turn.items += record.item_count();
            self.turn.decided.push((place, record));
        }
        Ok(())
    }

    /// Answers once everything decided so far is committed. A record of this very turn vouches for
    /// the answer; what was proposed before does not: it may be committed by another leader, who
    /// had sold on when this one still answered.
    fn reply(&mut self, to: R, result: Result<Answer, Refusal>) {
        if self.turn.decided.is_empty() {
            self.turn.unvouched.push((to, result));
        } else {
            self.turn.waiting.push(Effect::Reply { to, result });
        }
    }

    /// Answers what was decided before this turn had a record, if the lease or
    /// a later record vouches for it.
    fn answer_unvouched(&mut self, lease: bool) {
        for (to, result) in std::mem::take(&mut self.turn.unvouched) {
            if lease && let Some(latest) = self.pending.back_mut() {
                latest.waiting.push(Effect::Reply { to, result });
            } else if lease {
                self.effects.push(Effect::Reply { to, result });
            } else if !self.turn.decided.is_empty() {
                self.turn.waiting.push(Effect::Reply { to, result });
            } else {
                let result = Err(Refusal::Unavailable);
                self.effects.push(Effect::Reply { to, result });
            }
        }
    }

    /// Now and then what a turn decided on a shard ends with a digest that every replica asserts.
    fn checkpoint(&mut self) {
        for (place, _) in &self.turn.decided {
            self.shard_work[place.index()].records_since_checkpoint += 1;
        }
        let at = self.turn.moment.now;
        let shard_work = self.shard_work.iter_mut().zip(&self.replica.shards);
        for (place, (work, shard)) in shard_work.enumerate() {
            if work.records_since_checkpoint >= CHECKPOINT_RECORDS {
                work.records_since_checkpoint = 0;
                let digest = shard.digest();
                let checkpoint = Record::Checkpoint { digest, at };
                self.turn.decided.push((place_at(place), checkpoint));
            }
        }
    }

    /// The moment of the present turn.
    pub fn moment(&self) -> &DecisionContext {
        &self.turn.moment
    }
}

/// Takes what a turn has gathered, and leaves room for as much: the
/// next one is likely to be like it.
fn take<T>(gathered: &mut Vec<T>) -> Vec<T> {
    let room = gathered.len();
    std::mem::replace(gathered, Vec::with_capacity(room))
}

pub(super) fn place_at(index: usize) -> Place {
    Place(u8::try_from(index).expect("there are few shards"))
}

fn apply(shard: &mut Shard, record: &Record) -> Result<(), Fatal> {
    let applied = shard.apply(record);
    applied.map_err(|source| Fatal::Apply { index: 0, source })
}
