//! The first step of an interactive import: shows how each column is read, and lets the user accept
//! or correct the suggestions.
//!
//! Invariant: a suggestion applies only after the user has seen it and answered yes. A yes does not
//! leave out a column that looks like a term.

use std::io::{Write, stderr, stdin};

use jiff::tz::TimeZone;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{print_stderr, printable};
use qiang_sheets::{Assignment, Content, Layout, Mapping, SheetOptions};

use crate::cli::output::Output;

const QUESTION: &str =
    "Read the columns this way? Or correct one, as in quantity=C or ignore=D. [y/N]";

/// Shows the columns if some of them are not known. If there are suggestions, or a required column
/// is missing, asks about them, and changes `options` to what the user has confirmed.
pub(super) fn run(
    file: &[u8],
    options: &mut SheetOptions,
    out: &mut Output,
) -> Result<(), Failure> {
    let must_ask = !options.accept_suggestions;
    let mut trial = options.clone();
    trial.accept_suggestions = true;

    // The import itself reports a file that cannot be read.
    let Ok(mut layout) = layout_of(file, &trial) else {
        return Ok(());
    };

    let has_suggestions = layout.columns.iter().any(|column| column.suggestion.is_some());
    let lacks_column = !layout.missing.is_empty() && !layout.columns.is_empty();
    if !(lacks_column || must_ask && has_suggestions) {
        if has_suggestions || layout.columns.iter().any(|column| column.field.is_none()) {
            print_columns(&layout, out)?;
        }
        return Ok(());
    }

    loop {
        print_columns(&layout, out)?;
        let answer = ask()?;
        if ["y", "Y", "yes"].contains(&answer.as_str()) {
            if let Some(field) = layout.missing.first() {
                print_stderr(format_args!("the {field} is required: enter {field}=COLUMN"));
                continue;
            }

            let Some(term) = layout.missed_terms().into_iter().next() else {
                *options = trial;
                return Ok(());
            };
            print_stderr(printable(&format!("{term}: enter its field, or ignore it")));
            continue;
        }

        let Some((field, column)) = answer.split_once('=') else {
            return Err(Failure::Usage("not done: the answer was not yes".to_owned()));
        };

        let mut corrected = trial.clone();
        correct(&mut corrected.mapping, field.trim(), column.trim());
        match layout_of(file, &corrected) {
            Ok(corrected_layout) => {
                trial = corrected;
                layout = corrected_layout;
            }
            Err(reason) => print_stderr(printable(&reason)),
        }
    }
}

/// Replaces the earlier choices for this field and this column.
fn correct(mapping: &mut Mapping, field: &str, column: &str) {
    let choice = format!("{field}={column}");
    let field_of = |text: &str| Assignment::parse(text).ok().map(|assignment| assignment.field());
    mapping.columns.retain(|earlier| {
        let (_, earlier_column) = earlier.split_once('=').unwrap_or_default();
        field_of(earlier) != field_of(&choice) && !earlier_column.eq_ignore_ascii_case(column)
    });
    mapping.ignore_columns.retain(|ignored_column| !ignored_column.eq_ignore_ascii_case(column));

    match field {
        "ignore" => mapping.ignore_columns.push(column.to_owned()),
        _ => mapping.columns.push(choice),
    }
}

fn layout_of(file: &[u8], options: &SheetOptions) -> Result<Layout, String> {
    // A missing time zone does not change the columns. The import itself asks for it.
    let mut options = options.clone();
    options.time_zone.get_or_insert(TimeZone::UTC);
    match qiang_sheets::read(file, &options) {
        Ok(Content::Sheet(sheet)) => Ok(sheet.layout),
        Ok(Content::Lines(_)) => Ok(Layout::default()),
        Err(error) => error.layout().cloned().ok_or_else(|| error.to_string()),
    }
}

fn print_columns(layout: &Layout, out: &mut Output) -> Result<(), Failure> {
    let rows = layout.columns.iter().map(|column| {
        let reading = match (column.field, column.suggestion) {
            (Some(field), None) => field.to_owned(),
            (Some(field), Some(_)) => format!("{field} (suggested)"),
            (None, Some(suggestion)) => {
                format!("not read; if it is, enter {}={}", suggestion.field, column.letters)
            }
            (None, None) => "not read".to_owned(),
        };

        let example = column.example.as_deref().unwrap_or("-");
        let texts = [&column.letters, &column.heading, example, &reading];
        texts.map(printable).to_vec()
    });

    let headings = ["COLUMN", "HEADING", "SAMPLE", "FIELD"];
    out.table(&headings, &rows.collect::<Vec<_>>())?;

    for field in &layout.missing {
        out.text(&format!("no column has the {field}"))?;
    }
    out.text("")
}

fn ask() -> Result<String, Failure> {
    // A write error on stderr is ignored. The answer is still read, and an empty one means no.
    let _ = write!(stderr(), "{QUESTION} ");
    let mut answer = String::new();
    stdin().read_line(&mut answer)?;
    Ok(answer.trim().to_owned())
}
