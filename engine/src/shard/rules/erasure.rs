//! Decides one step of erasing a buyer. Each step erases the account from some of the orders that
//! still refer to it. No cursor is kept between steps, so any leader can continue an erasure.
//!
//! Invariant: an account is added to the erased accounts only after two consecutive steps have
//! found no order that refers to it.

use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;

use super::checks::reject;
use super::purchase_limits::LISTED_MAX;
use super::shard_set::{Decision, ShardSet};
use super::sub_orders::SubOrderRef;
use crate::ids::{Pin, ShardIndex};
use crate::limits::ERASURE_ITEMS_MAX;
use crate::log::erasure::{ERASED_PINS_SHARD, ErasedOrder, OrdersErased, PinErased, PinHash};
use crate::log::record::FlowRecord;
use crate::model::command::{Answer, Basis, Code, ErasureStep, Rejection};
use crate::shard::state::numbers::OrderSlot;
use crate::shard::{DecisionContext, Shard};

impl<'a> ShardSet<'a> {
    /// Decides a step. The first step checks that all of the account's orders are closed. A later
    /// step (`is_resumed`) checks only the orders that it erases.
    ///
    /// Log entries are redacted only up to [`DecisionContext::log_index`]. A later, uncommitted
    /// entry may have removed the account's last order, and that entry would not be redacted. So
    /// the first step that finds no order does not complete the erasure. Its reply waits until the
    /// pending entries are applied. The log index of the next step then covers those entries.
    pub(crate) fn decide_erasure(
        &self,
        pin: &Pin,
        is_resumed: bool,
        may_complete: bool,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let (orders, step) = self.next_to_erase(pin);
        if is_resumed {
            self.check_closed(pin, orders.iter().copied())?;
        } else {
            let open = |shard: &'a Shard| shard.buyers.possibly_open_of(pin, &shard.orders);
            self.check_closed(pin, self.sub_orders_at(open))?;
        }

        let Some(&first) = orders.first() else {
            return Ok(if may_complete {
                self.complete_erasure(pin, context)
            } else {
                Decision::Answer(Answer::Erased(ErasureStep::Orders(0)))
            });
        };

        // Erasing stores placeholder strings before it frees the old strings, so it needs space.
        let has_capacity = |index: &ShardIndex| self.shard(*index).buyers.has_capacity();
        if !step.keys().all(has_capacity) {
            return reject(Code::ShardFull, None);
        }

        let first_order = self.order_at(first).id();
        let order_count = u32::try_from(orders.len()).expect("a step is bounded");
        let records = step.into_iter().map(|(shard_index, orders)| {
            let erased = OrdersErased {
                pin: pin.clone(),
                orders,
                first_order: first_order.clone(),
                order_count,
                at: context.now,
            };
            (shard_index, FlowRecord::OrdersErased(Box::new(erased)))
        });
        Ok(Decision::Records(records.collect()))
    }

    /// The orders to erase in the next step. Returns the first sub-order of each order, and all of
    /// their sub-orders grouped by shard.
    fn next_to_erase(
        &self,
        pin: &Pin,
    ) -> (Vec<SubOrderRef>, BTreeMap<ShardIndex, Vec<ErasedOrder>>) {
        let mut orders = Vec::new();
        let mut step = BTreeMap::<_, Vec<_>>::new();
        let mut seen = BTreeSet::new();
        let mut items = 0;

        let slots_of_pin = |shard: &'a Shard| {
            let current = shard.buyers.all_orders_of(pin, &shard.orders);
            current.chain(shard.orders.with_traces_of(pin))
        };

        for found in self.sub_orders_at(slots_of_pin) {
            if seen.contains(&(found.shard_index, found.slot)) {
                continue;
            }

            let first = self.first_sub_order(found).unwrap_or(found);
            let was_granted_to_pin = self.order_at(first).granted_pin() == *pin;
            orders.push(first);

            let mut is_full = false;
            for SubOrderRef { shard_index, slot } in self.sub_orders_of(first) {
                if seen.insert((shard_index, slot)) {
                    let shard = self.shard(shard_index);
                    let order = ErasedOrder {
                        before: shard.order_at(slot).to_sub_order(),
                        was_granted_to_pin,
                    };
                    items += order.item_count();
                    is_full |= items >= ERASURE_ITEMS_MAX || shard.buyers.is_nearly_full();
                    step.entry(shard_index).or_default().push(order);
                }
            }

            if is_full {
                break;
            }
        }

        (orders, step)
    }

    /// Rejects the erasure if any of these sub-orders is open and belongs to the account.
    fn check_closed(
        &self,
        pin: &Pin,
        sub_orders: impl Iterator<Item = SubOrderRef>,
    ) -> Result<(), Rejection> {
        let mut open = BTreeSet::new();
        for SubOrderRef { shard_index, slot } in sub_orders {
            let shard = self.shard(shard_index);
            if shard.orders.get(slot).state().closed_at().is_none()
                && shard.order_at(slot).pin() == *pin
            {
                open.insert(shard.orders.id(slot));
                if open.len() == LISTED_MAX {
                    break;
                }
            }
        }

        if open.is_empty() {
            return Ok(());
        }
        Err(Rejection {
            basis: Basis::Holders(open.into_iter().collect()),
            ..Rejection::new(Code::OpenOrders, None)
        })
    }

    fn complete_erasure(&self, pin: &Pin, context: &DecisionContext) -> Decision {
        let hash = PinHash::of(pin.as_str());
        let before = self.shard(ERASED_PINS_SHARD).erased_pins.through(hash);
        if let Some(through) = before.filter(|before| *before >= context.log_index) {
            return Decision::Answer(Answer::Erased(ErasureStep::Complete { through }));
        }

        let erased = PinErased { hash, through: context.log_index, before, at: context.now };
        let record = FlowRecord::PinErased(Box::new(erased));
        Decision::Records(SmallVec::from([(ERASED_PINS_SHARD, record)]))
    }

    /// The sub-orders at the slots that `slots_of` finds on each shard. They are found lazily.
    fn sub_orders_at<I: Iterator<Item = OrderSlot>>(
        &self,
        slots_of: impl Fn(&'a Shard) -> I,
    ) -> impl Iterator<Item = SubOrderRef> {
        self.included_shards().flat_map(move |(shard_index, shard)| {
            slots_of(shard).map(move |slot| SubOrderRef { shard_index, slot })
        })
    }
}
