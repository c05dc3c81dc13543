//! The worker threads that serve connections. A connection stays on one thread, without work
//! stealing, so its data stays in one core's cache.
//!
//! Invariant: every worker has its own thread, so a stalled worker delays only its own connections.

// Work stealing was about 12 % slower with 1,024 connections. One thread for all connections
// lowered the refusal throughput by 25 %. Pinning threads and tuning the scheduler gained nothing.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::sleep;

/// The period of a dummy timer that runs while a worker has connections. tokio must wake a worker
/// whenever a new timer becomes the earliest one. The dummy timer is always earlier than a
/// request's timer, so requests do not cause these wake-ups.
const TICK: Duration = Duration::from_millis(50);

/// The workers of a node.
pub struct Workers(Vec<Worker>);

struct Worker {
    runtime: Handle,
    connections: watch::Sender<usize>,
}

/// A guard that adds one to a worker's connection count until it is dropped.
struct WorkerSlot(watch::Sender<usize>);

impl Workers {
    /// Creates one worker per runtime. Each runtime should have one thread.
    /// # Panics
    /// If `runtimes` is empty.
    pub fn new(runtimes: impl IntoIterator<Item = Handle>) -> Self {
        let worker = |runtime: Handle| {
            let (connections, count) = watch::channel(0);
            runtime.spawn(tick(count));
            Worker { runtime, connections }
        };
        let workers: Vec<Worker> = runtimes.into_iter().map(worker).collect();
        assert!(!workers.is_empty(), "connections need a worker");
        Workers(workers)
    }

    /// The number of workers.
    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// Runs `connection` on the worker with the fewest connections.
    pub(crate) fn spawn(&self, connection: impl Future<Output = ()> + Send + 'static) {
        let open = |worker: &&Worker| *worker.connections.borrow();
        let worker = self.0.iter().min_by_key(open).expect("there is at least one worker");

        let slot = WorkerSlot::on(worker);
        worker.runtime.spawn(async move {
            connection.await;
            drop(slot);
        });
    }
}

async fn tick(mut connections: watch::Receiver<usize>) {
    while connections.wait_for(|count| *count > 0).await.is_ok() {
        sleep(TICK).await;
    }
}

impl WorkerSlot {
    fn on(worker: &Worker) -> Self {
        worker.connections.send_modify(|count| *count += 1);
        WorkerSlot(worker.connections.clone())
    }
}

impl Drop for WorkerSlot {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::sync::mpsc;
    use std::thread;

    use tokio::runtime::{Builder, Runtime};
    use tokio::sync::oneshot;

    use super::*;

    fn runtime(name: &str) -> Runtime {
        let mut builder = Builder::new_multi_thread();
        let built = builder.worker_threads(1).thread_name(name).build();
        built.expect("a runtime")
    }

    #[test]
    fn a_connection_goes_to_the_worker_with_the_fewest_and_stays_there() {
        let runtimes = [runtime("first"), runtime("second")];
        let workers = Workers::new(runtimes.iter().map(|runtime| runtime.handle().clone()));
        let (seen, names) = mpsc::channel();
        let mut ends = Vec::new();
        let mut begin = |workers: &Workers| {
            let (end, ended) = oneshot::channel::<()>();
            let seen = seen.clone();
            workers.spawn(async move {
                let report_thread = |seen: &mpsc::Sender<String>| {
                    let name = thread::current().name().unwrap_or_default().to_owned();
                    seen.send(name).expect("the test listens");
                };
                report_thread(&seen);
                // A dropped sender also ends the connection.
                let _ = ended.await;
                report_thread(&seen);
            });
            ends.push(end);
            names.recv().expect("it began")
        };
        assert_eq!(begin(&workers), "first");
        assert_eq!(begin(&workers), "second");
        assert_eq!(begin(&workers), "first");
        // The second worker's connection ends, so that worker gets the next one.
        ends.remove(1).send(()).expect("it waits");
        assert_eq!(names.recv().expect("it ended"), "second");
        while *workers.0[1].connections.borrow() != 0 {
            thread::yield_now();
        }
        workers.spawn(async move {
            let name = thread::current().name().unwrap_or_default().to_owned();
            seen.send(name).expect("the test listens");
            pending::<()>().await;
        });
        assert_eq!(names.recv().expect("it began"), "second");
        let open: Vec<usize> =
            workers.0.iter().map(|worker| *worker.connections.borrow()).collect();
        assert_eq!(open, [2, 1]);
    }
}
