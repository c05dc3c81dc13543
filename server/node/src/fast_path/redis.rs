//! The Redis protocol on the fast path. Sale commands are only parsed here, and then enter the
//! connection's pipeline. All other commands run here, one at a time.
//!
//! Invariant: a running command owns the client's session. The connection's next command is not
//! parsed until the running one finishes.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use super::parsed::{Parsed, ResponseFormat};
use crate::redis::{AfterCommand, Replies, Session, parse_pipelined, read_command, run};
use crate::service::RedisNode;
use crate::serving::ServerContext;
use crate::serving::panics::{catch, catch_async};

/// The session of a Redis client, and its running command.
pub(super) struct RedisState<'a> {
    /// `None` while a running command owns the session.
    session: Option<Session>,
    command: Option<Pin<Box<dyn Future<Output = CommandOutput> + 'a>>>,
    opened_at: Instant,
}

/// The output of a finished command.
type CommandOutput = (Session, Replies, AfterCommand);

/// The result of one [`RedisState::step`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RedisStep {
    /// This many bytes of input were consumed to start a command. 0 means that the running command
    /// has finished.
    Consumed(usize),
    /// The command is waiting. Its waker is called when it can continue.
    Pending,
    /// The next command belongs in the pipeline, or is incomplete.
    Pipeline,
    /// The last reply was written, and the connection must close.
    Close,
}

impl<'a> RedisState<'a> {
    pub(super) fn new(session: Session) -> Self {
        RedisState { session: Some(session), command: None, opened_at: Instant::now() }
    }

    pub(super) fn opened_at(&self) -> Instant {
        self.opened_at
    }

    /// When the connection was opened, if the client still has to authenticate.
    pub(super) fn unauthenticated_since(&self, context: &ServerContext) -> Option<Instant> {
        let session = self.session.as_ref()?;
        let has_never_logged_in = session.needs_auth(context) && !session.is_revoked(context);
        has_never_logged_in.then_some(self.opened_at)
    }

    /// Whether the client's token was revoked. Always false while a command is running.
    pub(super) fn is_revoked(&self, context: &ServerContext) -> bool {
        self.session.as_ref().is_some_and(|session| session.is_revoked(context))
    }

    /// Appends the messages that were published for this client, unless a command is running.
    pub(super) fn write_messages(&mut self, master: &RedisNode, out: &mut Vec<u8>) {
        if let Some(session) = &mut self.session {
            session.write_messages(master, out);
        }
    }

    /// Whether an idle client needs periodic checks for a timeout.
    pub(super) fn needs_checks(&self, context: &ServerContext) -> bool {
        self.session.as_ref().is_none_or(|session| session.needs_auth(context))
    }

    /// Whether a command is running.
    pub(super) fn is_busy(&self) -> bool {
        self.command.is_some()
    }

    /// Parses the first command in `input`.
    pub(super) fn parse(&self, context: &ServerContext, input: &[u8]) -> Parsed<'static> {
        let (read, session) = match (read_command(input), &self.session) {
            (Ok(Some(read)), Some(session)) => (read, session),
            (Ok(None), _) => return Parsed::Incomplete,
            _ => return Parsed::Other,
        };

        // If parsing panics, the command runs outside the pipeline and gets its error reply there.
        match catch(|| parse_pipelined(&read.args, session, context)) {
            Ok(Some((command, format))) => {
                Parsed::Sale { length: read.bytes, command, format: ResponseFormat::Redis(format) }
            }
            Ok(None) | Err(_) => Parsed::Other,
        }
    }

    /// Polls the running command, or starts the first command in `input`. Any reply is appended to
    /// `out`.
    pub(super) fn step(
        &mut self,
        context: &'a ServerContext,
        input: &[u8],
        waker: &Waker,
        out: &mut Vec<u8>,
    ) -> RedisStep {
        let Some(command) = &mut self.command else {
            return self.begin(context, input, out);
        };

        let polled = command.as_mut().poll(&mut Context::from_waker(waker));
        let Poll::Ready((session, replies, after)) = polled else {
            return RedisStep::Pending;
        };

        self.session = Some(session);
        self.command = None;
        out.extend_from_slice(&replies.bytes);
        match after {
            AfterCommand::Continue => RedisStep::Consumed(0),
            AfterCommand::Close => RedisStep::Close,
        }
    }

    fn begin(&mut self, context: &'a ServerContext, input: &[u8], out: &mut Vec<u8>) -> RedisStep {
        let read = match read_command(input) {
            Ok(Some(read)) if matches!(self.parse(context, input), Parsed::Other) => read,
            Ok(_) => return RedisStep::Pipeline,
            Err(error) => {
                Replies::append(out, |replies| replies.error("ERR", &error.to_string()));
                return RedisStep::Close;
            }
        };

        if !read.args.is_empty()
            && let Some(mut session) = self.session.take()
        {
            let args: Vec<Vec<u8>> = read.args.iter().map(|arg| arg.to_vec()).collect();
            self.command = Some(Box::pin(async move {
                let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
                let mut replies = Replies::new(session.protocol);
                let after = catch_async(run(&args, &mut session, context, &mut replies)).await;

                // After a panic, the reply may be incomplete and the session may be inconsistent.
                let after = after.unwrap_or_else(|bug| {
                    replies.bytes.clear();
                    replies.error(bug.code(), bug.detail());
                    AfterCommand::Close
                });
                (session, replies, after)
            }));
        }
        RedisStep::Consumed(read.bytes)
    }
}
