//! Describes a decision about an order, from its records on all shards and their details.
//!
//! Invariant: if the log entry lacks a value, the event's field is `None`. It is never guessed.

use std::net::IpAddr;

use smallvec::SmallVec;

use super::decisions::StoredRecord;
use super::whole_order_event;
use crate::ids::{OrderId, Pin, PromotionId, UnixMs};
use crate::log::details::{OrderDetails, Release};
use crate::log::record::{FlowRecord, Grant, GrantKind, OrderChanged, ReturnedFrom};
use crate::model::money::Amount;
use crate::model::order::pool::{units_from, units_in};
use crate::model::order::{
    GrantedItem, Item, OrderExtras, OrderState, ReturnReason, UnitPrice, items_of,
};
use crate::model::promotion::Channel;
use crate::model::waiting_list::Ticket;

/// One decision about an order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrderEvent {
    pub order_id: OrderId,
    /// The buyer after the decision.
    pub pin: Option<Pin>,
    /// The buyer's items on all shards. An item is left out if it had no units before the decision
    /// and has none after it.
    pub items: SmallVec<EventItem, 1>,
    /// The units that these items take from each pool. A pool has no price.
    pub pools: Vec<EventItem>,
    /// The order's optional parts after the decision. A newly placed or served order lists all its
    /// keys. A change lists only the keys that it added or changed. Other events list no keys.
    pub extras: Option<Box<OrderExtras>>,
    /// The items whose units a cancel took off sale. Its other items are on sale again.
    pub missing: Vec<PromotionId>,
    /// What the decision pays and refunds.
    pub amounts: Vec<Amount>,
    pub kind: OrderEventKind,
    pub at: UnixMs,
}

/// One item of an [`OrderEvent`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventItem {
    pub promotion_id: PromotionId,
    /// The units that the order has after the decision. For a return, the units that it last had.
    pub quantity: Option<u32>,
    /// The units that the decision released.
    pub released: u32,
    /// The units that an exchange added.
    pub taken: u32,
    /// The unit price at the time of the grant.
    pub price: Option<UnitPrice>,
}

/// What was decided about an order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OrderEventKind {
    /// Units were reserved.
    Granted {
        ip: Option<IpAddr>,
        channel: Option<Channel>,
        pay_by: UnixMs,
        /// Whether the order had expired or was emptied.
        is_again: bool,
    },
    /// The order joined a waiting list. Its items hold no units.
    Waiting {
        ip: IpAddr,
        channel: Channel,
        ticket: Ticket,
    },
    /// A waiting order has fewer units or another position.
    WaitingChanged {
        /// Whether it was moved to the front of its list.
        is_moved: bool,
    },
    Confirmed,
    /// The order was cancelled or expired.
    Returned {
        /// Why, and whether the units are on sale again.
        release: Release,
        /// Whether the order had been paid.
        paid: bool,
        /// Whether the cancel arrived before the grab.
        before_grab: bool,
    },
    /// The order's units, keys, deadline or buyer changed, and it still has some units.
    Changed {
        /// Set if units were released.
        release: Option<Release>,
        paid: bool,
        /// The new payment deadline, if it changed.
        pay_by: Option<UnixMs>,
        /// The previous buyer, if the buyer changed.
        previous_pin: Option<Pin>,
    },
}

/// The records of one decision.
#[derive(Clone, Copy)]
struct DecisionRecords<'a> {
    all: &'a [&'a StoredRecord],
    /// The record that has the details, or else the first one.
    main: &'a FlowRecord,
    details: Option<&'a OrderDetails>,
}

impl OrderEvent {
    /// The event of one decision. `None` for internal records and for decisions about promotions.
    pub(super) fn of(all: &[&StoredRecord]) -> Option<Self> {
        let main = all.iter().find(|stored| stored.details.is_some()).or(all.first())?;
        let decision = DecisionRecords { all, main: &main.record, details: main.details.as_ref() };

        if let Some(grant) = decision.main.grant() {
            return decision.granted(&grant);
        }

        match decision.main {
            // In the legacy two-phase commit, `Sealed` on the first shard granted the order.
            FlowRecord::Sealed { order_id, pay_by, items, .. } if !items.is_empty() => {
                Some(decision.sealed(order_id, *pay_by, items))
            }
            FlowRecord::Confirmed { order_id, .. } => Some(decision.confirmed(order_id)),
            FlowRecord::Returned { order_id, reason, from, .. } => {
                Some(decision.returned(order_id, *reason, from))
            }
            FlowRecord::OrderChanged(changed) => Some(decision.changed(changed)),
            FlowRecord::OrderReplaced(_) => whole_order_event::replaced(all, decision.details),
            _ => None,
        }
    }
}

impl<'a> DecisionRecords<'a> {
    /// The event of a grant. `main` is the grant in the main record.
    fn granted(self, main: &Grant<'_>) -> Option<OrderEvent> {
        let kind = match main.kind {
            GrantKind::Tentative => return None,
            GrantKind::Served(_) | GrantKind::Again => {
                return whole_order_event::replaced(self.all, self.details);
            }
            GrantKind::Waiting(ticket) => {
                OrderEventKind::Waiting { ip: main.ip, channel: *main.channel, ticket }
            }
            GrantKind::Immediate => OrderEventKind::Granted {
                ip: Some(main.ip),
                channel: Some(*main.channel),
                pay_by: main.pay_by(),
                is_again: false,
            },
        };

        let grants = || self.all.iter().filter_map(|stored| stored.record.grant());
        let first = grants().find(Grant::is_on_first_shard);
        // Only the first shard tells the lines of pools from the buyer's items.
        if first.is_none() && matches!(self.main, FlowRecord::Placed(_)) {
            return None;
        }

        let first = first.as_ref().unwrap_or(main);
        let items = self.requested_items(first);
        let extras = OrderExtras {
            listing: first.listing(),
            pools: first.pools.to_vec(),
            keys: grants().flat_map(|grant| grant.keys).cloned().collect(),
            ..OrderExtras::default()
        };
        Some(OrderEvent {
            pin: Some(main.pin.clone()),
            pools: pools_of(&items, Some(&extras)),
            extras: extras.boxed(),
            ..self.event(main.order_id, items, kind)
        })
    }

    /// The buyer's items, from the grant on the order's first shard.
    fn requested_items(self, first: &Grant<'_>) -> SmallVec<EventItem, 1> {
        let cart_items = first.cart_lines().map(|lines| items_of(lines));
        let lines = cart_items.as_deref().unwrap_or(&first.lines);
        let requested = lines.iter().map(|line| {
            let id = &line.promotion_id;
            let pooled = units_from(first.pools, id, |member| units_in(lines, member));
            (id, line.quantity.saturating_sub(pooled))
        });
        self.priced(requested.filter(|(_, quantity)| *quantity > 0))
    }

    fn sealed(self, order_id: &OrderId, pay_by: UnixMs, items: &[GrantedItem]) -> OrderEvent {
        let kind = OrderEventKind::Granted { ip: None, channel: None, pay_by, is_again: false };
        let items = items.iter().map(|item| (&item.promotion_id, item.quantity));
        self.event(order_id, self.priced(items), kind)
    }

    fn confirmed(self, order_id: &OrderId) -> OrderEvent {
        let mut items = self.items();
        items.retain(|item| item.quantity != Some(0));
        self.event(order_id, items, OrderEventKind::Confirmed)
    }

    fn returned(self, order_id: &OrderId, reason: ReturnReason, from: &ReturnedFrom) -> OrderEvent {
        let before_grab = matches!(from, ReturnedFrom::Unknown { .. });
        let mut items = self.items();
        items.retain(|item| before_grab || item.quantity != Some(0));

        let held_units = !matches!(from, ReturnedFrom::Waiting { .. });
        if held_units {
            for item in &mut items {
                item.released = item.quantity.unwrap_or_default();
            }
        }

        let kind = OrderEventKind::Returned {
            release: Release { reason, restocked: self.missing().is_empty() },
            paid: matches!(from, ReturnedFrom::Confirmed { .. }),
            before_grab,
        };
        self.event(order_id, items, kind)
    }

    fn changed(self, changed: &OrderChanged) -> OrderEvent {
        let mut items = self.items();

        let released = |id: &PromotionId| {
            self.lines().find(|line| line.promotion_id == *id).map_or(0, |line| line.quantity)
        };
        let links = self.extras().map_or(&[][..], |extras| &extras.pools);
        // The details list a pool as an item only if the buyer still has directly requested units
        // of it. This change may have released the last of them, so add any missing pool.
        for link in links {
            if items.iter().all(|item| item.promotion_id != link.pool) {
                items.push(EventItem::of(link.pool.clone(), 0, None));
            }
        }

        for item in &mut items {
            let pooled = units_from(links, &item.promotion_id, released);
            item.released = released(&item.promotion_id).saturating_sub(pooled);
            // Without details, the quantity is unknown: the records hold only the released units.
            if self.details.is_none() {
                item.quantity = None;
            }
        }

        let paid = matches!(changed.state, OrderState::Confirmed { .. });
        if let Some(FlowRecord::Returned { reason, .. }) = self.all.last().map(|last| &last.record)
        {
            return self.emptied(&changed.order_id, items, *reason, paid);
        }

        items.retain(|item| item.released > 0 || item.quantity != Some(0));
        let has_released = items.iter().any(|item| item.released > 0);
        let release = self.details.and_then(OrderDetails::release);
        let (previous_pin, pin) = changed.pin.clone().unzip();
        let kind = OrderEventKind::Changed {
            release: if has_released { release } else { None },
            paid,
            pay_by: changed.pay_by.map(|(_, after)| after),
            previous_pin,
        };

        let mut event = self.event(&changed.order_id, items, kind);
        event.pin = pin.or(event.pin);
        event
    }

    /// The return of an order whose units were all released without being restocked.
    fn emptied(
        self,
        order_id: &OrderId,
        mut items: SmallVec<EventItem, 1>,
        reason: ReturnReason,
        paid: bool,
    ) -> OrderEvent {
        items.retain(|item| item.released > 0);
        for item in &mut items {
            item.quantity = Some(item.released);
        }

        let kind = OrderEventKind::Returned {
            release: Release { reason, restocked: false },
            paid,
            before_grab: false,
        };
        self.event(order_id, items, kind)
    }

    fn event(
        self,
        order_id: &OrderId,
        items: SmallVec<EventItem, 1>,
        kind: OrderEventKind,
    ) -> OrderEvent {
        OrderEvent {
            order_id: order_id.clone(),
            pin: self.details.and_then(|details| details.pin.clone()),
            pools: pools_of(&items, self.extras()),
            extras: self.extras().cloned().map(Box::new),
            items,
            missing: self.missing().to_vec(),
            amounts: Vec::new(),
            kind,
            at: self.main.at(),
        }
    }

    fn missing(self) -> &'a [PromotionId] {
        self.details.map_or(&[], OrderDetails::missing)
    }

    fn extras(self) -> Option<&'a OrderExtras> {
        self.details?.extras()
    }

    /// The items of the whole order.
    fn items(self) -> SmallVec<EventItem, 1> {
        match self.details {
            Some(details) if details.items.is_empty() => {
                self.priced(lines_of(self.main).iter().map(units_of))
            }
            Some(details) => self.priced(details.items.iter().map(units_of)),
            None => self.priced(self.lines().map(units_of)),
        }
    }

    /// The lines of the main record, and of its counterparts on the other shards.
    fn lines(self) -> impl Iterator<Item = &'a Item> {
        let kind = std::mem::discriminant(self.main);
        self.all
            .iter()
            .map(|stored| &stored.record)
            .filter(move |record| std::mem::discriminant(*record) == kind)
            .flat_map(lines_of)
    }

    /// Builds the order's items from promotions and quantities. The prices come from the details.
    fn priced<'i>(
        self,
        units: impl Iterator<Item = (&'i PromotionId, u32)>,
    ) -> SmallVec<EventItem, 1> {
        let prices = self.details.map_or(&[][..], |details| &details.prices);
        let item = |(at, (promotion_id, quantity)): (usize, (&PromotionId, u32))| {
            EventItem::of(promotion_id.clone(), quantity, prices.get(at).copied().flatten())
        };
        units.enumerate().map(item).collect()
    }
}

impl EventItem {
    /// An item whose quantity the decision does not change.
    pub(super) fn of(promotion_id: PromotionId, quantity: u32, price: Option<UnitPrice>) -> Self {
        EventItem { promotion_id, quantity: Some(quantity), released: 0, taken: 0, price }
    }
}

/// What the items of an event take from each of their pools.
pub(super) fn pools_of(items: &[EventItem], extras: Option<&OrderExtras>) -> Vec<EventItem> {
    let mut pools: Vec<EventItem> = Vec::new();
    for link in extras.iter().flat_map(|extras| &extras.pools) {
        let Some(member) = items.iter().find(|item| item.promotion_id == link.member) else {
            continue;
        };

        match pools.iter_mut().find(|pool| pool.promotion_id == link.pool) {
            Some(pool) => {
                pool.quantity =
                    pool.quantity.zip(member.quantity).map(|(a, b)| a.saturating_add(b));
                pool.released = pool.released.saturating_add(member.released);
                pool.taken = pool.taken.saturating_add(member.taken);
            }
            None => pools.push(EventItem {
                promotion_id: link.pool.clone(),
                price: None,
                ..member.clone()
            }),
        }
    }

    pools
}

fn units_of(item: &Item) -> (&PromotionId, u32) {
    (&item.promotion_id, item.quantity)
}

fn lines_of(record: &FlowRecord) -> &[Item] {
    match record {
        FlowRecord::Confirmed { lines, .. } | FlowRecord::Returned { lines, .. } => lines,
        FlowRecord::OrderChanged(changed) => &changed.lines,
        _ => &[],
    }
}
