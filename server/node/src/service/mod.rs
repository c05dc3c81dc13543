//! The operations of a node, independent of any protocol. Commands are routed to their shard, and
//! every command ends by its deadline.

mod all_sales;
pub(crate) mod audit;
mod call_off;
mod erasure;
pub(crate) mod import;
pub(crate) mod order_list;
mod outage;
mod paid_orders;
pub(crate) mod plan_merge;
mod promotion_search;
mod recent_reads;
mod redis_nodes;
mod storefront;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use futures::future::join_all;
use qiang_api::Problem;
use qiang_api::cluster_config::{ClusterConfig, RETENTION_MS_MAX, UnknownFields};
use qiang_api::request::channels::DeclaredChannels;
use qiang_engine::command::PromotionSearch;
use qiang_engine::promotion::{Channel, PromotionState, PromotionView};
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::{Answer, Command, PromotionId, Refusal, ShardId, UnixMs, protocol};
use qiang_raft::{
    ExpiryPolicy, FlowError, FlowPage, ListKind, Node, NodeReport, Policy, ReadView, ScanLimit,
    only_result, own_shard,
};
use serde::Serialize;
use tokio::time::{Instant, timeout};

use self::order_list::ListingCache;
use self::recent_reads::RecentReads;
use self::redis_nodes::RedisNodes;
use self::storefront::LeaderReadLimit;

pub(crate) use all_sales::SalesPage;
pub use call_off::{CallOffRequest, CalledOff};
pub use erasure::Erasure;
pub(crate) use promotion_search::PromotionFilter;
pub use qiang_raft::{ConfigRefusal, FlowQuery};
pub(crate) use redis_nodes::{RedisNode, RedisTopology};
pub(crate) use storefront::{AvailabilityList, Storefront};

/// Maximum number of promotions requested from a shard at a time. This many fit in one peer message
/// even at their maximum size.
const LIST_CHUNK_MAX: usize = 128;

/// A client may name a configuration version that this node has not received yet. The node then
/// waits this long for that version.
const CONFIG_SYNC_TIMEOUT: Duration = Duration::from_millis(500);

/// Extra promotions requested from each shard, to allow for an uneven distribution.
const LIST_CHUNK_MIN: usize = 8;

/// The operations that a node offers to clients. Clones share the same state.
#[derive(Clone)]
pub struct Service {
    pub(crate) node: Node,
    shared: Arc<Shared>,
}

struct Shared {
    config: RwLock<Arc<DecodedConfig>>,
    /// The configured limit of grabs in flight, cached because every grab reads it.
    grabs_max: AtomicU64,
    /// Cached because every product page reads it.
    is_default_rate_zero: AtomicBool,
    request_timeout: Duration,
    has_outage: AtomicBool,
    listings: ListingCache,
    recent_reads: RecentReads,
    leader_reads: LeaderReadLimit,
    redis_nodes: RedisNodes,
}

impl Shared {
    fn config(&self) -> Arc<DecodedConfig> {
        self.config.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Applies the newest configuration that this node knows.
    fn apply_latest_config(&self, node: &Node) -> Arc<DecodedConfig> {
        // Read under the lock, so that concurrent calls cannot replace a newer version with an
        // older one.
        let mut config = self.config.write().unwrap_or_else(PoisonError::into_inner);
        let newest = Arc::new(newest_config(node));

        // At revision 0, this node has not received the cluster's configuration yet, and `newest`
        // is the default. Do not apply it: its retention may be shorter than the configured one.
        if node.meta_state().borrow().cluster.revision > 0 {
            node.set_policy(policy_of(&newest.document));
        }

        if newest.version != config.version && !newest.later.is_empty() {
            let version = newest.version;
            let later = &newest.later;
            tracing::warn!(
                version,
                ?later,
                "the cluster configuration has fields from a newer qiang version; this node ignores them until it is upgraded"
            );
        }

        let grabs_max = newest.document.effective_grab_concurrency();
        self.grabs_max.store(grabs_max, Ordering::Relaxed);
        self.is_default_rate_zero.store(newest.document.is_rate_zero(), Ordering::Relaxed);
        *config = newest.clone();
        newest
    }
}

/// One version of the cluster's configuration.
#[derive(Debug, Clone, PartialEq)]
pub struct DecodedConfig {
    /// Increases by one with every change. Version 0 is the built-in default.
    pub version: u64,
    /// When this version was stored.
    pub at: UnixMs,
    /// The configuration.
    pub document: ClusterConfig,
    /// Fields stored by a newer qiang version.
    pub later: UnknownFields,
}

impl DeclaredChannels for Service {
    fn declared_channels(&self) -> Vec<Channel> {
        self.config().document.declared_channels()
    }

    fn recognises_retries(&self) -> bool {
        true
    }
}

impl Service {
    /// Creates the service of a running node. Each command gets at most `request_timeout`. A call
    /// with several steps, or a long poll, may take longer.
    pub fn new(node: Node, request_timeout: Duration) -> Self {
        node.status().set_request_timeout(request_timeout);
        let config = newest_config(&node);
        let shared = Shared {
            grabs_max: AtomicU64::new(config.document.effective_grab_concurrency()),
            is_default_rate_zero: AtomicBool::new(config.document.is_rate_zero()),
            config: RwLock::new(Arc::new(config)),
            request_timeout,
            has_outage: AtomicBool::new(false),
            listings: ListingCache::default(),
            recent_reads: RecentReads::new(node.clone()),
            leader_reads: LeaderReadLimit::default(),
            redis_nodes: RedisNodes::default(),
        };

        let service = Service { node, shared: Arc::new(shared) };
        service.follow_config();
        qiang_raft::runtime::spawn(service.clone().watch_for_outages());
        service
    }

    /// Creates, changes, stops, resumes, deletes or reads a promotion. Also returns whether this
    /// call created it.
    pub async fn promotion(
        &self,
        promotion_id: &PromotionId,
        command: Command,
    ) -> Result<(PromotionView, bool), Refusal> {
        match self.execute(shard_of(promotion_id), command, self.deadline()).await? {
            Answer::Promotion { view, created } => Ok((*view, created)),
            _ => Err(Refusal::OutcomeUnknown),
        }
    }

    /// Up to `limit` promotions after `after` in the order of their ids.
    pub async fn list_promotions(
        &self,
        state: Option<PromotionState>,
        mut after: Option<PromotionId>,
        limit: usize,
    ) -> Result<Vec<PromotionView>, Refusal> {
        let deadline = self.deadline();
        let mut views = Vec::new();
        while views.len() < limit {
            let wanted = (limit - views.len()).min(LIST_CHUNK_MAX);
            let (found, next) = self.list_chunk(state, None, after, wanted, deadline).await?;
            views.extend(found);
            after = next;
            if after.is_none() {
                break;
            }
        }

        views.truncate(limit);
        Ok(views)
    }

    /// Returns the next promotions after `after`, which may be fewer or more than `wanted`. Unless
    /// they are the last ones, it also returns the id after which to continue.
    async fn list_chunk(
        &self,
        state: Option<PromotionState>,
        search: Option<&PromotionSearch>,
        after: Option<PromotionId>,
        wanted: usize,
        deadline: Instant,
    ) -> Result<(Vec<PromotionView>, Option<PromotionId>), Refusal> {
        // Ask each shard for twice its average share of `wanted`, and a few more. If the promotions
        // are spread very unevenly, the caller needs more chunks.
        let per_shard = wanted.min(2 * wanted / usize::from(SHARDS) + LIST_CHUNK_MIN);

        let execute = |shard| {
            let command = Command::ListPromotions {
                state,
                after: after.clone(),
                limit: per_shard,
                search: search.cloned().map(Box::new),
            };
            self.execute(shard, command, deadline)
        };

        let mut views: Vec<PromotionView> = Vec::new();
        // A shard that returned a full page or reached its scan limit may have more promotions. So
        // the merged result is complete only up to the smallest id at which a shard stopped.
        let mut known_to: Option<PromotionId> = None;
        for answer in join_all(shards().map(execute)).await {
            let (found, last) = match answer.map_err(as_read)? {
                Answer::Promotions(found) => {
                    let is_full = found.len() == per_shard;
                    let last = if is_full {
                        found.last().map(|view| view.promotion.id.clone())
                    } else {
                        None
                    };
                    (found, last)
                }
                Answer::PromotionsUpTo { views, scanned_to } => (views, Some(scanned_to)),
                _ => return Err(Refusal::Unavailable),
            };

            known_to = known_to.into_iter().chain(last).min();
            views.extend(found);
        }

        views.sort_by(|a, b| a.promotion.id.cmp(&b.promotion.id));
        if let Some(known_to) = &known_to {
            views.retain(|view| view.promotion.id <= *known_to);
        }
        Ok((views, known_to))
    }

    /// Returns flows in commit order. Fails if the client's `known_history` is not the id of the
    /// change feed.
    pub async fn flows(
        &self,
        known_history: Option<&str>,
        query: FlowQuery,
        scan_limit: ScanLimit,
    ) -> Result<FlowPage, FlowError> {
        self.node.flows().page(known_history, query, scan_limit, || self.draining()).await
    }

    /// The current configuration.
    pub fn config(&self) -> Arc<DecodedConfig> {
        let known = self.shared.config();
        if self.node.config_version() == known.version {
            return known;
        }
        self.shared.apply_latest_config(&self.node)
    }

    /// The current configuration, once it has reached `version`. Fails if that takes too long.
    pub async fn config_at_least(&self, version: u64) -> Result<Arc<DecodedConfig>, ConfigRefusal> {
        let mut state = self.node.meta_state();
        let synced = async { while self.config().version < version && state.next().await {} };
        let _ = timeout(CONFIG_SYNC_TIMEOUT, synced).await;

        let known = self.config();
        if known.version < version {
            let current = known.version;
            return Err(ConfigRefusal::Conflict { current });
        }
        Ok(known)
    }

    /// The current limit of grabs in flight.
    pub fn grabs_max(&self) -> u64 {
        self.shared.grabs_max.load(Ordering::Relaxed)
    }

    /// Replaces the configuration if its version is `expected_version`. Fields stored by a newer
    /// qiang version are preserved. `by` is the token's name for the audit trail.
    pub async fn put_config(
        &self,
        expected_version: u64,
        document: ClusterConfig,
        by: Option<&str>,
    ) -> Result<DecodedConfig, ConfigRefusal> {
        let later = self.config_at_least(expected_version).await?.later.clone();
        self.put_config_with_unknown_fields(expected_version, document, later, by).await
    }

    /// Like [`Self::put_config`], but stores `later` as the fields of newer qiang versions.
    pub async fn put_config_with_unknown_fields(
        &self,
        expected_version: u64,
        document: ClusterConfig,
        later: UnknownFields,
        by: Option<&str>,
    ) -> Result<DecodedConfig, ConfigRefusal> {
        #[derive(Serialize)]
        struct Stored<'a> {
            #[serde(flatten)]
            document: &'a ClusterConfig,
            #[serde(flatten)]
            later: &'a UnknownFields,
        }

        let stored = Stored { document: &document, later: &later };
        let text = serde_json::to_string(&stored).map_err(|_| ConfigRefusal::Unavailable)?;

        let admin = self.node.admin().acting_for(by);
        let put = admin.put_config(expected_version, text);
        let put = timeout(self.shared.request_timeout, put)
            .await
            .map_err(|_| ConfigRefusal::OutcomeUnknown)??;

        // Apply the new version on this node before acknowledging it.
        self.config();
        Ok(DecodedConfig { version: put.version, at: put.at, document, later })
    }

    /// The retained configuration versions, newest first.
    pub fn config_history(&self) -> Vec<DecodedConfig> {
        let versions = self.node.meta_state().borrow().versions.clone();
        (1..=versions.len()).rev().map(|length| decode_latest(&versions[..length])).collect()
    }

    /// The time used to compute promotion states.
    pub fn now(&self) -> UnixMs {
        self.node.now()
    }

    /// The status of the node and its groups.
    pub fn status(&self) -> NodeReport {
        self.node.status().report()
    }

    /// The underlying node, for cluster administration.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// The storage statistics since the store was opened.
    pub fn storage_stats(&self) -> qiang_storage::Stats {
        self.node.store().stats()
    }

    /// The committed counters of all promotions.
    pub fn read_view(&self) -> &ReadView {
        self.node.read_view()
    }

    /// The reads that the local replica serves if it is recent enough.
    pub(crate) fn recent_reads(&self) -> &RecentReads {
        &self.shared.recent_reads
    }

    /// Whether the node is about to stop.
    pub fn draining(&self) -> bool {
        self.node.status().is_draining()
    }

    /// How long a command may take.
    pub(crate) fn request_timeout(&self) -> Duration {
        self.shared.request_timeout
    }

    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.shared.request_timeout
    }

    /// Executes a command on a shard's leader. At the deadline, it fails with `OutcomeUnknown` if
    /// it may have taken effect, and otherwise with `Unavailable`.
    pub(crate) async fn execute(
        &self,
        shard: ShardId,
        command: Command,
        deadline: Instant,
    ) -> Result<Answer, Refusal> {
        let kind = ListKind::Shard(shard);
        only_result(self.node.execute(kind, [command], deadline).await)
    }

    /// Executes a command about an order, as one step of a larger operation.
    pub async fn execute_one(&self, command: Command) -> Result<Answer, Refusal> {
        let shard = own_shard(&command);
        self.execute(shard, command, self.deadline()).await
    }

    /// Checks that the cluster uses protocol `needed` or a newer one.
    ///
    /// # Errors
    /// 503 during a rolling upgrade.
    #[inline]
    pub(crate) fn require_protocol(&self, needed: u16) -> Result<(), Problem> {
        if needed <= protocol::PREVIOUS || needed <= self.node.protocol_version() {
            return Ok(());
        }
        Err(upgrade_needed(needed))
    }

    /// Spawns a task that applies each new configuration as soon as this node learns of it.
    fn follow_config(&self) {
        let mut state = self.node.meta_state();
        let node = self.node.clone();
        let shared = self.shared.clone();
        qiang_raft::runtime::spawn(async move {
            loop {
                shared.apply_latest_config(&node);
                if !state.next().await {
                    return;
                }
            }
        });
    }
}

#[cold]
fn upgrade_needed(protocol: u16) -> Problem {
    Problem::unavailable_because(format!(
        "this request needs peer protocol {protocol}, which the cluster uses only after all its nodes are upgraded; nothing was done"
    ))
    .with_member("required_protocol", &protocol)
}

/// All shards.
pub(crate) fn shards() -> impl Iterator<Item = ShardId> {
    (0..SHARDS).map(ShardId)
}

/// Maps `OutcomeUnknown` to `Unavailable`, because a timed-out read has no effect.
pub(crate) fn as_read(refusal: Refusal) -> Refusal {
    if refusal == Refusal::OutcomeUnknown { Refusal::Unavailable } else { refusal }
}

/// The shard policy that follows from a configuration.
pub fn policy_of(config: &ClusterConfig) -> Policy {
    Policy {
        default_rate: config.rate,
        rate_percent: if config.degraded { config.degraded_percent } else { 100 },
        order_retention_ms: config.order_retention_ms,
        flow_retention_ms: config.flow_retention_ms,
        expiry: Some(ExpiryPolicy {
            held_until: config.expiry_held_until.map(|until| until.0),
            outage_hold_ms_max: config.outage_hold_ms_max,
        }),
    }
}

/// The policy that shards use until the node knows the configuration. Nothing expires or is purged
/// too early under it.
pub fn initial_policy() -> Policy {
    Policy {
        order_retention_ms: RETENTION_MS_MAX,
        flow_retention_ms: RETENTION_MS_MAX,
        expiry: None,
        ..policy_of(&ClusterConfig::default())
    }
}

fn newest_config(node: &Node) -> DecodedConfig {
    let versions = node.meta_state().borrow().versions.clone();
    decode_latest(&versions)
}

/// Decodes the last of the stored `versions`, which are ordered oldest first.
fn decode_latest(versions: &[qiang_raft::ConfigVersion]) -> DecodedConfig {
    let Some((last, before)) = versions.split_last() else {
        return DecodedConfig {
            version: 0,
            at: UnixMs(0),
            document: ClusterConfig::default(),
            later: UnknownFields::new(),
        };
    };

    // The built-in default is stored as an empty string.
    let text = Some(last.document.as_str()).filter(|text| !text.is_empty());
    let before = || decode_latest(before);
    let (document, later) = match serde_json::from_str(text.unwrap_or("{}")) {
        Ok(fields) => ClusterConfig::stored(fields, || before().document),
        Err(_) => (before().document, before().later),
    };
    DecodedConfig { version: last.version, at: last.at, document, later }
}
