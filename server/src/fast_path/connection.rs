//! One connection on the front: grabs come in one after the other, and answers go out in the same
//! order.
//!
//! Invariants:
//! - an answer goes out only after all those before it, and what is no grab begins only when no
//!   grab waits;
//! - what a connection holds is bounded: it reads no more while many grabs or answers wait;
//! - a Redis client may be silent between commands for as long as it likes, as with Redis, but not
//!   within one, nor before it has shown the token that it needs, nor where it is to read.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use mio::Token;
use mio::net::TcpStream;
use qiang_engine::Refusal;
use qiang_engine::command::{Grab, Granted};

use super::http::{self, Present};
use super::inbox::{Address, Asker, Newcomer};
use super::protocol::{Found, Shape};
use super::redis::{Conversation, Step};
use super::round::Round;
use super::stream::Stream;
use crate::api::connection::client::Client;
use crate::api::connection::idle::{Ended, UnderWay};
use crate::api::{Http, Phase, Problem};
use crate::redis::answer_grab;
use crate::service::Permit;

/// Grabs of one connection that may wait for their answers; more are read when some have theirs.
const WAITING_MAX: usize = 256;

/// Bytes of answers that may wait for a client who does not read; no more is read until it does.
const ANSWERS_BYTES_MAX: usize = 64 << 10;

/// Room for answers that a connection keeps while none waits.
const ANSWERS_BYTES_KEPT: usize = 8 << 10;

/// How long an HTTP request may stay half sent here. Then hyper's path waits for the rest.
const PART_PATIENCE: Duration = Duration::from_millis(200);

/// How long after its time an answer may still come. Whoever repeats a grab until then says what is
/// known of it; if nobody has said anything by this, nobody will.
const LAST_WORD: Duration = Duration::from_millis(100);

/// How long a client is given to hear the last answer.
const PARTING: Duration = Duration::from_secs(1);

/// What is to become of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Stays,
    /// It stays, and there is more to do for it at once.
    GoesOn,
    Closes,
    /// What comes next is for hyper.
    Leaves,
}

/// What a connection is at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Course {
    /// It reads grabs.
    Grabs,
    /// What comes next is no grab.
    Other,
    /// It begins nothing more, and ends when all is answered.
    Ends,
    /// It has sent its end, and throws away what still comes: closing on bytes that were not read
    /// would reset the connection, and the reset would overtake the last answer.
    Parts { since: Instant },
    /// It is closed at once.
    Broken,
}

/// What the socket has to be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Input {
    Nothing,
    Some,
    /// Some, and after that the end.
    Last,
    /// The client sends no more.
    Ended,
}

pub(super) struct Connection<'a> {
    http: &'a Http,
    token: Token,
    stream: Stream,
    client: Client,
    /// Present where Redis's protocol is spoken; otherwise it is HTTP.
    redis: Option<Conversation<'a>>,
    course: Course,
    input: Input,
    /// What was read and is still to be answered.
    read: Vec<u8>,
    /// When the request began that is there in part.
    part_since: Option<Instant>,
    waiting: VecDeque<Waiting<'a>>,
    /// The number of the first that waits; they are counted from 0.
    first: u64,
    answers: Vec<u8>,
    /// How many bytes of the answers the client has taken.
    sent: usize,
    /// Since when it has taken nothing, though something waits for it.
    unread_since: Option<Instant>,
    /// Its thread knows that there is something to do for it.
    pub(super) is_ready: bool,
}

/// A grab, from its request to its answer.
struct Waiting<'a> {
    began: Instant,
    shape: Shape,
    state: GrabState<'a>,
}

enum GrabState<'a> {
    UnderWay {
        _permit: Permit<'a>,
        _under_way: UnderWay,
    },
    /// What it came to. That the client may not read the answer holds up nobody else.
    Over(Result<Granted, Problem>),
}

impl Waiting<'_> {
    fn is_over(&self) -> bool {
        matches!(self.state, GrabState::Over(_))
    }

    /// It came to this, unless it was over before.
    fn end(&mut self, outcome: Result<Granted, Problem>) {
        if !self.is_over() {
            self.state = GrabState::Over(outcome);
        }
    }
}

impl<'a> Connection<'a> {
    pub(super) fn new(http: &'a Http, token: Token, newcomer: Newcomer) -> Self {
        Connection {
            http,
            token,
            stream: newcomer.stream,
            client: newcomer.client,
            redis: newcomer.session.map(Conversation::new),
            course: Course::Grabs,
            input: Input::Some,
            read: Vec::new(),
            part_since: None,
            waiting: VecDeque::new(),
            first: 0,
            answers: Vec::new(),
            sent: 0,
            unread_since: None,
            is_ready: false,
        }
    }

    pub(super) fn socket(&mut self) -> &mut TcpStream {
        &mut self.stream.socket
    }

    /// There is something to read, `is_last` if the client has ended.
    pub(super) fn note_readable(&mut self, is_last: bool) {
        self.input = match self.input {
            Input::Nothing | Input::Some if is_last => Input::Last,
            Input::Nothing => Input::Some,
            known => known,
        };
    }

    /// Takes the answer to the grab of this number.
    pub(super) fn take(&mut self, number: u64, outcome: Result<Granted, Refusal>) {
        // It may have waited for too long and be gone.
        let at = number.checked_sub(self.first);
        let at = at.and_then(|at| usize::try_from(at).ok());
        if let Some(waiting) = at.and_then(|at| self.waiting.get_mut(at)) {
            waiting.end(outcome.map_err(Problem::from));
        }
    }

    /// Takes what has come, and adds the grabs in it to the round.
    pub(super) fn hear(&mut self, round: &mut Round<'a>, buffer: &mut [u8]) {
        if matches!(self.course, Course::Parts { .. }) {
            self.receive(buffer);
            return;
        }
        let mut read = std::mem::take(&mut self.read);
        // What had to wait for room comes first.
        let mut used = self.ask_all(round, &read);
        while self.may_ask()
            && let Some(came) = self.receive(buffer)
        {
            // Mostly whole requests come, which need no copy.
            if used == read.len() {
                read.clear();
                used = self.ask_all(round, came);
                read.extend_from_slice(&came[used..]);
                used = 0;
            } else {
                read.drain(..used);
                read.extend_from_slice(came);
                used = self.ask_all(round, &read);
            }
        }
        read.drain(..used);
        if !read.is_empty() {
            self.read = read;
        }
    }

    fn is_readable(&self) -> bool {
        matches!(self.input, Input::Some | Input::Last)
    }

    /// Reads the next bytes, if there are some.
    fn receive<'b>(&mut self, buffer: &'b mut [u8]) -> Option<&'b [u8]> {
        while self.is_readable() {
            match self.stream.read(buffer) {
                Ok(0) => self.input = Input::Ended,
                Ok(length) => {
                    // Where there is room left the socket is empty: what comes later is told.
                    if length < buffer.len() && self.stream.reads_all() && self.input == Input::Some
                    {
                        self.input = Input::Nothing;
                    }
                    return Some(&buffer[..length]);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.input = Input::Nothing,
                Err(_) => (self.input, self.course) = (Input::Ended, Course::Broken),
            }
        }
        None
    }

    /// Whether further grabs are read.
    fn may_ask(&self) -> bool {
        self.course == Course::Grabs
            && self.waiting.len() < WAITING_MAX
            && self.answers.len() < ANSWERS_BYTES_MAX
    }

    /// Asks for the grabs that `input` begins with; how many bytes they are.
    fn ask_all(&mut self, round: &mut Round<'a>, input: &[u8]) -> usize {
        let mut used = 0;
        while used < input.len() && self.may_ask() {
            let found = match &self.redis {
                Some(conversation) => conversation.find(self.http, &input[used..]),
                None => http::find(self.http, &input[used..]),
            };
            match found {
                Found::Grab {
                    length,
                    grab,
                    shape,
                } => {
                    used += length;
                    self.ask(round, grab, shape);
                }
                Found::Part => {
                    self.part_since.get_or_insert(round.began);
                    break;
                }
                Found::Other => self.course = Course::Other,
            }
            self.part_since = None;
        }
        used
    }

    fn ask(&mut self, round: &mut Round<'a>, grab: Result<Grab, Problem>, shape: Shape) {
        self.client.has_asked = true;
        let under_way = self.client.line.begin();
        let asker = Asker {
            connection: self.token,
            number: self.first + self.waiting.len() as u64,
        };
        let state = match grab.and_then(|grab| round.add(grab, asker)) {
            Ok(permit) => GrabState::UnderWay {
                _permit: permit,
                _under_way: under_way,
            },
            Err(problem) => GrabState::Over(Err(problem)),
        };
        self.waiting.push_back(Waiting {
            began: round.began,
            shape,
            state,
        });
    }

    /// Sends the answers that there are by `now`, as far as the client takes them; what is to
    /// become of the connection then.
    pub(super) fn answer(
        &mut self,
        now: Instant,
        present: &mut Present,
        address: &Address,
    ) -> Fate {
        let could_ask = self.may_ask();
        while self.course != Course::Broken {
            self.gather(now, present);
            self.converse(address);
            if !self.send(now) {
                break;
            }
        }
        let is_http = self.redis.is_none();
        match self.course {
            Course::Broken => Fate::Closes,
            Course::Grabs if !could_ask && self.may_ask() => Fate::GoesOn,
            _ if !self.is_quiet() => Fate::Stays,
            Course::Other if is_http => Fate::Leaves,
            Course::Ends => {
                self.stream.end();
                self.course = Course::Parts { since: now };
                Fate::GoesOn
            }
            Course::Parts { .. } if self.is_readable() => Fate::GoesOn,
            _ if self.input != Input::Ended => Fate::Stays,
            // What is to be said to half a request hyper says.
            _ if is_http && !self.read.is_empty() => Fate::Leaves,
            _ => Fate::Closes,
        }
    }

    /// Whether all that was begun is answered, and the client has it.
    fn is_quiet(&self) -> bool {
        let is_busy = self.redis.as_ref().is_some_and(Conversation::is_busy);
        self.waiting.is_empty() && self.unread_since.is_none() && !is_busy
    }

    /// Writes the answers whose turn it is to where they wait for the client.
    fn gather(&mut self, now: Instant, present: &mut Present) {
        if self.sent == self.answers.len() {
            self.sent = 0;
            self.answers.clear();
            self.answers.shrink_to(ANSWERS_BYTES_KEPT);
        }
        while self.answers.len() < ANSWERS_BYTES_MAX
            && let Some(waiting) = self.waiting.pop_front_if(|first| first.is_over())
            && let GrabState::Over(outcome) = waiting.state
        {
            self.first += 1;
            let took = now.saturating_duration_since(waiting.began);
            match waiting.shape {
                Shape::Redis(shape) => {
                    answer_grab(self.http, &outcome, shape, took, &mut self.answers);
                }
                Shape::Http { to_admin } => {
                    // The client is to go elsewhere before this node hangs up, which hyper does.
                    let is_last = self.waiting.is_empty() && self.read.is_empty();
                    let closes = is_last && self.http.service.draining();
                    if closes {
                        self.course = Course::Other;
                    }
                    let answer = http::Answer {
                        outcome,
                        to_admin,
                        closes,
                        took,
                    };
                    answer.write(self.http, present, &mut self.answers);
                }
            }
        }
    }

    /// Carries out the Redis commands whose turn it is, up to the next grab.
    fn converse(&mut self, address: &Address) {
        let is_their_turn = self.course == Course::Other && self.waiting.is_empty();
        let Some(conversation) = self.redis.as_mut().filter(|_| is_their_turn) else {
            return;
        };
        let (waker, mut used) = (address.waker(), 0);
        while self.course == Course::Other && self.answers.len() < ANSWERS_BYTES_MAX {
            match conversation.step(self.http, &self.read[used..], &waker, &mut self.answers) {
                Step::Went(length) => used += length,
                Step::Waits => break,
                Step::Grabs => self.course = Course::Grabs,
                Step::Ends => self.course = Course::Ends,
            }
        }
        self.read.drain(..used);
    }

    /// Sends answers once; whether that may have made room for more.
    fn send(&mut self, now: Instant) -> bool {
        let rest = &self.answers[self.sent..];
        let has_some = !rest.is_empty();
        match self.stream.send(rest) {
            Ok(taken) => {
                (self.sent, self.unread_since) = (self.sent + taken, None);
                if has_some {
                    self.client.line.note_taken();
                }
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => return true,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.unread_since.get_or_insert(now);
                return false;
            }
            // As with Redis, what was read is carried out though its client is gone.
            Err(_) if self.redis.is_some() => {
                (self.sent, self.unread_since) = (self.answers.len(), None);
                self.input = Input::Ended;
            }
            Err(_) => self.course = Course::Broken,
        }
        has_some
    }

    /// Looks whether something has taken too long, or the node is stopping; whether there is
    /// something to do then.
    pub(super) fn look(&mut self, now: Instant) -> bool {
        let before = self.course;
        // Nobody is late with what is not being read.
        if !self.may_ask() {
            self.part_since = None;
        }
        let has_passed = |since: Option<Instant>, time| {
            since.is_some_and(|since| now.saturating_duration_since(since) > time)
        };
        if let Some(conversation) = &self.redis {
            let stranger_since = conversation.stranger_since(self.http);
            let owed_since = [self.part_since, self.unread_since, stranger_since];
            let owed_since = owed_since.into_iter().flatten().min();
            let may_stop = *self.http.phase.borrow() > Phase::Serving && self.part_since.is_none();
            self.course = match self.course {
                Course::Parts { since } if has_passed(Some(since), PARTING) => Course::Broken,
                _ if has_passed(owed_since, self.http.settings.header_timeout) => Course::Broken,
                Course::Grabs if may_stop && self.is_quiet() => Course::Broken,
                Course::Grabs | Course::Other if may_stop && !conversation.is_busy() => {
                    Course::Ends
                }
                course => course,
            };
        } else {
            self.course = match self.client.line.called() {
                Some(Ended::Late) => Course::Broken,
                Some(_) => Course::Other,
                None if has_passed(self.part_since, PART_PATIENCE) => Course::Other,
                None => self.course,
            };
        }
        let patience = self.http.service.request_timeout() + LAST_WORD;
        let waiting = self.waiting.iter_mut();
        for waiting in waiting.take_while(|waiting| has_passed(Some(waiting.began), patience)) {
            waiting.end(Err(Problem::outcome_unknown()));
        }
        self.course != before || self.waiting.front().is_some_and(Waiting::is_over)
    }

    /// The connection as it goes on elsewhere.
    pub(super) fn leave(mut self) -> (TcpStream, Client) {
        self.client.read = self.read.into();
        (self.stream.socket, self.client)
    }
}
