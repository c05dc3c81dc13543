//! Decides from the verdicts on all nodes whether any one of them may be stopped. `qiang raft wait`
//! calls this in its own process, because an upgrade needs it while the nodes are still old.
//!
//! Invariant: if there is no risk, stopping any one node costs at most a failover, or the
//! primary's timeout. This needs at least three voters, and faults that are 15 s old.

/// With fewer voters, stopping one stops sales however healthy the others are.
const VOTERS_MIN: usize = 3;

/// What the status of a cluster says about its health.
pub struct ClusterHealth {
    pub members: Vec<MemberHealth>,
    pub voters: usize,
    pub has_planned_voters: bool,
    /// Whether a primary sells without the other data centre, or waits for it.
    pub lacks_other_dc: bool,
    /// Why sales have stopped. A full cluster does not count, because a restart gives it more room.
    pub stop: Option<String>,
    /// Two running nodes, of which the second does not respond to the first.
    pub broken_link: Option<(u64, u64)>,
    /// Which replicas differ, if any do. A change of leader can then lose orders.
    pub differing_replicas: Option<String>,
}

pub struct MemberHealth {
    pub name: String,
    /// The node's state and its problem, unless it is ready.
    pub not_ready: Option<String>,
    pub has_stalled_disk: bool,
    pub has_slow_disk: bool,
    /// Whether its disk is full while the cluster still has room.
    pub has_full_disk: bool,
}

impl ClusterHealth {
    /// Why no node should be stopped now.
    pub fn restart_risk(&self) -> Option<String> {
        if let Some(differing) = &self.differing_replicas {
            return Some(differing.clone());
        }

        // A stalled disk comes before readiness, because it can make all other nodes unready.
        if let Some(stalled) = self.disk_that("is stalled", |member| member.has_stalled_disk) {
            return Some(stalled);
        }

        let not_ready = |member: &MemberHealth| {
            Some(format!("{} is {}", member.name, member.not_ready.as_ref()?))
        };
        if let Some(not_ready) = self.members.iter().find_map(not_ready) {
            return Some(not_ready);
        }

        if !self.has_planned_voters {
            return Some("the voters are not the planned ones".to_owned());
        }
        if self.lacks_other_dc {
            return Some("grabs are not stored in both data centres".to_owned());
        }
        if let Some(stop) = &self.stop {
            return Some(format!("sales have stopped: {stop}"));
        }

        let hidden_fault = self.hidden_fault();
        if self.voters >= VOTERS_MIN { hidden_fault } else { None }
    }

    /// A fault that leaves every node ready, and stops sales once one more node is missing.
    fn hidden_fault(&self) -> Option<String> {
        let is_slow = "is too slow for a failover: repair it, or raise peer.election_timeout_ms";
        let link = |(from, to)| format!("node {to} does not respond to node {from}");
        self.disk_that(is_slow, |member| member.has_slow_disk)
            .or_else(|| self.broken_link.map(link))
            .or_else(|| self.disk_that("is full", |member| member.has_full_disk))
    }

    fn disk_that(&self, fault: &str, has: fn(&MemberHealth) -> bool) -> Option<String> {
        let member = self.members.iter().find(|member| has(member))?;
        Some(format!("the disk of {} {fault}", member.name))
    }
}
