//! Redis's protocol on the front: grabs are found, and every other command is carried out here, one
//! at a time.
//!
//! Invariant: while a command waits for the cluster it has the session, and nothing after it is
//! looked at.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use super::protocol::{Parsed, ReplyFormat};
use crate::api::ServerContext;
use crate::redis::{AfterCommand, Replies, Session, parse_as_grab, read_command, run};

/// A client of Redis's protocol, and the command that is being carried out for it.
pub(super) struct RedisState<'a> {
    /// Absent while the command has it.
    session: Option<Session>,
    command: Option<Pin<Box<dyn Future<Output = CommandOutput> + 'a>>>,
    opened_at: Instant,
}

/// What a command gives back.
type CommandOutput = (Session, Replies, AfterCommand);

/// How far a conversation has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RedisStep {
    /// A command of so many bytes was begun or, without any, has ended.
    Consumed(usize),
    /// The command waits; its waker is called when it can go on.
    Pending,
    /// What comes next is a grab, or not there yet.
    ReadGrabs,
    /// The last answer was given.
    Close,
}

impl<'a> RedisState<'a> {
    pub(super) fn new(session: Session) -> Self {
        RedisState {
            session: Some(session),
            command: None,
            opened_at: Instant::now(),
        }
    }

    /// Since when the client has owed a token, if it does.
    pub(super) fn unauthenticated_since(&self, context: &ServerContext) -> Option<Instant> {
        let session = self.session.as_ref()?;
        session.needs_auth(context).then_some(self.opened_at)
    }

    /// Whether a command was begun and has not ended.
    pub(super) fn is_busy(&self) -> bool {
        self.command.is_some()
    }

    /// Looks at `input`.
    pub(super) fn parse(&self, context: &ServerContext, input: &[u8]) -> Parsed {
        let (read, session) = match (read_command(input), &self.session) {
            (Ok(Some(read)), Some(session)) => (read, session),
            (Ok(None), _) => return Parsed::Incomplete,
            _ => return Parsed::Other,
        };
        match parse_as_grab(&read.args, session, context) {
            Some((grab, format)) => Parsed::Grab {
                length: read.bytes,
                grab,
                format: ReplyFormat::Redis(format),
            },
            None => Parsed::Other,
        }
    }

    /// Goes on with the command that was begun, or begins the one that `input` begins with. An
    /// answer is appended to `out`.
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
        (self.session, self.command) = (Some(session), None);
        out.extend_from_slice(&replies.bytes);
        match after {
            AfterCommand::Continue => RedisStep::Consumed(0),
            AfterCommand::Close => RedisStep::Close,
        }
    }

    fn begin(&mut self, context: &'a ServerContext, input: &[u8], out: &mut Vec<u8>) -> RedisStep {
        let read = match read_command(input) {
            Ok(Some(read)) if matches!(self.parse(context, input), Parsed::Other) => read,
            Ok(_) => return RedisStep::ReadGrabs,
            Err(error) => {
                Replies::append(out, |replies| replies.error("ERR", &error.to_string()));
                return RedisStep::Close;
            }
        };
        if let Some(mut session) = self.session.take_if(|_| !read.args.is_empty()) {
            let args: Vec<Vec<u8>> = read.args.iter().map(|arg| arg.to_vec()).collect();
            self.command = Some(Box::pin(async move {
                let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
                let mut replies = Replies::new(session.protocol);
                let after = run(&args, &mut session, context, &mut replies).await;
                (session, replies, after)
            }));
        }
        RedisStep::Consumed(read.bytes)
    }
}
