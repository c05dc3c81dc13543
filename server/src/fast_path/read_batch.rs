//! The grabs that a thread has read in one round, of all its connections and both protocols.
//!
//! Invariant: they reach the actor in the order in which they were read, as one question with one
//! answer; and none is refused early that came after one which goes there.

use std::sync::Arc;
use std::time::Instant;

use qiang_engine::Command;
use qiang_engine::command::Grab;

use super::inbox::{Inbox, Message, ReplyTo};
use crate::api::grabs::admit;
use crate::api::{Problem, ServerContext};
use crate::service::GrabPermit;

/// Grabs that are asked for as one. A longer round goes on with a further question, so that the
/// actor decides the first while the rest is read.
const GRABS_MAX: usize = 256;

pub(super) struct ReadBatch<'a> {
    context: &'a ServerContext,
    inbox: &'a Arc<Inbox>,
    /// When it began, which is when its grabs count as having come.
    pub(super) started_at: Instant,
    grabs: Vec<Command>,
    recipients: Vec<ReplyTo>,
}

impl<'a> ReadBatch<'a> {
    pub(super) fn new(context: &'a ServerContext, inbox: &'a Arc<Inbox>) -> Self {
        ReadBatch {
            context,
            inbox,
            started_at: Instant::now(),
            grabs: Vec::new(),
            recipients: Vec::new(),
        }
    }

    /// Lets a grab in; its outcome comes to the inbox, for `reply_to`.
    ///
    /// # Errors
    /// It is refused at once.
    pub(super) fn add(&mut self, grab: Grab, reply_to: ReplyTo) -> Result<GrabPermit<'a>, Problem> {
        let permit = admit(self.context, 1)?;
        if self.grabs.is_empty()
            && let Some(refusal) = self.context.service.refuse_early(&grab)
        {
            return Err(refusal.into());
        }
        self.grabs.push(Command::Grab(grab));
        self.recipients.push(reply_to);
        if self.grabs.len() == GRABS_MAX {
            self.submit();
        }
        Ok(permit)
    }

    /// Asks for the grabs that were added.
    pub(super) fn submit(&mut self) {
        let count = self.grabs.len();
        if count == 0 {
            return;
        }
        // The next question is likely to be as large.
        let grabs = std::mem::replace(&mut self.grabs, Vec::with_capacity(count));
        let recipients = std::mem::replace(&mut self.recipients, Vec::with_capacity(count));
        let inbox = self.inbox.clone();
        let on_complete = move |outcomes| inbox.push(Message::Results(recipients, outcomes));
        self.context
            .service
            .submit_grabs(grabs, self.started_at, on_complete);
    }
}
