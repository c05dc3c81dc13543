//! The layout of `qiang --help`: the commands in groups, with those that a newcomer needs first.
//!
//! Invariant: every command is in exactly one group. No command is marked as hidden, so the
//! completions and the manual pages have them all.

use clap::{Command, Subcommand};

use super::TopLevelCommand;

/// The heading and the commands of each group.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Start here", &["demo", "promo", "grab", "order", "status"]),
    ("Run a cluster", &["init", "serve", "check", "health", "config", "raft", "token", "reload"]),
    ("Sales data", &["timeline", "changes", "flows", "audit", "sink", "erase"]),
    ("Backups", &["backup", "archive", "restore"]),
    ("Help and shell", &["help", "completions", "man-pages"]),
];

/// The template of the top-level help. clap has no headings for commands, so it contains the groups
/// as text.
pub(super) fn template() -> String {
    // clap adds `help` only when it parses the arguments.
    let help = Command::new("help").about("Print this message, or the help of a command");
    let all = TopLevelCommand::augment_subcommands(Command::new("qiang")).subcommand(help);

    let mut sections = vec!["{about-with-newline}\n{usage-heading} {usage}".to_owned()];
    sections.extend(GROUPS.map(|(heading, names)| section(heading, &list(&all, names))));
    sections.push(section("Options", "{options}{after-help}"));
    sections.join("\n\n")
}

fn section(heading: &str, body: &str) -> String {
    let styles = clap::builder::Styles::default();
    let style = styles.get_header();
    format!("{style}{heading}:{style:#}\n{body}")
}

/// Lists the commands `names` of `all`, aligned and wrapped to the terminal's width by clap.
fn list(all: &Command, names: &[&'static str]) -> String {
    let entry = |name: &&'static str| {
        let about = all.find_subcommand(name).and_then(Command::get_about);
        Command::new(*name).about(about.cloned().unwrap_or_default())
    };

    let mut group = Command::new("qiang")
        .disable_help_subcommand(true)
        .help_template("{subcommands}")
        .subcommands(names.iter().map(entry));
    group.render_help().ansi().to_string().trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let mut cli = Cli::command();
        cli.build();
        let mut commands: Vec<&str> = cli.get_subcommands().map(Command::get_name).collect();
        commands.sort_unstable();

        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        grouped.sort_unstable();
        assert_eq!(grouped, commands);
    }

    #[test]
    fn the_help_shows_every_command_with_its_purpose() {
        let mut cli = Cli::command();
        let help = cli.render_help().to_string();
        let words = help.split_whitespace().collect::<Vec<_>>().join(" ");

        for command in cli.get_subcommands().filter(|command| command.get_name() != "help") {
            let about = command.get_about().expect("every command has a purpose");
            assert!(words.contains(&format!(" {} {about} ", command.get_name())), "{help}");
        }
    }
}
