//! Reads that may involve several nodes: flows, promotion states and timelines.

pub mod backfill;
pub mod flows;
pub mod promotion_states;
pub mod timeline;
