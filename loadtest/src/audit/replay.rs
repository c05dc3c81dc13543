//! Replays the flows of a run and checks the result.
//!
//! Invariant: the audit does not trust the server. It computes all counters and order states from
//! the individual flows, in commit order, and checks that each flow is a valid state transition.

use std::collections::{BTreeMap, HashMap};

use super::difference::{Difference, Differences};
use super::flow::{AuditedFlow, AuditedItem, parse};
use super::part::{OrderOnShard, PartState};
use crate::ids::RunId;
use crate::ledger::{GrabResult, LedgerEntry, RequestResult, RunLedger};
use crate::sale::PromotionCounters;
use crate::workload::Workload;

/// The client's record of a run.
#[derive(Debug, Clone, Copy)]
pub struct ClientView<'a> {
    /// The run's id.
    pub run: &'a RunId,
    /// Determines the items of each order.
    pub workload: &'a Workload,
    /// The responses received for each order.
    pub ledger: &'a RunLedger,
}

/// An order that spans several shards.
#[derive(Debug, Default)]
struct MultiShardOrder {
    /// The order's state on each of its shards.
    parts: BTreeMap<u16, OrderOnShard>,
    /// The units that the order reserves on all its shards, by promotion. This includes tentative
    /// reservations.
    units: BTreeMap<u32, i64>,
    /// Whether the shard of its first item has sealed (committed) it.
    sealed: bool,
}

/// The state computed from the flows replayed so far.
#[derive(Debug)]
pub struct FlowReplay<'a> {
    client: ClientView<'a>,
    promotions: Vec<Option<PromotionCounters>>,
    /// Single-shard orders, indexed by order number.
    orders: Vec<OrderOnShard>,
    /// Multi-shard orders, by order number.
    carts: HashMap<u64, MultiShardOrder>,
    differences: Differences,
    flows: u64,
}

impl<'a> FlowReplay<'a> {
    /// Creates an empty replay.
    pub fn new(client: ClientView<'a>) -> Self {
        Self {
            client,
            promotions: vec![None; client.workload.promotions as usize],
            orders: vec![OrderOnShard::default(); client.ledger.end() as usize],
            carts: HashMap::new(),
            differences: Differences::default(),
            flows: 0,
        }
    }

    /// The number of this run's flows that were replayed.
    pub fn flows(&self) -> u64 {
        self.flows
    }

    /// Replays one line of `GET /v1/flows`. Lines of other runs are skipped.
    ///
    /// # Errors
    /// The line is not a valid flow.
    pub fn line(&mut self, line: &[u8]) -> Result<(), String> {
        // Searching is cheaper than parsing, and other sales may run at the same time.
        if memchr::memmem::find(line, self.client.run.as_str().as_bytes()).is_none() {
            return Ok(());
        }

        let flow = parse(line)?;
        self.flows += 1;
        match flow.kind {
            "promotion_created" => self.on_created(&flow),
            "promotion_changed" => self.on_changed(&flow),
            "granted" => self.on_order(&flow, Self::on_granted),
            "sealed" => self.on_order(&flow, Self::on_sealed),
            "confirmed" => self.on_order(&flow, Self::on_confirmed),
            "returned" => self.on_order(&flow, Self::on_returned),
            "undone" => self.on_order(&flow, Self::on_undone),
            _ => {}
        }
        Ok(())
    }

    fn on_created(&mut self, flow: &AuditedFlow<'_>) {
        let Some(number) = flow.promotion_id.and_then(|id| self.client.run.parse_promotion(id))
        else {
            return;
        };

        let quantity = flow.quantity.unwrap_or_default();
        if let Some(slot) = self.promotions.get_mut(number as usize) {
            *slot = Some(PromotionCounters {
                original: quantity,
                remaining: quantity,
                ..PromotionCounters::default()
            });
        }
    }

    fn on_changed(&mut self, flow: &AuditedFlow<'_>) {
        let units = flow.add_quantity.unwrap_or_default();
        if let Some(id) = flow.promotion_id {
            self.change(id, flow, |counters| {
                counters.added += units;
                counters.remaining += units;
            });
        }
    }

    /// Applies a flow about an order of this run. A flow about an order that was never sent is
    /// recorded as a difference.
    fn on_order(
        &mut self,
        flow: &AuditedFlow<'_>,
        apply: fn(&mut Self, &AuditedFlow<'_>, u64, LedgerEntry),
    ) {
        let Some(number) = flow.order_id.and_then(|id| self.client.run.parse_order(id)) else {
            return;
        };

        let entry = self.client.ledger.entry(number);
        if number >= self.orders.len() as u64 || is_unsent(entry) {
            self.differences.push(Difference::NeverSent {
                order: self.client.run.order(number),
                cursor: flow.cursor.to_owned(),
            });
            return;
        }

        apply(self, flow, number, entry);
    }

    fn on_granted(&mut self, flow: &AuditedFlow<'_>, number: u64, _: LedgerEntry) {
        let is_cart = flow.cart.is_some();
        if is_cart {
            let cart = self.carts.entry(number).or_default();
            for item in &flow.items {
                if let Some(promotion) = self.client.run.parse_promotion(item.promotion_id) {
                    *cart.units.entry(promotion).or_default() += item.quantity;
                }
            }
        } else {
            self.check_content(flow, number, &flow.items);
        }

        let to = if is_cart { PartState::Tentative } else { PartState::Held };
        self.step(flow, number, "granted", to);
        self.change_all(flow, |counters, units| {
            counters.remaining -= units;
            counters.granted += units;
            counters.held += units;
        });
    }

    fn on_sealed(&mut self, flow: &AuditedFlow<'_>, number: u64, _: LedgerEntry) {
        if !flow.order_items.is_empty() {
            self.check_content(flow, number, &flow.order_items);
            let cart = self.carts.entry(number).or_default();
            if std::mem::replace(&mut cart.sealed, true) {
                self.granted_twice(flow, number);
                return;
            }
        }

        self.step(flow, number, "sealed", PartState::Held);
    }

    fn on_confirmed(&mut self, flow: &AuditedFlow<'_>, number: u64, entry: LedgerEntry) {
        if entry.confirm() == RequestResult::Unsent {
            self.differences.push(Difference::UnrequestedConfirm {
                order: self.client.run.order(number),
                cursor: flow.cursor.to_owned(),
            });
        }

        self.step(flow, number, "confirmed", PartState::Confirmed);
        self.change_all(flow, |counters, units| {
            counters.confirmed += units;
            counters.held -= units;
        });
    }

    fn on_returned(&mut self, flow: &AuditedFlow<'_>, number: u64, entry: LedgerEntry) {
        let reason = flow.reason.unwrap_or_default();
        let unrequested = reason != "expired" && entry.cancel() == RequestResult::Unsent;
        // The server may release a tentative reservation without a cancel request.
        if unrequested && flow.from != Some("tentative") {
            self.differences.push(Difference::UnrequestedReturn {
                order: self.client.run.order(number),
                cursor: flow.cursor.to_owned(),
                reason: reason.to_owned(),
            });
        }

        let was_confirmed = self.state(number, flow.shard) == PartState::Confirmed;
        if flow.from == Some("unknown") {
            self.step(flow, number, "cancelled in advance", PartState::Returned);
            return;
        }

        self.step(flow, number, "returned", PartState::Returned);
        self.change_all(flow, |counters, units| {
            counters.remaining += units;
            counters.returned += units;
            if was_confirmed {
                counters.confirmed -= units;
            } else {
                counters.held -= units;
            }
        });
    }

    fn on_undone(&mut self, flow: &AuditedFlow<'_>, number: u64, _: LedgerEntry) {
        // An attempt that was aborted before it reached the shard reserved nothing.
        if flow.items.is_empty() {
            return;
        }

        if let Some(cart) = self.carts.get_mut(&number) {
            for item in &flow.items {
                if let Some(promotion) = self.client.run.parse_promotion(item.promotion_id) {
                    *cart.units.entry(promotion).or_default() -= item.quantity;
                }
            }
        }

        self.step(flow, number, "undone", PartState::Nothing);
        self.change_all(flow, |counters, units| {
            counters.remaining += units;
            counters.granted -= units;
            counters.held -= units;
        });
    }

    /// Changes the order's state on the flow's shard, or records an invalid transition.
    fn step(&mut self, flow: &AuditedFlow<'_>, number: u64, verb: &'static str, to: PartState) {
        let part = match self.carts.get_mut(&number) {
            Some(cart) => cart.parts.entry(flow.shard).or_default(),
            None => &mut self.orders[number as usize],
        };

        let before = part.state();
        if part.step(to).is_ok() {
            return;
        }

        if verb == "granted" {
            self.granted_twice(flow, number);
            return;
        }
        self.differences.push(Difference::InvalidTransition {
            order: self.client.run.order(number),
            verb,
            state: before.as_str(),
            cursor: flow.cursor.to_owned(),
        });
    }

    fn granted_twice(&mut self, flow: &AuditedFlow<'_>, number: u64) {
        self.differences.push(Difference::GrantedTwice {
            order: self.client.run.order(number),
            cursor: flow.cursor.to_owned(),
        });
    }

    fn state(&self, number: u64, shard: u16) -> PartState {
        match self.carts.get(&number) {
            Some(cart) => cart.parts.get(&shard).copied().unwrap_or_default().state(),
            None => self.orders[number as usize].state(),
        }
    }

    fn change_all(&mut self, flow: &AuditedFlow<'_>, change: impl Fn(&mut PromotionCounters, i64)) {
        for item in &flow.items {
            self.change(item.promotion_id, flow, |counters| change(counters, item.quantity));
        }
    }

    /// Changes a promotion's counters. A negative `remaining` is recorded as an oversell.
    fn change(
        &mut self,
        id: &str,
        flow: &AuditedFlow<'_>,
        change: impl FnOnce(&mut PromotionCounters),
    ) {
        let counters = self
            .client
            .run
            .parse_promotion(id)
            .and_then(|number| self.promotions.get_mut(number as usize)?.as_mut());
        let promotion = id.to_owned();
        let cursor = flow.cursor.to_owned();
        let Some(counters) = counters else {
            self.differences.push(Difference::UnknownPromotion { promotion, cursor });
            return;
        };

        change(counters);
        let remaining = counters.remaining;
        if remaining < 0 {
            self.differences.push(Difference::Oversold { promotion, remaining, cursor });
        }
    }

    fn check_content(&mut self, flow: &AuditedFlow<'_>, number: u64, granted: &[AuditedItem<'_>]) {
        let requested = self.client.workload.items(number);
        let is_as_requested = requested.len() == granted.len()
            && requested.iter().all(|requested| {
                granted.iter().any(|granted| {
                    let promotion = self.client.run.parse_promotion(granted.promotion_id);
                    promotion == Some(requested.promotion)
                        && granted.quantity == i64::from(requested.quantity)
                })
            });
        if is_as_requested {
            return;
        }

        let requested = requested
            .iter()
            .map(|item| {
                let promotion = self.client.run.promotion(item.promotion);
                format!("{promotion}:{}", item.quantity)
            })
            .collect::<Vec<_>>()
            .join(" ");
        let granted = granted
            .iter()
            .map(|item| format!("{}:{}", item.promotion_id, item.quantity))
            .collect::<Vec<_>>()
            .join(" ");
        self.differences.push(Difference::WrongItems {
            order: self.client.run.order(number),
            requested,
            granted,
            cursor: flow.cursor.to_owned(),
        });
    }

    /// Compares the replayed state with the client's ledger and with the counters that the server
    /// reports. `reported` is indexed by promotion number.
    pub fn check(&self, reported: &[PromotionCounters]) -> Differences {
        let mut differences = self.differences.clone();

        for (number, entry) in self.client.ledger.orders() {
            self.check_order(number, entry, &mut differences);
        }

        for (number, cart) in &self.carts {
            self.check_parts(*number, cart, &mut differences);
        }

        for (number, reported) in reported.iter().enumerate() {
            let replayed = self.promotions[number].unwrap_or_default();
            for ((counter, reported), (_, replayed)) in
                reported.named().into_iter().zip(replayed.named())
            {
                if reported != replayed {
                    differences.push(Difference::CounterMismatch {
                        promotion: self.client.run.promotion(number as u32),
                        counter,
                        reported,
                        replayed,
                    });
                }
            }
        }
        differences
    }

    fn check_order(&self, number: u64, entry: LedgerEntry, differences: &mut Differences) {
        let order = || self.client.run.order(number);
        let part = self.overall_state(number);
        match (entry.grab(), part.was_granted()) {
            (GrabResult::Granted, false) => differences.push(Difference::Lost(order())),
            (GrabResult::Refused, true) => differences.push(Difference::RefusedButGranted(order())),
            (GrabResult::Contradicted, _) => differences.push(Difference::Contradicted(order())),
            _ => {}
        }

        if entry.had_stale_read() {
            differences.push(Difference::StaleRead(order()));
        }
        if entry.cancel() == RequestResult::Done && part.state() != PartState::Returned {
            differences.push(Difference::CancelLost(order()));
        }
        if entry.confirm() == RequestResult::Done && !part.was_confirmed() {
            differences.push(Difference::ConfirmLost(order()));
        }
    }

    /// The overall state of an order. A committed multi-shard order has one state per shard, and
    /// the most advanced of them counts.
    fn overall_state(&self, number: u64) -> OrderOnShard {
        match self.carts.get(&number) {
            None => self.orders[number as usize],
            Some(cart) if cart.sealed => {
                cart.parts.values().max_by_key(|part| part.state()).copied().unwrap_or_default()
            }
            Some(_) => OrderOnShard::default(),
        }
    }

    /// Checks that a multi-shard order has the same state on all its shards, and that these shards
    /// together hold all its items.
    fn check_parts(&self, number: u64, cart: &MultiShardOrder, differences: &mut Differences) {
        let mut states = cart.parts.values().map(|part| part.state());
        let shards_agree = if cart.sealed {
            let requested = self.client.workload.items(number);
            let complete = requested.iter().all(|item| {
                cart.units.get(&item.promotion).copied() == Some(i64::from(item.quantity))
            });
            let first = states.next().unwrap_or_default();
            complete && first != PartState::Tentative && states.all(|state| state == first)
        } else {
            states.all(|state| matches!(state, PartState::Nothing | PartState::Returned))
        };
        if shards_agree {
            return;
        }

        let reported = cart
            .parts
            .iter()
            .map(|(shard, part)| format!("shard {shard} {}", part.state().as_str()))
            .collect::<Vec<_>>()
            .join(", ");
        differences
            .push(Difference::ShardsDisagree { order: self.client.run.order(number), reported });
    }
}

/// Whether the client sent neither a grab nor a cancel for the order.
fn is_unsent(entry: LedgerEntry) -> bool {
    entry.grab() == GrabResult::Unsent && entry.cancel() == RequestResult::Unsent
}

#[cfg(test)]
mod tests;
