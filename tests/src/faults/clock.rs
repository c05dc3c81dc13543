//! Shifts a node's wall clock with libfaketime. Monotonic clocks are not affected.

use std::fs;
use std::path::PathBuf;
use std::time::SystemTime;

use tempfile::TempDir;

use crate::{Node, NodeBuilder, millis_since_epoch, parse_rfc3339_ms, skip_missing};

/// The variable that names the file from which libfaketime reads its offset in seconds.
const OFFSET_FILE: &str = "FAKETIME_TIMESTAMP_FILE";

/// A wall clock that the test controls.
#[derive(Debug)]
pub struct FakeClock {
    library: PathBuf,
    home: TempDir,
    /// Whether a running process sees a jump at once, and not after a second or two.
    is_exact: bool,
}

impl FakeClock {
    /// Creates a clock that is `seconds` ahead. If libfaketime is not installed, marks the test as
    /// skipped and returns `None`.
    pub fn ahead(seconds: i64) -> Option<Self> {
        let folders = fs::read_dir("/usr/lib").into_iter().flatten().flatten();
        let mut paths = folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
        let Some(library) = paths.find(|path| path.exists()) else {
            skip_missing("libfaketime");
            return None;
        };
        let home = TempDir::with_prefix("qiang-clock-").expect("a temporary directory");
        let clock = FakeClock { library, home, is_exact: false };
        clock.set_ahead(seconds);
        Some(clock)
    }

    /// Like [`Self::ahead`], for a clock that starts at an RFC 3339 time in UTC.
    pub fn starting_at(time: &str) -> Option<Self> {
        Self::ahead((parse_rfc3339_ms(time) - millis_since_epoch(SystemTime::now())) / 1000)
    }

    /// Makes running processes see each jump at once. They then read a file for every timestamp,
    /// which slows down every request.
    #[must_use]
    pub fn exact(mut self) -> Self {
        self.is_exact = true;
        self
    }

    /// Makes the clock jump to `seconds` ahead of the test's own clock.
    pub fn set_ahead(&self, seconds: i64) {
        let seconds = seconds + own_offset();
        let next = self.home.path().join("next");
        fs::write(&next, format!("{seconds:+}\n")).expect("a file in a temporary directory");
        fs::rename(next, self.file()).expect("a file in a temporary directory");
    }

    /// Kills the node, and starts it again with the clock `seconds` ahead. A running node would
    /// accept the jump only after ten seconds. Retention follows a jump of up to one hour.
    #[track_caller]
    pub fn restart_ahead(&self, node: &mut Node, seconds: i64) {
        node.kill();
        self.set_ahead(seconds);
        node.restart();
    }

    /// Configures a node to use this clock.
    pub fn apply_to(&self, node: NodeBuilder) -> NodeBuilder {
        let variables = self.environment().into_iter();
        variables.fold(node, |node, (name, value)| node.env(name, &value))
    }

    /// The environment variables that make a process use this clock.
    pub fn environment(&self) -> [(&'static str, String); 5] {
        let caching = if self.is_exact { "FAKETIME_NO_CACHE" } else { "FAKETIME_CACHE_DURATION" };
        [
            ("LD_PRELOAD", self.library.display().to_string()),
            (OFFSET_FILE, self.file().display().to_string()),
            (caching, "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            ("FAKETIME_DISABLE_SHM", "1".to_owned()),
        ]
    }

    fn file(&self) -> PathBuf {
        self.home.path().join("ahead")
    }
}

/// The seconds by which libfaketime shifts the test itself, as in `./dev nightly future`. A node's
/// offset replaces that of the test, so it must include it.
fn own_offset() -> i64 {
    std::env::var_os(OFFSET_FILE).map_or(0, |file| {
        let offset = fs::read_to_string(file).expect("the file of the test's offset");
        offset.trim().parse().expect("a number of seconds")
    })
}
