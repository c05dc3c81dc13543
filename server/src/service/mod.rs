//! What callers can ask of qiang, without HTTP: commands find their shard, and every call ends
//! within its deadline.

mod admission;
mod call_off;
mod grabs;
pub(crate) mod import;
pub(crate) mod order_list;
mod orders;
mod refusal_counter;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use futures::future::join_all;
use qiang_engine::promotion::{PromotionState, PromotionView};
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::{Answer, Command, PromotionId, Refusal, ShardId, UnixMs};
use qiang_raft::{Flow, FlowError, Node, NodeReport, Policy, ReadView};
use serde::Serialize;
use tokio::time::{Instant, timeout};

use self::refusal_counter::RefusalCounter;
use crate::settings::cluster_config::{ClusterConfig, RETENTION_MS_MAX, UnknownFields};

pub(crate) use admission::{AdmissionControl, BATCH_GRABS_MAX, GrabPermit};
pub(crate) use grabs::GrabResults;
pub use orders::CancelOrder;
pub use qiang_raft::{ConfigRefusal, FlowQuery};
pub(crate) use refusal_counter::RefusalObserver;

/// Promotions that a shard is asked for at a time: as large as they can be, so many fit a message
/// between nodes.
const LIST_CHUNK_MAX: usize = 128;

/// How long a node may take to hear of a version of the configuration that its caller knows.
const CONFIG_SYNC_TIMEOUT: Duration = Duration::from_millis(500);

/// Promotions that a shard is asked for however few are wanted.
const LIST_CHUNK_MIN: usize = 8;

/// Everything a node does for its callers. Clones share it.
#[derive(Clone)]
pub struct Service {
    pub(crate) node: Node,
    shared: Arc<Shared>,
    refusals: RefusalCounter,
}

struct Shared {
    config: RwLock<Arc<ConfigVersion>>,
    /// Grabs let in at a time, as the configuration has it: what every grab asks for.
    grabs_max: AtomicU64,
    request_timeout: Duration,
}

impl Shared {
    fn config(&self) -> Arc<ConfigVersion> {
        self.config
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Puts the newest configuration this node knows in force.
    fn apply_latest_config(&self, node: &Node) -> Arc<ConfigVersion> {
        // Looked up under the lock, so that of two at once the later
        // never puts an older one in force.
        let mut config = self.config.write().unwrap_or_else(PoisonError::into_inner);
        let newest = Arc::new(newest_config(node));
        // Before that what is in force is not known, and may be to keep everything for longer.
        if node.meta_state().borrow().cluster.revision > 0 {
            node.set_policy(policy_of(&newest.document));
        }
        if newest.version != config.version && !newest.later.is_empty() {
            let (version, later) = (newest.version, &newest.later);
            tracing::warn!(
                version,
                ?later,
                "a later version of qiang has put a configuration of which this is not in force here"
            );
        }
        let grabs_max = newest.document.effective_grab_concurrency();
        self.grabs_max.store(grabs_max, Ordering::Relaxed);
        *config = newest.clone();
        newest
    }
}

/// One version of the cluster's configuration.
#[derive(Debug, Clone, PartialEq)]
pub struct ConfigVersion {
    /// Grows by one with every change; 0 is the default, before the first.
    pub version: u64,
    /// When it was put.
    pub at: UnixMs,
    /// The document.
    pub document: ClusterConfig,
    /// What else it has, for later versions of qiang.
    pub later: UnknownFields,
}

impl Service {
    /// The service of a running node. A call that has not ended after `request_timeout` is answered
    /// with what is then known.
    pub fn new(node: Node, request_timeout: Duration) -> Self {
        let config = newest_config(&node);
        let shared = Shared {
            grabs_max: AtomicU64::new(config.document.effective_grab_concurrency()),
            config: RwLock::new(Arc::new(config)),
            request_timeout,
        };
        let service = Service {
            node,
            shared: Arc::new(shared),
            refusals: RefusalCounter::default(),
        };
        service.follow_config();
        service
    }

    /// Creates, changes, stops, resumes, deletes or reads a promotion;
    /// whether it was created by this.
    pub async fn promotion(
        &self,
        promotion_id: &PromotionId,
        command: Command,
    ) -> Result<(PromotionView, bool), Refusal> {
        match self
            .execute(shard_of(promotion_id), command, self.deadline())
            .await?
        {
            Answer::Promotion { view, created } => Ok((*view, created)),
            _ => Err(Refusal::OutcomeUnknown),
        }
    }

    /// Up to `limit` promotions after `after` in the order of their ids.
    pub async fn list_promotions(
        &self,
        state: Option<PromotionState>,
        after: Option<PromotionId>,
        limit: usize,
    ) -> Result<Vec<PromotionView>, Refusal> {
        let deadline = self.deadline();
        let (mut views, mut after, mut is_last) = (Vec::new(), after, false);
        while views.len() < limit && !is_last {
            let wanted = (limit - views.len()).min(LIST_CHUNK_MAX);
            let found;
            (found, is_last) = self.list_chunk(state, after, wanted, deadline).await?;
            after = found.last().map(|view| view.promotion.id.clone());
            views.extend(found);
        }
        views.truncate(limit);
        Ok(views)
    }

    /// The next promotions after `after`, about as many as `wanted`, and whether they are the last.
    async fn list_chunk(
        &self,
        state: Option<PromotionState>,
        after: Option<PromotionId>,
        wanted: usize,
        deadline: Instant,
    ) -> Result<(Vec<PromotionView>, bool), Refusal> {
        // Twice what each has to give if they are spread evenly; if they are not, it takes longer.
        let each = wanted.min(2 * wanted / usize::from(SHARDS) + LIST_CHUNK_MIN);
        let execute = |shard| {
            let command = Command::ListPromotions {
                state,
                after: after.clone(),
                limit: each,
            };
            self.execute(shard, command, deadline)
        };
        let mut views: Vec<PromotionView> = Vec::new();
        // A shard that gave as many as it was asked for may have more behind its last.
        let mut known_to: Option<PromotionId> = None;
        for answer in join_all(shards().map(execute)).await {
            let Answer::Promotions(found) = answer.map_err(as_read)? else {
                return Err(Refusal::Unavailable);
            };
            if let Some(last) = found.last().filter(|_| found.len() == each) {
                let last = last.promotion.id.clone();
                known_to = Some(known_to.map_or(last.clone(), |known| known.min(last)));
            }
            views.extend(found);
        }
        views.sort_by(|a, b| a.promotion.id.cmp(&b.promotion.id));
        if let Some(known_to) = &known_to {
            views.retain(|view| view.promotion.id <= *known_to);
        }
        Ok((views, known_to.is_none()))
    }

    /// Flows in commit order, and the history that their cursors belong to. Refused where the
    /// caller knows another one.
    pub async fn flows(
        &self,
        known_history: Option<&str>,
        query: FlowQuery,
    ) -> Result<(String, Vec<Flow>), FlowError> {
        let stop = || self.draining();
        self.node.flows_of_history(known_history, query, stop).await
    }

    /// The configuration in force.
    pub fn config(&self) -> Arc<ConfigVersion> {
        let known = self.shared.config();
        if self.node.config_version() == known.version {
            return known;
        }
        self.shared.apply_latest_config(&self.node)
    }

    /// How many grabs the configuration in force lets in at a time.
    pub fn grabs_max(&self) -> u64 {
        self.shared.grabs_max.load(Ordering::Relaxed)
    }

    /// Puts a configuration in the place of version `expected_version`. What that has for later
    /// versions of qiang stays.
    pub async fn put_config(
        &self,
        expected_version: u64,
        document: ClusterConfig,
    ) -> Result<ConfigVersion, ConfigRefusal> {
        let mut state = self.node.meta_state();
        let synced =
            async { while self.config().version < expected_version && state.next().await {} };
        let _ = timeout(CONFIG_SYNC_TIMEOUT, synced).await;
        let known = self.config();
        if known.version < expected_version {
            let current = known.version;
            return Err(ConfigRefusal::Conflict { current });
        }
        let later = known.later.clone();
        self.put_config_with_unknown_fields(expected_version, document, later)
            .await
    }

    /// The same, with what it is to have for later versions of qiang.
    pub async fn put_config_with_unknown_fields(
        &self,
        expected_version: u64,
        document: ClusterConfig,
        later: UnknownFields,
    ) -> Result<ConfigVersion, ConfigRefusal> {
        #[derive(Serialize)]
        struct Stored<'a> {
            #[serde(flatten)]
            document: &'a ClusterConfig,
            #[serde(flatten)]
            later: &'a UnknownFields,
        }
        let stored = Stored {
            document: &document,
            later: &later,
        };
        let text = serde_json::to_string(&stored).map_err(|_| ConfigRefusal::Unavailable)?;
        let put = self.node.put_config(expected_version, text);
        let put = timeout(self.shared.request_timeout, put)
            .await
            .map_err(|_| ConfigRefusal::OutcomeUnknown)??;
        // In force here before anybody is told that it is.
        self.config();
        Ok(ConfigVersion {
            version: put.version,
            at: put.at,
            document,
            later,
        })
    }

    /// The versions of the configuration that are kept, newest first.
    pub fn config_history(&self) -> Vec<ConfigVersion> {
        let versions = self.node.meta_state().borrow().versions.clone();
        let lengths = (1..=versions.len()).rev();
        lengths
            .map(|length| decode_latest(&versions[..length]))
            .collect()
    }

    /// The clock that states are shown by.
    pub fn now(&self) -> UnixMs {
        self.node.now()
    }

    /// The node and its groups.
    pub fn status(&self) -> NodeReport {
        self.node.report()
    }

    /// The node behind this service, for what operators ask of the cluster.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// What the store has done since it was opened.
    pub fn storage_stats(&self) -> qiang_storage::Stats {
        self.node.store().stats()
    }

    /// The committed counters of all promotions.
    pub fn read_view(&self) -> &ReadView {
        self.node.read_view()
    }

    /// Whether the node is about to stop.
    pub fn draining(&self) -> bool {
        self.node.is_draining()
    }

    /// How long a call may take.
    pub(crate) fn request_timeout(&self) -> Duration {
        self.shared.request_timeout
    }

    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.shared.request_timeout
    }

    /// Asks one shard, wherever it is led; past the deadline the outcome is unknown.
    pub(crate) async fn execute(
        &self,
        shard: ShardId,
        command: Command,
        deadline: Instant,
    ) -> Result<Answer, Refusal> {
        self.node.execute(shard, command, deadline).await
    }

    /// Puts every new configuration in force as soon as this node learns of it.
    fn follow_config(&self) {
        let mut state = self.node.meta_state();
        let (node, shared) = (self.node.clone(), self.shared.clone());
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

/// All shards.
pub(crate) fn shards() -> impl Iterator<Item = ShardId> {
    (0..SHARDS).map(ShardId)
}

/// A read whose answer did not come in time did nothing.
pub(crate) fn as_read(refusal: Refusal) -> Refusal {
    if refusal == Refusal::OutcomeUnknown {
        Refusal::Unavailable
    } else {
        refusal
    }
}

/// What a configuration asks of shards.
pub fn policy_of(config: &ClusterConfig) -> Policy {
    Policy {
        default_rate: config.rate,
        rate_percent: if config.degraded {
            config.degraded_percent
        } else {
            100
        },
        order_retention_ms: config.order_retention_ms,
        flow_retention_ms: config.flow_retention_ms,
    }
}

/// What shards go by until a node knows the configuration: they forget nothing that any could have
/// them keep.
pub fn initial_policy() -> Policy {
    policy_of(&ClusterConfig {
        order_retention_ms: RETENTION_MS_MAX,
        flow_retention_ms: RETENTION_MS_MAX,
        ..ClusterConfig::default()
    })
}

fn newest_config(node: &Node) -> ConfigVersion {
    let versions = node.meta_state().borrow().versions.clone();
    decode_latest(&versions)
}

/// The last of these versions, oldest first, as they are stored.
fn decode_latest(versions: &[qiang_raft::ConfigVersion]) -> ConfigVersion {
    let Some((last, before)) = versions.split_last() else {
        return ConfigVersion {
            version: 0,
            at: UnixMs(0),
            document: ClusterConfig::default(),
            later: UnknownFields::new(),
        };
    };
    // The default document was put by nobody, and has no text.
    let text = Some(last.document.as_str()).filter(|text| !text.is_empty());
    let before = || decode_latest(before);
    let (document, later) = match serde_json::from_str(text.unwrap_or("{}")) {
        Ok(fields) => ClusterConfig::stored(fields, || before().document),
        Err(_) => (before().document, before().later),
    };
    ConfigVersion {
        version: last.version,
        at: last.at,
        document,
        later,
    }
}
