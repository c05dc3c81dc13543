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
use crate::service::{RefusalObserver, Service, as_read};

/// Pictures that a node works on at a time: whoever watches must not take the cores from the sale.
const PICTURES_MAX: usize = 1;

/// What a node has counted.
pub(crate) struct Timeline {
    refusals: Refusals,
    book: RwLock<Book>,
    busiest: Mutex<Vec<Busy>>,
    pictures: Semaphore,
    read_view: ReadView,
    clock: Box<dyn Fn() -> UnixMs + Send + Sync>,
}

impl RefusalObserver for Timeline {
    fn on_refused(&self, refusal: &Refusal, grabs: u64) {
        self.refusals.count(refusal, grabs, (self.clock)());
    }
}

impl Timeline {
    /// Begins to keep a timeline. Once in a process: it is never freed.
    pub(crate) fn start(service: &mut Service) -> io::Result<(&'static Self, Recording)> {
        let timeline: &Timeline = Box::leak(Box::new(Timeline {
            refusals: Refusals::default(),
            book: RwLock::default(),
            busiest: Mutex::default(),
            pictures: Semaphore::new(PICTURES_MAX),
            read_view: service.read_view().clone(),
            clock: service.node.clock(),
        }));
        service.observe_refusals(timeline);
        let recording = Recorder::start(timeline, service.node.clone())?;
        service.node.serve_timeline(|question| {
            let part = timeline.part(&codec::decode(question).ok()?);
            Some(codec::encode(&part).into())
        });
        Ok((timeline, recording))
    }

    /// The promotions with the most grabs of late.
    pub(crate) fn busiest(&self) -> Vec<Busy> {
        let busiest = self.busiest.lock();
        busiest.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// A sale over time, as all nodes that answer have counted it. It needs no quorum.
    pub(crate) async fn picture(
        &'static self,
        service: &Service,
        question: &Question,
    ) -> Result<Picture, Refusal> {
        let own =
            tokio::time::timeout_at(service.deadline(), self.own_part(question.clone())).await;
        let mut parts = vec![own.ok().flatten().ok_or(Refusal::Unavailable)?];
        let mut missing_nodes = Vec::new();
        let asked = codec::encode(question).into();
        for (node, answer) in service.node.query_timelines(asked).await {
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
            let get = service.promotion(id, Command::GetPromotion { promotion_id });
            get.await.map_err(as_read)?;
        }
        Ok(Picture {
            missing_nodes,
            ..Picture::of(question, parts)
        })
    }

    async fn own_part(&'static self, question: Question) -> Option<Part> {
        let permit = self.pictures.acquire().await.ok()?;
        let work = move || {
            let _permit = permit;
            self.part(&question)
        };
        tokio::task::spawn_blocking(work).await.ok()
    }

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
