//! Shares pages of the change feed among the senders of a webhook sink. Each page has the changes
//! of all lanes, so the node would otherwise encode every change once for each sender.
//!
//! Invariant: no sender waits for another's deliveries. A sender that has fallen behind finds no
//! recent page, and reads its own.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::flow::SinkFlow;
use crate::program::Failure;

/// How long a page is shared. It is half of `refresh::FRESH_FOR`, after which a webhook sink must
/// read a change again, so that a shared page still saves a request.
const SHARED_FOR: Duration = Duration::from_millis(500);

/// Consecutive changes of all lanes.
pub(super) struct ReadPage {
    pub(super) changes: Vec<SinkFlow>,
    /// The cursor after which the next page starts.
    pub(super) next: u64,
    pub(super) read_at: Instant,
}

/// The page after a cursor. It is empty while the request is in flight.
struct Slot {
    after: u64,
    page: OnceCell<Arc<ReadPage>>,
}

impl Slot {
    /// Whether the page may have the first change after `cursor`.
    fn continues(&self, cursor: u64) -> bool {
        match self.page.get() {
            Some(page) => (self.after..page.next).contains(&cursor),
            None => self.after == cursor,
        }
    }
}

#[derive(Default)]
pub(super) struct RecentPages {
    slots: Mutex<Vec<Arc<Slot>>>,
}

impl RecentPages {
    /// Returns a page that starts at or before `cursor`, and continues the feed from there. Awaits
    /// `read` only if no other sender has just read such a page, or is reading it.
    pub(super) async fn page_after(
        &self,
        cursor: u64,
        read: impl Future<Output = Result<ReadPage, Failure>>,
    ) -> Result<Arc<ReadPage>, Failure> {
        let slot = self.slot_for(cursor);
        slot.page.get_or_try_init(|| async { read.await.map(Arc::new) }).await.cloned()
    }

    fn slot_for(&self, cursor: u64) -> Arc<Slot> {
        let now = Instant::now();
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        slots.retain(|slot| slot.page.get().is_none_or(|page| now < page.read_at + SHARED_FOR));

        if let Some(slot) = slots.iter().rfind(|slot| slot.continues(cursor)) {
            return slot.clone();
        }

        let slot = Arc::new(Slot { after: cursor, page: OnceCell::new() });
        slots.push(slot.clone());
        slot
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::pending;

    use futures::future::join_all;
    use tokio::time::{sleep, timeout};

    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(10);

    /// A feed whose pages advance by `step`.
    #[derive(Default)]
    struct Node {
        pages: RecentPages,
        step: u64,
        requests: Cell<u32>,
    }

    impl Node {
        /// The end of the page after `cursor`.
        async fn next(&self, cursor: u64) -> u64 {
            let read = async {
                self.requests.update(|requests| requests + 1);
                sleep(ROUND_TRIP).await;
                let next = cursor + self.step;
                Ok(ReadPage { changes: Vec::new(), next, read_at: Instant::now() })
            };
            self.pages.page_after(cursor, read).await.unwrap().next
        }
    }

    #[tokio::test(start_paused = true)]
    async fn senders_at_one_position_share_one_request() {
        let node = Node { step: 100, ..Node::default() };
        assert_eq!(join_all((0..16).map(|_| node.next(5))).await, [105; 16]);
        assert_eq!((node.next(5).await, node.next(104).await), (105, 105));
        assert_eq!(node.requests.get(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_page_serves_no_cursor_outside_its_range() {
        let node = Node { step: 100, ..Node::default() };
        node.next(5).await;
        assert_eq!((node.next(105).await, node.next(4).await), (205, 104));
    }

    #[tokio::test(start_paused = true)]
    async fn an_empty_page_is_not_served_again() {
        let node = Node::default();
        assert_eq!((node.next(5).await, node.next(5).await), (5, 5));
        assert_eq!(node.requests.get(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_sender_that_has_fallen_behind_reads_again() {
        let node = Node { step: 100, ..Node::default() };
        node.next(5).await;
        sleep(SHARED_FOR).await;

        assert_eq!(node.next(50).await, 150);
        assert_eq!(node.pages.slots.lock().unwrap().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_poll_delays_no_sender_at_an_earlier_position() {
        let node = Node { step: 100, ..Node::default() };
        let poll = timeout(ROUND_TRIP * 5, node.pages.page_after(500, pending()));
        let (polled, earlier) = tokio::join!(poll, timeout(ROUND_TRIP * 2, node.next(5)));

        assert!(polled.is_err());
        assert_eq!(earlier, Ok(105));
        assert_eq!(node.next(500).await, 600, "another sender repeats the abandoned request");
    }
}
