//! Chooses the column that each field is read from.

use super::field::Field;
use super::locate::{Heading, HeadingRows};
use super::mapping::{Mapping, is_same_heading};
use super::names::Meaning;
use super::{Column, Table};
use crate::sheets::cell::time::shape;
use crate::sheets::error::SheetError;
use crate::sheets::file::{column_letters, parse_cell_name};

/// The result of [`select`], apart from the columns that it adds to the table.
#[derive(Debug, Default)]
pub(super) struct Selection {
    /// The columns that the user has told the importer to leave out.
    pub(super) ignored: Vec<u32>,
    /// Pairs of columns that have an equal claim to one field. The first of each pair is in the
    /// table.
    pub(super) ties: Vec<(u32, u32)>,
}

/// Fills `table.columns`: first with the user's assignments, then by the names of the headings.
pub(super) fn select(
    header: &HeadingRows,
    mapping: &Mapping,
    table: &mut Table<'_>,
) -> Result<Selection, SheetError> {
    let mut selection = Selection::default();
    for name in &mapping.ignored_columns {
        let headings = named(header, name, "ignore_column")?;
        selection
            .ignored
            .extend(headings.iter().map(|heading| heading.at));
    }
    assign(header, mapping, &selection.ignored, table)?;
    let is_free =
        |heading: &&Heading| !selection.ignored.contains(&heading.at) && !table.reads(heading.at);
    let free: Vec<&Heading> = header.headings.iter().filter(is_free).collect();
    let named = |heading: &&Heading| Some(Column::new(heading, heading.meaning.clone()?));
    let mut candidates: Vec<Column> = free.iter().filter_map(named).collect();
    candidates.sort_by_key(|column| (column.meaning.rank, !column.meaning.is_understood()));
    let mut others = Vec::new();
    for column in candidates {
        match table.column(column.meaning.field) {
            None => table.columns.push(column),
            Some(_) => others.push(column),
        }
    }
    pair_date_and_clock((Field::StartDay, Field::Start), &free, table);
    pair_date_and_clock((Field::EndDay, Field::End), &free, table);
    for mut column in others {
        let Some(read) = table
            .column(column.meaning.field)
            .filter(|_| !table.reads(column.at))
        else {
            continue;
        };
        if !read.is_assigned && read.meaning.rank == column.meaning.rank {
            selection.ties.push((read.at, column.at));
        } else if column.meaning.field == Field::Price
            && column.meaning.is_generic()
            && read.is_specific()
            && table.column(Field::OriginalPrice).is_none()
        {
            // Next to 秒杀价, 售价 is the regular price.
            column.meaning.field = Field::OriginalPrice;
            table.columns.push(column);
        }
    }
    if let (None, Some(product)) = (table.column(Field::Id), table.column(Field::Skus)) {
        let mut id = product.clone();
        id.meaning.field = Field::Id;
        table.columns.push(id);
    }
    // Problems are reported from left to right.
    table.columns.sort_by_key(|column| column.at);
    Ok(selection)
}

fn assign(
    header: &HeadingRows,
    mapping: &Mapping,
    ignored: &[u32],
    table: &mut Table<'_>,
) -> Result<(), SheetError> {
    let invalid = |reason| {
        Err(SheetError::InvalidMapping {
            parameter: "column",
            reason,
        })
    };
    for assignment in &mapping.columns {
        let name = &assignment.column;
        let [heading] = named(header, name, "column")?[..] else {
            return invalid(format!(
                "several columns have the heading {name:?}: use a column letter"
            ));
        };
        if ignored.contains(&heading.at) {
            return invalid(format!("the column {name:?} is both mapped and ignored"));
        }
        let column = Column::new(heading, assignment.meaning.assigned_to(&heading.text));
        table.columns.push(Column {
            is_assigned: true,
            ..column
        });
    }
    Ok(())
}

/// The columns with the heading `name`, or else the column with that letter or heading cell.
fn named<'a>(
    header: &'a HeadingRows,
    name: &str,
    parameter: &'static str,
) -> Result<Vec<&'a Heading>, SheetError> {
    let all = header.headings.iter();
    let has_name = |heading: &&Heading| {
        let mut texts = [&heading.text, &heading.own_text].into_iter();
        texts.any(|text| !text.is_empty() && is_same_heading(name, text))
    };
    let mut found: Vec<&Heading> = all.clone().filter(has_name).collect();
    if let (true, Some((at, _))) = (found.is_empty(), parse_cell_name(name.trim())) {
        found.extend(all.clone().find(|heading| heading.at == at));
    }
    if found.is_empty() {
        let list = all.map(|heading| format!("{} ({})", column_letters(heading.at), heading.text));
        let list = list.collect::<Vec<_>>().join(", ");
        let reason = format!("the table has no column {name:?}; its columns are {list}");
        return Err(SheetError::InvalidMapping { parameter, reason });
    }
    Ok(found)
}

/// Handles a time that is split over two columns whose headings do not say which is the date: one
/// has only dates, and the other only times of day. The second column either names the same field,
/// as 场次 next to 活动时间 does, or has no heading and is directly to the right.
fn pair_date_and_clock((date, time): (Field, Field), free: &[&Heading], table: &mut Table<'_>) {
    let Some(first) = table
        .column(time)
        .filter(|_| table.column(date).is_none())
        .cloned()
    else {
        return;
    };
    let has_only = |at, test: fn(&str) -> bool| {
        table.values(at).next().is_some() && table.values(at).all(test)
    };
    let partner = |heading: &&Heading| -> Option<(Column, bool)> {
        let meaning: &Meaning = match &heading.meaning {
            _ if table.reads(heading.at) => return None,
            Some(meaning) if meaning.field == time => meaning,
            None if heading.text.is_empty() && heading.at == first.at + 1 => &first.meaning,
            _ => return None,
        };
        let is_pair = |date, clock| {
            has_only(date, shape::is_date_only) && has_only(clock, shape::is_clock_only)
        };
        let is_clock = is_pair(first.at, heading.at);
        (is_clock || is_pair(heading.at, first.at))
            .then(|| (Column::new(heading, meaning.clone()), is_clock))
    };
    let Some((second, second_is_clock)) = free.iter().find_map(partner) else {
        return;
    };
    let date_at = if second_is_clock { first.at } else { second.at };
    table.columns.push(second);
    for column in table
        .columns
        .iter_mut()
        .filter(|column| column.at == date_at)
    {
        column.meaning.field = date;
    }
}
