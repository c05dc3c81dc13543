//! Bounds the report on a table. A sample or a problem is about a hundred times as large as a short
//! cell, so the size of the file does not bound them.
//!
//! Invariant: a shortened row keeps its first problem and one sample of each kind of unread
//! content, and every unread column keeps its first value.

use std::collections::HashSet;

use crate::file::FileBounds;
use crate::{Row, Unread};

/// The memory that is allowed for one sample or problem and its JSON, in bytes.
const SAMPLE_BYTES: usize = 1024;

#[derive(Debug)]
pub(super) struct Samples {
    /// How many more samples and problems are reported in full.
    left: usize,
    /// The letters of the unread columns that have a sample.
    columns: HashSet<String>,
}

impl Samples {
    pub(super) fn new(bounds: FileBounds) -> Self {
        Samples { left: bounds.bytes / SAMPLE_BYTES, columns: HashSet::new() }
    }

    /// Counts the samples and problems of a row, and drops most of them if there are too many.
    pub(super) fn shorten(&mut self, row: &mut Row) {
        self.left = self.left.saturating_sub(row.unread.len() + row.problems.len());

        let mut kinds = Vec::new();
        row.unread.retain(|unread| {
            let is_first_of_kind = !kinds.contains(&unread.code);
            kinds.push(unread.code);
            self.is_first_of_column(unread) || is_first_of_kind || self.left > 0
        });
        row.unread.shrink_to_fit();

        if self.left == 0 {
            row.problems.truncate(1);
            row.problems.shrink_to_fit();
        }
    }

    fn is_first_of_column(&mut self, unread: &Unread) -> bool {
        let (Some(cell), Some(_)) = (&unread.cell, &unread.heading) else {
            return false;
        };
        let letters = cell.trim_end_matches(char::is_numeric);
        self.columns.insert(letters.to_owned())
    }
}
