//! Gives lines on standard error a priority in systemd's journal, so that `journalctl -p warning`
//! finds the warnings. The journal reads it from a prefix such as `<4>`, and removes the prefix.
//!
//! Invariant: a line has a prefix only if standard error itself is connected to the journal. The
//! variable alone proves nothing, because a child process inherits it even if it is redirected.

use std::borrow::Cow;
use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::sync::LazyLock;
use std::{env, io};

/// A syslog priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    Error = 3,
    Warning = 4,
    Info = 6,
    Debug = 7,
}

/// systemd sets `JOURNAL_STREAM` to the device and the inode of the journal's stream.
static IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
    let names_stderr = |journal_stream: String| {
        let stderr = File::from(io::stderr().as_fd().try_clone_to_owned().ok()?);
        let stream = stderr.metadata().ok()?;
        Some(journal_stream == format!("{}:{}", stream.dev(), stream.ino()))
    };
    env::var("JOURNAL_STREAM").ok().and_then(names_stderr) == Some(true)
});

impl Priority {
    /// What to write to standard error for `text`, which is one or more whole lines.
    pub fn apply(self, text: &[u8]) -> Cow<'_, [u8]> {
        if *IS_JOURNAL { Cow::Owned(self.prefix_lines(text)) } else { Cow::Borrowed(text) }
    }

    fn prefix_lines(self, text: &[u8]) -> Vec<u8> {
        let prefix = [b'<', b'0' + self as u8, b'>'];
        text.split_inclusive(|byte| *byte == b'\n')
            .flat_map(|line| [&prefix[..], line])
            .flatten()
            .copied()
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_of_a_message_has_the_prefix() {
        assert_eq!(Priority::Error.prefix_lines(b"a\nb\n"), b"<3>a\n<3>b\n");
    }
}
