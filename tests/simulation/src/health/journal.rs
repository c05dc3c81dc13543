//! Collects the warnings that the nodes of one run log. A run has a thread to itself.

use std::cell::RefCell;
use std::io::{self, Write};
use std::sync::LazyLock;

/// The modules that log stopped sales and stalled disks.
const FILTER: &str =
    "qiang_raft::operation::status::event_log=warn,qiang_raft::operation::health::disk_probe=warn";

thread_local! {
    /// `None` unless this thread's run reads the log.
    static TEXT: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Collects this thread's warnings until it is dropped.
pub struct Journal(());

impl Journal {
    /// `None` if the log already goes elsewhere, as with `--log`.
    pub fn open() -> Option<Self> {
        static IS_INSTALLED: LazyLock<bool> = LazyLock::new(|| {
            let subscriber = tracing_subscriber::fmt().with_env_filter(FILTER);
            subscriber.with_writer(|| Writer).try_init().is_ok()
        });
        IS_INSTALLED.then(|| {
            TEXT.set(Some(String::new()));
            Journal(())
        })
    }

    /// The warnings so far.
    #[expect(clippy::unused_self, reason = "only an open journal has a text")]
    pub fn text(&self) -> String {
        TEXT.with_borrow(Clone::clone).unwrap_or_default()
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        TEXT.set(None);
    }
}

struct Writer;

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        TEXT.with_borrow_mut(|text| {
            if let Some(text) = text {
                text.push_str(&String::from_utf8_lossy(bytes));
            }
        });
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
