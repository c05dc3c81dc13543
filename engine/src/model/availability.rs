//! Whether a promotion is on sale, in two forms. Grabs and early refusals need only the first
//! cause, and get it from `check_on_sale`, which builds on [`Promotion::state`]. Readers need every
//! cause, also from a summary of a pool, and get them from `Source::causes`. Change both together:
//! the property test `fair_sales` compares them.
//!
//! Invariant: [`Sources::obstacles`] predicts the result of a grab of one unit. It ignores purchase
//! limits and rate limits above 0, because they depend on the buyer or change quickly.

use std::borrow::Cow;

use crate::ids::{PromotionId, UnixMs};
use crate::model::command::{Basis, Code, Grab, Rejection};
use crate::model::promotion::{
    Channel, CloseReason, Promotion, PromotionState, PromotionView, Source, Terms,
};
use crate::protocol;

impl Grab {
    /// Rejects a grab on a channel that is not declared. Call it once the grab is known to be new.
    #[inline]
    pub(crate) fn check_channel(&self) -> Result<(), Rejection> {
        if !self.has_unknown_channel {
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
    /// decision of an operator. A call-off refuses the orders that were granted before it even
    /// after a reopening, because they may have the price for which it was called off.
    pub(crate) fn check_late_payment(&self, granted_at: UnixMs, now: UnixMs) -> Result<(), Code> {
        match self.state(now) {
            PromotionState::Deleted => Err(Code::Deleted),
            _ if self.called_off_at.is_some_and(|at| granted_at <= at) => Err(Code::Ended),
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

/// What decides whether anyone can buy, apart from a promotion and its pools.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Conditions {
    pub now: UnixMs,
    /// Whether the cluster's default rate limit allows no attempts.
    pub is_default_rate_zero: bool,
    /// Whether the node refuses every grab for the time being.
    pub is_unavailable: bool,
}

/// Why nobody can buy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The pool no longer exists.
    Purged,
    Deleted,
    Ended,
    Stopped,
    NotStarted {
        until: UnixMs,
    },
    ChannelClosed,
    DrawPending {
        until: UnixMs,
    },
    /// The rate limit allows no attempts.
    ZeroRate,
    SoldOut,
    /// Units remain, but all are kept for waiting orders.
    Kept,
    /// See [`Conditions::is_unavailable`].
    Unavailable,
}

impl Cause {
    /// The rejection that a grab gets. `None` if the grab does not reach the engine.
    pub fn rejection(self) -> Option<Code> {
        Some(match self {
            Cause::Purged => Code::PromotionNotFound,
            Cause::Deleted => Code::Deleted,
            Cause::Ended => Code::Ended,
            Cause::Stopped => Code::Stopped,
            Cause::NotStarted { .. } => Code::NotStarted,
            Cause::ChannelClosed => Code::ChannelClosed,
            Cause::DrawPending { .. } => Code::DrawPending,
            Cause::ZeroRate => Code::RateLimited { retry_after_ms: 0 },
            Cause::SoldOut | Cause::Kept => Code::SoldOut { remaining: 0 },
            Cause::Unavailable => return None,
        })
    }
}

/// A cause, and where it lies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Obstacle<'a> {
    pub cause: Cause,
    /// `None` unless the cause lies in a pool.
    pub pool: Option<&'a PromotionId>,
}

impl Source {
    fn new(view: &PromotionView, channel: Channel) -> Self {
        let promotion = &view.promotion;
        let terms = &promotion.terms;
        Source {
            closed: promotion.closed.map(|(reason, _)| reason),
            is_stopped: promotion.stopped,
            starts_at: terms.starts_at,
            ends_at: terms.ends_at,
            has_channel: terms.channels.contains(channel),
            pending_draw_at: terms.pending_draw().map(|draw| draw.at),
            remaining: promotion.counters.remaining,
            free_units: view.free_units(),
        }
    }

    fn of_pools(pools: &[Option<PromotionView>], channel: Channel) -> Vec<Option<Source>> {
        pools.iter().map(|pool| pool.as_ref().map(|pool| Source::new(pool, channel))).collect()
    }

    /// The causes, in the order in which a grab meets them.
    fn causes(self, is_rate_zero: bool, now: UnixMs) -> impl Iterator<Item = Cause> {
        let has_run_out = self.ends_at.is_some_and(|end| end <= now);
        let end = match self.closed {
            Some(CloseReason::Deleted) => Some(Cause::Deleted),
            Some(CloseReason::Ended) => Some(Cause::Ended),
            None => has_run_out.then_some(Cause::Ended),
        };

        // An overdue draw of an ended promotion takes place as soon as that is reopened.
        let draw_at = self.pending_draw_at.filter(|at| end.is_none() || now < *at);
        let shortage = if self.remaining == 0 { Cause::SoldOut } else { Cause::Kept };

        let causes = [
            end,
            self.is_stopped.then_some(Cause::Stopped),
            self.starts_at.filter(|start| now < *start).map(|until| Cause::NotStarted { until }),
            (!self.has_channel).then_some(Cause::ChannelClosed),
            draw_at.map(|until| Cause::DrawPending { until }),
            is_rate_zero.then_some(Cause::ZeroRate),
            (self.free_units == 0).then_some(shortage),
        ];
        causes.into_iter().flatten()
    }
}

impl PromotionView {
    /// Adds what the view must know about its pools. `pools` has each of them in order, or `None`
    /// for a pool that was purged.
    pub fn set_pools(&mut self, pools: &[Option<PromotionView>]) {
        let remaining = |pool: &Option<PromotionView>| {
            pool.as_ref().map_or(0, |pool| pool.promotion.counters.remaining)
        };
        self.pool_remaining = pools.iter().map(remaining).min();

        let sources = || Source::of_pools(pools, best_channel(&self.promotion, pools));
        self.pools = (!pools.is_empty()).then(sources);
    }

    /// Removes what a cluster that uses this protocol cannot send.
    pub fn limit_to_protocol(&mut self, protocol_version: u16) {
        if protocol_version < protocol::POOL_DETAILS {
            self.pools = None;
        }
    }
}

/// A promotion and its pools, as a grab finds them.
#[derive(Debug)]
pub struct Sources<'a> {
    view: &'a PromotionView,
    own: Source,
    pools: Cow<'a, [Option<Source>]>,
}

/// What a new buyer can do with a promotion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Availability {
    /// Why a grab without `wait` would be refused. `None` if it would be granted.
    pub cause: Option<Cause>,
    /// Whether a grab with `wait` can join the waiting list or enter the draw.
    pub is_list_open: bool,
    /// Whether the buyer gets the sale price: at once, or by entering the draw. The price stays
    /// while the node is unavailable.
    pub has_sale_price: bool,
}

impl<'a> Sources<'a> {
    /// For a buyer who may use any channel. `None` if the view does not describe its pools.
    pub fn of(view: &'a PromotionView) -> Option<Self> {
        let pools = view.pools.as_deref().unwrap_or_default();
        let own = Source::new(view, best_channel(&view.promotion, &[]));
        let is_complete = pools.len() == view.promotion.terms.pools.len();
        is_complete.then_some(Sources { view, own, pools: pools.into() })
    }

    /// For a caller that has read the `pools` itself, as for [`PromotionView::set_pools`]. Without
    /// a `channel`, the buyer may use any.
    pub fn on_channel(
        view: &'a PromotionView,
        pools: &[Option<PromotionView>],
        channel: Option<Channel>,
    ) -> Self {
        let channel = channel.unwrap_or_else(|| best_channel(&view.promotion, pools));
        let pools = Source::of_pools(pools, channel).into();
        Sources { view, own: Source::new(view, channel), pools }
    }

    /// Every reason why a new buyer cannot get a unit. As in a grab, the promotion is checked
    /// before its pools, and its state before its stock.
    pub fn obstacles(&self, conditions: Conditions) -> impl Iterator<Item = Obstacle<'a>> {
        let now = conditions.now;
        let terms: &'a Terms = &self.view.promotion.terms;
        let is_rate_zero =
            terms.rate.map_or(conditions.is_default_rate_zero, |rate| rate.attempts == 0);

        // A pool's rate limit does not apply to the grabs of its members.
        let in_pools = terms.pools.iter().zip(self.pools.iter()).flat_map(move |(id, &pool)| {
            let causes = pool.into_iter().flat_map(move |pool| pool.causes(false, now));
            let purged = pool.is_none().then_some(Cause::Purged);
            causes.chain(purged).map(move |cause| Obstacle { cause, pool: Some(id) })
        });

        let without_pool = |cause| Obstacle { cause, pool: None };
        let in_node = conditions.is_unavailable.then_some(Cause::Unavailable);
        let own = self.own.causes(is_rate_zero, now);
        own.map(without_pool).chain(in_pools).chain(in_node.map(without_pool))
    }

    pub fn availability(&self, conditions: Conditions) -> Availability {
        let list = self.view.promotion.terms.waiting_list;
        let waiting = self.view.waiting.unwrap_or(0);

        let mut first = None;
        let mut accepts_waiting = list.is_some_and(|list| waiting < list.max);
        let mut has_draw = false;
        let mut has_stock = true;
        for Obstacle { cause, pool } in self.obstacles(conditions) {
            first.get_or_insert(cause);
            match cause {
                Cause::DrawPending { .. } if pool.is_none() => has_draw = true,
                Cause::SoldOut => has_stock = false,
                Cause::Kept | Cause::Unavailable => {}
                _ => accepts_waiting = false,
            }
        }

        Availability {
            cause: first,
            is_list_open: accepts_waiting && !conditions.is_unavailable,
            has_sale_price: matches!(first, None | Some(Cause::Unavailable))
                || has_draw && accepts_waiting && has_stock,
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
