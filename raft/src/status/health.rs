//! Decides whether a node sells and whether it is ready, and gives the reason if not. The status,
//! `/readyz`, the metrics and the log all get their answer from [`Facts::verdict`].
//!
//! Invariant: if the disks of all serving nodes stall, those nodes stay ready. They still have the
//! data for product pages. If only some stall and that stops sales, no node is ready.

use std::sync::PoisonError;
use std::time::Duration;

use qiang_engine::protocol;
use qiang_engine::routing::SHARDS;
use qiang_storage::node_number;
use tokio::time::Instant;

use super::Reporter;
use crate::cluster::member::{Duty, Member};
use crate::group::divergence_state::divergence_in;
use crate::group::status::GroupStatus;
use crate::health::{Cause, CommitBlock, DiskHealth, NodeHealth, NotSelling, PeerHealth};
use crate::log::group_id::SALES_GROUP;
use crate::messages::{NodeReport, SiteStatus};

/// The name of the meta group in a [`GroupStatus`].
const META: &str = "meta";

/// The reason of a node whose disk is stalled. Before their protocol has a field for it, reports
/// give it as the reason for catching up, which older nodes understand.
pub(super) const DISK_FAILS: &str = "its disk is stalled";

/// The same for a disk that is blocked, but not stalled.
pub(super) const DISK_WAITS: &str = "a sync on its disk has waited for seconds";

/// How long a successful probe shows that requests reach the leader. Probes are a second apart.
const PROBE_VALID_FOR: Duration = Duration::from_secs(2);

/// Why a node should get no traffic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotReady {
    pub detail: String,
    /// The name of each shard or group that does not serve, with its reason.
    pub groups: Vec<(String, String)>,
}

impl From<String> for NotReady {
    fn from(detail: String) -> Self {
        let groups = Vec::new();
        NotReady { detail, groups }
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Verdict {
    not_selling: Option<NotSelling>,
    not_ready: Option<NotReady>,
}

/// Everything that the verdict depends on.
#[derive(Default)]
struct Facts<'a> {
    node_id: u64,
    is_removed: bool,
    fault: Option<String>,
    fenced: Option<String>,
    groups: &'a [GroupStatus],
    awaits_other_dc: bool,
    is_draining: bool,
    catching_up: Option<String>,
    disk: DiskHealth,
    /// What the sales leader reports.
    commit_block: Option<CommitBlock>,
    /// Every member, including this node.
    members: Vec<MemberFacts>,
    others: Others,
    /// The budget that makes the cluster refuse new grabs.
    full: Option<Cause>,
}

struct MemberFacts {
    id: u64,
    is_reached: bool,
    health: PeerHealth,
}

/// Whether another node can take this node's traffic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Others {
    Healthy,
    /// None can, and this node has the data for product pages.
    Failing,
    #[default]
    Unknown,
}

impl Facts<'_> {
    fn verdict(&self) -> Verdict {
        if let Some(outside) = self.why_outside() {
            return Verdict {
                not_ready: Some(outside.detail.clone().into()),
                not_selling: Some(outside),
            };
        }
        let not_selling = self.why_sales_stop();
        Verdict {
            not_ready: self.why_not_ready(not_selling.as_ref()),
            not_selling,
        }
    }

    /// The reasons for which a node takes no part in its cluster.
    fn why_outside(&self) -> Option<NotSelling> {
        let number = node_number(self.node_id);
        let mut stopped = self.groups.iter().filter_map(|it| it.stopped.as_deref());
        let mut cause = Cause::OutOfCluster;
        let detail = if self.is_removed {
            format!("node {number} was removed from the cluster: stop it")
        } else if let Some(fault) = &self.fault {
            cause = Cause::StorageFault;
            format!("the store accepts no more writes: {fault}")
        } else if let Some(fenced) = &self.fenced {
            format!("this node is out of the cluster: {fenced}")
        } else if let Some(divergence) = stopped.find_map(divergence_in) {
            format!("this node's log has diverged: {divergence}")
        } else if !self.groups.iter().any(|it| it.hosted && it.group == META) {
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
        // All shards share one log, so the first shard stands for all.
        let sales = self.groups.first()?;
        if let Some(stopped) = &sales.stopped {
            let number = node_number(self.node_id);
            return Some(NotSelling {
                cause: Cause::ShardsStopped,
                detail: format!("the shards of node {number} have stopped: {stopped}"),
            });
        }
        let is_led = sales.has_quorum && (sales.deciding || !sales.leads);
        let (cause, summary) = match self.commit_block {
            Some(CommitBlock::Disks) if sales.has_quorum => DISKS,
            _ if !is_led && self.do_disks_block(&sales.voters) => DISKS,
            Some(CommitBlock::OtherDc) if sales.has_quorum => {
                (Cause::OtherDc, "grabs wait for the other data centre")
            }
            Some(_) if sales.has_quorum => (Cause::NoCommit, "the leader commits nothing"),
            // Following a new leader needs a sync, so this node cannot know whether there is one.
            _ if !is_led && self.disk.is_hanging => {
                (Cause::NoLeader, "this node cannot follow a leader")
            }
            _ if !is_led => (Cause::NoLeader, "no leader with a quorum accepts writes"),
            _ => return self.full.map(refusal),
        };
        let faults = self.faults();
        let detail = match faults.as_slice() {
            [] => summary.to_owned(),
            _ => format!("{summary}: {}", faults.join(", and ")),
        };
        Some(NotSelling { cause, detail })
    }

    /// Whether a majority of the voters runs, but only together with a blocked disk.
    fn do_disks_block(&self, voters: &[u64]) -> bool {
        let runs = |it: &&MemberFacts| {
            voters.contains(&it.id) && it.is_reached && !it.health.has_stopped_shards
        };
        let running = || self.members.iter().filter(runs);
        let storing = running().filter(|it| !it.health.disk.is_blocked);
        2 * running().count() > voters.len() && 2 * storing.count() <= voters.len()
    }

    /// Whether disks are blocked, but none is stalled. Grabs may then still commit in time.
    fn are_disks_only_slow(&self) -> bool {
        let disks = || self.members.iter().map(|it| it.health.disk);
        disks().any(|it| it.is_blocked) && !disks().any(|it| it.is_stalled)
    }

    /// One clause for each kind of fault that a member has.
    fn faults(&self) -> Vec<String> {
        let clause = |has: fn(&MemberFacts) -> bool, before: &str, after: &str| {
            let found = self.members.iter().filter(|it| has(it));
            let numbers: Vec<String> = found.map(|it| node_number(it.id).to_string()).collect();
            let nodes = match numbers.split_last()? {
                (only, []) => format!("node {only}"),
                (last, others) => format!("nodes {} and {last}", others.join(", ")),
            };
            Some(format!("{before}{nodes}{after}"))
        };
        let is_slow = |it: &MemberFacts| {
            let disk = it.health.disk;
            (disk.is_slow || disk.is_blocked) && !disk.is_hanging
        };
        let clauses = [
            clause(|it| it.health.disk.is_hanging, "syncs hang on ", ""),
            clause(is_slow, "syncs are slow on ", ""),
            clause(
                |it| it.health.has_stopped_shards,
                "the shards of ",
                " have stopped",
            ),
            clause(|it| !it.is_reached, "", " cannot be reached"),
        ];
        clauses.into_iter().flatten().collect()
    }

    fn why_not_ready(&self, stop: Option<&NotSelling>) -> Option<NotReady> {
        let draining = || "draining: the node is about to stop".to_owned().into();
        let draining = self.is_draining.then(draining);
        let cause = stop.map(|stop| stop.cause);
        match self.others {
            Others::Failing if self.disk.is_failing() && cause == Some(Cause::DiskStalled) => {
                return draining;
            }
            Others::Healthy if self.disk.is_stalled => return Some(DISK_FAILS.to_owned().into()),
            _ => {}
        }
        // A primary ends its wait by itself, and a full cluster serves everything but new grabs.
        let stop = stop.filter(|it| matches!(it.cause, Cause::DiskStalled | Cause::NoCommit));
        let stop = stop.filter(|it| it.cause != Cause::DiskStalled || !self.are_disks_only_slow());
        // Restarting another node while this one catches up could stop sales.
        let behind = self.catching_up.as_ref();
        self.group_problems()
            .or_else(|| Some(stop?.detail.clone().into()))
            .or(draining)
            .or_else(|| Some(format!("this node is catching up: {}", behind?).into()))
    }

    /// The problems of the two Raft groups. The summary names a shard only if its problem differs
    /// from that of the other shards.
    fn group_problems(&self) -> Option<NotReady> {
        let problem = |group: &GroupStatus| {
            let reason = match &group.stopped {
                Some(stopped) => format!("stopped: {stopped}"),
                None if !group.has_quorum => "no quorum".to_owned(),
                None if group.leader == Some(self.node_id) && !group.deciding => {
                    "its new leader has not applied everything yet".to_owned()
                }
                None => return None,
            };
            Some((group.group.clone(), reason))
        };
        let hosted = self.groups.iter().filter(|group| group.hosted);
        let groups: Vec<(String, String)> = hosted.filter_map(problem).collect();
        let (meta, shards): (Vec<_>, Vec<_>) = groups.iter().partition(|(name, _)| name == META);
        let sales = shards.first().map(|(shard, reason)| {
            let alike = shards.iter().filter(|(_, other)| other == reason);
            if alike.count() == usize::from(SHARDS) {
                format!("sales: {reason}")
            } else {
                format!("sales, shard {shard}: {reason}")
            }
        });
        let meta = meta.first().map(|(_, reason)| format!("{META}: {reason}"));
        let summaries: Vec<String> = sales.into_iter().chain(meta).collect();
        let count = summaries.len();
        let detail = format!("{count} of 2 groups do not serve; {}", summaries.join("; "));
        (count > 0).then_some(NotReady { detail, groups })
    }
}

const DISKS: (Cause, &str) = (Cause::DiskStalled, "too few disks complete their writes");

fn refusal(cause: Cause) -> NotSelling {
    let detail = match cause {
        Cause::MemoryFull => "the memory of a node is full",
        _ => "too few nodes have disk space",
    };
    let detail = detail.to_owned();
    NotSelling { cause, detail }
}

impl Reporter {
    /// Why this node grants no new grabs now. It is also set during a failover.
    pub fn why_not_selling(&self) -> Option<NotSelling> {
        let probed_at = self.leader_probed_at.lock();
        let probed_at = *probed_at.unwrap_or_else(PoisonError::into_inner);
        let is_relayed = probed_at.is_some_and(|at| at.elapsed() < PROBE_VALID_FOR);
        let stop = self.verdict(None).not_selling;
        stop.filter(|stop| !(is_relayed && stop.cause == Cause::NoLeader))
    }

    /// Why this node should get no traffic.
    pub fn why_not_ready(&self) -> Option<NotReady> {
        self.verdict(self.catching_up()).not_ready
    }

    /// Whether this node leads, or follows a leader, that commits writes.
    pub fn is_ready_for_sales(&self) -> bool {
        let cause = self.verdict(None).not_selling.map(|stop| stop.cause);
        matches!(cause, None | Some(Cause::MemoryFull | Cause::DiskFull))
    }

    /// Records that the leader has answered a read. So a node without direct contact with the
    /// leader still sells, through another node.
    pub fn record_leader_probe(&self) {
        let probed_at = self.leader_probed_at.lock();
        *probed_at.unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    /// Whether the disk of this node, or of a node that it reaches, is stalled.
    pub fn is_any_disk_stalled(&self) -> bool {
        self.groups.is_any_disk_stalled()
    }

    /// The health of this node's disk.
    pub fn disk_health(&self) -> DiskHealth {
        self.groups.disk_test.health()
    }

    pub(super) fn health(&self) -> NodeHealth {
        let mut silent_nodes = self.groups.other_nodes();
        silent_nodes.retain(|id| self.groups.is_silent(*id));
        NodeHealth {
            disk: self.disk_health(),
            silent_nodes: silent_nodes.into_iter().map(node_number).collect(),
            not_selling: self.why_not_selling(),
        }
    }

    fn verdict(&self, catching_up: Option<String>) -> Verdict {
        let (groups, shards) = (&self.groups, &self.groups.shards);
        let cluster = groups.meta_state.borrow().cluster.clone();
        let member = |id: &u64| MemberFacts {
            id: *id,
            is_reached: groups.reaches(*id),
            health: groups.health_of(*id),
        };
        let members: Vec<MemberFacts> = cluster.nodes.keys().map(member).collect();
        let serves = |it: &Member| !it.is_witness() && it.duty != Duty::Leaving;
        let is_healthy = |it: &MemberFacts| {
            let is_well = !it.health.disk.is_failing() && !it.health.has_stopped_shards;
            it.id != groups.node_id && it.is_reached && is_well && serves(&cluster.nodes[&it.id])
        };
        let others = match members.iter().any(is_healthy) {
            true if groups.protocol_version() >= protocol::NODE_HEALTH => Others::Healthy,
            false if groups.caught_up_index(SALES_GROUP).is_some() => Others::Failing,
            _ => Others::Unknown,
        };
        let memory = shards.memory.is_any_node_full();
        let disks = shards.disk.refuses_grabs().then_some(Cause::DiskFull);
        let leader = shards.leader();
        let facts = Facts {
            node_id: groups.node_id,
            is_removed: cluster.removed.contains(&groups.node_id),
            fault: groups.store.fault(),
            fenced: self.superseded().or_else(|| self.excluded()),
            groups: &self.readiness_statuses(),
            awaits_other_dc: self.site_status().is_some_and(|it| it.awaits_other_dc()),
            is_draining: self.is_draining(),
            catching_up,
            disk: self.disk_health(),
            commit_block: leader.and_then(|id| groups.health_of(id).commit_block),
            members,
            others,
            full: memory.then_some(Cause::MemoryFull).or(disks),
        };
        facts.verdict()
    }
}

impl NodeReport {
    /// Whether the node's disk is stalled or blocked.
    pub fn has_failing_disk(&self) -> bool {
        match &self.health.0 {
            Some(health) => health.disk.is_failing(),
            None => matches!(self.catching_up.0.as_deref(), Some(DISK_FAILS | DISK_WAITS)),
        }
    }

    /// Whether the node's disk is stalled. `None` if the report does not say.
    pub fn has_stalled_disk(&self) -> Option<bool> {
        match &self.health.0 {
            Some(health) => Some(health.disk.is_stalled),
            None => (self.catching_up.0.as_deref() == Some(DISK_FAILS)).then_some(true),
        }
    }

    /// What is wrong with the node, other than that it is catching up. A stalled disk counts even
    /// if the node stays ready for lack of a healthy one.
    pub fn problem(&self) -> Option<String> {
        let health = self.health.0.as_ref();
        if self.has_stalled_disk() == Some(true) {
            return Some(DISK_FAILS.to_owned());
        }
        if health.is_none() && self.has_failing_disk() {
            return Some(DISK_WAITS.to_owned());
        }
        let sites = self.sites.0.as_ref();
        let facts = Facts {
            node_id: self.node_id,
            fault: self.fault.clone(),
            fenced: self.fenced.clone(),
            groups: &self.groups,
            awaits_other_dc: sites.is_some_and(SiteStatus::awaits_other_dc),
            is_draining: self.draining,
            ..Facts::default()
        };
        let stop = health.and_then(|it| it.not_selling.as_ref());
        let not_ready = facts.verdict().not_ready;
        Some(not_ready.or_else(|| facts.why_not_ready(stop))?.detail)
    }
}

#[cfg(test)]
#[path = "health_tests.rs"]
mod tests;
