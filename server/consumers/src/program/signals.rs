//! The signals that stop a process: SIGINT, SIGTERM and SIGHUP.

use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::Failure;

/// A shell reports this plus the signal's number for a process that a signal has ended.
const KILLED_BY_SIGNAL: i32 = 128;

pub struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
    /// `None` under `nohup`, so that the process outlives its terminal.
    hang_up: Option<Signal>,
}

impl StopSignals {
    /// Installs the handlers. From then on these signals no longer terminate the process directly.
    pub fn listen() -> Result<Self, Failure> {
        let listen = |kind| {
            signal(kind)
                .map_err(|error| Failure::Server(format!("cannot listen for signals: {error}")))
        };
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            hang_up: if hang_up_is_ignored() { None } else { Some(listen(SignalKind::hangup())?) },
        })
    }

    /// Waits for the first stop signal.
    pub async fn received(&mut self) {
        let hang_up = async {
            match &mut self.hang_up {
                Some(hang_up) => hang_up.recv().await,
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = hang_up => {}
        }
    }
}

/// Makes SIGINT and SIGTERM end this process if it is process 1, as in a container. The kernel
/// gives that process no default action for a signal. A command that uses [`StopSignals`] must not
/// call this.
pub fn exit_on_signal_as_init() -> Result<(), Failure> {
    if std::process::id() != 1 {
        return Ok(());
    }

    let install = || {
        let runtime = Builder::new_current_thread().enable_io().build()?;
        let (mut interrupt, mut terminate) = {
            let _context = runtime.enter();
            let interrupt = signal(SignalKind::interrupt())?;
            (interrupt, signal(SignalKind::terminate())?)
        };

        let received = async move {
            tokio::select! {
                _ = interrupt.recv() => SignalKind::interrupt(),
                _ = terminate.recv() => SignalKind::terminate(),
            }
        };

        // The command may be blocked in a read or a write, so another thread waits for the signal.
        std::thread::Builder::new().spawn(move || {
            let signal = runtime.block_on(received);
            std::process::exit(KILLED_BY_SIGNAL + signal.as_raw_value());
        })
    };

    let failure = |error| Failure::Server(format!("cannot listen for signals: {error}"));
    install().map(drop).map_err(failure)
}

/// Whether this process was started with SIGHUP ignored. SIGHUP is the lowest bit of the `SigIgn`
/// mask in `proc_pid_status(5)`.
fn hang_up_is_ignored() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & 1 != 0)
}
