//! The grabs that a thread reads in one event-loop iteration, from all connections and both
//! protocols.
//!
//! Invariant: the grabs reach the sequencer in the order in which they were read, as one command
//! batch with one callback. A grab can be refused early, without the sequencer, only while the
//! batch is empty. Otherwise the refusal would overtake the grabs in the batch.

use std::sync::Arc;
use std::time::Instant;

use qiang_engine::Command;
use qiang_engine::command::Grab;

use super::inbox::{Inbox, Message, ReplyTo};
use crate::api::grabs::admit;
use crate::api::{Problem, ServerContext};
use crate::service::GrabPermit;

/// Maximum number of grabs per batch. A full batch is submitted immediately, so its grabs are
/// decided while the rest are read.
const GRABS_MAX: usize = 256;

pub(super) struct ReadBatch<'a> {
    context: &'a ServerContext,
    inbox: &'a Arc<Inbox>,
    /// When the iteration started. This counts as the arrival time of its grabs.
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

    /// Admits a grab. Its result is later delivered to the inbox, addressed to `reply_to`.
    ///
    /// # Errors
    /// The grab is refused immediately.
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

    /// Submits the added grabs.
    pub(super) fn submit(&mut self) {
        let count = self.grabs.len();
        if count == 0 {
            return;
        }
        // The next batch is likely to have a similar size.
        let grabs = std::mem::replace(&mut self.grabs, Vec::with_capacity(count));
        let recipients = std::mem::replace(&mut self.recipients, Vec::with_capacity(count));
        let inbox = self.inbox.clone();
        let on_complete = move |outcomes| inbox.push(Message::Results(recipients, outcomes));
        self.context
            .service
            .submit_grabs(grabs, self.started_at, on_complete);
    }
}
