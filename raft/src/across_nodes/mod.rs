//! What is put together from several nodes: flows, and the states of promotions.

pub mod backfill;
pub mod flows;
pub mod promotion_states;
pub mod timeline;
