//! Resource usage of processes and disks, read from `/proc` and `/sys`. A value that the kernel
//! does not report is `None`, never zero.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The sector size in the kernel's block statistics, regardless of the disk's real sector size.
const SECTOR_BYTES: u64 = 512;

/// Bytes that all processes have written since boot to the disk that holds `path`. `None` if the
/// file system has no block device.
///
/// The per-process counter (`write_bytes` in `/proc/PID/io`) is not usable. It charges a whole
/// folio for each rewritten page, which is up to 2 MiB for a write of a few bytes on file systems
/// with large folios.
pub fn disk_written_bytes(path: &Path) -> Option<u64> {
    let device = fs::metadata(path).ok()?.dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let stat = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?;
    sectors_written(&stat).map(|sectors| sectors * SECTOR_BYTES)
}

/// Parses the sectors written, the seventh field of a block device's `stat` file.
fn sectors_written(stat: &str) -> Option<u64> {
    stat.split_whitespace().nth(6)?.parse().ok()
}

/// The resource usage of a process so far.
#[derive(Debug, Clone, Copy, PartialEq, Default, serde::Serialize)]
pub struct ProcessUsage {
    /// CPU time in seconds: user, system, and that of exited children.
    pub cpu_seconds: f64,
    /// Resident memory, in bytes.
    pub resident_bytes: u64,
}

impl ProcessUsage {
    /// The usage of this process.
    pub fn own() -> Option<Self> {
        Self::of(std::process::id())
    }

    /// The usage of process `pid`. `None` if it does not exist or `/proc` is missing.
    pub fn of(pid: u32) -> Option<Self> {
        let proc_dir = format!("/proc/{pid}");
        let proc_dir = Path::new(&proc_dir);
        let read = |name: &str| fs::read_to_string(proc_dir.join(name)).ok();
        let ticks = rustix::param::clock_ticks_per_second() as f64;
        Some(Self {
            cpu_seconds: cpu_ticks(&read("stat")?)? as f64 / ticks,
            resident_bytes: field(&read("status")?, "VmRSS:")? * 1024,
        })
    }

    /// The total usage of several processes.
    pub fn of_all(pids: &[u32]) -> Option<Self> {
        let mut all = Self::default();
        for pid in pids {
            let one = Self::of(*pid)?;
            all.cpu_seconds += one.cpu_seconds;
            all.resident_bytes += one.resident_bytes;
        }
        Some(all)
    }
}

/// Sums utime, stime, cutime and cstime, fields 14 to 17 of `/proc/PID/stat`. Fields are counted
/// from the end of the process name, which may contain spaces.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let rest = &stat[stat.rfind(')')? + 1..];
    rest.split_whitespace().skip(11).take(4).map(|ticks| ticks.parse::<u64>().ok()).sum()
}

/// The number that follows `name` at the start of a line.
pub(crate) fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_ticks_are_parsed_for_any_process_name() {
        let stat = "12 (a ) b) S 1 1 1 0 -1 4194560 1 2 3 4 100 20 3 4 20 0 9 0 5 6 7";
        assert_eq!(cpu_ticks(stat), Some(127));
        assert_eq!(cpu_ticks("12 (a) S 1"), Some(0));
        assert_eq!(cpu_ticks("nothing"), None);
    }

    #[test]
    fn sectors_are_found_in_a_devices_counts() {
        let stat = " 1152307 23767 49437490 2599892 1373390 108820 227379400 607365 0 1 2 3";
        assert_eq!(sectors_written(stat), Some(227_379_400));
        assert_eq!(sectors_written(""), None);
    }

    #[test]
    fn this_process_uses_memory() {
        let usage = ProcessUsage::own().unwrap();
        assert!(usage.resident_bytes > 100_000);
        assert_eq!(ProcessUsage::of(u32::MAX), None);
    }
}
