//! The lineage of a data directory whose cluster has never recorded generations.
//!
//! Invariant: the files are durable before the directory's format is raised. Afterwards, nothing
//! shows that their content had to be assumed.

use std::io;
use std::path::Path;

use qiang_engine::{UnixMs, codec};
use qiang_storage::{FIRST_INCARNATION, Identity};

use super::files::{KNOWLEDGE, QUORUM_TIMES, StateFile, replace};
use super::knowledge::Knowledge;
use super::quorum_times::QuorumTimes;
use crate::base::cluster::generation::Generation;
use crate::base::cluster::state::MetaState;
use crate::replication::clock::steady_time::latest_run;

/// Writes what such a cluster has left unrecorded. It can be repeated. Blocks on the disk.
pub fn store_implicit_lineage(
    dir: &Path,
    identity: &Identity,
    meta: &MetaState,
    now: UnixMs,
) -> io::Result<()> {
    // Assume a quorum for as long as the node has run, so that an idle copy does not win.
    let (_, recorded_times) = StateFile::open::<QuorumTimes>(dir, QUORUM_TIMES);
    if recorded_times.is_none()
        && identity.has_history
        && let Some(last_run) = latest_run(dir, now)
    {
        let mut assumed = QuorumTimes::default();
        assumed.add(UnixMs(0), last_run);
        replace(dir, QUORUM_TIMES, &codec::encode(&assumed))?;
    }

    // Without a generation, a recovery of long ago would look like one that has not sold yet.
    let (_, knowledge) = StateFile::open::<Knowledge>(dir, KNOWLEDGE);
    let mut knowledge = knowledge.unwrap_or_default();
    if identity.incarnation > FIRST_INCARNATION && meta.lineage.generation.is_none() {
        knowledge.adopt(&Generation::implicit(&identity.cluster_id, identity.incarnation));
    }

    // This write also syncs the directory.
    replace(dir, KNOWLEDGE, &codec::encode(&knowledge))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::quorum_times::tests::times;
    use super::*;

    fn identity(incarnation: u64) -> Identity {
        Identity { incarnation, has_history: true, ..Identity::new("sale", 1, 1) }
    }

    #[test]
    fn a_quorum_is_assumed_until_the_last_run_and_a_repetition_adds_none() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("steady-time"), "500\n").unwrap();

        for now in [UnixMs(1_000), UnixMs(2_000)] {
            store_implicit_lineage(dir.path(), &identity(1), &MetaState::default(), now).unwrap();
            let (_, stored) = StateFile::open::<QuorumTimes>(dir.path(), QUORUM_TIMES);
            assert_eq!(stored, Some(times(&[(0, 1_000)])));
        }
    }

    #[test]
    fn a_recovered_cluster_keeps_its_implicit_generation() {
        let dir = tempfile::tempdir().unwrap();
        store_implicit_lineage(dir.path(), &identity(2), &MetaState::default(), UnixMs(1)).unwrap();

        let (_, stored) = StateFile::open::<Knowledge>(dir.path(), KNOWLEDGE);
        assert_eq!(stored.unwrap().generation(), Some(&Generation::implicit("sale", 2)));
    }
}
