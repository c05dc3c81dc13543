//! A promotion's counters, as the hash `C_<promotion>_<kind>` that shops keep them in: `o` units
//! offered, `b` units left, `c` attempts in the present window.
//!
//! The published script's key `C_{<promotion>}_S` is the same hash.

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
            b"o" => Some(counters.original),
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

/// The promotion that a key names, if there is one.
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
    // An empty hash would say that nobody holds anything.
    if [b"}_P", b"}_I", b"}_R"]
        .iter()
        .any(|end| key.ends_with(*end))
    {
        let what = "pins, ips and orders are kept in no hash: ask GRAB.ORDER, or GET /v1/orders";
        return Err(Problem::invalid("key", what));
    }
    let Some((promotion_id, kind)) = promotion_of_key(key) else {
        return Ok(None);
    };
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

/// The promotion between the braces of a key, or between `C_` and its kind, which then counts.
fn promotion_of_key(key: &[u8]) -> Option<(PromotionId, Option<u32>)> {
    let key = str::from_utf8(key).ok()?.strip_prefix("C_")?;
    let (name, kind) = if let Some(name) = hash_tag(key) {
        (name, None)
    } else {
        let (name, kind) = key.rsplit_once('_')?;
        (name, Some(kind.parse().ok()?))
    };
    Some((PromotionId::new(name).ok()?, kind))
}

/// What stands between the braces that `key` begins with.
pub(super) fn hash_tag(key: &str) -> Option<&str> {
    let (name, _) = key.strip_prefix('{')?.rsplit_once('}')?;
    Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_names_a_promotion_and_its_kind() {
        let found = |key: &str| {
            let (id, kind) = promotion_of_key(key.as_bytes())?;
            Some((id.to_string(), kind))
        };
        let named = |id: &str, kind| Some((id.to_owned(), kind));
        assert_eq!(found("C_phone_0"), named("phone", Some(0)));
        assert_eq!(found("C_red_shoes_12"), named("red_shoes", Some(12)));
        assert_eq!(found("C_{phone}_S"), named("phone", None));
        for other in [
            "phone",
            "C_phone",
            "C_phone_x",
            "C__0",
            "C_{}_S",
            "D_phone_0",
        ] {
            assert_eq!(found(other), None, "{other}");
        }
    }
}
