//! Tests of the whole command line: it is well formed, and every command has a valid example.

use std::fs;
use std::path::{Path, PathBuf};

use clap::CommandFactory;

use super::*;

/// Collects every command with its full name, such as `qiang raft wait`.
fn commands(command: &clap::Command, words: &str, found: &mut Vec<(String, clap::Command)>) {
    found.push((words.to_owned(), command.clone()));
    for inner in command.get_subcommands().filter(|inner| inner.get_name() != "help") {
        commands(inner, &format!("{words} {}", inner.get_name()), found);
    }
}

fn all() -> Vec<(String, clap::Command)> {
    let mut cli = Cli::command();
    cli.build();
    let mut found = Vec::new();
    commands(&cli, "qiang", &mut found);
    found
}

#[test]
fn the_command_line_is_well_formed() {
    Cli::command().debug_assert();
}

#[test]
fn every_command_has_an_example_of_itself() {
    for (words, mut command) in all() {
        let help = command.render_long_help().to_string();
        let example = help.split("Example:").nth(1).unwrap_or_default();
        assert!(
            example.contains(&format!("{words} "))
                || example.contains(&format!("{words}\n"))
                || example.trim_end().ends_with(&words),
            "{words}: {help}"
        );
    }
}

/// The help is wrapped to the terminal's width, so a break inside a sentence leaves a stray line.
#[test]
fn no_help_text_breaks_a_line_inside_a_sentence() {
    for (words, command) in all() {
        let help = command.get_after_help().map(ToString::to_string);
        for line in help.unwrap_or_default().lines() {
            let is_prose = !line.is_empty() && !line.starts_with(' ');
            assert!(!is_prose || line.ends_with(['.', ':', ';']), "{words}: {line}");
        }
    }
}

#[test]
fn every_example_parses() {
    for (words, mut command) in all() {
        let help = command.render_long_help().to_string();
        let example = help.split("Example:").nth(1).unwrap_or_default().replace("\\\n", "");
        for line in example.lines().map(str::trim).filter(|line| line.starts_with("qiang ")) {
            let line = line.split(" > ").next().unwrap_or_default();
            let parsed = Cli::try_parse_from(line.split_whitespace());
            assert!(
                parsed.is_ok(),
                "{words}: {line}: {}",
                parsed.err().map_or_default(|error| error.to_string())
            );
        }
    }
}

/// Collects the path and contents of every file below `folder` that has one of these extensions.
fn texts(folder: &Path, endings: &[&str], found: &mut Vec<(PathBuf, String)>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("node_modules") {
            texts(&path, endings, found);
        } else if path.extension().is_some_and(|ending| endings.iter().any(|one| ending == *one)) {
            let text = fs::read_to_string(&path).unwrap();
            found.push((path, text));
        }
    }
}

/// Extracts the commands that a message or page mentions, in backticks or in code blocks.
fn commands_in(text: &str) -> Vec<String> {
    let quoted = text.split("`qiang ").skip(1);
    let quoted = quoted.filter_map(|rest| rest.split_once('`').map(|(command, _)| command));
    let examples = text.split("```").skip(1).step_by(2);
    let lines = examples.flat_map(str::lines).map(|line| line.trim_start_matches("$ "));
    let lines = lines.filter_map(|line| line.strip_prefix("qiang "));
    let lines = lines.map(|line| line.split(['#', '|', '>', ';']).next().unwrap_or_default());
    quoted.chain(lines).map(str::to_owned).collect()
}

fn flags_in(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|letter: char| !matches!(letter, 'a'..='z' | '0'..='9' | '-'));
    words.filter(|word| word.starts_with("--") && word.len() > 3)
}

fn has_flag(command: &clap::Command, flag: &str) -> bool {
    let name = flag.trim_start_matches("--");
    name == "help" || command.get_arguments().any(|known| known.get_long() == Some(name))
}

#[test]
fn commands_mentioned_in_messages_and_docs_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut found =
        vec![(root.join("README.md"), fs::read_to_string(root.join("README.md")).unwrap())];
    texts(&root.join("docs"), &["md", "toml"], &mut found);
    for part in [
        "engine",
        "storage",
        "raft",
        "server/cli",
        "server/allocator",
        "server/api",
        "server/sheets",
        "server/node",
        "server/consumers",
    ] {
        texts(&root.join(part).join("src"), &["rs"], &mut found);
    }
    // Skip this file: it contains the search patterns, not real commands.
    found.retain(|(path, _)| !path.ends_with("server/cli/src/cli/tests.rs"));
    let known = all();
    let mut count = 0;
    for (path, text) in &found {
        for mention in commands_in(text) {
            let mut command = &known[0].1;
            let mut words = mention.split_whitespace().peekable();
            while let Some(inner) = words.peek().and_then(|word| command.find_subcommand(word)) {
                (command, _) = (inner, words.next());
            }
            // Some commands take a positional argument in place of a subcommand.
            let takes_words = command.get_positionals().next().is_some();
            let is_whole = !command.has_subcommands()
                || takes_words
                || words
                    .peek()
                    .is_none_or(|word| ["…", "COMMAND", "--help", "--version"].contains(word));
            assert!(is_whole, "{}: no command `qiang {mention}`", path.display());
            for flag in flags_in(&mention) {
                assert!(
                    has_flag(command, flag),
                    "{}: no {flag}: `qiang {mention}`",
                    path.display()
                );
            }
            count += 1;
        }
    }
    assert!(count > 100, "{count} commands found");
    // Error messages of the other crates mention flags without a command.
    let errors = found.iter().filter(|(path, _)| {
        !path.starts_with(root.join("docs")) && !path.starts_with(root.join("server"))
    });
    for (path, text) in
        errors.filter(|(path, _)| path.extension().is_some_and(|ending| ending == "rs"))
    {
        for flag in flags_in(text) {
            let exists = known.iter().any(|(_, command)| has_flag(command, flag));
            assert!(exists, "{}: no command has {flag}", path.display());
        }
    }
}

#[test]
fn every_command_takes_the_common_flags() {
    for line in [
        "qiang promo list -o json --server n:1 --yes",
        "qiang promo create --file p.json -o json --server n:1 --token abc --yes",
        "qiang -o json promo list",
        "qiang order cancel o-1 --yes",
        "qiang serve --print-config -o json",
        "qiang demo -o json",
        "qiang status -o json --server n:1",
        "qiang raft remove-node 5 --yes",
        "qiang order get o-1 --server https://n:1 --token abc --ca authority.pem",
        "qiang completions zsh",
    ] {
        assert!(Cli::try_parse_from(line.split(' ')).is_ok(), "{line}");
    }
}

#[test]
fn usage_errors_exit_with_code_2() {
    for line in [
        "qiang grab --order o-1",
        "qiang nothing",
        "qiang promo list -o yaml",
        "qiang flows tail --shard 16",
        "qiang raft rule",
    ] {
        let error = Cli::try_parse_from(line.split(' ')).unwrap_err();
        assert_eq!(error.exit_code(), i32::from(failure::USAGE), "{line}");
    }
}
