//! The errors of a command. Each variant maps to a documented exit code.

/// The exit code for invalid usage.
pub(crate) const USAGE: u8 = 2;

/// The exit code for a failure of the server or of this machine.
pub(crate) const SERVER: u8 = 5;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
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

impl LoadError {
    /// The process's exit code.
    pub fn exit_code(&self) -> u8 {
        match self {
            LoadError::StdoutClosed => 0,
            LoadError::Usage(_) => USAGE,
            LoadError::Connect(_) => 3,
            LoadError::Server(_) => SERVER,
            LoadError::Audit(_) => 6,
        }
    }
}

/// Converts an error from writing to stdout: either a closed pipe or a real I/O failure.
impl From<std::io::Error> for LoadError {
    fn from(error: std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            LoadError::StdoutClosed
        } else {
            LoadError::Server(format!("cannot write the output: {error}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_has_its_documented_exit_code() {
        let text = String::new;
        assert_eq!(LoadError::Usage(text()).exit_code(), 2);
        assert_eq!(LoadError::Connect(text()).exit_code(), 3);
        assert_eq!(LoadError::Server(text()).exit_code(), 5);
        assert_eq!(LoadError::Audit(text()).exit_code(), 6);
    }

    #[test]
    fn a_closed_stdout_is_not_an_error() {
        let broken = std::io::Error::from(std::io::ErrorKind::BrokenPipe);
        assert_eq!(LoadError::from(broken).exit_code(), 0);
        let full = std::io::Error::from(std::io::ErrorKind::StorageFull);
        assert_eq!(LoadError::from(full).exit_code(), 5);
    }
}
