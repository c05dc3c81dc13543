//! Finds how much memory this process may use. That is the lowest of its cgroup limits, the
//! machine's memory and its address space limits.

use std::fs;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

use super::{ProcessMemory, field};

/// The address space of one thread's stack. RocksDB's threads have 8 MiB, and most others 2 MiB.
const STACK_BYTES: u64 = 4 << 20;

/// An allowance for address space that mimalloc has reserved but not used. Under an address space
/// limit, mimalloc reserves blocks of this size. The free part of a block is not available to
/// RocksDB, and may be too fragmented for a large buffer.
const ALLOCATOR_SLACK_BYTES: u64 = 128 << 20;

/// The share of the remaining address space that the memory budget may use. It is below 100%,
/// because a buffer that grows by doubling takes more address space than memory.
const ADDRESS_SPACE_PERCENT: u64 = 75;

/// The limits that apply to this process. They can change while it runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[expect(clippy::struct_field_names, reason = "the unit comes last")]
pub(crate) struct MemoryLimits {
    /// The lowest limit of its cgroups and the machine.
    physical_bytes: Option<u64>,
    /// `ulimit -v`.
    virtual_bytes: Option<u64>,
    /// `ulimit -d`.
    data_bytes: Option<u64>,
}

impl MemoryLimits {
    pub(crate) fn read() -> Self {
        MemoryLimits {
            physical_bytes: physical_limit(Path::new("/")),
            virtual_bytes: getrlimit(Resource::As).current,
            data_bytes: getrlimit(Resource::Data).current,
        }
    }

    /// The most memory that the process can use for its data. Address space that holds code or
    /// stacks, or is only reserved, is not available.
    pub(crate) fn budget_bytes(self, memory: ProcessMemory) -> Option<u64> {
        let reserved = memory.threads * STACK_BYTES + ALLOCATOR_SLACK_BYTES;
        let unwritable = memory.virtual_bytes.saturating_sub(memory.data_bytes);
        let usable = |limit: Option<u64>, taken| {
            limit.map(|limit| limit.saturating_sub(taken) / 100 * ADDRESS_SPACE_PERCENT)
        };

        let limits = [
            self.physical_bytes,
            usable(self.virtual_bytes, reserved + unwritable),
            usable(self.data_bytes, reserved),
        ];
        limits.into_iter().flatten().min()
    }
}

/// The lowest of these values: the machine's memory, and the limits of this process's cgroup and of
/// its ancestors. `root` is the root of the file system.
fn physical_limit(root: &Path) -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(root.join(path)).unwrap_or_default();
    let machine = field(&read("proc/meminfo".as_ref()), "MemTotal:").map(|kib| kib << 10);
    let mut limits = Vec::from_iter(machine);

    for line in read("proc/self/cgroup".as_ref()).lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(cgroup)) = (fields.next(), fields.next()) else {
            continue;
        };

        let (mount, files): (&str, &[&str]) = if controllers.is_empty() {
            ("sys/fs/cgroup", &["memory.max", "memory.high"])
        } else if controllers.split(',').any(|name| name == "memory") {
            ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
        } else {
            continue;
        };

        // In a container, `/proc/self/cgroup` may show the path on the host, although the cgroup's
        // files are directly at the mount point. The last ancestor is the empty path, so the loop
        // reads those files too.
        for cgroup in Path::new(cgroup.trim_start_matches('/')).ancestors() {
            let directory = Path::new(mount).join(cgroup);
            // Without a limit, the file holds "max" or a huge number.
            let limit = |file: &&str| read(&directory.join(file)).trim().parse::<u64>().ok();
            limits.extend(files.iter().filter_map(limit));
        }
    }

    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit on a machine with 8,192 bytes, given `/proc/self/cgroup` and the cgroup files.
    fn limit_with(cgroups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("proc/meminfo", "MemTotal:    8 kB\nMemFree:    1 kB\n");
        write("proc/self/cgroup", cgroups);
        for (path, text) in files {
            write(&format!("sys/fs/cgroup/{path}"), text);
        }
        physical_limit(root.path())
    }

    #[test]
    fn the_lowest_limit_of_a_cgroup_v2_and_its_ancestors_applies() {
        let mut files = vec![("pod/node/memory.max", "max\n"), ("other/memory.max", "1")];
        assert_eq!(limit_with("0::/pod/node\n", &files), Some(8_192));
        files.push(("pod/memory.max", "5000\n"));
        assert_eq!(limit_with("0::/pod/node\n", &files), Some(5_000));
        files.push(("pod/node/memory.high", "4000\n"));
        assert_eq!(limit_with("0::/pod/node\n", &files), Some(4_000));
        assert_eq!(limit_with("0::/\n", &[("memory.max", "7\n")]), Some(7));
    }

    #[test]
    fn a_cgroup_v1_is_found_on_a_host_and_in_a_container() {
        let cgroups = "5:cpu,cpuacct:/x\n4:memory:/docker/abc\n0::/\n";
        let at = |file, limit| limit_with(cgroups, &[(file, limit)]);
        let own = "memory/docker/abc/memory.limit_in_bytes";
        assert_eq!(at(own, "5000\n"), Some(5_000));
        assert_eq!(at(own, "9223372036854771712\n"), Some(8_192));
        assert_eq!(at("memory/memory.limit_in_bytes", "600\n"), Some(600));
    }

    #[test]
    fn missing_and_malformed_files_are_no_limit() {
        assert_eq!(limit_with("nonsense\n0::/gone\n", &[]), Some(8_192));
        assert_eq!(physical_limit(tempfile::tempdir().unwrap().path()), None);
    }

    #[test]
    fn an_address_space_limit_counts_without_stacks_code_and_slack() {
        let memory = ProcessMemory {
            resident_bytes: 0,
            anonymous_bytes: 0,
            virtual_bytes: 300 << 20,
            data_bytes: 200 << 20,
            threads: 10,
        };
        let mut limits = MemoryLimits::default();
        assert_eq!(limits.budget_bytes(memory), None);
        limits.data_bytes = Some(500 << 20);
        assert_eq!(limits.budget_bytes(memory), Some((332 << 20) / 100 * 75));
        limits.virtual_bytes = Some(500 << 20);
        assert_eq!(limits.budget_bytes(memory), Some((232 << 20) / 100 * 75));
        limits.physical_bytes = Some(1 << 20);
        assert_eq!(limits.budget_bytes(memory), Some(1 << 20));
    }
}
