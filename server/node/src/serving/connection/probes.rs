//! Schedules probes that detect whether a client waiting for flows or events has disconnected.
//!
//! When the server reads EOF, the client may have disconnected, or it may have closed only its
//! sending side. Only a write shows which: a disconnected client's host resets the connection, and
//! the next write fails. So after EOF, the server periodically sends harmless bytes (probes).

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::sleep;

/// The pause before the first probe. A request that does not wait for new data usually completes
/// before then.
const PAUSE_FIRST: Duration = Duration::from_millis(20);

/// The factor by which each pause grows. Longer pauses give the TCP reset from a distant client
/// time to arrive.
const PAUSE_GROWTH: u32 = 4;

/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// The probe schedule of one client.
pub(crate) struct Probes {
    /// Completes when the client closes its sending side (EOF).
    end: oneshot::Receiver<()>,
    /// The previous pause, or `None` before EOF.
    pause: Option<Duration>,
}

impl Probes {
    pub(crate) fn after(end: oneshot::Receiver<()>) -> Self {
        Probes { end, pause: None }
    }

    /// Waits until the next probe is due.
    pub(crate) async fn next(&mut self) {
        let pause = if let Some(last) = self.pause {
            PAUSE_MAX.min(PAUSE_GROWTH * last)
        } else {
            // An error means that the connection is gone. The probe will detect that too.
            let _ = (&mut self.end).await;
            PAUSE_FIRST
        };

        self.pause = Some(pause);
        sleep(pause).await;
    }
}
