//! Sales over time: grants, payments, returns and refusals, for each promotion and for all.
//!
//! Every node keeps a `book`. Its `recorder` fills it, beside the path of a grab, from the log and
//! from the `refusals` that the node gives, and keeps it in a `file`. Whoever is asked for a
//! `picture` puts the books of all nodes together.
//!
//! Invariant: nothing is decided by what is counted here.

mod book;
mod file;
mod kind;
mod picture;
mod recorder;
mod refusals;
mod sale;
mod series;

use std::io;
use std::sync::{Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use qiang_engine::promotion::{CloseReason, Promotion};
use qiang_engine::{Command, Refusal, UnixMs, codec};
use qiang_raft::ReadView;
use qiang_storage::node_number;
use tokio::sync::Semaphore;

use self::book::{Book, Busy};
pub(crate) use self::kind::Kind;
use self::picture::Part;
pub(crate) use self::picture::{Picture, Question};
use self::recorder::{Recorder, Recording};
use self::refusals::Refusals;
use crate::service::{Service, as_read};

/// Pictures that a node works on at a time: whoever watches must not take the cores from the sale.
const PICTURES_MAX: usize = 1;

/// What a node has counted.
pub(super) struct Timeline {
    refusals: Refusals,
    book: RwLock<Book>,
    busiest: Mutex<Vec<Busy>>,
    pictures: Semaphore,
    read_view: ReadView,
    clock: Box<dyn Fn() -> UnixMs + Send + Sync>,
}

/// Counts refusals, where a timeline is kept. A copy goes with every grab, and costs nothing.
#[derive(Clone, Copy)]
pub(crate) struct RefusalCounter(Option<&'static Timeline>);

impl RefusalCounter {
    /// So many grabs were refused.
    pub(crate) fn count(self, refusal: &Refusal, grabs: usize) {
        if let Some(timeline) = self.0.filter(|_| grabs > 0) {
            let now = (timeline.clock)();
            timeline.refusals.count(refusal, grabs as u64, now);
        }
    }
}

impl Service {
    /// Begins to keep a timeline. Once in a process: it is never freed.
    pub(crate) fn record_timeline(&mut self) -> io::Result<Recording> {
        let timeline: &Timeline = Box::leak(Box::new(Timeline {
            refusals: Refusals::default(),
            book: RwLock::default(),
            busiest: Mutex::default(),
            pictures: Semaphore::new(PICTURES_MAX),
            read_view: self.read_view().clone(),
            clock: self.node.clock(),
        }));
        self.timeline = Some(timeline);
        let recording = Recorder::start(timeline, self.node.clone())?;
        self.node.serve_timeline(|question| {
            let part = timeline.part(&codec::decode(question).ok()?);
            Some(codec::encode(&part).into())
        });
        Ok(recording)
    }

    pub(crate) fn refusal_counter(&self) -> RefusalCounter {
        RefusalCounter(self.timeline)
    }

    /// The promotions with the most grabs of late.
    pub(crate) fn busiest(&self) -> Vec<Busy> {
        self.timeline.map_or_else(Vec::new, |timeline| {
            let busiest = timeline.busiest.lock();
            busiest.unwrap_or_else(PoisonError::into_inner).clone()
        })
    }

    /// A sale over time, as all nodes that answer have counted it. It needs no quorum.
    pub(crate) async fn picture(&self, question: &Question) -> Result<Picture, Refusal> {
        let own = tokio::time::timeout_at(self.deadline(), self.own_part(question.clone())).await;
        let mut parts = vec![own.ok().flatten().ok_or(Refusal::Unavailable)?];
        let mut missing_nodes = Vec::new();
        let asked = codec::encode(question).into();
        for (node, answer) in self.node.query_timelines(asked).await {
            match answer.and_then(|answer| codec::decode(&answer).ok()) {
                Some(part) => parts.push(part),
                None => missing_nodes.push(node_number(node)),
            }
        }
        missing_nodes.sort_unstable();
        // Replicas may be behind: only the leader can say that there is no such promotion.
        if let Some(id) = &question.promotion_id
            && !parts.iter().any(|part| part.is_known)
        {
            let promotion_id = id.clone();
            let get = self.promotion(id, Command::GetPromotion { promotion_id });
            get.await.map_err(as_read)?;
        }
        Ok(Picture {
            missing_nodes,
            ..Picture::of(question, parts)
        })
    }

    async fn own_part(&self, question: Question) -> Option<Part> {
        let timeline = self.timeline?;
        let permit = timeline.pictures.acquire().await.ok()?;
        let work = move || {
            let _permit = permit;
            timeline.part(&question)
        };
        tokio::task::spawn_blocking(work).await.ok()
    }
}

impl Timeline {
    fn part(&self, question: &Question) -> Part {
        let mut shown = Vec::new();
        let mut show = |promotion: &Promotion| {
            let remaining = promotion.counters.remaining.cast_signed();
            shown.push((promotion.id.clone(), remaining));
        };
        match &question.promotion_id {
            Some(id) => self.read_view.get(id).iter().for_each(show),
            None => self.read_view.for_each(|promotion| match promotion.closed {
                Some((CloseReason::Deleted, _)) => {}
                Some((CloseReason::Ended, at)) if Some(at) < question.from => {}
                _ => show(promotion),
            }),
        }
        Part::of(&self.book(), question, &shown)
    }

    fn book(&self) -> RwLockReadGuard<'_, Book> {
        self.book.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn book_mut(&self) -> RwLockWriteGuard<'_, Book> {
        self.book.write().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
