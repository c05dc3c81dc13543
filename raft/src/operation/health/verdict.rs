//! Decides whether a node sells, whether it is ready, and whether another node may be restarted.
//! The status, `check`, `raft wait`, `/readyz`, the metrics and the log all show the result of
//! [`Observations::verdict`].
//!
//! Invariant: if the disks of all serving nodes stall, those nodes stay ready. They still have the
//! data for product pages. If only some stall and that stops sales, no node is ready.

use qiang_storage::node_number;

use crate::base::health_state::{
    Cause, CommitBlock, DISK_FAILS, DiskHealth, IN_RECOVERY, NotSelling, PeerHealth,
};
use crate::replication::group::divergence_state::divergence_in;
use crate::replication::group::status::GroupStatus;

/// The name of the meta group in a [`GroupStatus`].
const META: &str = "meta";

const DRAINING: &str = "draining: the node is about to stop";

const DISKS: (Cause, &str) = (Cause::DiskStalled, "too few disks complete their writes");

/// What follows from the observations of one node.
#[derive(Debug, PartialEq, Eq)]
pub struct HealthVerdict {
    /// Why the node grants no new grabs. It is also set during a failover.
    pub not_selling: Option<NotSelling>,
    /// Whether the node leads, or directly reaches a leader, that commits writes.
    pub commits: bool,
    pub not_ready: Option<NotReady>,
    pub restart: RestartRisks,
}

/// Why a node should get no traffic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotReady {
    pub detail: String,
    /// The name of each shard or group that does not serve, with its reason.
    pub groups: Vec<(String, String)>,
}

impl From<String> for NotReady {
    fn from(detail: String) -> Self {
        NotReady { detail, groups: Vec::new() }
    }
}

/// Why the cluster cannot rely on a node while another one restarts.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RestartRisks {
    /// Why the node is not ready. A stalled disk counts even if the node stays ready for lack of a
    /// healthy one.
    pub problem: Option<String>,
    /// `None` if that is unknown, as for the next field.
    pub has_stalled_disk: Option<bool>,
    pub has_slow_disk: Option<bool>,
    /// The numbers of the members that do not respond to the node.
    pub silent_nodes: Vec<u64>,
}

/// Everything that the verdict on a node depends on.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Observations<'a> {
    pub node_id: u64,
    pub is_removed: bool,
    pub fault: Option<String>,
    pub fenced: Option<String>,
    pub is_in_recovery: bool,
    /// The shards, which are all alike, and then the meta group.
    pub groups: &'a [GroupStatus],
    pub awaits_other_dc: bool,
    pub is_draining: bool,
    pub catching_up: Option<String>,
    /// Whether the node has the data for product pages.
    pub has_data: bool,
    pub disk: DiskHealth,
    pub silent_nodes: Vec<u64>,
    /// Whether the leader has just answered a read, possibly through another node.
    pub is_relayed: bool,
    /// What the sales leader reports.
    pub commit_block: Option<CommitBlock>,
    /// Every member, including this node. A report has `reported_stop` instead.
    pub members: Vec<Member>,
    pub reported_stop: Option<&'a NotSelling>,
    pub is_memory_full: bool,
    pub are_disks_full: bool,
}

pub struct Member {
    pub id: u64,
    pub is_reached: bool,
    /// False for a witness, and for a node that is leaving.
    pub takes_traffic: bool,
    pub health: PeerHealth,
}

impl Observations<'_> {
    pub fn verdict(&self) -> HealthVerdict {
        let outside = self.why_outside();
        let mut not_selling =
            outside.as_ref().or(self.reported_stop).cloned().or_else(|| self.why_sales_stop());
        let cause = not_selling.as_ref().map(|stop| stop.cause);
        if self.is_relayed && cause == Some(Cause::NoLeader) {
            not_selling = None;
        }

        let not_ready = match outside {
            Some(outside) => Some(outside.detail.into()),
            None => self.why_not_ready(not_selling.as_ref()),
        };

        HealthVerdict {
            not_selling,
            commits: matches!(cause, None | Some(Cause::MemoryFull | Cause::DiskFull)),
            restart: self.restart_risks(not_ready.as_ref()),
            not_ready,
        }
    }

    /// The reasons for which a node takes no part in its cluster.
    fn why_outside(&self) -> Option<NotSelling> {
        let number = node_number(self.node_id);
        let mut stopped = self.groups.iter().filter_map(|group| group.stopped.as_deref());

        let mut cause = Cause::OutOfCluster;
        let detail = if self.is_removed {
            format!("node {number} was removed from the cluster: stop it")
        } else if let Some(fault) = &self.fault {
            cause = Cause::StorageFault;
            format!("the store accepts no more writes: {fault}")
        } else if let Some(fenced) = &self.fenced {
            format!("this node is out of the cluster: {fenced}")
        } else if self.is_in_recovery {
            IN_RECOVERY.to_owned()
        } else if let Some(divergence) = stopped.find_map(divergence_in) {
            format!("this node's log has diverged: {divergence}")
        } else if !self.groups.iter().any(|group| group.hosted && group.group == META) {
            format!(
                "this node waits to be added to its cluster, with `qiang raft add-node {number}`"
            )
        } else if self.awaits_other_dc {
            cause = Cause::OtherDc;
            "this node has not reached the other data centre since it started: start that data centre, or see `qiang status`".to_owned()
        } else {
            return None;
        };

        Some(NotSelling { cause, detail })
    }

    fn why_sales_stop(&self) -> Option<NotSelling> {
        let sales = self.groups.first()?;
        let stop = |cause, detail| Some(NotSelling { cause, detail });
        if let Some(stopped) = &sales.stopped {
            let number = node_number(self.node_id);
            let detail = format!("the shards of node {number} have stopped: {stopped}");
            return stop(Cause::ShardsStopped, detail);
        }

        let is_led = is_led(sales);
        // A leader sends heartbeats over its own connections, even if its peer port is closed.
        let is_silent = |id| self.silent_nodes.contains(&node_number(id));
        let commit_block = if sales.has_quorum { self.commit_block } else { None };

        let (cause, summary) = match commit_block {
            Some(CommitBlock::Disks) => DISKS,
            _ if !is_led && self.do_disks_block(&sales.voters) => DISKS,
            Some(CommitBlock::OtherDc) => (Cause::OtherDc, "grabs wait for the other data centre"),
            Some(CommitBlock::Unexplained) => (Cause::NoCommit, "the leader commits nothing"),
            // Following a new leader needs a sync, so this node cannot know whether there is one.
            _ if !is_led && self.disk.is_hanging => {
                (Cause::NoLeader, "this node cannot follow a leader")
            }
            _ if !is_led => (Cause::NoLeader, "no leader with a quorum accepts writes"),
            _ if sales.leader.is_some_and(is_silent) => {
                (Cause::NoLeader, "the leader does not respond to this node")
            }
            _ if self.is_memory_full => {
                return stop(Cause::MemoryFull, "the memory of a node is full".into());
            }
            _ if self.are_disks_full => {
                return stop(Cause::DiskFull, "too few nodes have disk space".into());
            }
            _ => return None,
        };

        match self.faults().as_slice() {
            [] => stop(cause, summary.to_owned()),
            faults => stop(cause, format!("{summary}: {}", faults.join(", and "))),
        }
    }

    /// Whether a majority of the voters runs, but only together with a blocked disk.
    fn do_disks_block(&self, voters: &[u64]) -> bool {
        let runs = |member: &&Member| voters.contains(&member.id) && member.runs();
        let running = || self.members.iter().filter(runs);
        let storing = running().filter(|member| !member.health.disk.is_blocked);
        2 * running().count() > voters.len() && 2 * storing.count() <= voters.len()
    }

    /// One clause for each kind of fault that a member has.
    fn faults(&self) -> Vec<String> {
        let clause = |has: fn(&Member) -> bool, before: &str, after: &str| {
            let numbers: Vec<String> = self
                .members
                .iter()
                .filter(|member| has(member))
                .map(|member| node_number(member.id).to_string())
                .collect();

            let nodes = match numbers.split_last()? {
                (only, []) => format!("node {only}"),
                (last, others) => format!("nodes {} and {last}", others.join(", ")),
            };
            Some(format!("{before}{nodes}{after}"))
        };

        let is_slow =
            |member: &Member| member.health.disk.is_slow && !member.health.disk.is_hanging;
        let clauses = [
            clause(|member| member.health.disk.is_hanging, "syncs hang on ", ""),
            clause(is_slow, "syncs are slow on ", ""),
            clause(|member| member.health.has_stopped_shards, "the shards of ", " have stopped"),
            clause(|member| !member.is_reached, "", " cannot be reached"),
        ];
        clauses.into_iter().flatten().collect()
    }

    fn why_not_ready(&self, stop: Option<&NotSelling>) -> Option<NotReady> {
        let is_stand_in = |member: &Member| {
            member.id != self.node_id
                && member.takes_traffic
                && member.runs()
                && !member.health.disk.is_failing()
        };
        let has_stand_in = self.members.iter().any(is_stand_in);
        let is_last_copy = !has_stand_in && self.has_data && self.disk.is_failing();

        let disks = || self.members.iter().map(|member| member.health.disk);
        let fails_requests = |stop: &&NotSelling| match stop.cause {
            // While disks are only slow, grabs may still commit in time.
            Cause::DiskStalled => {
                disks().any(|disk| disk.is_stalled) || !disks().any(|disk| disk.is_slow)
            }
            Cause::NoCommit => true,
            Cause::NoLeader => self.groups.first().is_some_and(is_led),
            // A primary ends its wait by itself, and a full cluster serves all but new grabs.
            _ => false,
        };

        let draining = self.is_draining.then(|| DRAINING.to_owned().into());
        if is_last_copy && stop.is_some_and(|stop| stop.cause == Cause::DiskStalled) {
            return draining;
        }
        if self.disk.is_stalled && has_stand_in {
            return Some(DISK_FAILS.to_owned().into());
        }

        // Restarting another node while this one catches up could stop sales.
        let behind = self.catching_up.as_ref();
        self.group_problems()
            .or_else(|| Some(stop.filter(fails_requests)?.detail.clone().into()))
            .or(draining)
            .or_else(|| Some(format!("this node is catching up: {}", behind?).into()))
    }

    fn group_problems(&self) -> Option<NotReady> {
        let problem = |group: &GroupStatus| {
            let reason = match &group.stopped {
                _ if !group.hosted => return None,
                Some(stopped) => format!("stopped: {stopped}"),
                None if !group.has_quorum => "no quorum".to_owned(),
                None if is_led(group) => return None,
                None => "its new leader has not applied everything yet".to_owned(),
            };
            Some((group.group.clone(), reason))
        };

        let (meta, shards) = self.groups.split_last()?;
        let sales = shards.iter().find_map(problem).map(|(_, reason)| format!("sales: {reason}"));
        let meta = problem(meta).map(|(_, reason)| format!("{META}: {reason}"));
        let problems: Vec<String> = sales.into_iter().chain(meta).collect();

        let count = problems.len();
        (count > 0).then(|| NotReady {
            detail: format!("{count} of 2 groups do not serve; {}", problems.join("; ")),
            groups: self.groups.iter().filter_map(problem).collect(),
        })
    }

    fn restart_risks(&self, not_ready: Option<&NotReady>) -> RestartRisks {
        let disk = self.disk;
        let problem = if disk.is_stalled {
            Some(DISK_FAILS)
        } else {
            not_ready.map(|not_ready| not_ready.detail.as_str())
        };

        RestartRisks {
            problem: problem.map(str::to_owned),
            has_stalled_disk: Some(disk.is_stalled),
            has_slow_disk: Some(disk.is_slow),
            silent_nodes: self.silent_nodes.clone(),
        }
    }
}

/// Whether the group has a quorum, and a leader that accepts writes.
fn is_led(group: &GroupStatus) -> bool {
    group.has_quorum && (group.deciding || !group.leads)
}

impl Member {
    fn runs(&self) -> bool {
        self.is_reached && !self.health.has_stopped_shards
    }
}

#[cfg(test)]
mod tests;
