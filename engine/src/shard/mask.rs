//! A set of shard indexes, as one bit for each shard.

use std::ops::{BitOr, BitOrAssign};

use crate::ids::ShardIndex;
use crate::limits::SHARDS;

const _: () = assert!(SHARDS as u32 == u16::BITS);

/// A set of shard indexes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ShardMask(pub(crate) u16);

impl ShardMask {
    pub(crate) const NONE: Self = ShardMask(0);

    pub(crate) fn of(shard: ShardIndex) -> Self {
        ShardMask(1 << shard.0)
    }

    pub(crate) fn is_single(self) -> bool {
        self.0.is_power_of_two()
    }

    pub(crate) fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub(crate) fn len(self) -> u8 {
        self.0.count_ones() as u8
    }

    /// The lowest shard of a set that is not empty.
    pub(crate) fn lowest(self) -> ShardIndex {
        ShardIndex(self.0.trailing_zeros() as u8)
    }

    pub(crate) fn without(self, shard: ShardIndex) -> Self {
        ShardMask(self.0 & !Self::of(shard).0)
    }

    /// The shards in ascending order.
    pub(crate) fn iter(mut self) -> impl Iterator<Item = ShardIndex> {
        std::iter::from_fn(move || {
            if self == Self::NONE {
                return None;
            }

            let lowest = self.lowest();
            self.0 &= self.0 - 1;
            Some(lowest)
        })
    }
}

impl BitOr for ShardMask {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        ShardMask(self.0 | other.0)
    }
}

impl BitOrAssign for ShardMask {
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

impl FromIterator<ShardIndex> for ShardMask {
    fn from_iter<I: IntoIterator<Item = ShardIndex>>(shards: I) -> Self {
        shards.into_iter().map(Self::of).fold(Self::NONE, Self::bitor)
    }
}
