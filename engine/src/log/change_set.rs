//! A change set: the records that the sequencer accepted in one batch of commands. It becomes one
//! log entry.
//!
//! Each change set carries its own id and the id of the change set decided just before it. Every
//! replica skips a change set unless its predecessor was the last one applied. This matters when
//! Raft rejects one proposal and accepts the next in the same term. The second one depends on
//! changes that were never committed.
//!
//! The records of each shard are stored together, so a reader of one shard can skip the others.
//! Order details and audit marks are in separate sections. Replicas append the marks to the audit
//! trail. They skip the details, which only the change feed needs.
//!
//! The records of a purchase and their details have a long and a short `Encoding`. Both decode to
//! the same values at the same positions.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec::{self, DecodeError};
use crate::ids::{PromotionId, ShardIndex, UnixMs};
use crate::limits::BATCH_RECORDS_MAX;
use crate::log::audit::{AuditMark, MarkContent};
use crate::log::decode_limit::{DECODED_RECORDS_MAX, too_many_records};
use crate::log::details::{DetailsWriter, NewDetails, OrderDetails, decode_details};
use crate::log::record::{ByteReader, FlowRecord, PurchaseReader, ShortWriter};
use crate::protocol;

/// Identifies one change set. Each write session has a random id, so a change set id never repeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct ChangeSetId {
    /// The id of the write session. It is 0 only before the first change set has been applied.
    pub write_session: u64,
    /// Increases within the session. Its low bits are the [position](Self::position), and its high
    /// bits count the [client changes](Self::client_changes).
    pub seq: u64,
}

/// The bits of [`ChangeSetId::seq`] that hold the position. An overflow carries into the count of
/// client changes. That keeps the ids unique, and miscounts one change in a million log entries.
const POSITION_BITS: u32 = 20;

impl ChangeSetId {
    /// The id of the change set that follows this one, and has this many client changes.
    #[must_use]
    pub fn next(self, write_session: u64, client_changes: u64) -> Self {
        let mut seq = self.seq;
        if write_session != self.write_session {
            seq -= self.position();
        }
        let seq = seq.wrapping_add((client_changes << POSITION_BITS) + 1);
        ChangeSetId { write_session, seq }
    }

    /// The change set's number within its session, starting at 1.
    pub fn position(self) -> u64 {
        self.seq % (1 << POSITION_BITS)
    }

    /// How many changes from clients the log holds up to and including this change set. Cancels do
    /// not count, because a shop's own servers send them even when no buyer reaches the site.
    /// Nothing counts while the cluster waits for its take-over.
    pub fn client_changes(self) -> u64 {
        self.seq >> POSITION_BITS
    }
}

/// The records of one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeSet {
    pub change_set_id: ChangeSetId,
    /// The id of the change set decided just before it.
    pub prev_id: ChangeSetId,
    /// One section for each shard that has records.
    pub sections: Vec<ShardRecords>,
}

/// The records of one batch on one shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardRecords {
    pub shard_index: ShardIndex,
    /// The records, in the order they were decided.
    pub records: Vec<FlowRecord>,
}

impl ShardRecords {
    /// Encodes the records, each with the order details that it has in the change set `whole`.
    fn encode_with_details_from(&self, whole: &[u8]) -> Result<EncodedRecords, DecodeError> {
        let mut all_records =
            ChangeSet::records_of(self.shard_index, whole)?.into_iter().enumerate();
        let all_details: BTreeMap<usize, OrderDetails> =
            details_of(self.shard_index, whole)?.into_iter().collect();

        let mut encoded = EncodedRecords::default();
        for record in &self.records {
            let original = all_records.find(|(_, original)| original == record);
            if let Some(details) = original.and_then(|(position, _)| all_details.get(&position)) {
                codec::put(&encoded.count, &mut encoded.details);
                encoded.details_writer.put_long(details, &mut encoded.details);
            }
            encoded.push(record);
        }
        Ok(encoded)
    }
}

/// How the records of purchases and their order details are written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// Each has all its fields. Every node can read them.
    #[default]
    Long,
    /// Each leaves out the fields that repeat those of its predecessor.
    Short,
}

impl Encoding {
    /// The encoding that a cluster writes while it uses this protocol.
    pub(crate) fn of(protocol_version: u16) -> Self {
        if protocol_version >= protocol::SHORT_PURCHASES { Encoding::Short } else { Encoding::Long }
    }
}

/// The records of one shard. Its actor encodes each record when it accepts the change.
#[derive(Debug, Default)]
pub(crate) struct EncodedRecords {
    pub(crate) encoding: Encoding,
    count: usize,
    bytes: Vec<u8>,
    short_writer: ShortWriter,
    /// Pairs of a record's position and its order details.
    details: Vec<u8>,
    details_writer: DetailsWriter,
    audit: Vec<u8>,
}

impl EncodedRecords {
    /// The largest buffer that is kept for the next batch, in bytes. A larger buffer is freed.
    const KEPT_BYTES_MAX: usize = 256 << 10;

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(crate) fn push(&mut self, record: &FlowRecord) {
        self.count += 1;
        if self.encoding == Encoding::Long || !self.short_writer.put(record, &mut self.bytes) {
            codec::put(record, &mut self.bytes);
        }
    }

    /// Adds the details of a decision. The decision wrote the last `records` records of this shard.
    pub(crate) fn push_details(&mut self, records: usize, details: &NewDetails<'_>) {
        let out = &mut self.details;
        codec::put(&(self.count - records), out);
        if self.encoding == Encoding::Long || !self.details_writer.put_short(details, out) {
            self.details_writer.put_long(details, out);
        }
    }

    /// Adds the audit mark of a decision, and returns the mark's size in bytes. The decision wrote
    /// the last `records` records of this shard.
    pub(crate) fn push_audit(
        &mut self,
        records: usize,
        at: UnixMs,
        by: Option<String>,
        content: MarkContent,
    ) -> usize {
        let mark = AuditMark { records: self.count - records..self.count, at, by, content };
        let start = self.audit.len();
        codec::put(&mark, &mut self.audit);
        self.audit.len() - start
    }

    /// Adds those of `marks` that belong to these records, which are on `shard_index`.
    fn push_marks(&mut self, shard_index: ShardIndex, marks: &[(ShardIndex, AuditMark)]) {
        for (shard, mark) in marks {
            if *shard == shard_index && mark.records.start < self.count {
                codec::put(mark, &mut self.audit);
            }
        }
    }

    /// How much larger the long encoding would be, in bytes.
    fn omitted_bytes(&self) -> usize {
        self.short_writer.omitted_bytes + self.details_writer.omitted_bytes
    }

    pub(crate) fn clear(&mut self) {
        if self.is_empty() {
            return;
        }

        self.count = 0;
        self.short_writer = ShortWriter::default();
        self.details_writer = DetailsWriter::default();
        for buffer in [&mut self.bytes, &mut self.details, &mut self.audit] {
            buffer.clear();
            buffer.shrink_to(Self::KEPT_BYTES_MAX);
        }
    }
}

/// The maximum encoded size of a count of records or bytes in a change set, in bytes.
const COUNT_BYTES_MAX: usize = 5;

/// The encoding without details: a version byte, both change set ids, then each section as its
/// shard index, its length and its records.
const VERSION: u8 = 2;

/// Like [`VERSION`], but up to two more sections may follow a shard's records: one with order
/// details, and one with audit marks.
const VERSION_DETAILS: u8 = 3;

/// Like [`VERSION_DETAILS`], but some records or details are [short](Encoding::Short). After the
/// ids, the header says how many bytes those omit.
const VERSION_SHORT: u8 = 4;

/// Set in a section's shard index if the section holds order details.
const DETAILS_BIT: u8 = 0x80;

/// Set in a section's shard index if the section holds audit marks.
const AUDIT_BIT: u8 = 0x40;

/// The legacy encoding of a log with one shard: a version byte, both change set ids, then the
/// records.
const VERSION_ONE_SHARD: u8 = 1;

/// Size of the start of every header: the version and both change set ids, little-endian.
const HEADER_BYTES: usize = 1 + 32;

/// Size of a section's header: its shard index and the byte length of its records, little-endian.
const SECTION_HEADER_BYTES: usize = 1 + 4;

impl ChangeSet {
    /// Encodes the records in the long encoding.
    pub fn encode(&self) -> Bytes {
        self.encode_with(Encoding::Long)
    }

    /// Encodes this change set with the matching order details and audit marks from `whole`,
    /// another encoded change set. On each shard, this change set's records must be a prefix of the
    /// records in `whole`, apart from purges and other bookkeeping that it omits.
    pub fn encode_as_part_of(&self, whole: &[u8]) -> Result<Bytes, DecodeError> {
        Self::peek(whole)?;
        let marks = marks_in(whole)?;

        let mut encoded = Vec::new();
        for section in &self.sections {
            let mut part = section.encode_with_details_from(whole)?;
            part.push_marks(section.shard_index, &marks);
            encoded.push(part);
        }
        Ok(self.join_sections(&encoded))
    }

    pub(super) fn encode_with(&self, encoding: Encoding) -> Bytes {
        let encode = |section: &ShardRecords| {
            let mut encoded = EncodedRecords { encoding, ..EncodedRecords::default() };
            section.records.iter().for_each(|record| encoded.push(record));
            encoded
        };

        let encoded: Vec<EncodedRecords> = self.sections.iter().map(encode).collect();
        self.join_sections(&encoded)
    }

    /// `encoded` has the records of each of this change set's sections.
    fn join_sections(&self, encoded: &[EncodedRecords]) -> Bytes {
        let shards = self.sections.iter().map(|section| section.shard_index);
        Self::join(self.change_set_id, self.prev_id, shards.zip(encoded))
    }

    /// Builds a change set from these records. The records of each shard keep their order.
    pub fn of(
        change_set_id: ChangeSetId,
        prev_id: ChangeSetId,
        records: &[(ShardIndex, FlowRecord)],
    ) -> Self {
        let mut by_shard: BTreeMap<ShardIndex, Vec<FlowRecord>> = BTreeMap::new();
        for (shard, record) in records {
            by_shard.entry(*shard).or_default().push(record.clone());
        }

        let sections = by_shard
            .into_iter()
            .map(|(shard_index, records)| ShardRecords { shard_index, records })
            .collect();
        ChangeSet { change_set_id, prev_id, sections }
    }

    /// Joins the records that the shards have encoded into one encoded change set.
    pub(crate) fn join<'a>(
        change_set_id: ChangeSetId,
        prev_id: ChangeSetId,
        sections: impl Iterator<Item = (ShardIndex, &'a EncodedRecords)> + Clone,
    ) -> Bytes {
        let sections = sections.filter(|(_, records)| !records.is_empty());
        let mut bytes_max = HEADER_BYTES + COUNT_BYTES_MAX;
        let mut omitted_bytes = 0;
        for (_, records) in sections.clone() {
            bytes_max += 3 * SECTION_HEADER_BYTES + COUNT_BYTES_MAX;
            bytes_max += records.bytes.len() + records.details.len() + records.audit.len();
            omitted_bytes += records.omitted_bytes();
        }

        let mut out = Vec::with_capacity(bytes_max);
        out.push(VERSION);
        for number in
            [change_set_id.write_session, change_set_id.seq, prev_id.write_session, prev_id.seq]
        {
            out.extend_from_slice(&number.to_le_bytes());
        }
        if omitted_bytes > 0 {
            out[0] = VERSION_SHORT;
            codec::put(&omitted_bytes, &mut out);
        }

        for (shard, records) in sections {
            put_section(shard.0, &mut out, |out| {
                // The count followed by the records has the same encoding as a `Vec` of records.
                codec::put(&records.count, out);
                out.extend_from_slice(&records.bytes);
            });

            for (bit, bytes) in [(DETAILS_BIT, &records.details), (AUDIT_BIT, &records.audit)] {
                if !bytes.is_empty() {
                    out[0] = out[0].max(VERSION_DETAILS);
                    put_section(shard.0 | bit, &mut out, |out| out.extend_from_slice(bytes));
                }
            }
        }

        out.into()
    }

    /// Decodes what [`ChangeSet::encode`] wrote.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Self::decode_sections(bytes, |_| true)
    }

    /// Like [`ChangeSet::decode`], but skips the sections of shards that are not `wanted`.
    pub fn decode_sections(
        bytes: &[u8],
        wanted: impl Fn(ShardIndex) -> bool,
    ) -> Result<Self, DecodeError> {
        let (change_set_id, prev_id) = Self::peek(bytes)?;

        let mut sections = Vec::new();
        for section in bounded_sections_in(bytes) {
            let (shard_index, bytes) = section?;
            if wanted(shard_index) {
                let records = decode_records(bytes)?;
                sections.push(ShardRecords { shard_index, records });
            }
        }
        Ok(ChangeSet { change_set_id, prev_id, sections })
    }

    /// All records in the order of the sections, each with its shard.
    pub fn records(&self) -> impl Iterator<Item = (ShardIndex, &FlowRecord)> {
        self.sections.iter().flat_map(|section| {
            let shard_index = section.shard_index;
            section.records.iter().map(move |record| (shard_index, record))
        })
    }

    /// Decodes the records of one shard from an encoded change set, in order, and skips the other
    /// shards.
    pub fn records_of(
        shard_index: ShardIndex,
        bytes: &[u8],
    ) -> Result<Vec<FlowRecord>, DecodeError> {
        Self::peek(bytes)?;
        for section in bounded_sections_in(bytes) {
            let (found, bytes) = section?;
            if found == shard_index {
                return decode_records(bytes);
            }
        }
        Ok(Vec::new())
    }

    /// The shards that have records in an encoded change set. Stops at the first damaged section.
    pub fn shard_indexes_in(bytes: &[u8]) -> impl Iterator<Item = ShardIndex> {
        Self::peek(bytes)
            .is_ok()
            .then(|| sections_in(bytes))
            .into_iter()
            .flatten()
            .flatten()
            .map(|(shard_index, _)| shard_index)
    }

    /// The size that an encoded change set has, or would have, in the long encoding. Unlike its
    /// length, this measures the work of a replay and the growth of a snapshot.
    pub fn long_bytes(bytes: &[u8]) -> u64 {
        match split_header(bytes) {
            Ok((omitted_bytes, sections)) => {
                (HEADER_BYTES + sections.len()) as u64 + u64::from(omitted_bytes)
            }
            Err(_) => bytes.len() as u64,
        }
    }

    /// Reads the id of an encoded change set and the id of its predecessor, without decoding its
    /// records.
    pub fn peek(bytes: &[u8]) -> Result<(ChangeSetId, ChangeSetId), DecodeError> {
        split_header(bytes)?;

        let number =
            |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
        let change_set_id = |at| ChangeSetId { write_session: number(at), seq: number(at + 8) };
        Ok((change_set_id(1), change_set_id(17)))
    }
}

/// Checks the header of a change set. Returns the number of omitted bytes, and the sections.
fn split_header(bytes: &[u8]) -> Result<(u32, &[u8]), DecodeError> {
    let version = match bytes.first() {
        None => return Err(DecodeError::Empty),
        Some(&version @ VERSION_ONE_SHARD..=VERSION_SHORT) => version,
        Some(&found) => return Err(DecodeError::Newer { found }),
    };
    let Some(mut rest) = bytes.get(HEADER_BYTES..) else {
        return Err(truncated(HEADER_BYTES - bytes.len()));
    };

    let omitted_bytes = match version {
        VERSION_SHORT => ByteReader::attempt(&mut rest, ByteReader::take_u32),
        _ => Some(0),
    };
    Ok((omitted_bytes.ok_or_else(|| truncated(1))?, rest))
}

/// Appends one section: its header, then the bytes that `put` appends.
fn put_section(shard: u8, out: &mut Vec<u8>, put: impl FnOnce(&mut Vec<u8>)) {
    out.push(shard);
    let length_at = out.len();
    out.extend_from_slice(&[0; SECTION_HEADER_BYTES - 1]);

    let start = out.len();
    put(out);
    let length = u32::try_from(out.len() - start).expect("a batch is bounded");
    out[length_at..start].copy_from_slice(&length.to_le_bytes());
}

/// The encoded records of each shard in a change set. The change set's header must be intact.
pub(crate) fn sections_in(
    bytes: &[u8],
) -> impl Iterator<Item = Result<(ShardIndex, &[u8]), DecodeError>> {
    let has_details = bytes[0] >= VERSION_DETAILS;
    let is_details =
        move |shard: ShardIndex| has_details && shard.0 & (DETAILS_BIT | AUDIT_BIT) != 0;
    all_sections_in(bytes)
        .filter(move |section| !matches!(section, Ok((shard, _)) if is_details(*shard)))
}

/// Like [`sections_in`], for a reader that holds all decoded records. Fails once the sections have
/// more than [`DECODED_RECORDS_MAX`].
pub(crate) fn bounded_sections_in(
    bytes: &[u8],
) -> impl Iterator<Item = Result<(ShardIndex, &[u8]), DecodeError>> {
    let mut record_count = 0_usize;
    sections_in(bytes).map(move |section| {
        let (shard_index, records) = section?;

        // A damaged count is left to the section's decoder, because the caller may skip it.
        let count = codec::take(&mut &*records).unwrap_or(0);
        record_count = record_count.saturating_add(count);
        if record_count > DECODED_RECORDS_MAX {
            return Err(too_many_records());
        }
        Ok((shard_index, records))
    })
}

/// The order details of a shard, each with the position of its record in the shard's section. The
/// change set's header must be intact.
pub(crate) fn details_of(
    shard: ShardIndex,
    bytes: &[u8],
) -> Result<Vec<(usize, OrderDetails)>, DecodeError> {
    decode_details(encoded_details_of(shard, bytes)?)
}

/// The same, still encoded.
pub(crate) fn encoded_details_of(shard: ShardIndex, bytes: &[u8]) -> Result<&[u8], DecodeError> {
    for section in all_sections_in(bytes) {
        let (found, bytes) = section?;
        if found.0 == shard.0 | DETAILS_BIT {
            return Ok(bytes);
        }
    }
    Ok(&[])
}

/// The audit marks of a change set, shard by shard. The change set's header must be intact.
pub(crate) fn marks_in(change_set: &[u8]) -> Result<Vec<(ShardIndex, AuditMark)>, DecodeError> {
    let mut marks = Vec::new();
    for section in audit_sections_in(change_set) {
        let (shard, mut bytes) = section?;
        while !bytes.is_empty() {
            marks.push((shard, codec::take(&mut bytes)?));
        }
    }
    Ok(marks)
}

/// The encoded audit marks of each shard that has any. The change set's header must be intact.
fn audit_sections_in(
    bytes: &[u8],
) -> impl Iterator<Item = Result<(ShardIndex, &[u8]), DecodeError>> {
    (bytes[0] >= VERSION_DETAILS)
        .then(|| all_sections_in(bytes))
        .into_iter()
        .flatten()
        .filter(|section| !matches!(section, Ok((shard, _)) if shard.0 & AUDIT_BIT == 0))
        .map(|section| section.map(|(shard, bytes)| (ShardIndex(shard.0 & !AUDIT_BIT), bytes)))
}

/// The sections of a change set, whether they hold records, details or audit marks.
fn all_sections_in(bytes: &[u8]) -> impl Iterator<Item = Result<(ShardIndex, &[u8]), DecodeError>> {
    let of_one_shard = bytes[0] == VERSION_ONE_SHARD;
    let (_, mut rest) = split_header(bytes).expect("the header is intact");
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        if of_one_shard {
            return Some(Ok((ShardIndex(0), std::mem::take(&mut rest))));
        }

        let section = take_section(rest);
        rest = section.as_ref().map_or(&[], |(_, _, rest)| rest);
        Some(section.map(|(shard_index, section, _)| (shard_index, section)))
    })
}

/// Splits off one section. Returns its shard, its bytes and the remaining bytes.
fn take_section(bytes: &[u8]) -> Result<(ShardIndex, &[u8], &[u8]), DecodeError> {
    let Some((head, rest)) = bytes.split_at_checked(SECTION_HEADER_BYTES) else {
        return Err(truncated(SECTION_HEADER_BYTES - bytes.len()));
    };

    let length = u32::from_le_bytes(head[1..].try_into().expect("four bytes")) as usize;
    let Some((section, rest)) = rest.split_at_checked(length) else {
        return Err(truncated(length - rest.len()));
    };
    Ok((ShardIndex(head[0]), section, rest))
}

/// Decodes the records of one section.
pub(crate) fn decode_records(bytes: &[u8]) -> Result<Vec<FlowRecord>, DecodeError> {
    let mut reader = SectionReader::new(bytes)?;
    reader.next_records(usize::MAX)?;
    Ok(reader.records)
}

/// Decodes the records of one section, a few at a time, so that they stay in the CPU's cache.
pub(crate) struct SectionReader<'a> {
    bytes: &'a [u8],
    records_left: usize,
    records: Vec<FlowRecord>,
    purchases: PurchaseReader<'a>,
    last_promotion: Option<PromotionId>,
}

impl<'a> SectionReader<'a> {
    pub(crate) fn new(mut bytes: &'a [u8]) -> Result<Self, DecodeError> {
        Ok(SectionReader {
            records_left: codec::take(&mut bytes)?,
            bytes,
            records: Vec::new(),
            purchases: PurchaseReader::default(),
            last_promotion: None,
        })
    }

    /// Decodes up to `count_max` records. At the end of the section, there are none.
    pub(crate) fn next_records(&mut self, count_max: usize) -> Result<&[FlowRecord], DecodeError> {
        let count = self.records_left.min(count_max);
        self.records_left -= count;
        self.records.clear();

        // A damaged section may claim any count.
        self.records.reserve(count.min(BATCH_RECORDS_MAX));
        for _ in 0..count {
            let pushed = ByteReader::attempt(&mut self.bytes, |reader| {
                let record = self.purchases.take(reader)?.validate(&mut self.last_promotion)?;
                self.records.push(record);
                Some(())
            });
            if pushed.is_none() {
                self.records.push(codec::take(&mut self.bytes)?);
            }
        }

        match (self.records_left, self.bytes.len()) {
            (0, bytes @ 1..) => Err(DecodeError::Trailing { bytes }),
            _ => Ok(&self.records),
        }
    }
}

fn truncated(additional: usize) -> DecodeError {
    DecodeError::Malformed(bincode::error::DecodeError::UnexpectedEnd { additional })
}

#[cfg(test)]
mod tests;
