//! Which orders hold the units that count for a pin or an ip: who is refused for them is told.
//!
//! The orders of each are chained, the latest first. One that comes in goes to the front, for which
//! no other order is looked at: a grab takes no longer for it. One that is forgotten is looked for
//! among the latest; if it is not there, the chain ends with these from then on.
//!
//! Invariant: a chain has only orders of its promotion and pin, or ip, and each of them once.

use super::orders::{Line, NONE};
use super::usage::Usages;
use crate::command::Basis;
use crate::shard::Shard;

/// Orders named at most.
const NAMED_MAX: usize = 10;

/// Orders of a chain that are looked at: a bound on what forgetting one takes.
const LOOKED_AT_MAX: usize = 32;

/// Whose orders.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Of {
    Pin,
    Ip,
}

impl Line {
    /// The usage of its pin or ip.
    fn usage(&self, of: Of) -> u32 {
        match of {
            Of::Pin => self.pin,
            Of::Ip => self.ip,
        }
    }

    /// The order before this one in the chain.
    fn earlier(&mut self, of: Of) -> &mut u32 {
        match of {
            Of::Pin => &mut self.earlier_of_pin,
            Of::Ip => &mut self.earlier_of_ip,
        }
    }
}

impl Shard {
    /// Some orders that hold units of a promotion for these usages, the latest of each first.
    pub(crate) fn holders(
        &self,
        promotion: u32,
        usages: impl IntoIterator<Item = u32>,
        of: Of,
    ) -> Basis {
        let mut order_ids = Vec::new();
        let mut latest = usages
            .into_iter()
            .map(|usage| self.usages(of).latest(usage));
        let mut next = NONE;
        for _ in 0..LOOKED_AT_MAX {
            if next == NONE {
                next = latest.next().unwrap_or(NONE);
            }
            if next == NONE || order_ids.len() == NAMED_MAX {
                break;
            }
            let mut lines = self.lines(next);
            let line = lines.find(|line| line.promotion == promotion);
            let mut line = line.expect("a chain has only orders of its promotion");
            if line.quantity > 0 && self.orders.get(next).state().live() {
                order_ids.push(self.order_id_at(next));
            }
            next = *line.earlier(of);
        }
        if order_ids.is_empty() {
            Basis::NoOrder
        } else {
            Basis::Holders(order_ids)
        }
    }

    /// Puts an item of the order that is about to take `slot` at the front of both its chains.
    pub(crate) fn chain_new(&mut self, slot: u32, line: &mut Line) {
        line.earlier_of_pin = self.pins.set_latest(line.pin, slot);
        line.earlier_of_ip = self.ips.set_latest(line.ip, slot);
    }

    /// Puts an order's item at the front of the chain of its pin or ip.
    pub(crate) fn chain(&mut self, slot: u32, promotion: u32, of: Of) {
        let line = self.line_at(slot, promotion);
        let usage = line.usage(of);
        let earlier = self.usages_mut(of).set_latest(usage, slot);
        *self.line_at(slot, promotion).earlier(of) = earlier;
    }

    /// Takes an order's item out of it.
    pub(crate) fn unchain(&mut self, slot: u32, promotion: u32, of: Of) {
        let line = self.line_at(slot, promotion);
        let (usage, earlier) = (line.usage(of), *line.earlier(of));
        let mut at = self.usages(of).latest(usage);
        if at == slot {
            self.usages_mut(of).set_latest(usage, earlier);
            return;
        }
        for looked_at in 1..=LOOKED_AT_MAX {
            if at == NONE {
                return;
            }
            let next = self.line_at(at, promotion).earlier(of);
            if *next == slot {
                *next = earlier;
                return;
            }
            if looked_at == LOOKED_AT_MAX {
                *next = NONE;
            }
            at = *next;
        }
    }

    fn usages(&self, of: Of) -> &Usages {
        match of {
            Of::Pin => &self.pins,
            Of::Ip => &self.ips,
        }
    }

    fn usages_mut(&mut self, of: Of) -> &mut Usages {
        match of {
            Of::Pin => &mut self.pins,
            Of::Ip => &mut self.ips,
        }
    }

    fn line_at(&mut self, slot: u32, promotion: u32) -> &mut Line {
        let line = self.line_mut(slot, promotion);
        line.expect("the order has an item of the promotion")
    }
}
