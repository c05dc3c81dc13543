//! Whether a record is applied or reverted. Most records use one function for both, so that the two
//! stay exact inverses.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Apply,
    Revert,
}

impl Direction {
    /// Given the values before and after a record, returns the current one and the one to set.
    pub(crate) fn orient<T>(self, before: T, after: T) -> (T, T) {
        match self {
            Direction::Apply => (before, after),
            Direction::Revert => (after, before),
        }
    }

    /// Like [`Direction::orient`], but returns only the value to set.
    pub(crate) fn target<T>(self, before: T, after: T) -> T {
        self.orient(before, after).1
    }

    /// `amount` when the record is applied, and its negation when the record is reverted.
    pub(crate) fn signed(self, amount: i64) -> i64 {
        match self {
            Direction::Apply => amount,
            Direction::Revert => -amount,
        }
    }
}
