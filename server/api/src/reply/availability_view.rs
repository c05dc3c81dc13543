//! A promotion as a product page shows it. The button, the price and the `availability` events all
//! follow from this one view.
//!
//! Invariant: equal views have equal JSON, and a view has nothing that its reader may not see. So a
//! view can be the key of a cached response.

use std::sync::Arc;

use qiang_engine::availability::{Availability, Cause, Conditions, Sources};
use qiang_engine::promotion::{Channel, Price, PromotionState, PromotionView, Terms};
use qiang_engine::{PromotionId, UnixMs};
use serde::Serialize;

use super::promotion_view::{current_price, error_code};
use super::time::Time;

/// How much a reader may learn about sales.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Disclosure {
    /// How long before its start a sale is found by SKU, and shows its price. With `None`, no sale
    /// is found by SKU, and the price is shown from the start.
    pub preview_ms: Option<u64>,
    /// Higher counts are shown as this number.
    pub count_max: u64,
    /// Whether a sale that is not revealed is not even found by its id.
    pub hides_unrevealed: bool,
    /// Whether the reader gets an error instead of a stale list.
    pub refuses_stale: bool,
}

impl Disclosure {
    /// Nothing is hidden.
    pub const FULL: Disclosure = Disclosure {
        preview_ms: Some(u64::MAX),
        count_max: u64::MAX,
        hides_unrevealed: false,
        refuses_stale: false,
    };

    /// The latest start of a sale whose price is shown at `now`.
    pub fn horizon(self, now: UnixMs) -> UnixMs {
        UnixMs(now.0.saturating_add(self.preview_ms.unwrap_or(0)))
    }

    /// Whether the reader may know a sale's price and its SKUs. A sale starts only when its pools
    /// have started too. One that was stopped or called off before it sold anything may never have
    /// been announced.
    fn reveals(self, view: &PromotionView, pools: &[Option<PromotionView>], now: UnixMs) -> bool {
        let has_sold = view.promotion.counters.granted > 0;
        let is_announced = |source: &PromotionView| {
            let is_withdrawn = matches!(
                source.promotion.state(now),
                PromotionState::Stopped | PromotionState::Ended | PromotionState::Deleted
            );
            source.promotion.terms.starts_at <= Some(self.horizon(now))
                && (has_sold || !is_withdrawn)
        };

        self == Self::FULL || is_announced(view) && pools.iter().flatten().all(is_announced)
    }
}

/// A promotion's availability at one moment, for one kind of reader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AvailabilityView {
    promotion_id: PromotionId,
    terms: Arc<Terms>,
    state: PromotionState,
    availability: Availability,
    remaining: u64,
    available: u64,
    total_quantity: u64,
    limit_per_pin: Option<u64>,
    is_revealed: bool,
    is_on_channel: bool,
    is_stale: bool,
}

/// The fields of an [`AvailabilityView`].
#[derive(Debug, Hash, Serialize)]
pub struct AvailabilityJson<'a> {
    promotion_id: &'a PromotionId,
    state: &'static str,
    buyable: bool,
    /// The error code that a grab would get.
    reason: Option<&'static str>,
    waiting_list_open: bool,
    remaining: u64,
    available: u64,
    total_quantity: u64,
    limit_per_pin: Option<u64>,
    price_state: &'static str,
    current_price_cents: Option<u64>,
    currency: Option<&'a str>,
    price: Option<&'a Price>,
    starts_at: Option<Time>,
    ends_at: Option<Time>,
    draw_at: Option<Time>,
    stale: bool,
}

impl AvailabilityView {
    /// Builds the view. `pools` has each of the promotion's pools in order, or `None` for a pool
    /// that was purged.
    pub fn new(
        mut view: PromotionView,
        pools: &[Option<PromotionView>],
        channel: Option<Channel>,
        conditions: Conditions,
        disclosure: Disclosure,
    ) -> Self {
        // The pools were read after the promotion, and may have changed in between. The view's
        // stock must agree with the availability.
        view.set_pools(pools);

        let now = conditions.now;
        let availability = Sources::on_channel(&view, pools, channel).availability(conditions);
        let is_revealed = disclosure.reveals(&view, pools, now);
        let capped = |count: u64| count.min(disclosure.count_max);
        let state = view.state(now);
        let available = capped(view.available());

        // A grab must be within the limits of the promotion and of each of its pools.
        let sources = || pools.iter().flatten().chain([&view]);
        let per_pin = sources().filter_map(|source| source.promotion.terms.limits.per_pin).min();
        let is_on_channel = channel.is_none_or(|channel| {
            sources().all(|source| source.promotion.terms.channels.contains(channel))
        });

        let promotion = view.promotion;
        let counters = promotion.counters;
        AvailabilityView {
            state,
            availability,
            remaining: capped(counters.remaining),
            available,
            total_quantity: capped(promotion.total_quantity()),
            limit_per_pin: per_pin.map(|units| capped(units.into())),
            is_revealed,
            is_on_channel,
            is_stale: false,
            promotion_id: promotion.id,
            terms: promotion.terms,
        }
    }

    /// Marks the view as possibly out of date, because there is no leader. Nothing can be bought
    /// then, but the price stays as it was.
    pub fn mark_stale(&mut self) {
        self.is_stale = true;
    }

    /// Turns the last view of a promotion that no longer exists into that of a deleted one.
    pub fn mark_deleted(&mut self) {
        self.state = PromotionState::Deleted;
        self.availability = Availability {
            cause: Some(Cause::Deleted),
            is_list_open: false,
            has_sale_price: false,
        };
    }

    pub fn promotion_id(&self) -> &PromotionId {
        &self.promotion_id
    }

    /// Whether the reader may know the sale's price, and find the sale by SKU.
    pub fn is_revealed(&self) -> bool {
        self.is_revealed
    }

    /// Whether the promotion and all its pools allow the reader's channel.
    pub fn is_on_channel(&self) -> bool {
        self.is_on_channel
    }

    pub fn terms(&self) -> &Terms {
        &self.terms
    }

    pub fn json(&self) -> AvailabilityJson<'_> {
        let terms = &*self.terms;
        let (price_state, current_price_cents) =
            current_price(terms, self.availability.has_sale_price);

        // A promotion without an original price stores its sale price in both amounts.
        let sale_cents = terms.price.as_ref().map(|price| price.promotion_cents);
        let is_secret = !self.is_revealed && current_price_cents == sale_cents;

        let cause = self.availability.cause.or(self.is_stale.then_some(Cause::Unavailable));
        let reason = cause.map(error_code);

        AvailabilityJson {
            promotion_id: &self.promotion_id,
            state: self.state.as_str(),
            buyable: reason.is_none(),
            reason,
            waiting_list_open: self.availability.is_list_open && !self.is_stale,
            remaining: self.remaining,
            available: self.available,
            total_quantity: self.total_quantity,
            limit_per_pin: self.limit_per_pin,
            price_state,
            current_price_cents: if is_secret { None } else { current_price_cents },
            currency: terms.price.as_ref().map(|price| price.currency.as_str()),
            price: if self.is_revealed { terms.price.as_ref() } else { None },
            starts_at: terms.starts_at.map(Time),
            ends_at: terms.ends_at.map(Time),
            draw_at: terms.draw.map(|draw| Time(draw.at)),
            stale: self.is_stale,
        }
    }
}
