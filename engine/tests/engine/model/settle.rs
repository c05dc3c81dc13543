//! The model of a settle: the loop of the client libraries, whose confirms also state the keys.

use qiang_engine::command::{Payment, Settle};
use qiang_engine::order::{OrderState, ReturnReason};
use qiang_engine::{Answer, UnixMs};

use super::{Model, Outcome};
use crate::settle_loop::{Wanted, settlement};

impl Model {
    pub(super) fn settle(&mut self, settle: &Settle, now: UnixMs) -> Outcome {
        let id = &settle.order_id;
        self.known(id)?;
        let ends = self.loop_ends(settle, now);
        match ends.last().map(Wanted::payment) {
            None => {}
            Some(Some(payment)) => drop(self.pay(id, &payment, &settle.keys, now).unwrap()),
            Some(None) => drop(self.cancel(id, ReturnReason::Downstream, false, &[], now)?),
        }
        let order = Box::new(self.shown(&self.orders[id]));
        let answer = |settled| Answer::Settled(Box::new(settled));
        if ends.is_empty() {
            return Ok(answer(settlement(&settle.payment, order)));
        }
        let results = ends.iter().map(|end| end.settlement(&settle.payment, order.clone()));
        self.other_answers = results.map(answer).collect();
        Ok(self.other_answers.pop().unwrap())
    }

    /// The confirms with which the loop can end, where `None` stands for the cancel. There are
    /// several if the result depends on which refusal a late payment reports first. There is none
    /// for a paid or unknown order.
    pub fn last_confirms(&self, settle: &Settle, now: UnixMs) -> Vec<Option<Payment>> {
        let mut confirms = Vec::new();
        for payment in self.loop_ends(settle, now).iter().map(Wanted::payment) {
            if !confirms.contains(&payment) {
                confirms.push(payment);
            }
        }
        confirms
    }

    /// The loop's last state, for each sequence in which it can meet its refusals.
    fn loop_ends(&self, settle: &Settle, now: UnixMs) -> Vec<Wanted> {
        let order = self.orders.get(&settle.order_id);
        let Some(order) = order.filter(|it| !matches!(it.state, OrderState::Confirmed { .. }))
        else {
            return Vec::new();
        };

        let (mut tries, mut ends) = (vec![Wanted::of(&settle.payment, false)], Vec::new());
        while let Some(wanted) = tries.pop() {
            let (mut trial, payment) = (self.clone(), wanted.payment());
            trial.other_refusals.clear();
            let confirm = |payment| trial.pay(&settle.order_id, payment, &settle.keys, now).err();
            let Some(refusal) = payment.as_ref().and_then(confirm) else {
                ends.push(wanted);
                continue;
            };

            for refusal in trial.other_refusals.iter().chain([&refusal]) {
                let mut reduced = wanted.clone();
                reduced.reduce(refusal, &self.shown(order), |member, pool| {
                    self.pools_of(member).contains(pool)
                });
                tries.push(reduced);
            }
        }
        ends
    }
}
