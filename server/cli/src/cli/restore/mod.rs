//! `qiang restore`: creates the data directory of a new cluster from an archive, a backup file or
//! SQL tables.
//!
//! Invariant: a flag that does not apply to the source is an error. It is never ignored.

mod archive;
mod file;
mod new_node;

use std::path::{Path, PathBuf};

use clap::Args;
use qiang_api::address::without_secrets;
use qiang_api::units;
use qiang_consumers::client::Client;
use qiang_consumers::program::Failure;
use qiang_consumers::sink::{DATABASE_TIMEOUT_S, DatabaseUrl};

use self::archive::ArchiveArgs;
use self::file::{from_file, from_tables};
use self::new_node::NewNodeArgs;
use super::output::Output;
use super::values::Prompt;

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  qiang restore /var/lib/qiang-archive --data-dir /var/lib/qiang-new --replace\n  \
    qiang restore backup.qiang --data-dir new --replace\n  \
    qiang restore mysql://qiang@db.example/qiang --data-dir new --replace\n  \
    qiang restore archive --data-dir new --copy --until 2027-11-11T20:04:59+08:00\n  \
    qiang restore archive --data-dir new --replace --before-call-off phone\n\n\
    Offline. The new cluster has its own id. With --replace, it sells and expires nothing until you have recovered \
    the paid orders that it lacks, and have run `qiang raft take-over`. Stop the old cluster first: until the two reach \
    each other, both can sell the same units.\n\
    A damaged file, or a gap in an archive before the target, gives exit code 6, and nothing is created."
)]
pub(crate) struct RestoreArgs {
    /// The directory of `qiang archive`, the file of `qiang backup`, or the URL of the database
    /// whose tables `qiang sink` maintains
    #[arg(value_name = "SOURCE")]
    source: PathBuf,
    #[command(flatten)]
    node: NewNodeArgs,
    #[command(flatten)]
    archive: ArchiveArgs,
    /// Read the database password from this file instead of `QIANG_DATABASE_PASSWORD`
    #[arg(long, value_name = "FILE", help_heading = "From a database")]
    password_file: Option<PathBuf>,
    /// Fail if the database does not respond to a query within this time: seconds, or a duration
    /// such as 2m. The default is that of `qiang sink`
    #[arg(long, value_name = "SECONDS", value_parser = units::seconds, help_heading = "From a database")]
    database_timeout: Option<u32>,
}

impl RestoreArgs {
    pub(crate) fn is_copy(&self) -> bool {
        self.node.is_copy()
    }
}

enum Source {
    Archive,
    File,
    Tables(DatabaseUrl),
}

impl Source {
    fn of(source: &Path) -> Result<Self, Failure> {
        if source.is_dir() {
            return Ok(Source::Archive);
        }
        if source.is_file() {
            return Ok(Source::File);
        }

        match source.to_str().filter(|text| text.contains("://")) {
            // The message omits the URL, which may have a password.
            Some(url) => url
                .parse()
                .map(Source::Tables)
                .map_err(|why| Failure::Usage(format!("invalid address of the database: {why}"))),
            None if source.try_exists().is_ok_and(|exists| !exists) => {
                Err(Failure::Usage(format!(
                    "{} is not an archive or a backup file: it does not exist",
                    without_secrets(&source.to_string_lossy())
                )))
            }
            // Opening it reports why it cannot be read.
            None => Ok(Source::Archive),
        }
    }
}

/// Runs the command. Only `--before-call-off` contacts a node, so the client is created on demand.
pub(crate) async fn run(
    args: &RestoreArgs,
    client: impl FnOnce() -> Result<Client, Failure>,
    prompt: Prompt,
    out: &mut Output,
) -> Result<(), Failure> {
    let path = &args.source;
    let node = &args.node;
    let source = Source::of(path)?;

    if let Some(flag) = args.archive.first_flag()
        && !matches!(source, Source::Archive)
    {
        return Err(Failure::Usage(format!(
            "{flag} needs an archive. A backup file and SQL tables have only one point in time"
        )));
    }

    let has_login = args.password_file.is_some() || args.database_timeout.is_some();
    match source {
        Source::Tables(database) => {
            let timeout_s = args.database_timeout.unwrap_or(DATABASE_TIMEOUT_S);
            let login = (args.password_file.as_ref(), timeout_s);
            from_tables(database, login, node, out)
        }
        _ if has_login => Err(Failure::Usage(
            "--password-file and --database-timeout need a database URL as the source".to_owned(),
        )),
        Source::File => from_file(path, node, out),
        Source::Archive => archive::run(path, &args.archive, node, client, prompt, out).await,
    }
}
