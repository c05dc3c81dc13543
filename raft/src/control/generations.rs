//! Applies the rule of [`crate::lineage`] on a running node: observes the cluster, exchanges cards
//! with the known peers, and commits what the meta leader must record.
//!
//! Invariant: a node contacts only addresses that it was given, that a member has had, or that a
//! node of its lineage has named. So a copy with its own addresses finds no other cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use qiang_engine::protocol;
use qiang_storage::FIRST_INCARNATION;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::generation::LineageRecord;
use crate::control::recover::abandoned::abandoned_addresses;
use crate::group::status::members;
use crate::lease::leadership::Leadership;
use crate::lineage::card::{Card, CardReply};
use crate::lineage::{Lineage, LineageState, LineageStatus, Observation};
use crate::log::group_id::{META_GROUP, SALES_GROUP};
use crate::node::Node;
use crate::node::messages::{MetaRequest, MetaResponse};
use crate::peer::{Exclusion, PeerIdentity};
use crate::runtime::{sleep_to_tick, spawn};

/// How often the cluster is observed, and how often while sales wait for that.
const OBSERVE_INTERVAL: Duration = Duration::from_millis(100);
const OBSERVE_INTERVAL_WAITING: Duration = Duration::from_millis(20);

/// The pause between two surveys of the peers.
const SURVEY_PAUSE: Duration = Duration::from_secs(1);

/// Timeout of resolving a name, and of an exchange of cards. After a start or an outage, an
/// unreachable peer delays the first sale by this much.
const EXCHANGE_TIMEOUT: Duration = Duration::from_millis(700);

/// How long a reversal waits until this node sells.
const TAKE_OVER_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until the task is dropped.
pub async fn run_generations(node: Node) {
    let mut surveyor = Surveyor {
        node: &node,
        informed: BTreeMap::new(),
    };
    tokio::join!(observe(&node), record(&node), surveyor.run());
}

/// Keeps the state current. It never waits for the disk or the network, because it renews the
/// permit.
async fn observe(node: &Node) {
    let lineage = node.lineage();
    let mut meta = node.meta_state();
    let mut was_superseded = false;
    loop {
        node.observe_generation();
        let refusal = node.superseded();
        match (&refusal, was_superseded) {
            (Some(why), false) => tracing::error!("this node is out of the cluster: {why}"),
            (None, true) => tracing::info!("no other generation keeps this one from selling now"),
            _ => {}
        }
        was_superseded = refusal.is_some();
        let interval = if lineage.is_waiting() {
            OBSERVE_INTERVAL_WAITING
        } else {
            OBSERVE_INTERVAL
        };
        tokio::select! {
            biased;
            _ = meta.changed() => {}
            () = sleep_to_tick(interval) => {}
        }
    }
}

fn observation(node: &Node) -> Observation {
    let groups = node.groups();
    // Check the leadership first. The meta state is then at least as new as the leader's term.
    let leads = node.meta_redirect().is_none() && node.is_confirmed_meta_leader();
    let meta = groups.meta_state.borrow().clone();
    let raft = groups.raft(META_GROUP);
    let leader = raft.and_then(|raft| raft.with_metrics(|metrics| metrics.current_leader));
    let leader = leader.and_then(|leader| meta.cluster.nodes.get(&leader));
    Observation {
        identity: groups.store.identity(),
        protocol: node.protocol_version(),
        now: node.now(),
        quorum_at: quorum_at(node),
        leads,
        leader_address: leader.map(|leader| leader.info.peer_address.clone()),
        orders: groups.shards.orders(),
        is_excluded: groups.peers.credentials().exclusion().is_some(),
        meta,
    }
}

/// The latest instant at which the sales group is known to have had a quorum.
///
/// A primary that waits for the other data centre has a quorum, but cannot sell. That time does not
/// count, so that a recovery of the other data centre wins against it.
fn quorum_at(node: &Node) -> Option<Instant> {
    if node.site_status().is_some_and(|it| it.awaits_other_dc()) {
        return None;
    }
    let groups = node.groups();
    let (leads, acked_at, voters) = groups.shards.with_metrics(|metrics| {
        let acked_at = Leadership(metrics).quorum_acked_at();
        (metrics.state.is_leader(), acked_at, members(metrics).0)
    })?;
    if leads {
        return acked_at;
    }
    // A leader without a quorum sends heartbeats too, so a follower also counts the voters.
    let is_alive = |voter: &&u64| **voter == groups.node_id || groups.liveness.is_alive(**voter);
    let has_majority = 2 * voters.iter().filter(is_alive).count() > voters.len();
    let silence = groups.since_leader_contact(SALES_GROUP)?;
    Instant::now().checked_sub(silence).filter(|_| has_majority)
}

/// Commits new generations, their beginnings, and verdicts. After a failure, the record is due
/// again in the next round.
async fn record(node: &Node) {
    let lineage = node.lineage();
    loop {
        let due = tokio::select! {
            biased;
            () = node.groups().shards.permit.beginning_wanted.notified() => {
                let own = lineage.read(|state| state.generation().cloned());
                own.map(|own| own.begun(node.now()).into())
            }
            () = sleep_to_tick(OBSERVE_INTERVAL) => lineage.read(LineageState::due_record),
        };
        if let Some(change) = due {
            let response = node.record_lineage(change).await;
            tracing::debug!(?response, "proposed a change of the cluster's generation");
        }
    }
}

/// Exchanges cards with the known peers.
struct Surveyor<'a> {
    node: &'a Node,
    /// The members that have this node's news, by address. They are skipped while they stay alive,
    /// so a healthy cluster exchanges no cards.
    informed: BTreeMap<String, u64>,
}

impl Surveyor<'_> {
    async fn run(&mut self) {
        let lineage = self.node.lineage();
        loop {
            let round = async {
                let question = lineage.read(LineageState::begin_survey);
                self.survey().await;
                lineage.update(|state| state.end_survey(question));
            };
            let mut has_news = interrupted_by_news(lineage, round).await;
            lineage.save(false).await;
            has_news = has_news || interrupted_by_news(lineage, sleep_to_tick(SURVEY_PAUSE)).await;
            if has_news {
                self.informed.clear();
            }
        }
    }

    async fn survey(&mut self) {
        let node = self.node;
        if node.protocol_version() < protocol::DISCOVERY {
            return;
        }
        let is_alive = |id: u64| id == node.node_id() || node.groups().liveness.is_alive(id);
        self.informed.retain(|_, id| is_alive(*id));
        let mut addresses = self.known_addresses().await;
        addresses.retain(|address| !self.informed.contains_key(address));
        let exchanges = addresses.into_iter().map(|address| async move {
            let who = timeout(EXCHANGE_TIMEOUT, exchange(node, &address)).await;
            Some((address, who.ok()??))
        });
        let own = node.groups().peers.credentials().identity();
        for (address, who) in join_all(exchanges).await.into_iter().flatten() {
            if who.cluster_id == own.cluster_id && who.incarnation == own.incarnation {
                self.informed.insert(address, who.node_id);
            }
        }
    }

    async fn known_addresses(&self) -> BTreeSet<String> {
        let node = self.node;
        let book = node.groups().peers.addresses();
        let members = node.other_nodes().into_iter();
        let mut all: BTreeSet<String> = members.filter_map(|id| book.address(id)).collect();
        all.extend(node.listed_addresses(EXCHANGE_TIMEOUT).await);
        all.extend(node.lineage().read(|state| state.knowledge.addresses()));
        if node.incarnation() > FIRST_INCARNATION {
            all.extend(abandoned_addresses(node.store().dir()).await);
        }
        all.remove(&node.options().info.peer_address);
        all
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

/// Exchanges cards with the node at `address`. Returns its identity, even if it has no card.
async fn exchange(node: &Node, address: &str) -> Option<PeerIdentity> {
    let lineage = node.lineage();
    let own = lineage.read(LineageState::card)?.fit_for_request();
    let transport = &node.inner.discovery.transport;
    let (who, reply) = transport.meet(address, own).await?;
    if let CardReply::Card(card) = &reply {
        lineage.update(|state| state.receive(card));
    } else if matches!(reply, CardReply::NotUnderstood)
        && lineage.read(|state| state.may_stem_from(&who.cluster_id))
        && let Some(older) = transport.ask_older(address).await
        && older.identity == who
    {
        lineage.update(|state| state.receive_older(&older));
    }
    Some(who)
}

impl Node {
    pub(crate) fn lineage(&self) -> &Lineage {
        &self.inner.lineage
    }

    pub(super) fn observe_generation(&self) {
        let overruled = self.lineage().read(LineageState::overruled_incarnation);
        self.groups().peers.credentials().overrule(overruled);
        let observation = observation(self);
        self.lineage().update(|state| state.observe(observation));
    }

    /// This node's generation, and the others that it knows. `None` while it has none.
    pub fn generations(&self) -> Option<LineageStatus> {
        self.lineage().status()
    }

    /// If another generation sells instead of this one: a message that names it.
    pub(crate) fn superseded(&self) -> Option<String> {
        self.generations()?.refusal(self.store().dir())
    }

    /// If a peer's handshake has excluded this node: the peer's reason. When three generations
    /// meet, a recovered one can exclude this one without any verdict, and then neither sells.
    pub(crate) fn excluded(&self) -> Option<String> {
        let credentials = self.groups().peers.credentials();
        let why = credentials.fenced()?;
        let is_superseded = matches!(credentials.exclusion(), Some(Exclusion::SupersededBy(_)));
        if is_superseded && !self.lineage().read(LineageState::reversals).is_empty() {
            return Some(format!(
                "{why}. To sell here instead, run `qiang raft take-over`"
            ));
        }
        Some(why)
    }

    /// Responds to another node's card. A node of another lineage gets none.
    pub(crate) async fn respond_to_card(&self, card: &Card) -> Option<Card> {
        let lineage = self.lineage();
        let (own, has_news) = lineage.update(|state| {
            let own = state.receive(card).then(|| state.card()).flatten();
            (own, state.has_news)
        });
        if has_news {
            // Do not delay the response for a slow disk. The next survey then writes the file.
            let _ = timeout(EXCHANGE_TIMEOUT / 2, self.save_lineage()).await;
        }
        own
    }

    /// Writes the files in a task, so that a caller that gives up leaves no write unfinished.
    async fn save_lineage(&self) {
        let node = self.clone();
        let _ = spawn(async move { node.lineage().save(false).await }).await;
    }

    async fn record_lineage(&self, change: LineageRecord) -> MetaResponse {
        self.call_meta_leader(MetaRequest::Lineage(change)).await
    }

    /// Reverses the verdicts against this generation, so that it sells and the others stop. Returns
    /// once this node has told the others that it can reach.
    ///
    /// # Errors
    /// If there is nothing to reverse, or if this generation has no quorum.
    pub async fn take_over(&self) -> Result<(), MetaResponse> {
        let permit = &self.groups().shards.permit;
        let reversals = self.lineage().read(LineageState::reversals);
        if !permit.is_refused() || reversals.is_empty() {
            let why = "no other generation keeps this one from selling, so nothing is reversed";
            return Err(MetaResponse::Refused(why.to_owned()));
        }
        if let Some(why) = self.generations().and_then(|it| it.older_source()) {
            return Err(MetaResponse::Refused(why));
        }
        if self.protocol_version() < protocol::GENERATIONS {
            let why = "the cluster cannot record a verdict before its upgrade is complete: run `qiang raft finalize-upgrade` first";
            return Err(MetaResponse::Refused(why.to_owned()));
        }
        let response = self.record_lineage(reversals.into()).await;
        if !matches!(response, MetaResponse::Done(_)) {
            return Err(response);
        }
        let deadline = Instant::now() + TAKE_OVER_TIMEOUT;
        while !permit.allows_sales() {
            if Instant::now() >= deadline {
                return Err(MetaResponse::Unknown);
            }
            sleep(OBSERVE_INTERVAL_WAITING).await;
        }
        Ok(())
    }
}
