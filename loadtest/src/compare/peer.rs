//! The other programs that a comparison runs, and where they are installed.

use std::path::PathBuf;
use std::process::Command;

/// Debian keeps PostgreSQL's programs out of `PATH`, in a folder for each version.
const POSTGRES_VERSIONS: &str = "/usr/lib/postgresql";

/// A server that qiang is compared with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerProgram {
    /// `redis-server`.
    Redis,
    /// `valkey-server`.
    Valkey,
    /// `postgres`.
    Postgres,
}

impl PeerProgram {
    /// All programs.
    pub const ALL: [Self; 3] = [Self::Redis, Self::Valkey, Self::Postgres];

    /// The command that starts the server.
    pub fn command(self) -> Command {
        match self {
            PeerProgram::Redis => Command::new("redis-server"),
            PeerProgram::Valkey => Command::new("valkey-server"),
            PeerProgram::Postgres => postgres_command("postgres"),
        }
    }

    /// The program's version line, or `None` if it is not installed.
    pub fn version(self) -> Option<String> {
        let output = self.command().arg("--version").output().ok()?;
        let version = String::from_utf8_lossy(&output.stdout).trim().to_owned();

        // Some Valkey packages also install a link named `redis-server`.
        let is_link = self == PeerProgram::Redis && version.starts_with("Valkey");
        (output.status.success() && !is_link).then_some(version)
    }

    /// The notice for a program that is not installed.
    pub fn how_to_install(self) -> &'static str {
        match self {
            PeerProgram::Redis => {
                "Redis is not installed, so it is skipped. To compare with it: apt-get install redis-server"
            }
            PeerProgram::Valkey => {
                "Valkey is not installed, so it is skipped. To compare with it, add valkey-server (from conda-forge, for example) to the end of PATH"
            }
            PeerProgram::Postgres => {
                "PostgreSQL is not installed, so it is skipped. To compare with it: apt-get install postgresql"
            }
        }
    }
}

/// A command for one of PostgreSQL's programs, from `PATH` or else from Debian's newest version.
pub fn postgres_command(program: &str) -> Command {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let newest = std::fs::read_dir(POSTGRES_VERSIONS)
        .into_iter()
        .flatten()
        .flatten()
        .map(|version| version.path().join("bin"))
        .max();

    let file = std::env::split_paths(&path)
        .chain(newest)
        .map(|folder| folder.join(program))
        .find(|candidate| candidate.is_file())
        .unwrap_or_else(|| PathBuf::from(program));
    Command::new(file)
}
