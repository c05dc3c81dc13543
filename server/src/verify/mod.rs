//! Checks that every promotion's counters equal the sum of its flows, on a running node (`online`)
//! or in the data directory of a stopped one (`offline`), and rebuilds the counters from the flows.

mod change;
pub(crate) mod drift;
pub(crate) mod offline;
pub(crate) mod online;
mod revenue;
pub(crate) mod states;
mod tally;
