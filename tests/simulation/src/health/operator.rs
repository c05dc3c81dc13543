//! What an operator sees at one moment, through the code behind the real commands and metrics.

use futures::future::join_all;
use qiang_api::reply::checks_view::{CheckStatus, CheckView};
use qiang_api::reply::cluster_view::ClusterView;
use qiang_consumers::client::health::health_of;
use qiang_node::cluster_health;
use qiang_raft::{Cause, NotSelling};

use super::case::{Case, Fault};
use crate::environment::machine::Process;
use crate::sim::Sim;

/// What one running node says.
pub struct Answer {
    pub id: u64,
    /// `qiang status`.
    pub view: ClusterView,
    /// The line `nodes` of `qiang check`.
    check: CheckView,
    /// The metric `qiang_not_selling`, and the source of the log's line.
    not_selling: Option<NotSelling>,
    /// Whether its metrics keep the alert `QiangNotSelling` from firing.
    pub is_selling_leader: bool,
    pub is_ready: bool,
}

/// The answers of all running nodes.
pub struct Sight(pub Vec<Answer>);

impl Sight {
    pub async fn of(sim: &Sim) -> Self {
        let ask = |(id, Process { life, node, .. }): (u64, Process)| async move {
            let sales = node.status().group_statuses().swap_remove(0);
            let not_selling = node.status().why_not_selling();
            let is_ready = node.status().why_not_ready().is_none();
            let asking = life.spawn(async move { cluster_health(&node).await });
            let (view, check) = asking.await.expect("it is not killed");
            Answer {
                id,
                view,
                check,
                is_selling_leader: sales.deciding && sales.has_quorum && not_selling.is_none(),
                not_selling,
                is_ready,
            }
        };
        Sight(join_all(sim.processes().into_iter().map(ask)).await)
    }

    /// Whether `qiang raft wait` would succeed at once, against any node.
    pub fn is_restart_safe(&self) -> bool {
        let mut views = self.0.iter().map(|answer| &answer.view);
        views.any(|view| health_of(view, view).restart_risk().is_none())
    }

    pub fn selling_leader(&self) -> Option<u64> {
        let leader = self.0.iter().find(|answer| answer.is_selling_leader);
        leader.map(|answer| answer.id)
    }

    /// Checks that every node reports that sales have stopped, with the cause.
    pub fn check_reports_stop(&self, case: &Case) -> Result<(), String> {
        if let Some(id) = self.selling_leader() {
            return Err(format!("no alert fires, because node {id} claims to sell"));
        }
        for Answer { id, view, check, .. } in &self.0 {
            let Some(stop) = &view.not_selling else {
                return Err(format!("the status of node {id} does not say so"));
            };
            if check.status != CheckStatus::Failed || !check.detail.contains(&stop.detail) {
                return Err(format!("the check of node {id} says {check:?}"));
            }
            if case.has_only_hanging_disks() && stop.cause == Cause::NoLeader.as_str() {
                return Err(format!("node {id} does not blame the disks: {stop:?}"));
            }
            if let Some(fault) = case.faults.iter().find(|fault| !shows(view, **fault)) {
                return Err(format!("the status of node {id} does not show {fault:?}"));
            }
        }
        if self.0.iter().all(|answer| answer.not_selling.is_none()) {
            return Err("no node has a cause for its metrics and its log".to_owned());
        }
        Ok(())
    }

    /// Checks what must hold for the node `id` while its disk is stalled.
    pub fn check_reports_stall(&self, id: u64) -> Result<(), String> {
        let own = self.0.iter().find(|answer| answer.id == id);
        let own = own.ok_or_else(|| format!("node {id} does not run"))?;
        let is_stalled = own.view.node(id).and_then(|node| node.disk_stalled);
        if is_stalled != Some(true) || own.check.status != CheckStatus::Failed {
            return Err(format!("node {id} does not report its stalled disk"));
        }
        if self.is_restart_safe() {
            return Err(format!("a restart is called safe, but node {id} is stalled"));
        }
        Ok(())
    }
}

/// Whether the status shows a fault. A disk that is only a little slow need not show.
fn shows(view: &ClusterView, fault: Fault) -> bool {
    let is_unreachable = |id| view.node(id).is_some_and(|node| node.state == "unreachable");
    let node = view.node(fault.node()).expect("a member");
    is_unreachable(node.id)
        || match fault {
            Fault::Hangs(_) => node.disk_stalled == Some(true),
            Fault::Slow(_, by) => by.as_millis() < 200 || node.disk_slow == Some(true),
            Fault::Cut(_, to) => node.silent_nodes.contains(&to),
            Fault::ShardsStop(_) => node.problem.as_ref().is_some_and(|it| it.contains("stop")),
            Fault::Down(_) => false,
        }
}
