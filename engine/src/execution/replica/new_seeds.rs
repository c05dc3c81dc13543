//! Gives pending draws new seeds, so that a copy of a cluster cannot reveal the original's.
//!
//! Invariant: afterwards the state has none of the replaced seeds.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Replica;
use crate::codec::DecodeError;
use crate::model::promotion::Terms;
use crate::model::waiting_list::{Bytes32, Draw};
use crate::shard::Shard;

impl Replica {
    /// Replaces the seed of every draw that has not taken place. `new_seed` must be a secure random
    /// number generator. This is not a change of the log, so only a new cluster may use the state.
    ///
    /// # Errors
    /// The audit trail cannot be decoded.
    pub fn reseed_pending_draws(
        &mut self,
        mut new_seed: impl FnMut() -> Bytes32,
    ) -> Result<(), DecodeError> {
        let seeds_by_commitment: BTreeMap<Bytes32, Bytes32> = self
            .shards()
            .flat_map(Shard::promotions)
            .filter_map(|promotion| promotion.terms.pending_draw())
            .map(|draw| (draw.commitment(), new_seed()))
            .collect();
        if seeds_by_commitment.is_empty() {
            return Ok(());
        }

        let reseed = |terms: &mut Arc<Terms>| {
            if let Some(draw) = terms.pending_draw()
                && let Some(seed) = seeds_by_commitment.get(&draw.commitment())
            {
                Arc::make_mut(terms).draw = Some(Draw::new(draw.at, *seed));
            }
        };

        self.shards_mut().for_each(|shard| shard.reseed_pending_draws(reseed));
        self.audit.edit_terms(reseed)
    }
}
