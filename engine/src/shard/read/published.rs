//! What readers are shown of promotions: each as it was last committed.
//!
//! Nearly every change is one of counters, and those are changed in place; with any other change
//! another [`PublishedPromotion`] takes the place of the one before. It takes two steps: when a
//! batch has been decided, what it changed is noted as it is then ([`Shard::take_touched`]); once
//! the batch is committed, that is shown ([`Shard::show`]).
//!
//! Between the two a batch may be committed, and others may have seen it on another node, where it
//! is shown sooner. A promotion is *unsettled* meanwhile if the batch changes what grabs are
//! refused for: its version, or what remains.
//!
//! Invariant: what a shard keeps as shown of a promotion is what was last committed of it. While
//! the version is the same, nothing but counters has changed. While a promotion is settled, nobody
//! can have seen another version of it committed than is shown, nor that more or less remains.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crossbeam::atomic::AtomicCell;

use crate::command::Code;
use crate::ids::{PromotionId, UnixMs};
use crate::promotion::{Channel, CloseReason, Counters, Promotion, PromotionState, Terms};
use crate::shard::Shard;
use crate::shard::state::attempts::Attempts;

/// A promotion for readers on any thread: as it was last committed, and its
/// attempts, which go on being counted.
#[derive(Debug)]
pub struct PublishedPromotion {
    /// The promotion but for its counters, which are of when it was first shown so.
    promotion: Promotion,
    counters: AtomicCell<Counters>,
    /// Which of the promotions it is that have had its number.
    generation: u32,
    shared: Arc<Shared>,
}

/// What a shard and all that is shown under the number of a promotion share.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    pub(crate) attempts: Attempts,
    /// How many batches on their way unsettle the promotion. Its actor counts; anybody looks.
    unsettled: AtomicU32,
}

impl Shared {
    fn unsettle(&self) {
        let unsettled = self.unsettled.load(Ordering::Relaxed);
        self.unsettled.store(unsettled + 1, Ordering::Release);
    }

    fn settle(&self) {
        let unsettled = self.unsettled.load(Ordering::Relaxed);
        self.unsettled.store(unsettled - 1, Ordering::Release);
    }
}

/// What grabs of a promotion are refused for: its version, and what remains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RefusalBasis {
    generation: u32,
    version: u64,
    remaining: u64,
}

/// What is to be shown of a promotion that a batch has touched, once that is committed.
#[derive(Debug)]
pub struct Touched {
    number: u32,
    now: Now,
    /// Whether the batch unsettles the promotion until it is shown, or taken back.
    unsettles: bool,
}

#[derive(Debug)]
enum Now {
    Counters(Counters),
    Whole(Arc<PublishedPromotion>),
    Gone,
}

/// What readers are to see from now on.
#[derive(Debug)]
pub struct Change {
    shown: Arc<PublishedPromotion>,
    how: How,
    settles: bool,
}

#[derive(Debug, Clone, Copy)]
enum How {
    /// It is shown already, and nothing but these has changed.
    Counters(Counters),
    Whole(Showing),
}

/// What becomes of a promotion where readers look for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Showing {
    /// It takes the place of the one of its id, if there is one.
    Begins,
    /// It goes, unless another of its id has taken its place already.
    Ends,
}

impl Change {
    /// What it is about, and the counters that it is to have.
    pub fn shown(&self) -> (&Arc<PublishedPromotion>, Counters) {
        match self.how {
            How::Counters(counters) => (&self.shown, counters),
            How::Whole(_) => (&self.shown, self.shown.counters()),
        }
    }

    /// Shows it; `show` puts a promotion where readers find it, or takes it away.
    pub fn publish(self, show: impl FnOnce(&Arc<PublishedPromotion>, Showing)) {
        match self.how {
            How::Counters(counters) => self.shown.counters.store(counters),
            How::Whole(showing) => show(&self.shown, showing),
        }
        // Not before it is shown.
        if self.settles {
            self.shown.shared.settle();
        }
    }

    fn end_of(shown: Arc<PublishedPromotion>, settles: bool) -> Self {
        let how = How::Whole(Showing::Ends);
        Change {
            shown,
            how,
            settles,
        }
    }
}

impl PublishedPromotion {
    /// Why and when it was closed, if it was.
    pub fn closed(&self) -> Option<(CloseReason, UnixMs)> {
        self.promotion.closed
    }

    /// Of which promotion it is.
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

    /// Its counters alone.
    pub fn counters(&self) -> Counters {
        self.counters.load()
    }

    /// Whether a batch is on its way that changes what grabs are refused for. Asked before anything
    /// else, so that what is read then is not older than what anybody had seen.
    pub fn is_unsettled(&self) -> bool {
        self.shared.unsettled.load(Ordering::Acquire) != 0
    }

    /// Its terms.
    pub fn terms(&self) -> &Terms {
        &self.promotion.terms
    }

    /// Why it is not on sale on this channel now, if it is not.
    pub(crate) fn closed_to(&self, channel: Channel, now: UnixMs) -> Option<Code> {
        closed_to(&self.promotion, channel, now)
    }

    /// Its attempts, in the present window.
    pub fn attempts(&self) -> &Attempts {
        &self.shared.attempts
    }
}

impl Shard {
    /// Notes the promotions changed since the last call as they are now. Each is shown, or
    /// [withdrawn](Shard::withdraw), later.
    pub fn take_touched(&mut self, mut note: impl FnMut(Touched)) {
        let mut touched = std::mem::take(&mut self.touched);
        for (number, before) in touched.drain(..) {
            self.is_touched[number as usize] = false;
            note(self.touched_as_it_is(number, before));
        }
        self.touched = touched;
    }

    /// What was touched was taken back, and is never shown.
    pub fn withdraw(&self, touched: &Touched) {
        if touched.unsettles {
            self.shared[touched.number as usize].settle();
        }
    }

    /// Forgets which promotions were changed.
    pub fn forget_touched(&mut self) {
        for (number, _) in self.touched.drain(..) {
            self.is_touched[number as usize] = false;
        }
    }

    /// Adds to `changes` what readers are to see now that it is committed.
    pub fn show(&mut self, touched: Touched, changes: &mut Vec<Change>) {
        let settles = touched.unsettles;
        let place = &mut self.shown[touched.number as usize];
        match touched.now {
            Now::Counters(counters) => {
                let shown = place.clone().expect("counters alone are of what is shown");
                let how = How::Counters(counters);
                changes.push(Change {
                    shown,
                    how,
                    settles,
                });
            }
            Now::Whole(shown) => {
                let before = place.replace(shown.clone());
                let other = before.filter(|before| before.id() != shown.id());
                changes.extend(other.map(|other| Change::end_of(other, false)));
                let how = How::Whole(Showing::Begins);
                changes.push(Change {
                    shown,
                    how,
                    settles,
                });
            }
            Now::Gone => match place.take() {
                Some(shown) => changes.push(Change::end_of(shown, settles)),
                // It came and went within one batch.
                None => self.withdraw(&touched),
            },
        }
    }

    /// What readers are to see of all promotions, where all that there is is committed.
    pub fn show_all(&mut self) -> Vec<Change> {
        self.forget_touched();
        let whole = |(number, _)| Touched {
            number,
            now: self.whole(number),
            unsettles: false,
        };
        let all: Vec<Touched> = self.promotions.iter().map(whole).collect();
        let mut changes = Vec::with_capacity(all.len());
        for touched in all {
            self.show(touched, &mut changes);
        }
        changes
    }

    /// Ends what is shown of this shard and is not in the one that has taken its place.
    pub(crate) fn show_no_more(self, successor: &Shard) -> impl Iterator<Item = Change> {
        let shown = self.shown.into_iter().flatten();
        let gone = shown.filter(|shown| successor.promotion(shown.id()).is_none());
        gone.map(|shown| Change::end_of(shown, false))
    }

    /// Of the promotion that has this number, if one has.
    pub(crate) fn refusal_basis(&self, number: u32) -> Option<RefusalBasis> {
        self.promotions.get(number).map(|promotion| RefusalBasis {
            generation: self.promotions.generation(number),
            version: promotion.version,
            remaining: promotion.counters.remaining,
        })
    }

    fn touched_as_it_is(&self, number: u32, before: Option<RefusalBasis>) -> Touched {
        let unsettles = self.refusal_basis(number) != before;
        if unsettles {
            self.shared[number as usize].unsettle();
        }
        let shown = self.shown[number as usize].as_ref();
        let shown = shown.filter(|shown| shown.generation == self.promotions.generation(number));
        let now = match (self.promotions.get(number), shown) {
            (Some(promotion), Some(shown)) if shown.promotion.version == promotion.version => {
                Now::Counters(promotion.counters)
            }
            (Some(_), _) => self.whole(number),
            (None, _) => Now::Gone,
        };
        Touched {
            number,
            now,
            unsettles,
        }
    }

    fn whole(&self, number: u32) -> Now {
        let promotion = self.promotion_at(number).clone();
        Now::Whole(Arc::new(PublishedPromotion {
            counters: AtomicCell::new(promotion.counters),
            promotion,
            generation: self.promotions.generation(number),
            shared: self.shared[number as usize].clone(),
        }))
    }
}

/// What the first check of a grab says of a promotion: why it is not on
/// sale here and now, if it is not.
pub(crate) fn closed_to(promotion: &Promotion, channel: Channel, now: UnixMs) -> Option<Code> {
    match promotion.state(now) {
        PromotionState::Active | PromotionState::SoldOut => {
            (!promotion.terms.channels.contains(channel)).then_some(Code::ChannelClosed)
        }
        PromotionState::Scheduled => Some(Code::NotStarted),
        PromotionState::Ended => Some(Code::Ended),
        PromotionState::Stopped => Some(Code::Stopped),
        PromotionState::Deleted => Some(Code::Deleted),
    }
}
