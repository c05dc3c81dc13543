//! Decisions over all shards: an order is decided whole, at once, wherever its promotions are.
//!
//! An order has a part on the shard of each of its promotions. *Home*, the shard of its first item,
//! keeps the list of all items; the others, its *guests*, name a promotion of home. All parts are
//! granted, paid, given back and forgotten in one log entry.
//!
//! Invariants:
//! - between two entries all parts of an order are in the same state;
//! - an order id is one order, whatever its promotions. (Orders from when shards had logs of their
//!   own may share an id; a promotion tells them apart.)

use smallvec::{SmallVec, smallvec};

use super::checks::Decision;
use super::parts::Part;
use crate::command::{Answer, Basis, Code, Command, Rejection};
use crate::ids::{OrderId, Place, PromotionId};
use crate::order::{GrantedItem, GrantedItems};
use crate::record::Record;
use crate::routing::shard_of;
use crate::shard::state::prefetch::Ahead;
use crate::shard::state::prices;
use crate::shard::{DecisionContext, Shard};

/// What was decided together: most often one record. Those of an order begin with home's.
pub type Records = SmallVec<[(Place, Record); 1]>;

/// What a command comes to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Together {
    /// An accepted change: apply all of it, then answer with what home makes of the first.
    Records(Records),
    /// Nothing to change.
    Answer(Answer),
}

/// All shards, each at the place of its number.
#[derive(Debug, Clone, Copy)]
pub struct AllShards<'a>(&'a [Shard]);

impl<'a> AllShards<'a> {
    /// The shards by their places.
    pub fn new(shards: &'a [Shard]) -> Self {
        AllShards(shards)
    }

    /// Decides a command at this moment. It comes to the place of its promotion, or, if it is a
    /// grab, of its first item.
    pub fn decide(
        self,
        place: Place,
        command: &Command,
        moment: &DecisionContext,
    ) -> Result<Together, Rejection> {
        match command {
            Command::Grab(grab) => self.decide_grab(place, grab, moment),
            Command::Confirm { order_id, lead } => {
                self.decide_confirm(order_id, lead.as_ref(), moment)
            }
            Command::Cancel {
                order_id,
                reason,
                refund,
                promotion_ids,
                lead,
            } => match self.find(order_id, lead.as_ref()) {
                Ok(part) => self.decide_cancel(part, *reason, *refund, promotion_ids, moment),
                Err(Rejection {
                    code: Code::OrderNotFound,
                    ..
                }) => self.decide_cancel_in_advance(order_id, *reason, promotion_ids, moment),
                Err(rejection) => Err(rejection),
            },
            Command::ChangeOrder(change) => self.decide_change_order(change, moment),
            Command::FindOrders(search) => Ok(Together::Answer(self.find_orders(search))),
            Command::GetOrder { order_id, lead } => {
                let part = self.find(order_id, lead.as_ref());
                part.map(|part| self.answer(part))
            }
            _ => match self.shard(place).decide_about_promotions(command, moment)? {
                Decision::Record(record) => Ok(Together::Records(smallvec![(place, record)])),
                Decision::Answer(answer) => Ok(Together::Answer(answer)),
            },
        }
    }

    /// Adds what deciding a command will look at.
    pub fn look_ahead(self, place: Place, command: &Command, ahead: &mut Ahead<'a>) {
        match command {
            Command::Grab(grab) => {
                ahead.order_met(self.shard(place), &grab.order_id);
                for (place, item) in self.placed(place, grab) {
                    ahead.item(self.shard(place), grab, item);
                }
            }
            Command::Confirm { lead: None, .. }
            | Command::Cancel { lead: None, .. }
            | Command::GetOrder { lead: None, .. } => {
                self.0
                    .iter()
                    .for_each(|shard| ahead.command(shard, command));
            }
            Command::Confirm {
                lead: Some(lead), ..
            }
            | Command::Cancel {
                lead: Some(lead), ..
            }
            | Command::GetOrder {
                lead: Some(lead), ..
            } => ahead.command(self.shard(self.place_of(lead)), command),
            _ => ahead.command(self.shard(place), command),
        }
    }

    pub(crate) fn shard(self, place: Place) -> &'a Shard {
        &self.0[place.index()]
    }

    /// The places of all shards.
    pub(crate) fn places(self) -> impl Iterator<Item = Place> {
        (0..).map(Place).take(self.0.len())
    }

    /// Where a promotion is.
    pub(crate) fn place_of(self, promotion_id: &PromotionId) -> Place {
        let shard = usize::from(shard_of(promotion_id).0) % self.0.len();
        Place(u8::try_from(shard).expect("there are few shards"))
    }

    /// The refusal of what does not fit the order that this part speaks for.
    pub(crate) fn mismatch(self, part: Part) -> Rejection {
        Rejection {
            code: Code::OrderMismatch,
            promotion_id: None,
            basis: Basis::Order(Box::new(self.order_of(part))),
        }
    }

    pub(crate) fn answer(self, part: Part) -> Together {
        let answer = self.shard(part.place).order_answer(part.slot);
        Together::Answer(self.with_prices(answer))
    }

    /// What to answer once these records, home's first, are applied and committed.
    pub fn answer_to(self, records: &[(Place, Record)], moment: &DecisionContext) -> Answer {
        let (home, record) = &records[0];
        let answer = self.shard(*home).answer(record, moment);
        if matches!(record, Record::Granted(_)) {
            return answer;
        }
        self.with_prices(answer)
    }

    /// An answer with what its items cost: each shard knows it of its promotions.
    pub(crate) fn with_prices(self, mut answer: Answer) -> Answer {
        let prices = |order_id: &OrderId, items: &GrantedItems| {
            let price = |item: &GrantedItem| {
                let shard = self.shard(self.place_of(&item.promotion_id));
                shard.price_in(shard.order_slot(order_id)?, item)
            };
            prices::listed(items.iter().map(price))
        };
        match &mut answer {
            Answer::Granted(granted) => {
                granted.prices = prices(&granted.order_id, &granted.items);
            }
            Answer::Order(order) if order.cart.is_some() => {
                order.prices = prices(&order.order_id, order.all_items());
            }
            _ => {}
        }
        answer
    }
}
