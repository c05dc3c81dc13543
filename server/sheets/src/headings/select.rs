//! Chooses the column that each field is read from: first by the user's flags, then by the saved
//! mapping, and then by the headings.
//!
//! It is an error if a flag names a column that does not exist. For a saved mapping it is not an
//! error, so one mapping also works for files that lack some of its columns. A new sale is then a
//! question.

use qiang_api::fields::{Field, Measure};

use super::mapping::{Assignment, is_same, matches};
use super::meaning::{GENERIC, Meaning, PRODUCT_FACTS, PUNCTUATION, doubtful_factor};
use super::{Column, Heading, Result, SheetError, Table};
use crate::cell::currency::normalized_with_codes;
use crate::cell::{Unit, Written};
use crate::file::{column_letters, parse_cell_name};

impl Table<'_> {
    /// Applies the column assignments and the lists of ignored columns. Assignments from flags come
    /// first.
    pub(super) fn assign(&mut self, assignments: &[Assignment]) -> Result<()> {
        let flags = &self.options.mapping;
        let saved = &self.options.saved;
        let invalid = |reason| Err(SheetError::InvalidMapping("column", reason));

        for name in &flags.ignore_columns {
            self.ignored.extend(self.named(name, "ignore_column")?);
        }

        let (from_flags, from_saved) = assignments.split_at(flags.columns.len());
        for assignment in from_flags {
            let name = &assignment.column;
            let field = assignment.meaning.field;
            let at = self.only_named(name, "column")?;

            if self.ignored.contains(&at) {
                return invalid(format!("the column {name:?} is both mapped and ignored"));
            } else if self.column(field).is_some() {
                return invalid(format!("two columns are mapped to {}", field.name()));
            }
            self.columns.push(assigned_by_flag(self.heading(at), assignment));
        }

        // The saved mapping describes its own quantity column, not another that a flag has chosen.
        let is_saved = |column: &Column| {
            from_saved.iter().any(|assignment| {
                assignment.field() == Field::Quantity
                    && self.find(&assignment.column) == [column.at]
            })
        };
        let is_saved_quantity = self.column(Field::Quantity).is_none_or(is_saved);
        self.is_current_stock |= saved.current_stock && is_saved_quantity;

        let taken: Vec<u32> = self.columns.iter().map(|column| column.at).collect();
        for assignment in from_saved {
            if let [at] = self.find(&assignment.column)[..]
                && !taken.contains(&at)
                && !self.ignored.contains(&at)
                && self.column(assignment.meaning.field).is_none()
            {
                self.columns.push(assigned_by_saved(self.heading(at), assignment));
            }
        }

        for name in &saved.ignore_columns {
            self.ignored.extend(self.find_by(name, |heading| matches(name, &heading.text)));
        }
        Ok(())
    }

    /// The assigned fields that the file lacks. A mapping may list several headings for one field,
    /// and a flag may leave out a column that the file has.
    pub(super) fn fields_without_column(&self, assignments: &[Assignment]) -> Vec<Field> {
        let is_missing = |field: &Field| {
            let mut headings = assignments.iter().filter(|own| own.field() == *field).peekable();
            self.column(*field).is_none()
                && headings.peek().is_some()
                && headings.all(|assignment| self.find(&assignment.column).is_empty())
        };
        Field::ALL.iter().copied().filter(is_missing).collect()
    }

    /// Assigns the remaining columns to fields by their headings. Returns the ties: pairs of
    /// columns that fit the same field equally well.
    pub(super) fn detect(&mut self) -> Vec<[u32; 2]> {
        let mut known: Vec<Column> = self
            .headings
            .iter()
            .filter(|heading| self.is_unread(heading.at))
            .filter_map(|heading| Some((heading.at, heading.meaning.clone()?)))
            .map(|(at, meaning)| Column { at, meaning })
            .collect();

        // A template has a column of ids, which stays empty if the SKUs are to serve instead.
        let has_values = |column: &Column| self.values(column.at).next().is_some();
        let mut all_columns = self.columns.iter().chain(&known);
        if all_columns.any(|column| column.meaning.field == Field::Skus && has_values(column)) {
            known.retain(|column| column.meaning.field != Field::Id || has_values(column));
        }

        let is_fact = |meaning: &Meaning| meaning.is_among(PRODUCT_FACTS);
        let rank =
            |meaning: &Meaning| (is_fact(meaning), meaning.name.rank, !meaning.is_understood());
        known.sort_by_key(|column| rank(&column.meaning));

        let mut others = Vec::new();
        for column in known {
            // A recommended price is read only if there is a sale price. A release date is read
            // only if there is no start date.
            let fits = match column.meaning.field {
                _ if !is_fact(&column.meaning) => true,
                Field::OriginalPrice => self.column(Field::Price).is_some(),
                _ => self.column(Field::StartDay).is_none(),
            };
            match self.column(column.meaning.field) {
                None if fits => self.columns.push(column),
                _ => others.push(column),
            }
        }

        self.pair_date_and_clock(Field::Start);
        self.pair_date_and_clock(Field::End);

        let mut ties = Vec::new();
        for mut column in others {
            if !self.is_unread(column.at) {
                continue;
            }
            let Some(rival) = self.column(column.meaning.field) else {
                continue;
            };

            let is_chosen = rival.meaning.assigned.is_some();
            if !is_chosen && rival.meaning.name.rank == column.meaning.name.rank {
                ties.push([rival.at, column.at]);
            } else if column.meaning.field == Field::Price
                && column.meaning.is_among(GENERIC)
                && (is_chosen || !rival.meaning.is_among(GENERIC))
            {
                // If a column such as 秒杀价 ("flash sale price") gives the sale price, then a
                // generic 售价 ("price") column is the original price. 售价 is preferred to a
                // recommended price.
                let original = self.column(Field::OriginalPrice);
                if original.is_none_or(|column| is_fact(&column.meaning)) {
                    column.meaning.field = Field::OriginalPrice;
                    self.columns.retain(|column| column.meaning.field != Field::OriginalPrice);
                    self.columns.push(column);
                }
            }
        }

        // Without a column of ids, the SKU serves as the id.
        if let (None, Some(product)) = (self.column(Field::Id), self.column(Field::Skus)) {
            let mut id = product.clone();
            id.meaning.field = Field::Id;
            id.meaning.assigned = None;
            self.columns.push(id);
        }

        // Problems are reported from left to right.
        self.columns.sort_by_key(|column| column.at);
        ties
    }

    /// Pairs a column of dates with a column of times of day, if the headings do not say which is
    /// which. The cell values decide that instead. The second column must name the same field as
    /// the first, as 场次 and 活动时间 do. It may also have no heading, if it is directly to the
    /// right of the first.
    fn pair_date_and_clock(&mut self, time: Field) {
        let (Some(first), None) = (self.column(time), self.column(time.day())) else {
            return;
        };

        type CellTest = fn(&str) -> bool;
        let has_only =
            |at, test: CellTest| self.values(at).next().is_some() && self.values(at).all(test);
        let (is_day, is_clock): (CellTest, CellTest) = match self.slots() {
            Some(_) => {
                (|cell| Written::days(cell).is_some(), |cell| Written::slots(cell).is_some())
            }
            None => (Written::is_day, Written::is_clock),
        };

        let partner = |heading: &Heading| {
            let meaning = match &heading.meaning {
                _ if !self.is_unread(heading.at) => return None,
                Some(meaning) if meaning.field == time => meaning,
                None if heading.text.is_empty() && heading.at == first.at + 1 => &first.meaning,
                _ => return None,
            };

            let (date, _) = [(first.at, heading.at), (heading.at, first.at)]
                .into_iter()
                .find(|(date, clock)| has_only(*date, is_day) && has_only(*clock, is_clock))?;
            Some((heading.at, meaning.clone(), date))
        };

        if let Some((at, mut meaning, date)) = self.headings.iter().find_map(partner) {
            meaning.assigned = None;
            self.columns.push(Column { at, meaning });
            for column in self.columns.iter_mut().filter(|column| column.at == date) {
                column.meaning.field = time.day();
                column.meaning.assigned = None;
            }
        }
    }

    /// Finds the columns whose headings pass `test`. If there are none, `name` is read as a column
    /// letter or a cell name, such as `C` or `C1`.
    fn find_by(&self, name: &str, test: impl Fn(&Heading) -> bool) -> Vec<u32> {
        let mut columns: Vec<u32> = self
            .headings
            .iter()
            .filter(|heading| !heading.text.is_empty() && test(heading))
            .map(|heading| heading.at)
            .collect();

        if columns.is_empty()
            && let Some((at, _)) = parse_cell_name(name.trim())
            && self.headings.iter().any(|heading| heading.at == at)
        {
            columns.push(at);
        }
        columns
    }

    /// The columns that a saved mapping names. It matches the full heading, because a cell that was
    /// added above the heading since the mapping was saved may state another unit.
    pub(super) fn find(&self, name: &str) -> Vec<u32> {
        self.find_by(name, |heading| is_same(name, &heading.text))
    }

    /// The columns that a flag names. Fails if there are none.
    fn named(&self, name: &str, flag: &'static str) -> Result<Vec<u32>> {
        let columns = self.find_by(name, |heading| {
            matches(name, &heading.text) || is_same(name, &heading.own_text)
        });

        if columns.is_empty() {
            let label =
                |heading: &Heading| format!("{} ({})", column_letters(heading.at), heading.text);
            let labels: Vec<String> = self.headings.iter().map(label).collect();
            let list = labels.join(", ");
            let reason = format!("the table has no column {name:?}; its columns are {list}");
            return Err(SheetError::InvalidMapping(flag, reason));
        }
        Ok(columns)
    }

    /// The column that a flag names. Fails unless there is exactly one.
    pub(super) fn only_named(&self, name: &str, flag: &'static str) -> Result<u32> {
        let [at] = self.named(name, flag)?[..] else {
            let reason = format!("several columns are named {name:?}: use a letter");
            return Err(SheetError::InvalidMapping(flag, reason));
        };
        Ok(at)
    }
}

/// Builds the column that an assignment describes. If the assignment states no unit, the unit comes
/// from the recognised words of the heading.
fn assigned(heading: &Heading, assignment: &Assignment) -> Column {
    let mut meaning = assignment.meaning.clone();
    if let Some(measure) = meaning.field.measure()
        && meaning.unit.is_empty()
    {
        match &heading.meaning {
            Some(heading_meaning) if heading_meaning.field == meaning.field => {
                meaning = heading_meaning.clone();
            }
            _ => meaning.unit = unit_in(&heading.text, measure),
        }
    }

    let mapped = &assignment.meaning.unit.currencies;
    meaning.unit.has_mapped_currency =
        !mapped.is_empty() && *mapped != unit_in(&heading.text, Measure::Money).currencies;

    meaning.unknown.clear();
    // Times are never read in another zone than the one that their heading names.
    if meaning.field.measure() == Some(Measure::Time) {
        meaning.unit.keep_only_zone_name();
    } else {
        meaning.unit.unknown_name = None;
    }

    meaning.assigned.clone_from(&assignment.meaning.assigned);
    let at = heading.at;
    Column { at, meaning }
}

/// Like [`assigned`]. But the heading of a number may state a unit in words that are not known, so
/// they are a note until the assignment has a unit.
fn assigned_by_flag(heading: &Heading, assignment: &Assignment) -> Column {
    let mut column = assigned(heading, assignment);
    let meaning = &assignment.meaning;
    let is_number = meaning.field.measure().is_some_and(|measure| measure != Measure::Time);
    if is_number && meaning.unit.is_empty() && !meaning.has_assigned_unit() {
        let read = match &heading.meaning {
            Some(known) if known.field == meaning.field => known.clone(),
            _ => Meaning::of_remarks(meaning.field, &heading.text, &column.meaning.unit),
        };
        column.meaning.unknown = read.unknown.into_iter().chain(read.unit.unknown_name).collect();
    }
    column
}

/// Like [`assigned`]. But a saved `quantity=Qty (k)` may rely on the letter as a factor, so that
/// column stops the import until its assignment has a unit.
fn assigned_by_saved(heading: &Heading, assignment: &Assignment) -> Column {
    let mut column = assigned(heading, assignment);
    if let Some(remark) = unanswered_factor(&heading.text, &column.meaning) {
        column.meaning.unknown.push(remark);
        column.meaning.assigned = None;
    }
    column
}

/// The heading's [`doubtful_factor`], unless the user has stated the column's unit.
pub(super) fn unanswered_factor(heading: &str, meaning: &Meaning) -> Option<String> {
    let has_unit = meaning.has_assigned_unit();
    let is_number = matches!(meaning.field.measure(), Some(Measure::Count | Measure::Money));
    if is_number && !has_unit && !meaning.unit.scales() { doubtful_factor(heading) } else { None }
}

/// The unit that the recognised words of an unknown heading state.
fn unit_in(heading: &str, measure: Measure) -> Unit {
    let text = normalized_with_codes(heading);
    let mut phrases = text.split(PUNCTUATION).map(str::trim);
    let name = phrases.next().unwrap_or_default();

    let mut unit = Unit::default();
    unit.add_name(measure, name);
    for phrase in phrases {
        unit.add_phrase(measure, phrase);
    }
    unit
}
