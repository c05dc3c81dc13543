//! Maps the engine's refusals to the API's status codes and error codes.

use qiang_engine::command::{Basis, Code};
use qiang_engine::limits::{ITEMS_MAX, MEMBERS_NAMED_MAX, ORDER_LINES_MAX, PAYMENT_TIMEOUT_MS_MAX};
use qiang_engine::money::Cents;
use qiang_engine::order::Order;
use qiang_engine::promotion::Channel;
use qiang_engine::{PromotionId, Refusal, Rejection};

use crate::Problem;

/// The retry delay for `memory_full` and `disk_full`. Only retention or an operator can make room,
/// so a quick retry would only add load.
const FULL_RETRY_AFTER_MS: u64 = 10_000;

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Rejected(rejection) => rejection.into(),
            Refusal::Overloaded => {
                Problem::overloaded("the shard's queue is full; nothing was done")
            }
            Refusal::Unavailable => Problem::unavailable(),
            Refusal::OutcomeUnknown => Problem::outcome_unknown(),
        }
    }
}

impl From<Rejection> for Problem {
    fn from(rejection: Rejection) -> Self {
        let Rejection { code, promotion_id, basis } = rejection;
        if let Basis::WithOrder(basis, order) = basis {
            let basis = *basis;
            return of_stated_order(Rejection { code, promotion_id, basis }, order);
        }

        let name = promotion_id.as_ref().map_or("", PromotionId::as_str);
        let problem = match &basis {
            Basis::Key(key) => of_key(code, name, key),
            Basis::Sku(sku_id) => sku_mismatch(name, &format!("the SKU {sku_id}")),
            Basis::Members(members) => purged_pool(name, members),
            Basis::UnknownChannel(channel) => return unknown_channel(channel),
            Basis::SoldOut => sold_out_and_rate_limited(name),
            Basis::Order(_) if code == Code::OrderMismatch && !name.is_empty() => not_an_item(name),
            _ => of_code(code, name),
        };

        let problem = match code {
            Code::RateLimited { retry_after_ms } => problem.with_retry_after_ms(retry_after_ms),
            Code::SoldOut { remaining } | Code::InsufficientRemaining { remaining } => {
                problem.with_remaining(remaining)
            }
            _ => problem,
        };

        let problem = match basis {
            Basis::NoOrder
            | Basis::Members(_)
            | Basis::UnknownChannel(_)
            | Basis::WithOrder(..) => problem,
            Basis::Total(total) => problem
                .with_member("total_cents", &Cents::from(total.cents).shown())
                .with_member("currency", &total.currency.as_str()),
            Basis::SoldOut => problem.with_member("sold_out", &true),
            Basis::Order(order) => problem.with_order(order),
            Basis::Holders(order_ids) => problem.with_holders(order_ids),
            Basis::Key(key) => problem.with_key(key),
            Basis::Sku(sku_id) => problem.with_member("sku_id", &sku_id),
        };

        problem.about(promotion_id)
    }
}

/// The problem of a create whose id other promotions name as their pool.
#[cold]
fn purged_pool(pool: &str, members: &[PromotionId]) -> Problem {
    let names: Vec<&str> = members.iter().map(PromotionId::as_str).collect();
    let more = if names.len() < MEMBERS_NAMED_MAX { "" } else { ", …" };
    let detail = format!(
        "{pool} is the id of a purged pool, whose members would sell the new promotion's stock: choose another id, or delete the members ({}{more})",
        names.join(", ")
    );
    Problem::new(409, "promotion_in_use", "Promotion is in use", detail)
}

/// The problem of a grab with `replace`, or of a confirm with items, whose order exists.
#[cold]
fn of_stated_order(rejection: Rejection, order: Box<Order>) -> Problem {
    let detail = match rejection.code {
        Code::OrderMismatch => "the order with this id belongs to another pin",
        Code::OrderConfirmed => "this order is already paid: compare its items with yours",
        Code::OrderReturned if order.is_reusable() => {
            "this order was emptied, or expired more than a day ago: cancel it before you refund the payment"
        }
        Code::TooManyItems => {
            "items: the order would be too large, with its pools and the promotions that it held earlier: cancel it and use a new id"
        }
        _ => return Problem::from(rejection).with_order(order),
    };

    Problem::from(rejection).with_detail(detail).with_order(order)
}

/// Prefixes the message `what` with the promotion id, unless that id is empty.
fn detail_about(promotion: &str, what: &str) -> String {
    /// Enough for the words around the promotion, and for a number that the caller appends.
    const EXTRA_BYTES: usize = 32;

    let mut detail = String::with_capacity(promotion.len() + what.len() + EXTRA_BYTES);
    if !promotion.is_empty() {
        detail.push_str("promotion ");
        detail.push_str(promotion);
        detail.push_str(": ");
    }
    detail + what
}

fn unknown_channel(channel: &Channel) -> Problem {
    let what = format!(
        "{:?} is not one of {} or a declared channel: declare further channels in `channels` of the cluster's configuration",
        channel.as_str(),
        Channel::ALL.each_ref().map(Channel::as_str).join(", ")
    );
    Problem::invalid("channel", &what)
}

fn sold_out_and_rate_limited(promotion: &str) -> Problem {
    let what = "the rate limit is reached, and it is also sold out: do not retry";
    let detail = detail_about(promotion, what);
    Problem::new(429, "rate_limited", "Rate limit exceeded", detail)
}

fn not_an_item(promotion: &str) -> Problem {
    let what = "`missing` names it, but the order has no such item";
    let detail = detail_about(promotion, what);
    Problem::new(422, "order_mismatch", "Order ID already in use", detail)
}

fn sku_mismatch(promotion: &str, sku: &str) -> Problem {
    let detail = detail_about(promotion, &format!("its sku_ids do not include {sku}"));
    Problem::new(409, "sku_mismatch", "SKU not in this sale", detail)
}

/// Builds the problem for a key that is missing or has reached its limit.
fn of_key(code: Code, promotion: &str, key: &str) -> Problem {
    if code == Code::MissingKey {
        let what = format!("is missing: promotion {promotion} limits the units per {key}");
        return Problem::invalid(&format!("keys.{key}"), &what);
    }

    let what = format!("the limit of units per {key} would be exceeded");
    Problem::new(409, "key_limit", "Key limit exceeded", detail_about(promotion, &what))
}

fn of_code(code: Code, promotion: &str) -> Problem {
    let about = |what: &str| detail_about(promotion, what);
    match code {
        Code::PromotionNotFound => Problem::new(
            404,
            "promotion_not_found",
            "Promotion not found",
            about("it does not exist"),
        ),
        Code::NotStarted => {
            Problem::new(409, "not_started", "Sale not started", about("it has not started"))
        }
        Code::Ended => Problem::new(409, "ended", "Sale ended", about("it has ended")),
        Code::Stopped => Problem::new(409, "stopped", "Sale stopped", about("it is stopped")),
        Code::Deleted => Problem::new(409, "deleted", "Promotion deleted", about("it was deleted")),
        Code::ChannelClosed => Problem::new(
            409,
            "channel_closed",
            "Channel not enabled",
            about("it is not sold on this channel"),
        ),
        Code::RateLimited { retry_after_ms } => {
            let detail = about(&format!(
                "the rate limit is reached; the next window starts in {retry_after_ms} ms"
            ));
            Problem::new(429, "rate_limited", "Rate limit exceeded", detail)
        }
        Code::OrderMismatch => {
            let detail = "an order with this id exists with a different pin, promotions or quantities; to return some of its units, change the order";
            Problem::new(422, "order_mismatch", "Order ID already in use", detail)
        }
        Code::OrderReturned => {
            let detail = "this order expired or was cancelled, possibly before the grab arrived; this grab cannot use its id";
            Problem::new(409, "order_returned", "Order cancelled or expired", detail)
        }
        Code::OrderLimit => Problem::new(
            409,
            "order_limit",
            "Order limit exceeded",
            about("the limit of units per order would be exceeded"),
        ),
        Code::PinLimit => Problem::new(
            409,
            "pin_limit",
            "Customer limit exceeded",
            about("the limit of units per pin would be exceeded"),
        ),
        Code::UnpaidLimit => Problem::new(
            409,
            "unpaid_limit",
            "Too many unpaid orders",
            about("this pin has reached the limit of orders that were left unpaid"),
        ),
        Code::IpLimit => Problem::new(
            409,
            "ip_limit",
            "IP address limit exceeded",
            about("the limit of units per ip would be exceeded"),
        ),
        Code::SoldOut { remaining } => {
            // This is the most common response in a traffic spike. `format!` would cost as much as
            // writing the rest of the document.
            let mut detail = detail_about(promotion, "fewer units remain than asked for: ");
            detail.push_str(itoa::Buffer::new().format(remaining));
            Problem::new(409, "sold_out", "Sold out", detail)
        }
        Code::OrderNotFound => Problem::new(
            404,
            "order_not_found",
            "Order not found",
            "there is no order with this id",
        ),
        Code::OrderConfirmed => {
            let detail = "this order is paid: to release its units, send \"refund\": true";
            Problem::new(409, "order_confirmed", "Order already paid", detail)
        }
        Code::PromotionExists => {
            let detail =
                about("it already exists with different content: change it, or use another id");
            Problem::new(409, "promotion_exists", "Promotion already exists", detail)
        }
        Code::InsufficientRemaining { remaining } => {
            let detail =
                about(&format!("cannot remove more units than the {remaining} that remain"));
            Problem::new(409, "insufficient_remaining", "Insufficient stock", detail)
        }
        Code::QuantityTooLarge => {
            let most = qiang_engine::limits::QUANTITY_MAX;
            Problem::invalid(
                "add_quantity",
                &format!("a promotion offers at most {most} units in total"),
            )
        }
        Code::AlreadyStarted => Problem::new(
            409,
            "already_started",
            "Sale already started",
            about(
                "it has started: starts_at can no longer change after an order or a draw, and once there are many buyers, ipv6_prefix and count_waiting cannot change and period_ms cannot be added",
            ),
        ),
        Code::VersionConflict { version } => {
            let detail = about(&format!(
                "its version is {version}, not the expected version: read it again. Before you \
                 repeat add_quantity, check `added`, because an earlier attempt may have succeeded"
            ));
            Problem::new(409, "version_conflict", "Version conflict", detail).at_version(version)
        }
        Code::EndBeforeStart => Problem::invalid("ends_at", "must be later than starts_at"),
        Code::ShardFull => {
            Problem::overloaded("the shard has reached its limit of orders; nothing was done")
        }
        Code::MemoryFull => {
            let detail = "a node has no memory for more orders; nothing was done";
            Problem::new(429, "memory_full", "Memory limit reached", detail)
                .with_retry_after_ms(FULL_RETRY_AFTER_MS)
        }
        Code::DiskFull => {
            let detail = "too few nodes have disk space for more orders; nothing was done";
            Problem::new(429, "disk_full", "Disks full", detail)
                .with_retry_after_ms(FULL_RETRY_AFTER_MS)
        }
        Code::MoreThanOrdered { ordered: 0 } => {
            Problem::invalid("items", &about("the order has no units of it"))
        }
        Code::MoreThanOrdered { ordered } => {
            let units = if ordered == 1 { "unit" } else { "units" };
            let what =
                about(&format!("the order has {ordered} {units} of it and cannot keep more"));
            Problem::invalid("items", &what)
        }
        Code::PayByOutOfBounds => {
            let days = PAYMENT_TIMEOUT_MS_MAX / (24 * 3_600_000);
            let what = format!("must be later than now, and at most {days} days after the grab");
            Problem::invalid("pay_by", &what)
        }
        Code::OpenOrders => {
            let detail = "this account has held or waiting orders: confirm or cancel them, or wait until they expire";
            Problem::new(409, "open_orders", "Customer has open orders", detail)
        }
        Code::AmbiguousOrder => {
            let detail = "several orders have this id, created before order ids were unique across the cluster: select one with ?promotion_id=";
            Problem::new(409, "ambiguous_order", "Ambiguous order ID", detail)
        }
        Code::WaitingListFull => {
            let detail = about("too few units are free, and its waiting list is full");
            Problem::new(409, "waiting_list_full", "Waiting list full", detail)
        }
        Code::DrawPending => {
            let detail = about(
                "it grants nothing before its draw: to enter the draw, grab it alone with the option wait",
            );
            Problem::new(409, "draw_pending", "Draw pending", detail)
        }
        Code::OrderWaiting => {
            let detail = "this order is on a waiting list and holds no units yet: it can only be cancelled or, once all nodes are upgraded, shrunk with items or moved with position";
            Problem::new(409, "order_waiting", "Order is on a waiting list", detail)
        }
        Code::KeyLimit | Code::MissingKey => of_key(code, promotion, "key"),
        Code::PoolsFixed => {
            let detail = about("it has had an order, so its pools can no longer change");
            Problem::new(409, "pools_fixed", "Pools cannot be changed", detail)
        }
        Code::PromotionInUse => {
            let detail = about(
                "it has had an order or is a pool of another promotion, so its id cannot be freed or reused",
            );
            Problem::new(409, "promotion_in_use", "Promotion is in use", detail)
        }
        Code::NestedPool => {
            Problem::invalid("pools", &about("it cannot both be a pool and have pools"))
        }
        Code::InvalidDraw => {
            let what = "a draw is set at creation and needs a waiting list; until it takes place, only its time can change, and that must stay between starts_at and ends_at";
            Problem::invalid("draw", what)
        }
        Code::TooManyItems if !promotion.is_empty() => {
            let what = format!(
                "the order cannot record another exchange: it keeps every promotion that it has refunded, at most {ORDER_LINES_MAX} including their pools, and at most {ITEMS_MAX} additions at different prices; cancel it and place a new order"
            );
            Problem::invalid("items", &what)
        }
        Code::TooManyItems => {
            let what =
                format!("an order can have at most {ITEMS_MAX} promotions, including their pools");
            Problem::invalid("items", &what)
        }
        Code::PriceChanged => {
            let detail = about("the item does not cost the stated total");
            Problem::new(409, "price_changed", "Price changed", detail)
        }
        Code::SkuMismatch => sku_mismatch(promotion, "a SKU of the item"),
        Code::StaleRevision => {
            let detail = "the order has this revision or a higher one, and does not hold these items: to change it, send a higher revision";
            Problem::new(409, "stale_revision", "Stale revision", detail)
        }
        Code::NotHeld => {
            let detail = about("the order has fewer units of it than were paid for");
            Problem::new(409, "not_held", "Units not held", detail)
        }
        Code::UnevenSwap => {
            let what = "needs a paid order, and a change that takes as many units as it releases";
            Problem::invalid("keep_price", what)
        }
    }
}

#[cfg(test)]
mod tests;
