//! Publishes promotions to readers on other threads, each as it was last committed.
//!
//! After a change set is decided, each actor describes the changed promotions as [`ViewUpdate`]s
//! ([`Shard::take_dirty`]). The node publishes the updates once the change set is committed. Nearly
//! every update changes only counters, which are overwritten in place. Any other change replaces
//! the whole [`PublishedPromotion`].
//!
//! Another node may show a committed change set before this node has published its updates. So a
//! grab is never refused early while its promotion has an *uncommitted change*. That is a change to
//! the promotion's version or remaining units that is decided but not yet published on this node.
//!
//! Invariants:
//! - Updates are published in the order in which they were created, or withdrawn newest first.
//! - Only a promotion's counters and revenue can change without a new version.
//! - If a promotion has no uncommitted change, its published version and remaining quantity are at
//!   least as new as those that any client has seen.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crossbeam::atomic::AtomicCell;

use crate::command::{Code, Grab};
use crate::ids::{PromotionId, UnixMs};
use crate::keys::{KeyHash, RequestKey};
use crate::promotion::{CloseReason, Counters, Promotion, Terms};
use crate::shard::Shard;
use crate::shard::state::attempts::Attempts;

/// A promotion that any thread may read: its last committed state, and its live attempt counter.
#[derive(Debug)]
pub struct PublishedPromotion {
    /// The promotion. Its counters are stale, so use `counters` instead.
    promotion: Promotion,
    counters: AtomicCell<Counters>,
    /// The number of entries on its waiting list.
    waiting: AtomicU32,
    /// Distinguishes promotions that reused the same number on the shard.
    generation: u32,
    shared: Arc<SharedCounters>,
}

/// The atomic counters that a shard shares with readers. All published versions of a promotion use
/// the same counters.
#[derive(Debug, Default)]
pub(crate) struct SharedCounters {
    pub(crate) attempts: Attempts,
    /// The number of unpublished change sets that change the promotion's version or remaining
    /// units. Any thread may read it. Only one thread at a time writes it: the actor during a job,
    /// or the sequencer's thread between jobs.
    uncommitted_changes: AtomicU32,
}

impl SharedCounters {
    fn begin_change(&self) {
        let uncommitted_changes = self.uncommitted_changes.load(Ordering::Relaxed);
        self.uncommitted_changes
            .store(uncommitted_changes + 1, Ordering::Release);
    }

    fn end_change(&self) {
        let uncommitted_changes = self.uncommitted_changes.load(Ordering::Relaxed);
        self.uncommitted_changes
            .store(uncommitted_changes - 1, Ordering::Release);
    }
}

/// The state that an early refusal depends on: the promotion's version and remaining units.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RefusalBasis {
    generation: u32,
    version: u64,
    remaining: u64,
}

/// A promotion that has changed, with facts about its state before the first change.
#[derive(Debug, Clone)]
pub(crate) struct Dirty {
    pub(crate) number: u32,
    before: Option<RefusalBasis>,
    /// The most free units that its strict list can have kept for the first entry.
    pub(crate) kept_max: u64,
}

/// A change of what readers see of one promotion.
#[derive(Debug)]
pub struct ViewUpdate {
    /// The promotion's number on its shard.
    number: u32,
    published: Arc<PublishedPromotion>,
    kind: UpdateKind,
    /// Whether this update counts as an uncommitted change until it is published or withdrawn.
    ends_change: bool,
}

#[derive(Debug)]
enum UpdateKind {
    /// Only the counters and the number of waiting entries have changed.
    Counters(Counters, u32),
    /// A new promotion, or one whose version or revenue changed. The field holds the previously
    /// published promotion, if any.
    Put(Option<Arc<PublishedPromotion>>),
    Remove,
}

/// How the caller must change its read view for a promotion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visibility {
    /// Insert it, replacing any promotion with the same id.
    Begins,
    /// Remove it, unless another promotion with the same id has already replaced it.
    Ends,
}

impl ViewUpdate {
    /// The promotion, and the counters that it will have.
    pub fn promotion(&self) -> (&Arc<PublishedPromotion>, Counters) {
        match self.kind {
            UpdateKind::Counters(counters, _) => (&self.published, counters),
            _ => (&self.published, self.published.counters()),
        }
    }

    /// Publishes the update. `change_view` inserts a promotion into the read view or removes it.
    pub fn publish(self, change_view: impl FnOnce(&Arc<PublishedPromotion>, Visibility)) {
        match self.kind {
            UpdateKind::Counters(counters, waiting) => {
                self.published.counters.store(counters);
                self.published.waiting.store(waiting, Ordering::Release);
            }
            UpdateKind::Put(_) => change_view(&self.published, Visibility::Begins),
            UpdateKind::Remove => change_view(&self.published, Visibility::Ends),
        }
        // Readers must see the new values before the count of uncommitted changes drops.
        if self.ends_change {
            self.published.shared.end_change();
        }
    }

    fn remove(number: u32, published: Arc<PublishedPromotion>, ends_change: bool) -> Self {
        ViewUpdate {
            number,
            published,
            kind: UpdateKind::Remove,
            ends_change,
        }
    }
}

impl PublishedPromotion {
    /// The hash under which this promotion counts a limit key.
    pub(crate) fn hash_of(&self, key: &RequestKey) -> KeyHash {
        key.hash_for(&self.promotion)
    }

    /// Why and when it was closed, if it was.
    pub fn closed(&self) -> Option<(CloseReason, UnixMs)> {
        self.promotion.closed
    }

    pub fn id(&self) -> &PromotionId {
        &self.promotion.id
    }

    /// The promotion as it was last committed.
    pub fn promotion(&self) -> Promotion {
        Promotion {
            counters: self.counters(),
            ..self.promotion.clone()
        }
    }

    /// The committed counters.
    pub fn counters(&self) -> Counters {
        self.counters.load()
    }

    /// The committed number of waiting entries, if the promotion has a waiting list.
    pub fn waiting(&self) -> Option<u32> {
        let list = self.promotion.terms.waiting_list;
        list.map(|_| self.waiting.load(Ordering::Acquire))
    }

    /// Whether an unpublished change set changes the promotion's version or remaining units. Call
    /// this before reading the promotion. If it returns false, the values read afterwards are at
    /// least as new as any that a client has seen.
    pub fn has_uncommitted_change(&self) -> bool {
        self.shared.uncommitted_changes.load(Ordering::Acquire) != 0
    }

    pub fn terms(&self) -> &Terms {
        &self.promotion.terms
    }

    /// Checks that the promotion is on sale to this grab at `now`.
    pub(crate) fn check_on_sale(&self, grab: &Grab, now: UnixMs) -> Result<(), Code> {
        self.promotion
            .check_on_sale(&grab.channel, grab.waits(), now)
    }

    /// The attempts in the current rate window.
    pub fn attempts(&self) -> &Attempts {
        &self.shared.attempts
    }
}

impl Shard {
    /// Notes that a promotion is about to be changed, or was just created.
    pub(crate) fn mark_dirty(&mut self, number: u32) {
        if !std::mem::replace(&mut self.promotions.derived_mut(number).is_dirty, true) {
            let kept_max = self.waiting.get(number).and_then(|entries| {
                let strict = self
                    .promotions
                    .get(number)
                    .filter(|one| one.has_strict_list())?;
                Some(entries.units.min(strict.counters.remaining))
            });
            self.dirty.push(Dirty {
                number,
                before: self.refusal_basis(number),
                kept_max: kept_max.unwrap_or(0),
            });
        }
    }

    /// A promotion's remaining units before it was changed. `None` if it also has a new version.
    pub(crate) fn remaining_before(&self, dirty: &Dirty) -> Option<u64> {
        let (old, new) = dirty.before.zip(self.refusal_basis(dirty.number))?;
        ((old.generation, old.version) == (new.generation, new.version)).then_some(old.remaining)
    }

    /// Adds an update for each promotion that has changed since the last call. Each must later be
    /// published or [withdrawn](Shard::withdraw).
    pub(crate) fn take_dirty(&mut self, updates: &mut Vec<ViewUpdate>) {
        let mut dirty = std::mem::take(&mut self.dirty);
        updates.reserve(dirty.len());
        for Dirty { number, before, .. } in dirty.drain(..) {
            self.promotions.derived_mut(number).is_dirty = false;
            let affects_refusals = self.refusal_basis(number) != before;
            self.update_view(number, affects_refusals, updates);
        }
        self.dirty = dirty;
    }

    /// How many promotions have changed since the last `take_dirty`.
    pub(crate) fn dirty_count(&self) -> usize {
        self.dirty.len()
    }

    /// Drops the newest update, because its change set was reverted. Readers never see it.
    pub(crate) fn withdraw(&mut self, update: ViewUpdate) {
        if update.ends_change {
            update.published.shared.end_change();
        }
        let newest = &mut self.promotions.derived_mut(update.number).published;
        match update.kind {
            UpdateKind::Counters(..) => {}
            UpdateKind::Put(replaced) => *newest = replaced,
            UpdateKind::Remove => *newest = Some(update.published),
        }
    }

    /// Clears the list of changed promotions.
    pub fn clear_dirty(&mut self) {
        for Dirty { number, .. } in self.dirty.drain(..) {
            self.promotions.derived_mut(number).is_dirty = false;
        }
    }

    /// The updates that publish all promotions. The whole state must be committed.
    pub fn publish_all(&mut self) -> Vec<ViewUpdate> {
        self.clear_dirty();
        let mut updates = Vec::with_capacity(self.promotions.len());
        for number in (0..).take(self.promotions.end()) {
            self.promotions.derived_mut(number).published = None;
            self.update_view(number, false, &mut updates);
        }
        updates
    }

    /// The updates that remove this shard's promotions from the read view, except those that
    /// `replacement` also has.
    pub(crate) fn unpublish_missing(
        &self,
        replacement: &Shard,
    ) -> impl Iterator<Item = ViewUpdate> {
        let published =
            |number| Some((number, self.promotions.derived(number).published.as_ref()?));
        let published = (0..).take(self.promotions.end()).filter_map(published);
        let missing = published.filter(|(_, one)| replacement.promotion(one.id()).is_none());
        missing.map(|(number, one)| ViewUpdate::remove(number, one.clone(), false))
    }

    /// `None` if no promotion has this number.
    fn refusal_basis(&self, number: u32) -> Option<RefusalBasis> {
        self.promotions.get(number).map(|promotion| RefusalBasis {
            generation: self.promotions.generation(number),
            version: promotion.version,
            remaining: promotion.counters.remaining,
        })
    }

    /// Adds the updates that bring the read view up to date for the promotion with this number.
    fn update_view(&mut self, number: u32, affects_refusals: bool, updates: &mut Vec<ViewUpdate>) {
        let mut newest = self.promotions.derived_mut(number).published.take();
        let shared = &self.promotions.derived(number).shared;
        let generation = self.promotions.generation(number);
        let waiting = self.waiting.len_of(number);
        let (published, kind) = match (self.promotions.get(number), &newest) {
            (Some(promotion), Some(old))
                if old.generation == generation
                    && old.promotion.version == promotion.version
                    && old.promotion.revenue == promotion.revenue =>
            {
                (
                    old.clone(),
                    UpdateKind::Counters(promotion.counters, waiting),
                )
            }
            (Some(promotion), _) => {
                // The number may have belonged to another promotion, which was purged.
                let other = newest.take_if(|old| *old.id() != promotion.id);
                updates.extend(other.map(|other| ViewUpdate::remove(number, other, false)));
                let new = Arc::new(PublishedPromotion {
                    counters: AtomicCell::new(promotion.counters),
                    waiting: AtomicU32::new(waiting),
                    promotion: promotion.clone(),
                    generation,
                    shared: shared.clone(),
                });
                (new.clone(), UpdateKind::Put(newest.replace(new)))
            }
            (None, _) => match newest.take() {
                Some(old) => (old, UpdateKind::Remove),
                // It was created and purged within one change set.
                None => return,
            },
        };
        if affects_refusals {
            shared.begin_change();
        }
        self.promotions.derived_mut(number).published = newest;
        updates.push(ViewUpdate {
            number,
            published,
            kind,
            ends_change: affects_refusals,
        });
    }
}
