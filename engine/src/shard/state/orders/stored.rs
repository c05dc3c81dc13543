//! An order as its slot stores it, in 56 bytes.
//!
//! The two link words have three uses. A tentative or held order is in a deadline list, a waiting
//! order stores its ticket there, and a closed order stores its closing time.

use crate::ids::UnixMs;
use crate::model::order::{OrderState, ReturnReason};
use crate::model::promotion::Channel;
use crate::model::waiting_list::{Listing, Ticket};
use crate::shard::state::numbers::{OrderSlot, PromotionNumber, UsageSlot};
use crate::shard::state::prices::PriceNumber;
use crate::shard::state::texts::TextAddress;

/// A link in a buyer's chain of orders: an order's slot, or an *end mark*. The first chain of a pin
/// ends with [`Link::END`], and each later one with a lower mark. So a mark identifies its chain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Link(u32);

impl Link {
    pub(crate) const END: Self = Link(u32::MAX);

    pub(crate) fn to(slot: OrderSlot) -> Self {
        Link(slot.0)
    }

    /// `None` for an end mark.
    pub(crate) fn order(self) -> Option<OrderSlot> {
        (self.0 <= u32::MAX / 2).then_some(OrderSlot(self.0))
    }

    /// The end mark of the chain that follows the chain with this mark.
    pub(crate) fn next_end_mark(self) -> Self {
        Link(self.0 - 1)
    }
}

/// One promotion's part of an order.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Line {
    pub(crate) promotion: PromotionNumber,
    /// Slot of the pin's usage, or `UsageSlot::MAX` in a tombstone.
    pub(crate) pin: UsageSlot,
    /// Slot of the ip's usage, or `UsageSlot::MAX` in a tombstone.
    pub(crate) ip: UsageSlot,
    pub(crate) quantity: u32,
    /// Units of the promotion that remained right after the grant.
    pub(crate) remaining: u32,
    /// The slot of the previous order of the same pin, or an end mark. See `chains`.
    pub(crate) earlier_of_pin: Link,
    /// The slot of the previous order from the same IP address, or an end mark.
    pub(crate) earlier_of_ip: Link,
    /// The number of the unit price. See `prices`.
    pub(crate) price: PriceNumber,
}

/// The remaining units as a line stores them, saturating at `u32::MAX`.
pub(crate) fn stored_remaining(remaining: u64) -> u32 {
    u32::try_from(remaining).unwrap_or(u32::MAX)
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StoredOrder {
    /// Time of the grant (upper 48 bits), then flags: see the accessors.
    stamp: u64,
    /// While the order has a deadline, these are its links in the deadline list. Otherwise they
    /// hold the low and high halves of its ticket or of its closing time.
    pub(super) links: [u32; 2],
    pub(super) id: TextAddress,
    /// From the grant to the payment deadline, in milliseconds.
    pub(super) pay_within_ms: u32,
    /// The first line. Further lines are in `Orders::more_lines`.
    pub(crate) line: Line,
}

const _: () = assert!(size_of::<StoredOrder>() == 56);

/// The mask of each three-bit field: the state, the channel and the return reason.
const FIELD: u64 = 0b111;
const CHANNEL_SHIFT: u32 = 3;
const REASON_SHIFT: u32 = 6;
const CART: u64 = 1 << 9;
const MORE_LINES: u64 = 1 << 10;
const EXTRAS: u64 = 1 << 11;
const IN_DRAW: u64 = 1 << 12;
/// The offset of a three-bit field. The field is 0 if the order has no `Listing`. Otherwise it is
/// the listing's encoded stage plus 1.
const LISTING_SHIFT: u32 = 13;

const REASONS: [ReturnReason; 5] = [
    ReturnReason::User,
    ReturnReason::Stock,
    ReturnReason::Downstream,
    ReturnReason::Expired,
    ReturnReason::NotServed,
];

impl StoredOrder {
    /// `channel` is the index of a built-in channel, or `None` for a declared one.
    pub(super) fn new(
        id: TextAddress,
        granted_at: UnixMs,
        pay_within_ms: u32,
        channel: Option<u8>,
        line: Line,
    ) -> Self {
        StoredOrder {
            stamp: granted_at.0 << 16 | channel.map_or(FIELD, u64::from) << CHANNEL_SHIFT,
            links: [0; 2],
            id,
            pay_within_ms,
            line,
        }
    }

    /// Whether the slot is taken by an order.
    pub(crate) fn taken(&self) -> bool {
        self.stamp != 0 || self.line.quantity != 0 || self.id != TextAddress::default()
    }

    pub(crate) fn granted_at(&self) -> UnixMs {
        UnixMs(self.stamp >> 16)
    }

    pub(crate) fn pay_by(&self) -> UnixMs {
        self.granted_at().plus_ms(u64::from(self.pay_within_ms))
    }

    /// The order's channel, or `None` for a declared channel. See `Orders::declared_channels`.
    pub(super) fn built_in_channel(&self) -> Option<Channel> {
        let index = (self.stamp >> CHANNEL_SHIFT & FIELD) as usize;
        Channel::ALL.get(index).copied()
    }

    pub(crate) fn tombstone(&self) -> bool {
        self.line.pin == UsageSlot::MAX
    }

    pub(crate) fn has_cart(&self) -> bool {
        self.stamp & CART != 0
    }

    pub(crate) fn has_more_lines(&self) -> bool {
        self.stamp & MORE_LINES != 0
    }

    pub(super) fn mark(&mut self, cart: bool, more_lines: bool) {
        let marks = if cart { CART } else { 0 } | if more_lines { MORE_LINES } else { 0 };
        self.stamp |= marks;
    }

    /// Whether the order has an entry in `Orders::extras`.
    pub(crate) fn has_extras(&self) -> bool {
        self.stamp & EXTRAS != 0
    }

    pub(super) fn set_has_extras(&mut self, has_extras: bool) {
        self.stamp = self.stamp & !EXTRAS | if has_extras { EXTRAS } else { 0 };
    }

    pub(crate) fn listing(&self) -> Option<Listing> {
        let stage = ((self.stamp >> LISTING_SHIFT & FIELD) as u8).checked_sub(1)?;
        Some((self.stamp & IN_DRAW != 0, stage).into())
    }

    pub(crate) fn is_offer(&self) -> bool {
        self.listing().is_some_and(|listing| listing.is_offer)
    }

    pub(super) fn mark_extras(&mut self, has_extras: bool, listing: Option<Listing>) {
        let flag = |is_set: bool, flag: u64| if is_set { flag } else { 0 };
        self.stamp |= flag(has_extras, EXTRAS);
        if let Some((in_draw, stage)) = listing.map(<(bool, u8)>::from) {
            self.stamp |= flag(in_draw, IN_DRAW) | u64::from(stage + 1) << LISTING_SHIFT;
        }
    }

    pub(crate) fn state(&self) -> OrderState {
        let closed_at = || UnixMs(joined(self.links));
        match self.stamp & FIELD {
            0 => OrderState::Tentative,
            1 => OrderState::Held,
            2 => OrderState::Confirmed { at: closed_at() },
            4 => OrderState::Waiting { ticket: Ticket(joined(self.links)) },
            _ => OrderState::Returned {
                at: closed_at(),
                reason: REASONS[(self.stamp >> REASON_SHIFT & FIELD) as usize],
            },
        }
    }

    /// Sets the state of an order that is in no deadline list.
    pub(super) fn set_state(&mut self, state: OrderState) {
        let flags = match state {
            OrderState::Tentative => 0,
            OrderState::Held => 1,
            OrderState::Confirmed { .. } => 2,
            OrderState::Returned { reason, .. } => 3 | (reason as u64) << REASON_SHIFT,
            OrderState::Waiting { ticket } => {
                self.links = halves(ticket.0);
                4
            }
        };

        self.stamp = self.stamp & !(FIELD | FIELD << REASON_SHIFT) | flags;
        if let Some(UnixMs(at)) = state.closed_at() {
            self.links = halves(at);
        }
    }
}

/// The low and the high half of a number.
fn halves(number: u64) -> [u32; 2] {
    let low = u32::try_from(number & u64::from(u32::MAX)).expect("masked to 32 bits");
    let high = u32::try_from(number >> 32).expect("shifted to 32 bits");
    [low, high]
}

fn joined([low, high]: [u32; 2]) -> u64 {
    u64::from(low) | u64::from(high) << 32
}
