//! Two programs that machines may run, and what the older one can read.
//!
//! Both are this one: the older only says that it knows no protocol but the oldest. It would read
//! the rest all the same, so what that protocol has is written down here a second time, and
//! whatever is sent to an older program, or lies in a log that it may start on, is held against it.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use qiang_engine::{Batch, codec, protocol};
use qiang_raft::peer::PROTOCOLS;
use qiang_storage::{GroupId, Store};

/// The protocols of the older program.
pub const OLDER: RangeInclusive<u16> = protocol::OLDEST..=protocol::OLDEST;

const _: () = assert!(protocol::OLDEST == 12, "the numbers below are its");

/// The last kind of message, of question to a replica, and of record that it knows, by number.
const LAST_KIND: u8 = 13;
const LAST_QUESTION: u8 = 6;
const LAST_RECORD: u8 = 13;

/// The kinds of message that hold log entries, clients' commands, and a question to a replica.
const APPEND: u8 = 1;
const FORWARD: u8 = 7;
const QUESTION: u8 = 11;

const SALES: GroupId = GroupId(0);

/// Bytes of a frame's head, of a message's, and of a log entry's.
const FRAME_HEAD_BYTES: usize = 8;
const MESSAGE_HEAD_BYTES: usize = 13;
const ENTRY_HEAD_BYTES: usize = 18;

/// Which machines start which program.
#[derive(Default)]
pub struct Programs {
    /// Those that start the older one. All others start the newer.
    pub older: BTreeSet<u64>,
    /// Those of them that never had the newer one.
    pub never_upgraded: BTreeSet<u64>,
    /// Whether the older one has refused to start somewhere.
    pub has_refused: bool,
}

impl Programs {
    /// The protocols of the program that a machine starts.
    pub fn of(&self, id: u64) -> RangeInclusive<u16> {
        if self.older.contains(&id) {
            OLDER
        } else {
            PROTOCOLS
        }
    }

    /// A machine starts the newer program from now on.
    pub fn upgrade(&mut self, id: u64) {
        self.older.remove(&id);
        self.never_upgraded.remove(&id);
    }
}

/// Makes sure that the older program can read a frame, and has it read as that would.
pub fn receive_frame(frame: &mut [u8]) -> Result<(), String> {
    let (frame_head, body) = frame.split_at_mut(FRAME_HEAD_BYTES);
    let mut rest = &mut *body;
    while let Some((head, after)) = rest.split_first_chunk_mut::<MESSAGE_HEAD_BYTES>() {
        let [.., kind, a, b, c, d] = *head;
        let (payload, after) = after.split_at_mut(u32::from_le_bytes([a, b, c, d]) as usize);
        check_message(kind, payload)?;
        if kind == FORWARD {
            forget_any_shard(payload);
        }
        rest = after;
    }
    frame_head[4..].copy_from_slice(&crc32c::crc32c(body).to_le_bytes());
    Ok(())
}

/// The older program does not know the number that stands for any shard, 0x4000. In its place goes
/// one that no program knows, so that grabs have to be sent again shard by shard.
fn forget_any_shard(forwarded: &mut [u8]) {
    // A version, the mark of a number of two bytes, and these, the lower first.
    if let [_, 251, low, high, ..] = forwarded
        && *high & 0x40 != 0
    {
        *low = 1;
    }
}

fn check_message(kind: u8, payload: &[u8]) -> Result<(), String> {
    type LogId = (u64, u64, u64);
    type Vote = (u64, u64, bool);
    type Append = (u16, Vote, Option<LogId>, Option<LogId>, u64, Vec<Vec<u8>>);
    match (kind, payload) {
        _ if kind > LAST_KIND => Err(format!("a message of kind {kind}")),
        (_, [version, ..]) if *version != codec::VERSION => {
            Err(format!("a field of protocol {version}"))
        }
        (QUESTION, [_, question, ..]) if *question > LAST_QUESTION => {
            Err(format!("a question of kind {question}"))
        }
        (APPEND, _) => {
            let append: Append = codec::decode(payload).map_err(|error| error.to_string())?;
            let (group, .., entries) = append;
            let check = |entry: &Vec<u8>| check_entry(GroupId(group), entry);
            entries.iter().try_for_each(check)
        }
        _ => Ok(()),
    }
}

/// Makes sure that the older program can read the log of the sales, unless the data directory says
/// that it cannot.
pub fn check_log(store: &Store) -> Result<(), String> {
    if store.format() > u64::from(protocol::OLDEST) {
        return Ok(());
    }
    let log = store.log(SALES).map_err(|error| error.to_string())?;
    for run in log.runs() {
        let entries = log.read(run.start, run.end, usize::MAX);
        let entries = entries.map_err(|error| error.to_string())?;
        entries
            .iter()
            .try_for_each(|entry| check_entry(SALES, entry))?;
    }
    Ok(())
}

fn check_entry(group: GroupId, entry: &[u8]) -> Result<(), String> {
    let (head, payload) = entry.split_at(ENTRY_HEAD_BYTES);
    if group != SALES || head.last() != Some(&1) {
        // No batch, and so a value with a version of its own, or nothing.
        return check_message(0, payload);
    }
    let batch = Batch::decode(payload).map_err(|error| error.to_string())?;
    let mut records = batch.records().map(|(_, record)| record);
    let unknown = records.find(|record| codec::encode(record)[1] > LAST_RECORD);
    unknown.map_or(Ok(()), |record| {
        Err(format!("a record {}", record.type_name()))
    })
}
