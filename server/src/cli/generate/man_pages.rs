//! `qiang man-pages`: the manual of this command line, a page a command. It is generated from what
//! `--help` prints, so it cannot be out of date.

use std::path::PathBuf;

use clap::Args;

use crate::program::Failure;

/// Where to.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  qiang man-pages ~/.local/share/man/man1")]
pub(crate) struct ManPagesArgs {
    /// The folder to write them into; it is made if it is not there
    #[arg(value_name = "DIRECTORY")]
    directory: PathBuf,
}

/// Writes the pages.
pub(crate) fn run(args: &ManPagesArgs, cli: clap::Command) -> Result<(), Failure> {
    std::fs::create_dir_all(&args.directory)
        .and_then(|()| clap_mangen::generate_to(cli, &args.directory))
        .map_err(|error| {
            let directory = args.directory.display();
            Failure::Server(format!(
                "cannot write manual pages into {directory}: {error}"
            ))
        })
}
