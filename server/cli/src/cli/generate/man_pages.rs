//! `qiang man-pages`: generates one man page per command from the `--help` texts, or a Markdown
//! list of all commands.

use std::path::{Path, PathBuf};

use clap::{Args, Command};
use qiang_consumers::program::Failure;

use crate::cli::output::Output;

const LIST_HEAD: &str = "\
# Commands

This page is the output of `qiang man-pages --markdown`. `qiang COMMAND --help` shows a command's flags and examples.
[Command line](cli.md) describes the common flags and the exit codes.

| Command | Purpose |
|---|---|
";

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  qiang man-pages ~/.local/share/man/man1\n  qiang man-pages --markdown"
)]
pub(crate) struct ManPagesArgs {
    /// The output directory; created if it does not exist
    #[arg(value_name = "DIRECTORY", required_unless_present = "markdown")]
    directory: Option<PathBuf>,
    /// Print a list of all commands in Markdown instead
    #[arg(long, conflicts_with = "directory")]
    markdown: bool,
}

pub(crate) fn run(args: &ManPagesArgs, cli: Command, out: &mut Output) -> Result<(), Failure> {
    match &args.directory {
        Some(directory) => write_pages(cli, directory),
        None => out.bytes(markdown_list(&cli).as_bytes()),
    }
}

fn write_pages(cli: Command, directory: &Path) -> Result<(), Failure> {
    let mut cli = cli.disable_help_subcommand(true);
    cli.build();

    std::fs::create_dir_all(directory).and_then(|()| write_page_tree(&cli, directory)).map_err(
        |error| {
            let directory = directory.display();
            Failure::Server(format!("cannot write manual pages into {directory}: {error}"))
        },
    )
}

/// An older name is hidden from the help, but keeps its page, which says what to use instead.
fn write_page_tree(command: &Command, directory: &Path) -> std::io::Result<()> {
    clap_mangen::Man::new(command.clone()).generate_to(directory)?;
    command.get_subcommands().try_for_each(|inner| write_page_tree(inner, directory))
}

fn markdown_list(cli: &Command) -> String {
    LIST_HEAD.to_owned() + &rows(cli, cli.get_name())
}

/// One table row for each command below `parent` that can be run by itself.
fn rows(parent: &Command, parent_name: &str) -> String {
    let own_and_inner_rows = |command: &Command| {
        let name = format!("{parent_name} {}", command.get_name());
        let inner = rows(command, &name);
        if command.is_subcommand_required_set() {
            return inner;
        }

        let about = command.get_about().unwrap_or_default();
        format!("| `{name}` | {about} |\n{inner}")
    };
    parent.get_subcommands().map(own_and_inner_rows).collect()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn the_list_has_inner_commands() {
        let list = markdown_list(&Cli::command());
        assert!(list.contains("| `qiang promo create` | Create a promotion |\n"));
    }
}
