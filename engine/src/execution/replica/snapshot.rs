//! Saves and loads a replica. The format is a header ([`Head`]), followed by the blocks of each
//! shard in order.
//!
//! The file is sequential, so the work is done in *waves* of a few shards. The calling thread reads
//! or writes the bytes of a wave, and the shards' actors decode or encode them in parallel.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::Replica;
use crate::codec::{self, DecodeError};
use crate::execution::actor::{ShardActor, for_each};
use crate::execution::executor::Executor;
use crate::ids::{ShardIndex, UnixMs};
use crate::limits::{ENTRY_BYTES_PER_THREAD_MIN, ORDERS_PER_THREAD_MIN, SHARDS};
use crate::log::audit::AuditTrail;
use crate::log::change_set::ChangeSetId;
use crate::log::sites::SiteMode;
use crate::model::promotion::Promotion;
pub use crate::shard::LoadError;
use crate::shard::{BlockReader, SaveCursor, SavedBlock, read_block, write_block};

/// The version of a header without an audit trail.
const HEAD_VERSION: u8 = 2;

/// Like [`HEAD_VERSION`], followed by the audit trail.
const HEAD_VERSION_AUDIT: u8 = 3;

/// Like [`HEAD_VERSION_AUDIT`], followed by the site mode. Only a cluster with a primary data
/// centre writes this version.
const HEAD_VERSION_SITES: u8 = 4;

/// The buffer size of one wave per thread, in bytes. It fits about a million orders, and a larger
/// shard takes several waves. Unit tests use a small size, so that they also need several waves.
const WAVE_BYTES_PER_THREAD: usize = if cfg!(test) { 16 << 10 } else { 64 << 20 };

/// The buffer size of a wave that saves at most one large shard, in bytes. It fits the CPU's cache.
const SERIAL_WAVE_BYTES: usize = if cfg!(test) { 4 << 10 } else { 256 << 10 };

/// The most shards that one wave loads. A node's memory budget has room for only so many buffers.
const WAVE_SHARDS_MAX: usize = 4;

/// The most bytes that one wave buffers for all threads together. The memory budget reserves them.
const WAVE_BYTES_MAX: usize = 3 * WAVE_BYTES_PER_THREAD;

/// The header of a saved replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// How many shards follow.
    pub shards: usize,
    /// The id of the last applied change set.
    pub last_change_set: ChangeSetId,
    /// The log indexes of skipped change sets, in ascending order.
    pub skipped_entries: Vec<u64>,
    pub audit: AuditTrail,
    pub sites: SiteMode,
}

#[derive(Default)]
struct Saving {
    cursor: SaveCursor,
    /// Blocks that are encoded and not written yet.
    bytes: Vec<u8>,
}

impl Replica {
    /// Writes the header and all shards.
    pub fn save(&mut self, out: &mut impl Write, executor: &dyn Executor) -> io::Result<()> {
        self.head(self.actors.len()).write(out)?;
        self.save_shards(out, executor)
    }

    /// The header of a snapshot with this many shards. It does not depend on which range of shards
    /// this replica holds.
    pub fn head(&self, shards: usize) -> Head {
        Head {
            shards,
            last_change_set: self.last_change_set,
            skipped_entries: self.skipped_entries.clone(),
            audit: self.audit.clone(),
            sites: self.sites.clone(),
        }
    }

    /// Writes this replica's shards. The header and all lower shards must have been written before.
    pub fn save_shards(&mut self, out: &mut impl Write, executor: &dyn Executor) -> io::Result<()> {
        let progress: Arc<[Mutex<Saving>; SHARDS as usize]> = Arc::default();
        let end = self.first_shard() + self.actors.len();
        let mut next = self.first_shard();

        // The shards of a wave are consecutive, so they can take turns with one buffer per thread.
        let threads = executor.threads();
        let slot_of = move |shard: usize| shard % threads;

        while next < end {
            // Encode the next shards in parallel, up to `bytes_per_shard` each.
            let wave = next..end.min(next + threads);
            let bytes_per_shard = self.save_bytes_per_shard(wave.clone(), executor);
            let load = |actor: &ShardActor| {
                let is_in_wave = wave.contains(&actor.index.index());
                usize::from(is_in_wave) * (1 + actor.shard.order_count())
            };

            let shared = progress.clone();
            let encode = move |actor: &mut ShardActor| {
                let Saving { cursor, bytes } = &mut *lock(&shared[slot_of(actor.index.index())]);
                actor.shard.save_blocks(cursor, bytes, bytes_per_shard)
            };
            for_each(&mut self.actors, executor, load, ORDERS_PER_THREAD_MIN, encode)
                .into_iter()
                .collect::<io::Result<()>>()?;

            // Write the shards in order. An unfinished shard holds back the later ones, and the
            // next wave starts with it.
            for shard in wave {
                let mut saving = lock(&progress[slot_of(shard)]);
                out.write_all(&saving.bytes)?;
                saving.bytes.clear();
                if saving.cursor != SaveCursor::Done {
                    break;
                }

                saving.cursor = SaveCursor::Start;
                next += 1;
            }
        }

        Ok(())
    }

    /// How many bytes of each shard a wave buffers. Large buffers only let large shards be encoded
    /// in parallel.
    fn save_bytes_per_shard(&self, wave: Range<usize>, executor: &dyn Executor) -> usize {
        let order_counts =
            wave.map(|shard| self.shard(ShardIndex::from_index(shard)).order_count());
        match order_counts.filter(|count| *count >= ORDERS_PER_THREAD_MIN).count() {
            0 | 1 => SERIAL_WAVE_BYTES,
            _ => wave_bytes_max(executor) / executor.threads(),
        }
    }

    /// Reads what [`Replica::save`] wrote.
    pub fn load(
        input: &mut impl Read,
        hash_seed: u64,
        executor: &dyn Executor,
    ) -> Result<Self, LoadError> {
        let head = Head::read(input)?;
        let all = Self::load_shard_range(&head, 0..head.shards, input, hash_seed, executor)?;
        Ok(Replica { shard_range: None, ..all })
    }

    /// Scans a saved replica and returns the creation time of its oldest promotion. Only one block
    /// is in memory at a time.
    pub fn oldest_promotion_at(input: &mut impl Read) -> Result<Option<UnixMs>, LoadError> {
        let mut oldest = None;
        for _ in 0..Head::read(input)?.shards {
            let mut blocks = BlockReader::new(input)?;
            while let Some(block) = blocks.next(input)? {
                if let SavedBlock::Promotions(bytes) = block {
                    let promotions: Vec<Promotion> = codec::decode(&bytes)?;
                    let times = promotions.iter().map(|promotion| promotion.created_at);
                    oldest = times.chain(oldest).min();
                }
            }
        }
        Ok(oldest)
    }

    /// Reads a range of shards. The header and all lower shards must have been read before.
    pub fn load_shard_range(
        head: &Head,
        shards: Range<usize>,
        input: &mut impl Read,
        hash_seed: u64,
        executor: &dyn Executor,
    ) -> Result<Self, LoadError> {
        let mut replica = Replica::new(shards.end, hash_seed).shard_range(shards.clone());
        replica.last_change_set = head.last_change_set;
        replica.skipped_entries.clone_from(&head.skipped_entries);
        replica.audit = head.audit.clone();
        replica.sites = head.sites.clone();

        let mut wave = Wave::new();
        let mut wave_bytes = 0;
        for shard in shards.map(ShardIndex::from_index) {
            let mut blocks = BlockReader::new(input)?;
            while let Some(block) = blocks.next(input)? {
                wave_bytes += block.len();
                wave.entry(shard).or_default().push(block);
                // A single thread gains nothing from a buffer, and decodes a block best while it is
                // still in the CPU cache.
                if executor.threads() == 1 || wave_bytes >= wave_bytes_max(executor) {
                    replica.load_wave(std::mem::take(&mut wave), executor)?;
                    wave_bytes = 0;
                }
            }

            if wave.len() >= executor.threads().min(WAVE_SHARDS_MAX) {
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
            wave[&actor.index].iter().try_for_each(|block| actor.shard.load_block(block))
        };
        for_each(&mut self.actors, executor, load, ENTRY_BYTES_PER_THREAD_MIN, decode)
            .into_iter()
            .collect()
    }
}

/// Blocks that were read and are not loaded yet, by shard.
type Wave = BTreeMap<ShardIndex, Vec<SavedBlock>>;

fn wave_bytes_max(executor: &dyn Executor) -> usize {
    WAVE_BYTES_MAX.min(WAVE_BYTES_PER_THREAD * executor.threads())
}

fn lock(saving: &Mutex<Saving>) -> MutexGuard<'_, Saving> {
    saving.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Head {
    pub fn write(&self, out: &mut impl Write) -> io::Result<()> {
        let mut head = vec![HEAD_VERSION];
        codec::put(&(self.shards, self.last_change_set, &self.skipped_entries), &mut head);

        let has_sites = self.sites != SiteMode::default();
        if self.audit.last_seq() > 0 || has_sites {
            head[0] = HEAD_VERSION_AUDIT;
            codec::put(&self.audit, &mut head);
        }
        if has_sites {
            head[0] = HEAD_VERSION_SITES;
            codec::put(&self.sites, &mut head);
        }

        write_block(out, &head)
    }

    pub fn read(input: &mut impl Read) -> Result<Self, LoadError> {
        let head = Self::decode(&read_block(input)?)?;
        if head.shards > usize::from(SHARDS) {
            let message = format!("it has {} shards, and the maximum is {SHARDS}", head.shards);
            return Err(io::Error::new(io::ErrorKind::InvalidData, message).into());
        }
        Ok(head)
    }

    fn decode(head: &[u8]) -> Result<Self, DecodeError> {
        let Some((&version @ (HEAD_VERSION..=HEAD_VERSION_SITES), mut rest)) = head.split_first()
        else {
            // Version 1 is from the data format in which every shard had its own log.
            let (last_change_set, skipped_entries) = codec::decode(head)?;
            return Ok(Head {
                shards: 1,
                last_change_set,
                skipped_entries,
                audit: AuditTrail::default(),
                sites: SiteMode::default(),
            });
        };

        let (shards, last_change_set, skipped_entries) = codec::take(&mut rest)?;
        let audit = match version {
            HEAD_VERSION_AUDIT.. => codec::take(&mut rest)?,
            _ => AuditTrail::default(),
        };
        let sites = match version {
            HEAD_VERSION_SITES.. => codec::take(&mut rest)?,
            _ => SiteMode::default(),
        };

        if !rest.is_empty() {
            return Err(DecodeError::Trailing { bytes: rest.len() });
        }
        Ok(Head { shards, last_change_set, skipped_entries, audit, sites })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::execution::executor::{Job, SingleThread};
    use crate::ids::{OrderId, PromotionId, UnixMs};
    use crate::model::command::Command;
    use crate::model::order::ReturnReason;
    use crate::shard::{Decision, DecisionContext, Shard, ShardSet};

    /// An executor that reports several threads, so that a wave covers several shards.
    #[derive(Debug)]
    struct Wide(usize);

    impl Executor for Wide {
        fn threads(&self) -> usize {
            self.0
        }

        fn run(&self, job: Arc<dyn Job>, extra_threads: usize) {
            SingleThread.run(job, extra_threads);
        }
    }

    fn shard_with(orders: usize) -> Shard {
        let promotion_id = PromotionId::new("P").unwrap();
        let create = Command::CreatePromotion {
            promotion_id: promotion_id.clone(),
            quantity: 1,
            terms: Box::default(),
        };
        let cancel = |number| Command::Cancel {
            order_id: OrderId::new(&format!("order-{number}")).unwrap(),
            reason: ReturnReason::User,
            refund: false,
            promotion_ids: vec![promotion_id.clone()],
            promotion_hint: None,
            scope: None,
        };
        let mut shard = Shard::new(1);
        for command in std::iter::once(create).chain((0..orders).map(cancel)) {
            let context = DecisionContext::at(UnixMs(1_000));
            let decision = ShardSet::new([&shard]).decide(ShardIndex(0), &command, &context);
            let Ok(Decision::Records(records)) = decision else {
                panic!("not accepted: {decision:?}");
            };
            shard.apply(&records[0].1).unwrap();
        }
        shard
    }

    #[test]
    fn a_saved_order_without_items_is_rejected() {
        let mut order = shard_with(1).orders().next().unwrap();
        order.items.clear();
        let block = SavedBlock::Orders(codec::encode(&vec![order]));
        let error = shard_with(0).load_block(&block).unwrap_err();
        assert!(error.to_string().contains("order-0 has no items"), "{error}");
    }

    #[test]
    fn shards_that_take_several_waves_are_saved_and_loaded_whole() {
        let mut replica = Replica::from_shards([10, 5_000, 0, 2_500, 1_024].map(shard_with));
        let mut expected = Vec::new();
        replica.save(&mut expected, &SingleThread).unwrap();
        assert!(expected.len() > 2 * WAVE_BYTES_MAX);
        for threads in [1, 2, 3, 16] {
            let mut saved = Vec::new();
            replica.save(&mut saved, &Wide(threads)).unwrap();
            assert!(saved == expected, "{threads} threads wrote other bytes");
            let loaded = Replica::load(&mut saved.as_slice(), 2, &Wide(threads)).unwrap();
            assert!(loaded.shards().eq(replica.shards()), "{threads} threads");
        }
    }
}
