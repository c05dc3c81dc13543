//! Reads the availability of promotions for product pages, by id and by SKU.
//!
//! A recent replica answers by itself, also if it finds nothing. A lagging replica asks the leader.
//! Without a leader, a list comes from the replica as it is, and is marked as stale.
//!
//! Invariant: a list never comes from a replica that has not caught up since the node started. Such
//! a replica could report that a SKU has no promotion only because it has not loaded it yet.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::try_join_all;
use qiang_api::reply::availability_view::{AvailabilityView, Disclosure};
use qiang_api::request::availability_query::{AvailabilityQuery, LIST_PARAMETERS_MAX};
use qiang_engine::availability::Conditions;
use qiang_engine::promotion::{Channel, PromotionView};
use qiang_engine::{PromotionId, Refusal, UnixMs};
use qiang_raft::{LeaderContact, ReadView, SkuLookup, SkuSelection, TakeOver};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use super::Service;

/// The most running promotions that one SKU adds to a list, and the most coming ones.
pub(super) const PROMOTIONS_PER_SKU_MAX: usize = 10;

/// Maximum number of reads that wait for the leader at a time. These reads may be public, and they
/// must not fill the queue that grabs use.
const LEADER_READS_MAX: usize = 64;

/// How long a list waits for a leader that this node has no direct contact with. It is enough to
/// relay a request through another node.
const UNCERTAIN_LEADER_TIMEOUT: Duration = Duration::from_millis(250);

/// How often a read that waits for the leader checks whether there still is one.
const CONTACT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Some of the SKUs of a request. Bit `n` stands for the SKU at position `n`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct SkuPositions(pub(crate) u128);

const _: () = assert!(LIST_PARAMETERS_MAX <= u128::BITS as usize);

impl SkuPositions {
    /// The positions, ascending.
    pub(crate) fn iter(self) -> impl Iterator<Item = usize> {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            let lowest = rest.trailing_zeros() as usize;
            rest &= rest.checked_sub(1)?;
            Some(lowest)
        })
    }
}

/// Finds each SKU's next sale among coming sales that are sorted by start time. Sales that start
/// together are all kept, because they may be in different currencies.
#[derive(Default)]
struct NextSales {
    starts_at: Option<UnixMs>,
    /// The SKUs of the sales that start before `starts_at`.
    earlier: SkuPositions,
    seen: SkuPositions,
}

impl NextSales {
    /// Returns those SKUs of a sale that have no earlier one.
    fn select(&mut self, starts_at: Option<UnixMs>, skus: SkuPositions) -> SkuPositions {
        if starts_at != self.starts_at {
            self.starts_at = starts_at;
            self.earlier = self.seen;
        }
        self.seen.0 |= skus.0;
        SkuPositions(skus.0 & !self.earlier.0)
    }
}

/// Promotions, each with the requested SKUs under which it was found.
type Matches = Vec<(PromotionId, SkuPositions)>;

/// The result of a request for a list.
#[derive(Debug)]
pub(crate) struct AvailabilityList {
    /// Sorted by start time and id.
    pub(crate) entries: Vec<(AvailabilityView, SkuPositions)>,
    pub(crate) is_stale: bool,
}

impl AvailabilityList {
    fn new(
        mut entries: Vec<(AvailabilityView, SkuPositions)>,
        query: &AvailabilityQuery<'_>,
        now: UnixMs,
    ) -> Self {
        // The entries are already sorted by id, and the sort is stable.
        entries.sort_by_key(|(view, _)| view.terms().starts_at);

        let mut next_sales = NextSales::default();
        entries.retain_mut(|(view, sku_positions)| {
            let starts_at = view.terms().starts_at;
            // The index knows only a promotion's own times, so it may have found a secret sale, or
            // one for another channel.
            if !view.is_revealed() || !view.is_on_channel() {
                *sku_positions = SkuPositions::default();
            } else if query.is_current && starts_at > Some(now) {
                *sku_positions = next_sales.select(starts_at, *sku_positions);
            }
            sku_positions.0 != 0 || query.promotion_ids.contains(view.promotion_id())
        });

        AvailabilityList { entries, is_stale: false }
    }

    fn into_stale(mut self) -> Self {
        self.is_stale = true;
        for (view, _) in &mut self.entries {
            view.mark_stale();
        }
        self
    }
}

/// Limits and counts the reads that go to the leader.
pub(super) struct LeaderReadLimit {
    permits: Semaphore,
    requests: AtomicU64,
}

impl Default for LeaderReadLimit {
    fn default() -> Self {
        LeaderReadLimit { permits: Semaphore::new(LEADER_READS_MAX), requests: AtomicU64::new(0) }
    }
}

/// Reads availabilities for one kind of reader, as they are at one moment.
#[derive(Clone, Copy)]
pub(crate) struct Storefront<'a> {
    service: &'a Service,
    disclosure: Disclosure,
    channel: Option<Channel>,
    conditions: Conditions,
}

impl Service {
    /// Starts reading availabilities as they are now.
    pub(crate) fn storefront(&self, disclosure: Disclosure) -> Storefront<'_> {
        self.storefront_at(disclosure, self.now())
    }

    /// Like [`Service::storefront`], for a caller that has just read the cluster's time.
    pub(crate) fn storefront_at(&self, disclosure: Disclosure, now: UnixMs) -> Storefront<'_> {
        Storefront { service: self, disclosure, channel: None, conditions: self.conditions_at(now) }
    }

    /// What decides on this node whether anyone can buy, apart from a promotion and its pools.
    pub(crate) fn conditions(&self) -> Conditions {
        self.conditions_at(self.now())
    }

    fn conditions_at(&self, now: UnixMs) -> Conditions {
        Conditions {
            now,
            is_default_rate_zero: self.shared.is_default_rate_zero.load(Ordering::Relaxed),
            is_unavailable: self.node().take_over() != TakeOver::NotAwaited,
        }
    }

    /// How many availability requests this node has passed on to the leader.
    pub(crate) fn availability_leader_reads(&self) -> u64 {
        self.shared.leader_reads.requests.load(Ordering::Relaxed)
    }
}

impl Storefront<'_> {
    pub(crate) fn now(self) -> UnixMs {
        self.conditions.now
    }

    /// Reads for buyers on this channel, instead of on any.
    pub(crate) fn on_channel(self, channel: Option<Channel>) -> Self {
        Self { channel, ..self }
    }

    /// Reads a promotion without waiting. `None` unless the replica is recent and has it.
    pub(crate) fn try_one(self, id: &PromotionId) -> Option<AvailabilityView> {
        self.service.recent_reads().read(|replica| self.one_in(replica, id))?
    }

    /// Reads a promotion. If the replica lacks it, the leader is queried, so a new promotion is
    /// found at once.
    pub(crate) async fn one(self, id: &PromotionId) -> Result<Option<AvailabilityView>, Refusal> {
        self.service.recent_reads().catch_up().await;
        if let Some(view) = self.try_one(id) {
            return Ok(Some(view));
        }

        let timeout = self.service.request_timeout();
        self.ask_leader(self.one_on_leader(id), timeout).await
    }

    /// Reads a list without waiting. `None` unless the replica is recent.
    pub(crate) fn try_list(self, query: &AvailabilityQuery<'_>) -> Option<AvailabilityList> {
        self.service.recent_reads().read(|replica| self.list_in(replica, query))
    }

    /// Reads a list.
    pub(crate) async fn list(
        self,
        query: &AvailabilityQuery<'_>,
    ) -> Result<AvailabilityList, Refusal> {
        let node = self.service.node();
        let recent = self.service.recent_reads();
        if recent.leader_contact() != LeaderContact::Lost {
            recent.catch_up().await;
        }

        if let Some(list) = self.try_list(query) {
            return Ok(list);
        }

        let read = self.ask_leader(self.list_on_leader(query), UNCERTAIN_LEADER_TIMEOUT);
        read.await.or_else(|refusal| {
            if self.disclosure.refuses_stale {
                return Err(refusal);
            }
            let list = node.replica().read_complete(|replica| self.list_in(replica, query));
            list.map(AvailabilityList::into_stale).ok_or(refusal)
        })
    }

    /// Reads a promotion from `replica`, however recent that is.
    pub(crate) fn one_in(self, replica: &ReadView, id: &PromotionId) -> Option<AvailabilityView> {
        let view = replica.view_without_pools(id)?;
        let pools = replica.pools_of(&view.promotion);
        self.disclose(view, &pools)
    }

    /// The reader's view of a promotion. A hidden one is `None`, so that every caller treats it
    /// like an unknown id.
    fn disclose(
        self,
        view: PromotionView,
        pools: &[Option<PromotionView>],
    ) -> Option<AvailabilityView> {
        let view =
            AvailabilityView::new(view, pools, self.channel, self.conditions, self.disclosure);
        (view.is_revealed() || !self.disclosure.hides_unrevealed).then_some(view)
    }

    fn list_in(self, replica: &ReadView, query: &AvailabilityQuery<'_>) -> AvailabilityList {
        let mut by_sku = Matches::new();
        if let Some(selection) = self.selection() {
            for (position, sku_id) in query.sku_ids.iter().enumerate() {
                let add = |id: &PromotionId| by_sku.push((id.clone(), SkuPositions(1 << position)));
                replica.find_by_sku(sku_id, &selection, add);
            }
        }

        let matches = merge(by_sku, &query.promotion_ids);
        let mut entries = Vec::with_capacity(matches.len());
        for (id, sku_positions) in matches {
            entries.extend(self.one_in(replica, &id).map(|view| (view, sku_positions)));
        }
        AvailabilityList::new(entries, query, self.now())
    }

    /// The promotions of a SKU that the reader may find. `None` if it may find none.
    fn selection(self) -> Option<SkuSelection> {
        self.disclosure.preview_ms.map(|_| SkuSelection::Current {
            now: self.now(),
            starts_by: self.disclosure.horizon(self.now()),
            limit: PROMOTIONS_PER_SKU_MAX,
        })
    }

    /// Runs a read on the leader. It fails as soon as this node loses contact with the leader and
    /// the majority, and after `uncertain_timeout` unless the node has direct contact with the
    /// leader.
    async fn ask_leader<T>(
        self,
        read: impl Future<Output = Result<T, Refusal>>,
        uncertain_timeout: Duration,
    ) -> Result<T, Refusal> {
        let started_at = Instant::now();
        let timeout = || match self.service.recent_reads().leader_contact() {
            LeaderContact::Direct => self.service.request_timeout(),
            LeaderContact::Uncertain => uncertain_timeout,
            LeaderContact::Lost => Duration::ZERO,
        };

        let timed_out = async {
            while started_at.elapsed() < timeout() {
                sleep(CONTACT_POLL_INTERVAL).await;
            }
        };

        let counted_read = async {
            let requests = &self.service.shared.leader_reads.requests;
            requests.fetch_add(1, Ordering::Relaxed);
            read.await
        };

        tokio::select! {
            biased;
            () = timed_out => Err(Refusal::Unavailable),
            result = counted_read => result,
        }
    }

    async fn list_on_leader(
        self,
        query: &AvailabilityQuery<'_>,
    ) -> Result<AvailabilityList, Refusal> {
        let mut by_sku = Matches::new();
        if !query.sku_ids.is_empty()
            && let Some(selection) = self.selection()
        {
            let sku_ids = query.sku_ids.iter().map(ToString::to_string).collect();
            let lookup = SkuLookup { sku_ids, selection };
            let _permit = self.service.shared.leader_reads.permits.acquire().await;
            let found = self.service.node().leader_reads().find_by_sku(lookup).await;
            for (position, ids) in found.ok_or(Refusal::Unavailable)?.into_iter().enumerate() {
                by_sku.extend(ids.into_iter().map(|id| (id, SkuPositions(1 << position))));
            }
        }

        let matches = merge(by_sku, &query.promotion_ids);
        let reads: Vec<_> = matches.iter().map(|(id, _)| self.one_on_leader(id)).collect();
        let views = try_join_all(reads).await?.into_iter().zip(&matches);
        let entries = views.filter_map(|(view, (_, sku_positions))| Some((view?, *sku_positions)));
        Ok(AvailabilityList::new(entries.collect(), query, self.now()))
    }

    async fn one_on_leader(self, id: &PromotionId) -> Result<Option<AvailabilityView>, Refusal> {
        let Some(view) = self.promotion_on_leader(id).await? else {
            return Ok(None);
        };

        let pools = view.promotion.terms.pools.iter();
        let pools = try_join_all(pools.map(|pool| self.promotion_on_leader(pool))).await?;
        Ok(self.disclose(view, &pools))
    }

    async fn promotion_on_leader(self, id: &PromotionId) -> Result<Option<PromotionView>, Refusal> {
        let _permit = self.service.shared.leader_reads.permits.acquire().await;
        self.service.read_promotion(id).await
    }
}

/// Adds the promotions that were requested by id. The result has each promotion once, sorted by id.
fn merge(mut matches: Matches, ids: &[PromotionId]) -> Matches {
    matches.extend(ids.iter().map(|id| (id.clone(), SkuPositions::default())));
    matches.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    matches.dedup_by(|(id, sku_positions), (kept_id, kept_positions)| {
        let is_same = id == kept_id;
        if is_same {
            kept_positions.0 |= sku_positions.0;
        }
        is_same
    });
    matches
}
