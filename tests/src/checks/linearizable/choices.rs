//! Prunes the search: selects the calls that are worth trying next.
//!
//! Invariant: a call A is skipped only if the search tries another call B that leads to a valid
//! sequence whenever A would. Each rule has the same proof. Take a valid sequence with A first and
//! B later. No call between them can tell A from B, so swapping them gives another valid sequence.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use super::model::{CallKind, Fit};
use super::state::State;

impl State<'_> {
    /// The state-changing calls to try, with the most promising last. Grants are best, because
    /// their responses give the remaining stock. Then come cancels, then calls with unknown
    /// outcomes.
    pub fn choices(&self) -> Vec<usize> {
        let fits = |call: &usize| self.fit(*call) == Fit::Effect;
        let fitting: Vec<usize> = self.open().filter(fits).collect();
        let mut choices = self.unknown_grabs(&fitting);
        choices.extend(self.returns(&fitting));
        choices.extend(self.grants(&fitting));
        choices
    }

    /// Selects the grants to try. Grants of the same quantity that are valid in the current state
    /// all saw the same remaining stock, so only the one that completes first is tried. A grant is
    /// also tried if another call on its order may take effect before the grant completes.
    fn grants(&self, fitting: &[usize]) -> Vec<usize> {
        let granted = |call: &usize| self.item(*call).kind == CallKind::Granted;
        let mut grants: Vec<usize> = fitting.iter().copied().filter(granted).collect();
        grants.sort_by_key(|call| self.item(*call).completed_ns);
        let mut quantities = HashSet::new();
        grants.retain(|call| {
            let order = &self.model.orders[self.item(*call).order];
            order.has_concurrent_call || quantities.insert(order.quantity)
        });
        grants.reverse();
        grants
    }

    /// Selects the cancels to try. Orders are interchangeable if they have the same quantity and no
    /// later call depends on their state. Of such orders, only the one that must be released first
    /// is tried.
    fn returns(&self, fitting: &[usize]) -> Vec<usize> {
        // Pick one call per order. Prefer a known cancel to one with an unknown outcome, which
        // would have the same effect.
        let mut of_order: BTreeMap<usize, usize> = BTreeMap::new();
        for call in fitting {
            let item = self.item(*call);
            match item.kind {
                CallKind::Returned => {
                    of_order.insert(item.order, *call);
                }
                CallKind::MaybeReturned => {
                    of_order.entry(item.order).or_insert(*call);
                }
                _ => {}
            }
        }

        let mut orders: Vec<usize> = of_order.keys().copied().collect();
        orders.sort_by_key(|order| {
            let deadline = self.model.orders[*order].returned_by_ns;
            (deadline.is_none(), deadline)
        });

        let mut quantities = HashSet::new();
        orders.retain(|order| {
            self.observations_left[*order] > 0
                || quantities.insert(self.model.orders[*order].quantity)
        });

        orders.sort_by_key(|order| Reverse(self.model.orders[*order].returned_by_ns));
        orders.iter().map(|order| of_order[order]).collect()
    }

    /// Selects the grabs with unknown outcomes to try. Of those whose result no other call
    /// observes, only one per quantity is tried. Even that one is skipped if another grab of the
    /// same quantity is valid now and must take effect anyway.
    fn unknown_grabs(&self, fitting: &[usize]) -> Vec<usize> {
        let mut of_order: BTreeMap<usize, usize> = BTreeMap::new();
        for call in fitting {
            let item = self.item(*call);
            if item.kind == CallKind::MaybeGranted {
                of_order.entry(item.order).or_insert(*call);
            }
        }

        let mut covered = HashSet::new();
        for order in of_order.keys() {
            let facts = &self.model.orders[*order];
            if facts.saw_held && self.fresh_left[*order] == 0 {
                covered.insert(facts.quantity);
            }
        }

        let mut calls = Vec::new();
        for (order, call) in of_order {
            let quantity = self.model.orders[order].quantity;
            if self.lane(call).is_none() || covered.insert(quantity) {
                calls.push(call);
            }
        }
        calls
    }
}
