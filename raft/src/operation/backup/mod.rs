//! Backup and restore. A backup is one file with the state of every group at one point in time,
//! taken from a running cluster.
//!
//! `format` defines the file. `take` writes a backup, on a node that has every group. `restore`
//! turns a backup into the data directory of a new one-node cluster, and uses a `staging` directory
//! for that. A backup contains no flows. `sales` reads the same state as promotions and whole
//! orders, for the change feed's snapshot.
//!
//! A continuous archive also stores the log entries that follow a backup, in segment files.
//! `segment` defines their format. `read_segment` builds a segment on a running node, and
//! `roll_forward` applies segments to a backup. `archived_log` keeps them as the new change feed.
//! `source_history` tells which feed a backup continues.
//!
//! Invariants:
//! - A damaged or truncated file is rejected before anything is created.
//! - A restored cluster has a new id, so it never mixes with the original cluster. The id
//!   names the same lineage, so only one of the two may sell.

mod archived_log;
mod format;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz_tests;
mod read_segment;
mod restore;
mod roll_forward;
mod sales;
pub(crate) mod segment;
mod source;
mod source_history;
mod spill;
mod staging;
mod take;

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::Path;
use std::sync::Arc;

use qiang_engine::codec::{DecodeError, Since};
use qiang_engine::executor::SingleThread;
use qiang_engine::replica::Head;
use qiang_engine::routing::SHARDS;
use qiang_engine::{Replica, Shard, UnixMs, protocol};
use qiang_storage::GroupId;

use crate::base::cluster::state::{ConfigVersion, MetaState};
use crate::base::runtime::random_u64;
use crate::replication::log::group_id::{META_GROUP, SALES_GROUP, name};

pub use format::{BackupError, Cut, Header, Reader, VERSION, Writer};
pub use restore::{
    RestoreError, RestoreOptions, RestorePurpose, Restored, fill, new_cluster_id, restore,
};
pub use roll_forward::{
    BaseSummary, RestoreTarget, RestoredPoint, RollForward, oldest_promotion_at,
};
pub use sales::SalesItem;
pub use segment::{LogPosition, Segment, SegmentEntry};
pub use take::{Backup, TakeError};

/// Bytes read from a file at once.
const READ_BYTES: usize = 256 << 10;

/// Maximum bytes of the meta group's state: 100 configuration versions of 1 MiB, plus the desired
/// state.
const META_BYTES_MAX: u64 = 128 << 20;

/// The contents of a verified backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contents {
    /// The origin and time of the backup.
    pub header: Header,
    /// Every shard, in order, then `meta`.
    pub groups: Vec<GroupContents>,
    /// The meta group's state.
    pub meta: MetaState,
}

impl Contents {
    /// The number of shard logs. An old backup has several.
    fn logs(&self) -> u16 {
        self.header.log_layout().expect("a verified backup lists all groups").logs()
    }

    /// An old backup has several shard logs, which a restore merges into one sales log. Returns the
    /// cut of the merged log: the highest index and term of all shard logs.
    fn last_cut(&self, of_shards: Cut) -> Cut {
        let cuts = || self.header.cuts.iter().filter(|cut| cut.group_id() != META_GROUP);
        Cut {
            group: SALES_GROUP.0,
            index: cuts().map(|cut| cut.index).max().unwrap_or(of_shards.index),
            term: cuts().map(|cut| cut.term).max().unwrap_or(of_shards.term),
            leader: of_shards.leader,
        }
    }
}

/// A summary of one shard, or of the meta group, in a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupContents {
    /// The shard's number, or `meta`.
    pub group: String,
    /// The cut of its log.
    pub cut: Cut,
    /// The size of its own state in bytes.
    pub bytes: u64,
    /// The size of its log's whole state in bytes: a header, and all shards that share the log.
    pub log_bytes: u64,
    /// Orders in it, in any state; 0 for `meta`.
    pub orders: usize,
    /// Promotions in it; 0 for `meta`.
    pub promotions: usize,
}

/// Writes a backup that contains only the given shard state and configuration. This allows a new
/// cluster to start from the salvaged data of a lost cluster. The new log continues after `index`.
/// `history` is the lost cluster's history id, which names its lineage.
///
/// # Errors
/// If writing to `out` fails.
pub fn write_state(
    state: &mut Replica,
    config: Option<ConfigVersion>,
    history: &str,
    index: u64,
    at: UnixMs,
    version: &str,
    out: impl Write,
) -> io::Result<()> {
    let cut = |group: GroupId| Cut { group: group.0, index, term: 1, leader: 1 };
    let header = Header {
        cluster_id: String::new(),
        incarnation: 1,
        node_id: 1,
        version: version.to_owned(),
        at,
        cuts: vec![cut(SALES_GROUP), cut(META_GROUP)],
    };
    let mut writer = Writer::begin(out, &header)?;

    state.save(&mut writer, &SingleThread)?;
    writer.end_group()?;

    let mut meta = MetaState::default();
    Arc::make_mut(&mut meta.versions).extend(config);
    Arc::make_mut(&mut meta.cluster).restored_from = Since(Some(history.to_owned()));
    writer.write_all(&meta.encode())?;
    writer.end_group()?;

    writer.finish().map(drop)
}

/// Reads a whole backup and verifies every checksum. Calls `on_group` with each group's size in
/// bytes and the number of groups.
///
/// # Errors
/// See [`BackupError`].
pub fn verify(
    input: impl Read,
    mut on_group: impl FnMut(u64, usize),
) -> Result<Header, BackupError> {
    let mut reader = Reader::begin(input)?;
    while reader.next_group()?.is_some() {
        let bytes = reader.skip_group()?;
        on_group(bytes, reader.header().cuts.len());
    }
    Ok(reader.header().clone())
}

/// Verifies the backup at `path`, then decodes every group's state.
///
/// # Errors
/// See [`BackupError`]. The messages do not include the file's path.
pub fn inspect(path: &Path) -> Result<Contents, BackupError> {
    let mut sizes = Vec::new();
    verify(open(path)?, |bytes, _| sizes.push(bytes))?;

    let mut reader = Reader::begin(open(path)?)?;
    let mut groups = Vec::new();
    let mut meta = None;
    for bytes in sizes {
        let Some(cut) = reader.next_group()? else {
            break;
        };

        let group = name(cut.group_id());
        if cut.group_id() == META_GROUP {
            meta = Some(read_meta_state(&mut reader)?);
            let contents = GroupContents {
                group: group.clone(),
                cut,
                bytes,
                log_bytes: bytes,
                orders: 0,
                promotions: 0,
            };
            groups.push((SHARDS, contents));
        } else {
            groups.extend(inspect_shards(&mut reader, cut, bytes)?);
        }

        if reader.skip_group()? != bytes {
            return Err(undecodable(&group, &"extra data follows the state"));
        }
    }

    groups.sort_by_key(|(number, _)| *number);
    let groups = groups.into_iter().map(|(_, contents)| contents).collect();
    let meta = meta.ok_or_else(|| undecodable("meta", &"it is missing"))?;
    Ok(Contents { header: reader.header().clone(), groups, meta })
}

/// Decodes the shards of the log that `reader` is at, one at a time. Returns each shard's number
/// and summary.
fn inspect_shards(
    reader: &mut Reader<impl Read>,
    cut: Cut,
    log_bytes: u64,
) -> Result<Vec<(u16, GroupContents)>, BackupError> {
    let group = name(cut.group_id());
    let head = Head::read(reader).map_err(|error| undecodable(&group, &error))?;
    let layout = reader
        .header()
        .log_layout()
        .ok_or_else(|| undecodable(&group, &"the number of logs is invalid"))?;
    if head.shards != layout.shards_per_log() {
        return Err(undecodable(&group, &"it has the wrong number of shards"));
    }

    let mut shards = Vec::new();
    for (index, number) in layout.shards_of(cut.group).enumerate() {
        let mut input = reader.take(log_bytes);
        let range = index..index + 1;
        let part = Replica::load_shard_range(&head, range, &mut input, random_u64(), &SingleThread)
            .map_err(|error| undecodable(&group, &error))?;

        let contents = GroupContents {
            group: number.to_string(),
            cut,
            bytes: log_bytes - input.limit(),
            log_bytes,
            orders: part.shards().map(Shard::order_count).sum(),
            promotions: part.shards().map(Shard::promotion_count).sum(),
        };
        shards.push((number.0, contents));
    }
    Ok(shards)
}

fn open(path: &Path) -> Result<impl Read, BackupError> {
    Ok(BufReader::with_capacity(READ_BYTES, File::open(path)?))
}

fn read_meta_state(reader: &mut Reader<impl Read>) -> Result<MetaState, BackupError> {
    let mut bytes = Vec::new();
    reader.take(META_BYTES_MAX).read_to_end(&mut bytes)?;
    let active = match MetaState::decode(&bytes) {
        Ok(state) if state.protocol <= protocol::NEWEST => return Ok(state),
        Ok(state) => state.protocol,
        Err(DecodeError::Newer { found }) => found.into(),
        Err(error) => return Err(undecodable("meta", &error)),
    };
    Err(BackupError::LaterProtocol { active })
}

fn undecodable(group: &str, why: &dyn std::fmt::Display) -> BackupError {
    BackupError::Damaged { detail: format!("the state of group {group} cannot be read: {why}") }
}
