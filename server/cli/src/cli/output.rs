//! Prints data on stdout, as the server's JSON or as borderless tables.
//!
//! Invariant: control characters from untrusted input never reach a terminal. A closed stdout pipe
//! is not an error. A command that only prints then exits, and any other command continues.

use std::io::{self, ErrorKind, IsTerminal, StdoutLock, Write};

use clap::ValueEnum;
use comfy_table::{CellAlignment, ContentArrangement, Table, presets};
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{escape_controls, printable};
use qiang_sheets::write;
use serde_json::Value;

use super::cells::field_cell;

/// The output format: a table; the server's JSON, indented on a terminal; or CSV, for lists of
/// promotions and orders only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    // No doc comments on the variants: clap would repeat them in every command's help.
    Table,
    Json,
    Csv,
}

const GAP: u16 = 3;

/// A command's data output.
pub(crate) struct Output {
    format: Format,
    indent: bool,
    outlives_reader: bool,
    out: StdoutLock<'static>,
}

impl Output {
    pub(crate) fn stdout(format: Format) -> Self {
        let stdout = io::stdout();
        Self { format, indent: stdout.is_terminal(), outlives_reader: false, out: stdout.lock() }
    }

    /// Lets the command continue when the stdout pipe is closed. For commands that do more than
    /// print, or whose exit code carries a result.
    pub(crate) fn outlive_reader(&mut self) {
        self.outlives_reader = true;
    }

    pub(crate) fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    pub(crate) fn is_csv(&self) -> bool {
        self.format == Format::Csv
    }

    /// Prints promotions or orders for a spreadsheet, with times in this machine's zone.
    pub(crate) fn csv(&mut self, table: &write::CsvTable, listed: &[Value]) -> Result<(), Failure> {
        let mut csv = table.head(write::Language::English);
        csv.extend(table.rows(listed, &jiff::tz::TimeZone::system()));

        if !self.out.is_terminal() {
            return self.bytes(&csv);
        }
        let text = String::from_utf8_lossy(&csv);
        text.lines().try_for_each(|line| self.text(&printable(line)))
    }

    /// Prints JSON, indented on a terminal.
    pub(crate) fn json(&mut self, text: &str) -> Result<(), Failure> {
        let text = text.trim_end();
        if self.indent { self.json_line(&indented(text)) } else { self.json_line(text) }
    }

    /// Prints JSON without indenting it, as a line of NDJSON requires.
    pub(crate) fn json_line(&mut self, text: &str) -> Result<(), Failure> {
        self.text(&escape_controls(text))
    }

    /// Prints a string and a newline.
    pub(crate) fn text(&mut self, text: &str) -> Result<(), Failure> {
        let written = writeln!(self.out, "{text}").and_then(|()| self.out.flush());
        self.outcome(written)
    }

    /// Prints bytes as they are.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let written = self.out.write_all(bytes).and_then(|()| self.out.flush());
        self.outcome(written)
    }

    fn outcome(&self, written: io::Result<()>) -> Result<(), Failure> {
        match written {
            Err(error) if self.outlives_reader && error.kind() == ErrorKind::BrokenPipe => Ok(()),
            written => Ok(written?),
        }
    }

    /// Prints a table; `columns` with a `>` in front are aligned to the right.
    pub(crate) fn table(&mut self, columns: &[&str], rows: &[Vec<String>]) -> Result<(), Failure> {
        self.text(&table(columns, rows))
    }

    /// Prints an object, one field per line: the fields in `first` in that order, then the rest.
    pub(crate) fn members(&mut self, object: &Value, first: &[&str]) -> Result<(), Failure> {
        let mut rows = Vec::new();
        for name in first {
            if let Some(value) = object.get(name) {
                flatten(name, value, &mut rows);
            }
        }

        for (name, value) in object.as_object().into_iter().flatten() {
            if !first.contains(&name.as_str()) {
                flatten(name, value, &mut rows);
            }
        }

        self.text(&grid(None, &[false, false], &rows))
    }
}

/// Adds one row per leaf field. Nested fields are named `outer.inner`.
fn flatten(name: &str, value: &Value, rows: &mut Vec<Vec<String>>) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (inner, value) in fields {
                flatten(&format!("{name}.{inner}"), value, rows);
            }
        }
        value => rows.push(vec![printable(name), field_cell(name, value)]),
    }
}

/// A table as text; `columns` with a `>` in front are aligned to the right.
pub(crate) fn table(columns: &[&str], rows: &[Vec<String>]) -> String {
    let right: Vec<bool> = columns.iter().map(|column| column.starts_with('>')).collect();
    let names = columns.iter().map(|column| column.trim_start_matches('>').to_owned()).collect();
    grid(Some(names), &right, rows)
}

fn grid(header: Option<Vec<String>>, right: &[bool], rows: &[Vec<String>]) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_content_arrangement(ContentArrangement::Disabled);

    if let Some(header) = header {
        table.set_header(header);
    }
    table.add_rows(rows.iter().cloned());

    for (column, right) in table.column_iter_mut().zip(right) {
        column.set_padding((0, GAP));
        if *right {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }

    let text = table.to_string();
    let lines: Vec<&str> = text.lines().map(str::trim_end).collect();
    lines.join("\n")
}

/// Indents valid JSON by two spaces per level, preserving the order of fields.
fn indented(json: &str) -> String {
    let mut out = String::with_capacity(json.len() * 2);
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut escaped = false;
    let mut chars = json.chars().peekable();
    let new_line = |out: &mut String, depth: usize| {
        out.push('\n');
        out.extend(std::iter::repeat_n("  ", depth));
    };

    while let Some(c) = chars.next() {
        if in_string {
            out.push(c);
            in_string = escaped || c != '"';
            escaped = !escaped && c == '\\';
            continue;
        }

        match c {
            '"' => {
                in_string = true;
                out.push(c);
            }

            '{' | '[' => {
                out.push(c);
                while chars.next_if(|next| next.is_whitespace()).is_some() {}
                if let Some(close) = chars.next_if(|next| matches!(next, '}' | ']')) {
                    out.push(close);
                } else {
                    depth += 1;
                    new_line(&mut out, depth);
                }
            }

            '}' | ']' => {
                depth = depth.saturating_sub(1);
                new_line(&mut out, depth);
                out.push(c);
            }

            ',' => {
                out.push(c);
                new_line(&mut out, depth);
            }
            ':' => out.push_str(": "),
            c if c.is_whitespace() => {}
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_has_no_borders_and_no_spaces_at_line_ends() {
        let rows =
            [vec!["A".to_owned(), "99".to_owned()], vec!["long-id".to_owned(), "1".to_owned()]];
        assert_eq!(
            table(&["PROMOTION", ">LEFT"], &rows),
            "PROMOTION   LEFT\nA             99\nlong-id        1"
        );
        assert_eq!(table(&["PROMOTION", ">LEFT"], &[]), "PROMOTION   LEFT");
    }

    #[test]
    fn json_is_indented_without_changing_its_order_or_texts() {
        let text = r#"{"b":1,"a":[1,{"x":"a\"{,:\\"}],"e":{},"f":[ ]}"#;
        let expected = "{\n  \"b\": 1,\n  \"a\": [\n    1,\n    {\n      \"x\": \"a\\\"{,:\\\\\"\n    }\n  ],\n  \"e\": {},\n  \"f\": []\n}";
        assert_eq!(indented(text), expected);
        let same = |text: &str| serde_json::from_str::<Value>(text).unwrap();
        assert_eq!(same(&indented(text)), same(text));
    }
}
