//! Measures the raw disk: a 4 KiB write plus `fdatasync`, to a growing file and to a file that is
//! overwritten in place.
//!
//! The probe files are in the servers' data directory, so that they are on the same disk.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::error::LoadTestError;

/// The size of one write: one page, the smallest unit that a disk writes.
const WRITE_BYTES: usize = 4 << 10;

/// The size of the file that is overwritten in place, in blocks.
const RECYCLED_BLOCKS: u64 = 256;

/// How long each file is probed. This is short compared with a measurement.
const PROBE_DURATION: Duration = Duration::from_millis(150);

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
    measure_latency(directory).map_err(|error| {
        let directory = directory.display();
        LoadTestError::Server(format!("cannot probe the disk in {directory}: {error}"))
    })
}

/// Waits until the file system of `directory` has written all its changes, including deletions.
pub fn sync(directory: &Path) -> Result<(), LoadTestError> {
    File::open(directory).and_then(|handle| Ok(rustix::fs::syncfs(handle)?)).map_err(|error| {
        let directory = directory.display();
        LoadTestError::Server(format!("cannot sync the disk of {directory}: {error}"))
    })
}

fn measure_latency(directory: &Path) -> io::Result<DiskLatency> {
    let block = [0x71; WRITE_BYTES];
    let mut growing = tempfile::tempfile_in(directory)?;
    let growing_us = median(&mut growing, |file, _| file.write_all(&block))?;

    let mut recycled = tempfile::tempfile_in(directory)?;
    for _ in 0..RECYCLED_BLOCKS {
        recycled.write_all(&block)?;
    }
    recycled.sync_all()?;

    let recycled_us = median(&mut recycled, |file, round| {
        file.write_all_at(&block, round % RECYCLED_BLOCKS * WRITE_BYTES as u64)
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
