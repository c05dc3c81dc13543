//! When to try whether a client is still there that waits for long: for flows, or for events.
//!
//! One that has left looks like one that has only said that it sends no more, and still reads. They
//! differ when something is sent: the machine of one that has left resets the connection, and the
//! next write fails. So from the end of its sending on a client gets something harmless now and
//! then.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::sleep;

/// The pause before the first probe, within which most answers that need not wait are there.
const PAUSE_FIRST: Duration = Duration::from_millis(20);

/// How many times as long each further pause is: a reset takes as long as the client is far.
const PAUSE_GROWTH: u32 = 4;

/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// The times at which something is to be sent to one client.
pub(crate) struct Probes {
    /// Word that the client sends no more.
    end: oneshot::Receiver<()>,
    /// The last pause; none before that word.
    pause: Option<Duration>,
}

impl Probes {
    pub(crate) fn after(end: oneshot::Receiver<()>) -> Self {
        Probes { end, pause: None }
    }

    /// Ends when the next probe is due.
    pub(crate) async fn next(&mut self) {
        let pause = if let Some(last) = self.pause {
            PAUSE_MAX.min(PAUSE_GROWTH * last)
        } else {
            // An error says that the connection is gone, which a probe then finds, too.
            let _ = (&mut self.end).await;
            PAUSE_FIRST
        };
        self.pause = Some(pause);
        sleep(pause).await;
    }
}
