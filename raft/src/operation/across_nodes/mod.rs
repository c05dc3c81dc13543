//! Reads that may involve several nodes: the change feed, flows, promotion states and timelines.
//! Each kind of read is a type that lists the state it can touch.

pub mod backfill;
pub mod entries;
mod erasure;
pub mod feed;
pub mod flows;
pub mod leader_reads;
pub mod promotion_states;
pub mod redis_addresses;
pub mod stale_reads;
pub mod timeline;
