//! Turns Ctrl-C, SIGTERM and a closed terminal into an orderly end.
//!
//! Invariant: every wait of a run is a [`sleep_until`], so the destructors soon remove the servers
//! and the network namespaces.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use tokio::signal::unix::{SignalKind, signal};

static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Starts to watch for the signals.
pub fn watch() {
    thread::spawn(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
        runtime.expect("a runtime").block_on(async {
            let mut terminate = signal(SignalKind::terminate()).expect("a signal handler");
            let mut hangup = signal(SignalKind::hangup()).expect("a signal handler");
            tokio::select! {
                _ = tokio::signal::ctrl_c() => {}
                _ = terminate.recv() => {}
                _ = hangup.recv() => {}
            }
        });
        // The threads end by panicking, which needs no message now.
        std::panic::set_hook(Box::new(|_| {}));
        INTERRUPTED.store(true, Ordering::Relaxed);
        // This comes last, because it panics if the terminal is closed.
        eprintln!("interrupted; stopping the servers");
    });
}

pub fn has_arrived() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

/// Sleeps until `instant`, and ends this thread if a signal has arrived.
pub fn sleep_until(instant: Instant) {
    thread::sleep(instant.saturating_duration_since(Instant::now()));
    assert!(!has_arrived(), "interrupted");
}
