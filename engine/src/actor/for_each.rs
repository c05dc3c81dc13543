//! A job in which no actor depends on another: applying log entries, ending a turn, or loading and
//! saving a snapshot.

use std::sync::{Arc, Mutex, PoisonError};

use super::{Actors, RunQueue, ShardActor};
use crate::executor::{Executor, Job, Step, extra_threads_for};
use crate::ids::ShardIndex;
use crate::shard::ShardMask;

/// Calls `work` on every actor whose `load` is above 0. `load_per_thread` is the least load that
/// pays for waking a thread. If several actors fail, the error is that of the lowest shard.
pub(crate) fn for_each<E: Send + 'static>(
    actors: &mut Actors,
    executor: &dyn Executor,
    load: impl Fn(&ShardActor) -> usize,
    load_per_thread: usize,
    work: impl Fn(&mut ShardActor) -> Result<(), E> + Send + Sync + 'static,
) -> Result<(), E> {
    let busy = actors.iter().filter(|actor| load(actor) > 0);
    let busy: ShardMask = busy.map(|actor| actor.index).collect();
    let extra_threads = extra_threads_for(actors.iter().map(|actor| load(actor)), load_per_thread);
    let job = Arc::new(ForEach {
        actors: RunQueue::new(actors, busy),
        work,
        errors: Mutex::new(Vec::new()),
    });
    executor.run(job.clone(), extra_threads);
    job.actors.drain_into(actors);
    let mut errors = job.errors.lock().unwrap_or_else(PoisonError::into_inner);
    let first = errors.drain(..).min_by_key(|(shard, _)| *shard);
    first.map_or(Ok(()), |(_, error)| Err(error))
}

struct ForEach<F, E> {
    actors: RunQueue,
    work: F,
    errors: Mutex<Vec<(ShardIndex, E)>>,
}

impl<F, E> Job for ForEach<F, E>
where
    F: Fn(&mut ShardActor) -> Result<(), E> + Send + Sync,
    E: Send,
{
    fn step(&self, preferred: ShardIndex) -> Step {
        self.actors.step(preferred, |mut actor| {
            if let Err(error) = (self.work)(&mut actor) {
                let mut errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
                errors.push((actor.index, error));
            }
            self.actors.finish(actor);
        })
    }
}
