//! Views of a shard: orders, responses, searches, published counters, the digest and snapshots.

mod answers;
mod compare;
pub(super) mod digest;
pub(super) mod find_orders;
mod newest_orders;
pub(super) mod order;
pub(super) mod prefetch;
pub(super) mod published;
pub(super) mod snapshot;
mod whole_orders;
