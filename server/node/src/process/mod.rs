//! What this process uses and may use, as Linux reports it in `/proc` and in the cgroup files.
//!
//! Invariant: a missing or malformed file gives `None`. So does a system other than Linux.

mod memory_limit;
pub mod stderr;

use std::fs;

pub(crate) use memory_limit::MemoryLimits;

/// The unit of the times in `/proc`. It is fixed on every architecture that qiang runs on.
const TICKS_PER_SECOND: f64 = 100.0;

/// The memory and the threads of this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProcessMemory {
    /// All resident memory, including the pages of the binary.
    pub(crate) resident_bytes: u64,
    /// The memory that no file backs, whether it is resident or swapped out.
    pub(crate) anonymous_bytes: u64,
    /// The size of the address space.
    pub(crate) virtual_bytes: u64,
    /// The writable part of the address space.
    pub(crate) data_bytes: u64,
    pub(crate) threads: u64,
}

impl ProcessMemory {
    pub(crate) fn read() -> Option<Self> {
        Self::parse(&fs::read_to_string("/proc/self/status").ok()?)
    }

    fn parse(status: &str) -> Option<Self> {
        let bytes = |name| Some(field(status, name)? << 10);
        let resident_bytes = bytes("VmRSS:")?;
        // Sandboxes such as gVisor do not split the resident memory.
        let anonymous_bytes = bytes("RssAnon:").unwrap_or(resident_bytes);
        Some(ProcessMemory {
            resident_bytes,
            anonymous_bytes: anonymous_bytes + bytes("VmSwap:").unwrap_or(0),
            virtual_bytes: bytes("VmSize:")?,
            data_bytes: bytes("VmData:")?,
            threads: field(status, "Threads:")?,
        })
    }
}

/// The CPU time and the start of this process.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct ProcessTimes {
    /// User and system time together.
    pub(crate) cpu_seconds: f64,
    /// In seconds of Unix time.
    pub(crate) started_at: f64,
}

impl ProcessTimes {
    pub(crate) fn read() -> Option<Self> {
        let booted_at = field(&fs::read_to_string("/proc/stat").ok()?, "btime")?;
        Self::parse(&fs::read_to_string("/proc/self/stat").ok()?, booted_at)
    }

    fn parse(stat: &str, booted_at: u64) -> Option<Self> {
        // The second field is the program's name in parentheses, which may contain anything.
        let (_, fields) = stat.rsplit_once(')')?;
        let seconds = |number: usize| {
            let ticks: u64 = fields.split_whitespace().nth(number - 3)?.parse().ok()?;
            Some(ticks as f64 / TICKS_PER_SECOND)
        };

        Some(ProcessTimes {
            cpu_seconds: seconds(14)? + seconds(15)?,
            started_at: booted_at as f64 + seconds(22)?,
        })
    }
}

/// The number of open file descriptors.
pub(crate) fn open_files() -> Option<u64> {
    let directory = "/proc/self/fd";
    // Since Linux 6.2 the directory's size is that number, so it need not be listed.
    match fs::metadata(directory).ok()?.len() {
        0 => Some(fs::read_dir(directory).ok()?.count() as u64),
        files => Some(files),
    }
}

/// The number after `name` at the start of a line.
fn field(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn swapped_memory_counts_as_used_and_the_binary_does_not() {
        let status = "VmSize:\t 900 kB\nVmRSS:\t 70 kB\nRssAnon:\t 40 kB\nVmData:\t 500 kB\n\
                      VmSwap:\t 2 kB\nThreads:\t9\n";
        let expected = ProcessMemory {
            resident_bytes: 70 << 10,
            anonymous_bytes: 42 << 10,
            virtual_bytes: 900 << 10,
            data_bytes: 500 << 10,
            threads: 9,
        };
        assert_eq!(ProcessMemory::parse(status), Some(expected));
        assert_eq!(ProcessMemory::parse("VmRSS: many"), None);
    }

    #[test]
    fn the_name_of_the_program_does_not_shift_the_times() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 80 0 0 0 150 25 0 0 20 0 9 0 250 1000 70";
        let expected = ProcessTimes { cpu_seconds: 1.75, started_at: 1_002.5 };
        assert_eq!(ProcessTimes::parse(stat, 1_000), Some(expected));
        assert_eq!(ProcessTimes::parse("7 (a) S", 1_000), None);
    }
}
