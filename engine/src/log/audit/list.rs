//! A list of audit records with a size limit. The records are stored encoded, in shared blocks, so
//! the list is compact and a reader's copy is cheap.
//!
//! Invariant: sequence numbers increase along the list, and only the oldest records are dropped.

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::codec::{self, DECODED_BYTES_MAX, DecodeError};
use crate::ids::UnixMs;

/// A block takes no more records once it has this many bytes. Blocks are small because an append
/// must copy the last block while a reader shares it.
const BLOCK_BYTES: usize = 32 << 10;

/// One change in an audit trail.
///
/// The order of the fields is the stored format (see [`crate::codec`]).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry<C> {
    /// Its position in the trail, starting at 1.
    pub seq: u64,
    pub at: UnixMs,
    /// The name of the token. `None` if the node had no tokens.
    pub by: Option<String>,
    pub change: C,
}

/// An audit record, or the reason why its block cannot be decoded.
pub type EntryResult<C> = Result<AuditEntry<C>, DecodeError>;

/// The order in which records are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// By ascending sequence number.
    OldestFirst,
    /// By descending sequence number.
    NewestFirst,
}

/// The newest records of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryList<C> {
    blocks: VecDeque<Arc<Block>>,
    #[serde(skip)]
    change: PhantomData<C>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Block {
    last_seq: u64,
    /// The records, each with its own version byte.
    bytes: Vec<u8>,
}

impl<C> Default for EntryList<C> {
    fn default() -> Self {
        EntryList { blocks: VecDeque::new(), change: PhantomData }
    }
}

impl<C: Serialize + DeserializeOwned> EntryList<C> {
    /// The sequence number of the newest record, or 0 if there is none.
    pub fn last_seq(&self) -> u64 {
        self.blocks.back().map_or(0, |block| block.last_seq)
    }

    /// Appends an audit record. Drops the oldest blocks while the full blocks exceed `bytes_max`.
    pub fn push(&mut self, entry: &AuditEntry<C>, bytes_max: usize) {
        let is_full = |block: &Arc<Block>| block.bytes.len() >= BLOCK_BYTES;
        if self.blocks.back().is_none_or(is_full) {
            let mut bytes: usize = self.blocks.iter().map(|block| block.bytes.len()).sum();
            while bytes > bytes_max
                && let Some(oldest) = self.blocks.pop_front()
            {
                bytes -= oldest.bytes.len();
            }
            self.blocks.push_back(Arc::default());
        }

        let block = Arc::make_mut(self.blocks.back_mut().expect("a block was just ensured"));
        block.last_seq = entry.seq;
        block.bytes.extend(codec::encode(entry));
        if block.bytes.len() >= BLOCK_BYTES {
            block.bytes.shrink_to_fit();
        }
    }

    /// `NewestFirst` yields the records up to and including `seq`. `OldestFirst` yields the records
    /// after `seq`.
    pub fn entries(&self, seq: u64, direction: Direction) -> impl Iterator<Item = EntryResult<C>> {
        let split = self.blocks.partition_point(|block| block.last_seq <= seq);
        let mut blocks = match direction {
            Direction::OldestFirst => self.blocks.range(split..),
            Direction::NewestFirst => self.blocks.range(..self.blocks.len().min(split + 1)),
        };
        let blocks = std::iter::from_fn(move || match direction {
            Direction::OldestFirst => blocks.next(),
            Direction::NewestFirst => blocks.next_back(),
        });

        let is_wanted = move |entry: &EntryResult<C>| match entry {
            Ok(entry) => (entry.seq > seq) == (direction == Direction::OldestFirst),
            Err(_) => true,
        };
        blocks.flat_map(move |block| block.decode(direction)).filter(is_wanted)
    }
}

impl Block {
    fn decode<C: DeserializeOwned>(&self, direction: Direction) -> Vec<EntryResult<C>> {
        let mut entries = Vec::new();
        let mut rest = self.bytes.as_slice();
        while !rest.is_empty() {
            match codec::decode_front::<DECODED_BYTES_MAX, _>(rest) {
                Ok((entry, later)) => {
                    entries.push(Ok(entry));
                    rest = later;
                }
                Err(error) => return vec![Err(error)],
            }
        }

        if direction == Direction::NewestFirst {
            entries.reverse();
        }
        entries
    }
}

/// Merges two sequences and keeps the order of each. An error is yielded as soon as it is reached.
pub fn merge<T, E>(
    left: impl Iterator<Item = Result<T, E>>,
    right: impl Iterator<Item = Result<T, E>>,
    is_first: impl Fn(&T, &T) -> bool,
) -> impl Iterator<Item = Result<T, E>> {
    let (mut left, mut right) = (left.peekable(), right.peekable());
    std::iter::from_fn(move || {
        let takes_left = match (left.peek(), right.peek()) {
            (Some(Ok(left)), Some(Ok(right))) => is_first(left, right),
            (None, _) | (_, Some(Err(_))) => false,
            (Some(_), _) => true,
        };
        if takes_left { left.next() } else { right.next() }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A list of records of 1 KiB with the even sequence numbers up to 400.
    fn list(bytes_max: usize) -> EntryList<String> {
        let mut list = EntryList::default();
        for seq in (2..=400).step_by(2) {
            let entry = AuditEntry { seq, at: UnixMs(seq), by: None, change: "x".repeat(1024) };
            list.push(&entry, bytes_max);
        }
        list
    }

    fn seqs(list: &EntryList<String>, seq: u64, direction: Direction) -> Vec<u64> {
        let entries = list.entries(seq, direction);
        entries.map(|entry| entry.unwrap().seq).collect()
    }

    #[test]
    fn a_read_continues_at_any_position_in_both_directions() {
        let list = list(usize::MAX);
        for seq in [0, 1, 2, 63, 64, 65, 66, 128, 399, 400, u64::MAX] {
            let (mut older, newer): (Vec<_>, Vec<_>) =
                (2..=400).step_by(2).partition(|other| *other <= seq);
            older.reverse();
            assert_eq!(seqs(&list, seq, Direction::OldestFirst), newer, "{seq}");
            assert_eq!(seqs(&list, seq, Direction::NewestFirst), older, "{seq}");
        }
    }

    #[test]
    fn a_full_list_drops_only_its_oldest_entries() {
        let kept = seqs(&list(100 << 10), 0, Direction::OldestFirst);
        // Three full blocks of 32 records, and the last block.
        assert_eq!(kept, (194..=400).step_by(2).collect::<Vec<_>>());
    }

    #[test]
    fn a_damaged_block_is_reported() {
        let mut list = list(usize::MAX);
        Arc::make_mut(&mut list.blocks[1]).bytes.pop();
        let read = merge(std::iter::empty(), list.entries(0, Direction::OldestFirst), |_, _| true);
        assert!(read.collect::<Result<Vec<_>, _>>().is_err());
    }
}
