//! Whether a promotion is on sale. Grabs, early refusals and product pages share this rule.
//!
//! Invariant: [`Availability`] predicts the result of a grab of one unit. It ignores purchase
//! limits and rate limits, because they depend on the buyer or change quickly. In two cases, units
//! that are kept for waiting entries count as free: during a large release, and when another member
//! of a pool has a strict waiting list.

use crate::command::Code;
use crate::ids::UnixMs;
use crate::promotion::{Channel, Promotion, PromotionState};

impl Promotion {
    /// The first check of a grab: the promotion must be on sale on this channel at `now`. Before
    /// its draw, the promotion accepts only grabs with `wait`.
    #[inline]
    pub(crate) fn check_on_sale(
        &self,
        channel: &Channel,
        waits: bool,
        now: UnixMs,
    ) -> Result<(), Code> {
        match self.state(now) {
            PromotionState::Scheduled => Err(Code::NotStarted),
            PromotionState::Ended => Err(Code::Ended),
            PromotionState::Stopped => Err(Code::Stopped),
            PromotionState::Deleted => Err(Code::Deleted),
            PromotionState::Active | PromotionState::SoldOut => {
                if !self.terms.channels.contains(*channel) {
                    Err(Code::ChannelClosed)
                } else if self.terms.pending_draw().is_some() && !waits {
                    Err(Code::DrawPending)
                } else {
                    Ok(())
                }
            }
        }
    }
}

/// What a new buyer can do with a promotion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Availability {
    /// Why a grab without `wait` would be rejected. `None` if it would be granted.
    pub rejection: Option<Code>,
    /// Whether a grab with `wait` can join the waiting list or enter the draw.
    pub is_list_open: bool,
}

impl Availability {
    /// The availability of a promotion that has `waiting` entries. `pools` has each of its pools in
    /// order, or `None` for a pool that was purged.
    pub fn of(
        promotion: &Promotion,
        waiting: u32,
        pools: &[Option<Promotion>],
        now: UnixMs,
    ) -> Self {
        let channel = best_channel(promotion, pools);
        // As in a grab, the promotion is checked before its pools, and its state before its stock.
        let check = |waits: bool| {
            let check_stock = |source: &Promotion| match source.counters.remaining {
                0 if !waits => Err(Code::SoldOut { remaining: 0 }),
                _ => Ok(()),
            };
            promotion.check_on_sale(&channel, waits, now)?;
            check_stock(promotion)?;
            pools.iter().try_for_each(|pool| {
                let pool = pool.as_ref().ok_or(Code::PromotionNotFound)?;
                pool.check_on_sale(&channel, false, now)?;
                check_stock(pool)
            })
        };
        let list = promotion.terms.waiting_list;
        // A strict waiting list reserves all free units for its first entry, if it has one.
        let is_kept = waiting > 0 && list.is_some_and(|list| list.strict);
        let sold_out = is_kept.then_some(Code::SoldOut { remaining: 0 });
        Availability {
            rejection: check(false).err().or(sold_out),
            is_list_open: list.is_some_and(|list| waiting < list.max) && check(true).is_ok(),
        }
    }
}

/// One of the promotion's channels. A channel that all its pools allow is preferred.
fn best_channel(promotion: &Promotion, pools: &[Option<Promotion>]) -> Channel {
    let is_shared = |channel: &Channel| {
        let mut pools = pools.iter().flatten();
        pools.all(|pool| pool.terms.channels.contains(*channel))
    };
    let own = || promotion.terms.channels.iter();
    let best = own().find(is_shared).or_else(|| own().next());
    best.unwrap_or(Channel::App)
}
