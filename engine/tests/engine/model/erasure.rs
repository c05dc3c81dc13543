//! The model of erasing a buyer.

use qiang_engine::command::{Basis, Code, ErasureStep};
use qiang_engine::erasure::ERASED_IP;
use qiang_engine::order::SubOrder;
use qiang_engine::shard::DecisionContext;
use qiang_engine::{Answer, OrderId, Pin, Rejection};

use super::{Model, Outcome};

impl Model {
    pub(super) fn erase(&mut self, pin: &Pin, context: &DecisionContext) -> Outcome {
        let owns = |order: &SubOrder| order.buyer.as_ref().is_some_and(|buyer| buyer.pin == *pin);
        let unpaid = self.orders.values();
        let unpaid = unpaid.filter(|order| owns(order) && order.state.closed_at().is_none());
        let unpaid: Vec<OrderId> = unpaid.map(|order| order.order_id.clone()).collect();
        if !unpaid.is_empty() {
            return Err(Rejection {
                basis: Basis::Holders(unpaid),
                ..Rejection::new(Code::OpenOrders, None)
            });
        }

        let mut count = 0;
        for order in self.orders.values_mut() {
            let granted = order.as_granted.as_mut();
            let grabbed = granted.filter(|granted| granted.pin == *pin);
            let was_granted = grabbed.map(|granted| granted.pin = Pin::erased()).is_some();
            let notes = self.notes.get_mut(&order.order_id).unwrap();
            if !was_granted && !owns(order) && notes.key_owners.values().all(|it| it != pin) {
                continue;
            }

            count += 1;
            notes.keys.clear();
            notes.key_owners.clear();
            let buyer = order.buyer.as_mut().unwrap();
            buyer.ip = ERASED_IP;
            if buyer.pin == *pin {
                buyer.pin = Pin::erased();
            }
            order
                .as_granted
                .take_if(|granted| granted.pin == buyer.pin && granted.items == order.items);
        }

        Ok(Answer::Erased(match count {
            0 => ErasureStep::Complete { through: context.log_index },
            count => ErasureStep::Orders(count),
        }))
    }
}
