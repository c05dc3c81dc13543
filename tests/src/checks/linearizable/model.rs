//! The sequential model of one promotion, and the facts about each order that can be derived before
//! the search.
//!
//! Invariant: the state depends only on which calls were applied, not on their sequence. An order
//! is granted at most once, and then either paid or released. The remaining stock is the initial
//! quantity minus the held and paid units. So the set of applied calls identifies a search state (a
//! configuration).

use std::collections::BTreeMap;

use crate::{Call, Event, GrabOutcome, ReturnOutcome, SettleOutcome};

/// A call, prepared for the search. Calls that had no effect and reads without a response are
/// omitted.
#[derive(Debug, Clone, Copy)]
pub struct Item {
    pub kind: CallKind,
    /// The index of the order. Meaningless for a read.
    pub order: usize,
    pub invoked_ns: u64,
    /// `None` if the outcome is unknown: the call may take effect at any time, or never.
    pub completed_ns: Option<u64>,
    /// Index of the call in the history.
    pub source: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallKind {
    Granted,
    Replayed,
    SoldOut { remaining: u64 },
    OrderReturned,
    MaybeGranted,
    Returned,
    NotHeld,
    MaybeReturned,
    Sold,
    MaybeSold,
    OrderPaid,
    Read { remaining: u64 },
}

impl CallKind {
    /// Whether the response shows that the order had been granted.
    pub fn saw_held(self) -> bool {
        matches!(self, Self::Replayed | Self::OrderReturned | Self::Returned) || self.saw_paid()
    }

    /// Whether the response shows that the order is paid.
    pub fn saw_paid(self) -> bool {
        matches!(self, Self::Sold | Self::OrderPaid)
    }

    /// Whether the call pays for the order if it takes effect.
    pub fn pays(self) -> bool {
        matches!(self, Self::Sold | Self::MaybeSold)
    }

    /// Whether the response shows that the order had not been granted.
    pub fn saw_fresh(self) -> bool {
        matches!(self, Self::SoldOut { .. } | Self::NotHeld)
    }

    /// Whether the call reserves units if it takes effect.
    pub fn reserves(self) -> bool {
        matches!(self, Self::Granted | Self::MaybeGranted)
    }

    /// Whether the call releases units if it takes effect.
    pub fn releases(self) -> bool {
        matches!(self, Self::Returned | Self::MaybeReturned)
    }

    /// Whether the call may never have taken effect.
    pub fn is_optional(self) -> bool {
        matches!(self, Self::MaybeGranted | Self::MaybeReturned | Self::MaybeSold)
    }

    /// Whether the response only reveals the order's status. The original grant, a successful
    /// cancel and a sale do not count.
    pub fn is_observation(self) -> bool {
        self.saw_fresh() || matches!(self, Self::Replayed | Self::OrderReturned | Self::OrderPaid)
    }
}

/// Facts about one order, derived from the whole history.
#[expect(clippy::struct_excessive_bools, reason = "independent facts, not the states of one thing")]
#[derive(Debug, Clone, Default)]
pub struct Order {
    pub quantity: u64,
    /// The remaining units right after the order's grant, if a response gives them.
    pub after: Option<u64>,
    /// Some call was the original grant.
    pub granted: bool,
    /// Some response shows that the order had been granted.
    pub saw_held: bool,
    /// Some response shows that the order is paid.
    pub saw_paid: bool,
    /// The number of responses that show that the order had not been granted.
    pub seen_fresh: usize,
    /// The number of responses that observe the order's status (see `CallKind::is_observation`).
    pub observations: usize,
    /// The number of responses that show that the order was held and unpaid.
    pub replays: usize,
    /// Some call may release the order.
    pub returns: bool,
    /// Another call on this order started before its grant completed.
    pub has_concurrent_call: bool,
    /// The time by which the order must have been released, if a cancel succeeded.
    pub returned_by_ns: Option<u64>,
}

/// The status of an order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Fresh,
    Held,
    Paid,
    Returned,
}

/// What would happen if a call were applied in the current state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fit {
    /// The call's recorded result matches the state, and the call changes the state.
    Effect,
    /// The call's recorded result matches the state, and the call changes nothing.
    NoEffect,
    /// The call's recorded result does not match yet, but may match a later state.
    NotYet,
    /// The call's recorded result can no longer match any state.
    Never,
}

/// A history, ready for the search.
#[derive(Debug)]
pub struct Model {
    pub quantity: u64,
    pub items: Vec<Item>,
    pub orders: Vec<Order>,
}

impl Model {
    /// Builds the model from the calls on one promotion. Returns an explanation if the calls
    /// contradict each other regardless of their sequence.
    #[track_caller]
    pub fn of(quantity: u64, calls: &[Call]) -> Result<Self, String> {
        let mut model = Self { quantity, items: Vec::new(), orders: Vec::new() };
        let mut numbers: BTreeMap<&str, usize> = BTreeMap::new();
        for (source, call) in calls.iter().enumerate() {
            assert!(call.invoked_ns <= call.completed_ns, "ends before it begins: {call}");
            let (name, kind) = match &call.event {
                Event::Grab { order, outcome, .. } => (order.as_str(), grab_kind(*outcome)),
                Event::Return { order, outcome } => (order.as_str(), return_kind(*outcome)),
                Event::Settle { order, outcome } => (order.as_str(), settle_kind(*outcome)),
                Event::Read { remaining } => {
                    ("", remaining.map(|remaining| CallKind::Read { remaining }))
                }
            };

            let next = numbers.len();
            let order = *numbers.entry(name).or_insert(next);
            if order == next {
                model.orders.push(Order::default());
            }
            model.note(order, call, kind, calls)?;

            // A replayed reserve may itself have granted the order, if a node retried it.
            let may_grant = matches!(call.event, Event::Grab { outcome: GrabOutcome::Held, .. });
            let grant = may_grant.then_some(CallKind::MaybeGranted);
            for kind in grant.into_iter().chain(kind) {
                model.items.push(Item {
                    kind,
                    order,
                    invoked_ns: call.invoked_ns,
                    completed_ns: (!kind.is_optional()).then_some(call.completed_ns),
                    source,
                });
            }
        }

        model.mark_concurrent_calls();
        let orders = &model.orders;
        model.items.retain(|item| match item.kind {
            // If one call is known to have granted an order, then no other grab granted it.
            CallKind::MaybeGranted => !orders[item.order].granted,
            // An order that is paid was never released.
            CallKind::MaybeReturned => !orders[item.order].saw_paid,
            // A payment moves no stock, so it explains nothing unless a response shows it.
            CallKind::MaybeSold => orders[item.order].saw_paid,
            _ => true,
        });
        Ok(model)
    }

    /// Updates the facts about an order from one call.
    #[track_caller]
    fn note(
        &mut self,
        number: usize,
        call: &Call,
        kind: Option<CallKind>,
        calls: &[Call],
    ) -> Result<(), String> {
        let order = &mut self.orders[number];
        if let Event::Grab { order: name, quantity, outcome } = &call.event {
            assert!(
                order.quantity == 0 || order.quantity == *quantity,
                "one order, two quantities: {call}"
            );
            order.quantity = *quantity;

            if let GrabOutcome::Granted { remaining } | GrabOutcome::Replayed { remaining } =
                outcome
            {
                let granted = matches!(outcome, GrabOutcome::Granted { .. });
                if granted && order.granted {
                    return Err(format!("granted twice:{}", describe_order(name, calls)));
                }
                if order.after.is_some_and(|after| after != *remaining) {
                    return Err(format!(
                        "one grant was reported with two different remaining stocks:{}",
                        describe_order(name, calls)
                    ));
                }
                order.granted |= granted;
                order.after = Some(*remaining);
            }
        }

        let Some(kind) = kind else {
            return Ok(());
        };

        order.saw_held |= kind.saw_held();
        order.saw_paid |= kind.saw_paid();
        order.seen_fresh += usize::from(kind.saw_fresh());
        order.observations += usize::from(kind.is_observation());
        order.replays += usize::from(kind == CallKind::Replayed);
        order.returns |= kind.releases();
        if kind == CallKind::Returned {
            let by = order.returned_by_ns.unwrap_or(u64::MAX);
            order.returned_by_ns = Some(by.min(call.completed_ns));
        }
        Ok(())
    }

    /// Marks the orders on which another call starts before the grant completes.
    fn mark_concurrent_calls(&mut self) {
        let mut earliest = vec![u64::MAX; self.orders.len()];
        for item in self.items.iter().filter(|item| item.kind != CallKind::Granted) {
            let known = &mut earliest[item.order];
            *known = item.invoked_ns.min(*known);
        }
        for item in self.items.iter().filter(|item| item.kind == CallKind::Granted) {
            let order = &mut self.orders[item.order];
            order.has_concurrent_call = Some(earliest[item.order]) <= item.completed_ns;
        }
    }

    /// The remaining stock that this call requires, if its response determines it.
    pub fn needed(&self, item: &Item) -> Option<u64> {
        let order = &self.orders[item.order];
        match item.kind {
            CallKind::Granted => order.after?.checked_add(order.quantity),
            CallKind::Read { remaining } | CallKind::SoldOut { remaining } => Some(remaining),
            _ => None,
        }
    }

    /// What would happen if `item` were applied with this order status and remaining stock.
    pub fn fit(&self, item: &Item, status: Status, remaining: u64) -> Fit {
        let order = &self.orders[item.order];
        let left = remaining.checked_sub(order.quantity);
        match (item.kind, status) {
            (CallKind::Read { remaining: seen }, _) if seen == remaining => Fit::NoEffect,
            (CallKind::Granted | CallKind::MaybeGranted, Status::Fresh)
                if left.is_some() && order.after.is_none_or(|after| left == Some(after)) =>
            {
                Fit::Effect
            }
            (CallKind::SoldOut { remaining: seen }, Status::Fresh) if seen >= order.quantity => {
                Fit::Never
            }
            (CallKind::SoldOut { remaining: seen }, Status::Fresh) if seen == remaining => {
                Fit::NoEffect
            }
            (kind, Status::Held) if kind.releases() || kind.pays() => Fit::Effect,
            (CallKind::Replayed, Status::Held)
            | (CallKind::OrderReturned | CallKind::Returned, Status::Returned)
            | (CallKind::Sold | CallKind::OrderPaid, Status::Paid)
            | (CallKind::NotHeld, Status::Fresh) => Fit::NoEffect,
            (
                CallKind::Granted | CallKind::SoldOut { .. } | CallKind::NotHeld,
                Status::Held | Status::Paid | Status::Returned,
            )
            | (CallKind::Replayed | CallKind::OrderReturned | CallKind::Returned, Status::Paid)
            | (CallKind::Replayed | CallKind::Sold | CallKind::OrderPaid, Status::Returned) => {
                Fit::Never
            }
            _ => Fit::NotYet,
        }
    }
}

fn grab_kind(outcome: GrabOutcome) -> Option<CallKind> {
    match outcome {
        GrabOutcome::Granted { .. } => Some(CallKind::Granted),
        GrabOutcome::Replayed { .. } | GrabOutcome::Held => Some(CallKind::Replayed),
        GrabOutcome::OrderPaid => Some(CallKind::OrderPaid),
        GrabOutcome::SoldOut { remaining } => Some(CallKind::SoldOut { remaining }),
        GrabOutcome::OrderReturned => Some(CallKind::OrderReturned),
        GrabOutcome::Unknown => Some(CallKind::MaybeGranted),
        GrabOutcome::NotDone => None,
    }
}

fn return_kind(outcome: ReturnOutcome) -> Option<CallKind> {
    match outcome {
        ReturnOutcome::Returned => Some(CallKind::Returned),
        ReturnOutcome::NotHeld => Some(CallKind::NotHeld),
        ReturnOutcome::OrderPaid => Some(CallKind::OrderPaid),
        ReturnOutcome::Unknown => Some(CallKind::MaybeReturned),
        ReturnOutcome::NotDone => None,
    }
}

fn settle_kind(outcome: SettleOutcome) -> Option<CallKind> {
    match outcome {
        SettleOutcome::Sold => Some(CallKind::Sold),
        SettleOutcome::Unsold => Some(CallKind::OrderReturned),
        SettleOutcome::NotHeld => Some(CallKind::NotHeld),
        SettleOutcome::Unknown => Some(CallKind::MaybeSold),
        SettleOutcome::NotDone => None,
    }
}

/// Formats all calls on an order, one per line.
pub fn describe_order(order: &str, calls: &[Call]) -> String {
    let own = calls.iter().filter(|call| call.event.order() == Some(order));
    let lines: Vec<String> = own.map(|call| format!("\n  {call}")).collect();
    lines.concat()
}
