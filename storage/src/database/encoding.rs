//! The on-disk format of keys and values.
//!
//! Invariant: every value starts with a checksum over its key and its payload. This detects a value
//! that is damaged, truncated or stored under the wrong key.

use std::fmt;
use std::fmt::Write as _;

/// The number of groups: sixteen shard logs, plus the meta group. Each gets its column family when
/// the directory is created.
pub const GROUPS_MAX: u16 = 17;

/// A Raft group: 0 is the log of all shards, and 16 is the meta group. 1 to 15 are legacy shard
/// logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(pub u16);

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The kinds of metadata stored for each group. The numbers are part of the keys on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum MetaKind {
    /// The index of the first stored entry.
    First = 1,
    /// The last index that Raft has purged, followed by Raft's opaque marker for that entry.
    Floor = 2,
    /// The last saved vote, as opaque bytes.
    Vote = 3,
    /// The last index saved as committed, followed by Raft's opaque marker for that entry.
    Committed = 4,
    /// A range of entries that the node never received, because it installed a snapshot instead.
    /// The key holds the first index, and the value holds the last.
    Gap = 5,
    /// The group's last position before it left this node, as opaque bytes. Only older versions
    /// write it.
    Tombstone = 6,
}

impl MetaKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::First => "first index",
            Self::Floor => "floor",
            Self::Vote => "vote",
            Self::Committed => "committed index",
            Self::Gap => "gap list",
            Self::Tombstone => "tombstone",
        }
    }
}

/// The size of the checksum that precedes every payload.
pub(crate) const CHECKSUM_BYTES: usize = 4;

/// The key of an entry: `(group, index)` in big-endian, so that a group's entries sort in order.
pub(crate) fn log_key(group: GroupId, index: u64) -> [u8; 10] {
    let mut key = [0; 10];
    key[..2].copy_from_slice(&group.0.to_be_bytes());
    key[2..].copy_from_slice(&index.to_be_bytes());
    key
}

/// Parses the key of an entry. Returns `None` for any other key.
pub(crate) fn parse_log_key(key: &[u8]) -> Option<(GroupId, u64)> {
    let (group, index) = key.split_first_chunk::<2>()?;
    let index: [u8; 8] = index.try_into().ok()?;
    Some((GroupId(u16::from_be_bytes(*group)), u64::from_be_bytes(index)))
}

/// The key of a metadata value: `(group, kind)`. A gap's key also has the gap's first index.
pub(crate) fn meta_key(group: GroupId, kind: MetaKind) -> [u8; 3] {
    let [a, b] = group.0.to_be_bytes();
    [a, b, kind as u8]
}

/// Parses the group and the kind number of a metadata key. Returns `None` if the key belongs to no
/// group.
pub(crate) fn parse_meta_key(key: &[u8]) -> Option<(GroupId, u8)> {
    let (group, rest) = key.split_first_chunk::<2>()?;
    Some((GroupId(u16::from_be_bytes(*group)), *rest.first()?))
}

/// The key of a gap that begins at `first`.
pub(crate) fn gap_key(group: GroupId, first: u64) -> [u8; 11] {
    let mut key = [0; 11];
    key[..3].copy_from_slice(&meta_key(group, MetaKind::Gap));
    key[3..].copy_from_slice(&first.to_be_bytes());
    key
}

fn checksum(key: &[u8], payload: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(key), payload)
}

/// Replaces the content of `out` with the checksum and `payload`. The caller reuses one buffer for
/// all entries.
pub(crate) fn encode_value_into(out: &mut Vec<u8>, key: &[u8], payload: &[u8]) {
    out.clear();
    out.extend_from_slice(&checksum(key, payload).to_le_bytes());
    out.extend_from_slice(payload);
}

/// Verifies a stored value's checksum and returns its payload.
///
/// # Errors
/// A description of the damage.
pub(crate) fn decode_value<'a>(key: &[u8], stored: &'a [u8]) -> Result<&'a [u8], String> {
    let Some((expected, payload)) = stored.split_first_chunk::<CHECKSUM_BYTES>() else {
        return Err(format!("the value has {} bytes, fewer than its checksum", stored.len()));
    };

    let expected = u32::from_le_bytes(*expected);
    let found = checksum(key, payload);
    if found == expected {
        Ok(payload)
    } else {
        Err(format!("checksum {found:08x} does not match the stored {expected:08x}"))
    }
}

/// Encodes an index followed by opaque bytes. The last purged index and the committed index use
/// this format.
pub(crate) fn index_and_marker(index: u64, marker: &[u8]) -> Vec<u8> {
    let mut payload = Vec::with_capacity(8 + marker.len());
    payload.extend_from_slice(&index.to_be_bytes());
    payload.extend_from_slice(marker);
    payload
}

/// Decodes the result of [`index_and_marker`].
pub(crate) fn parse_index_and_marker(payload: &[u8]) -> Option<(u64, &[u8])> {
    let (index, marker) = payload.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*index), marker))
}

/// Formats bytes in hex, as RocksDB's tools do.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::from("0x"), |mut text, byte| {
        write!(text, "{byte:02X}").expect("writing to a string cannot fail");
        text
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_by_group_then_index() {
        let keys = [(0, 0), (0, 1), (0, 256), (0, u64::MAX), (1, 0), (16, 5), (256, 0)];
        let encoded: Vec<_> =
            keys.iter().map(|&(group, index)| log_key(GroupId(group), index)).collect();
        assert!(encoded.is_sorted());
        for (key, (group, index)) in encoded.iter().zip(keys) {
            assert_eq!(parse_log_key(key), Some((GroupId(group), index)));
        }
        assert_eq!(parse_log_key(&[0; 9]), None);
    }

    #[test]
    fn a_value_is_bound_to_its_key_and_to_every_bit() {
        let key = log_key(GroupId(3), 7);
        let mut stored = Vec::new();
        encode_value_into(&mut stored, &key, b"payload");
        assert_eq!(decode_value(&key, &stored), Ok(&b"payload"[..]));
        assert!(decode_value(&log_key(GroupId(3), 8), &stored).is_err());
        for bit in 0..stored.len() * 8 {
            let mut damaged = stored.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(decode_value(&key, &damaged).is_err(), "bit {bit}");
        }
        assert!(decode_value(&key, &stored[..3]).is_err());
        assert_eq!(hex(&key), "0x00030000000000000007");
    }
}
