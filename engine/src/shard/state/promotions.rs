//! The promotions of a shard, by number. Those that are open and those that are closed are listed
//! apart, so that what concerns the ones costs nothing for the others.
//!
//! Invariants:
//! - a number that became free last is taken first, so reverting gives every promotion the number
//!   that it had;
//! - a promotion is in the lists of its stage, and in no others.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Index, IndexMut};

use crate::ids::{PromotionId, UnixMs};
use crate::promotion::{CloseReason, Promotion, PromotionState};

/// How far a promotion has come, by its records alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Open,
    Ended,
    Deleted,
}

impl Stage {
    /// The stages of promotions that may be in this state, or in any.
    pub(crate) fn of_state(state: Option<PromotionState>) -> &'static [Stage] {
        match state {
            None => &[Stage::Open, Stage::Ended, Stage::Deleted],
            // Its end comes a moment before the record that closes it.
            Some(PromotionState::Ended) => &[Stage::Open, Stage::Ended],
            Some(PromotionState::Deleted) => &[Stage::Deleted],
            Some(_) => &[Stage::Open],
        }
    }
}

/// All promotions of a shard. Whoever changes the end of one, or closes or opens it, does so
/// between [`Promotions::unlist`] and [`Promotions::list`].
#[derive(Debug, Clone, Default)]
pub(crate) struct Promotions {
    slots: Vec<Slot>,
    free: Vec<u32>,
    /// By stage.
    lists: [Lists; 3],
    /// Those that were closed because their end had come, by that end.
    run_out: BTreeSet<(UnixMs, u32)>,
}

#[derive(Debug, Clone, Default)]
struct Slot {
    promotion: Option<Promotion>,
    /// Orders in any state that have an item of it.
    orders: u32,
    /// Tells apart the promotions that have had this number.
    generation: u32,
}

/// The promotions of one stage.
#[derive(Debug, Clone, Default)]
struct Lists {
    by_id: BTreeMap<PromotionId, u32>,
    /// Open ones that have an end, by that; closed ones without orders, by when they were closed.
    by_time: BTreeSet<(UnixMs, u32)>,
}

impl Promotions {
    pub(crate) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// The promotion that has this number, if one has.
    pub(crate) fn get(&self, number: u32) -> Option<&Promotion> {
        self.slots.get(number as usize)?.promotion.as_ref()
    }

    /// Changes whenever another promotion gets this number.
    pub(crate) fn generation(&self, number: u32) -> u32 {
        self.slots[number as usize].generation
    }

    /// All of them, by number.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, &Promotion)> {
        let slots = (0..).zip(&self.slots);
        slots.filter_map(|(number, slot)| Some((number, slot.promotion.as_ref()?)))
    }

    /// The numbers of a stage in the order of ids, from behind an id on.
    pub(crate) fn after(
        &self,
        stage: Stage,
        id: Option<&PromotionId>,
    ) -> impl Iterator<Item = u32> {
        let from = id.map_or(Bound::Unbounded, Bound::Excluded);
        let by_id = &self.lists[stage as usize].by_id;
        let after = by_id.range::<PromotionId, _>((from, Bound::Unbounded));
        after.map(|(_, number)| *number)
    }

    /// Open promotions that end by this time, or those without orders that were closed by then.
    pub(crate) fn due(&self, stage: Stage, by: UnixMs) -> impl Iterator<Item = &Promotion> {
        let due = self.lists[stage as usize].by_time.range(..=(by, u32::MAX));
        due.map(|(_, number)| &self[*number as usize])
    }

    /// Promotions that were closed because their end had come, and whose end is after this time.
    pub(crate) fn run_out_after(&self, time: UnixMs) -> impl Iterator<Item = &Promotion> {
        let after = self.run_out.range((time.plus_ms(1), 0)..);
        after.map(|(_, number)| &self[*number as usize])
    }

    /// Puts a promotion in and returns its number.
    pub(crate) fn insert(&mut self, promotion: Promotion) -> u32 {
        let number = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            u32::try_from(self.slots.len() - 1).expect("a shard has fewer than 2^32 promotions")
        });
        let slot = &mut self.slots[number as usize];
        slot.promotion = Some(promotion);
        slot.generation = slot.generation.wrapping_add(1);
        self.list(number);
        number
    }

    /// Takes out a promotion that has no orders.
    pub(crate) fn remove(&mut self, number: u32) {
        self.unlist(number);
        self.slots[number as usize].promotion = None;
        self.free.push(number);
    }

    pub(crate) fn has_orders(&self, number: u32) -> bool {
        self.slots[number as usize].orders > 0
    }

    /// One more order has an item of a promotion, or one fewer.
    pub(crate) fn count_order(&mut self, number: u32, add: bool) {
        let before = self.slots[number as usize].orders;
        let after = if add { before + 1 } else { before - 1 };
        let is_listed_anew = before.min(after) == 0 && self[number as usize].closed.is_some();
        if is_listed_anew {
            self.unlist(number);
        }
        self.slots[number as usize].orders = after;
        if is_listed_anew {
            self.list(number);
        }
    }

    /// Puts a promotion into the lists that it belongs to as it is.
    pub(crate) fn list(&mut self, number: u32) {
        let (lists, id, time) = self.listing(number);
        lists.by_id.insert(id, number);
        lists.by_time.extend(time.map(|time| (time, number)));
        self.run_out.extend(self.ran_out(number));
    }

    /// Takes it out of them.
    pub(crate) fn unlist(&mut self, number: u32) {
        let (lists, id, time) = self.listing(number);
        lists.by_id.remove(&id);
        if let Some(time) = time {
            lists.by_time.remove(&(time, number));
        }
        if let Some(ran_out) = self.ran_out(number) {
            self.run_out.remove(&ran_out);
        }
    }

    /// Its place among those that ran out. One that was closed before its end was called off.
    fn ran_out(&self, number: u32) -> Option<(UnixMs, u32)> {
        let promotion = &self[number as usize];
        let (ends_at, (reason, at)) = promotion.terms.ends_at.zip(promotion.closed)?;
        (reason == CloseReason::Ended && at >= ends_at).then_some((ends_at, number))
    }

    /// The lists that a promotion belongs to, and under which id and time.
    fn listing(&mut self, number: u32) -> (&mut Lists, PromotionId, Option<UnixMs>) {
        let promotion = &self[number as usize];
        let is_empty = !self.has_orders(number);
        let (stage, time) = match promotion.closed {
            None => (Stage::Open, promotion.terms.ends_at),
            Some((CloseReason::Ended, at)) => (Stage::Ended, is_empty.then_some(at)),
            Some((CloseReason::Deleted, at)) => (Stage::Deleted, is_empty.then_some(at)),
        };
        let id = promotion.id.clone();
        (&mut self.lists[stage as usize], id, time)
    }
}

impl Index<usize> for Promotions {
    type Output = Promotion;

    #[inline]
    fn index(&self, number: usize) -> &Promotion {
        let promotion = self.slots[number].promotion.as_ref();
        promotion.expect("nothing refers to a promotion that was forgotten")
    }
}

impl IndexMut<usize> for Promotions {
    #[inline]
    fn index_mut(&mut self, number: usize) -> &mut Promotion {
        let promotion = self.slots[number].promotion.as_mut();
        promotion.expect("nothing refers to a promotion that was forgotten")
    }
}
