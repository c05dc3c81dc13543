//! Disks take up to a second for each sync, on all nodes or in one site. Then the leader dies, its
//! disk hangs, or all disks pause, again and again.
//!
//! Invariant: each time, both groups get a leader and a grab is granted. With syncs of up to 500
//! ms, that takes at most 15 s, and otherwise 30 s.

use std::time::Duration;

use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::Instant;

use super::{Layout, Run};
use crate::trace::Trace;

/// The time until sales resume with syncs of up to 500 ms, and with syncs of up to a second.
const RESUMED_WITHIN: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(30)];

/// The time between two faults. In it, a restarted node catches up, and the leadership may move.
const CALM: Duration = Duration::from_secs(20);

/// The time until a node calls its hanging disk stalled, and its repaired disk healthy.
const STALLED_WITHIN: Duration = Duration::from_secs(13);
const HEALTHY_WITHIN: Duration = Duration::from_secs(32);

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// The leader dies. Later, the disk of its successor hangs.
    LeaderDies,
    /// All disks pause for up to 12 s, so before or after the leader has lost its quorum.
    DisksPause,
    /// All disks pause once, for the whole length of the run.
    LongPause,
}

#[derive(Debug, Clone, Copy)]
enum Speed {
    /// Each sync on every node takes this many milliseconds.
    All(u64),
    /// Only the syncs of site b do.
    OneSite(u64),
    /// Each node has its own speed, which changes with each fault.
    Mixed,
}

#[derive(Debug, Clone, Copy)]
struct Case {
    layout: Layout,
    fault: Fault,
    speed: Speed,
}

impl Case {
    /// The numbers of layouts, faults and speeds have no common factor. So five consecutive seeds
    /// have each of them, and sixty have every combination.
    fn of(seed: u64) -> Self {
        let layout = match seed % 5 {
            0 => Layout::Spare,
            1 => Layout::Four,
            2 => Layout::Three,
            3 => Layout::Five,
            _ => Layout::Primary,
        };
        let fault = match seed % 3 {
            0 => Fault::LongPause,
            1 => Fault::LeaderDies,
            _ => Fault::DisksPause,
        };
        let speed = match seed % 4 {
            0 => Speed::OneSite(Random.random_range(300..=1_000)),
            1 => Speed::All(500),
            2 => Speed::All(1_000),
            _ => Speed::Mixed,
        };
        Case { layout, fault, speed }
    }

    fn resumed_within(self) -> Duration {
        match self.speed {
            Speed::All(..=500) | Speed::OneSite(..=500) => RESUMED_WITHIN[0],
            Speed::All(_) | Speed::OneSite(_) | Speed::Mixed => RESUMED_WITHIN[1],
        }
    }

    fn sync_time(self, id: u64) -> Duration {
        Duration::from_millis(match self.speed {
            Speed::All(ms) => ms,
            Speed::OneSite(ms) if [3, 4, 6].contains(&id) => ms,
            Speed::OneSite(_) => 0,
            Speed::Mixed => Random.random_range(0..=1_000),
        })
    }
}

/// Runs one seed, in which faults begin for `lasts`. There is at least one.
pub async fn play(seed: u64, lasts: Duration) -> Trace {
    let case = Case::of(seed);
    let faults = async |run: &mut Run| {
        run.sim.trace.note(format_args!("{case:?}"));
        run.slow_down(case);
        run.pass(Duration::from_millis(Random.random_range(2_000..6_000))).await?;
        let began = Instant::now();
        loop {
            run.survive(case, lasts).await?;
            if began.elapsed() + CALM >= lasts {
                return Ok(());
            }
            run.pass(CALM).await?;
        }
    };
    super::play(seed, case.layout, faults).await
}

impl Run {
    fn slow_down(&self, case: Case) {
        for id in self.sim.machines() {
            self.sim.stall_disk(id, case.sync_time(id));
        }
    }

    /// Injects the fault once, and waits for sales to resume.
    async fn survive(&mut self, case: Case, lasts: Duration) -> Result<(), String> {
        self.expect_sales(case, "the calm").await?;
        let pause = match case.fault {
            Fault::LeaderDies => return self.survive_leader(case).await,
            Fault::DisksPause => Duration::from_millis(Random.random_range(1_000..12_000)),
            Fault::LongPause => lasts,
        };
        for id in self.sim.machines() {
            self.sim.stall_disk(id, Duration::MAX);
        }
        self.pass(pause).await?;
        self.slow_down(case);
        self.expect_sales(case, "a pause of all disks").await
    }

    async fn survive_leader(&mut self, case: Case) -> Result<(), String> {
        let leader = self.leader_of("0").expect("sales have just resumed");
        self.sim.crash(leader);
        self.slow_down(case);
        self.expect_sales(case, "the leader's death").await?;
        self.sim.start(leader, false).await;
        self.pass(CALM).await?;
        self.survive_hanging_leader(case).await
    }

    /// The leader must hand over, although every other disk may be slow. If their syncs take over
    /// 500 ms, no successor may count as current. Sales must then continue through their disks.
    async fn survive_hanging_leader(&mut self, case: Case) -> Result<(), String> {
        self.expect_sales(case, "the calm").await?;
        let leader = self.leader_of("0").expect("sales have just resumed");
        self.sim.stall_disk(leader, Duration::MAX);
        let began = Instant::now();
        while self.leader_of("0").is_none_or(|id| id == leader) {
            if began.elapsed() > STALLED_WITHIN + case.resumed_within() {
                if case.resumed_within() == RESUMED_WITHIN[1] {
                    break;
                }
                return Err(format!("no node has replaced the stalled leader {leader}"));
            }
            self.step().await?;
        }
        self.expect_sales(case, "the stall of the leader").await?;
        self.slow_down(case);
        self.pass(HEALTHY_WITHIN).await
    }

    /// Waits until both groups have a leader, and an order that is sent from now on is granted.
    async fn expect_sales(&mut self, case: Case, after: &str) -> Result<(), String> {
        let (began, within) = (Instant::now(), case.resumed_within());
        loop {
            self.step().await?;
            let leaders = ["0", "meta"].map(|group| self.leader_of(group));
            let waited = began.elapsed();
            if self.buyers.last_granted_sent_at() > began && !leaders.contains(&None) {
                let note = format_args!("sales resume {waited:?} after {after}");
                self.sim.trace.note(note);
                return Ok(());
            }
            if waited >= within {
                return Err(format!(
                    "sales have not resumed {within:?} after {after}; the leaders are {leaders:?}"
                ));
            }
        }
    }
}
