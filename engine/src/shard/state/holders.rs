//! Tracks which orders count towards the limit of a pin or an IP address, so that a rejection can
//! list them.
//!
//! The orders of each pin and address form a singly linked list (a *chain*), newest first. A new
//! order is added at the front without reading any other order, so grabs are not slowed down. When
//! an order is purged, only the newest `CHAIN_SCAN_MAX` entries are searched for it. If the order
//! is not among them, the chain is truncated after those entries.
//!
//! Invariant: all orders in a chain have the same promotion and the same pin or address. No order
//! appears twice.

use super::orders::{Line, NONE};
use super::usage::Usages;
use crate::command::Basis;
use crate::ids::OrderId;
use crate::shard::Shard;

/// The most orders that a rejection lists.
pub(crate) const LISTED_MAX: usize = 10;

/// The most chain entries that are scanned. It bounds the cost of purging one order.
const CHAIN_SCAN_MAX: usize = 32;

/// Selects the chains of pins or the chains of IP addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UsageKind {
    Pin,
    Ip,
}

impl Line {
    /// The usage slot of the line's pin or IP address.
    fn usage(&self, kind: UsageKind) -> u32 {
        match kind {
            UsageKind::Pin => self.pin,
            UsageKind::Ip => self.ip,
        }
    }

    /// The order before this one in the chain.
    fn earlier(&mut self, kind: UsageKind) -> &mut u32 {
        match kind {
            UsageKind::Pin => &mut self.earlier_of_pin,
            UsageKind::Ip => &mut self.earlier_of_ip,
        }
    }
}

fn listed(order_ids: Vec<OrderId>) -> Basis {
    if order_ids.is_empty() {
        Basis::NoOrder
    } else {
        Basis::Holders(order_ids)
    }
}

impl Shard {
    /// Some of the orders that hold units of a promotion for the given pins or IP addresses. The
    /// orders of each pin or address are listed newest first.
    pub(crate) fn holders(
        &self,
        promotion: u32,
        usages: impl IntoIterator<Item = u32>,
        kind: UsageKind,
    ) -> Basis {
        let mut order_ids = Vec::new();
        let mut latest = usages
            .into_iter()
            .map(|usage| self.usages(kind).latest(usage));
        let mut next = NONE;
        for _ in 0..CHAIN_SCAN_MAX {
            if next == NONE {
                next = latest.next().unwrap_or(NONE);
            }
            if next == NONE || order_ids.len() == LISTED_MAX {
                break;
            }
            let mut lines = self.lines(next);
            let line = lines.find(|line| line.promotion == promotion);
            let mut line = line.expect("a chain has only orders of its promotion");
            if line.quantity > 0 && self.counts(line, self.orders.get(next).state()) {
                order_ids.push(self.order_id_at(next));
            }
            next = *line.earlier(kind);
        }
        listed(order_ids)
    }

    /// The first few distinct orders at these slots.
    pub(crate) fn holders_at(&self, slots: impl Iterator<Item = u32>) -> Basis {
        let mut distinct = Vec::new();
        for slot in slots {
            if distinct.len() == LISTED_MAX {
                break;
            }
            if !distinct.contains(&slot) {
                distinct.push(slot);
            }
        }
        listed(
            distinct
                .iter()
                .map(|slot| self.order_id_at(*slot))
                .collect(),
        )
    }

    /// Adds a line of the new order at `slot` to the front of its pin's and its address's chain.
    pub(crate) fn chain_new(&mut self, slot: u32, line: &mut Line) {
        line.earlier_of_pin = self.pins.set_latest(line.pin, slot);
        line.earlier_of_ip = self.ips.set_latest(line.ip, slot);
    }

    /// Adds an order's line to the front of the chain of its pin or IP address.
    pub(crate) fn chain(&mut self, slot: u32, promotion: u32, kind: UsageKind) {
        let line = self.line_at(slot, promotion);
        let usage = line.usage(kind);
        let earlier = self.usages_mut(kind).set_latest(usage, slot);
        *self.line_at(slot, promotion).earlier(kind) = earlier;
    }

    /// Removes an order's line from the chain of its pin or IP address.
    pub(crate) fn unchain(&mut self, slot: u32, promotion: u32, kind: UsageKind) {
        let line = self.line_at(slot, promotion);
        let (usage, earlier) = (line.usage(kind), *line.earlier(kind));
        let mut at = self.usages(kind).latest(usage);
        if at == slot {
            self.usages_mut(kind).set_latest(usage, earlier);
            return;
        }
        for scanned in 1..=CHAIN_SCAN_MAX {
            if at == NONE {
                return;
            }
            let next = self.line_at(at, promotion).earlier(kind);
            if *next == slot {
                *next = earlier;
                return;
            }
            if scanned == CHAIN_SCAN_MAX {
                *next = NONE;
            }
            at = *next;
        }
    }

    fn usages(&self, kind: UsageKind) -> &Usages {
        match kind {
            UsageKind::Pin => &self.pins,
            UsageKind::Ip => &self.ips,
        }
    }

    fn usages_mut(&mut self, kind: UsageKind) -> &mut Usages {
        match kind {
            UsageKind::Pin => &mut self.pins,
            UsageKind::Ip => &mut self.ips,
        }
    }

    fn line_at(&mut self, slot: u32, promotion: u32) -> &mut Line {
        let line = self.line_mut(slot, promotion);
        line.expect("the order has an item of the promotion")
    }
}
