//! Recognises total and subtotal rows by their label and their quantity.

use qiang_api::fields::Field;

use super::RowReader;
use crate::cell;

/// The running sums of the promotions read so far.
#[derive(Debug, Default)]
pub(super) struct Totals {
    all: u64,
    /// The sum since the last subtotal row.
    group: u64,
    promotions: usize,
    /// The smallest number of filled cells in any promotion row so far.
    cells_min: Option<usize>,
}

impl Totals {
    /// Whether the row is a total row, which is skipped. It must have a label such as "Total". Its
    /// quantity must also equal the sum of all promotions so far, or of those since the last
    /// subtotal.
    pub(super) fn skip(&mut self, row: &RowReader<'_>, quantity: Option<u64>) -> bool {
        let id = row.given(Field::Id).map(|(text, _)| text);
        let has_label = match id {
            Some(id) if cell::is_total(id) => true,
            // An id such as 爆款汇总 merely contains a total label. If the row has a start time, it
            // is a promotion.
            Some(id) => is_label(id) && !has_start(row),
            None => row.cells.filled.iter().any(|(_, text)| is_label(text)),
        };

        let is_total = has_label && self.is_sum(quantity);
        if is_total {
            self.group = 0;
        }
        is_total
    }

    /// Adds a promotion row to the sums, and returns whether the row might really be a total. There
    /// are two signs of that. One is an id that contains a label such as "Total". The other is a
    /// quantity that equals a running sum, in a row with fewer filled cells than any promotion
    /// above it. A row with a start time is never a total.
    pub(super) fn add(&mut self, row: &RowReader<'_>, quantity: Option<u64>) -> bool {
        let cells = row.cells.filled.len();
        let is_suspect = row.given(Field::Id).is_some_and(|(id, _)| is_label(id))
            || self.promotions > 1 && self.is_sum(quantity) && Some(cells) < self.cells_min;

        self.all += quantity.unwrap_or(0);
        self.group += quantity.unwrap_or(0);
        self.cells_min = Some(self.cells_min.map_or(cells, |min| min.min(cells)));
        self.promotions += 1;
        is_suspect && !has_start(row)
    }

    fn is_sum(&self, quantity: Option<u64>) -> bool {
        quantity.is_some_and(|units| units == self.all || units == self.group)
    }
}

fn has_start(row: &RowReader<'_>) -> bool {
    row.given(Field::Start).or(row.given(Field::StartDay)).is_some()
}

fn is_label(text: &str) -> bool {
    cell::unguarded(text).is_none() && cell::mentions_total(text)
}
