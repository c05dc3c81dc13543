//! Simulates an older and a newer binary, and checks that the older one gets only data that it can
//! read.
//!
//! Both binaries run the current code. The "older" one advertises only the protocols of a release,
//! but could really decode everything. So this module has its own list of what that release knows.
//! The list is used to check every frame sent to an older binary, and every log that an older
//! binary may open.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use qiang_engine::{ChangeSet, Command, FlowRecord, codec, protocol};
use qiang_raft::peer::PROTOCOLS;
use qiang_storage::{GroupId, Store};

/// What a released binary can decode: its newest protocol, and the highest tag of each type.
pub struct Release {
    pub name: &'static str,
    pub protocol: u16,
    last_kind: u8,
    last_query: u8,
    last_meta_request: u8,
    last_meta_command: u8,
    last_record: u8,
    last_command: u8,
    last_change_set_version: u8,
}

/// The last release with the previous protocol. The tags are from its source.
pub const PREVIOUS_RELEASE: Release = Release {
    name: "0.9.0",
    protocol: 20,
    last_kind: 17,
    last_query: 13,
    last_meta_request: 5,
    last_meta_command: 4,
    last_record: 22,
    last_command: 19,
    last_change_set_version: 3,
};

const _: () = assert!(
    PREVIOUS_RELEASE.protocol == protocol::PREVIOUS,
    "describe the release that has the previous protocol"
);

/// The message kinds for log entries, forwarded client commands, requests to the meta leader, and
/// replica queries.
const APPEND: u8 = 1;
const FORWARD: u8 = 7;
const META: u8 = 8;
const QUERY: u8 = 11;

const SALES_GROUP: GroupId = GroupId(0);

/// The header sizes of a frame, a message and a log entry.
const FRAME_HEAD_BYTES: usize = 8;
const MESSAGE_HEAD_BYTES: usize = 13;
const ENTRY_HEAD_BYTES: usize = 18;

/// Which binary each machine starts.
#[derive(Default)]
pub struct Binaries {
    /// The machines that start the older binary. All others start the newer one.
    pub older: BTreeSet<u64>,
    /// The machines in `older` that have never had the newer binary.
    pub never_upgraded: BTreeSet<u64>,
    /// Whether the older binary has refused to start on some machine.
    pub has_refused: bool,
}

impl Binaries {
    /// The protocols of the binary that this machine starts.
    pub fn of(&self, id: u64) -> RangeInclusive<u16> {
        if self.older.contains(&id) { protocol::OLDEST..=protocol::PREVIOUS } else { PROTOCOLS }
    }

    /// Makes a machine start the newer binary from now on.
    pub fn upgrade(&mut self, id: u64) {
        self.older.remove(&id);
        self.never_upgraded.remove(&id);
    }
}

impl Release {
    /// The release that supports these protocols. `None` for the current binary.
    pub fn supporting(protocols: &RangeInclusive<u16>) -> Option<&'static Self> {
        (*protocols.end() == PREVIOUS_RELEASE.protocol).then_some(&PREVIOUS_RELEASE)
    }

    /// Checks that this release can read a frame.
    pub fn check_frame(&self, frame: &[u8]) -> Result<(), String> {
        let mut rest = &frame[FRAME_HEAD_BYTES..];
        while let Some((head, after)) = rest.split_first_chunk::<MESSAGE_HEAD_BYTES>() {
            let [.., kind, a, b, c, d] = *head;
            let (payload, after) = after.split_at(u32::from_le_bytes([a, b, c, d]) as usize);
            self.check_message(kind, payload)?;
            rest = after;
        }
        Ok(())
    }

    fn check_message(&self, kind: u8, payload: &[u8]) -> Result<(), String> {
        type LogId = (u64, u64, u64);
        type Vote = (u64, u64, bool);
        type Append = (u16, Vote, Option<LogId>, Option<LogId>, u64, Vec<Vec<u8>>);

        match (kind, payload) {
            _ if kind > self.last_kind => Err(format!("a message of kind {kind}")),
            (_, [version, ..]) if u16::from(*version) > self.protocol => {
                Err(format!("a field of protocol {version}"))
            }
            (QUERY, [_, query, ..]) if *query > self.last_query => {
                Err(format!("a query of kind {query}"))
            }
            (META, [_, request, ..]) if *request > self.last_meta_request => {
                Err(format!("a meta request of kind {request}"))
            }
            (FORWARD, _) => {
                let (_, commands): (u16, Vec<Command>) =
                    codec::decode(payload).map_err(|error| error.to_string())?;
                let unknown = commands.iter().find(|command| !self.knows_command(command));
                unknown.map_or(Ok(()), |command| Err(format!("the command {command:?}")))
            }
            (APPEND, _) => {
                let append: Append = codec::decode(payload).map_err(|error| error.to_string())?;
                let (group, .., entries) = append;
                let check = |entry: &Vec<u8>| self.check_entry(GroupId(group), entry);
                entries.iter().try_for_each(check)
            }
            _ => Ok(()),
        }
    }

    /// Checks that this release can read the sales log. The check is skipped if the data format is
    /// so new that the release would refuse to start.
    pub fn check_log(&self, store: &Store) -> Result<(), String> {
        if store.format() > u64::from(self.protocol) {
            return Ok(());
        }
        let log = store.log(SALES_GROUP).map_err(|error| error.to_string())?;
        for run in log.runs() {
            let entries = log.read(run.start, run.end, usize::MAX);
            let entries = entries.map_err(|error| error.to_string())?;
            entries.iter().try_for_each(|entry| self.check_entry(SALES_GROUP, entry))?;
        }
        Ok(())
    }

    fn check_entry(&self, group: GroupId, entry: &[u8]) -> Result<(), String> {
        let (head, payload) = entry.split_at(ENTRY_HEAD_BYTES);
        let is_normal = head.last() == Some(&1);
        if group != SALES_GROUP && is_normal && payload[1] > self.last_meta_command {
            return Err(format!("a meta entry of kind {}", payload[1]));
        }
        if group != SALES_GROUP || !is_normal {
            // The entry is not a change set, so its payload is a versioned value or empty.
            return self.check_message(0, payload);
        }
        if payload[0] > self.last_change_set_version {
            return Err(format!("a change set of version {}", payload[0]));
        }
        let change_set = ChangeSet::decode(payload).map_err(|error| error.to_string())?;
        let mut records = change_set.records().map(|(_, record)| record);
        let unknown = records.find(|record| !self.knows_record(record));
        unknown.map_or(Ok(()), |record| Err(format!("a record {}", record.type_name())))
    }

    /// Checks a command's kind. Newer fields show in the version byte.
    fn knows_command(&self, command: &Command) -> bool {
        let knows_kind = |command: &Command| codec::encode(command)[1] <= self.last_command;
        knows_kind(command) && knows_kind(command.inner())
    }

    fn knows_record(&self, record: &FlowRecord) -> bool {
        codec::encode(record)[1] <= self.last_record
    }
}
