//! The errors of a command. Each variant maps to a documented exit code.

/// The exit code for invalid usage.
pub(crate) const USAGE: u8 = 2;

/// The exit code for a failure of the server or of this machine.
pub(crate) const SERVER: u8 = 5;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum LoadTestError {
    /// Invalid arguments: exit code 2.
    #[error("{0}")]
    Usage(String),
    /// A target is unreachable: exit code 3.
    #[error("{0}")]
    Connect(String),
    /// The server, the disk or this machine failed: exit code 5.
    #[error("{0}")]
    Server(String),
    /// The audit found a difference: exit code 6.
    #[error("{0}")]
    Audit(String),
    /// The reader of stdout closed the pipe (`qiang-load … | head`). Not an error: exit code 0.
    #[error("stdout was closed")]
    StdoutClosed,
}

impl LoadTestError {
    /// The process's exit code.
    pub fn exit_code(&self) -> u8 {
        match self {
            LoadTestError::StdoutClosed => 0,
            LoadTestError::Usage(_) => USAGE,
            LoadTestError::Connect(_) => 3,
            LoadTestError::Server(_) => SERVER,
            LoadTestError::Audit(_) => 6,
        }
    }
}

/// Converts an error from writing to stdout: either a closed pipe or a real I/O failure.
impl From<std::io::Error> for LoadTestError {
    fn from(error: std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            LoadTestError::StdoutClosed
        } else {
            LoadTestError::Server(format!("cannot write the output: {error}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_has_its_documented_exit_code() {
        let text = String::new;
        assert_eq!(LoadTestError::Usage(text()).exit_code(), 2);
        assert_eq!(LoadTestError::Connect(text()).exit_code(), 3);
        assert_eq!(LoadTestError::Server(text()).exit_code(), 5);
        assert_eq!(LoadTestError::Audit(text()).exit_code(), 6);
    }

    #[test]
    fn a_closed_stdout_is_not_an_error() {
        let broken = std::io::Error::from(std::io::ErrorKind::BrokenPipe);
        assert_eq!(LoadTestError::from(broken).exit_code(), 0);
        let full = std::io::Error::from(std::io::ErrorKind::StorageFull);
        assert_eq!(LoadTestError::from(full).exit_code(), 5);
    }
}
