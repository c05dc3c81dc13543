//! Answering peers: one task per accepted connection.
//!
//! Invariant: a handler sees the questions of a connection in the order they were asked, one at a
//! time. What it hands on before it returns is thus in order, whenever the answers come.

use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use tokio::io::{AsyncWriteExt, BufReader, ReadHalf, WriteHalf, split};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::frame::{FRAME_BYTES_MAX, Message, Outbox, fits, read_frame};
use super::hello::{Credentials, HELLO_BYTES_MAX, receive_introduction};
use super::{Lane, Stream};
use crate::world::{others_first, spawn};

/// How long a stranger may take to say who it is.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// Questions of one connection under way at once; past it, at the end of a frame, reading pauses
/// and the asking side's queue fills.
const UNDER_WAY_MAX: usize = 8192;

/// Bytes of answers that wait for whoever asked; past it, at the end of a frame, reading pauses.
const ANSWERS_BYTES_MAX: usize = 8 << 20;

/// Questions that are handled before others on this thread have their turn.
const HANDLED_AT_ONCE: usize = 64;

/// How often whoever works at questions that may take long says that it still does: silence is
/// taken for a cut.
const AT_WORK_INTERVAL: Duration = Duration::from_millis(500);

/// The question that word of that answers: there is none of this number.
const AT_WORK: u64 = 0;

/// How long a connection is kept without a question: who dialled it has long closed it by then, or
/// is gone.
const IDLE_MAX: Duration = Duration::from_mins(5);

/// Who asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Incoming {
    /// The node that asks.
    pub from: u64,
    /// Whether it shows this cluster's identity; a node that wants to join shows none.
    pub is_member: bool,
    /// The lane it asks on.
    pub lane: Lane,
}

/// Whoever answers questions.
pub trait Handler: Send + Sync + 'static {
    /// Begins to answer.
    fn handle(&self, from: Incoming, kind: u8, payload: Bytes, to: Responder);
}

/// Takes the answer to one question. Dropped without one, whoever asked
/// waits for as long as they like.
pub struct Responder {
    line: Arc<Answering>,
    id: u64,
}

impl Responder {
    /// Answers. Answers that are given one after the other leave together.
    pub fn answer(self, payload: &[u8]) {
        assert!(fits(payload), "answers are bounded by those who make them");
        let mut outbox = self.line.lock();
        let is_first = outbox.is_empty();
        outbox.push(self.id, 0, payload);
        drop(outbox);
        if is_first {
            self.line.answered.notify_one();
        }
    }

    /// Answers with what `answering` comes to. It is polled once before this returns.
    pub fn answer_with(self, answering: impl Future<Output = Bytes> + Send + 'static) {
        let mut answering = Box::pin(answering);
        match (&mut answering).now_or_never() {
            Some(answer) => self.answer(&answer),
            None => drop(spawn(async move { self.answer(&answering.await) })),
        }
    }

    /// Closes the connection.
    pub fn hang_up(self) {
        self.line.hung_up.notify_one();
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        if self.line.under_way.fetch_sub(1, Ordering::AcqRel) == UNDER_WAY_MAX {
            self.line.has_room.notify_one();
        }
    }
}

/// What a connection shares with those who answer.
#[derive(Default)]
struct Answering {
    answers: Mutex<Outbox>,
    answered: Notify,
    /// Questions read whose responders are still there.
    under_way: AtomicUsize,
    /// Whether questions have come since somebody last looked.
    was_asked: AtomicBool,
    has_room: Notify,
    hung_up: Notify,
}

impl Answering {
    fn lock(&self) -> MutexGuard<'_, Outbox> {
        self.answers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_idle(&self) -> bool {
        self.under_way.load(Ordering::Acquire) == 0
    }

    /// Waits until no question has come for long, and none is under way.
    async fn idle(&self) {
        loop {
            sleep(IDLE_MAX).await;
            if !self.was_asked.swap(false, Ordering::Relaxed) && self.is_idle() {
                return;
            }
        }
    }

    fn begin(self: &Arc<Self>, id: u64) -> Responder {
        self.under_way.fetch_add(1, Ordering::Relaxed);
        Responder {
            line: self.clone(),
            id,
        }
    }

    /// Waits until fewer than [`UNDER_WAY_MAX`] questions are under way, and few answers wait.
    async fn room(&self) {
        while self.under_way.load(Ordering::Acquire) >= UNDER_WAY_MAX
            || self.lock().bytes() >= ANSWERS_BYTES_MAX
        {
            self.has_room.notified().await;
        }
    }
}

/// Serves one connection until it ends. An error is told in one line, whatever a stranger sends.
pub async fn serve(stream: Box<dyn Stream>, credentials: Credentials, handler: Arc<dyn Handler>) {
    if let Err(error) = serve_connection(stream, credentials, handler).await {
        tell_dropped(&error);
    }
}

/// Tells in one line why a connection was dropped.
pub(crate) fn tell_dropped(error: &io::Error) {
    match error.kind() {
        io::ErrorKind::UnexpectedEof
        | io::ErrorKind::ConnectionReset
        | io::ErrorKind::BrokenPipe => {
            tracing::debug!(%error, "a peer's connection ended");
        }
        _ => tracing::warn!(%error, "a connection on the peer port was dropped"),
    }
}

async fn serve_connection(
    mut stream: Box<dyn Stream>,
    credentials: Credentials,
    handler: Arc<dyn Handler>,
) -> io::Result<()> {
    let introduced = timeout(
        HELLO_TIMEOUT,
        receive_introduction(stream.as_mut(), &credentials),
    )
    .await;
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "a stranger did not say who it is");
    let Some(hello) = introduced.map_err(late)?? else {
        return Ok(());
    };
    let incoming = Incoming {
        from: hello.who.node_id,
        is_member: !hello.who.cluster_id.is_empty(),
        lane: hello.lane,
    };
    // That of the handshake: a recovery may have begun the next one since.
    let incarnation = if incoming.is_member {
        hello.who.incarnation
    } else {
        credentials.who().incarnation
    };
    let (reader, writer) = split(stream);
    let line = Arc::new(Answering::default());
    let is_current = || !hello.is_of_a_link() || credentials.spoken_protocol() <= hello.protocol;
    let still_ours = || {
        let lives = || credentials.who().incarnation == incarnation;
        is_current() && (incoming.lane == Lane::Recovery || lives())
    };
    // Answers before further questions, however many of those come.
    tokio::select! {
        biased;
        written = write_answers(writer, incoming.lane, &line, is_current) => written,
        read = read_questions(reader, incoming, handler, &line, still_ours) => read,
    }
}

async fn read_questions(
    reader: ReadHalf<Box<dyn Stream>>,
    incoming: Incoming,
    handler: Arc<dyn Handler>,
    line: &Arc<Answering>,
    still_ours: impl Fn() -> bool,
) -> io::Result<()> {
    let mut reader = BufReader::with_capacity(64 << 10, reader);
    // Who belongs to no cluster yet has one question.
    let bytes_max = if incoming.is_member {
        FRAME_BYTES_MAX
    } else {
        HELLO_BYTES_MAX
    };
    let mut has_asked = false;
    let mut questions: Vec<Message> = Vec::new();
    let mut idle = pin!(line.idle());
    loop {
        let read = async {
            line.room().await;
            read_frame(&mut reader, bytes_max, |message| {
                questions.push(message);
            })
            .await
        };
        let more = tokio::select! {
            biased;
            () = line.hung_up.notified() => return Ok(()),
            more = read => more?,
            () = &mut idle => return Ok(()),
        };
        // A connection of the cluster's past life, or protocol, ends with it.
        if !more || !still_ours() {
            return Ok(());
        }
        if !incoming.is_member && (has_asked || questions.len() > 1) {
            let what = "who belongs to no cluster asked more than one question";
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        has_asked = true;
        line.was_asked.store(true, Ordering::Relaxed);
        for (count, Message { id, kind, payload }) in (1..).zip(questions.drain(..)) {
            handler.handle(incoming, kind, payload, line.begin(id));
            if count % HANDLED_AT_ONCE == 0 {
                others_first().await;
            }
        }
    }
}

async fn write_answers(
    mut writer: WriteHalf<Box<dyn Stream>>,
    lane: Lane,
    line: &Answering,
    is_current: impl Fn() -> bool,
) -> io::Result<()> {
    // A snapshot is taken in, or all groups are stopped.
    let may_take_long = matches!(lane, Lane::Bulk | Lane::Recovery);
    loop {
        tokio::select! {
            biased;
            () = line.answered.notified() => {}
            () = sleep(AT_WORK_INTERVAL), if may_take_long => {
                if line.is_idle() {
                    continue;
                }
                line.lock().push(AT_WORK, 0, &[]);
            }
        }
        // One frame carries what all that are ready to answer say.
        others_first().await;
        loop {
            let Some(frame) = line.lock().take() else {
                break;
            };
            if !is_current() {
                return Ok(());
            }
            writer.write_all(&frame.bytes).await?;
            line.has_room.notify_one();
        }
        writer.flush().await?;
    }
}
