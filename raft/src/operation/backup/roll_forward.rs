//! Point-in-time restore: loads a backup, and applies the segments after it up to a target.
//!
//! Invariant: the change sets are applied by the engine's own replay code. The state never includes
//! only a part of a request.

// Payment deadlines are not extended, because that would create a state that the cluster never had.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use qiang_engine::change::{change_set_until, request_starts};
use qiang_engine::codec::DecodeError;
use qiang_engine::executor::SingleThread;
use qiang_engine::order::OrderState;
use qiang_engine::replica::Head;
use qiang_engine::shard::ShardSet;
use qiang_engine::{ChangeSetId, Replica, Shard, UnixMs};

use super::format::{BackupError, Cut, Header, Reader, damaged};
use super::restore::{NewCluster, RestoreError, RestoreOptions, Source, restore_state};
use super::segment::{
    LogPosition, Segment, SegmentEntry, decided_at, first_use_at, last_event_at, unreadable,
};
use super::{open, read_meta_state, undecodable};
use crate::base::cluster::history::EarlierHistory;
use crate::base::cluster::state::MetaState;
use crate::base::runtime::random_u64;
use crate::replication::flows::cursor::cursors_of;

/// The last change that a restore includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreTarget {
    /// The last change that there is.
    End,
    /// The last change that was decided at or before this time.
    Time(UnixMs),
    /// The change with this cursor of the change feed, and the rest of its request.
    Cursor(u64),
    /// The last change before the request that made the change with this cursor.
    Before(u64),
}

/// Where a backup lies in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BaseSummary {
    /// The origin and time of the backup.
    pub header: Header,
    /// The backup's position. The first segment after the backup must include this position.
    pub position: LogPosition,
    /// The change set that the next change set must follow.
    pub last_change_set: ChangeSetId,
    /// Whether the cluster was waiting for its take-over.
    pub awaits_take_over: bool,
}

impl BaseSummary {
    /// Verifies the backup at `path`, without loading its shards.
    ///
    /// # Errors
    /// See [`BackupError`]. The messages do not include the file's path.
    pub fn read(path: &Path) -> Result<Self, BackupError> {
        let (header, head, meta) = read_groups(path, |mut shards| Head::read(&mut shards))?;
        Ok(BaseSummary {
            position: LogPosition {
                index: header.cuts[0].index,
                config_version: meta.config_version(),
            },
            last_change_set: head.last_change_set,
            awaits_take_over: meta.lineage.awaits_take_over(),
            header,
        })
    }
}

/// When the oldest promotion in the backup at `path` was created. `None` if it has no promotion.
///
/// # Errors
/// See [`BackupError`]. The messages do not include the file's path.
pub fn oldest_promotion_at(path: &Path) -> Result<Option<UnixMs>, BackupError> {
    read_groups(path, |mut shards| Replica::oldest_promotion_at(&mut shards))
        .map(|(_, oldest, _)| oldest)
}

/// Reads a whole backup that has one sales log. `read_shards` reads that group's state.
fn read_groups<T, E: std::fmt::Display>(
    path: &Path,
    read_shards: impl FnOnce(&mut dyn Read) -> Result<T, E>,
) -> Result<(Header, T, MetaState), BackupError> {
    let mut reader = Reader::begin(open(path)?)?;
    if reader.header().cuts.len() != 2 {
        return Err(damaged("it has several logs, so no segment can follow it"));
    }

    reader.next_group()?;
    let shards = read_shards(&mut reader).map_err(|error| undecodable("sales", &error))?;
    reader.next_group()?;
    let meta = read_meta_state(&mut reader)?;
    reader.next_group()?;

    Ok((reader.header().clone(), shards, meta))
}

/// The state during replay from a backup to the restore target.
#[derive(Debug)]
pub struct RollForward {
    source_id: String,
    target: RestoreTarget,
    replica: Replica,
    /// Holds every version of the configuration that was seen, also those after the target.
    meta: MetaState,
    /// The last entry that was applied completely.
    cut: Cut,
    /// What was applied of the entry after it, if the target lies within that entry.
    part: Option<SegmentEntry>,
    meta_cut: Cut,
    cursor: u64,
    /// The time of the last applied decision. The backup's time if none has been applied.
    at: UnixMs,
    /// The version of the configuration in the backup.
    base_config_version: u64,
    has_reached_target: bool,
}

/// The result of a point-in-time restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoredPoint {
    /// The new cluster's id.
    pub cluster_id: String,
    /// The position of the restored state, as a cursor of the old cluster's change feed.
    pub cursor: u64,
    /// The time of the last replayed decision. The backup's time if none was replayed.
    pub at: UnixMs,
    pub config_version: u64,
    /// Whether the archive lacks the version after `config_version`. That version may have been in
    /// effect at the target.
    pub is_config_uncertain: bool,
    pub promotions: usize,
    pub held_orders: usize,
    /// How many of the held orders are past their payment deadline.
    pub overdue_orders: usize,
    /// If the disk had no room for all old changes: the cursor after which the change feed starts.
    pub no_room_until: Option<u64>,
}

impl RollForward {
    /// Loads the backup at `path`. The backup must not be newer than `target`.
    ///
    /// # Errors
    /// See [`BackupError`]. The messages do not include the file's path.
    pub fn load(path: &Path, target: RestoreTarget) -> Result<Self, BackupError> {
        let (header, replica, meta) = read_groups(path, |mut shards| {
            Replica::load(&mut shards, random_u64(), &SingleThread)
        })?;

        let cursor = *cursors_of(header.cuts[0].index).end();
        Ok(RollForward {
            source_id: header.cluster_id.clone(),
            target,
            replica,
            base_config_version: meta.config_version(),
            meta,
            cut: header.cuts[0],
            part: None,
            meta_cut: header.cuts[1],
            cursor,
            at: header.at,
            has_reached_target: target == RestoreTarget::Cursor(cursor),
        })
    }

    /// Whether the target is known to be reached, so that no further segment is needed.
    pub fn has_reached_target(&self) -> bool {
        self.has_reached_target
    }

    /// The index of the last entry that was applied completely.
    pub fn index(&self) -> u64 {
        self.cut.index
    }

    /// The time of the last applied decision. The backup's time if none has been applied.
    pub fn at(&self) -> UnixMs {
        self.at
    }

    /// The newest document of the configuration that was seen, if there is one.
    pub fn config(&self) -> Option<&str> {
        self.meta.versions.last().map(|config| config.document.as_str())
    }

    /// Applies the entries of `segment` up to the target, skipping those that are already applied.
    /// The caller ensures that there is no gap between the current state and the segment.
    ///
    /// # Errors
    /// The segment cannot be read, or does not continue the state.
    pub fn apply(&mut self, segment: &Segment) -> Result<(), BackupError> {
        segment.check_chain(self.cut.index, Some(self.replica.last_change_set))?;

        let changes_before = self.replica.last_change_set.client_changes();
        let change_sets = self.take_change_sets(segment)?;
        self.replica
            .apply_entries(&change_sets, &SingleThread)
            .map_err(|error| damaged(format!("log {error}")))?;
        self.replica.clear_dirty();

        if let Some(at) = last_event_at(&change_sets)? {
            self.at = at;
        }

        let has_client_change = self.replica.last_change_set.client_changes() != changes_before;
        self.infer_beginning(&change_sets, has_client_change)?;

        let known_version = self.meta.config_version();
        let configs =
            segment.configs.iter().filter(|config| config.version > known_version).cloned();
        Arc::make_mut(&mut self.meta.versions).extend(configs);
        self.meta.protocol = self.meta.protocol.max(segment.protocol);
        Ok(())
    }

    /// Lets a generation begin that had not begun at its base backup. Segments do not record that
    /// time. The estimate must never be too late: the restored cluster would then seem to have
    /// newer sales than its source, and would stop the source.
    fn infer_beginning(
        &mut self,
        change_sets: &[(u64, Bytes)],
        has_client_change: bool,
    ) -> Result<(), BackupError> {
        let lineage = &mut self.meta.lineage;
        let Some(generation) = lineage.generation.as_ref().filter(|known| !known.has_begun) else {
            return Ok(());
        };

        // A generation that waits counts client changes only after its take-over, which may have
        // been at any time since its creation.
        let began_at = if lineage.awaits_take_over() {
            has_client_change.then_some(generation.created_at)
        } else {
            first_use_at(change_sets)?
        };

        if let Some(at) = began_at {
            lineage.generation = Some(generation.begun(at));
        }
        Ok(())
    }

    /// Advances the position through `segment`, and returns the change sets up to the target.
    fn take_change_sets(&mut self, segment: &Segment) -> Result<Vec<(u64, Bytes)>, BackupError> {
        let mut change_sets = Vec::new();
        let first = segment.after.index.saturating_add(1);
        for (index, entry) in (first..=u64::MAX).zip(&segment.entries) {
            if index <= self.cut.index || self.has_reached_target {
                continue;
            }

            // Turn the target into the last cursor before the request that it points into.
            if let RestoreTarget::Before(cursor) = self.target
                && cursor <= *cursors_of(index).end()
            {
                let request_start = request_cursor(index, entry.change_set.as_deref(), cursor)
                    .map_err(|error| unreadable(index, &error))?;
                self.target = RestoreTarget::Cursor(request_start - 1);
            }

            let mut change_set = entry.change_set.clone();
            let mut cursor = *cursors_of(index).end();
            match (self.target, &entry.change_set) {
                (RestoreTarget::Time(time), Some(bytes))
                    if decided_at(index, bytes)? > Some(time) =>
                {
                    self.has_reached_target = true;
                    break;
                }
                (RestoreTarget::Cursor(last), _) if last < *cursors_of(index).start() => {
                    self.has_reached_target = true;
                    break;
                }

                // The target lies within this entry, so restore the entry only up to the target.
                (RestoreTarget::Cursor(last), bytes) if last < cursor => {
                    self.has_reached_target = true;
                    let part = bytes
                        .as_ref()
                        .map(|bytes| part_until(bytes, last))
                        .transpose()
                        .map_err(|error| unreadable(index, &error))?;

                    let Some((part, reached)) = part.flatten() else {
                        break;
                    };
                    change_set = Some(part);
                    self.part = Some(SegmentEntry { change_set: change_set.clone(), ..*entry });
                    cursor = reached;
                }

                (RestoreTarget::Cursor(last), _) => self.has_reached_target = last == cursor,
                _ => {}
            }

            change_sets.extend(change_set.map(|change_set| (index, change_set)));
            self.cursor = cursor;

            // Advance the cut only past complete entries. A partly restored entry has lost some
            // flows, and a sink searches for lost flows only after the entries that are shared.
            if cursor == *cursors_of(index).end() {
                self.cut.index = index;
                self.cut.term = entry.term;
                self.cut.leader = entry.leader;
            }
        }
        Ok(change_sets)
    }

    /// Creates the data directory of a new one-node cluster with this state. `now` only serves to
    /// count the overdue orders.
    ///
    /// A replacement continues the change feed `history`. Its log gets the entries of `segments`,
    /// which start with the one that has the entry [`RollForward::index`], and go back from there.
    ///
    /// # Errors
    /// See [`RestoreError`].
    pub fn finish(
        mut self,
        history: &str,
        segments: impl Iterator<Item = Segment>,
        options: &RestoreOptions,
        now: UnixMs,
    ) -> Result<RestoredPoint, RestoreError> {
        let is_config_uncertain = self.drop_later_configs();

        let mut held_orders = 0;
        let mut overdue_orders = 0;
        for order in ShardSet::new(self.replica.shards()).all_orders() {
            if order.state == OrderState::Held {
                held_orders += 1;
                overdue_orders += usize::from(order.pay_by <= now);
            }
        }

        let NewCluster { cluster_id, no_room_until } =
            self.create_cluster(history, segments, options)?;
        Ok(RestoredPoint {
            cluster_id,
            no_room_until,
            cursor: self.cursor,
            at: self.at,
            config_version: self.meta.config_version(),
            is_config_uncertain,
            promotions: self.replica.shards().map(Shard::promotion_count).sum(),
            held_orders,
            overdue_orders,
        })
    }

    fn create_cluster(
        &mut self,
        history: &str,
        segments: impl Iterator<Item = Segment>,
        options: &RestoreOptions,
    ) -> Result<NewCluster, RestoreError> {
        if options.is_copy() {
            let source = Source { cluster_id: &self.source_id, meta: &self.meta, history: None };
            let cuts = [self.cut, self.meta_cut];
            return restore_state(&source, &mut self.replica, cuts, std::iter::empty(), options);
        }

        let shared_until = *cursors_of(self.cut.index).end();
        let part = self.append_part(history);
        let restored_until = *cursors_of(self.cut.index).end();

        let history = Some(EarlierHistory { id: history.to_owned(), shared_until, restored_until });
        let source = Source { cluster_id: &self.source_id, meta: &self.meta, history };
        let cuts = [self.cut, self.meta_cut];
        restore_state(&source, &mut self.replica, cuts, part.into_iter().chain(segments), options)
    }

    /// Moves the cut past a partly applied entry, and returns the new entries. The part follows an
    /// empty entry, so that no change of it gets the cursor of a lost change of the whole entry.
    fn append_part(&mut self, history: &str) -> Option<Segment> {
        let part = self.part.take()?;
        let after = LogPosition { index: self.cut.index, config_version: 0 };
        self.cut = Cut { index: after.index + 2, term: part.term, leader: part.leader, ..self.cut };

        Some(Segment {
            history: history.to_owned(),
            after,
            protocol: self.meta.protocol,
            current_at: None,
            configs: Vec::new(),
            entries: vec![SegmentEntry { change_set: None, ..part }, part],
        })
    }

    /// Removes the configuration versions that were written after the target. This uses timestamps,
    /// because the meta log and the sales log have no common order. Returns whether the archive
    /// lacks a version between the last kept version and the first removed version.
    fn drop_later_configs(&mut self) -> bool {
        let until = match self.target {
            RestoreTarget::End => UnixMs(u64::MAX),
            RestoreTarget::Time(time) => time,
            RestoreTarget::Cursor(_) | RestoreTarget::Before(_) => self.at,
        };

        let versions = Arc::make_mut(&mut self.meta.versions);
        let first_later = versions
            .iter()
            .position(|config| config.version > self.base_config_version && config.at > until);
        let later = versions.split_off(first_later.unwrap_or(versions.len()));
        self.meta.trim_versions();

        let next = self.meta.config_version() + 1;
        later.first().is_some_and(|config| config.version != next)
    }
}

/// Finds the first event at or after `cursor` in the entry `index`. Returns the cursor at which
/// that event's request starts.
fn request_cursor(index: u64, change_set: Option<&[u8]>, cursor: u64) -> Result<u64, DecodeError> {
    let first = *cursors_of(index).start();
    let starts = change_set.map_or(Ok(Vec::new()), request_starts)?;
    let position = usize::try_from(cursor.saturating_sub(first)).unwrap_or(usize::MAX);
    let start = starts.get(position).or(starts.last());
    Ok(first + start.map_or(0, |start| *start as u64))
}

/// Truncates a change set. It finds the event at the cursor `last`, and keeps everything up to the
/// end of that event's request. Returns the kept part and that event's cursor, or `None` if nothing
/// is kept. `last` must be less than the entry's last cursor.
fn part_until(change_set: &[u8], last: u64) -> Result<Option<(Bytes, u64)>, DecodeError> {
    // The last event has the entry's last cursor, so `last` cannot refer to that event.
    let Some(highest) = request_starts(change_set)?.len().checked_sub(2) else {
        return Ok(None);
    };

    let [low, high, ..] = last.to_le_bytes();
    let wanted = u16::from_le_bytes([low, high]);
    let position = u16::try_from(highest).map_or(wanted, |highest| wanted.min(highest));

    let part = change_set_until(change_set, position)?.encode_as_part_of(change_set)?;
    Ok(Some((part, last - u64::from(wanted - position))))
}
