//! Checks that each item's promotion has the SKUs that the item names. A shop could otherwise sell
//! a product at the price of another product's sale.
//!
//! Invariant: the check follows every check of an early refusal, so that those keep their codes.

// A shop's own check would rely on a view that may be stale. Held units are checked too, because
// keeping a removed SKU would need the SKUs in every order and every reader. The check precedes
// that of the totals, so a buyer is never offered the price of another product's sale.

use super::shard_set::ShardSet;
use crate::model::command::{Basis, Code, Grab, ItemSku, Rejection};

impl ShardSet<'_> {
    /// Checks all items, also those whose units the order already holds. The state of a promotion
    /// does not matter, and neither do the SKUs of its pools.
    #[inline]
    pub(super) fn check_skus(&self, grab: &Grab) -> Result<(), Rejection> {
        if grab.skus.is_empty() { Ok(()) } else { self.check_item_skus(grab) }
    }

    #[inline(never)]
    fn check_item_skus(&self, grab: &Grab) -> Result<(), Rejection> {
        for item in &grab.items {
            let id = &item.promotion_id;
            let promotion = self.shard_of(id).promotion(id);
            let offered = promotion.map_or(&[][..], |promotion| &promotion.terms.sku_ids);

            for ItemSku { sku_id, .. } in grab.skus.iter().filter(|sku| sku.promotion_id == *id) {
                if !offered.iter().any(|offered_id| offered_id == sku_id.as_str()) {
                    return Err(Rejection {
                        code: Code::SkuMismatch,
                        promotion_id: Some(id.clone()),
                        basis: Basis::Sku(sku_id.clone()),
                    });
                }
            }
        }

        Ok(())
    }
}
