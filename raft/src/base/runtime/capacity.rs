//! Randomly shrinks capacity limits in a simulation. The simulation would otherwise never reach
//! these limits, and could not test the behaviour there.
//!
//! Invariant: outside a simulation, every limit keeps its value.

use std::ops::RangeInclusive;

use rand::RngExt;

use super::{Random, is_simulated};

/// A limit is shrunk with a probability of one in this number.
const SMALL_CAPACITY_ONE_IN: u32 = 3;
/// The range of a shrunk limit. All parts of a simulated cart arrive together, so the minimum must
/// be large enough for them.
const SMALL_CAPACITY: RangeInclusive<usize> = 3..=8;

/// The capacity to use for `limit`.
pub(crate) fn capacity(limit: usize) -> usize {
    if is_simulated() && Random.random_range(0..SMALL_CAPACITY_ONE_IN) == 0 {
        Random.random_range(SMALL_CAPACITY).min(limit)
    } else {
        limit
    }
}
