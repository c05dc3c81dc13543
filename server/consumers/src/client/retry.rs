//! Retries a read of a feed for as long as the cluster is unavailable.
//!
//! Invariant: an outage is reported once, however many readers of the process it affects.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use crate::program::Failure;
use crate::program::terminal::print_warning;

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The current outage. It ends when no reader is retrying any more.
static OUTAGE: Mutex<Weak<()>> = Mutex::new(Weak::new());

/// Repeats `request` until it succeeds, or fails in a way that a retry cannot change.
pub(crate) async fn until_responds<T, F>(request: impl Fn() -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    let mut outage = None;
    loop {
        match request().await {
            Err(failure @ (Failure::Connect(_) | Failure::Server(_))) => {
                outage.get_or_insert_with(|| join_outage(&failure));
            }
            result => return result,
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

fn join_outage(failure: &Failure) -> Arc<()> {
    let mut current = OUTAGE.lock().unwrap_or_else(PoisonError::into_inner);
    current.upgrade().unwrap_or_else(|| {
        print_warning(format_args!("{failure}; retrying until the node responds"));
        let outage = Arc::new(());
        *current = Arc::downgrade(&outage);
        outage
    })
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_outage_is_retried_and_a_refusal_is_returned() {
        let failures = [Failure::Refused, Failure::Server, Failure::Connect];
        let left = RefCell::new(failures.to_vec());
        let request = || async { Err::<(), _>(left.borrow_mut().pop().unwrap()(String::new())) };
        assert!(matches!(until_responds(request).await, Err(Failure::Refused(_))));
    }
}
