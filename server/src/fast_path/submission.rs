//! The commands that a thread reads in one event-loop iteration, from all connections and both
//! protocols. They are submitted together, with one callback.
//!
//! Invariant: the commands reach the sequencer in the order in which they were read. What one
//! connection adds in one iteration is never divided between two submissions.

use std::sync::Arc;
use std::time::Instant;

use qiang_engine::{Command, UnixMs};

use super::inbox::{Inbox, Message, ReplyTo};
use crate::api::ServerContext;

/// With this many commands, a submission is sent before the next connection is read. Its commands
/// are then decided while the rest are read.
const COMMANDS_FULL: usize = 256;

pub(super) struct Submission<'a> {
    context: &'a ServerContext,
    inbox: &'a Arc<Inbox>,
    /// When the iteration started. This counts as the arrival time of its requests.
    pub(super) started_at: Instant,
    /// The cluster's time at `started_at`. Reading it for each refusal would be costly.
    pub(super) agreed_time: UnixMs,
    commands: Vec<Command>,
    recipients: Vec<ReplyTo>,
}

impl<'a> Submission<'a> {
    pub(super) fn new(context: &'a ServerContext, inbox: &'a Arc<Inbox>) -> Self {
        Submission {
            context,
            inbox,
            started_at: Instant::now(),
            agreed_time: context.service.now(),
            commands: Vec::new(),
            recipients: Vec::new(),
        }
    }

    /// Reads the clocks at the start of an iteration.
    pub(super) fn begin(&mut self) {
        self.started_at = Instant::now();
        self.agreed_time = self.context.service.now();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.commands.len() >= COMMANDS_FULL
    }

    /// Adds a command. Its result is later delivered to the inbox, addressed to `reply_to`.
    pub(super) fn add(&mut self, command: Command, reply_to: ReplyTo) {
        self.commands.push(command);
        self.recipients.push(reply_to);
    }

    /// Submits the added commands.
    pub(super) fn submit(&mut self) {
        let count = self.commands.len();
        if count == 0 {
            return;
        }
        // The next submission is likely to have a similar size.
        let commands = std::mem::replace(&mut self.commands, Vec::with_capacity(count));
        let recipients = std::mem::replace(&mut self.recipients, Vec::with_capacity(count));
        let inbox = self.inbox.clone();
        let on_complete = move |results| inbox.push(Message::Results(recipients, results));
        let service = &self.context.service;
        service.submit(commands, self.started_at, on_complete);
    }
}
