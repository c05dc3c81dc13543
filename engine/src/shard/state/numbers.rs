//! The numbers by which a shard's tables refer to each other's rows. Each kind has its own type, so
//! that it cannot be looked up in the wrong table.
//!
//! Invariant: these numbers are local to one replica. No record or snapshot contains them.

/// A number that addresses the rows of one table.
pub(crate) trait RowNumber: Copy + From<u32> + Into<u32> {
    fn index(self) -> usize {
        self.into() as usize
    }
}

impl<N: Copy + From<u32> + Into<u32>> RowNumber for N {}

macro_rules! row_number {
    ($(#[$doc:meta])* $visibility:vis $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        $visibility struct $name(pub(crate) u32);

        impl $name {
            pub(crate) const MIN: Self = Self(0);
            /// No row has this number.
            pub(crate) const MAX: Self = Self(u32::MAX);
        }

        impl From<u32> for $name {
            fn from(number: u32) -> Self {
                Self(number)
            }
        }

        impl From<$name> for u32 {
            fn from(number: $name) -> u32 {
                number.0
            }
        }
    };
}

row_number! {
    /// Where a shard stores an order. The slot is used again after the order is purged.
    pub OrderSlot
}

row_number! {
    /// Where a shard stores what one pin or IP address has bought from one promotion.
    pub(crate) UsageSlot
}

row_number! {
    /// A promotion of a shard. The number is used again after the promotion is purged.
    pub(crate) PromotionNumber
}
