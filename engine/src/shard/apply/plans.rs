//! Applies the changes of plans' statements.

use crate::ids::PromotionId;
use crate::model::plan::Statement;
use crate::shard::read::digest::statement_term;
use crate::shard::{ApplyError, Shard};

impl Shard {
    /// Replaces the statement `from` with `to`.
    pub(crate) fn replace_statement(
        &mut self,
        id: &PromotionId,
        from: Option<&Statement>,
        to: Option<&Statement>,
    ) -> Result<(), ApplyError> {
        if self.plans.get(id) != from {
            return Err(ApplyError::WrongStatement(id.clone()));
        }

        let term = |statement: Option<&Statement>| {
            statement.map_or(0, |statement| statement_term(id, statement))
        };
        self.digest = self.digest.wrapping_sub(term(from)).wrapping_add(term(to));

        let mut to = to.cloned();
        // Equal terms share their memory.
        if let Some((new, promotion)) = to.as_mut().zip(self.promotion(id))
            && new.terms == promotion.terms
        {
            new.terms = promotion.terms.clone();
        }

        self.plans.set(id, to);
        Ok(())
    }
}
