//! Golden transcripts: the scripts under `tests/golden/transcripts`. A line that starts with `> `
//! is a command, and the following lines are its output. Running a transcript must reproduce it
//! byte for byte.
//!
//! For a new transcript or an intended change of behaviour, write the commands and run the test
//! with `QIANG_REGENERATE=1`. Review the diff before you commit it.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use qiang_testkit::assert_generated;

use crate::sale_script::SaleScript;
use crate::sequencer_script::SequencerScript;
use crate::shard_script::ShardScript;

/// Runs one command line and returns its output lines.
pub trait Script {
    fn play(&mut self, line: &str) -> Vec<String>;
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/transcripts")
}

/// Plays all transcripts of one kind.
fn play_all<S: Script>(kind: &str, new: fn() -> S) {
    let mut names: Vec<PathBuf> = std::fs::read_dir(folder().join(kind))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    names.sort();
    assert!(!names.is_empty(), "no transcripts of {kind}");
    for name in names {
        let golden = std::fs::read_to_string(&name).unwrap();
        assert_generated(&name, &play(&name, &golden, &mut new()));
    }
}

/// Runs the commands of `golden` and returns the new transcript. Comments and blank lines are kept.
fn play(file: &Path, golden: &str, script: &mut impl Script) -> String {
    let (file, mut played) = (file.display(), String::new());
    assert!(golden.lines().any(|line| line.starts_with('>')), "{file} has no command");
    for (number, line) in (1..).zip(golden.lines()) {
        if line.is_empty() || line.starts_with('#') {
            played.extend([line, "\n"]);
        } else if let Some(command) = line.strip_prefix('>') {
            played.extend([line, "\n"]);
            let output = catch_unwind(AssertUnwindSafe(|| script.play(command.trim_start())));
            for said in output.unwrap_or_else(|_| panic!("{file}:{number}: {line}")) {
                played.extend([said.as_str(), "\n"]);
            }
        }
    }
    played
}

#[test]
fn every_transcript_is_in_a_folder_that_is_played() {
    let entries = std::fs::read_dir(folder()).unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, ["actor", "sale", "shard"]);
}

#[test]
fn shards_match_their_transcripts() {
    play_all("shard", ShardScript::new);
}

#[test]
fn the_sequencer_matches_its_transcripts() {
    play_all("actor", SequencerScript::new);
}

#[test]
fn sales_match_their_transcripts() {
    play_all("sale", SaleScript::new);
}
