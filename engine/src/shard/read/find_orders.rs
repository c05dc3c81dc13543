//! Orders by what is known of them. Ten million do not fit one look, and grabs wait while the
//! shards are looked at: so each question looks at a bounded number of places, and says where to go
//! on.
//!
//! Orders that wait for payment are found by their deadline lists, soonest first; the others by
//! going through the slots.

use crate::command::{Answer, OrderFilter, OrderSearch, OrderStage, Position};
use crate::ids::{OrderId, Pin, ShardIndex, UnixMs};
use crate::limits::{ORDERS_FOUND_MAX, SEARCH_SCAN_BUDGET};
use crate::order::{CartPart, CartRole, Order, OrderState};
use crate::shard::rules::parts::OrderPart;
use crate::shard::rules::shard_set::ShardSet;
use crate::shard::state::orders::{Deadlines, bucket_number};

impl ShardSet<'_> {
    /// Orders that fit, from a position on, and where to go on.
    pub(crate) fn find_orders(&self, search: &OrderSearch) -> Answer {
        let mut orders = Vec::new();
        let shard_index = self.first_shard_index(&search.filter);
        let beginning = || match search.filter.state {
            Some(OrderStage::Confirmed | OrderStage::Returned)
                if search.filter.pay_before.is_none() =>
            {
                Position::Slot {
                    shard_index,
                    slot: 0,
                }
            }
            _ => Position::Due {
                bucket: search
                    .after
                    .as_ref()
                    .map_or(0, |(time, _)| bucket_number(*time)),
                shard_index,
                slot: None,
            },
        };
        let goes_on = |position: &Position| self.goes_on(*position, &search.filter);
        let mut next = Some(search.from.unwrap_or_else(beginning)).filter(goes_on);
        for _ in 0..SEARCH_SCAN_BUDGET {
            let Some(position) = next else { break };
            let found_max = match position {
                Position::Due { .. } => ORDERS_FOUND_MAX,
                Position::Slot { .. } => ORDERS_FOUND_MAX.min(search.wanted),
            };
            if orders.len() >= found_max {
                break;
            }
            let (part, then) = self.look(position, &search.filter);
            next = then.filter(goes_on);
            let fits = |part: &OrderPart| self.fits(*part, search, position);
            orders.extend(part.filter(fits).map(|part| self.order_of(part)));
        }
        let state = self.shard(ShardIndex(0)).hasher.hash(b"state");
        Answer::FoundOrders {
            orders,
            next,
            state: u16::try_from(state >> 48).expect("16 bits"),
        }
    }

    /// Whether anything may be found from a position on. Whoever asks may name any: where there is
    /// no such shard, nothing is found.
    fn goes_on(&self, position: Position, filter: &OrderFilter) -> bool {
        let (Position::Due { shard_index, .. } | Position::Slot { shard_index, .. }) = position;
        let may_fit = match position {
            Position::Due { .. } => {
                let begins = position.held_are_found_before();
                filter.pay_before.is_none_or(|time| begins < time)
            }
            // All that are held were found before.
            Position::Slot { .. } => !filter.is_held_only(),
        };
        may_fit && self.shard_indexes().any(|known| known == shard_index)
    }

    /// What is at a position, if anything is, and the next position.
    fn look(
        &self,
        position: Position,
        filter: &OrderFilter,
    ) -> (Option<OrderPart>, Option<Position>) {
        match position {
            Position::Due {
                bucket,
                shard_index,
                slot,
            } => {
                let shard = self.shard(shard_index);
                // A slot that has left the list since says nothing of the others: they are looked
                // at again.
                let in_list = slot.filter(|slot| Deadlines::has(&shard.orders, bucket, *slot));
                let Some(slot) = in_list.or_else(|| shard.deadlines.first_of(bucket)) else {
                    return (None, Some(self.next_list(bucket, shard_index, filter)));
                };
                let next = match Deadlines::after(&shard.orders, slot) {
                    Some(next) => Some(Position::Due {
                        bucket,
                        shard_index,
                        slot: Some(next),
                    }),
                    None => Some(self.next_list(bucket, shard_index, filter)),
                };
                (Some(OrderPart { shard_index, slot }), next)
            }
            Position::Slot { shard_index, slot } => {
                let shard = self.shard(shard_index);
                let is_there = slot < shard.orders.end() && shard.may_have(filter);
                let next = if is_there {
                    let slot = slot + 1;
                    Some(Position::Slot { shard_index, slot })
                } else {
                    let shard_index = self.next_shard_index(shard_index, filter);
                    shard_index.map(|shard_index| Position::Slot {
                        shard_index,
                        slot: 0,
                    })
                };
                let is_taken = is_there && shard.orders.get(slot).taken();
                (is_taken.then_some(OrderPart { shard_index, slot }), next)
            }
        }
    }

    /// The list after that of a shard: the next shard's of the same time, or of the next time.
    fn next_list(&self, bucket: u64, shard_index: ShardIndex, filter: &OrderFilter) -> Position {
        if let Some(shard_index) = self.next_shard_index(shard_index, filter) {
            return Position::Due {
                bucket,
                shard_index,
                slot: None,
            };
        }
        let shard_index = self.first_shard_index(filter);
        let mut shard_indexes = Some(shard_index);
        let next = std::iter::from_fn(|| {
            let shard_index = shard_indexes?;
            shard_indexes = self.next_shard_index(shard_index, filter);
            Some(self.shard(shard_index).deadlines.next_bucket(bucket))
        });
        match next.flatten().min() {
            Some(bucket) => Position::Due {
                bucket,
                shard_index,
                slot: None,
            },
            None => Position::Slot {
                shard_index,
                slot: 0,
            },
        }
    }

    /// The orders of a promotion all have a part on its shard.
    fn first_shard_index(&self, filter: &OrderFilter) -> ShardIndex {
        let promotion = filter.promotion_id.as_ref();
        promotion.map_or(ShardIndex(0), |id| self.shard_index_of(id))
    }

    fn next_shard_index(
        &self,
        shard_index: ShardIndex,
        filter: &OrderFilter,
    ) -> Option<ShardIndex> {
        let next = self.shard_indexes().nth(shard_index.index() + 1);
        next.filter(|_| filter.promotion_id.is_none())
    }

    /// Whether the order of a part is looked for, and this is the part to find it by.
    fn fits(&self, part: OrderPart, search: &OrderSearch, position: Position) -> bool {
        let filter = &search.filter;
        let shard = self.shard(part.shard_index);
        let order = shard.orders.get(part.slot);
        let is_held = order.state().closed_at().is_none();
        let in_state = match filter.state {
            Some(state) => order.state().as_str() == state.as_str(),
            // Those that are held were found before the others.
            None => is_held == matches!(position, Position::Due { .. }),
        };
        let is_later = |(pay_by, order_id): &(UnixMs, Option<OrderId>)| {
            let found = (order.pay_by(), Some(shard.texts.get(order.id)));
            found > (*pay_by, order_id.as_ref().map(OrderId::as_bytes))
        };
        let has_pin = |pin: &Pin| shard.pins.key(&shard.texts, order.line.pin) == pin.as_bytes();
        in_state
            && !order.tombstone()
            && order.state() != OrderState::Tentative
            && filter.pay_before.is_none_or(|time| order.pay_by() < time)
            && (!is_held || search.after.as_ref().is_none_or(is_later))
            && filter.pin.as_ref().is_none_or(has_pin)
            && match &filter.promotion_id {
                Some(id) => {
                    let number = shard.promotion_number(id);
                    let mut lines = shard.lines(part.slot);
                    lines.any(|line| Some(line.promotion) == number && line.quantity > 0)
                }
                None => !matches!(
                    shard.cart(part.slot),
                    Some(CartPart {
                        role: CartRole::Secondary { .. },
                        ..
                    })
                ),
            }
    }

    /// The whole order that a part belongs to.
    pub(crate) fn order_of(&self, part: OrderPart) -> Order {
        let primary = self.primary_of(part).unwrap_or(part);
        match self.with_prices(self.shard(primary.shard_index).order_answer(primary.slot)) {
            Answer::Order(order) => *order,
            _ => unreachable!("an order is answered with an order"),
        }
    }
}

impl crate::shard::Shard {
    /// Whether any order here may fit.
    fn may_have(&self, filter: &OrderFilter) -> bool {
        let buyers = self.key_filters.as_ref().map(|filters| &filters.buyers);
        match (buyers, &filter.pin) {
            (Some(buyers), Some(pin)) => buyers.may_have(buyers.pin(pin)),
            _ => true,
        }
    }
}
