//! A job in which no actor depends on another: applying log entries, ending a batch, or loading and
//! saving a snapshot.

use std::sync::{Arc, Mutex, PoisonError};

use super::{Actors, RunQueue, ShardActor};
use crate::execution::executor::{Executor, Job, Step, extra_threads_for};
use crate::ids::ShardIndex;
use crate::shard::ShardMask;

/// Calls `work` on every actor whose `load` is above 0. `load_per_thread` is the minimum load that
/// justifies waking another thread. Returns the results in the order of the shards.
pub(crate) fn for_each<T: Send + 'static>(
    actors: &mut Actors,
    executor: &dyn Executor,
    load: impl Fn(&ShardActor) -> usize,
    load_per_thread: usize,
    work: impl Fn(&mut ShardActor) -> T + Send + Sync + 'static,
) -> Vec<T> {
    let busy: ShardMask =
        actors.iter().filter(|actor| load(actor) > 0).map(|actor| actor.index).collect();
    let extra_threads = extra_threads_for(actors.iter().map(|actor| load(actor)), load_per_thread);

    let job = Arc::new(ForEach {
        actors: RunQueue::new(actors, busy),
        work,
        results: Mutex::new(Vec::with_capacity(busy.len().into())),
    });
    executor.run(job.clone(), extra_threads);
    job.actors.drain_into(actors);

    let mut results = job.results.lock().unwrap_or_else(PoisonError::into_inner);
    results.sort_unstable_by_key(|(shard, _)| *shard);
    results.drain(..).map(|(_, result)| result).collect()
}

struct ForEach<F, T> {
    actors: RunQueue,
    work: F,
    results: Mutex<Vec<(ShardIndex, T)>>,
}

impl<F: Fn(&mut ShardActor) -> T + Send + Sync, T: Send> Job for ForEach<F, T> {
    fn step(&self, preferred: ShardIndex) -> Step {
        self.actors.step(preferred, |mut actor| {
            let result = (actor.index, (self.work)(&mut actor));
            self.results.lock().unwrap_or_else(PoisonError::into_inner).push(result);
            self.actors.finish(actor);
        })
    }
}
