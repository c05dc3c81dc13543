//! Redis's protocol on the front: grabs are found, and every other command is carried out here, one
//! at a time.
//!
//! Invariant: while a command waits for the cluster it has the session, and nothing after it is
//! looked at.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use super::protocol::{Found, Shape};
use crate::api::Http;
use crate::redis::{After, Replies, Session, grab_of, read_command, run};

/// A client of Redis's protocol, and the command that is being carried out for it.
pub(super) struct Conversation<'a> {
    /// Absent while the command has it.
    session: Option<Session>,
    command: Option<Pin<Box<dyn Future<Output = Done> + 'a>>>,
    opened_at: Instant,
}

/// What a command gives back.
type Done = (Session, Replies, After);

/// How far a conversation has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// A command of so many bytes was begun or, without any, has ended.
    Went(usize),
    /// The command waits; its waker is called when it can go on.
    Waits,
    /// What comes next is a grab, or not there yet.
    Grabs,
    /// The last answer was given.
    Ends,
}

impl<'a> Conversation<'a> {
    pub(super) fn new(session: Session) -> Self {
        Conversation {
            session: Some(session),
            command: None,
            opened_at: Instant::now(),
        }
    }

    /// Since when the client has owed a token, if it does.
    pub(super) fn stranger_since(&self, http: &Http) -> Option<Instant> {
        let session = self.session.as_ref()?;
        session.is_stranger(http).then_some(self.opened_at)
    }

    /// Whether a command was begun and has not ended.
    pub(super) fn is_busy(&self) -> bool {
        self.command.is_some()
    }

    /// Looks at `input`.
    pub(super) fn find(&self, http: &Http, input: &[u8]) -> Found {
        let (read, session) = match (read_command(input), &self.session) {
            (Ok(Some(read)), Some(session)) => (read, session),
            (Ok(None), _) => return Found::Part,
            _ => return Found::Other,
        };
        match grab_of(&read.words, session, http) {
            Some((grab, shape)) => Found::Grab {
                length: read.bytes,
                grab,
                shape: Shape::Redis(shape),
            },
            None => Found::Other,
        }
    }

    /// Goes on with the command that was begun, or begins the one that `input` begins with. An
    /// answer is appended to `out`.
    pub(super) fn step(
        &mut self,
        http: &'a Http,
        input: &[u8],
        waker: &Waker,
        out: &mut Vec<u8>,
    ) -> Step {
        let Some(command) = &mut self.command else {
            return self.begin(http, input, out);
        };
        let polled = command.as_mut().poll(&mut Context::from_waker(waker));
        let Poll::Ready((session, replies, after)) = polled else {
            return Step::Waits;
        };
        (self.session, self.command) = (Some(session), None);
        out.extend_from_slice(&replies.bytes);
        match after {
            After::GoOn => Step::Went(0),
            After::Close => Step::Ends,
        }
    }

    fn begin(&mut self, http: &'a Http, input: &[u8], out: &mut Vec<u8>) -> Step {
        let read = match read_command(input) {
            Ok(Some(read)) if matches!(self.find(http, input), Found::Other) => read,
            Ok(_) => return Step::Grabs,
            Err(error) => {
                Replies::append(out, |replies| replies.error("ERR", &error.to_string()));
                return Step::Ends;
            }
        };
        if let Some(mut session) = self.session.take_if(|_| !read.words.is_empty()) {
            let words: Vec<Vec<u8>> = read.words.iter().map(|word| word.to_vec()).collect();
            self.command = Some(Box::pin(async move {
                let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
                let mut replies = Replies::new(session.protocol);
                let after = run(&words, &mut session, http, &mut replies).await;
                (session, replies, after)
            }));
        }
        Step::Went(read.bytes)
    }
}
