//! Keeps a node's background tasks on the node's runtime, regardless of which thread spawns them.

use std::future::poll_fn;
use std::pin::pin;

use tokio::runtime::Handle;

/// The runtime in which a node was started. Requests are served in other runtimes, and any task
/// that outlives a request must run in this one.
#[derive(Debug, Clone)]
pub(crate) struct NodeRuntime(Handle);

impl NodeRuntime {
    /// The current runtime.
    ///
    /// # Panics
    /// Outside a runtime.
    pub fn current() -> Self {
        NodeRuntime(Handle::current())
    }

    /// Runs `work`. Tasks that it spawns run in this runtime.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        let _entered = self.0.enter();
        work()
    }

    /// Awaits `work`. Tasks that it spawns run in this runtime.
    pub async fn enter_async<F: Future>(&self, work: F) -> F::Output {
        let mut work = pin!(work);
        poll_fn(|context| self.enter(|| work.as_mut().poll(context))).await
    }
}

#[cfg(test)]
mod tests {
    use std::thread::{self, ThreadId};

    use tokio::runtime::Builder;
    use tokio::task::yield_now;

    use super::*;
    use crate::base::runtime::spawn;

    async fn thread_of_a_task() -> ThreadId {
        let task = spawn(async { thread::current().id() });
        task.await.expect("a task")
    }

    #[test]
    fn tasks_spawned_by_a_request_run_in_the_node_runtime() {
        let runtime = || Builder::new_multi_thread().worker_threads(1).build();
        let (node, elsewhere) = (runtime().unwrap(), runtime().unwrap());
        let (node_runtime, own) =
            node.block_on(async { (NodeRuntime::current(), thread_of_a_task().await) });
        elsewhere.block_on(async move {
            let others = thread_of_a_task().await;
            assert_ne!(others, own);
            let begun = node_runtime.enter_async(async {
                yield_now().await;
                thread_of_a_task().await
            });
            assert_eq!(begun.await, own);
            let task = node_runtime.enter(|| spawn(async { thread::current().id() }));
            assert_eq!(task.await.expect("a task"), own);
            assert_eq!(thread_of_a_task().await, others);
        });
    }
}
