//! Saves and loads one shard as a sequence of length-prefixed blocks.
//!
//! The first block holds the promotion count, the order count and the digest. The blocks of
//! promotions follow, and then the blocks of orders. If the shard has erased accounts or statements
//! of plans, the first block also holds their counts, and their blocks come before the orders.
//! After loading, the shard's digest must equal the saved digest.

use std::io::{self, Read, Write};

use crate::codec::{self, DecodeError, Since};
use crate::ids::{PromotionId, TryId, UnixMs};
use crate::limits::TERMS_BYTES_MAX;
use crate::log::erasure::PinHash;
use crate::model::order::{EncodedOrder, SubOrder};
use crate::model::plan::Statement;
use crate::model::promotion::Promotion;
use crate::protocol;
use crate::shard::{ApplyError, PREFETCH_MAX, Prefetcher, Shard};

/// The longest block in bytes. A longer length prefix means that the file is damaged.
const BLOCK_BYTES_MAX: u32 = 64 << 20;

const BLOCK_ORDERS: usize = 1024;

/// The most promotions in one block. Each stores both its original and its current terms.
const BLOCK_PROMOTIONS: usize = 128;

const BLOCK_ERASED_PINS: usize = 4096;

const _: () = assert!(BLOCK_PROMOTIONS * TERMS_BYTES_MAX < BLOCK_BYTES_MAX as usize);

/// The counts of promotions, orders and nonces; the digest; and the counts of erased accounts and
/// of statements.
type FirstBlock =
    ((u64, u64, u64), u64, Since<{ protocol::ERASURE }, u64>, Since<{ protocol::PLANS }, u64>);

/// Why a saved state could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The file could not be read.
    #[error("cannot read the state: {0}")]
    Io(#[from] io::Error),
    /// The file does not contain a state.
    #[error("cannot decode the state: {0}")]
    Decode(#[from] DecodeError),
    /// The file contains an impossible state.
    #[error("the state contradicts itself: {0}")]
    Apply(#[from] ApplyError),
}

/// How far a shard has been saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum SaveCursor {
    #[default]
    Start,
    /// The orders from this slot on are not saved yet.
    Orders(u32),
    Done,
}

/// A block that was read and is not decoded yet.
#[derive(Debug)]
pub(crate) enum SavedBlock {
    Promotions(Vec<u8>),
    ErasedPins(Vec<u8>),
    Statements(Vec<u8>),
    Orders(Vec<u8>),
    /// Nonces of the former two-phase commit. Only old files have them.
    Nonces(Vec<u8>),
    /// The end of the shard, with the digest that it must have.
    End(u64),
}

impl SavedBlock {
    /// Its size in bytes.
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Promotions(bytes)
            | Self::ErasedPins(bytes)
            | Self::Statements(bytes)
            | Self::Orders(bytes)
            | Self::Nonces(bytes) => bytes.len(),
            Self::End(_) => 0,
        }
    }
}

/// Reads the blocks of one shard without decoding their items.
pub(crate) struct BlockReader {
    /// How many promotions, erased accounts, statements, orders and nonces are left to read.
    left: [u64; 5],
    /// `None` after the end of the shard.
    digest: Option<u64>,
}

impl BlockReader {
    /// Reads the first block of a shard.
    pub(crate) fn new(input: &mut impl Read) -> Result<Self, LoadError> {
        let ((promotions, orders, nonces), digest, Since(erased_pins), Since(statements)): FirstBlock =
            codec::decode(&read_block(input)?)?;
        Ok(BlockReader {
            left: [
                promotions,
                erased_pins.unwrap_or_default(),
                statements.unwrap_or_default(),
                orders,
                nonces,
            ],
            digest: Some(digest),
        })
    }

    /// The next block of the shard. The last one is [`SavedBlock::End`].
    pub(crate) fn next(&mut self, input: &mut impl Read) -> Result<Option<SavedBlock>, LoadError> {
        let kinds = [
            SavedBlock::Promotions,
            SavedBlock::ErasedPins,
            SavedBlock::Statements,
            SavedBlock::Orders,
            SavedBlock::Nonces,
        ];
        let Some((left, kind)) = self.left.iter_mut().zip(kinds).find(|(left, _)| **left > 0)
        else {
            return Ok(self.digest.take().map(SavedBlock::End));
        };

        let bytes = read_block(input)?;
        // A block is an encoded vector, which starts with its length.
        let (items, _) = codec::decode_front::<{ size_of::<u64>() }, u64>(&bytes)?;
        if items == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }

        *left = left.saturating_sub(items);
        Ok(Some(kind(bytes)))
    }
}

impl Shard {
    /// Appends blocks to `out` until it has `bytes_max` bytes or the whole shard is saved.
    pub(crate) fn save_blocks(
        &self,
        cursor: &mut SaveCursor,
        out: &mut Vec<u8>,
        bytes_max: usize,
    ) -> io::Result<()> {
        if *cursor == SaveCursor::Start {
            let counts = (self.promotions.len() as u64, self.orders.len() as u64, 0_u64);
            let erased_pins: Vec<_> = self.erased_pins.iter().collect();
            let erased_count = Some(erased_pins.len() as u64).filter(|count| *count > 0);
            let statements: Vec<_> = self.plans.iter().collect();
            let statement_count = Some(statements.len() as u64).filter(|count| *count > 0);
            let first: FirstBlock =
                (counts, self.digest(), Since(erased_count), Since(statement_count));
            write_block(out, &codec::encode(&first))?;

            let promotions: Vec<&Promotion> = self.promotions().collect();
            for block in promotions.chunks(BLOCK_PROMOTIONS) {
                write_block(out, &codec::encode(&block))?;
            }
            for block in erased_pins.chunks(BLOCK_ERASED_PINS) {
                write_block(out, &codec::encode(&block))?;
            }
            for block in statements.chunks(BLOCK_PROMOTIONS) {
                write_block(out, &codec::encode(&block))?;
            }

            *cursor = SaveCursor::Orders(0);
        }

        while let SaveCursor::Orders(from) = *cursor
            && out.len() < bytes_max
        {
            let mut slots = from..self.orders.end();
            // Encoding a `SubOrder` would clone it first.
            let block: Vec<EncodedOrder> = self
                .orders
                .slots_in(slots.by_ref())
                .take(BLOCK_ORDERS)
                .map(|slot| self.order_at(slot).to_sub_order().into())
                .collect();

            if block.is_empty() {
                *cursor = SaveCursor::Done;
            } else {
                write_block(out, &codec::encode(&block))?;
                *cursor = SaveCursor::Orders(slots.start);
            }
        }

        Ok(())
    }

    /// Loads the next block into a shard that started empty.
    pub(crate) fn load_block(&mut self, block: &SavedBlock) -> Result<(), LoadError> {
        match block {
            SavedBlock::Promotions(bytes) => {
                for promotion in codec::decode::<Vec<Promotion>>(bytes)? {
                    self.put_promotion(&promotion)?;
                }
            }

            SavedBlock::ErasedPins(bytes) => {
                for (hash, through) in codec::decode::<Vec<(PinHash, u64)>>(bytes)? {
                    self.set_erased_pin(hash, Some(through));
                }
            }

            SavedBlock::Statements(bytes) => {
                for (id, statement) in codec::decode::<Vec<(PromotionId, Statement)>>(bytes)? {
                    self.replace_statement(&id, None, Some(&statement))?;
                }
            }

            SavedBlock::Orders(bytes) => {
                for orders in codec::decode::<Vec<SubOrder>>(bytes)?.chunks(PREFETCH_MAX) {
                    let mut prefetcher = Prefetcher::default();
                    for order in orders {
                        prefetcher.saved_order(self, order);
                    }
                    prefetcher.fetch();
                    drop(prefetcher);

                    for order in orders {
                        self.restore_order(order)?;
                    }
                }
            }

            SavedBlock::Nonces(bytes) => drop(codec::decode::<Vec<(TryId, UnixMs)>>(bytes)?),

            SavedBlock::End(digest) => {
                // Loading a promotion does not count as changing it.
                self.clear_dirty();
                self.check_digest(*digest)?;
            }
        }

        Ok(())
    }
}

pub(crate) fn write_block(out: &mut impl Write, block: &[u8]) -> io::Result<()> {
    let length = u32::try_from(block.len()).map_err(io::Error::other)?;
    out.write_all(&length.to_le_bytes())?;
    out.write_all(block)
}

pub(crate) fn read_block(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0u8; 4];
    input.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length);
    if length > BLOCK_BYTES_MAX {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("a block of {length} bytes is longer than any that is written"),
        ));
    }

    let mut block = vec![0; length as usize];
    input.read_exact(&mut block)?;
    Ok(block)
}
