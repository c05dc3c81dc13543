//! The report on how a table is read: the field of each column, and what the user must decide.

use std::fmt;

use serde::Serialize;

/// The number of columns and notes that one message lists.
const LISTED_MAX: usize = 20;

/// How the columns of a table are read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Layout {
    pub(crate) columns: Vec<ColumnReport>,
    /// Notes outside the table that may change its meaning.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) notes: Vec<Note>,
    /// Titles and signatures, which are skipped.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) skipped_notes: Vec<Note>,
    /// Required fields that no column holds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) missing: Vec<&'static str>,
}

/// How one column is read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct ColumnReport {
    /// The heading cell, such as `C1`.
    pub(crate) cell: String,
    pub(crate) heading: String,
    /// The first value in the column.
    pub(crate) example: Option<String>,
    /// The field that the column is read as, if any.
    pub(crate) field: Option<&'static str>,
    pub(crate) problem: Option<ColumnProblem>,
    /// For [`ColumnProblem::UnknownWords`], the words.
    pub(crate) unknown_words: Option<String>,
}

/// Why a column stops the import.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ColumnProblem {
    /// It is not read, but it may hold a price, a time, a quantity or a limit.
    Unread,
    /// Its heading has words that are not understood.
    UnknownWords,
    Hidden,
    StruckOut,
    /// Another column has the same heading.
    Duplicate,
}

/// A cell outside the table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Note {
    pub(crate) cell: String,
    pub(crate) text: String,
}

impl Layout {
    /// The columns that stop the import.
    pub(crate) fn unclear_columns(&self) -> impl Iterator<Item = &ColumnReport> {
        let columns = self.columns.iter();
        columns.filter(|column| column.problem.is_some())
    }

    /// One sentence for each column and note that stops the import.
    pub(crate) fn problems(&self) -> Vec<String> {
        let columns = self.unclear_columns().map(ToString::to_string);
        let notes = self.notes.iter().map(|Note { cell, text }| {
            format!("the note {text:?} in {cell} may change prices, times or quantities")
        });
        let mut problems: Vec<String> = columns.chain(notes).collect();
        if problems.len() > LISTED_MAX {
            let more = problems.split_off(LISTED_MAX).len();
            problems.push(format!("and {more} more"));
        }
        problems
    }
}

impl ColumnReport {
    /// The letters of the column.
    pub(crate) fn letters(&self) -> &str {
        self.cell.trim_end_matches(|c: char| c.is_ascii_digit())
    }
}

impl fmt::Display for ColumnReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let heading = Some(self.heading.as_str()).filter(|text| !text.is_empty());
        write!(
            f,
            "column {} ({})",
            self.letters(),
            heading.unwrap_or("no heading")
        )?;
        let [example, words] =
            [&self.example, &self.unknown_words].map(|text| text.as_deref().unwrap_or_default());
        match self.problem {
            Some(ColumnProblem::Unread) => write!(
                f,
                " is not read, but values such as {example:?} may change prices, times or quantities"
            ),
            Some(ColumnProblem::UnknownWords) => {
                write!(f, " has {words:?} in its heading, which is not understood")
            }
            Some(ColumnProblem::Hidden) => f.write_str(" is hidden"),
            Some(ColumnProblem::StruckOut) => f.write_str(" has a struck-out heading"),
            Some(ColumnProblem::Duplicate) => f.write_str(" means the same as another column"),
            None => Ok(()),
        }
    }
}
