//! `qiang archive`: locks the archive, runs an archiver on it, and reports the progress. After a
//! loss, it starts over.
//!
//! Invariants:
//! - Progress is reported only while the archive's absolute path has the newest base backup, and
//!   every later segment that the archiver has written or verified. From a loss until the archive
//!   has caught up again, the reports make `qiang check` fail.
//! - After a loss, the archiver relies on no file that it has seen before, because the path may now
//!   lead to another volume with other series.
//! - The calling thread never touches the archive, so it keeps reporting while the volume hangs.

use std::sync::Arc;
use std::time::Duration;

use qiang_api::request::route::SINK_NAME_CHARS_MAX;
use serde_json::json;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::archiver::{ArchiveOptions, Archiver, Context};
use super::directory::ArchiveDir;
use super::retry::RETRY_AFTER;
use super::watch::{wait_for_lock, wait_for_loss};
use super::{FILE_TIMEOUT, blocking};
use crate::client::Client;
use crate::program::{Failure, StopSignals, serve_metrics};

/// How often the archiver reports its progress to a node.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// Writes the archive until the process receives a stop signal.
pub async fn run(mut options: ArchiveOptions, client: &Client) -> Result<(), Failure> {
    let mut stop = StopSignals::listen()?;

    // A relative path would not show a volume that is mounted over the working directory.
    options.dir = std::path::absolute(&options.dir).map_err(|error| {
        Failure::Usage(format!("cannot resolve {}: {error}", options.dir.display()))
    })?;
    let path = options.dir.clone();
    let locked = timeout(FILE_TIMEOUT, blocking(move || ArchiveDir::create_and_lock(&path))).await;
    let dir = locked.ok().transpose()?;

    let context = Arc::new(Context::new(options, client.clone()));
    if let Some(address) = context.options.metrics {
        let metrics = context.metrics.clone();
        serve_metrics(address, move || metrics.page()).await?;
    }

    let cancel = watch::Sender::new(());
    let result = tokio::select! {
        Err(fatal) = archive(dir, &context, &cancel) => Err(fatal),
        never = report_periodically(&context) => match never {},
        () = stop.received() => Ok(()),
    };

    // The archiver's thread uses this thread's runtime, so it should end first.
    cancel.send_replace(());
    let _ = timeout(FILE_TIMEOUT, cancel.closed()).await;
    result
}

/// Runs one archiver after another, each until a loss. `locked` is `None` if the file system did
/// not respond at the start.
async fn archive(
    mut locked: Option<ArchiveDir>,
    context: &Arc<Context>,
    cancel: &watch::Sender<()>,
) -> Result<!, Failure> {
    if locked.is_none() {
        context.metrics.on_loss();
    }

    loop {
        let dir = Arc::new(match locked.take() {
            Some(dir) => dir,
            None => wait_for_lock(&context.options.dir, &context.retries).await,
        });

        let loss = tokio::select! {
            Err(fatal) = run_archiver(dir.clone(), context.clone(), cancel.subscribe()) => {
                return Err(fatal);
            }
            loss = wait_for_loss(&dir) => loss,
        };

        cancel.send_replace(());
        context.metrics.on_loss();
        context.retries.report(&format!(
            "cannot continue the archive: {loss}. The archiver starts over, as after a restart"
        ));

        // The lock of a hung volume cannot be released, but it does not exclude the next volume.
        let _ = timeout(RETRY_AFTER, blocking(move || dir.unlock())).await;
    }
}

/// Runs an archiver until it fails or is cancelled. It gets its own thread, because it holds open
/// files, and even closing a file blocks while its volume hangs.
async fn run_archiver(
    dir: Arc<ArchiveDir>,
    context: Arc<Context>,
    mut cancelled: watch::Receiver<()>,
) -> Result<(), Failure> {
    let runtime = Handle::current();
    blocking(move || {
        runtime.block_on(async {
            tokio::select! {
                biased;
                _ = cancelled.changed() => Ok(()),
                Err(fatal) = Box::pin(Archiver::new(dir, &context).run()) => Err(fatal),
            }
        })
    })
    .await
}

/// Reports the archive's lag to a node, so that the cluster can show a stalled backup.
async fn report_periodically(context: &Context) -> ! {
    let dir = context.options.dir.to_string_lossy();
    let name: String = dir.chars().take(SINK_NAME_CHARS_MAX).collect();

    loop {
        // A node keeps the latest progress that it has received, so a long lag would not take back
        // the reports from before a loss. `base_missing` does.
        let report = if context.metrics.is_failing() {
            Some(json!({"name": name, "base_missing": true}))
        } else {
            context.metrics.lag_ms().map(|lag_ms| json!({"name": name, "stalled_ms": lag_ms}))
        };

        if let Some(report) = report {
            // The archiver logs the failures of its other requests, which have the same causes.
            drop(context.client.post("/v1/cluster/archivers", Some(&report)).await);
        }

        sleep(REPORT_INTERVAL).await;
    }
}
