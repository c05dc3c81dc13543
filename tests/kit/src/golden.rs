//! Files that tests compare with what the code produces, and the switch `QIANG_REGENERATE=1`.
//!
//! The switch rewrites outdated generated files, but only adds golden files that are missing.
//! Invariant: a golden file is never overwritten, because releases have stored or sent its bytes.

use std::fs;
use std::path::{Path, PathBuf};

const SWITCH: &str = "QIANG_REGENERATE";

/// A folder of golden files, relative to the repository's root.
#[derive(Debug, Clone, Copy)]
pub enum GoldenFolder<'a> {
    /// Each file is named `NAME.hex`, and has 32 bytes on a line.
    Hex(&'a str),
    /// Each file is named `NAME`, and holds the bytes themselves.
    Binary(&'a str),
}

/// Returns the bytes of a golden file. With the switch, a missing file is created from `current`.
#[must_use = "compare or decode the stored bytes"]
pub fn golden(folder: GoldenFolder, name: &str, current: &[u8]) -> Vec<u8> {
    read_or_add(folder, name, current, is_regenerating())
}

/// The bytes of each file in a folder and its subfolders, if `is_wanted` accepts its name. A file
/// `NAME.hex` is decoded.
pub fn golden_files(folder: impl AsRef<Path>, is_wanted: fn(&str) -> bool) -> Vec<Vec<u8>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(in_repository(folder)).expect("the folder exists") {
        let path = entry.expect("the folder is readable").path();
        if path.is_dir() {
            files.extend(golden_files(path, is_wanted));
        } else if path.file_name().is_some_and(|name| is_wanted(&name.to_string_lossy())) {
            let stored = fs::read(&path).expect("the file is readable");
            let is_hex = path.extension().is_some_and(|it| it == "hex");
            files.push(if is_hex { unhex(&stored) } else { stored });
        }
    }
    files
}

/// Asserts that a generated text file, such as a transcript, holds `current`. With the switch, the
/// file is rewritten instead. A relative `path` starts at the repository's root.
pub fn assert_generated(path: impl AsRef<Path>, current: &str) {
    compare_or_rewrite(&in_repository(path), current, is_regenerating());
}

fn is_regenerating() -> bool {
    std::env::var(SWITCH).is_ok_and(|value| value == "1")
}

fn in_repository(path: impl AsRef<Path>) -> PathBuf {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../..")).join(path)
}

fn read_or_add(folder: GoldenFolder, name: &str, current: &[u8], may_add: bool) -> Vec<u8> {
    let (path, content) = match folder {
        GoldenFolder::Hex(folder) => (format!("{folder}/{name}.hex"), hex(current)),
        GoldenFolder::Binary(folder) => (format!("{folder}/{name}"), current.to_vec()),
    };
    let file = in_repository(&path);
    if may_add && !file.exists() {
        fs::write(&file, content).expect("the folder is writable");
    }
    let stored = fs::read(file)
        .unwrap_or_else(|error| panic!("{path}: {error}. For a new format, {SWITCH}=1 adds it"));
    match folder {
        GoldenFolder::Hex(_) => unhex(&stored),
        GoldenFolder::Binary(_) => stored,
    }
}

fn hex(bytes: &[u8]) -> Vec<u8> {
    let lines = bytes.chunks(32).flat_map(|line| {
        let digits = line.iter().map(|byte| format!("{byte:02x}"));
        digits.chain(["\n".to_owned()])
    });
    lines.flat_map(String::into_bytes).collect()
}

fn unhex(text: &[u8]) -> Vec<u8> {
    let digits = text.iter().filter_map(|digit| char::from(*digit).to_digit(16));
    let digits: Vec<u8> = digits.map(|digit| digit as u8).collect();
    digits.chunks(2).map(|pair| pair[0] * 16 + pair[1]).collect()
}

fn compare_or_rewrite(path: &Path, current: &str, may_rewrite: bool) {
    let stored = fs::read_to_string(path).unwrap_or_default();
    if stored == current {
        return;
    }
    if may_rewrite {
        return fs::write(path, current).expect("the file is writable");
    }
    let lines = stored.lines().zip(current.lines());
    let same = lines.take_while(|(old, new)| old == new).count();
    let excerpt = |text: &str| {
        let lines = text.lines().skip(same.saturating_sub(2)).take(6);
        lines.collect::<Vec<_>>().join("\n")
    };
    panic!(
        "{} differs from line {} on. If that is intended, run this test with {SWITCH}=1.\n\
         --- stored\n{}\n--- current\n{}",
        path.display(),
        same + 1,
        excerpt(&stored),
        excerpt(current),
    );
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;

    #[test]
    fn the_switch_adds_a_golden_file_and_never_overwrites_it() {
        let dir = tempfile::tempdir().unwrap();
        let (path, released) = (dir.path().to_str().unwrap(), [0xa7; 33]);
        for folder in [GoldenFolder::Hex(path), GoldenFolder::Binary(path)] {
            assert!(catch_unwind(|| read_or_add(folder, "record", &released, false)).is_err());
            assert_eq!(read_or_add(folder, "record", &released, true), released);
            assert_eq!(read_or_add(folder, "record", b"changed", true), released);
        }
    }

    #[test]
    fn an_outdated_generated_file_fails_until_the_switch_rewrites_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("transcript.txt");
        fs::write(&path, "old\n").unwrap();
        assert!(catch_unwind(|| compare_or_rewrite(&path, "new\n", false)).is_err());
        compare_or_rewrite(&path, "new\n", true);
        compare_or_rewrite(&path, "new\n", false);
    }
}
