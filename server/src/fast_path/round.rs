//! The grabs that a thread has read in one round, of all its connections and both protocols.
//!
//! Invariant: they reach the actor in the order in which they were read, as one question with one
//! answer; and none is refused early that came after one which goes there.

use std::sync::Arc;
use std::time::Instant;

use qiang_engine::Command;
use qiang_engine::command::Grab;

use super::inbox::{Asker, Inbox, Letter};
use crate::api::grabs::enter;
use crate::api::{Http, Problem};
use crate::service::Permit;

/// Grabs that are asked for as one. A longer round goes on with a further question, so that the
/// actor decides the first while the rest is read.
const GRABS_MAX: usize = 256;

pub(super) struct Round<'a> {
    http: &'a Http,
    inbox: &'a Arc<Inbox>,
    /// When it began, which is when its grabs count as having come.
    pub(super) began: Instant,
    grabs: Vec<Command>,
    askers: Vec<Asker>,
}

impl<'a> Round<'a> {
    pub(super) fn new(http: &'a Http, inbox: &'a Arc<Inbox>) -> Self {
        Round {
            http,
            inbox,
            began: Instant::now(),
            grabs: Vec::new(),
            askers: Vec::new(),
        }
    }

    /// Lets a grab in; its outcome comes to the inbox, for `asker`.
    ///
    /// # Errors
    /// It is refused at once.
    pub(super) fn add(&mut self, grab: Grab, asker: Asker) -> Result<Permit<'a>, Problem> {
        let permit = enter(self.http, 1)?;
        if self.grabs.is_empty()
            && let Some(refusal) = self.http.service.refuse_early(&grab)
        {
            return Err(refusal.into());
        }
        self.grabs.push(Command::Grab(grab));
        self.askers.push(asker);
        if self.grabs.len() == GRABS_MAX {
            self.ask();
        }
        Ok(permit)
    }

    /// Asks for the grabs that were added.
    pub(super) fn ask(&mut self) {
        let count = self.grabs.len();
        if count == 0 {
            return;
        }
        // The next question is likely to be as large.
        let grabs = std::mem::replace(&mut self.grabs, Vec::with_capacity(count));
        let askers = std::mem::replace(&mut self.askers, Vec::with_capacity(count));
        let inbox = self.inbox.clone();
        let told = move |outcomes| inbox.put(Letter::Answers(askers, outcomes));
        self.http.service.begin_grabs(grabs, self.began, told);
    }
}
