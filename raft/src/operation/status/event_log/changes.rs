//! Turns a series of observations into log lines. It has no clock and no IO.
//!
//! Invariant: a stop of sales that lasts [`LONG_STOP`] is logged with its cause, and so is its end,
//! however often the cluster has flapped before.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use qiang_engine::UnixMs;
use qiang_engine::sites::SiteMode;
use qiang_storage::node_number;
use tokio::time::Instant;

use super::throttle::{Line, Throttle, spell};
use crate::base::health_state::{Cause, DiskHealth, NotSelling};
use crate::base::peer::ConnectFailure;
use crate::operation::lineage::AWAITS_TAKE_OVER;
use crate::replication::clock::uptime::ExpiryHold;
use crate::replication::group::sales_permit::TakeOver;

/// A shorter stop of sales is a failover, which only delays requests. The new leader gets a line.
const STOP_MIN: Duration = Duration::from_secs(1);

/// A stop of this length is logged regardless of the rate limit. A node that has not sold since its
/// start also gets this long before it warns.
pub(super) const LONG_STOP: Duration = Duration::from_secs(5);

/// The most connect errors that are logged during one absence of a peer.
const ERRORS_MAX: usize = 4;

/// What a node sees at one moment.
#[derive(Debug, Clone, Default)]
pub(super) struct Observation {
    pub now: UnixMs,
    pub disk: DiskHealth,
    pub leader: Option<Leader>,
    pub not_selling: Option<NotSelling>,
    pub take_over: TakeOver,
    /// The other members, by id.
    pub peers: BTreeMap<u64, Peer>,
    /// `None` while this node's replica is behind. So is `site_mode`.
    pub membership: Option<Membership>,
    pub site_mode: Option<SiteMode>,
    pub hold: Option<ExpiryHold>,
}

#[derive(Debug, Clone)]
pub(super) struct Leader {
    pub number: u64,
    pub dc: Option<String>,
    pub is_this_node: bool,
    pub term: u64,
}

#[derive(Debug, Clone)]
pub(super) struct Peer {
    pub dc: String,
    pub is_in_other_dc: bool,
    pub address: String,
    pub silent_for: Duration,
    pub failure: Option<ConnectFailure>,
}

/// The data centre and the role of each member, by id.
pub(super) type Membership = BTreeMap<u64, (String, &'static str)>;

/// What a line is about. Each subject has its own rate limit. The lines of one observation are
/// written in this order, so that a cause comes before its effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Pause,
    Disk,
    Peer(u64),
    Membership,
    Leader,
    SiteMode,
    Sales,
    Hold,
}

/// A time without sales.
struct Stop {
    since: Instant,
    /// The current cause, and since when it holds.
    cause: (Cause, Instant),
    /// Each cause is logged once, even if several alternate.
    logged: Vec<NotSelling>,
    is_long: bool,
}

/// What was logged about a peer.
struct PeerState {
    /// The peer's silence counts only from this time, when this node began to listen for it.
    watched_since: Instant,
    lost_since: Option<Instant>,
    logged_errors: Vec<Arc<str>>,
}

/// The state that the log has described so far.
pub(super) struct Changes {
    lost_after: Duration,
    /// The time of the latest observation.
    now: Instant,
    throttles: BTreeMap<Subject, Throttle>,
    slow_disk_since: Option<Instant>,
    leader: Option<u64>,
    has_sold: bool,
    has_logged_take_over: bool,
    stop: Option<Stop>,
    peers: BTreeMap<u64, PeerState>,
    membership: Membership,
    site_mode: SiteMode,
    hold: Option<ExpiryHold>,
}

impl Changes {
    /// A peer is lost after `lost_after` without contact.
    pub fn new(lost_after: Duration, now: Instant) -> Self {
        Changes {
            lost_after,
            now,
            throttles: BTreeMap::new(),
            slow_disk_since: None,
            leader: None,
            has_sold: false,
            has_logged_take_over: false,
            stop: None,
            peers: BTreeMap::new(),
            membership: Membership::new(),
            site_mode: SiteMode::Quorum,
            hold: None,
        }
    }

    /// The lines to write now.
    pub fn observe(&mut self, observation: &Observation, now: Instant) -> Vec<Line> {
        let gap = now - std::mem::replace(&mut self.now, now);
        if gap >= self.lost_after {
            self.on_pause(gap);
        }

        self.compare_disk(observation.disk);
        self.compare_peers(&observation.peers);
        if let Some(membership) = &observation.membership {
            self.compare_membership(membership);
        }
        if let Some(leader) = &observation.leader {
            self.compare_leader(leader);
        }
        if let Some(mode) = &observation.site_mode {
            self.compare_site_mode(mode, observation.now);
        }

        match (&observation.not_selling, observation.take_over) {
            (Some(why), _) => self.on_not_selling(why),
            (None, TakeOver::Awaited) => self.on_awaiting_take_over(),
            (None, TakeOver::NotAwaited) => self.on_selling(),
            (None, TakeOver::Unknown) => {}
        }
        self.compare_hold(observation.hold, observation.now);

        self.throttles.values_mut().filter_map(|throttle| throttle.pop(now)).collect()
    }

    fn push(&mut self, subject: Subject, line: Line) {
        let throttle = self.throttles.entry(subject).or_default();
        throttle.push(line, self.now);
    }

    /// The peers are not to blame for their silence while this node did not run.
    fn on_pause(&mut self, gap: Duration) {
        for peer in self.peers.values_mut() {
            peer.watched_since = self.now;
        }
        let text = format!(
            "this node did not run for {}: its process or machine was paused or overloaded",
            spell(gap)
        );
        self.push(Subject::Pause, Line::warning("paused", text));
    }

    /// A slow disk need not stop sales, but a shop may give up before a late grant reaches it.
    fn compare_disk(&mut self, disk: DiskHealth) {
        if disk.is_slow && self.slow_disk_since.is_none() {
            self.slow_disk_since = Some(self.now);
            let text = "syncs on this node's disk are slow: requests and elections that need it can time out";
            self.push(Subject::Disk, Line::warning("disk_slow", text.to_owned()));
        } else if !disk.is_slow
            && !disk.is_stalled
            && let Some(since) = self.slow_disk_since.take()
        {
            let lasted = spell(self.now - since);
            let text = format!("this node's disk no longer counts as slow, after {lasted}");
            self.push(Subject::Disk, Line::info("disk_fast", text));
        }
    }

    fn compare_leader(&mut self, leader: &Leader) {
        let Leader { number, term, .. } = *leader;
        let before = self.leader.replace(number);
        if before == Some(number) {
            return;
        }

        let mut text = format!("the leader is node {number}");
        if leader.is_this_node {
            text += " (this node)";
        } else if let Some(dc) = &leader.dc {
            let _ = write!(text, " in data centre {dc}");
        }
        let _ = write!(text, ", in term {term}");
        if let Some(before) = before {
            let _ = write!(text, "; it was node {before}");
        }

        self.push(Subject::Leader, Line::info("leader_changed", text));
    }

    fn on_not_selling(&mut self, why: &NotSelling) {
        let stop = self.stop.get_or_insert(Stop {
            since: self.now,
            cause: (why.cause, self.now),
            logged: Vec::new(),
            is_long: false,
        });
        if stop.cause.0 != why.cause {
            stop.cause = (why.cause, self.now);
        }

        let lasted = self.now - stop.since;
        if lasted < if self.has_sold { STOP_MIN } else { LONG_STOP } {
            return;
        }

        let throttle = self.throttles.entry(Subject::Sales).or_default();
        let becomes_long = lasted >= LONG_STOP && !stop.is_long;
        if becomes_long {
            stop.is_long = true;
        }
        // The end of an outage passes through brief causes, which explain nothing.
        let is_new_cause = self.now - stop.cause.1 >= STOP_MIN
            && stop.logged.iter().all(|logged| logged.cause != why.cause);
        // The first line may have come too early to name all nodes at fault.
        let is_outdated = becomes_long && stop.logged.last() != Some(why);

        if stop.logged.is_empty() || is_new_cause || is_outdated {
            stop.logged.push(why.clone());
            let why = &why.detail;
            let lasted = spell(lasted);
            let text = match (stop.logged.len(), self.has_sold) {
                (1, true) => format!("this node stopped selling {lasted} ago: {why}"),
                (_, true) => format!("this node is still not selling after {lasted}: {why}"),
                (_, false) => format!("this node is not selling yet: {why}"),
            };
            throttle.push(Line::warning("sales_stopped", text), self.now);
        }

        if becomes_long {
            throttle.expedite();
        }
    }

    fn on_awaiting_take_over(&mut self) {
        if !std::mem::replace(&mut self.has_logged_take_over, true) {
            let text = format!("this node is not selling yet: {AWAITS_TAKE_OVER}");
            self.push(Subject::Sales, Line::warning("sales_stopped", text));
        }
    }

    fn on_selling(&mut self) {
        self.has_logged_take_over = false;
        let stop = self.stop.take().filter(|stop| !stop.logged.is_empty());
        let has_sold = std::mem::replace(&mut self.has_sold, true);
        let verb = if has_sold { "resumed" } else { "started" };

        let text = match &stop {
            Some(stop) => {
                format!("this node {verb} selling after {}", spell(self.now - stop.since))
            }
            None if has_sold => return,
            None => "this node started selling".to_owned(),
        };

        let throttle = self.throttles.entry(Subject::Sales).or_default();
        throttle.push(Line::info("sales_resumed", text), self.now);
        if stop.is_some_and(|stop| stop.is_long) {
            throttle.expedite();
        }
    }

    fn compare_peers(&mut self, peers: &BTreeMap<u64, Peer>) {
        self.peers.retain(|id, _| peers.contains_key(id));
        self.throttles
            .retain(|subject, _| !matches!(subject, Subject::Peer(id) if !peers.contains_key(id)));

        for (id, peer) in peers {
            let state = self.peers.entry(*id).or_insert(PeerState {
                watched_since: self.now,
                lost_since: None,
                logged_errors: Vec::new(),
            });
            let Some(mut line) = state.compare(*id, peer, self.lost_after, self.now) else {
                continue;
            };

            let is_lost =
                |id: &u64| self.peers.get(id).is_some_and(|state| state.lost_since.is_some());
            let mut neighbours = peers.iter().filter(|(_, other)| other.dc == peer.dc);
            if peer.is_in_other_dc && neighbours.all(|(id, _)| is_lost(id)) {
                let _ = write!(line.text, "; no node of data centre {} is reachable", peer.dc);
            }

            self.push(Subject::Peer(*id), line);
        }
    }

    fn compare_membership(&mut self, members: &Membership) {
        if members.is_empty() || *members == self.membership {
            return;
        }

        let before = std::mem::replace(&mut self.membership, members.clone());
        let departures = before
            .keys()
            .filter(|id| !members.contains_key(id))
            .map(|id| format!("node {} has left", node_number(*id)));

        let other_changes = members.iter().filter_map(|(id, member)| {
            let number = node_number(*id);
            let (_, role) = member;
            match before.get(id) {
                None => Some(format!("node {number} has joined")),
                Some(old) if old == member => None,
                Some((_, old)) => Some(format!("node {number} went from {old} to {role}")),
            }
        });
        let changes = departures.chain(other_changes).collect::<Vec<_>>().join(", ");

        let mut listed: Vec<_> =
            members.iter().map(|(id, member)| (node_number(*id), member)).collect();
        listed.sort_unstable();
        let describe =
            |(number, (dc, role)): (u64, &(String, &str))| format!("{number} ({dc}, {role})");
        let listed = listed.into_iter().map(describe).collect::<Vec<_>>().join(", ");

        let text = if before.is_empty() {
            format!("the members are {listed}")
        } else {
            format!("{changes}; the members are {listed}")
        };
        self.push(Subject::Membership, Line::info("membership_changed", text));
    }

    fn compare_site_mode(&mut self, mode: &SiteMode, now: UnixMs) {
        // A rejoin is only a step. Until it ends, grabs may be in one data centre.
        let mode = mode.lone_site().cloned().map_or(mode.clone(), SiteMode::Alone);
        if mode == self.site_mode {
            return;
        }

        let ago = |at: UnixMs| spell(Duration::from_millis(now.ms_since(at)));
        let before = std::mem::replace(&mut self.site_mode, mode);

        let line = match (&self.site_mode, before.lone_site()) {
            (SiteMode::Alone(lone) | SiteMode::Rejoining(lone), _) => Line::warning(
                "primary_alone",
                format!(
                    "data centre {} began to continue alone {} ago, because the other one stores nothing or has no disk space: grabs are stored in one data centre",
                    lone.dc,
                    ago(lone.since)
                ),
            ),
            (SiteMode::Both, Some(lone)) => Line::info(
                "primary_both",
                format!(
                    "grabs are stored in both data centres again, after {} in {} alone",
                    ago(lone.since),
                    lone.dc
                ),
            ),
            (SiteMode::Both, None) => Line::info(
                "primary_both",
                "the cluster has a primary data centre, and stores grabs in both".to_owned(),
            ),
            (SiteMode::Quorum, _) => Line::info(
                "primary_none",
                "the cluster no longer has a primary data centre".to_owned(),
            ),
        };

        self.push(Subject::SiteMode, line);
    }

    fn compare_hold(&mut self, hold: Option<ExpiryHold>, now: UnixMs) {
        // The end of a hold after an outage can move with the clock, which is no change.
        let identity = |hold: ExpiryHold| hold.is_manual.then_some(hold.until);
        if std::mem::replace(&mut self.hold, hold).map(identity) == hold.map(identity) {
            return;
        }

        let line = match hold {
            Some(hold) => {
                let left = spell(Duration::from_millis(hold.until.ms_since(now)));
                let why = if hold.is_manual {
                    "by an operator"
                } else {
                    "after an outage, so that late confirmations succeed"
                };
                Line::info("expiry_held", format!("expiry is held for {left} {why}"))
            }
            None => Line::info("expiry_resumed", "the hold of expiry has ended".to_owned()),
        };
        self.push(Subject::Hold, line);
    }
}

impl PeerState {
    /// A peer is lost if its heartbeats have stopped, or if this node cannot connect to it.
    fn compare(
        &mut self,
        id: u64,
        peer: &Peer,
        lost_after: Duration,
        now: Instant,
    ) -> Option<Line> {
        let name = format!("node {} in data centre {}", node_number(id), peer.dc);
        let failure = peer.failure.as_ref();
        let absent_for =
            peer.silent_for.max(failure.map_or(Duration::ZERO, |failure| failure.lasted));

        if absent_for < lost_after {
            let lost_for = spell(now - self.lost_since.take()?);
            self.logged_errors.clear();
            return Some(Line::info("peer_back", format!("{name} is back after {lost_for}")));
        }

        let absent_for = absent_for.min(now - self.watched_since);
        let new_error = failure.map(|failure| &failure.why).filter(|why| {
            self.logged_errors.len() < ERRORS_MAX && !self.logged_errors.contains(why)
        });
        let mut text = match self.lost_since {
            Some(_) if new_error.is_some() => format!("{name} is still lost"),
            None if absent_for >= lost_after => {
                self.lost_since = now.checked_sub(absent_for);
                format!("{name} is lost, without contact for {}", spell(absent_for))
            }
            _ => return None,
        };

        if let Some(why) = new_error {
            let _ = write!(text, ": cannot connect to {}: {why}", peer.address);
            self.logged_errors.push(why.clone());
        }
        Some(Line::warning("peer_lost", text))
    }
}
