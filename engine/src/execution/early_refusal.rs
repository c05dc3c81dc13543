//! Early refusal: rejects a grab of a promotion that is sold out or not on sale, without going
//! through the sequencer. It reads only the committed promotion in the read view.
//!
//! Invariant: if this module refuses a grab, [`ShardSet::decide`](crate::shard::ShardSet::decide)
//! on the same state refuses it with the same code. Every uncertain case is left to the shard
//! actors.

use crate::ids::ShardIndex;
use crate::model::command::{Code, Grab, Rejection, lower_of};
use crate::shard::key_filter::KnownKeys;
use crate::shard::{Allowance, DecisionContext, PublishedPromotion, ip_bytes, network_of};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EarlyRefusal {
    /// The response to the client.
    pub rejection: Rejection,
    /// Whether it counts as an attempt in the promotion's current rate window, and in the
    /// windows of its callers.
    pub counts_as_attempt: bool,
    /// The refusal may be sent ahead of up to this many undecided grabs of other orders, without
    /// changing any result. This holds only if none of those grabs has `wait`.
    pub overtakes_max: u64,
}

/// Checks a grab against the promotion of its first item. The checks run in the same order as in
/// [`ShardSet::decide`](crate::shard::ShardSet::decide). `shard_index` is that promotion's shard.
///
/// Returns `None` if the shard actor must decide. That is always so while an uncommitted change set
/// could change the outcome. This function does not count attempts, and does not read the
/// promotion's pools. If it has any, call [`Rejection::note_sell_out`] with their stock.
pub fn refuse(
    published: &PublishedPromotion,
    grab: &Grab,
    (known_keys, shard_index): (&KnownKeys, ShardIndex),
    context: &DecisionContext,
) -> Option<EarlyRefusal> {
    let known_keys = known_keys.filters();
    // The shard actor must decide if a change is uncommitted, or if the grab may be a retry.
    if published.has_uncommitted_change()
        || known_keys.orders().may_have(known_keys.orders().order(&grab.order_id))
    {
        return None;
    }

    let terms = published.terms();
    let attempts = published.attempts();

    // The shard actor checks the channel before the promotion.
    grab.check_channel().ok()?;
    let item = grab.items.first()?;
    let uncounted = |code| {
        let mut rejection = Rejection::new(code, Some(item.promotion_id.clone()));
        if matches!(code, Code::RateLimited { .. }) {
            let remaining = published.counters().remaining;
            rejection.note_sell_out(grab, terms, remaining);
        }
        Some(EarlyRefusal { rejection, counts_as_attempt: false, overtakes_max: u64::MAX })
    };

    if let Err(code) = published.check_on_sale(grab, context.now) {
        return uncounted(code);
    }

    // Only the shard actor knows the waiting orders.
    if grab.waits() && terms.waiting_list.is_some() {
        return None;
    }

    let caller_attempts = match published.caller_allowance(grab, context.now) {
        None => None,
        Some(Allowance::Attempts(left)) => Some(left),
        Some(Allowance::WaitMs(retry_after_ms)) => {
            return uncounted(Code::RateLimited { retry_after_ms });
        }
    };
    if let Some(retry_after_ms) = attempts.used_up(terms, grab.caller_limits.attempts, context) {
        return uncounted(Code::RateLimited { retry_after_ms });
    }

    let remaining = published.counters().remaining;
    // Only the shard actor starts a new rate window.
    if remaining >= u64::from(item.quantity) || attempts.has_passed(terms, context) {
        return None;
    }

    let counted = |code| {
        Some(EarlyRefusal {
            rejection: Rejection::new(code, Some(item.promotion_id.clone())),
            counts_as_attempt: true,
            overtakes_max: overtakes_max(published, grab, caller_attempts, context),
        })
    };

    // The purchase limits come before the stock. If a filter shows that this buyer may have bought
    // before, only the shard actor knows which check fails.
    let buyers = known_keys.buyers(shard_index);
    let limits = &terms.limits;
    let over = |limit: Option<u32>| limit.is_some_and(|limit| item.quantity > limit);

    // A missing key comes before all limits in the order of checks, so leave it to the actor here.
    for limit in &limits.per_key {
        let key = grab.keys.iter().find(|key| key.name == limit.name)?;
        if over(Some(limit.units)) || buyers.may_have(buyers.limit_key(&published.hash_of(key))) {
            return None;
        }
    }

    if over(limits.per_order) {
        return counted(Code::OrderLimit);
    }

    let per_pin = lower_of(limits.per_pin, grab.caller_limits.per_pin);
    let is_pin_limited = per_pin.is_some() || limits.unpaid_per_pin.is_some();
    if is_pin_limited && buyers.may_have(buyers.pin(&item.promotion_id, grab.pin.as_bytes())) {
        return None;
    }
    if over(per_pin) {
        return counted(Code::PinLimit);
    }

    let per_ip = lower_of(limits.per_ip, grab.caller_limits.per_ip);
    if per_ip.is_some() {
        let key = if let Some(network) = network_of(grab.ip, limits.ipv6_prefix) {
            buyers.network(&item.promotion_id, network)
        } else {
            let (ip, bytes) = ip_bytes(grab.ip);
            buyers.ip(&item.promotion_id, &ip[..bytes])
        };
        if buyers.may_have(key) {
            return None;
        }
    }
    if over(per_ip) {
        return counted(Code::IpLimit);
    }

    counted(Code::SoldOut { remaining })
}

/// [`EarlyRefusal::overtakes_max`] of a refusal that has passed the rate limits. Its callers have
/// `caller_attempts` attempts left, if they are limited.
fn overtakes_max(
    published: &PublishedPromotion,
    grab: &Grab,
    caller_attempts: Option<u64>,
    context: &DecisionContext,
) -> u64 {
    let terms = published.terms();

    // An earlier grab may take the remaining units.
    if published.counters().remaining > 0 {
        return 0;
    }

    // Earlier grabs use up the rate window's attempts. They may all be from the same caller, too.
    // One attempt must remain for this grab.
    let window_attempts = published.attempts().left(terms, grab.caller_limits.attempts, context);
    let left = window_attempts.into_iter().chain(caller_attempts).min();
    left.map_or(u64::MAX, |left| left.saturating_sub(1))
}
