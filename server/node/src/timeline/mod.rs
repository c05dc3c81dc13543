//! Sales over time: grants, payments, returns and refusals, per promotion and in total.
//!
//! Every node has a `store`. The `recorder` fills it in the background from the log and from the
//! node's own `refusals`, and saves it to a `file`. The node that receives a query combines the
//! data of all nodes (`merged`).
//!
//! Invariant: no decision depends on these counts.

// Rejected alternatives:
// - Replicating the counts would need log writes for refused grabs, which far outnumber grants.
// - Sampling the counters would give each node different results.
// - Computing each query from the log would scan millions of flows.
// - Prometheus can miss a whole sale between two scrapes.

mod file;
mod kind;
mod merged;
mod pooled_stock;
mod recorder;
mod refusals;
mod sale;
mod series;
mod store;
mod totals;

use std::io;
use std::sync::{Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use qiang_engine::promotion::Promotion;
use qiang_engine::{Command, Refusal, UnixMs, codec};
use qiang_raft::ReadView;
use qiang_storage::node_number;
use tokio::sync::Semaphore;

pub(crate) use self::kind::CountKind;
use self::merged::NodeTimeline;
pub(crate) use self::merged::{MergedTimeline, TimelineQuery};
use self::pooled_stock::Memberships;
use self::recorder::{Recorder, RecorderHandle};
use self::refusals::Refusals;
use self::store::{BusyPromotion, TimelineStore};
use crate::service::{Service, as_read};

/// Maximum number of client queries that read this node's store at a time, so that dashboards
/// cannot take CPU from the sale. Queries from other nodes are not limited.
const QUERIES_MAX: usize = 1;

/// A node's timeline data.
pub(crate) struct Timeline {
    refusals: Refusals,
    store: RwLock<TimelineStore>,
    busiest: Mutex<Vec<BusyPromotion>>,
    query_permits: Semaphore,
    read_view: ReadView,
}

impl Timeline {
    /// Starts recording. Call this once per process, because the timeline is never freed.
    pub(crate) fn start(service: &Service) -> io::Result<(&'static Self, RecorderHandle)> {
        let timeline: &Timeline = Box::leak(Box::new(Timeline {
            refusals: Refusals::default(),
            store: RwLock::default(),
            busiest: Mutex::default(),
            query_permits: Semaphore::new(QUERIES_MAX),
            read_view: service.read_view().clone(),
        }));

        let recording = Recorder::start(timeline, service.node.clone())?;
        service.node.timelines().serve(|timeline_query| {
            let part = timeline.part(&codec::decode(timeline_query).ok()?);
            Some(codec::encode_message(&part).into())
        });
        Ok((timeline, recording))
    }

    /// Counts a refused grab.
    pub(crate) fn on_refused(&self, refusal: &Refusal, at: UnixMs) {
        self.refusals.count(refusal, at);
    }

    /// The promotions with the most recent grabs.
    pub(crate) fn busiest(&self) -> Vec<BusyPromotion> {
        self.busiest.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Queries all reachable nodes and merges their counts. This needs no quorum.
    pub(crate) async fn query(
        &'static self,
        service: &Service,
        timeline_query: &TimelineQuery,
    ) -> Result<MergedTimeline, Refusal> {
        let local_part =
            tokio::time::timeout_at(service.deadline(), self.local_part(timeline_query.clone()))
                .await;
        let mut parts = vec![local_part.ok().flatten().ok_or(Refusal::Unavailable)?];

        let mut missing_nodes = Vec::new();
        let request = codec::encode_message(timeline_query).into();
        for (node, response) in service.node.timelines().query(request).await {
            match response.and_then(|response| codec::decode(&response).ok()) {
                Some(part) => parts.push(part),
                None => missing_nodes.push(node_number(node)),
            }
        }
        missing_nodes.sort_unstable();

        // Replicas may lag, so only the leader can confirm that the promotion does not exist.
        if let Some(id) = &timeline_query.promotion_id
            && !parts.iter().any(|part| part.is_known)
        {
            let promotion_id = id.clone();
            service.promotion(id, Command::GetPromotion { promotion_id }).await.map_err(as_read)?;
        }

        Ok(MergedTimeline { missing_nodes, ..MergedTimeline::of(timeline_query, parts) })
    }

    async fn local_part(&'static self, timeline_query: TimelineQuery) -> Option<NodeTimeline> {
        let permit = self.query_permits.acquire().await.ok()?;
        let work = move || {
            let _permit = permit;
            self.part(&timeline_query)
        };
        tokio::task::spawn_blocking(work).await.ok()
    }

    fn part(&self, timeline_query: &TimelineQuery) -> NodeTimeline {
        let mut shown = Vec::new();
        let mut memberships = Memberships::new();
        let mut show = |promotion: &Promotion| {
            let remaining = promotion.counters.remaining.cast_signed();
            shown.push((promotion.id.clone(), remaining));
        };

        match &timeline_query.promotion_id {
            Some(id) => self.read_view.get(id).iter().for_each(show),
            None => self.read_view.for_each(|promotion| {
                if !promotion.terms.pools.is_empty() {
                    memberships.insert(promotion.id.clone(), promotion.terms.pools.clone());
                }
                if timeline_query.overlaps_sale_of(promotion) {
                    show(promotion);
                }
            }),
        }

        NodeTimeline::of(&self.store(), timeline_query, &shown, &memberships)
    }

    fn store(&self) -> RwLockReadGuard<'_, TimelineStore> {
        self.store.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn store_mut(&self) -> RwLockWriteGuard<'_, TimelineStore> {
        self.store.write().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
