//! `qiang completions`: generates a shell completion script from the command definitions.

use clap::Args;
use clap_complete::Shell;
use qiang_consumers::program::Failure;

use crate::cli::output::Output;

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  qiang completions bash > /etc/bash_completion.d/qiang\n  \
    qiang completions zsh > \"${fpath[1]}/_qiang\"\n  qiang completions fish > ~/.config/fish/completions/qiang.fish")]
pub(crate) struct CompletionsArgs {
    /// The shell to generate the script for
    #[arg(value_parser = clap::builder::EnumValueParser::<Shell>::new())]
    shell: Shell,
}

pub(crate) fn run(
    args: &CompletionsArgs,
    cli: &mut clap::Command,
    out: &mut Output,
) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, cli, "qiang", &mut script);
    out.bytes(&script)
}
