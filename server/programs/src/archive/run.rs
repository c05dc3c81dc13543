//! `qiang archive`: locks the archive, runs an archiver on it, and reports the progress. After a
//! loss of files, it starts over.
//!
//! Invariants:
//! - An archiver remembers nothing from before a loss, because the directory may now be another
//!   volume with other series.
//! - From a loss until the archive has caught up again, the reports make `qiang check` fail.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use qiang_api::request::route::SINK_NAME_CHARS_MAX;
use serde_json::json;
use tokio::time::sleep;

use super::archiver::{ArchiveOptions, Archiver};
use super::blocking;
use super::directory::ArchiveDir;
use super::loss::Loss;
use super::metrics::ArchiveMetrics;
use super::retry::{RETRY_AFTER, Retries};
use crate::client::Client;
use crate::program::{Failure, StopSignals, serve_metrics};

/// How often the archiver reports its progress to a node.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// How often the archiver looks for a loss. With the next report, `qiang check` shows one within
/// a few seconds, even if nothing is written.
const LOSS_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Writes the archive until the process receives a stop signal.
pub async fn run(options: ArchiveOptions, client: &Client) -> Result<(), Failure> {
    let mut stop = StopSignals::listen()?;
    let dir = ArchiveDir::create_and_lock(&options.dir)?;

    let metrics = Arc::new(ArchiveMetrics::new(options.base_interval));
    if let Some(address) = options.metrics {
        let metrics = metrics.clone();
        serve_metrics(address, move || metrics.page()).await?;
    }

    let report_periodically = async {
        loop {
            report_progress(&options.dir, client, &metrics).await;
            sleep(REPORT_INTERVAL).await;
        }
    };
    let fatal = tokio::select! {
        Err(fatal) = archive(dir, &options, client, &metrics) => fatal,
        never = report_periodically => never,
        () = stop.received() => return Ok(()),
    };

    // Another archiver may hold the new volume's lock, so a loss can end this one before a report.
    if metrics.has_loss() {
        report_progress(&options.dir, client, &metrics).await;
    }
    Err(fatal)
}

/// Runs one archiver after another, each until a loss.
async fn archive(
    dir: ArchiveDir,
    options: &ArchiveOptions,
    client: &Client,
    metrics: &ArchiveMetrics,
) -> Result<Infallible, Failure> {
    let retries = Retries::new(metrics);
    let mut dir = Arc::new(dir);

    loop {
        let loss = tokio::select! {
            Err(fatal) = Archiver::new(dir.clone(), options, client, metrics, &retries).run() => {
                return Err(fatal);
            }
            loss = wait_for_loss(&dir) => loss,
        };

        metrics.on_loss();
        retries.report(&format!(
            "cannot continue the archive: {loss}. The archiver starts over, as after a restart"
        ));

        unlock(dir).await;
        dir = Arc::new(lock_again(&options.dir, &retries).await?);
    }
}

async fn wait_for_loss(dir: &Arc<ArchiveDir>) -> Loss {
    loop {
        sleep(LOSS_CHECK_INTERVAL).await;

        let dir = dir.clone();
        if let Ok(Some(loss)) = blocking(move || Ok(dir.find_loss())).await {
            return loss;
        }
    }
}

/// Waits for the file operations of the stopped archiver, which cannot be cancelled. The next
/// archiver must list the files that they write, and their lock would exclude it.
async fn unlock(dir: Arc<ArchiveDir>) {
    while Arc::strong_count(&dir) > 1 {
        sleep(RETRY_AFTER).await;
    }
}

async fn lock_again(path: &Path, retries: &Retries<'_>) -> Result<ArchiveDir, Failure> {
    loop {
        let path = path.to_owned();
        match blocking(move || ArchiveDir::lock(&path)).await {
            Ok(dir) => return Ok(dir),
            Err(failure) => retries.tolerate(failure, RETRY_AFTER).await?,
        }
    }
}

/// Reports the archive's lag to a node, so that the cluster can show a stalled backup.
async fn report_progress(dir: &Path, client: &Client, metrics: &ArchiveMetrics) {
    let dir = std::path::absolute(dir).unwrap_or_default();
    let name: String = dir.to_string_lossy().chars().take(SINK_NAME_CHARS_MAX).collect();

    // A node keeps the latest progress that it has received, so a long lag would not take back the
    // reports from before a loss. `base_missing` does.
    let report = if metrics.has_loss() {
        Some(json!({"name": name, "base_missing": true}))
    } else {
        metrics.lag_ms().map(|lag_ms| json!({"name": name, "stalled_ms": lag_ms}))
    };

    if let Some(report) = report {
        // An older node lacks this route, and the archiver logs all other failures.
        drop(client.post("/v1/cluster/archivers", Some(&report)).await);
    }
}
