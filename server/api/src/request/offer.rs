//! A promotion that a client wants to create.

use qiang_engine::command::Code;
use qiang_engine::promotion::Terms;
use qiang_engine::{Command, PromotionId, Refusal, Rejection};

/// A promotion to be created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    /// The id of the new promotion.
    pub promotion_id: PromotionId,
    /// The number of units on offer.
    pub quantity: u64,
    /// Its times, limits, prices and other terms.
    pub terms: Box<Terms>,
}

impl Offer {
    pub fn rejected(&self, code: Code) -> Refusal {
        let promotion_id = Some(self.promotion_id.clone());
        Refusal::Rejected(Rejection::new(code, promotion_id))
    }

    /// The command that creates the promotion.
    pub fn create(&self) -> Command {
        Command::CreatePromotion {
            promotion_id: self.promotion_id.clone(),
            quantity: self.quantity,
            terms: self.terms.clone(),
        }
    }

    /// Whether this offer has the same quantity and terms as `earlier`, and so counts as a retry.
    pub fn repeats(&self, earlier: &Offer) -> bool {
        // The draw's seed differs in every request, so it is not compared.
        let without_seed = |offer: &Offer| {
            let terms = Terms { draw: None, ..(*offer.terms).clone() };
            (offer.quantity, offer.terms.draw.map(|draw| draw.at), terms)
        };
        without_seed(self) == without_seed(earlier)
    }
}
