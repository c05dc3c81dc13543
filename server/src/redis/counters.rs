//! Serves a promotion's counters as the hash `C_<promotion>_<kind>`: `o` is the units offered, `b`
//! the units remaining, and `c` the attempts in the current rate limit window.
//!
//! The published script's key `C_{<promotion>}_S` names the same hash. Many clients put a prefix in
//! front of every key. It is ignored.

use std::time::Instant;

use hyper::Method;
use qiang_engine::command::Code;
use qiang_engine::promotion::{PromotionState, PromotionView};
use qiang_engine::{Command, PromotionId, Refusal};

use super::reply::Replies;
use super::session::Session;
use crate::api::{Problem, Route, ServerContext};
use crate::service::as_read;

/// The fields of the hash.
const FIELDS: [&[u8]; 3] = [b"o", b"b", b"c"];

/// A client's key prefix may itself contain `C_`, so several occurrences of `C_` are tried as the
/// start of the key. This limits their number, because each costs one read.
const KEY_STARTS_MAX: usize = 4;

/// `HGETALL key`
pub(super) async fn hgetall(
    args: &[&[u8]],
    session: &Session,
    context: &ServerContext,
    replies: &mut Replies,
) {
    match read(args[1], session, context).await {
        Ok(None) => replies.map(0),
        Ok(hash) => {
            replies.map(FIELDS.len());
            for field in FIELDS {
                replies.bulk(field);
                write(hash.as_ref(), field, replies);
            }
        }
        Err(problem) => replies.problem(&problem),
    }
}

/// `HGET key field`
pub(super) async fn hget(
    args: &[&[u8]],
    session: &Session,
    context: &ServerContext,
    replies: &mut Replies,
) {
    match read(args[1], session, context).await {
        Ok(hash) => write(hash.as_ref(), args[2], replies),
        Err(problem) => replies.problem(&problem),
    }
}

/// `HMGET key field [field …]`
pub(super) async fn hmget(
    args: &[&[u8]],
    session: &Session,
    context: &ServerContext,
    replies: &mut Replies,
) {
    match read(args[1], session, context).await {
        Ok(hash) => {
            let fields = &args[2..];
            replies.array(fields.len());
            for field in fields {
                write(hash.as_ref(), field, replies);
            }
        }
        Err(problem) => replies.problem(&problem),
    }
}

fn write(hash: Option<&PromotionView>, field: &[u8], replies: &mut Replies) {
    let number = hash.and_then(|view| {
        let counters = &view.promotion.counters;
        match field {
            b"o" => Some(counters.original.saturating_add_signed(counters.added)),
            b"b" => Some(counters.remaining),
            b"c" => Some(view.attempts),
            _ => None,
        }
    });
    match number {
        Some(number) => replies.bulk(itoa::Buffer::new().format(number).as_bytes()),
        None => replies.null(),
    }
}

/// Authorises the read and returns the promotion that a key names, if it exists.
async fn read(
    key: &[u8],
    session: &Session,
    context: &ServerContext,
) -> Result<Option<PromotionView>, Problem> {
    let started = Instant::now();
    let route = Route::Promotion("");
    let view = match session.check(context, route, &Method::GET) {
        Ok(()) => find(key, context).await,
        Err(problem) => Err(problem),
    };
    let (status, code) = match &view {
        Ok(_) => (200, "ok"),
        Err(problem) => (problem.status(), problem.code()),
    };
    let took = started.elapsed();
    context.metrics.on_request(route.name(), status, code, took);
    view
}

async fn find(key: &[u8], context: &ServerContext) -> Result<Option<PromotionView>, Problem> {
    // The script's per-pin, per-IP and per-order hashes do not exist in qiang. Return an error,
    // because an empty hash would wrongly suggest that no buyer holds any units.
    if [b"}_P", b"}_I", b"}_R"]
        .iter()
        .any(|end| key.ends_with(*end))
    {
        let what = "qiang has no hashes of pins, ips or orders: use GRAB.ORDER or GET /v1/orders";
        return Err(Problem::invalid("key", what));
    }
    for (promotion_id, kind) in promotions_of_key(key) {
        if let Some(view) = get(promotion_id, kind, context).await? {
            return Ok(Some(view));
        }
    }
    Ok(None)
}

/// Reads a promotion, unless it is deleted or of another kind.
async fn get(
    promotion_id: PromotionId,
    kind: Option<u32>,
    context: &ServerContext,
) -> Result<Option<PromotionView>, Problem> {
    let get = Command::GetPromotion {
        promotion_id: promotion_id.clone(),
    };
    match context.service.promotion(&promotion_id, get).await {
        Ok((view, _)) => {
            let promotion = &view.promotion;
            let is_deleted = promotion.state(context.service.now()) == PromotionState::Deleted;
            let is_meant = kind.is_none_or(|kind| kind == promotion.terms.kind);
            Ok((is_meant && !is_deleted).then_some(view))
        }
        Err(Refusal::Rejected(rejection)) if rejection.code == Code::PromotionNotFound => Ok(None),
        Err(refusal) => Err(as_read(refusal).into()),
    }
}

/// The promotions that a key may name, each with its kind if the key has one. There can be several,
/// because a client's prefix may itself contain `C_`.
fn promotions_of_key(key: &[u8]) -> Vec<(PromotionId, Option<u32>)> {
    let key = str::from_utf8(key).unwrap_or_default();
    let parse = |(start, _): (usize, &str)| {
        let key = &key[start..];
        let (name, kind) = match tagged_promotion(key) {
            Some(name) if key.starts_with("C_{") => (name, None),
            _ => {
                let (name, kind) = key.strip_prefix("C_")?.rsplit_once('_')?;
                (name, Some(kind.parse().ok()?))
            }
        };
        Some((PromotionId::new(name).ok()?, kind))
    };
    // A key that starts with `C_` has no prefix. Any later `C_` is part of the promotion id.
    let starts = if key.starts_with("C_") {
        1
    } else {
        KEY_STARTS_MAX
    };
    key.match_indices("C_")
        .take(starts)
        .filter_map(parse)
        .collect()
}

/// The promotion in a key of the form `[prefix]C_{promotion}…`.
pub(super) fn tagged_promotion(key: &str) -> Option<&str> {
    // Check for a key without a prefix first. That is the common case, and this runs for all four
    // keys of every grab.
    let after_prefix = || Some(key.split_once("C_{")?.1);
    let rest = key.strip_prefix("C_{").or_else(after_prefix)?;
    Some(rest.rsplit_once('}')?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_names_a_promotion_and_its_kind() {
        let named = |id: &str, kind| (PromotionId::new(id).unwrap(), kind);
        for (key, expected) in [
            ("C_phone_0", vec![named("phone", Some(0))]),
            ("C_red_shoes_12", vec![named("red_shoes", Some(12))]),
            ("C_{phone}_S", vec![named("phone", None)]),
            ("C_C_A_0", vec![named("C_A", Some(0))]),
            ("shop:C_{phone}_S", vec![named("phone", None)]),
            (
                "B2C_C_A_0",
                vec![named("C_A", Some(0)), named("A", Some(0))],
            ),
        ] {
            assert_eq!(promotions_of_key(key.as_bytes()), expected, "{key}");
        }
        for other in [
            "phone",
            "C_phone",
            "C_phone_x",
            "C__0",
            "C_{}_S",
            "D_phone_0",
        ] {
            assert_eq!(promotions_of_key(other.as_bytes()), [], "{other}");
        }
    }
}
