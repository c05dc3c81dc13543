//! Finds promotions by id, pool, SKU, state, time and text.
//!
//! Invariant: every read is linearizable, and one search for a page does a bounded amount of work.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use qiang_engine::command::{Code, PromotionSearch};
use qiang_engine::promotion::{Promotion, PromotionState, PromotionView};
use qiang_engine::{Command, PromotionId, Refusal};
use qiang_raft::{SkuLookup, SkuSelection};
use tokio::time::{Instant, sleep};

use super::{LIST_CHUNK_MAX, Service, as_read};

/// How many promotions a search examines before it returns a cursor.
const EXAMINED_MAX: usize = 4096;

/// The most SKUs in one request to the leader's index.
const LOOKUP_SKUS_MAX: usize = 64;

/// How long a search waits for the replica to reach the leader's commit index, before it scans.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

/// How often a waiting search checks whether the replica has caught up.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The conditions that a promotion must all meet.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PromotionFilter {
    /// If empty, any id matches.
    pub(crate) ids: BTreeSet<PromotionId>,
    /// Unless empty, only the members of any of these pools match.
    pub(crate) pools: BTreeSet<PromotionId>,
    pub(crate) sku_id: Option<String>,
    pub(crate) state: Option<PromotionState>,
    pub(crate) search: Option<PromotionSearch>,
}

impl PromotionFilter {
    /// Checks the pools, the SKU, the time and the text.
    fn matches_terms(&self, view: &PromotionView) -> bool {
        let terms = &view.promotion.terms;
        (self.pools.is_empty() || terms.pools.iter().any(|pool| self.pools.contains(pool)))
            && self.sku_id.as_ref().is_none_or(|id| terms.sku_ids.contains(id))
            && self.search.as_ref().is_none_or(|search| search.matches(&view.promotion))
    }
}

/// The result of a search.
#[derive(Debug, Default)]
pub(crate) struct FoundPromotions {
    /// The matches, in the order of their ids.
    pub(crate) views: Vec<PromotionView>,
    /// The last id examined, if the search stopped at its work limit.
    pub(crate) resume_after: Option<PromotionId>,
}

impl Service {
    /// Finds the promotions after `after` that match `filter`. The search stops once it has
    /// `wanted` matches, and may return more.
    pub(crate) async fn find_promotions(
        &self,
        filter: &PromotionFilter,
        after: Option<PromotionId>,
        wanted: usize,
    ) -> Result<FoundPromotions, Refusal> {
        let views = if !filter.ids.is_empty() {
            let ids = filter.ids.iter().filter(|id| Some(*id) > after.as_ref());
            self.read_matching(filter, &ids.cloned().collect::<Vec<_>>()).await?
        } else if !filter.pools.is_empty() {
            let ids = self.ids_of_members(&filter.pools, after.as_ref()).await;
            return self.find_among(filter, ids, after, wanted).await;
        } else if let Some(sku_id) = &filter.sku_id {
            let ids = self.ids_of_sku(sku_id, after.clone()).await;
            return self.find_among(filter, ids, after, wanted).await;
        } else if filter.search.is_some() {
            return self.scan(filter, after, wanted).await;
        } else {
            self.list_promotions(filter.state, after, wanted).await?
        };
        Ok(FoundPromotions { views, resume_after: None })
    }

    /// The promotions that sell any of these SKUs.
    pub(crate) async fn promotions_of_skus(
        &self,
        skus: &BTreeSet<&str>,
    ) -> Result<Vec<Promotion>, Refusal> {
        let Some(ids) = self.ids_of_skus(skus).await else {
            return self.scan_for_skus(skus).await;
        };
        let found = self.find_by_id(&ids).await;
        found.into_iter().filter_map(Result::transpose).collect()
    }

    /// Asks the leader's index. `None` if it does not answer, or if its answer may be incomplete.
    async fn ids_of_skus(&self, skus: &BTreeSet<&str>) -> Option<Vec<PromotionId>> {
        let skus: Vec<String> = skus.iter().copied().map(str::to_owned).collect();
        let mut ids = BTreeSet::new();
        for chunk in skus.chunks(LOOKUP_SKUS_MAX) {
            let lookup = SkuLookup {
                sku_ids: chunk.to_vec(),
                selection: SkuSelection::All { after: None, limit: EXAMINED_MAX },
            };
            let matches = self.node.leader_reads().find_by_sku(lookup).await?;
            if matches.iter().any(|sku_matches| sku_matches.len() >= EXAMINED_MAX) {
                return None;
            }

            ids.extend(matches.into_iter().flatten());
        }
        Some(ids.into_iter().collect())
    }

    /// Reads every promotion, for the reasons given at [`Self::scan`].
    async fn scan_for_skus(&self, skus: &BTreeSet<&str>) -> Result<Vec<Promotion>, Refusal> {
        let deadline = self.deadline();
        let mut found = Vec::new();
        let mut after = None;
        loop {
            let (views, next) =
                self.list_chunk(None, None, after, LIST_CHUNK_MAX, deadline).await?;

            let promotions = views.into_iter().map(|view| view.promotion);
            let sells = |promotion: &Promotion| {
                promotion.terms.sku_ids.iter().any(|id| skus.contains(&**id))
            };
            found.extend(promotions.filter(sells));

            after = next;
            if after.is_none() {
                break;
            }
        }
        Ok(found)
    }

    /// Reads a promotion on the leader. Returns `None` if it does not exist.
    pub(crate) async fn read_promotion(
        &self,
        id: &PromotionId,
    ) -> Result<Option<PromotionView>, Refusal> {
        let promotion_id = id.clone();
        match self.promotion(id, Command::GetPromotion { promotion_id }).await {
            Ok((view, _)) => Ok(Some(view)),
            Err(Refusal::Rejected(rejection))
                if matches!(rejection.code, Code::PromotionNotFound) =>
            {
                Ok(None)
            }
            Err(refusal) => Err(as_read(refusal)),
        }
    }

    /// Reads the promotions `ids`, and returns those that match `filter`.
    async fn read_matching(
        &self,
        filter: &PromotionFilter,
        ids: &[PromotionId],
    ) -> Result<Vec<PromotionView>, Refusal> {
        let reads: Vec<_> = ids.iter().map(|id| self.read_promotion(id)).collect();
        let mut views = Vec::new();
        for read in join_all(reads).await {
            views.extend(read?);
        }

        let now = self.now();
        views.retain(|view| {
            let state = view.state(now);
            filter.matches_terms(view) && filter.state.is_none_or(|wanted| wanted == state)
        });
        Ok(views)
    }

    /// The next promotions of a SKU, from the leader's index. `None` if it does not answer.
    async fn ids_of_sku(
        &self,
        sku_id: &str,
        after: Option<PromotionId>,
    ) -> Option<Vec<PromotionId>> {
        let lookup = SkuLookup {
            sku_ids: vec![sku_id.to_owned()],
            selection: SkuSelection::All { after, limit: EXAMINED_MAX },
        };
        self.node.leader_reads().find_by_sku(lookup).await?.pop()
    }

    /// The next members of these pools, from this node's index. The replica must first reach the
    /// leader's commit index, so that it has every acknowledged member. `None` if it does not.
    async fn ids_of_members(
        &self,
        pools: &BTreeSet<PromotionId>,
        after: Option<&PromotionId>,
    ) -> Option<Vec<PromotionId>> {
        let commit_index = self.node.leader_reads().commit_index().await?;
        let replica = self.node.replica();

        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        while replica.read(|_| ())?.1 < commit_index {
            if Instant::now() >= deadline {
                return None;
            }
            sleep(CATCH_UP_POLL_INTERVAL).await;
        }

        // The replica may have been reset since.
        let (ids, index) = replica.read(|view| view.members_of(pools, after, EXAMINED_MAX))?;
        (index >= commit_index).then_some(ids)
    }

    /// Searches among the `ids` that an index has returned. Scans if the index was unavailable.
    async fn find_among(
        &self,
        filter: &PromotionFilter,
        ids: Option<Vec<PromotionId>>,
        after: Option<PromotionId>,
        wanted: usize,
    ) -> Result<FoundPromotions, Refusal> {
        let Some(ids) = ids else {
            return self.scan(filter, after, wanted).await;
        };

        // Without other filters, all ids match. So a short page starts with a short chunk.
        let (first, rest) = ids.split_at(ids.len().min(wanted).min(LIST_CHUNK_MAX));
        let mut found = FoundPromotions::default();
        for chunk in std::iter::once(first).chain(rest.chunks(LIST_CHUNK_MAX)) {
            found.views.extend(self.read_matching(filter, chunk).await?);
            if found.views.len() >= wanted {
                return Ok(found);
            }
        }
        found.resume_after = ids.get(EXAMINED_MAX - 1).cloned();
        Ok(found)
    }

    /// Searches without an index. Unlike a lookup in an index, the commands of a scan
    /// wait for an election, and can be relayed.
    async fn scan(
        &self,
        filter: &PromotionFilter,
        mut after: Option<PromotionId>,
        wanted: usize,
    ) -> Result<FoundPromotions, Refusal> {
        let deadline = self.deadline();
        let mut found = FoundPromotions::default();
        let mut examined = 0;
        while found.views.len() < wanted {
            if examined >= EXAMINED_MAX {
                found.resume_after = after;
                break;
            }

            let search = filter.search.as_ref();
            let (mut views, next) =
                self.list_chunk(filter.state, search, after, LIST_CHUNK_MAX, deadline).await?;

            // A chunk that was filtered can be short, but it costs as much as a full one.
            examined += views.len().max(LIST_CHUNK_MAX);
            after = next;
            views.retain(|view| filter.matches_terms(view));
            found.views.append(&mut views);

            if after.is_none() {
                break;
            }
        }
        Ok(found)
    }
}
