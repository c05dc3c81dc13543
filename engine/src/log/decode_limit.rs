//! Bounds the memory that a reader needs for one change set.
//!
//! Invariant: no log entry that a leader writes reaches the limit.

use crate::codec::DecodeError;
use crate::limits::ENTRY_RECORDS_MAX;

/// The most records that a reader decodes from one change set at once, and the most order details
/// of one shard. The length does not bound the memory, because a short record of one byte can
/// decode to hundreds of bytes.
pub(super) const DECODED_RECORDS_MAX: usize = 1 << 16;

const _: () = assert!(2 * ENTRY_RECORDS_MAX <= DECODED_RECORDS_MAX);

pub(super) fn too_many_records() -> DecodeError {
    let reason = "the change set has more records than a log entry can hold";
    DecodeError::Malformed(bincode::error::DecodeError::Other(reason))
}
