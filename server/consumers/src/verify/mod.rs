//! Checks that every promotion's counters equal the sum of its flows, on a running node (`online`)
//! or in the data directory of a stopped one (`offline`), and rebuilds the counters from the flows.

mod change;
pub mod drift;
pub mod offline;
pub mod online;
mod revenue;
pub mod states;
mod tally;
