//! Applies the rule of [`crate::operation::lineage`] on a running node: observes the cluster,
//! exchanges cards with the known peers, and commits what the meta leader must record.
//!
//! Invariant: a node contacts only addresses that it was given, that a member has had, or that a
//! node of its lineage has named. So a copy with its own addresses finds no other cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::watch::{WatchReceiver, WatchSender};
use qiang_engine::ChangeSetId;
use qiang_storage::FIRST_INCARNATION;
use tokio::time::{Instant, timeout};

use crate::base::peer::PeerIdentity;
use crate::base::runtime::{blocking, sleep_to_tick, spawn};
use crate::operation::control::meta_leader::MetaLeader;
use crate::operation::control::meta_log::meta_redirect;
use crate::operation::control::recover::abandoned::abandoned_addresses;
use crate::operation::discovery::MemberDiscovery;
use crate::operation::lineage::card::Card;
use crate::operation::lineage::{Lineage, LineageState, Observation};
use crate::operation::messages::MetaRequest;
use crate::operation::status::Reporter;
use crate::replication::clock::agreed_time::AgreedTime;
use crate::replication::flows::committed::CommittedLog;
use crate::replication::group::groups::Groups;
use crate::replication::group::status::members;
use crate::replication::lease::leadership::Leadership;
use crate::replication::log::group_id::{META_GROUP, SALES_GROUP};

/// How often the cluster is observed, and how often while sales wait for that.
const OBSERVE_INTERVAL: Duration = Duration::from_millis(100);
const OBSERVE_INTERVAL_WAITING: Duration = Duration::from_millis(20);

/// The pause between two surveys of the peers.
const SURVEY_PAUSE: Duration = Duration::from_secs(1);

/// Timeout of resolving a name, and of an exchange of cards. After a start or an outage, an
/// unreachable peer delays the first sale by this much.
const EXCHANGE_TIMEOUT: Duration = Duration::from_millis(700);

/// Keeps this node's [`Lineage`] informed.
#[derive(Clone)]
pub struct Generations {
    pub(super) groups: Arc<Groups>,
    pub(super) clock: AgreedTime,
    pub(super) lineage: Arc<Lineage>,
    pub(super) status: Arc<Reporter>,
    pub(super) discovery: Arc<MemberDiscovery>,
    pub(super) meta: MetaLeader,
    /// Held from an observation until it is applied. Otherwise one from before a recovery's fence
    /// could replace a newer one, and end the wait for a take-over until the next tick.
    pub(super) observing: Arc<Mutex<()>>,
}

impl Generations {
    /// Runs until the task is dropped.
    pub async fn run(self) {
        let mut surveyor = Surveyor { generations: &self, informed: BTreeMap::new() };
        tokio::join!(self.keep_observing(), self.record(), surveyor.run());
    }

    /// Keeps the state current. It never waits for the disk or the network, because it renews the
    /// permit.
    async fn keep_observing(&self) {
        let lineage = &self.lineage;
        let mut meta = self.groups.meta_state.subscribe();
        let mut was_superseded = false;
        loop {
            self.observe();

            let refusal = self.status.superseded();
            match (&refusal, was_superseded) {
                (Some(why), false) => tracing::error!("this node is out of the cluster: {why}"),
                (None, true) => {
                    tracing::info!("no other generation keeps this one from selling now");
                }
                _ => {}
            }
            was_superseded = refusal.is_some();

            let interval =
                if lineage.is_waiting() { OBSERVE_INTERVAL_WAITING } else { OBSERVE_INTERVAL };
            tokio::select! {
                biased;
                _ = meta.changed() => {}
                () = sleep_to_tick(interval) => {}
            }
        }
    }

    fn observation(&self) -> Observation {
        let groups = &self.groups;
        // Check the leadership first. The meta state is then at least as new as the leader's term.
        let leads = meta_redirect(groups).is_none() && groups.is_confirmed_meta_leader();
        let meta = groups.meta_state.borrow().clone();

        let leader = groups
            .raft(META_GROUP)
            .and_then(|raft| raft.with_metrics(|metrics| metrics.current_leader))
            .and_then(|leader| meta.cluster.nodes.get(&leader));

        Observation {
            identity: groups.store.identity(),
            now: self.clock.now(),
            quorum_at: self.quorum_at(),
            leads,
            leader_address: leader.map(|leader| leader.info.peer_address.clone()),
            orders: groups.shards.orders(),
            has_caught_up: groups.has_applied_commits(SALES_GROUP),
            client_changes: groups.shards.client_changes.load(Ordering::Acquire),
            is_excluded: groups.peers.credentials().exclusion().is_some(),
            meta,
        }
    }

    /// The latest instant at which the sales group is known to have had a quorum.
    ///
    /// A primary that waits for the other data centre has a quorum, but cannot sell. That time does
    /// not count, so that a recovery of the other data centre wins against it.
    fn quorum_at(&self) -> Option<Instant> {
        if self.status.site_status_in_log().is_some_and(|sites| sites.awaits_other_dc()) {
            return None;
        }

        let groups = &self.groups;
        let (leads, acked_at, voters) = groups.shards.with_metrics(|metrics| {
            let acked_at = Leadership(metrics).quorum_acked_at();
            (metrics.state.is_leader(), acked_at, members(metrics).0)
        })?;
        if leads {
            return acked_at;
        }

        // A leader without a quorum sends heartbeats too, so a follower also counts the voters.
        let is_alive =
            |voter: &&u64| **voter == groups.node_id || groups.liveness.is_alive(**voter);
        let has_majority = 2 * voters.iter().filter(is_alive).count() > voters.len();
        let silence = groups.since_leader_contact(SALES_GROUP)?;
        let contact_at = Instant::now().checked_sub(silence);
        if has_majority { contact_at } else { None }
    }

    /// Commits new generations, their beginnings, and verdicts. After a failure, the record is due
    /// again in the next round.
    async fn record(&self) {
        let lineage = &self.lineage;
        loop {
            let due = tokio::select! {
                biased;
                () = self.groups.shards.permit.beginning_wanted.notified() => {
                    lineage.read(|state| state.beginning(self.clock.now()))
                }
                () = sleep_to_tick(OBSERVE_INTERVAL) => lineage.read(LineageState::due_record),
            };

            if let Some(change) = due {
                let response = self.meta.call(MetaRequest::Lineage(change)).await;
                tracing::debug!(?response, "proposed a change of the cluster's generation");
            }
        }
    }

    /// Exchanges cards with the node at `address`. Returns its identity, even if it has no card.
    async fn exchange(&self, address: &str) -> Option<PeerIdentity> {
        let lineage = &self.lineage;
        let own_card = lineage.read(LineageState::card)?.fit_for_request();

        let (peer, card) = self.discovery.transport.meet(address, own_card).await?;
        if let Some(card) = &card {
            self.prepare_for(card).await;
            lineage.update(|state| state.receive(card));
        }
        Some(peer)
    }

    /// Brings this node's counts up to date for a comparison with `card`.
    async fn prepare_for(&self, card: &Card) {
        if let Some(index) = self.lineage.read(|state| state.uncounted_index(card))
            && let Some(changes) = self.client_changes_at(index).await
        {
            self.lineage.update(|state| state.knowledge.set_changes_at(index, changes));
        }

        self.observe();
    }

    /// The count of client changes at a log index. After a failure, the next card causes a retry.
    async fn client_changes_at(&self, index: u64) -> Option<u64> {
        let groups = &self.groups;
        let shards = &groups.shards;
        let applied = *shards.applied.borrow();
        if applied < index && !groups.has_applied_commits(SALES_GROUP) {
            return None;
        }

        let latest = shards.client_changes.load(Ordering::Acquire);
        let log = CommittedLog::new(shards.clone(), groups.store.log(SALES_GROUP).ok()?);
        match blocking(move || log.change_set_before(index.saturating_add(1))).await.ok()? {
            Ok(id) => Some(id.map_or(latest, ChangeSetId::client_changes)),
            Err(error) => {
                tracing::warn!(%error, "cannot read the log to compare this cluster with a rebuilt one; it will be retried");
                None
            }
        }
    }

    /// Updates the state, and with it the permit.
    pub(super) fn observe(&self) {
        let _observing = self.observing.lock().unwrap_or_else(PoisonError::into_inner);

        let overruled = self.lineage.read(LineageState::overruled_incarnation);
        self.groups.peers.credentials().overrule(overruled);
        let observation = self.observation();
        self.lineage.update(|state| state.observe(observation));
    }

    /// Responds to another node's card. A node of another lineage gets none.
    pub(crate) async fn respond_to_card(&self, card: &Card) -> Option<Card> {
        let lineage = &self.lineage;
        self.prepare_for(card).await;
        let (own_card, has_news) = lineage.update(|state| {
            let is_same_lineage = state.receive(card);
            let own_card = if is_same_lineage { state.card() } else { None };
            (own_card, state.has_news)
        });

        if has_news {
            // Do not delay the response for a slow disk. The next survey then writes the file.
            let _ = timeout(EXCHANGE_TIMEOUT / 2, self.save_lineage()).await;
        }

        own_card
    }

    /// Writes the files in a task, so that a caller that gives up leaves no write unfinished.
    async fn save_lineage(&self) {
        let lineage = self.lineage.clone();
        let _ = spawn(async move { lineage.save(false).await }).await;
    }
}

/// Exchanges cards with the known peers.
struct Surveyor<'a> {
    generations: &'a Generations,
    /// The members that have this node's news, by address. They are skipped while they stay alive,
    /// so a healthy cluster exchanges no cards.
    informed: BTreeMap<String, u64>,
}

impl Surveyor<'_> {
    async fn run(&mut self) {
        let lineage = &self.generations.lineage;
        loop {
            let round = async {
                let question = lineage.read(LineageState::begin_survey);
                self.survey().await;
                lineage.update(|state| state.end_survey(question));
            };

            let mut has_news = interrupted_by_news(lineage, round).await;
            lineage.save(false).await;
            if !has_news {
                has_news = interrupted_by_news(lineage, sleep_to_tick(SURVEY_PAUSE)).await;
            }
            if has_news {
                self.informed.clear();
            }
        }
    }

    async fn survey(&mut self) {
        let groups = &self.generations.groups;
        let is_alive = |id: u64| id == groups.node_id || groups.liveness.is_alive(id);
        self.informed.retain(|_, id| is_alive(*id));
        let mut addresses = self.known_addresses().await;
        addresses.retain(|address| !self.informed.contains_key(address));

        let generations = self.generations;
        let exchanges = addresses.into_iter().map(|address| async move {
            let peer = timeout(EXCHANGE_TIMEOUT, generations.exchange(&address)).await;
            Some((address, peer.ok()??))
        });

        let own_identity = groups.peers.credentials().identity();
        for (address, peer) in join_all(exchanges).await.into_iter().flatten() {
            if peer.cluster_id == own_identity.cluster_id
                && peer.incarnation == own_identity.incarnation
            {
                self.informed.insert(address, peer.node_id);
            }
        }
    }

    async fn known_addresses(&self) -> BTreeSet<String> {
        let Generations { groups, lineage, discovery, .. } = self.generations;
        let book = groups.peers.addresses();
        let mut addresses: BTreeSet<String> =
            groups.other_nodes().into_iter().filter_map(|id| book.address(id)).collect();

        addresses.extend(discovery.listed_addresses(EXCHANGE_TIMEOUT).await);
        addresses.extend(lineage.read(|state| state.knowledge.addresses()));
        if groups.incarnation() > FIRST_INCARNATION {
            addresses.extend(abandoned_addresses(groups.store.dir()).await);
        }
        addresses.remove(&groups.info.peer_address);
        addresses
    }
}

/// Runs `work`, unless there is news first. Returns whether there was.
async fn interrupted_by_news(lineage: &Lineage, work: impl Future<Output = ()>) -> bool {
    tokio::select! {
        biased;
        () = lineage.news.notified() => true,
        () = work => false,
    }
}
