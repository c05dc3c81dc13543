//! A watch channel: it holds the latest value and notifies receivers of changes.
//!
//! openraft publishes its state through several watch channels after every step, usually with no
//! receiver waiting. tokio's watch channel spreads waiters over several locked lists and wakes them
//! in random order. This channel has a single FIFO list, which is cheaper and keeps simulations
//! deterministic.
//!
//! Invariant: a receiver sees the last change before it learns that all senders are gone.

use std::ops::Deref;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use openraft::async_runtime::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use openraft::{OptionalSend, OptionalSync};
use tokio::sync::Notify;

use super::in_background;

/// The most receivers that the sender's thread wakes itself. Every long poll is a receiver, and
/// waking thousands would delay Raft's thread.
const WAKE_DIRECTLY_MAX: usize = 64;

/// The channel implementation for openraft.
pub struct OrderedWatch;

pub struct Sender<T>(Arc<WatchState<T>>);

pub struct Receiver<T> {
    shared: Arc<WatchState<T>>,
    /// The version that was seen last.
    seen: u64,
}

/// A read guard. The value cannot change while it is held.
pub struct Ref<'a, T>(RwLockReadGuard<'a, T>);

struct WatchState<T> {
    value: RwLock<T>,
    /// The number of changes. It is incremented only while `value` is locked for writing.
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    changed: Arc<Notify>,
}

impl<T> WatchState<T> {
    fn read(&self) -> Ref<'_, T> {
        Ref(self.value.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn write(&self) -> RwLockWriteGuard<'_, T> {
        self.value.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies `modify` to the value, and wakes the receivers if it returns true.
    fn change(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let mut value = self.write();
        let modified = modify(&mut value);
        if modified {
            self.version.fetch_add(1, Ordering::Release);
        }
        drop(value);

        if modified {
            self.wake_receivers();
        }
        modified
    }

    fn wake_receivers(&self) {
        if self.receivers.load(Ordering::Relaxed) <= WAKE_DIRECTLY_MAX {
            self.changed.notify_waiters();
        } else {
            let changed = self.changed.clone();
            in_background(move || changed.notify_waiters());
        }
    }
}

impl<T> Deref for Ref<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> Sender<T> {
    /// A channel with this initial value.
    pub fn new(init: T) -> Self {
        Sender(Arc::new(WatchState {
            value: RwLock::new(init),
            version: AtomicU64::new(0),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(0),
            changed: Arc::default(),
        }))
    }

    pub fn borrow(&self) -> Ref<'_, T> {
        self.0.read()
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, Ordering::Relaxed);
        Sender(self.0.clone())
    }
}

/// Dropping the last sender wakes all waiting receivers.
impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.wake_receivers();
        }
    }
}

impl<T> Receiver<T> {
    fn of(shared: &Arc<WatchState<T>>, seen: u64) -> Self {
        shared.receivers.fetch_add(1, Ordering::Relaxed);
        Receiver { shared: shared.clone(), seen }
    }

    pub fn borrow(&self) -> Ref<'_, T> {
        self.shared.read()
    }

    /// Waits for the next change. Returns false if all senders are gone.
    pub async fn next(&mut self) -> bool
    where
        T: OptionalSend + OptionalSync,
    {
        self.changed().await.is_ok()
    }

    /// Whether there is an unseen change. Marks it as seen.
    fn take_change(&mut self) -> bool {
        let version = self.shared.version.load(Ordering::Acquire);
        std::mem::replace(&mut self.seen, version) != version
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Receiver::of(&self.shared, self.seen)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Watch for OrderedWatch {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = Ref<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(init: T) -> (Sender<T>, Receiver<T>) {
        let sender = Sender::new(init);
        let receiver = sender.subscribe();
        (sender, receiver)
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<OrderedWatch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        if self.0.receivers.load(Ordering::Relaxed) == 0 {
            return Err(SendError(value));
        }

        self.0.change(|current| {
            *current = value;
            true
        });
        Ok(())
    }

    fn send_if_modified<F>(&self, modify: F) -> bool
    where
        F: FnOnce(&mut T) -> bool,
    {
        self.0.change(modify)
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.borrow()
    }

    fn subscribe(&self) -> Receiver<T> {
        let seen = self.0.version.load(Ordering::Acquire);
        Receiver::of(&self.0, seen)
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<OrderedWatch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        let shared = self.shared.clone();
        loop {
            // It gets every `notify_waiters` from its creation on, so no change is missed after the
            // checks.
            let notified = shared.changed.notified();

            let is_closed = shared.senders.load(Ordering::Acquire) == 0;
            if self.take_change() {
                return Ok(());
            }
            if is_closed {
                return Err(RecvError(()));
            }
            notified.await;
        }
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.borrow()
    }

    fn borrow_and_update(&mut self) -> Ref<'_, T> {
        let current = self.shared.read();
        self.seen = self.shared.version.load(Ordering::Acquire);
        current
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::task::{Context, Wake, Waker};
    use std::thread::{self, ThreadId};
    use std::time::Duration;

    use super::*;

    /// Reports the thread that wakes it.
    struct ReportThread(mpsc::Sender<ThreadId>);

    impl Wake for ReportThread {
        fn wake(self: Arc<Self>) {
            self.0.send(thread::current().id()).expect("watched");
        }
    }

    #[tokio::test]
    async fn the_senders_thread_does_not_wake_a_crowd_of_receivers() {
        for (count, expected) in [(WAKE_DIRECTLY_MAX, WAKE_DIRECTLY_MAX), (1_000, 0)] {
            let (sender, (report, threads)) = (Sender::new(0), mpsc::channel());
            let waker = Waker::from(Arc::new(ReportThread(report)));
            let mut receivers: Vec<_> = (0..count).map(|_| sender.subscribe()).collect();
            let waiting = receivers.iter_mut().map(|one| Box::pin(one.next()));
            let mut waiting: Vec<_> = waiting.collect();
            for next in &mut waiting {
                let polled = next.as_mut().poll(&mut Context::from_waker(&waker));
                assert!(polled.is_pending());
            }
            sender.send(1).expect("watched");
            let woken_by = (0..count).map(|_| threads.recv_timeout(Duration::from_secs(30)));
            let woken_by = woken_by.map(|id| id.expect("every receiver is woken"));
            let directly = woken_by.filter(|id| *id == thread::current().id());
            assert_eq!(directly.count(), expected);
        }
    }

    #[tokio::test]
    async fn each_change_is_seen_once_even_after_the_last_sender_is_dropped() {
        let (sender, mut receiver) = OrderedWatch::channel(0);
        let mut late = receiver.clone();
        sender.send(1).expect("watched");
        assert!(receiver.next().await);
        assert_eq!(*receiver.borrow(), 1);
        assert!(!sender.send_if_modified(|_| false));
        let nothing = tokio::time::timeout(Duration::from_millis(5), receiver.next()).await;
        assert!(nothing.is_err(), "there was nothing new");
        assert_eq!(*late.borrow_and_update(), 1);
        sender.send(2).expect("watched");
        drop(sender);
        assert!(late.next().await && *late.borrow() == 2);
        assert!(!late.next().await);
    }

    #[tokio::test]
    async fn a_receiver_is_woken_by_a_change_and_by_dropping_the_last_sender() {
        let (sender, mut receiver) = OrderedWatch::channel(0);
        let second = sender.clone();
        let waiting = tokio::spawn(async move {
            let changed = receiver.next().await;
            let value = *receiver.borrow();
            (changed, value, receiver.next().await)
        });
        tokio::task::yield_now().await;
        second.send(7).expect("watched");
        tokio::task::yield_now().await;
        drop(sender);
        drop(second);
        assert_eq!(waiting.await.expect("joined"), (true, 7, false));
    }

    #[test]
    fn sending_without_receivers_fails() {
        let (sender, receiver) = OrderedWatch::channel(0);
        drop(receiver);
        assert_eq!(sender.send(1).expect_err("there is no receiver").0, 1);
        assert_eq!(*sender.borrow(), 0);
    }
}
