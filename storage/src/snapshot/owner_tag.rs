//! The owner tag at the end of a stored snapshot file.
//!
//! ```text
//! tag      cluster id, node id u64, length of the cluster id u32,
//!          checksum u32 of the preceding tag bytes, "QIANGOWN"
//! ```
//! Integers are little-endian, and the checksum is CRC-32C. A snapshot is sent to other nodes
//! without its tag, and the receiver appends its own. Adding or removing the tag does not change
//! the rest of the file.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::directory::owner::Owner;

const MAGIC: &[u8; 8] = b"QIANGOWN";
/// The bytes that follow the cluster id: node id, length, checksum and magic.
const FIXED_BYTES: usize = 8 + 4 + 4 + 8;
/// The maximum size of a tag, so that a damaged length cannot cause a huge allocation.
pub(super) const TAG_BYTES_MAX: usize = 4096;

fn encode(owner: &Owner) -> Vec<u8> {
    let mut tag = owner.cluster_id.clone().into_bytes();
    let length = u32::try_from(tag.len()).expect("a cluster's id is short");
    tag.extend_from_slice(&owner.node_id.to_le_bytes());
    tag.extend_from_slice(&length.to_le_bytes());
    tag.extend_from_slice(&crc32c::crc32c(&tag).to_le_bytes());
    tag.extend_from_slice(MAGIC);
    tag
}

/// Parses the tag at the end of `bytes`. Returns the owner and the tag's length.
pub(super) fn parse(bytes: &[u8]) -> Option<(Owner, usize)> {
    let (rest, magic) = bytes.split_last_chunk::<8>()?;
    let (rest, checksum) = rest.split_last_chunk::<4>()?;
    let (_, length) = rest.split_last_chunk::<4>()?;
    let length = u32::from_le_bytes(*length) as usize;

    let checked = &rest[rest.len().checked_sub(length.checked_add(8 + 4)?)?..];
    if magic != MAGIC || crc32c::crc32c(checked) != u32::from_le_bytes(*checksum) {
        return None;
    }

    let (cluster_id, rest) = checked.split_at(length);
    let owner = Owner {
        cluster_id: String::from_utf8(cluster_id.to_vec()).ok()?,
        node_id: u64::from_le_bytes(*rest.first_chunk()?),
    };
    Some((owner, length + FIXED_BYTES))
}

/// Reads a file's tag. Returns the owner, if there is a tag, and the file's length without the tag.
pub(super) fn read(file: &File) -> io::Result<(Option<Owner>, u64)> {
    let length = file.metadata()?.len();
    let from = length.saturating_sub(TAG_BYTES_MAX as u64);
    let mut end = vec![0; usize::try_from(length - from).unwrap_or(TAG_BYTES_MAX)];
    file.read_exact_at(&mut end, from)?;

    Ok(match parse(&end) {
        Some((owner, bytes)) => (Some(owner), length - bytes as u64),
        None => (None, length),
    })
}

/// Durably replaces everything after the first `snapshot_bytes` of a file with the owner's tag.
pub(crate) fn put(path: &Path, snapshot_bytes: u64, owner: &Owner) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    file.set_len(snapshot_bytes)?;
    file.write_all_at(&encode(owner), snapshot_bytes)?;
    file.sync_all()
}

/// Appends the owner's tag and returns its length.
pub(super) fn append(file: &mut impl Write, owner: &Owner) -> io::Result<u64> {
    let tag = encode(owner);
    file.write_all(&tag)?;
    Ok(tag.len() as u64)
}
