//! The runtime abstraction: randomness, the wall clock and blocking work.
//!
//! All nondeterminism in this crate goes through this module. So a simulation of a whole cluster,
//! on one thread and with tokio's paused time, depends only on its seed. Outside a simulation, each
//! call uses the real system.

mod capacity;
mod channel;
mod injected_delays;
mod node_runtime;
mod sim_process;
mod tick;
pub mod watch;

use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::{Either, Ready, ready};
use openraft::Instant as _;
use openraft::OptionalSend;
use openraft::async_runtime::AsyncRuntime;
use openraft::impls::TokioRuntime;
use qiang_engine::UnixMs;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng, TryRng};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub(crate) use capacity::capacity;
pub(crate) use injected_delays::InjectedDelays;
pub(crate) use node_runtime::NodeRuntime;
pub use sim_process::{SimProcess, spawn};

/// The resolution of tokio's timers.
const TIMER_RESOLUTION: Duration = Duration::from_millis(1);

/// Maximum threads that [`blocking`] occupies: half of tokio's pool. Work that hangs on the disk
/// therefore leaves threads for the metrics.
const BLOCKING_THREADS_MAX: usize = 256;

thread_local! {
    /// The generator of a simulation's only thread.
    static SEEDED: RefCell<Option<SmallRng>> = const { RefCell::new(None) };
}

/// Starts simulation mode on this thread: all randomness derives from `seed`, and blocking work
/// runs inline. `None` ends simulation mode.
pub fn seed_this_thread(seed: Option<u64>) {
    SEEDED.with(|seeded| *seeded.borrow_mut() = seed.map(SmallRng::seed_from_u64));
}

pub(crate) fn is_simulated() -> bool {
    SEEDED.with(|seeded| seeded.borrow().is_some())
}

/// The source of randomness: the system's, or the simulation's.
#[derive(Debug, Clone, Copy, Default)]
pub struct Random;

impl TryRng for Random {
    type Error = !;

    fn try_next_u32(&mut self) -> Result<u32, !> {
        Ok(draw(Rng::next_u32, Rng::next_u32))
    }

    fn try_next_u64(&mut self) -> Result<u64, !> {
        Ok(draw(Rng::next_u64, Rng::next_u64))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), !> {
        for chunk in bytes.chunks_mut(8) {
            let drawn = self.next_u64().to_le_bytes();
            chunk.copy_from_slice(&drawn[..chunk.len()]);
        }
        Ok(())
    }
}

fn draw<T>(
    simulated: impl FnOnce(&mut SmallRng) -> T,
    system: impl FnOnce(&mut rand::rngs::ThreadRng) -> T,
) -> T {
    SEEDED.with(|seeded| match seeded.borrow_mut().as_mut() {
        Some(generator) => simulated(generator),
        None => system(&mut rand::rng()),
    })
}

/// A random number.
pub fn random_u64() -> u64 {
    Random.next_u64()
}

/// A random duration below `limit`.
pub(crate) fn random_below(limit: Duration) -> Duration {
    let micros = u64::try_from(limit.as_micros()).unwrap_or(u64::MAX).max(1);
    Duration::from_micros(Random.random_range(0..micros))
}

/// Runs `work`, which may block, without holding up the runtime.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    static THREADS: Semaphore = Semaphore::const_new(BLOCKING_THREADS_MAX);
    if is_simulated() {
        return Ok(work());
    }
    blocking_on(&THREADS, work).await
}

/// Runs `work` on one of `threads`. tokio's own queue would keep the work of every caller that has
/// given up, so a caller waits for its thread here.
async fn blocking_on<T: Send + 'static>(
    threads: &'static Semaphore,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let thread = threads.acquire().await.map_err(io::Error::other)?;
    let task = tokio::task::spawn_blocking(move || {
        let _thread = thread;
        work()
    });
    task.await.map_err(io::Error::other)
}

/// Like [`blocking`], for `work` that borrows from the calling task. The runtime's other tasks move
/// to another thread. The single-threaded runtime of a simulation or a test runs `work` inline.
pub(crate) async fn blocking_in_place<T>(work: impl FnOnce() -> T) -> T {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return work();
    }

    let result = tokio::task::block_in_place(work);
    // Return to the runtime's thread, so that only `work` runs in parallel with the other tasks.
    tokio::task::yield_now().await;
    result
}

/// Starts `work`, which may block, and does not wait for it. In a simulation or outside a runtime,
/// `work` runs inline.
pub fn in_background(work: impl FnOnce() + Send + 'static) {
    match Handle::try_current() {
        Ok(runtime) if !is_simulated() => drop(runtime.spawn_blocking(work)),
        _ => work(),
    }
}

/// Yields to all ready tasks, so that their messages can be sent in one batch.
pub(crate) async fn yield_to_others() {
    tokio::task::yield_now().await;
}

/// Sleeps for `duration`. Outside a simulation, the wake-up is aligned to the next timer tick.
pub async fn sleep_to_tick(duration: Duration) {
    let wait = if is_simulated() { duration } else { tick::align_to_tick(duration) };
    tokio::time::sleep(wait).await;
}

/// The wall clock of one node.
#[derive(Debug, Clone, Default)]
pub struct Clock(Option<Arc<SimulatedClock>>);

#[derive(Debug)]
struct SimulatedClock {
    began: Instant,
    began_at: UnixMs,
    ahead_ms: AtomicI64,
}

impl Clock {
    /// A simulated clock that follows tokio's time and reads `began_at` at the instant `began`.
    pub fn simulated(began: Instant, began_at: UnixMs) -> Self {
        Clock(Some(Arc::new(SimulatedClock { began, began_at, ahead_ms: AtomicI64::new(0) })))
    }

    /// Sets the skew of a simulated clock, in milliseconds. It has no effect on a real clock.
    pub fn set_ahead_ms(&self, ahead_ms: i64) {
        if let Some(simulated) = &self.0 {
            simulated.ahead_ms.store(ahead_ms, Ordering::Relaxed);
        }
    }

    pub fn now(&self) -> UnixMs {
        let Some(simulated) = &self.0 else {
            return wall_clock();
        };

        let elapsed = u64::try_from(simulated.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let ahead_ms = simulated.ahead_ms.load(Ordering::Relaxed);
        UnixMs((simulated.began_at.0 + elapsed).saturating_add_signed(ahead_ms))
    }
}

/// The system's wall clock.
fn wall_clock() -> UnixMs {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    UnixMs(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
}

/// The async runtime for openraft: tokio with this module's randomness and timers.
#[derive(Debug)]
pub struct Runtime(TokioRuntime);

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = Either<Ready<()>, <TokioRuntime as AsyncRuntime>::Sleep>;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> =
        <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = Random;
    type Mpsc = channel::DelayedMpsc;
    type Watch = watch::OrderedWatch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Either::Right(TokioRuntime::sleep(duration))
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        // openraft waits one microsecond to batch disk completions. A real timer would round that
        // wait up, and add a millisecond to every commit.
        let wait = deadline.saturating_duration_since(Self::Instant::now());
        if wait < TIMER_RESOLUTION && !is_simulated() {
            return Either::Left(ready(()));
        }
        Either::Right(TokioRuntime::sleep_until(deadline))
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Random {
        Random
    }

    fn new(threads: usize) -> Self {
        Runtime(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn work_that_is_given_up_behind_a_hanging_thread_is_freed_at_once() {
        static THREADS: Semaphore = Semaphore::const_new(1);
        let (release, hang) = channel::<()>();
        let hanging = blocking_on(&THREADS, move || hang.recv());
        assert!(hanging.now_or_never().is_none());
        let (ran, has_run) = channel();
        let given_up = blocking_on(&THREADS, move || ran.send(()));
        assert!(given_up.now_or_never().is_none());
        assert!(has_run.recv().is_err(), "the work was dropped, and not run");
        drop(release);
        assert_eq!(blocking_on(&THREADS, || 7).await.expect("no panic"), 7);
    }
}
