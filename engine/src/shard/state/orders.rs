//! Order slots of 56 bytes each, and the intrusive linked lists that group them by deadline.
//!
//! An order is in exactly one deadline list while it is tentative or held, and in none otherwise.
//! Other orders reuse the two link words: a waiting order stores its ticket there, and a closed
//! order stores its closing time.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::slab::Slab;
use super::texts::TextAddress;
use crate::ids::UnixMs;
use crate::limits::DEADLINE_BUCKET_MS_LOG2;
use crate::order::{OrderState, ReturnReason};
use crate::promotion::Channel;
use crate::waiting_list::{Listing, Ticket};

pub(crate) const NONE: u32 = u32::MAX;

/// A flag in the `prev` link of the first order in a list. It means that the link refers to the
/// deadline bucket, not to another order.
const BUCKET: u32 = 1 << 31;

/// One promotion's part of an order.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Line {
    pub(crate) promotion: u32,
    /// Slot of the pin's usage, or `NONE` in a tombstone.
    pub(crate) pin: u32,
    /// Slot of the ip's usage, or `NONE` in a tombstone.
    pub(crate) ip: u32,
    pub(crate) quantity: u32,
    /// Units of the promotion that remained right after the grant.
    pub(crate) remaining: u32,
    /// The slot of the previous order of the same pin, or an end mark. See `holders`.
    pub(crate) earlier_of_pin: u32,
    /// The slot of the previous order from the same IP address, or `NONE`.
    pub(crate) earlier_of_ip: u32,
    /// The number of the unit price. See `prices`.
    pub(crate) price: u32,
}

/// The remaining units as a line stores them, saturating at `u32::MAX`.
pub(crate) fn stored_remaining(remaining: u64) -> u32 {
    u32::try_from(remaining).unwrap_or(u32::MAX)
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct OrderSlot {
    /// Time of the grant (upper 48 bits), then flags: see the accessors.
    stamp: u64,
    /// While the order has a deadline, these are its links in the deadline list. Otherwise they
    /// hold the low and high halves of its ticket or of its closing time.
    links: [u32; 2],
    pub(crate) id: TextAddress,
    /// From the grant to the payment deadline, in milliseconds.
    pub(crate) pay_within_ms: u32,
    /// The first line. Further lines are in `Shard::more_lines`.
    pub(crate) line: Line,
}

const _: () = assert!(size_of::<OrderSlot>() == 56);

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

impl OrderSlot {
    /// `channel` is the index of a built-in channel, or `None` for a declared one.
    pub(crate) fn new(
        id: TextAddress,
        granted_at: UnixMs,
        pay_within_ms: u32,
        channel: Option<u8>,
        line: Line,
    ) -> Self {
        OrderSlot {
            stamp: granted_at.0 << 16 | channel.map_or(FIELD, u64::from) << CHANNEL_SHIFT,
            links: [NONE; 2],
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

    /// The order's channel, or `None` for a declared channel. See `Shard::declared_channels`.
    pub(crate) fn built_in_channel(&self) -> Option<Channel> {
        let index = (self.stamp >> CHANNEL_SHIFT & FIELD) as usize;
        Channel::ALL.get(index).copied()
    }

    pub(crate) fn tombstone(&self) -> bool {
        self.line.pin == NONE
    }

    pub(crate) fn has_cart(&self) -> bool {
        self.stamp & CART != 0
    }

    pub(crate) fn has_more_lines(&self) -> bool {
        self.stamp & MORE_LINES != 0
    }

    pub(crate) fn mark(&mut self, cart: bool, more_lines: bool) {
        let marks = if cart { CART } else { 0 } | if more_lines { MORE_LINES } else { 0 };
        self.stamp |= marks;
    }

    /// Whether the order has an entry in `Shard::extras`.
    pub(crate) fn has_extras(&self) -> bool {
        self.stamp & EXTRAS != 0
    }

    pub(crate) fn set_has_extras(&mut self, has_extras: bool) {
        self.stamp = self.stamp & !EXTRAS | if has_extras { EXTRAS } else { 0 };
    }

    pub(crate) fn listing(&self) -> Option<Listing> {
        let stage = ((self.stamp >> LISTING_SHIFT & FIELD) as u8).checked_sub(1)?;
        Some((self.stamp & IN_DRAW != 0, stage).into())
    }

    pub(crate) fn is_offer(&self) -> bool {
        self.listing().is_some_and(|listing| listing.is_offer)
    }

    pub(crate) fn mark_extras(&mut self, has_extras: bool, listing: Option<Listing>) {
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
            4 => OrderState::Waiting {
                ticket: Ticket(joined(self.links)),
            },
            _ => OrderState::Returned {
                at: closed_at(),
                reason: REASONS[(self.stamp >> REASON_SHIFT & FIELD) as usize],
            },
        }
    }

    /// Sets the state of an order that is in no deadline list.
    pub(crate) fn set_state(&mut self, state: OrderState) {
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

#[derive(Debug, Clone, Copy, Default)]
struct DeadlineBucket {
    number: u64,
    first: u32,
}

/// Open orders, in buckets by payment deadline.
#[derive(Debug, Clone)]
pub(crate) struct Deadlines {
    by_number: BTreeMap<u64, u32>,
    buckets: Slab<DeadlineBucket>,
    /// Caches the last bucket used, because grabs that arrive together usually share a bucket.
    latest: Option<(u64, u32)>,
}

/// The bucket for the deadline `at`. It becomes due only after `at`, so no order expires early.
pub(crate) fn bucket_number(at: UnixMs) -> u64 {
    (at.0 >> DEADLINE_BUCKET_MS_LOG2) + 1
}

impl Deadlines {
    pub(crate) fn new() -> Self {
        Deadlines {
            by_number: BTreeMap::new(),
            buckets: Slab::new(),
            latest: None,
        }
    }

    /// Adds an order to the list of the bucket for the deadline `at`.
    pub(crate) fn link(&mut self, orders: &mut Slab<OrderSlot>, slot: u32, at: UnixMs) {
        let number = bucket_number(at);
        let bucket = match self.latest {
            Some((latest, bucket)) if latest == number => bucket,
            _ => {
                let buckets = &mut self.buckets;
                *self.by_number.entry(number).or_insert_with(|| {
                    buckets.insert(DeadlineBucket {
                        number,
                        first: NONE,
                    })
                })
            }
        };
        self.latest = Some((number, bucket));
        let first = std::mem::replace(&mut self.buckets.get_mut(bucket).first, slot);
        orders.get_mut(slot).links = [BUCKET | bucket, first];
        if first != NONE {
            orders.get_mut(first).links[0] = slot;
        }
    }

    /// Takes an order out of its list.
    pub(crate) fn unlink(&mut self, orders: &mut Slab<OrderSlot>, slot: u32) {
        let [prev, next] = std::mem::replace(&mut orders.get_mut(slot).links, [NONE; 2]);
        if next != NONE {
            orders.get_mut(next).links[0] = prev;
        }
        if prev & BUCKET == 0 {
            orders.get_mut(prev).links[1] = next;
            return;
        }
        let number = prev & !BUCKET;
        self.buckets.get_mut(number).first = next;
        if next == NONE {
            let bucket = self.buckets.remove(number);
            self.by_number.remove(&bucket.number);
            self.latest = None;
        }
    }

    /// The first order of a bucket.
    pub(crate) fn first_of(&self, number: u64) -> Option<u32> {
        let bucket = self.by_number.get(&number)?;
        Some(self.buckets.get(*bucket).first)
    }

    /// The next bucket that has orders.
    pub(crate) fn next_bucket(&self, after: u64) -> Option<u64> {
        // The number comes from a client's cursor and may be `u64::MAX`, so do not add 1 to it.
        let later = (Bound::Excluded(after), Bound::Unbounded);
        let mut later = self.by_number.range(later);
        later.next().map(|(number, _)| *number)
    }

    /// The order after `slot` in its deadline list.
    pub(crate) fn after(orders: &Slab<OrderSlot>, slot: u32) -> Option<u32> {
        let [_, next] = orders.get(slot).links;
        (next != NONE).then_some(next)
    }

    /// Whether `slot` holds an order that is in the list of bucket `number`.
    pub(crate) fn has(orders: &Slab<OrderSlot>, number: u64, slot: u32) -> bool {
        slot < orders.end() && {
            let order = orders.get(slot);
            let is_open = order.taken() && order.state().has_deadline();
            is_open && bucket_number(order.pay_by()) == number
        }
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.by_number.is_empty() && self.buckets.len() == 0
    }

    /// An order whose deadline has passed, if there is one.
    pub(crate) fn first_due(&self, now: UnixMs) -> Option<u32> {
        let (number, bucket) = self.by_number.first_key_value()?;
        (number << DEADLINE_BUCKET_MS_LOG2 <= now.0).then(|| self.buckets.get(*bucket).first)
    }
}
