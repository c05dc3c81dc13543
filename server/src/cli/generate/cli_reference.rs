//! Generates `docs/reference/cli.md` from the definition of the command line, and tests that the
//! page is up to date.
//!
//! Invariant: apart from its introduction, the page contains only what `--help` prints.

use std::fmt::Write as _;
use std::{env, fs};

use clap::builder::StyledStr;
use clap::{Arg, ArgAction, Command, CommandFactory};

use crate::cli::Cli;

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/cli.md");

const REGENERATE: &str = "UPDATE_DOCS=1 cargo test --workspace --lib cli_reference";

const INTRODUCTION: &str = "\
# Command line

<!-- Generated from the --help texts. Do not edit: CONTRIBUTING.md explains how to regenerate it. -->

This page lists every `qiang` command. The flag `--help` prints the same information.

Commands write data to standard output, and all other messages to standard error. `-o json` prints the data as JSON.
Some commands, such as `promo delete` and `config rollback`, ask for confirmation unless you pass `--yes`. All commands
use the same [exit codes](../operations/troubleshooting.md#exit-codes).
";

/// Renders the whole page.
fn render(mut root: Command) -> String {
    // Building fills in each subcommand's full name, such as `qiang promo create`.
    root.build();
    let mut page = INTRODUCTION.to_owned();
    page += &subcommand_table(&root);
    page += "\n## Common options\n\nEvery command accepts these options.\n";
    page += &argument_table(root.get_arguments().filter(|arg| arg.is_global_set()));
    for command in subcommands(&root) {
        page += &section(command, 2);
    }
    page
}

/// Renders a command under a heading of the given level, followed by its subcommands.
fn section(command: &Command, level: usize) -> String {
    let about = text(command.get_long_about().or(command.get_about()));
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<_> = usage
        .trim_start_matches("Usage:")
        .lines()
        .map(str::trim)
        .collect();
    let mut out = format!(
        "\n{} `{}`\n\n{}\n\n```text\n{}\n```\n",
        "#".repeat(level),
        full_name(command),
        prose(&about),
        usage.join("\n")
    );
    out += &subcommand_table(command);
    out += &argument_table(command.get_arguments().filter(|arg| !arg.is_global_set()));
    let notes = text(command.get_after_long_help().or(command.get_after_help()));
    for paragraph in notes.split("\n\n").filter(|text| !text.is_empty()) {
        out += &note(paragraph);
    }
    for subcommand in subcommands(command) {
        out += &section(subcommand, level + 1);
    }
    out
}

/// Renders a paragraph that follows the options. Its indented lines are examples.
fn note(paragraph: &str) -> String {
    match paragraph.split_once(":\n  ") {
        Some((title, examples)) => {
            let examples = examples.replace("\n  ", "\n");
            format!("\n{title}:\n\n```sh\n{examples}\n```\n")
        }
        None => format!("\n{}\n", prose(paragraph)),
    }
}

fn subcommand_table(command: &Command) -> String {
    let rows = subcommands(command).map(|command| {
        let name = full_name(command);
        let link = format!("[`{name}`](#{})", name.replace(' ', "-"));
        (link, prose(&text(command.get_about())))
    });
    table("command", rows)
}

fn argument_table<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let rows = arguments
        .filter(|arg| !arg.is_hide_set() && !matches!(arg.get_action(), ArgAction::Help))
        .map(|arg| {
            let name = match (arg.get_short(), arg.get_long()) {
                (Some(short), Some(_)) => format!("`-{short}`, `{arg}`"),
                _ => format!("`{arg}`"),
            };
            (name, describe(arg))
        });
    table("argument", rows)
}

/// The argument's help text, followed by its possible values, default and environment variable.
fn describe(arg: &Arg) -> String {
    let mut sentences = vec![prose(&text(arg.get_long_help().or(arg.get_help())))];
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        let values: Vec<_> = values
            .iter()
            .filter(|value| !value.is_hide_set())
            .map(|value| format!("`{}`", value.get_name()))
            .collect();
        if !values.is_empty() {
            sentences.push(format!("Values: {}.", values.join(", ")));
        }
        for default in arg.get_default_values() {
            sentences.push(format!("Default: `{}`.", default.display()));
        }
    }
    if let Some(variable) = arg.get_env() {
        sentences.push(format!("Environment: `{}`.", variable.display()));
    }
    sentences.join(" ")
}

/// Renders a table of two columns, or nothing if there are no rows.
fn table(subject: &str, rows: impl Iterator<Item = (String, String)>) -> String {
    let cell = |text: &str| text.replace('|', "\\|").replace('\n', " ");
    let mut body = String::new();
    for (name, description) in rows {
        writeln!(body, "| {} | {} |", cell(&name), cell(&description)).unwrap();
    }
    if body.is_empty() {
        return body;
    }
    format!("\n| {subject} | description |\n|---|---|\n{body}")
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command
        .get_subcommands()
        .filter(|command| !command.is_hide_set() && command.get_name() != "help")
}

fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

fn text(help: Option<&StyledStr>) -> String {
    help.map(StyledStr::to_string).unwrap_or_default()
}

/// Turns help text into Markdown. Restores the final full stop, which clap removes, and escapes
/// `<` outside code spans, where it would start an HTML tag.
fn prose(help: &str) -> String {
    let parts: Vec<_> = help
        .trim()
        .split('`')
        .enumerate()
        .map(|(index, part)| match index % 2 {
            0 => part.replace('<', "&lt;"),
            _ => part.to_owned(),
        })
        .collect();
    let prose = parts.join("`");
    if prose.is_empty() || prose.ends_with('.') {
        return prose;
    }
    prose + "."
}

#[test]
fn the_page_matches_the_help_texts() {
    let generated = render(Cli::command());
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(PATH, &generated).unwrap();
    }
    let page = fs::read_to_string(PATH).unwrap_or_default();
    let difference = page.lines().zip(generated.lines()).find(|(a, b)| a != b);
    assert!(
        page == generated,
        "docs/reference/cli.md is outdated. Regenerate it with `{REGENERATE}`. \
         The first line that differs (page, generated): {difference:#?}"
    );
}
