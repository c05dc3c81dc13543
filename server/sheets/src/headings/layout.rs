//! The report on how a table is read, and the checks that stop an import.
//!
//! Invariant: an import stops for only four reasons. A required column is missing. Two columns map
//! to the same field. A heading or note states a unit that the import would ignore. An imported
//! column is hidden or struck out.

use qiang_api::fields::{Field, Measure};
use serde::Serialize;

use super::locate::is_requirement;
use super::meaning::{Meaning, doubtful_factor};
use super::notes::Applied;
use super::{Column, Heading, Table};
use crate::cell::currency::Sign;
use crate::cell::unit::{states_other_unit, with_letter_as_factor, without_introduction};
use crate::cell::{is_error, normalized, shortened, trimmed};
use crate::file::{cell_name, column_letters};
use crate::{Result, Row, SheetError, Unread, Warning};

/// The maximum number of notes in a report.
const NOTES_MAX: usize = 50;

/// How the columns of a table are read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Layout {
    pub columns: Vec<ColumnReport>,
    /// Notes that stop the import, because they state a unit that it would ignore.
    #[serde(skip)]
    pub notes: Vec<Unread>,
    /// The other notes, which are not read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) skipped_notes: Vec<Unread>,
    /// Required fields that no column holds.
    #[serde(skip)]
    pub missing: Vec<&'static str>,
}

/// How one column is read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ColumnReport {
    /// The heading cell, such as `C1`.
    pub cell: String,
    /// The letters of the column, such as `C`.
    #[serde(skip)]
    pub letters: String,
    pub heading: String,
    /// The first value in the column.
    pub example: Option<String>,
    /// The field that the column is read as, if any.
    pub field: Option<&'static str>,
    pub problem: Option<ColumnProblem>,
    /// The words that were not understood, if the problem is [`ColumnProblem::UnknownWords`].
    pub(crate) unknown_words: Option<String>,
    /// How to state the currency, if the `unknown_words` may be one.
    #[serde(skip)]
    advice_on_currency: Option<String>,
    /// It remains after it was accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub suggestion: Option<SuggestionReport>,
}

impl ColumnReport {
    /// How to apply the k of `Qty (k)`, because an assignment without a unit ignores it.
    fn advice_on_factor(&self) -> Option<String> {
        let unit = self.unknown_words.as_deref()?;
        with_letter_as_factor(unit)?;

        let assignment = format!("{}({unit})={}", self.field?, self.letters);
        Some(format!(". If that is a factor, add --column '{assignment}'"))
    }
}

/// A word in the heading of a price that may be a currency, or something else.
struct CurrencyDoubt {
    word: String,
    advice: String,
}

/// The flag that reads a column of prices in this currency.
fn flag_for(column: &Column, code: &str) -> String {
    format!("--column '{}({code})={}'", column.meaning.field.name(), column_letters(column.at))
}

/// The field that a column probably holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct SuggestionReport {
    pub field: &'static str,
    /// It is only a guess, so `accept_suggestions` leaves it out.
    pub needs_review: bool,
}

/// Why a column stops the import.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum ColumnProblem {
    #[error("states a unit, currency, discount or time zone that is not applied")]
    Unread,
    #[error("has a unit in its heading that cannot be applied")]
    UnknownWords,
    #[error("is hidden")]
    Hidden,
    #[error("has a struck-out heading")]
    StruckOut,
    #[error("means the same as another column")]
    Duplicate,
}

impl Layout {
    /// One sentence for each column that looks like a term of the sale but is not read.
    pub fn missed_terms(&self) -> Vec<String> {
        let sentence = |column: &ColumnReport| {
            let field = column.suggestion?.field;
            let name = format!("column {} ({})", column.letters, column.heading);
            let example = column.example.as_deref().unwrap_or_default();
            Some(format!("{name} looks like {field}, with {example:?}, but is not read"))
        };
        self.columns.iter().filter(|column| column.field.is_none()).filter_map(sentence).collect()
    }

    /// One sentence for each column and note that stops the import.
    pub fn problems(&self) -> Vec<String> {
        let columns = self.columns.iter().filter_map(|column| {
            let letters = &column.letters;
            let heading = &column.heading;
            let words = column.unknown_words.as_ref().map(|words| format!(": {words:?}"));
            let words = words.unwrap_or_default();
            let advice = column.advice_on_currency.clone().or_else(|| column.advice_on_factor());
            let advice = advice.unwrap_or_default();
            Some(format!("column {letters} ({heading}) {}{words}{advice}", column.problem?))
        });
        let note = |note: &Unread| format!("{note} {}", ColumnProblem::Unread);
        columns.chain(self.notes.iter().map(note)).collect()
    }
}

impl Table<'_> {
    /// Fails if the id or the quantity has no column, or if there are `ties` between columns.
    pub(super) fn check_required(&self, ties: &[[u32; 2]]) -> Result<()> {
        let mut layout = Box::new(self.report());
        for (column, heading) in layout.columns.iter_mut().zip(&self.headings) {
            let is_tied = ties.as_flattened().contains(&heading.at);
            column.problem = is_tied.then_some(ColumnProblem::Duplicate);
        }

        // A row of units under the headings can hide the quantity, if its unit is not known.
        let has_quantity_above = |heading: &Heading| {
            let upper = Meaning::parse(&shortened(self.grid.at(self.first_row, heading.at)));
            heading.meaning.is_none() && upper.is_some_and(|upper| upper.field == Field::Quantity)
        };
        if self.column(Field::Quantity).is_none()
            && let Some(at) = self.headings.iter().position(has_quantity_above)
            && self.is_unread(self.headings[at].at)
        {
            layout.columns[at].problem = Some(ColumnProblem::UnknownWords);
            layout.columns[at].unknown_words = Some(self.headings[at].own_text.clone());
            return Err(SheetError::MappingNeeded(layout));
        }

        layout.missing = [Field::Id, Field::Quantity]
            .into_iter()
            .filter(|field| self.column(*field).is_none())
            .map(Field::name)
            .collect();
        if !layout.missing.is_empty() {
            let texts: Vec<&str> = self.grid.rows[&self.first_row]
                .filled
                .iter()
                .map(|(_, text)| text.as_str())
                .collect();
            let found = shortened(&texts.join(", "));
            return Err(SheetError::HeadingsMissing(layout, self.first_row, found));
        }

        if let Some(tie) = ties.first() {
            let [first, second] = tie.map(|at| cell_name(at, self.heading_row));
            return Err(SheetError::HeadingTwice(layout, first, second));
        }
        Ok(())
    }

    /// Builds the report on the columns and notes. Fails if a column or note contradicts the way
    /// that the `rows` were read.
    pub fn layout(&self, rows: &[Row]) -> Result<Layout> {
        let applied = Applied::new(self, rows);
        let mut layout = self.report();
        for (report, heading) in layout.columns.iter_mut().zip(&self.headings) {
            if let Some(column) = self.column_at(heading.at) {
                report.problem = report.example.as_ref().and_then(|_| self.problem_of(column));
                if report.problem == Some(ColumnProblem::UnknownWords) {
                    report.unknown_words = Some(column.meaning.unknown.join(", "));
                }

                if report.example.is_some()
                    && let Some(doubt) = self
                        .doubtful_code(column, rows)
                        .or_else(|| self.doubtful_sign(column, rows))
                {
                    report.problem = Some(ColumnProblem::UnknownWords);
                    report.unknown_words = Some(doubt.word);
                    report.advice_on_currency = Some(doubt.advice);
                }
            } else if self.is_unread(heading.at)
                && !self.ignores_note(&report.cell, &heading.text)
                && applied.lacks_column(heading)
            {
                report.problem = Some(ColumnProblem::Unread);
            }
        }

        let title_row = self.grid.rows.keys().next().filter(|row| **row < self.first_row);
        for (code, (row, at), text) in self.notes() {
            let cell = cell_name(at, row);

            // Mapping a column is the answer to a heading that stops the import.
            let is_mapped = code == Warning::UnreadNote
                && (self.first_row..=self.heading_row).contains(&row)
                && self.column_at(at).is_some_and(|column| column.meaning.assigned.is_some());
            let stops = !is_mapped && applied.lacks(text);
            let list = if stops { &mut layout.notes } else { &mut layout.skipped_notes };
            if list.len() < NOTES_MAX && !self.ignores_note(&cell, text) {
                let is_title = code == Warning::UnreadNote && Some(&row) == title_row;
                list.push(Unread { is_title, ..Unread::new(code, Some(cell), None, text) });
            }
        }

        if layout.problems().is_empty() {
            return Ok(layout);
        }
        Err(SheetError::MappingNeeded(Box::new(layout)))
    }

    /// The report on the columns, without their problems.
    fn report(&self) -> Layout {
        let report = |heading: &Heading| {
            let column = self.column_at(heading.at);

            // A column that a filter uses needs no other answer.
            let is_filter = column.is_none() && self.ignored.contains(&heading.at);
            let suggestion = if is_filter { None } else { self.suggestion(heading.at) };

            ColumnReport {
                cell: cell_name(heading.at, self.heading_row),
                letters: column_letters(heading.at),
                heading: heading.text.clone(),
                example: self.values(heading.at).next().map(shortened),
                field: column
                    .map(|column| column.meaning.field.name())
                    .or(self.is_id_part(heading.at).then_some(Field::Id.name())),
                problem: None,
                unknown_words: None,
                advice_on_currency: None,
                suggestion: suggestion.map(|suggestion| SuggestionReport {
                    field: suggestion.field.name(),
                    needs_review: suggestion.needs_review,
                }),
            }
        };

        Layout { columns: self.headings.iter().map(report).collect(), ..Layout::default() }
    }

    fn problem_of(&self, column: &Column) -> Option<ColumnProblem> {
        let meaning = &column.meaning;
        let field = column.meaning.field;
        if meaning.assigned.is_some() {
            return None;
        }
        let measure = field.measure()?;

        let strike = self.grid.style(self.heading_row, column.at).strike;
        if meaning.unknown.iter().any(|phrase| states_other_unit(measure, phrase)) {
            Some(ColumnProblem::UnknownWords)
        } else if self.grid.hidden_columns.iter().any(|range| range.contains(&column.at)) {
            Some(ColumnProblem::Hidden)
        } else {
            // Shops strike out the original price as a matter of style.
            (strike.is_some() && field != Field::OriginalPrice).then_some(ColumnProblem::StruckOut)
        }
    }

    /// A code that is also a word, as in `Sale price (KGS)`, if it would overrule the user's
    /// currency or that of a sale. In an assignment, it is the user's own.
    fn doubtful_code(&self, column: &Column, rows: &[Row]) -> Option<CurrencyDoubt> {
        let meaning = &column.meaning;
        let code = meaning.unit.currencies.iter().find_map(|sign| sign.code_like_word())?;
        let is_assigned = meaning.assigned.as_ref().is_some_and(|field| field.contains(code));
        if meaning.field != Field::Price || is_assigned {
            return None;
        }

        let stated = self.options.currency.as_deref();
        let of_sale =
            |row: &Row| self.existing(row.promotion_id.as_deref()?)?["price"]["currency"].as_str();
        let mut currencies = rows.iter().filter_map(|row| stated.or_else(|| of_sale(row)));
        let other = currencies.find(|other| *other != code)?;

        let advice = format!(
            ". If the prices are in {code}, add --currency {code}. If they are in {other}, add {}",
            flag_for(column, other)
        );
        Some(CurrencyDoubt { word: code.to_owned(), advice })
    }

    /// A letter that looks like a factor but is the sign of the prices' currency, as in
    /// `Sale price (K)` in MMK. Not even an assignment makes it a factor.
    fn doubtful_sign(&self, column: &Column, rows: &[Row]) -> Option<CurrencyDoubt> {
        let meaning = &column.meaning;
        if meaning.field.measure() != Some(Measure::Money) {
            return None;
        }

        let word = match &meaning.assigned {
            Some(field) => doubtful_factor(field)?,
            None => {
                meaning.unknown.iter().find(|word| with_letter_as_factor(word).is_some())?.clone()
            }
        };
        let sign = Sign::of(without_introduction(&word))?;
        let code = rows
            .iter()
            .filter_map(|row| row.term("price")["currency"].as_str())
            .chain(self.options.currency.as_deref())
            .find(|code| sign.can_mean(code))?;

        let advice = format!(
            ". If that is the sign of {code}, add {}. Otherwise write the prices in full",
            flag_for(column, code)
        );
        Some(CurrencyDoubt { word, advice })
    }

    /// Lists the notes, each with its row and column. A note is any text outside the promotion
    /// rows: a title, category row, footnote or comment. A heading also counts if some of its words
    /// are not understood.
    pub(super) fn notes(&self) -> impl Iterator<Item = (Warning, (u32, u32), &str)> {
        let is_outside = |row: u32| {
            [&self.rows, &self.filtered_rows]
                .into_iter()
                .all(|rows| rows.binary_search(&row).is_err())
        };

        let notes = self
            .grid
            .rows
            .iter()
            .filter(move |(row, _)| is_outside(**row))
            .flat_map(|(row, cells)| cells.filled.iter().map(|cell| (*row, cell)))
            .filter(|(row, (at, text))| self.is_note(*row, *at, text))
            .map(|(row, (at, text))| (Warning::UnreadNote, (row, *at), text));

        let comments = self
            .grid
            .comments
            .iter()
            .filter(move |((row, _), _)| is_outside(*row))
            .map(|(cell, text)| (Warning::UnreadComment, *cell, text));
        notes.chain(comments).map(|(code, place, text)| (code, place, &**text))
    }

    /// Whether a phrase in the heading of a price is a sign of the user's currency, such as `Ft`.
    fn confirms_currency(&self, column: &Column, phrase: &str) -> bool {
        let confirms = |code: &str| {
            phrase.eq_ignore_ascii_case(code)
                || Sign::of(phrase).is_some_and(|sign| sign.can_mean(code))
        };
        column.meaning.field.measure() == Some(Measure::Money)
            && self.options.currency.as_deref().is_some_and(confirms)
    }

    fn is_note(&self, row: u32, at: u32, text: &str) -> bool {
        let heading = self.headings.iter().find(|heading| heading.at == at);
        let is_heading = heading.is_some_and(|heading| heading.text.starts_with(&shortened(text)));

        if row < self.first_row {
            !trimmed(text).is_empty() && !is_heading
        } else if row > self.heading_row {
            // Row numbers and formula errors are not notes. The unused rows of a template often
            // contain them.
            let is_leftover =
                !text.contains(char::is_alphabetic) || is_error(text) || is_requirement(text);
            // In a shop's export, a product may have extra rows that fill only ignored columns.
            let is_ignored = self.ignored.contains(&at) && self.grid.rows[&row].filled.len() > 1;
            !is_leftover && !is_ignored && self.grid.at(self.heading_row, at) != text
        } else if let Some(column) = self.column_at(at) {
            let is_remark = |phrase: &String| !self.confirms_currency(column, phrase);
            column.meaning.unknown.iter().any(is_remark) && self.problem_of(column).is_none()
        } else {
            // A remark beside the headings has no values below it.
            let is_remark = normalized(text).contains(|c: char| c == ':' || c.is_numeric());
            is_remark
                && self.is_unread(at)
                && self.values(at).next().is_none()
                && !self.is_numbered(text)
        }
    }

    /// Whether a heading is one of a series, such as `Image 1` and `Image 2`, or a name such as
    /// `ean13`. Its number then says nothing about the sales.
    fn is_numbered(&self, text: &str) -> bool {
        fn stem(text: &str) -> impl Iterator<Item = char> {
            text.chars().filter(|c| !c.is_numeric())
        }
        let text = trimmed(text);
        let is_sibling =
            |other: &Heading| other.own_text != text && stem(&other.own_text).eq(stem(text));

        let is_name = text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        text.starts_with(char::is_alphabetic) && (is_name || self.headings.iter().any(is_sibling))
    }
}
