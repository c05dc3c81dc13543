//! The size of TigerBeetle's grid cache. Its help advises all memory, less 3 GiB for the replica
//! and 1 GiB for the system.
//!
//! Invariant: all replicas together fit in the memory that was available.

use std::fs;

use crate::error::LoadTestError;
use crate::usage::field;

const GIB: u64 = 1 << 30;

/// The memory of a replica besides its cache.
const REPLICA_GIB: u64 = 3;

/// The memory that is left to the system and the load.
const SYSTEM_GIB: u64 = 1;

/// TigerBeetle's default.
const CACHE_GIB_MIN: u64 = 1;

/// A replica initializes its whole cache when it starts. On a large machine, every round would
/// wait long for that.
const CACHE_GIB_MAX: u64 = 8;

/// The available memory of the machine, or the container's limit if that is lower.
pub fn available_bytes() -> u64 {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let machine = field(&read("/proc/meminfo"), "MemAvailable:").unwrap_or(0) * 1024;
    let container = read("/sys/fs/cgroup/memory.max").trim().parse();
    machine.min(container.unwrap_or(u64::MAX))
}

/// The cache of each replica.
pub fn cache_gib(available_bytes: u64, replicas: u64) -> Result<u64, LoadTestError> {
    let available_gib = available_bytes / GIB;
    let needed_gib = SYSTEM_GIB + replicas * (REPLICA_GIB + CACHE_GIB_MIN);
    if available_gib < needed_gib {
        return Err(LoadTestError::Server(format!(
            "{replicas} replicas of TigerBeetle need {needed_gib} GiB of memory, but only {available_gib} GiB are available"
        )));
    }

    Ok(((available_gib - SYSTEM_GIB) / replicas - REPLICA_GIB).min(CACHE_GIB_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_replicas_share_the_available_memory() {
        let caches = [13, 22, 256].map(|gib| cache_gib(gib * GIB, 3).unwrap());
        assert_eq!(caches, [1, 4, 8]);
    }

    #[test]
    fn too_little_memory_is_an_error() {
        let error = cache_gib(13 * GIB - 1, 3).unwrap_err().to_string();
        assert!(error.contains("need 13 GiB"), "{error}");
    }
}
