//! The control plane: administrative operations, and the tasks that move the cluster towards its
//! desired state. Each part is a type that lists the state it can touch. [`ControlPlane`] connects
//! the parts.

pub mod acknowledged;
mod add_node;
pub mod admin;
mod admission;
pub mod audit;
pub mod commit_survey;
pub mod disk_monitor;
mod divergence_monitor;
mod first_revision;
mod generations;
mod group_changes;
mod heartbeats;
mod leader_transfer;
pub mod log_comparison;
mod membership;
mod meta_leader;
mod meta_log;
mod new_history;
mod node_numbers;
mod node_replacement;
mod primary;
mod quorum_loss;
mod reconcile;
pub mod recover;
pub mod upgrade;
mod witness;

use std::sync::{Arc, OnceLock};

use self::admin::Admin;
use self::admission::Admitter;
use self::divergence_monitor::DivergenceMonitor;
use self::generations::Generations;
use self::group_changes::GroupChanges;
use self::heartbeats::Heartbeats;
use self::leader_transfer::LeaderTransfer;
use self::meta_leader::MetaLeader;
use self::new_history::HistoryKeeper;
use self::primary::SiteSwitcher;
use self::reconcile::Reconciler;
use self::recover::survivor::Survivor;
use self::upgrade::Upgrade;
use crate::base::options::NodeOptions;
use crate::operation::discovery::MemberDiscovery;
use crate::operation::lineage::Lineage;
use crate::operation::status::Reporter;
use crate::operation::status::sites::Confirmation;
use crate::replication::clock::agreed_time::AgreedTime;
use crate::replication::clock::uptime::Uptime;
use crate::replication::group::groups::Groups;

/// The parts that respond to operators and to other nodes.
pub struct ControlPlane {
    pub admin: Admin,
    pub admitter: Admitter,
    pub confirmation: Arc<Confirmation>,
    pub discovery: Arc<MemberDiscovery>,
    pub generations: Generations,
    pub heartbeats: Heartbeats,
    pub lineage: Arc<Lineage>,
    pub meta: MetaLeader,
    pub survivor: Survivor,
    pub transfer: LeaderTransfer,
    pub upgrade: Arc<Upgrade>,
}

/// The parts that only run in the background.
pub struct ControlTasks {
    pub reconciler: Reconciler,
    pub site_switcher: SiteSwitcher,
    pub divergence_monitor: DivergenceMonitor,
}

/// What the parts are built from.
pub struct ControlContext {
    pub groups: Arc<Groups>,
    pub clock: AgreedTime,
    pub uptime: Uptime,
    pub lineage: Arc<Lineage>,
    pub confirmation: Arc<Confirmation>,
    pub status: Arc<Reporter>,
    pub discovery: Arc<MemberDiscovery>,
}

impl ControlPlane {
    pub fn new(context: ControlContext, options: &NodeOptions) -> (Self, ControlTasks) {
        let ControlContext { groups, clock, uptime, lineage, confirmation, status, discovery } =
            context;

        let upgrade = Arc::new(Upgrade {
            groups: groups.clone(),
            status: status.clone(),
            holds: options.holds_upgrade,
            ready_since: OnceLock::new(),
        });
        let meta = MetaLeader {
            groups: groups.clone(),
            clock: clock.clone(),
            status: status.clone(),
            upgrade: upgrade.clone(),
            number_reservations: Arc::default(),
            requester: None,
        };

        let generations = Generations {
            groups: groups.clone(),
            clock: clock.clone(),
            lineage: lineage.clone(),
            status: status.clone(),
            discovery: discovery.clone(),
            meta: meta.clone(),
            observing: Arc::default(),
        };

        let changes = GroupChanges::default();
        let transfer = LeaderTransfer { groups: groups.clone(), changes: changes.clone() };
        let history =
            HistoryKeeper { groups: groups.clone(), lineage: lineage.clone(), meta: meta.clone() };

        let tasks = ControlTasks {
            reconciler: Reconciler {
                groups: groups.clone(),
                clock: clock.clone(),
                meta: meta.clone(),
                upgrade: upgrade.clone(),
                transfer: transfer.clone(),
                changes: changes.clone(),
            },
            site_switcher: SiteSwitcher::new(
                groups.clone(),
                clock.clone(),
                confirmation.clone(),
                changes,
            ),
            divergence_monitor: DivergenceMonitor::new(groups.clone(), history),
        };

        let plane = ControlPlane {
            admin: Admin {
                groups: groups.clone(),
                clock: clock.clone(),
                status: status.clone(),
                lineage: lineage.clone(),
                confirmation: confirmation.clone(),
                discovery: discovery.clone(),
                upgrade: upgrade.clone(),
                meta: meta.clone(),
            },
            admitter: Admitter {
                groups: groups.clone(),
                discovery: discovery.clone(),
                meta: meta.clone(),
                may_admit: options.discovery.may_admit,
                one_at_a_time: tokio::sync::Mutex::default(),
            },
            survivor: Survivor {
                groups: groups.clone(),
                lineage: lineage.clone(),
                status,
                generations: generations.clone(),
            },
            heartbeats: Heartbeats { groups, clock, uptime },
            confirmation,
            discovery,
            generations,
            lineage,
            meta,
            transfer,
            upgrade,
        };

        (plane, tasks)
    }
}
