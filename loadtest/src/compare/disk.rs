//! Measures the raw disk: a 4 KiB write plus `fdatasync`, to a growing file and to a file that is
//! overwritten in place. It also waits for a calm disk before a round.
//!
//! The probe files are in the servers' data directory, so that they are on the same disk.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use super::quiet::{QuietWait, WaitResult};
use crate::error::LoadTestError;

/// The size of one write: one page, the smallest unit that a disk writes.
const WRITE_BYTES: usize = 4 << 10;

/// The content of one write.
const BLOCK: [u8; WRITE_BYTES] = [0x71; WRITE_BYTES];

/// The size of the file that is overwritten in place, in blocks.
const RECYCLED_BLOCKS: u64 = 256;

/// How long each file is probed. This is short compared with a measurement.
const PROBE_DURATION: Duration = Duration::from_millis(150);

/// A sync that takes this long shows a disturbed machine. A healthy disk needs far less, even a
/// rotating one. After a program has freed many gigabytes of memory, some syncs take 150 ms or
/// more.
pub const SLOW_SYNC: Duration = Duration::from_millis(50);

/// The wait before a round. Slow syncs can recur for over 30 s. The pauses keep the probe from
/// loading the disk, and are too short to hide a stall.
const CALM_WAIT: QuietWait = QuietWait {
    quiet_period: Duration::from_secs(3),
    timeout: Duration::from_mins(1),
    poll_interval: Duration::from_millis(10),
};

/// Median latencies of one write plus `fdatasync`, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
pub struct DiskLatency {
    /// When appending to a file.
    pub growing_us: u64,
    /// When overwriting existing blocks.
    pub recycled_us: u64,
}

/// Probes the disk that holds `directory`.
pub fn probe(directory: &Path) -> Result<DiskLatency, LoadTestError> {
    measure_latency(directory).map_err(|error| probe_error(directory, &error))
}

/// Waits until the disk that holds `directory` has had no [slow sync](SLOW_SYNC) for a few seconds.
pub fn wait_until_calm(directory: &Path, stop: &AtomicBool) -> Result<WaitResult, LoadTestError> {
    let failed = |error| probe_error(directory, &error);
    let mut file = tempfile::tempfile_in(directory).map_err(failed)?;

    CALM_WAIT.run(stop, || {
        let started = Instant::now();
        file.write_all(&BLOCK).and_then(|()| file.sync_data()).map_err(failed)?;
        Ok(started.elapsed() >= SLOW_SYNC)
    })
}

fn probe_error(directory: &Path, error: &io::Error) -> LoadTestError {
    LoadTestError::Server(format!("cannot probe the disk in {}: {error}", directory.display()))
}

/// Waits until the file system of `directory` has written all its changes, including deletions.
pub fn sync(directory: &Path) -> Result<(), LoadTestError> {
    File::open(directory).and_then(|handle| Ok(rustix::fs::syncfs(handle)?)).map_err(|error| {
        let directory = directory.display();
        LoadTestError::Server(format!("cannot sync the disk of {directory}: {error}"))
    })
}

fn measure_latency(directory: &Path) -> io::Result<DiskLatency> {
    let mut growing = tempfile::tempfile_in(directory)?;
    let growing_us = median(&mut growing, |file, _| file.write_all(&BLOCK))?;

    let mut recycled = tempfile::tempfile_in(directory)?;
    for _ in 0..RECYCLED_BLOCKS {
        recycled.write_all(&BLOCK)?;
    }
    recycled.sync_all()?;

    let recycled_us = median(&mut recycled, |file, round| {
        file.write_all_at(&BLOCK, round % RECYCLED_BLOCKS * WRITE_BYTES as u64)
    })?;

    Ok(DiskLatency { growing_us, recycled_us })
}

fn median(
    file: &mut File,
    mut write: impl FnMut(&mut File, u64) -> io::Result<()>,
) -> io::Result<u64> {
    let started = Instant::now();
    let mut times = Vec::new();
    while started.elapsed() < PROBE_DURATION {
        let write_started = Instant::now();
        write(file, times.len() as u64)?;
        file.sync_data()?;
        times.push(write_started.elapsed().as_micros() as u64);
    }

    times.sort_unstable();
    Ok(times[times.len() / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_takes_some_time() {
        let disk = probe(&std::env::temp_dir()).unwrap();
        // A tmpfs syncs in under a microsecond, so only an upper bound can be asserted.
        assert!(disk.growing_us < 60_000_000 && disk.recycled_us < 60_000_000);
    }

    #[test]
    fn the_error_names_a_missing_directory() {
        let error = probe(Path::new("/nowhere/at/all")).unwrap_err();
        assert!(error.to_string().contains("/nowhere/at/all"));
    }
}
