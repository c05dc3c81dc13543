//! Recomputes counters from flows with plain maps. `verify` compares the engine's counters with
//! this tally.
//!
//! Invariant: this shares no code with the engine's replay, so a bug in one cannot hide in the
//! other.

use std::collections::{BTreeMap, HashMap};

use qiang_api::reply::money_json::AmountJson;
use qiang_api::reply::promotion_view::PromotionJson;
use qiang_engine::FlowRecord;

use super::change::{Contradiction, CounterChange};
use super::revenue::TalliedRevenue;

/// A promotion's counters, in units, and its revenue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TalliedCounters {
    /// Offered at creation.
    pub original: i64,
    /// Still to be grabbed.
    pub remaining: i64,
    /// Ever granted.
    pub granted: i64,
    /// Ever released.
    pub returned: i64,
    /// In orders that were paid.
    pub confirmed: i64,
    /// What was paid and refunded.
    pub revenue: TalliedRevenue,
}

/// The counters' names in the API.
pub(crate) const NAMES: [&str; 5] = ["original", "remaining", "granted", "returned", "confirmed"];

impl TalliedCounters {
    /// The values in the order of [`NAMES`].
    pub fn values(&self) -> [i64; 5] {
        [self.original, self.remaining, self.granted, self.returned, self.confirmed]
    }

    /// The counters that a node reports.
    pub(crate) fn from_view(view: PromotionJson<'_>) -> Self {
        Self {
            original: view.original.cast_signed(),
            remaining: view.remaining.cast_signed(),
            granted: view.granted.cast_signed(),
            returned: view.returned.cast_signed(),
            confirmed: view.confirmed.cast_signed(),
            revenue: view.revenue.revenue.into_iter().collect(),
        }
    }

    /// The counters that the engine keeps.
    pub(crate) fn from_engine(promotion: &qiang_engine::promotion::Promotion) -> Self {
        let counters = &promotion.counters;
        let [original, remaining, granted, returned, confirmed] = [
            counters.original,
            counters.remaining,
            counters.granted,
            counters.returned,
            counters.confirmed,
        ]
        .map(|units| i64::try_from(units).unwrap_or(i64::MAX));

        Self {
            original,
            remaining,
            granted,
            returned,
            confirmed,
            revenue: TalliedRevenue::from_engine(&promotion.revenue),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TalliedStage {
    Held,
    Confirmed,
    Returned,
}

impl TalliedStage {
    fn as_str(self) -> &'static str {
        match self {
            TalliedStage::Held => "held",
            TalliedStage::Confirmed => "confirmed",
            TalliedStage::Returned => "returned",
        }
    }
}

#[derive(Debug)]
struct TalliedOrder {
    /// Pairs of promotion index and units; most orders have one.
    items: Box<[(u32, i64)]>,
    state: TalliedStage,
}

/// The running tally of one shard's flows.
///
/// If retention has purged the first flows, the tally covers only promotions whose creation flow
/// remains. For older promotions, some orders may be missing.
#[derive(Debug, Default)]
pub(crate) struct FlowTally {
    is_partial: bool,
    names: BTreeMap<String, u32>,
    counters: Vec<TalliedCounters>,
    orders: HashMap<String, TalliedOrder>,
    flows: u64,
}

impl FlowTally {
    /// A tally of flows whose beginning has been purged.
    pub(crate) fn partial() -> Self {
        Self { is_partial: true, ..Self::default() }
    }

    /// Whether the tally starts at the shard's first flow.
    pub fn is_whole(&self) -> bool {
        !self.is_partial
    }

    /// Applies the next stored record, which consumers may see as several flows. Only the first of
    /// those moves units.
    pub fn apply_record(&mut self, record: &FlowRecord) -> Result<(), Contradiction> {
        self.flows += record.clone().into_flows().len() as u64 - 1;
        self.apply(CounterChange::from_record(record))
    }

    /// Applies the next flow.
    pub fn apply(&mut self, change: CounterChange) -> Result<(), Contradiction> {
        // Do not count a posting as a flow. It accompanies another change, which is counted.
        self.flows += u64::from(!matches!(change, CounterChange::Posted { .. }));

        match change {
            CounterChange::Posted { amounts, with } => {
                with.map_or(Ok(()), |change| self.apply(*change))?;
                amounts.iter().try_for_each(|amount| self.post(amount))
            }

            CounterChange::RevenueCounted { promotion, revenue } => {
                if let Some(number) = self.number(&promotion)? {
                    self.counters[number as usize].revenue = revenue;
                }
                Ok(())
            }

            CounterChange::Created { promotion, quantity } => self.create(promotion, quantity),
            CounterChange::Added { promotion, units } => {
                if let Some(number) = self.number(&promotion)? {
                    self.counters[number as usize].remaining += units;
                }
                Ok(())
            }

            CounterChange::Granted { order, items } => self.grant(order, &items),
            CounterChange::GrantedAgain { order, items } => self.grant_again(order, &items),
            CounterChange::Confirmed { order } => self.confirm(order),
            CounterChange::Returned { order } => self.give_back(order),
            CounterChange::Reduced { order, items } => self.reduce(order, &items),

            CounterChange::Exchanged { order, released, taken, is_paid, is_returned } => {
                self.take(order.clone(), &taken, is_paid)?;
                self.reduce(order.clone(), &released)?;
                if is_returned { self.give_back(order) } else { Ok(()) }
            }

            CounterChange::Undone { order } => self.undo(order),
            CounterChange::Forgotten { orders } => {
                for order in orders {
                    self.orders.remove(&order);
                }
                Ok(())
            }

            CounterChange::PromotionForgotten { promotion } => {
                self.number(&promotion)?;
                self.names.remove(&promotion);
                Ok(())
            }

            CounterChange::Nothing => Ok(()),
        }
    }

    pub fn flows(&self) -> u64 {
        self.flows
    }

    /// Every promotion with its counters, by id.
    pub fn promotions(&self) -> impl Iterator<Item = (&str, &TalliedCounters)> {
        self.names.iter().map(|(name, number)| (name.as_str(), &self.counters[*number as usize]))
    }

    pub fn promotion(&self, id: &str) -> Option<&TalliedCounters> {
        self.names.get(id).map(|number| &self.counters[*number as usize])
    }

    /// The promotion's index in `counters`; `None` if its first flows have been purged.
    fn number(&self, promotion: &str) -> Result<Option<u32>, Contradiction> {
        match self.names.get(promotion) {
            None if !self.is_partial => Err(Contradiction::NoPromotion(promotion.to_owned())),
            found => Ok(found.copied()),
        }
    }

    /// Handles a flow about an unknown order. This is an error unless the first flows were purged,
    /// because those may have included the order's grant.
    fn absent(&self, order: String) -> Result<(), Contradiction> {
        if self.is_partial { Ok(()) } else { Err(Contradiction::NoOrder(order)) }
    }

    fn post(&mut self, amount: &AmountJson<'_>) -> Result<(), Contradiction> {
        if let Some(number) = self.number(&amount.promotion_id)? {
            self.counters[number as usize].revenue.post(amount);
        }
        Ok(())
    }

    fn create(&mut self, promotion: String, quantity: i64) -> Result<(), Contradiction> {
        if self.names.contains_key(&promotion) {
            return Err(Contradiction::Twice(promotion));
        }

        let number =
            u32::try_from(self.counters.len()).expect("a shard has fewer than 2^32 promotions");
        self.names.insert(promotion, number);
        self.counters.push(TalliedCounters {
            original: quantity,
            remaining: quantity,
            ..TalliedCounters::default()
        });
        Ok(())
    }

    fn grant(&mut self, order: String, items: &[(String, i64)]) -> Result<(), Contradiction> {
        if self.orders.contains_key(&order) {
            return Err(Contradiction::GrantedTwice(order));
        }

        let mut numbered = Vec::with_capacity(items.len());
        for (promotion, units) in items {
            if let Some(number) = self.number(promotion)? {
                numbered.push((number, *units));
            }
        }
        let items = numbered.into_boxed_slice();

        for (number, units) in &items {
            let counters = &mut self.counters[*number as usize];
            counters.remaining -= units;
            counters.granted += units;
        }

        self.orders.insert(order, TalliedOrder { items, state: TalliedStage::Held });
        Ok(())
    }

    fn grant_again(&mut self, order: String, items: &[(String, i64)]) -> Result<(), Contradiction> {
        match self.orders.remove(&order) {
            Some(tallied_order) if tallied_order.state != TalliedStage::Returned => {
                Err(Contradiction::GrantedTwice(order))
            }
            _ => self.grant(order, items),
        }
    }

    fn confirm(&mut self, order: String) -> Result<(), Contradiction> {
        let Some(tallied_order) = self.orders.get_mut(&order) else {
            return self.absent(order);
        };
        if tallied_order.state != TalliedStage::Held {
            return Err(Contradiction::OutOfOrder {
                order,
                verb: "confirmed",
                state: tallied_order.state.as_str(),
            });
        }

        tallied_order.state = TalliedStage::Confirmed;
        for (number, units) in &tallied_order.items {
            self.counters[*number as usize].confirmed += units;
        }
        Ok(())
    }

    fn give_back(&mut self, order: String) -> Result<(), Contradiction> {
        let Some(tallied_order) = self.orders.get_mut(&order) else {
            // A cancellation that arrived before its grab. It moves no units, and blocks the grab.
            self.orders.insert(
                order,
                TalliedOrder { items: Box::default(), state: TalliedStage::Returned },
            );
            return Ok(());
        };

        let before = std::mem::replace(&mut tallied_order.state, TalliedStage::Returned);
        if before == TalliedStage::Returned {
            return Err(Contradiction::OutOfOrder {
                order,
                verb: "returned",
                state: before.as_str(),
            });
        }

        for (number, units) in &tallied_order.items {
            let counters = &mut self.counters[*number as usize];
            counters.remaining += units;
            counters.returned += units;
            if before == TalliedStage::Confirmed {
                counters.confirmed -= units;
            }
        }
        Ok(())
    }

    fn reduce(&mut self, order: String, items: &[(String, i64)]) -> Result<(), Contradiction> {
        let Some(tallied_order) = self.orders.get_mut(&order) else {
            return self.absent(order);
        };

        if tallied_order.state == TalliedStage::Returned {
            return Err(Contradiction::OutOfOrder {
                order,
                verb: "changed",
                state: tallied_order.state.as_str(),
            });
        }

        for (promotion, units) in items {
            let number = self.names.get(promotion);
            let item = tallied_order.items.iter_mut().find(|item| Some(&item.0) == number);
            let Some((number, held)) = item else { continue };
            *held -= units;

            let counters = &mut self.counters[*number as usize];
            counters.remaining += units;
            counters.returned += units;
            if tallied_order.state == TalliedStage::Confirmed {
                counters.confirmed -= units;
            }
        }
        Ok(())
    }

    /// Adds an exchange's units to an order. Creates the order if it is new to this shard.
    fn take(
        &mut self,
        order: String,
        items: &[(String, i64)],
        is_paid: bool,
    ) -> Result<(), Contradiction> {
        let state = if is_paid { TalliedStage::Confirmed } else { TalliedStage::Held };
        let mut order_items = match self.orders.remove(&order) {
            Some(tallied_order) if tallied_order.state != state => {
                return Err(Contradiction::OutOfOrder {
                    order,
                    verb: "exchanged",
                    state: tallied_order.state.as_str(),
                });
            }
            tallied_order => {
                tallied_order.map_or_default(|tallied_order| tallied_order.items.into_vec())
            }
        };

        for (promotion, units) in items {
            let Some(number) = self.number(promotion)? else {
                continue;
            };

            match order_items.iter_mut().find(|item| item.0 == number) {
                Some((_, held)) => *held += units,
                None => order_items.push((number, *units)),
            }

            let counters = &mut self.counters[number as usize];
            counters.remaining -= units;
            counters.granted += units;
            if is_paid {
                counters.confirmed += units;
            }
        }

        let items = order_items.into_boxed_slice();
        self.orders.insert(order, TalliedOrder { items, state });
        Ok(())
    }

    fn undo(&mut self, order: String) -> Result<(), Contradiction> {
        let Some(tallied_order) = self.orders.remove(&order) else {
            return self.absent(order);
        };
        if tallied_order.state != TalliedStage::Held {
            return Err(Contradiction::OutOfOrder {
                order,
                verb: "undone",
                state: tallied_order.state.as_str(),
            });
        }

        for (number, units) in &tallied_order.items {
            let counters = &mut self.counters[*number as usize];
            counters.remaining += units;
            counters.granted -= units;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
