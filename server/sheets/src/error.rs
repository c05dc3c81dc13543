//! Errors that concern a whole file. Each is reported once, not once per row.

use qiang_api::Problem;

use super::file::Guess;
use super::headings::Layout;

/// Why a file cannot be imported.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SheetError {
    #[error("there is nothing in it: it is empty, or has only headings")]
    Empty,
    #[error("it is {0}: save the promotions as XLSX, or as CSV in UTF-8")]
    OtherKind(&'static str),
    #[error("it is damaged: {0}")]
    Damaged(String),
    #[error("it is too large, with {0}: split it into smaller files")]
    TooLarge(String),
    #[error("it has more than {0} columns: delete the columns that the import does not need")]
    TooWide(usize),
    #[error("it has no column for {fields}; row {1} reads {2:?}", fields = missing(.0))]
    HeadingsMissing(Box<Layout>, u32, String),
    #[error("the headings in {1} and {2} mean the same")]
    HeadingTwice(Box<Layout>, String, String),
    /// The user must decide how to read the table. Either a heading or note states a unit that the
    /// import would ignore, or a column is hidden or struck out.
    #[error("{}", .0.problems().join("; "))]
    MappingNeeded(Box<Layout>),
    /// The user's mapping does not fit the file. Holds the name of the HTTP parameter, and the
    /// reason.
    #[error("{1}")]
    InvalidMapping(&'static str, String),
    #[error("the time {text:?} in cell {cell} has no time zone")]
    ZoneNeeded { cell: String, text: String },
    #[error("several of its sheets may have promotions: {}", .0.join(", "))]
    SeveralSheets(Vec<String>),
    #[error("it has no sheet {0:?}, only {names}", names = .1.join(", "))]
    NoSuchSheet(String, Vec<String>),
    /// Any other error, in a file whose encoding was guessed. A wrong guess may be its cause.
    #[error("{0}; {1}")]
    AfterGuess(Box<SheetError>, Guess),
}

pub(crate) type Result<T, E = SheetError> = std::result::Result<T, E>;

impl SheetError {
    /// The columns of the table, if a column mapping can resolve the error.
    pub fn layout(&self) -> Option<&Layout> {
        match self {
            SheetError::HeadingsMissing(layout, ..)
            | SheetError::HeadingTwice(layout, ..)
            | SheetError::MappingNeeded(layout) => Some(layout),
            SheetError::AfterGuess(error, _) => error.layout(),
            _ => None,
        }
    }
}

/// Fails if a file has more than `max` of `what`.
pub(crate) fn check_count(count: usize, max: usize, what: &str) -> Result<()> {
    if count > max {
        return Err(SheetError::TooLarge(format!("more than {max} {what}")));
    }
    Ok(())
}

impl From<SheetError> for Problem {
    fn from(error: SheetError) -> Self {
        let problem = problem_of(&error, &error.to_string());
        match error.layout() {
            Some(layout) => problem
                .with_member("columns", &layout.columns)
                .with_member("notes", &layout.notes)
                .with_member("missing", &layout.missing),
            None => problem,
        }
    }
}

fn problem_of(error: &SheetError, reason: &str) -> Problem {
    let title = "File cannot be imported";
    let detail = format!("the file cannot be imported: {reason}");
    match error {
        SheetError::Empty => Problem::new(400, "file_empty", title, detail),
        SheetError::OtherKind(_) => Problem::new(400, "file_of_other_kind", title, detail),
        SheetError::Damaged(_) => Problem::new(400, "file_damaged", title, detail),
        SheetError::TooLarge(_) | SheetError::TooWide(_) => {
            Problem::new(400, "file_too_large", title, detail)
        }
        SheetError::HeadingsMissing(..) => Problem::new(400, "headings_missing", title, detail),
        SheetError::HeadingTwice(..) => Problem::new(400, "heading_twice", title, detail),
        SheetError::MappingNeeded(_) => Problem::new(400, "mapping_needed", title, detail),
        SheetError::InvalidMapping(parameter, _) => Problem::invalid(parameter, reason),
        SheetError::ZoneNeeded { .. } => Problem::new(400, "time_zone_needed", title, detail),
        SheetError::SeveralSheets(names) | SheetError::NoSuchSheet(_, names) => {
            Problem::new(400, "sheet_needed", title, detail).with_sheets(names.clone())
        }
        SheetError::AfterGuess(cause, guess) => {
            problem_of(cause, reason).with_member("guessed_encoding", guess)
        }
    }
}

fn missing(layout: &Layout) -> String {
    layout
        .missing
        .join(" or ")
        .replace("quantity", "quantity (数量)")
        .replace("promotion_id", "promotion_id (活动编号)")
}
