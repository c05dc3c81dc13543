//! Resource usage of processes and disks, read from `/proc` and `/sys`. A value that the kernel
//! does not report is `None`, never zero.

use std::collections::BTreeMap;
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

/// The CPU time of each thread of process `pid` so far, in seconds, by thread id.
pub fn thread_cpu_seconds(pid: u32) -> BTreeMap<u32, f64> {
    let ticks_per_second = rustix::param::clock_ticks_per_second() as f64;
    thread_files(pid, "stat")
        .filter_map(|(id, stat)| Some((id, thread_ticks(&stat)? as f64 / ticks_per_second)))
        .collect()
}

/// The names of the threads of process `pid`.
pub fn thread_names(pid: u32) -> impl Iterator<Item = String> {
    thread_files(pid, "comm").map(|(_, name)| name.trim_end().to_owned())
}

/// Each thread's id, and the content of its file `name`. A thread that has just ended is left out.
fn thread_files(pid: u32, name: &str) -> impl Iterator<Item = (u32, String)> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.filter_map(move |thread| {
        let id = thread.file_name().to_str()?.parse().ok()?;
        Some((id, fs::read_to_string(thread.path().join(name)).ok()?))
    })
}

/// Sums utime, stime, cutime and cstime, fields 14 to 17 of `/proc/PID/stat`.
fn cpu_ticks(stat: &str) -> Option<u64> {
    sum_times(stat, 4)
}

/// Sums utime and stime. A thread's cutime and cstime are those of its whole process.
fn thread_ticks(stat: &str) -> Option<u64> {
    sum_times(stat, 2)
}

/// Sums `count` fields of a `stat` file, starting with utime. Fields are counted from the end of
/// the process name, which may contain spaces.
fn sum_times(stat: &str, count: usize) -> Option<u64> {
    let rest = &stat[stat.rfind(')')? + 1..];
    rest.split_whitespace().skip(11).take(count).map(|ticks| ticks.parse::<u64>().ok()).sum()
}

/// The time of all the machine's cores since boot, in clock ticks.
#[derive(Debug, Clone, Copy)]
pub struct MachineTicks {
    total: u64,
    /// The time in which the host of a virtual machine ran something else on a core that had work.
    steal: u64,
}

impl MachineTicks {
    /// Reads `/proc/stat`.
    pub fn now() -> Option<Self> {
        Self::parse(&fs::read_to_string("/proc/stat").ok()?)
    }

    /// The share of the machine's CPU time that the host has taken since this reading, in percent.
    /// `None` if no tick has passed.
    pub fn steal_percent_since(self) -> Option<f64> {
        self.steal_percent_until(Self::now()?)
    }

    fn steal_percent_until(self, end: Self) -> Option<f64> {
        let total = end.total.checked_sub(self.total).filter(|total| *total > 0)?;
        let steal = end.steal.checked_sub(self.steal)?;
        Some(100.0 * steal as f64 / total as f64)
    }

    /// Steal is the eighth time. The two that follow it are also part of the first two.
    fn parse(stat: &str) -> Option<Self> {
        let times: Vec<u64> = stat
            .strip_prefix("cpu ")?
            .split_whitespace()
            .take(8)
            .map_while(|ticks| ticks.parse().ok())
            .collect();
        Some(Self { total: times.iter().sum(), steal: *times.get(7)? })
    }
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
    fn a_thread_is_not_charged_for_the_children_of_its_process() {
        let stat = "12 (a) S 1 1 1 0 -1 4194560 1 2 3 4 100 20 3 4 20 0 9 0 5 6 7";
        assert_eq!(thread_ticks(stat), Some(120));
    }

    #[test]
    fn a_thread_is_found_by_its_name() {
        let finds_itself = || thread_names(std::process::id()).any(|name| name == "wanted");
        let thread = std::thread::Builder::new().name("wanted".to_owned()).spawn(finds_itself);
        assert!(thread.unwrap().join().unwrap());
    }

    #[test]
    fn steal_is_a_share_of_all_ticks_between_two_readings() {
        let start = MachineTicks::parse("cpu  100 0 50 800 10 0 5 35 70 0\ncpu0 1 2").unwrap();
        let end = MachineTicks::parse("cpu  200 0 70 830 10 0 5 85 99 0\ncpu0 1 2").unwrap();

        assert_eq!(start.steal_percent_until(end), Some(25.0));
        assert_eq!(start.steal_percent_until(start), None);
        assert!(MachineTicks::parse("cpu  100 0 50 800\ncpu0 1 2 3 4").is_none());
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
