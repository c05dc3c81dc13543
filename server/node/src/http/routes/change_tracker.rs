//! Finds the promotions that may need an event: those that have changed, started or ended, and
//! those whose pool has. The state events and the availability events share this work.
//!
//! Invariant: after a reader's first call, its cost does not depend on the unchanged promotions.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};

use qiang_engine::promotion::Terms;
use qiang_engine::{PromotionId, UnixMs};

use crate::service::Service;

#[derive(Clone, Copy)]
pub(super) enum Reader {
    States,
    Availability,
}

#[derive(Default)]
pub(super) struct ChangeTracker(Mutex<Tracked>);

impl ChangeTracker {
    /// The promotions that may have changed since the reader's last call. `None` if any may have:
    /// at the first call, and after the replica was reset.
    pub(super) fn take(&self, service: &Service, reader: Reader) -> Option<BTreeSet<PromotionId>> {
        let mut tracked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        tracked.collect(service);
        tracked.unread[reader as usize].replace(BTreeSet::new())
    }

    /// Stops collecting for a reader. Without readers, tracking adds no work to grabs.
    pub(super) fn leave(&self, service: &Service, reader: Reader) {
        let mut tracked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        tracked.unread[reader as usize] = None;
        if tracked.unread.iter().all(Option::is_none) {
            service.read_view().stop_tracking();
            *tracked = Tracked::default();
        }
    }
}

#[derive(Default)]
struct Tracked {
    /// The terms from which `causes` was built.
    open: HashMap<PromotionId, Arc<Terms>>,
    causes: Causes,
    collected_at: UnixMs,
    /// By [`Reader`].
    unread: [Option<BTreeSet<PromotionId>>; 2],
}

impl Tracked {
    fn collect(&mut self, service: &Service) {
        let replica = service.read_view();
        let Some(mut ids) = replica.take_changed() else {
            *self = Tracked { collected_at: service.now(), ..Tracked::default() };
            for id in replica.open_ids_after(None) {
                self.index(service, &id);
            }
            return;
        };

        for id in &ids {
            self.index(service, id);
        }

        let before = std::mem::replace(&mut self.collected_at, service.now());
        self.causes.add_affected(&mut ids, before, self.collected_at);
        for unread in self.unread.iter_mut().flatten() {
            unread.extend(ids.iter().cloned());
        }
    }

    fn index(&mut self, service: &Service, id: &PromotionId) {
        if let Some(terms) = self.open.remove(id) {
            self.causes.set(id, &terms, false);
        }
        if let Some(promotion) =
            service.read_view().get(id).filter(|promotion| promotion.closed.is_none())
        {
            self.causes.set(id, &promotion.terms, true);
            self.open.insert(promotion.id, promotion.terms);
        }
    }
}

/// What changes a promotion's availability, apart from a change of the promotion itself.
#[derive(Default)]
struct Causes {
    /// The starts and ends.
    times: BTreeSet<(UnixMs, Option<PromotionId>)>,
    /// Each pool with each of its members.
    members: BTreeSet<(PromotionId, Option<PromotionId>)>,
}

impl Causes {
    fn set(&mut self, id: &PromotionId, terms: &Terms, is_followed: bool) {
        fn set<T: Ord>(items: &mut BTreeSet<T>, item: T, is_present: bool) {
            if is_present {
                items.insert(item);
            } else {
                items.remove(&item);
            }
        }

        for at in [terms.starts_at, terms.ends_at].into_iter().flatten() {
            set(&mut self.times, (at, Some(id.clone())), is_followed);
        }
        for pool in &terms.pools {
            set(&mut self.members, (pool.clone(), Some(id.clone())), is_followed);
        }
    }

    /// Adds the promotions that start or end between two times, and then the members of all.
    fn add_affected(&self, ids: &mut BTreeSet<PromotionId>, one: UnixMs, other: UnixMs) {
        let passed = (one.min(other), None)..(one.max(other).plus_ms(1), None);
        ids.extend(self.times.range(passed).filter_map(|(_, id)| id.clone()));

        for pool in ids.clone() {
            let members = self
                .members
                .range((pool.clone(), None)..)
                .take_while(|(member_pool, _)| *member_pool == pool);
            ids.extend(members.filter_map(|(_, id)| id.clone()));
        }
    }
}
