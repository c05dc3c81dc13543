//! Pins a server to one core, and the generator to the other cores.
//!
//! Invariant: only the calling thread's CPU affinity is changed, and it is restored afterwards. The
//! processes and threads that it starts in the meantime inherit the affinity and keep it.

use rustix::io::Errno;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::error::LoadTestError;

/// A share of the cores that this process may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cores {
    /// All of them.
    All,
    /// The first core.
    First,
    /// All cores except the first. If there is only one, it is shared.
    Others,
}

impl Cores {
    /// Runs `work` on these cores.
    ///
    /// # Errors
    /// `work` failed, or the affinity cannot be set.
    pub fn run<T>(
        self,
        work: impl FnOnce() -> Result<T, LoadTestError>,
    ) -> Result<T, LoadTestError> {
        if self == Cores::All {
            return work();
        }

        let failed = |error: Errno| {
            LoadTestError::Server(format!("cannot pin a process to a core: {error}"))
        };
        let allowed = sched_getaffinity(None).map_err(failed)?;

        let mut chosen = allowed;
        let mut cores = (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core));
        let first = cores.next().expect("this thread runs on a core");
        if self == Cores::First {
            cores.for_each(|core| chosen.unset(core));
        } else if allowed.count() > 1 {
            chosen.unset(first);
        }

        sched_setaffinity(None, &chosen).map_err(failed)?;
        let result = work();
        sched_setaffinity(None, &allowed).map_err(failed)?;
        result
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::compare::process::output_of;

    fn cores_of_a_new_process(cores: Cores) -> u32 {
        let mut nproc = Command::new("nproc");
        nproc.env_remove("OMP_NUM_THREADS");
        let output = cores.run(|| output_of(&mut nproc)).unwrap();
        output.trim().parse().unwrap()
    }

    #[test]
    fn a_process_inherits_its_share_of_the_cores() {
        let all = cores_of_a_new_process(Cores::All);
        assert_eq!(cores_of_a_new_process(Cores::First), 1);
        assert_eq!(cores_of_a_new_process(Cores::Others), (all - 1).max(1));
        assert_eq!(cores_of_a_new_process(Cores::All), all);
    }
}
