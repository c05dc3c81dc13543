//! The log segment format. A segment holds consecutive committed entries of the sales log, and the
//! versions of the cluster configuration that were written meanwhile. A backup and the segments
//! after it give the state at any later point.
//!
//! ```text
//! "QIANGLOG", version u32, length u64, the encoded `Segment`, checksum u32
//! ```
//! Integers are little-endian. The checksum is the CRC-32C of everything before it.
//!
//! Invariant: a segment omits the change sets that replicas skip. So each change set in a segment
//! has the id of the previous one as its predecessor. A different predecessor proves that the
//! change set comes from another log.

use bytes::Bytes;
use qiang_engine::change::{ChangeEvent, OrderEventKind, events_in};
use qiang_engine::order::ReturnReason;
use qiang_engine::{ChangeSet, ChangeSetId, UnixMs, codec, protocol};
use serde::{Deserialize, Serialize};

use super::format::{BackupError, damaged};
use crate::base::cluster::state::ConfigVersion;

const MAGIC: &[u8; 8] = b"QIANGLOG";

/// The format version that is written, and the newest that can be read.
const VERSION: u32 = 1;

/// Bytes before the encoded segment: the magic bytes, the version and the length.
const HEAD_BYTES: usize = 8 + 4 + 8;

const CHECKSUM_BYTES: usize = 4;

/// The last sales log entry and the last configuration version that a backup or a segment includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogPosition {
    /// The index of the last log entry.
    pub index: u64,
    /// The last version of the configuration.
    pub config_version: u64,
}

impl LogPosition {
    /// Whether `other` includes everything up to this position.
    pub fn is_within(self, other: Self) -> bool {
        self.index <= other.index && self.config_version <= other.config_version
    }
}

/// One committed entry of the sales log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentEntry {
    pub term: u64,
    /// The leader of that term.
    pub leader: u64,
    /// The encoded change set. `None` if the entry changes no shard.
    pub change_set: Option<Bytes>,
}

/// Everything that was committed between two positions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// The id of the change feed that the entries belong to.
    pub history: String,
    /// The position just before the segment.
    pub after: LogPosition,
    /// The protocol of the cluster, which a reader of the change sets must support.
    pub protocol: u16,
    /// The time at which the segment was up to date with the leader's log. `None` if the segment
    /// ends before the end of that log.
    pub current_at: Option<UnixMs>,
    /// The versions of the configuration after `after`, oldest first.
    pub configs: Vec<ConfigVersion>,
    /// The entries after `after`, without gaps.
    pub entries: Vec<SegmentEntry>,
}

impl Segment {
    /// The position that the segment reaches.
    pub fn end(&self) -> LogPosition {
        let newest = self.configs.last();
        LogPosition {
            index: self.after.index.saturating_add(self.entries.len() as u64),
            config_version: newest.map_or(self.after.config_version, |config| config.version),
        }
    }

    /// The encoded change sets after the log index `after`, each with its index.
    pub fn change_sets_after(&self, after: u64) -> impl Iterator<Item = (u64, &Bytes)> {
        (self.after.index.saturating_add(1)..=u64::MAX)
            .zip(&self.entries)
            .filter(move |(index, _)| *index > after)
            .filter_map(|(index, entry)| Some((index, entry.change_set.as_ref()?)))
    }

    /// Checks that the change sets after the log index `after` form a chain. The first must follow
    /// `previous`, if that is given. Returns the id of the last change set.
    ///
    /// # Errors
    /// A change set belongs to another log, or cannot be read.
    pub fn check_chain(
        &self,
        after: u64,
        mut previous: Option<ChangeSetId>,
    ) -> Result<Option<ChangeSetId>, BackupError> {
        for (index, bytes) in self.change_sets_after(after) {
            let (id, follows) =
                ChangeSet::peek(bytes).map_err(|error| unreadable(index, &error))?;
            if previous.is_some_and(|previous| previous != follows) {
                return Err(damaged(format!(
                    "log entry {index} does not follow the entry before it, so it is from another log"
                )));
            }
            previous = Some(id);
        }
        Ok(previous)
    }

    /// The time up to which the archive is complete once it has this segment. `None` if that time
    /// is unknown.
    ///
    /// # Errors
    /// A change set cannot be read.
    pub fn complete_until(&self) -> Result<Option<UnixMs>, BackupError> {
        if self.current_at.is_some() {
            return Ok(self.current_at);
        }
        last_event_at(&self.change_sets_after(0).collect::<Vec<_>>())
    }

    /// The bytes of the segment's file.
    pub fn encode(&self) -> Vec<u8> {
        let payload = codec::encode(self);

        let mut bytes = Vec::with_capacity(HEAD_BYTES + payload.len() + CHECKSUM_BYTES);
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&VERSION.to_le_bytes());
        bytes.extend_from_slice(&(payload.len() as u64).to_le_bytes());
        bytes.extend_from_slice(&payload);

        let checksum = crc32c::crc32c(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Verifies and decodes the output of [`Segment::encode`].
    ///
    /// # Errors
    /// See [`BackupError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, BackupError> {
        let truncated = || BackupError::CutShort { bytes: bytes.len() as u64 };
        let (magic, rest) = bytes.split_first_chunk().ok_or_else(truncated)?;
        if magic != MAGIC {
            return Err(damaged("it does not begin like a log segment"));
        }

        let (version, rest) = rest.split_first_chunk().ok_or_else(truncated)?;
        let (length, rest) = rest.split_first_chunk().ok_or_else(truncated)?;
        let (payload, checksum) = rest.split_last_chunk().ok_or_else(truncated)?;
        if (payload.len() as u64) < u64::from_le_bytes(*length) {
            return Err(truncated());
        }

        let covered = &bytes[..bytes.len() - CHECKSUM_BYTES];
        if crc32c::crc32c(covered) != u32::from_le_bytes(*checksum) {
            return Err(damaged("its content does not match its checksum"));
        }

        let found = u32::from_le_bytes(*version);
        if found > VERSION {
            return Err(BackupError::Newer { found });
        }

        let segment: Self = codec::decode(payload)
            .map_err(|error| damaged(format!("its content cannot be read: {error}")))?;
        if segment.protocol > protocol::NEWEST {
            let active = segment.protocol;
            return Err(BackupError::LaterProtocol { active });
        }
        Ok(segment)
    }
}

/// The time of the decisions in the change set of entry `index`. `None` if the change set has no
/// records.
pub(super) fn decided_at(index: u64, bytes: &[u8]) -> Result<Option<UnixMs>, BackupError> {
    let change_set = ChangeSet::decode(bytes).map_err(|error| unreadable(index, &error))?;
    Ok(change_set.records().map(|(_, record)| record.at()).max())
}

/// The time of the last event in these change sets. Bookkeeping records are not events.
pub(super) fn last_event_at(
    change_sets: &[(u64, impl AsRef<[u8]>)],
) -> Result<Option<UnixMs>, BackupError> {
    first_matching_at(change_sets.iter().rev(), |_| true)
}

/// The time of the first event other than an expiry, which happens even if no client uses the
/// cluster.
pub(super) fn first_use_at(
    change_sets: &[(u64, impl AsRef<[u8]>)],
) -> Result<Option<UnixMs>, BackupError> {
    first_matching_at(change_sets.iter(), |event| {
        let ChangeEvent::Order(order) = event else {
            return true;
        };
        match &order.kind {
            OrderEventKind::Returned { release, .. } => release.reason != ReturnReason::Expired,
            _ => true,
        }
    })
}

fn first_matching_at<'a, B: AsRef<[u8]> + 'a>(
    change_sets: impl Iterator<Item = &'a (u64, B)>,
    counts: fn(&ChangeEvent) -> bool,
) -> Result<Option<UnixMs>, BackupError> {
    for (index, bytes) in change_sets {
        let events = events_in(bytes.as_ref()).map_err(|error| unreadable(*index, &error))?;
        // The event's own time would not do, because a recovered payment has an earlier one.
        if events.iter().any(counts) {
            return decided_at(*index, bytes.as_ref());
        }
    }
    Ok(None)
}

pub(super) fn unreadable(index: u64, error: &codec::DecodeError) -> BackupError {
    damaged(format!("log entry {index} cannot be read: {error}"))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    fn id(seq: u64) -> ChangeSetId {
        ChangeSetId { write_session: 7, seq }
    }

    /// Entries 11 to 13, of which the second has no change set.
    pub(crate) fn example() -> Segment {
        let entry = |seq: Option<u64>| SegmentEntry {
            term: 3,
            leader: 2,
            change_set: seq.map(|seq| ChangeSet::of(id(seq), id(seq - 1), &[]).encode()),
        };
        Segment {
            history: "93f7".to_owned(),
            after: LogPosition { index: 10, config_version: 1 },
            protocol: 13,
            current_at: Some(UnixMs(1_800_000_000_500)),
            configs: vec![ConfigVersion {
                version: 2,
                at: UnixMs(1_800_000_000_000),
                document: r#"{"degraded":true}"#.to_owned(),
            }],
            entries: vec![entry(Some(5)), entry(None), entry(Some(6))],
        }
    }

    #[test]
    fn every_changed_byte_and_every_other_length_is_detected() {
        let bytes = example().encode();
        assert_eq!(Segment::decode(&bytes).unwrap(), example());
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(Segment::decode(&changed).is_err(), "byte {at}");
            let cut = Segment::decode(&bytes[..at]);
            assert!(matches!(cut, Err(BackupError::CutShort { .. })), "{at}");
        }
        assert!(Segment::decode(&[&bytes[..], &[0]].concat()).is_err());
    }

    #[test]
    fn a_segment_of_a_later_protocol_is_refused() {
        let mut segment = example();
        segment.protocol = protocol::NEWEST + 1;
        let decoded = Segment::decode(&segment.encode());
        assert!(matches!(decoded, Err(BackupError::LaterProtocol { .. })));
    }

    #[test]
    fn a_change_set_of_another_log_breaks_the_chain() {
        let segment = example();
        assert_eq!(segment.check_chain(10, Some(id(4))).unwrap(), Some(id(6)));
        assert_eq!(segment.check_chain(11, Some(id(5))).unwrap(), Some(id(6)));
        assert_eq!(segment.check_chain(13, Some(id(9))).unwrap(), Some(id(9)));
        let broken = segment.check_chain(10, Some(id(3))).unwrap_err();
        assert!(broken.to_string().contains("log entry 11"), "{broken}");
    }
}
