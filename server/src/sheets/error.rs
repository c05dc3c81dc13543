//! Why nothing of a file can be read. Invariant: this is said once, not for each of its lines.

/// What is wrong with a whole file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error("there is nothing in it: it is empty, or has only headings")]
    Empty,
    #[error("it is {0}: save the promotions as XLSX, or as CSV in UTF-8")]
    OtherKind(&'static str),
    #[error("it is damaged: {0}")]
    Damaged(String),
    #[error("it is too large, with {0}: put the promotions into smaller files of their own")]
    TooLarge(String),
    #[error(
        "it is no table of promotions, which has a row with the headings 活动编号 (promotion_id) \
         and 数量 (quantity); row {row} reads {found:?}"
    )]
    HeadingsMissing { row: u32, found: String },
    #[error("cells {first} and {second} both are the heading {heading:?}: remove one column")]
    HeadingTwice {
        first: String,
        second: String,
        heading: String,
    },
    #[error("the time {text:?} in cell {cell} does not say its time zone")]
    ZoneNeeded { cell: String, text: String },
    #[error("several of its sheets have promotions: {}", .0.join(", "))]
    SeveralSheets(Vec<String>),
    #[error("it has no sheet {0:?}, only {names}", names = .1.join(", "))]
    NoSuchSheet(String, Vec<String>),
}
