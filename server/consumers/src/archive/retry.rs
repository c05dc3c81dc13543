//! What the archiver does after a failure.
//!
//! Invariant: only a usage error, a rejected token or a cluster that is too new for this binary
//! stops the archiver. It retries everything else.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::sleep;

use super::metrics::ArchiveMetrics;
use crate::program::Failure;
use crate::program::terminal::{print_stderr, print_warning};

/// The delay after a failure.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Counts and logs the archiver's failures.
pub(super) struct Retries {
    metrics: Arc<ArchiveMetrics>,
    /// The last reported failure. It is kept so that a repeated failure is reported only once.
    last_failure: Mutex<Option<String>>,
}

impl Retries {
    pub(super) fn new(metrics: Arc<ArchiveMetrics>) -> Self {
        Retries { metrics, last_failure: Mutex::default() }
    }

    /// Logs a failure and waits for `delay`. If a retry cannot help, returns the failure instead.
    pub(super) async fn tolerate(&self, failure: Failure, delay: Duration) -> Result<(), Failure> {
        if matches!(failure, Failure::Usage(_) | Failure::Unauthorised(_) | Failure::Outdated(_)) {
            return Err(failure);
        }

        self.report(&format!("{failure}; retrying"));
        sleep(delay).await;
        Ok(())
    }

    pub(super) fn report(&self, failure: &str) {
        self.metrics.on_failure();
        if self.replace_last_failure(Some(failure.to_owned())).as_deref() != Some(failure) {
            print_warning(failure);
        }
    }

    pub(super) fn report_unresponsive(&self, archive: &Path) {
        self.report(&format!(
            "the file system of {} does not respond, so nothing is archived. The archiver waits \
             until it responds, or until another volume is mounted there",
            archive.display()
        ));
    }

    pub(super) fn report_recovery(&self) {
        if self.replace_last_failure(None).is_some() {
            print_stderr("the archived log is up to date");
        }
    }

    fn replace_last_failure(&self, message: Option<String>) -> Option<String> {
        let mut last = self.last_failure.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *last, message)
    }
}
