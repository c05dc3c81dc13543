//! The layout with a primary data centre (site). On the sales leader, a task observes the other
//! site and writes the switches that `rules` decides. `group::site_gate` enforces the mode, and
//! `requests` has the operator's commands.
//!
//! Invariants:
//! - One switch is in flight at a time, and each is decided on the result of all earlier ones.
//! - The primary continues alone by itself only if one of its running nodes has been in contact
//!   with the other site. That site may otherwise have been recovered while the primary was off.

mod requests;
mod rules;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::RaftMetrics;
use openraft::impls::leader_id_adv::LeaderId;
use qiang_engine::sites::{SiteMode, SiteSwitch};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use self::rules::{Layout, Observed, OtherSite};
use crate::base::cluster::audit::Requester;
use crate::base::cluster::desired_state::Cluster;
use crate::base::cluster::member::WITNESS_DC;
use crate::base::health_state::CommitBlock;
use crate::base::peer::rpc::MessageKind;
use crate::base::runtime::sleep_to_tick;
use crate::operation::control::disk_monitor::disk_reports;
use crate::operation::control::group_changes::GroupChanges;
use crate::operation::messages::ShardRequest;
use crate::operation::status::sites::Confirmation;
use crate::replication::clock::agreed_time::AgreedTime;
use crate::replication::group::groups::Groups;
use crate::replication::group::raft::GroupRaft;
use crate::replication::group::status::is_changing;
use crate::replication::lease::leadership::Leadership;
use crate::replication::lease::liveness::LivenessReport;
use crate::replication::log::group_id::{META_GROUP, SALES_GROUP};
use crate::replication::log::types::{Payload, ProposalCallback, TypeConfig};

/// The time between two rounds. It adds to the pause before the primary continues alone.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);

/// A leader that was just elected, cut off or frozen does not continue alone for this long. The
/// other site can then respond first, or reveal that it has been recovered.
const LEADERSHIP_MIN: Duration = Duration::from_secs(1);

/// How long the other site must keep up before it is required again. Each premature attempt pauses
/// sales for a whole timeout, so a link that flaps faster than this causes none.
const STEADY_AFTER: Duration = Duration::from_secs(3);

/// Timeout of the question whether another node has been in contact with the other site.
const CONTACT_TIMEOUT: Duration = Duration::from_millis(500);

/// Writes the switches of the site mode while this node leads the sales group.
pub struct SiteSwitcher {
    groups: Arc<Groups>,
    clock: AgreedTime,
    confirmation: Arc<Confirmation>,
    changes: GroupChanges,
    /// Since when this node has led with a quorum in every round.
    leads: Streak,
    /// Since when the other site has kept up in every round.
    keeps_up: Streak,
    /// Since when no running node of the other site has had disk space.
    lacks_room: Streak,
}

/// The first and the last of the consecutive rounds in which a condition held.
#[derive(Default)]
struct Streak(Option<(Instant, Instant)>);

impl Streak {
    /// Records a round, and returns for how long the condition has held. A long gap between two
    /// rounds ends the streak, because the process may have been frozen.
    fn observe(&mut self, holds: bool) -> Duration {
        let now = Instant::now();
        let unbroken = self.0.filter(|(_, last)| holds && now - *last < LEADERSHIP_MIN);
        let first = unbroken.map_or(now, |(first, _)| first);
        self.0 = holds.then_some((first, now));
        now - first
    }
}

/// The members of the sales group, as its leader has them.
struct Sites {
    layout: Layout,
    /// The members in the site that has the majority or is alone.
    near: Vec<u64>,
    /// The members in the other site.
    far: Vec<u64>,
}

impl Sites {
    fn of(metrics: &RaftMetrics<TypeConfig>, mode: &SiteMode) -> Self {
        let config = &metrics.membership_config;
        let members = || config.nodes().filter(|(_, info)| info.dc != WITNESS_DC);
        let ids_in = |dc: &str, is_inside: bool| -> Vec<u64> {
            members().filter(|(_, info)| (info.dc == dc) == is_inside).map(|(id, _)| *id).collect()
        };

        let has_majority = |dc: &&str| {
            let ids_in_dc = ids_in(dc, true);
            let votes =
                |voters: &BTreeSet<u64>| ids_in_dc.iter().filter(|id| voters.contains(id)).count();
            config
                .membership()
                .get_joint_config()
                .iter()
                .all(|voters| 2 * votes(voters) > voters.len())
        };

        let dcs: BTreeSet<&str> = members().map(|(_, info)| info.dc.as_str()).collect();
        let majority = dcs.iter().copied().find(has_majority);
        let lone = mode.lone_site().map(|lone| lone.dc.as_str());
        let near = majority.or(lone).unwrap_or_default();

        Sites {
            layout: match majority {
                Some(dc) if dcs.len() == 1 => Layout::OneSite(dc.to_owned()),
                Some(dc) => Layout::MajorityIn(dc.to_owned()),
                None => Layout::Spread,
            },
            near: ids_in(near, true),
            far: ids_in(near, false),
        }
    }
}

impl SiteSwitcher {
    pub(super) fn new(
        groups: Arc<Groups>,
        clock: AgreedTime,
        confirmation: Arc<Confirmation>,
        changes: GroupChanges,
    ) -> Self {
        SiteSwitcher {
            groups,
            clock,
            confirmation,
            changes,
            leads: Streak::default(),
            keeps_up: Streak::default(),
            lacks_room: Streak::default(),
        }
    }

    /// Runs until the task is dropped.
    pub async fn run(mut self) {
        loop {
            sleep_to_tick(ROUND_INTERVAL).await;
            let needs_operator = self.run_round().await;
            self.confirmation.set_needed(needs_operator);
        }
    }

    /// Returns whether only an operator can make the primary continue alone.
    async fn run_round(&mut self) -> bool {
        let leadership = self.leadership();
        let led_for = self.leads.observe(leadership.is_some());
        let Some((raft, term)) = leadership else {
            return false;
        };

        let (mut observed, sites) = self.observe(&raft);
        let mut by = None;

        // A site that has been silent since the start may have been recovered, so an operator must
        // confirm the switch.
        if observed.may_go_alone() && !self.has_had_contact(&sites).await {
            let Some(requester) = self.confirmation.given() else {
                return true;
            };
            by = Some(requester);
            observed.other_site = OtherSite::Overdue;
        } else if led_for < LEADERSHIP_MIN && observed.other_site == OtherSite::Overdue {
            return false;
        }

        match observed.next_mode(self.clock.now()) {
            // While the wait for both sites ends, no site may be given a majority of the voters.
            Some(SiteMode::Quorum) if self.changes.begin(SALES_GROUP) => {
                self.switch(&raft, term, SiteMode::Quorum, None).await;
                self.changes.end(SALES_GROUP);
            }
            Some(SiteMode::Quorum) | None => {}
            Some(mode) => self.switch(&raft, term, mode, by).await,
        }
        false
    }

    /// The Raft instance and the term, if there may be something to switch and this node can do
    /// it. It must lead with a quorum, and know all earlier switches.
    fn leadership(&self) -> Option<(GroupRaft, u64)> {
        let groups = &self.groups;
        let is_wanted = groups.meta_state.borrow().cluster.primary.0.is_some();
        let is_in_use = is_wanted || groups.shards.sites.mode() != SiteMode::Quorum;
        if !is_in_use {
            return None;
        }

        let raft = groups.raft(SALES_GROUP)?;
        let quorum_timeout = groups.timing.quorum_timeout();
        let term = raft.with_metrics(|metrics| {
            let leadership = Leadership(metrics);
            let leads = leadership.is_caught_up() && leadership.has_recent_quorum(quorum_timeout);
            leads.then_some(metrics.current_term)
        })?;
        Some((raft, term))
    }

    fn observe(&mut self, raft: &GroupRaft) -> (Observed, Sites) {
        let groups = self.groups.clone();
        let gate = &groups.shards.sites;
        let cluster = self.groups.cluster();
        let mode = gate.mode();

        let sites = raft.with_metrics(|metrics| Sites::of(metrics, &mode));
        let has_planned_voters = raft.with_metrics(|metrics| {
            let voters = metrics.membership_config.voter_ids();
            !is_changing(metrics) && voters.eq(cluster.voters().iter().copied())
        });

        let observed = Observed {
            mode,
            primary: cluster.primary_dc().map(str::to_owned),
            layout: sites.layout.clone(),
            other_site: self.other_site(&cluster, &sites),
            has_planned_voters: has_planned_voters && groups.has_caught_up(META_GROUP),
            is_switch_stored: raft.with_metrics(|metrics| gate.is_switch_stored(metrics)),
        };
        (observed, sites)
    }

    /// Silence counts too, not only a waiting entry. So an idle cluster switches before its next
    /// sale, and a new leader need not wait for another whole timeout.
    fn other_site(&mut self, cluster: &Cluster, sites: &Sites) -> OtherSite {
        let groups = &self.groups;
        let far = &sites.far;
        let timeout = Duration::from_millis(cluster.primary_timeout_ms());
        let is_alive = |id: &u64| *id == groups.node_id || groups.liveness.is_alive(*id);
        let is_silent = |id: &u64| !is_alive(id) && groups.liveness.silent_for(*id) >= timeout;

        let disks = disk_reports(groups);
        let is_full = |id: &u64| disks.get(id) == Some(&true);
        // A primary that is full itself would sell nothing alone, and only lose its second copy.
        let is_primary_full =
            sites.near.iter().filter(|id| cluster.voters().contains(id)).any(is_full);
        let can_store = |id: &u64| is_alive(id) && (is_primary_full || !is_full(id));
        let lacks_room = far.iter().any(is_full) && !far.iter().any(can_store);
        let lacked_room_for = self.lacks_room.observe(lacks_room);

        let keeps_up = |id: &u64| {
            let is_blocked = groups.health_of(*id).disk.is_blocked;
            can_store(id) && !is_blocked && groups.is_follower_current(SALES_GROUP, *id)
        };
        let kept_up_for = self.keeps_up.observe(far.iter().any(keeps_up));

        // In an idle cluster, no entry waits for a site whose disks hang or whose shards have
        // stopped.
        let block = groups.shards.health().commit_block;
        let block = block.filter(|(block, _)| *block == CommitBlock::OtherDc);
        let waits = [groups.shards.sites.held_since(), block.map(|(_, at)| at)];
        let has_waited = waits.iter().flatten().any(|at| at.elapsed() >= timeout);

        if has_waited || lacked_room_for >= timeout || far.iter().all(is_silent) {
            OtherSite::Overdue
        } else if kept_up_for >= STEADY_AFTER {
            OtherSite::Steady
        } else {
            OtherSite::Unsteady
        }
    }

    /// Whether any running node of the primary has had a heartbeat of the other site since it
    /// started. Nodes of different incarnations exchange no heartbeats.
    async fn has_had_contact(&self, sites: &Sites) -> bool {
        let own_id = self.groups.node_id;
        let liveness = &self.groups.liveness;
        let is_known = |id: &u64| *id == own_id || liveness.report(*id).last_seen.is_some();
        if sites.far.iter().any(is_known) {
            return true;
        }

        let ask = async |peer: u64, node: u64| {
            let request = ShardRequest::Liveness { node };
            let report: Result<LivenessReport, _> = self
                .groups
                .peers
                .request(peer, MessageKind::Shard, &request, CONTACT_TIMEOUT)
                .await;
            report.is_ok_and(|report| report.last_seen.is_some())
        };

        let mut questions = Vec::new();
        for peer in sites.near.iter().filter(|id| **id != own_id) {
            questions.extend(sites.far.iter().map(|node| ask(*peer, *node)));
        }
        join_all(questions).await.contains(&true)
    }

    /// Proposes a switch in `term`, and waits until its outcome is known or that term has ended.
    async fn switch(&self, raft: &GroupRaft, term: u64, mode: SiteMode, by: Option<Requester>) {
        let switch =
            SiteSwitch { mode, at: self.clock.now(), by: by.and_then(|requester| requester.by) };
        let node_id = self.groups.node_id;
        let leader = LeaderId { term, node_id };

        let (sender, mut outcome) = oneshot::channel();
        let callback = ProposalCallback::new(move |result| drop(sender.send(result)));
        let write = raft.write(Payload(switch.encode())).with_leader(leader);
        // If Raft has stopped, it drops the callback, which reports no result.
        let _ = write.responder(callback).await;

        while raft.with_metrics(|metrics| metrics.vote.leader_id) == leader {
            if timeout(ROUND_INTERVAL, &mut outcome).await.is_ok() {
                return;
            }
        }
    }
}
