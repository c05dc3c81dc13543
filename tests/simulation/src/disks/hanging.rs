//! The disk of a leader, a follower, a witness or a learner completes no sync. In some cases the
//! leadership then moves, so that the sick node must store a vote.
//!
//! Invariants, however long that lasts:
//! - It costs the other nodes' buyers at most a failover, and the meta group keeps a leader.
//! - No node collects waiting tasks, and the other nodes still compact their logs.
//! - A learner in the same site takes over the node's vote, as it would after its death.
//!
//! The constants below have the limits.

use std::time::Duration;

use qiang_raft::ClusterChange;
use qiang_storage::GroupId;
use tokio::time::Instant;

use super::Layout::{Five, Four, Primary, Spare, Three};
use super::{Layout, Run, WITNESS};
use crate::environment::machine::Process;
use crate::trace::Trace;

/// The longest pause in sales. It allows for a failover with a slow sync, and for the turn of the
/// buyers that the sick node takes.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The most grabs that may fail on the other nodes: those in flight when the leader changes.
const FAILURES_MAX: usize = 5;

/// The most tasks of the sick node. Each group has two queues of up to 256 appends.
const SICK_TASKS_MAX: usize = 1_400;

/// The most tasks of any other node.
const HEALTHY_TASKS_MAX: usize = 200;

/// The time after which a learner must have taken over the sick node's vote.
const REPLACED_WITHIN: Duration = Duration::from_mins(11);

/// The time in which the buyers cause several snapshots.
const COMPACTED_WITHIN: Duration = Duration::from_secs(45);

/// The sales log.
const SALES: GroupId = GroupId(0);

#[derive(Debug, Clone, Copy)]
struct Case {
    layout: Layout,
    /// The node whose disk hangs. Node 1 leads, and becomes a former leader.
    sick: u64,
    /// The node to which an operator then moves the leadership. The sick node must store that.
    next_leader: Option<u64>,
}

const fn case(layout: Layout, sick: u64, next_leader: Option<u64>) -> Case {
    Case { layout, sick, next_leader }
}

/// The first five cover each layout and each role.
const CASES: [Case; 18] = [
    case(Three, 1, None),
    case(Four, 3, None),
    case(Five, WITNESS, Some(2)),
    case(Primary, 1, None),
    case(Spare, 6, Some(2)),
    case(Three, 3, None),
    case(Three, WITNESS, None),
    case(Three, WITNESS, Some(3)),
    case(Four, 1, None),
    case(Four, 3, Some(2)),
    case(Five, 1, None),
    case(Five, 2, None),
    case(Five, WITNESS, None),
    case(Primary, 2, None),
    case(Primary, 3, Some(2)),
    case(Primary, 4, None),
    case(Spare, 1, None),
    case(Spare, 3, None),
];

/// Runs one seed, in which the disk hangs for `lasts`. Seed 1 has the first case.
pub async fn play(seed: u64, lasts: Duration) -> Trace {
    let case = CASES[usize::try_from(seed.wrapping_sub(1) % CASES.len() as u64).expect("an index")];
    super::play(seed, case.layout, async |run| run.hang(case, lasts).await).await
}

impl Run {
    async fn hang(&mut self, case: Case, lasts: Duration) -> Result<(), String> {
        self.sim.trace.note(format_args!("{case:?}"));
        self.pass(Duration::from_secs(2)).await?;

        self.sim.stall_disk(case.sick, Duration::MAX);
        if let Some(next) = case.next_leader {
            self.move_leader(next).await?;
        }

        let began = Instant::now();
        let (mut meta_led_at, mut tasks_max) = (began, 0);
        while began.elapsed() < lasts {
            self.step().await?;
            if self.leader_of("meta").is_some() {
                meta_led_at = Instant::now();
            }
            if meta_led_at.elapsed() > PAUSE_MAX {
                return Err(format!("the meta group had no leader for {PAUSE_MAX:?}"));
            }
            self.check_sales(case.sick)?;
            tasks_max = tasks_max.max(self.check_tasks(case.sick)?);
        }
        let note = format_args!("the sick node had up to {tasks_max} tasks");
        self.sim.trace.note(note);

        if case.layout == Three {
            self.check_removal_is_refused(case.sick).await?;
        }
        if lasts >= REPLACED_WITHIN {
            self.check_replacement(case)?;
        }
        if lasts >= COMPACTED_WITHIN {
            self.check_compaction(case.sick)?;
        }
        Ok(())
    }

    /// Without a healthy one of three nodes, every quorum would need the hanging disk.
    async fn check_removal_is_refused(&self, sick: u64) -> Result<(), String> {
        let node_id = if sick == WITNESS { 3 } else { WITNESS };
        let Process { life, node, .. } = self.sim.process(node_id).ok_or("it does not run")?;
        let force = false;
        let change = ClusterChange::Remove { node_id, force };
        let change = async move { node.admin().change_cluster(change).await };
        let result = format!("{:?}", life.spawn(change).await.expect("it is not killed"));
        if result.contains("without a quorum") {
            return Ok(());
        }
        Err(format!("the removal of node {node_id} gave {result}"))
    }

    fn check_replacement(&self, case: Case) -> Result<(), String> {
        let has_spare = case.sick == 3 && [Primary, Spare].contains(&case.layout);
        let (_, process) = &self.sim.processes()[0];
        let statuses = process.node.status().group_statuses();
        if has_spare && statuses.iter().any(|it| it.voters.contains(&case.sick)) {
            return Err("no learner has replaced the voter whose disk hangs".to_owned());
        }
        Ok(())
    }

    fn check_sales(&self, sick: u64) -> Result<(), String> {
        if self.buyers.last_granted_sent_at().elapsed() > PAUSE_MAX {
            return Err(format!("one hanging disk stops sales for {PAUSE_MAX:?}"));
        }
        let failures = self.buyers.failures_beside(sick);
        if failures > FAILURES_MAX {
            return Err(format!("{failures} grabs have failed on healthy nodes"));
        }
        Ok(())
    }

    /// Returns the sick node's number of tasks. Each request that waits is a task.
    fn check_tasks(&self, sick: u64) -> Result<usize, String> {
        let mut sick_tasks = 0;
        for (id, process) in self.sim.processes() {
            let tasks = process.life.task_count();
            let tasks_max = if id == sick {
                sick_tasks = tasks;
                SICK_TASKS_MAX
            } else {
                HEALTHY_TASKS_MAX
            };
            if tasks > tasks_max {
                return Err(format!("{tasks} tasks wait on node {id}"));
            }
        }
        Ok(sick_tasks)
    }

    /// Checks that the other nodes keep no entries in Raft's log for the sake of the sick one.
    fn check_compaction(&self, sick: u64) -> Result<(), String> {
        for (id, process) in self.sim.processes().iter().filter(|(id, _)| *id != sick) {
            let log = process.node.store().log(SALES);
            let log = log.map_err(|error| error.to_string())?;
            let purged = log.floor().map_or(0, |(floor, _)| floor);
            let last = log.last_index().unwrap_or(purged);
            if 2 * purged < last {
                return Err(format!("node {id} has purged {purged} of {last} entries"));
            }
        }
        Ok(())
    }
}
