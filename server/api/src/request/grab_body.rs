//! Parses a grab from JSON, or from command arguments, into the engine's `Grab`.
//!
//! Invariant: items for the same promotion are summed before validation, and each IP address is
//! converted to its canonical form.

mod args;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz_tests;
mod plain;

use std::net::IpAddr;
use std::num::NonZeroU64;

use qiang_engine::command::{CallerLimits, Grab, Replace};
use qiang_engine::{OrderId, Pin};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::channels::{ChannelName, DeclaredChannels, check_channel};
use super::items::{EXACT_MAX, ItemsBody};
use super::json::{BoundedUint, Object, parse, present};
use super::keys::KeysBody;
use super::query::check_in_path;
use super::sale_request::SaleRequest;
use crate::Problem;

pub use args::{GrabFields, parse_grab_fields, parse_id_arg};
pub(super) use plain::read_settle as read_plain_settle;

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct GrabBody {
    order_id: OrderId,
    pin: Pin,
    ip: IpAddr,
    channel: ChannelName,
    items: ItemsBody,
    #[serde(default)]
    wait: bool,
    #[serde(default)]
    keys: KeysBody,
    #[serde(default)]
    replace: bool,
    #[serde(default, deserialize_with = "present")]
    revision: Option<BoundedUint<1, EXACT_MAX>>,
}

/// Parses one grab.
///
/// # Errors
/// 400 `invalid_request`, naming the invalid field.
pub fn parse_grab(body: &[u8], declared: &dyn DeclaredChannels) -> Result<Grab, Problem> {
    match plain::read_grab(body) {
        Some(body) => grab_of(body, declared),
        None => parse::<Object<GrabBody>>(body).and_then(|Object(body)| grab_of(body, declared)),
    }
}

fn grab_of(body: GrabBody, declared: &dyn DeclaredChannels) -> Result<Grab, Problem> {
    // The channel may have been declared when the grab was first sent.
    let has_unknown_channel = match check_channel("channel", &body.channel.0, declared) {
        Ok(()) => false,
        Err(_) if declared.recognises_retries() => true,
        Err(problem) => return Err(problem),
    };

    check_in_path("order_id", body.order_id.as_str())?;

    let mut items_body = body.items;
    if items_body.items.len() > 1 {
        items_body = items_body.summed()?;
    }

    let revision = body.revision.and_then(|revision| NonZeroU64::new(revision.0));
    match (body.replace, revision) {
        (false, None) if items_body.totals.is_empty() => items_body.check_not_empty()?,
        (false, _) => {
            return Err(Problem::invalid(
                "replace",
                "must be true in a grab with a revision or a total",
            ));
        }
        (true, None) => return Err(Problem::invalid("revision", "is missing: replace needs it")),
        (true, Some(_)) if body.wait => {
            return Err(Problem::invalid("wait", "cannot be combined with replace"));
        }
        (true, Some(_)) => {}
    }

    let ItemsBody { items, totals, skus } = items_body;
    if body.wait && items.len() > 1 {
        let what = "only a grab of one promotion can join a waiting list";
        return Err(Problem::invalid("wait", what));
    }

    Ok(Grab {
        order_id: body.order_id,
        pin: body.pin,
        // An IPv4-mapped IPv6 address counts as the IPv4 address.
        ip: body.ip.to_canonical(),
        keys: body.keys.into_keys(),
        channel: body.channel.0,
        has_unknown_channel,
        items,
        skus,
        caller_limits: CallerLimits::default(),
        replace: revision.map(|revision| Box::new(Replace { revision, totals })),
        wait: body.wait,
        is_cart_item: false,
    })
}

/// Parses a batch in one pass. `on_other` gets the JSON of each element that is not a grab or
/// a settle in the simple form. `None` if the full parser must read the batch.
pub(super) fn parse_plain_requests(
    body: &[u8],
    declared: &dyn DeclaredChannels,
    on_other: impl Fn(&RawValue) -> SaleRequest,
) -> Option<Vec<SaleRequest>> {
    let on_grab = |grab| SaleRequest::grab(grab_of(grab, declared));
    plain::read_requests(body, on_grab, on_other)
}

#[cfg(test)]
mod tests;
