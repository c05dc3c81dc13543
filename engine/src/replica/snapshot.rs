//! Saves and loads a replica. The format is a head, followed by the blocks of each shard in order.
//!
//! The file is sequential, so the actors work in waves: the calling thread reads or writes the
//! bytes of a few shards, and their actors decode or encode them in parallel.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::Replica;
use crate::actor::{ShardActor, for_each};
use crate::batch::Tag;
use crate::codec::{self, DecodeError};
use crate::executor::Executor;
use crate::ids::ShardIndex;
use crate::limits::{ENTRY_BYTES_PER_THREAD_MIN, ORDERS_PER_THREAD_MIN, SHARDS};
pub use crate::shard::LoadError;
use crate::shard::{BlockReader, SaveCursor, SavedBlock, read_block, write_block};

/// The version of the head that is written today.
const HEAD_VERSION: u8 = 2;

/// Encoded bytes that are buffered for each thread in one wave, about a million orders. A larger
/// shard takes several waves.
const WAVE_BYTES_PER_THREAD: usize = 64 << 20;

/// The start of a saved replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// How many shards follow.
    pub shards: usize,
    /// The last effective batch.
    pub tail: Tag,
    /// The log indexes of void batches, in ascending order.
    pub voids: Vec<u64>,
}

/// The progress of saving one shard.
#[derive(Default)]
struct Saving {
    cursor: SaveCursor,
    /// Blocks that are encoded and not written yet.
    bytes: Vec<u8>,
}

impl Replica {
    /// Writes the head and all shards.
    pub fn save(&mut self, out: &mut impl Write, executor: &dyn Executor) -> io::Result<()> {
        self.head(self.actors.len()).write(out)?;
        self.save_shards(out, executor)
    }

    /// The head of a saved state with this many shards. Every part of a state has the same head.
    pub fn head(&self, shards: usize) -> Head {
        Head {
            shards,
            tail: self.tail,
            voids: self.voids.clone(),
        }
    }

    /// Writes this replica's shards. The head and all lower shards must have been written before.
    pub fn save_shards(&mut self, out: &mut impl Write, executor: &dyn Executor) -> io::Result<()> {
        let progress: Arc<[Mutex<Saving>; SHARDS as usize]> = Arc::default();
        let end = self.first_shard() + self.actors.len();
        let mut next = self.first_shard();
        while next < end {
            let wave = next..end.min(next + executor.threads());
            let load = |actor: &ShardActor| {
                let is_in_wave = wave.contains(&actor.index.index());
                usize::from(is_in_wave) * (1 + actor.shard.order_count())
            };
            let shared = progress.clone();
            let encode = move |actor: &mut ShardActor| {
                let Saving { cursor, bytes } = &mut *lock(&shared[actor.index.index()]);
                actor
                    .shard
                    .save_blocks(cursor, bytes, WAVE_BYTES_PER_THREAD)
            };
            for_each(
                &mut self.actors,
                executor,
                load,
                ORDERS_PER_THREAD_MIN,
                encode,
            )?;
            for shard in wave {
                let mut saving = lock(&progress[shard]);
                out.write_all(&std::mem::take(&mut saving.bytes))?;
                if saving.cursor != SaveCursor::Done {
                    break;
                }
                next += 1;
            }
        }
        Ok(())
    }

    /// Reads what [`Replica::save`] wrote.
    pub fn load(
        input: &mut impl Read,
        hash_seed: u64,
        executor: &dyn Executor,
    ) -> Result<Self, LoadError> {
        let head = Head::read(input)?;
        let all = Self::load_part(&head, 0..head.shards, input, hash_seed, executor)?;
        Ok(Replica { part: None, ..all })
    }

    /// Reads a range of shards. The head and all lower shards must have been read before.
    pub fn load_part(
        head: &Head,
        shards: Range<usize>,
        input: &mut impl Read,
        hash_seed: u64,
        executor: &dyn Executor,
    ) -> Result<Self, LoadError> {
        let mut replica = Replica::new(shards.end, hash_seed).part(shards.clone());
        (replica.tail, replica.voids) = (head.tail, head.voids.clone());
        let (mut wave, mut wave_bytes) = (Wave::new(), 0);
        for shard in shards.map(ShardIndex::from_index) {
            let mut blocks = BlockReader::new(input)?;
            while let Some(block) = blocks.next(input)? {
                wave_bytes += block.len();
                wave.entry(shard).or_default().push(block);
                if wave_bytes >= WAVE_BYTES_PER_THREAD * executor.threads() {
                    replica.load_wave(std::mem::take(&mut wave), executor)?;
                    wave_bytes = 0;
                }
            }
            if wave.len() >= executor.threads() {
                replica.load_wave(std::mem::take(&mut wave), executor)?;
                wave_bytes = 0;
            }
        }
        replica.load_wave(wave, executor)?;
        Ok(replica)
    }

    fn load_wave(&mut self, wave: Wave, executor: &dyn Executor) -> Result<(), LoadError> {
        let mut loads = [0; SHARDS as usize];
        for (shard, blocks) in &wave {
            loads[shard.index()] = blocks.iter().map(|block| 1 + block.len()).sum();
        }
        let load = |actor: &ShardActor| loads[actor.index.index()];
        let decode = move |actor: &mut ShardActor| {
            let mut blocks = wave[&actor.index].iter();
            blocks.try_for_each(|block| actor.shard.load_block(block))
        };
        for_each(
            &mut self.actors,
            executor,
            load,
            ENTRY_BYTES_PER_THREAD_MIN,
            decode,
        )
    }
}

/// Blocks that were read and are not loaded yet, by shard.
type Wave = BTreeMap<ShardIndex, Vec<SavedBlock>>;

fn lock(saving: &Mutex<Saving>) -> MutexGuard<'_, Saving> {
    saving.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Head {
    /// Writes the head.
    pub fn write(&self, out: &mut impl Write) -> io::Result<()> {
        let mut head = vec![HEAD_VERSION];
        codec::put(&(self.shards, self.tail, &self.voids), &mut head);
        write_block(out, &head)
    }

    /// Reads a head.
    pub fn read(input: &mut impl Read) -> Result<Self, LoadError> {
        let head = Self::decode(&read_block(input)?)?;
        if head.shards > usize::from(SHARDS) {
            let message = format!("it has {} shards, and the maximum is {SHARDS}", head.shards);
            return Err(io::Error::new(io::ErrorKind::InvalidData, message).into());
        }
        Ok(head)
    }

    fn decode(head: &[u8]) -> Result<Self, DecodeError> {
        let Some((&HEAD_VERSION, mut rest)) = head.split_first() else {
            // Version 1 is from the data format in which every shard had its own log.
            let (tail, voids) = codec::decode(head)?;
            return Ok(Head {
                shards: 1,
                tail,
                voids,
            });
        };
        let (shards, tail, voids) = codec::take(&mut rest)?;
        if !rest.is_empty() {
            return Err(DecodeError::Trailing { bytes: rest.len() });
        }
        Ok(Head {
            shards,
            tail,
            voids,
        })
    }
}
