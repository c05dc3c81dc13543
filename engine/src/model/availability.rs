//! Whether a promotion is on sale. Grabs, early refusals and product pages share this rule.
//!
//! Invariant: [`Availability`] predicts the result of a grab of one unit. It ignores purchase
//! limits and rate limits, because they depend on the buyer or change quickly.

use crate::ids::UnixMs;
use crate::model::command::{Basis, Code, Grab, Rejection};
use crate::model::promotion::{Channel, Promotion, PromotionState, PromotionView, Terms};

impl Grab {
    /// Rejects a grab on a channel that is not declared. Call it once the grab is known to be new.
    #[inline]
    pub(crate) fn check_channel(&self) -> Result<(), Rejection> {
        if !self.flags().has_unknown_channel {
            return Ok(());
        }
        Err(Rejection {
            basis: Basis::UnknownChannel(self.channel),
            ..Rejection::new(Code::ChannelClosed, None)
        })
    }
}

impl Rejection {
    /// Marks a rejection for a rate limit if a retry is pointless, because no unit is `available`
    /// and the grab would not join a waiting list.
    pub fn note_sell_out(&mut self, grab: &Grab, terms: &Terms, available: u64) {
        if matches!(self.code, Code::RateLimited { .. })
            && available == 0
            && !(grab.waits() && terms.waiting_list.is_some())
        {
            self.basis = Basis::SoldOut;
        }
    }
}

impl Promotion {
    /// The units that it offers in total, whether they are sold or not.
    pub fn total_quantity(&self) -> u64 {
        let counters = &self.counters;
        counters.original.saturating_add_signed(counters.added)
    }

    /// Checks that a late payment may take units. It passes the promotion's end time, but no
    /// decision of an operator.
    pub(crate) fn check_late_payment(&self, now: UnixMs) -> Result<(), Code> {
        match self.state(now) {
            PromotionState::Deleted => Err(Code::Deleted),
            PromotionState::Ended if !self.has_only_run_out(now) => Err(Code::Ended),
            _ if self.stopped => Err(Code::Stopped),
            _ => Ok(()),
        }
    }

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
    /// The availability of a promotion. `pools` has each of its pools in order, or `None` for a
    /// pool that was purged. Without a `channel`, the buyer may use any.
    pub fn of(
        view: &PromotionView,
        pools: &[Option<PromotionView>],
        channel: Option<Channel>,
        now: UnixMs,
    ) -> Self {
        let promotion = &view.promotion;
        let channel = channel.unwrap_or_else(|| best_channel(promotion, pools));

        // As in a grab, the promotion is checked before its pools, and its state before its stock.
        let check = |waits: bool| {
            let check_stock = |source: &PromotionView| match source.free_units() {
                0 if !waits => Err(Code::SoldOut { remaining: 0 }),
                _ => Ok(()),
            };

            promotion.check_on_sale(&channel, waits, now)?;
            check_stock(view)?;
            pools.iter().try_for_each(|pool| {
                let pool = pool.as_ref().ok_or(Code::PromotionNotFound)?;
                pool.promotion.check_on_sale(&channel, false, now)?;
                check_stock(pool)
            })
        };

        let list = promotion.terms.waiting_list;
        let waiting = view.waiting.0.unwrap_or(0);
        Availability {
            rejection: check(false).err(),
            is_list_open: list.is_some_and(|list| waiting < list.max) && check(true).is_ok(),
        }
    }
}

/// One of the promotion's channels. A channel that all its pools allow is preferred.
fn best_channel(promotion: &Promotion, pools: &[Option<PromotionView>]) -> Channel {
    let is_shared = |channel: &Channel| {
        pools.iter().flatten().all(|pool| pool.promotion.terms.channels.contains(*channel))
    };
    let channels = || promotion.terms.channels.iter();
    channels().find(is_shared).or_else(|| channels().next()).unwrap_or(Channel::App)
}
