//! The channels between Raft's tasks. A simulation runs on one thread and never preempts a task. So
//! these channels delay some messages, as if the sending thread had been descheduled.
//!
//! Invariant: a channel delivers its messages in order, even with delays. Outside a simulation, it
//! is a plain tokio channel.

use futures::TryFutureExt;
use openraft::OptionalSend;
use openraft::async_runtime::{
    Mpsc, MpscReceiver, MpscSender, MpscWeakSender, SendError, TryRecvError,
};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::injected_delays::ThreadDelay;

/// The channel implementation for openraft.
pub struct DelayedMpsc;

pub struct DelayedSender<T>(mpsc::Sender<T>);

/// A sender that does not keep the channel open.
pub struct WeakSender<T>(mpsc::WeakSender<T>);

pub struct DelayedReceiver<T> {
    inner: mpsc::Receiver<T>,
    /// Present in a simulation.
    held_back: Option<Box<HeldBack<T>>>,
}

/// The delay state of a simulated channel.
struct HeldBack<T> {
    /// The next message and its delivery time.
    next: Option<(T, Instant)>,
    delay: ThreadDelay,
}

impl<T> Clone for DelayedSender<T> {
    fn clone(&self) -> Self {
        DelayedSender(self.0.clone())
    }
}

impl<T> Clone for WeakSender<T> {
    fn clone(&self) -> Self {
        WeakSender(self.0.clone())
    }
}

impl Mpsc for DelayedMpsc {
    type Sender<T: OptionalSend> = DelayedSender<T>;
    type Receiver<T: OptionalSend> = DelayedReceiver<T>;
    type WeakSender<T: OptionalSend> = WeakSender<T>;

    fn channel<T: OptionalSend>(buffer: usize) -> (DelayedSender<T>, DelayedReceiver<T>) {
        let (sender, inner) = mpsc::channel(buffer);
        let held_back = ThreadDelay::new().map(|delay| Box::new(HeldBack { next: None, delay }));
        (DelayedSender(sender), DelayedReceiver { inner, held_back })
    }
}

impl<T: OptionalSend> MpscSender<DelayedMpsc, T> for DelayedSender<T> {
    fn send(&self, message: T) -> impl Future<Output = Result<(), SendError<T>>> + OptionalSend {
        self.0.send(message).map_err(|error| SendError(error.0))
    }

    fn downgrade(&self) -> WeakSender<T> {
        WeakSender(self.0.downgrade())
    }
}

impl<T: OptionalSend> MpscWeakSender<DelayedMpsc, T> for WeakSender<T> {
    fn upgrade(&self) -> Option<DelayedSender<T>> {
        self.0.upgrade().map(DelayedSender)
    }
}

impl<T: OptionalSend> MpscReceiver<T> for DelayedReceiver<T> {
    async fn recv(&mut self) -> Option<T> {
        let Some(held_back) = &mut self.held_back else {
            return self.inner.recv().await;
        };

        if held_back.next.is_none() {
            let message = self.inner.recv().await?;
            held_back.hold_back(message);
        }

        let (_, due_at) = held_back.next.as_ref()?;
        if *due_at > Instant::now() {
            sleep_until(*due_at).await;
        }
        held_back.next.take().map(|(message, _)| message)
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        let Some(held_back) = &mut self.held_back else {
            return self.inner.try_recv().map_err(to_recv_error);
        };

        if held_back.next.is_none() {
            let message = self.inner.try_recv().map_err(to_recv_error)?;
            held_back.hold_back(message);
        }

        let now = Instant::now();
        held_back
            .next
            .take_if(|(_, due_at)| *due_at <= now)
            .map(|(message, _)| message)
            .ok_or(TryRecvError::Empty)
    }
}

impl<T> HeldBack<T> {
    fn hold_back(&mut self, message: T) {
        self.next = Some((message, Instant::now() + self.delay.draw()));
    }
}

fn to_recv_error(error: mpsc::error::TryRecvError) -> TryRecvError {
    match error {
        mpsc::error::TryRecvError::Empty => TryRecvError::Empty,
        mpsc::error::TryRecvError::Disconnected => TryRecvError::Disconnected,
    }
}
