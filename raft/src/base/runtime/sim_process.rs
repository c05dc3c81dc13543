//! Simulated processes. All tasks of a process can be killed at once, as by `kill -9`, or paused
//! while the clocks keep running, as by SIGSTOP.
//!
//! Invariant: a task belongs to the process of the task that spawned it. Outside a simulated
//! process, spawning is a plain `tokio::spawn`.

use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::Instant;

tokio::task_local! {
    static CURRENT: SimProcess;
}

/// One simulated process. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct SimProcess(Arc<ProcessState>);

#[derive(Debug, Default)]
struct ProcessState {
    paused: AtomicBool,
    dead: AtomicBool,
    tasks: Mutex<Vec<AbortHandle>>,
    /// The wakers of tasks that were polled while the process was paused.
    waiting: Mutex<Vec<Waker>>,
    /// When the process last resumed.
    resumed_at: Mutex<Option<Instant>>,
}

impl SimProcess {
    /// Spawns a task in this process from outside it, such as its first task.
    pub fn spawn<F>(&self, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.spawn_boxed(Box::pin(future))
    }

    fn spawn_boxed<T: Send + 'static>(&self, future: Boxed<T>) -> JoinHandle<T> {
        let process_task = ProcessTask {
            process: self.clone(),
            future: Box::pin(CURRENT.scope(self.clone(), future)),
        };
        let task = tokio::spawn(process_task);

        if self.0.dead.load(Ordering::Acquire) {
            task.abort();
        } else {
            let mut tasks = lock(&self.0.tasks);
            if tasks.len() >= 1024 && tasks.len().is_power_of_two() {
                tasks.retain(|task| !task.is_finished());
            }
            tasks.push(task.abort_handle());
        }
        task
    }

    /// Aborts all tasks.
    pub fn kill(&self) {
        self.0.dead.store(true, Ordering::Release);
        for task in lock(&self.0.tasks).drain(..) {
            task.abort();
        }
        self.resume();
    }

    /// Pauses all tasks.
    pub fn pause(&self) {
        self.0.paused.store(true, Ordering::Release);
    }

    /// Ends a pause.
    pub fn resume(&self) {
        self.0.paused.store(false, Ordering::Release);
        *lock(&self.0.resumed_at) = Some(Instant::now());
        let wakers = std::mem::take(&mut *lock(&self.0.waiting));
        wakers.into_iter().for_each(Waker::wake);
    }

    /// When the last pause ended, if there was one.
    pub(super) fn last_resumed_at(&self) -> Option<Instant> {
        *lock(&self.0.resumed_at)
    }

    /// The number of its tasks that have not ended.
    pub fn task_count(&self) -> usize {
        let tasks = lock(&self.0.tasks);
        tasks.iter().filter(|task| !task.is_finished()).count()
    }

    /// Whether it was not killed.
    pub fn is_alive(&self) -> bool {
        !self.0.dead.load(Ordering::Acquire)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The process that this task belongs to, in a simulation.
pub(super) fn current() -> Option<SimProcess> {
    CURRENT.try_with(SimProcess::clone).ok()
}

/// A boxed task. Boxing makes tokio's spawn code compile once per output type, rather than once for
/// each of several hundred future types.
type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Spawns a task that belongs to the same process as this one.
pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let future: Boxed<F::Output> = Box::pin(future);
    match CURRENT.try_with(SimProcess::clone) {
        Ok(process) => process.spawn_boxed(future),
        Err(_) => tokio::spawn(future),
    }
}

/// A task that runs only while its process does.
struct ProcessTask<T> {
    process: SimProcess,
    future: Boxed<T>,
}

impl<T> Future for ProcessTask<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        if self.process.0.paused.load(Ordering::Acquire) {
            lock(&self.process.0.waiting).push(context.waker().clone());
            return Poll::Pending;
        }
        self.future.as_mut().poll(context)
    }
}
