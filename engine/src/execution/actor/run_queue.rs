//! Holds the actors of a job while no thread is running them.
//!
//! Invariant: an actor is either in its slot or owned by exactly one thread. A thread may take an
//! actor in two cases: the thread has cleared the actor's `ready` bit, or the thread was the last
//! to reach the barrier at which the actor is parked.

use std::sync::atomic::{AtomicU16, Ordering};

use crossbeam::atomic::AtomicCell;
use crossbeam::utils::CachePadded;

use super::{Actors, ShardActor};
use crate::execution::executor::Step;
use crate::ids::ShardIndex;
use crate::limits::SHARDS;
use crate::shard::ShardMask;

pub(super) struct RunQueue {
    slots: [CachePadded<AtomicCell<Option<Box<ShardActor>>>>; SHARDS as usize],
    /// All actors in the queue, including those without work.
    present: ShardMask,
    /// Actors that a thread may take.
    ready: AtomicU16,
    /// Actors that have work left.
    unfinished: AtomicU16,
}

impl RunQueue {
    /// Moves the actors in. Those in `busy` have work.
    pub(super) fn new(actors: &mut Actors, busy: ShardMask) -> Self {
        let mut queue = RunQueue {
            slots: Default::default(),
            present: ShardMask::NONE,
            ready: AtomicU16::new(busy.0),
            unfinished: AtomicU16::new(busy.0),
        };

        for actor in actors.drain(..) {
            let index = actor.index;
            queue.present |= ShardMask::of(index);
            *queue.slots[index.index()] = AtomicCell::new(Some(actor));
        }
        queue
    }

    /// Moves the actors out again, after the job is done.
    pub(super) fn drain_into(&self, actors: &mut Actors) {
        let unfinished = self.unfinished.load(Ordering::Acquire);
        assert_eq!(unfinished, 0, "an executor finishes its job");
        actors.extend(self.present.iter().map(|index| self.take(index)));
    }

    /// Takes the first ready actor at or after `preferred` and passes it to `run`. `run` must
    /// [park](RunQueue::park) or [finish](RunQueue::finish) the actor.
    pub(super) fn step(&self, preferred: ShardIndex, run: impl FnOnce(Box<ShardActor>)) -> Step {
        loop {
            let ready = self.ready.load(Ordering::Relaxed);
            if ready == 0 {
                let is_done = self.unfinished.load(Ordering::Acquire) == 0;
                return if is_done { Step::Done } else { Step::Idle };
            }

            let start = u32::from(preferred.0);
            let found = (ready.rotate_right(start).trailing_zeros() + start) % u16::BITS;
            let index = ShardIndex(found as u8);
            let ShardMask(bit) = ShardMask::of(index);
            if self.ready.fetch_and(!bit, Ordering::Acquire) & bit != 0 {
                run(self.take(index));
                return Step::Ran(Some(index));
            }
        }
    }

    /// Puts an actor back without making it ready.
    pub(super) fn park(&self, actor: Box<ShardActor>) {
        self.slots[actor.index.index()].store(Some(actor));
    }

    pub(super) fn wake(&self, actors: ShardMask) {
        self.ready.fetch_or(actors.0, Ordering::Release);
    }

    /// Takes a parked actor.
    pub(super) fn take(&self, index: ShardIndex) -> Box<ShardActor> {
        self.slots[index.index()].take().expect("only one thread at a time may take an actor")
    }

    /// Puts back an actor that has no work left.
    pub(super) fn finish(&self, actor: Box<ShardActor>) {
        let ShardMask(bit) = ShardMask::of(actor.index);
        self.park(actor);
        self.unfinished.fetch_and(!bit, Ordering::Release);
    }
}
