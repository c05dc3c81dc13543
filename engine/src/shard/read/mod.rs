//! Views of a shard: searches, published counters, the digest and snapshots.

mod compare;
pub(super) mod digest;
pub(super) mod find_orders;
pub(super) mod published;
pub(super) mod snapshot;
mod whole_orders;
