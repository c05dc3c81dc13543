//! Parses the `console` blocks of a Markdown document and compares their expected output with the
//! real output.
//!
//! `command_line/readme.rs` describes the format. Invariant: all expected text is compared, except
//! for the `…` placeholder and timestamps. Nothing is silently skipped.

/// The placeholder. Within a line it matches any text. Alone on a line it matches any number of
/// lines.
const ANYTHING: &str = "…";

/// A fenced block of the document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    /// The line of its opening fence, counted from one.
    pub line: usize,
    /// Whether the fence is `console serving`. Such a command keeps running until the end of the
    /// test.
    pub serving: bool,
    /// Its commands.
    pub steps: Vec<Step>,
}

/// One command and its expected output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The line of the command, counted from one.
    pub line: usize,
    /// The command, with continuation lines joined.
    pub command: String,
    /// The expected output lines.
    pub printed: Vec<String>,
}

/// All console blocks of a document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DocExamples {
    /// The blocks, in document order.
    pub blocks: Vec<Block>,
}

impl DocExamples {
    /// Extracts the blocks. Panics with the line number if a block is malformed.
    #[track_caller]
    pub fn parse(document: &str) -> Self {
        let mut blocks = Vec::new();
        let mut lines = (1..).zip(document.lines());
        while let Some((line, text)) = lines.next() {
            let Some(info) = text.strip_prefix("```") else {
                continue;
            };
            let inside: Vec<(usize, &str)> =
                lines.by_ref().take_while(|(_, text)| *text != "```").collect();
            let serving = match info.trim() {
                "console" => false,
                "console serving" => true,
                _ => continue,
            };
            blocks.push(Block { line, serving, steps: parse_steps(&inside) });
        }
        Self { blocks }
    }
}

#[track_caller]
fn parse_steps(lines: &[(usize, &str)]) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut is_continued = false;
    for (line, text) in lines {
        if is_continued {
            let step = steps.last_mut().expect("a command is being continued");
            let more = text.trim_prefix("> ").trim_start();
            is_continued = more.ends_with('\\');
            step.command.push_str(more.trim_end_matches('\\'));
        } else if let Some(command) = text.strip_prefix("$ ") {
            is_continued = command.ends_with('\\');
            steps.push(Step {
                line: *line,
                command: command.trim_end_matches('\\').to_owned(),
                printed: Vec::new(),
            });
        } else if let Some(step) = steps.last_mut() {
            step.printed.push((*text).to_owned());
        } else {
            panic!("line {line}: a console block starts with a command (`$ …`), not with {text:?}");
        }
    }
    steps
}

/// Whether `actual` matches the expected lines. Placeholders match any text, and a timestamp
/// matches any timestamp.
pub fn matches_printed(printed: &[String], actual: &str) -> bool {
    let actual: Vec<&str> = actual.lines().map(str::trim_end).collect();
    let printed: Vec<&str> = printed.iter().map(|line| line.trim_end()).collect();
    lines_match(&printed, &actual)
}

fn lines_match(printed: &[&str], actual: &[&str]) -> bool {
    match printed.split_first() {
        None => actual.is_empty(),
        Some((line, rest)) if line.trim() == ANYTHING => {
            (0..=actual.len()).any(|skip| lines_match(rest, &actual[skip..]))
        }
        Some((line, rest)) => actual.split_first().is_some_and(|(first, others)| {
            line_matches(&mask_times(line), &mask_times(first)) && lines_match(rest, others)
        }),
    }
}

fn line_matches(printed: &str, actual: &str) -> bool {
    let parts: Vec<&str> = printed.split(ANYTHING).collect();
    let [first, between @ .., last] = parts.as_slice() else {
        return printed == actual;
    };
    let Some(mut left) = actual.strip_prefix(first) else {
        return false;
    };
    for part in between {
        let Some(found) = left.find(part) else {
            return false;
        };
        left = &left[found + part.len()..];
    }
    left.len() >= last.len() && left.ends_with(last)
}

/// Masks every RFC 3339 time and collapses runs of spaces, so that column widths do not
/// matter.
fn mask_times(line: &str) -> String {
    let words: Vec<String> = line.split_whitespace().map(mask_time).collect();
    words.join(" ")
}

fn mask_time(word: &str) -> String {
    // Matches 2026-06-18T00:20:00Z, with or without a fraction. It may be anywhere in the word,
    // because JSON puts quotes and commas around it.
    const SHAPE: &[u8] = b"0000-00-00T00:00:00";
    let bytes = word.as_bytes();
    let fits = |at: usize| {
        bytes[at..at + SHAPE.len()]
            .iter()
            .zip(SHAPE)
            .all(|(byte, shape)| if *shape == b'0' { byte.is_ascii_digit() } else { byte == shape })
    };

    let last = bytes.len().saturating_sub(SHAPE.len());
    let Some(start) = (0..=last).find(|at| at + SHAPE.len() <= bytes.len() && fits(*at)) else {
        return word.to_owned();
    };

    let after = &word[start + SHAPE.len()..];
    let rest = after.trim_start_matches(|c: char| c == '.' || c.is_ascii_digit());
    let after_offset = || rest.strip_prefix(['+', '-'])?.get("00:00".len()..);
    let Some(rest) = rest.strip_prefix('Z').or_else(after_offset) else {
        return word.to_owned();
    };

    format!("{}TIME{}", &word[..start], mask_time(rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_console_block_gives_its_commands_with_their_output() {
        let examples = DocExamples::parse(
            "# Title\n```sh\n$ not walked\n```\n```console\n$ one \\\n>   two\nprinted\n\n$ three\n```\n\
             ```console serving\n$ serve\nready\n```\n",
        );
        assert_eq!(examples.blocks.len(), 2);
        let steps = &examples.blocks[0].steps;
        assert_eq!(steps[0].command, "one two");
        assert_eq!(steps[0].printed, ["printed", ""]);
        assert_eq!((steps[1].command.as_str(), steps[1].line), ("three", 10));
        assert!(examples.blocks[1].serving && examples.blocks[1].steps[0].printed == ["ready"]);
    }

    #[test]
    fn only_placeholders_and_times_may_differ() {
        let is_match = |printed: &str, actual: &str| {
            let printed: Vec<String> = printed.lines().map(str::to_owned).collect();
            matches_printed(&printed, actual)
        };
        assert!(is_match("a b", "a   b\n"));
        assert!(!is_match("a b", "a b\nc\n"));
        assert!(!is_match("a", "b\n"));
        assert!(is_match("pid …, ready", "pid 4711, ready\n"));
        assert!(!is_match("pid …, ready", "pid 4711, not"));
        assert!(is_match("first\n…\nlast", "first\nx\ny\nlast\n"));
        assert!(is_match("first\n…", "first\n"));
        let line = r#"{"pay_by":"2026-06-18T00:20:00.000Z","to":"2026-06-18T00:20:00Z"}"#;
        assert!(is_match(
            line,
            r#"{"pay_by":"2030-01-01T01:02:03.4Z","to":"2031-01-01T00:00:00Z"}"#
        ));
        assert!(!is_match(line, r#"{"pay_by":"soon","to":"2031-01-01T00:00:00Z"}"#));
    }
}
