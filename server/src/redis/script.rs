//! The published script, `docs/redis/grab.lua`, and its rollback: known by their text, and answered
//! as a Redis answers them that runs them. No Lua runs here.
//!
//! Invariant: a text that was published is never changed. Programs know it by its SHA-1; another
//! one is added beside it.

use std::fmt::Write as _;
use std::sync::LazyLock;
use std::time::Instant;

use hyper::Method;
use qiang_engine::command::{CallerLimits, Grab};
use qiang_engine::order::{OrderState, ReturnReason};
use qiang_engine::{OrderId, PromotionId};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::counters::hash_tag;
use super::reply::Replies;
use super::session::Session;
use crate::api::request::grab_body::{GrabFields, parse_grab_fields, parse_id_arg};
use crate::api::{Problem, Route, ServerContext};
use crate::service::CancelOrder;

/// Keys of either script: the sale, and what pins, ips and orders have of it.
const KEYS: usize = 4;

/// The channel of a grab that names none, as programs do that have only had Redis.
const CHANNEL: &[u8] = b"app";

/// A last argument that asks for the number as a text.
const TEXT: &[u8] = b"text";

/// Arguments of `grab.lua` that are always there.
const GRAB_ARGUMENTS: usize = 7;

/// Which of the two.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Script {
    Grab,
    Rollback,
}

/// A text of one of them, and how Redis names it.
struct PublishedScript {
    script: Script,
    text: &'static str,
    sha: String,
}

/// Each as it is in its file, and as shells pass it on: without the last line's end.
static PUBLISHED: LazyLock<[PublishedScript; 4]> = LazyLock::new(|| {
    let grab = include_str!("../../../docs/redis/grab.lua");
    let rollback = include_str!("../../../docs/redis/rollback.lua");
    [
        (Script::Grab, grab),
        (Script::Rollback, rollback),
        (Script::Grab, grab.trim_end()),
        (Script::Rollback, rollback.trim_end()),
    ]
    .map(|(script, text)| PublishedScript {
        script,
        text,
        sha: sha_of(text),
    })
});

fn sha_of(text: &str) -> String {
    let digest = digest(&SHA1_FOR_LEGACY_USE_ONLY, text.as_bytes());
    digest.as_ref().iter().fold(String::new(), |mut sha, byte| {
        let _ = write!(sha, "{byte:02x}");
        sha
    })
}

impl Script {
    /// The script that `EVALSHA` names.
    pub(super) fn of_sha(sha: &[u8]) -> Option<Script> {
        let is = |published: &&PublishedScript| published.sha.as_bytes().eq_ignore_ascii_case(sha);
        PUBLISHED.iter().find(is).map(|published| published.script)
    }

    /// The script that `EVAL` has brought along.
    pub(super) fn of_text(text: &[u8]) -> Option<Script> {
        published(text).map(|published| published.script)
    }
}

fn published(text: &[u8]) -> Option<&'static PublishedScript> {
    PUBLISHED
        .iter()
        .find(|published| published.text.as_bytes() == text)
}

/// Refuses a script that `EVALSHA` names. Clients then send its text.
pub(super) fn refuse_sha(replies: &mut Replies) {
    replies.error("NOSCRIPT", "No matching script. Please use EVAL.");
}

/// Refuses any other text than the published ones.
pub(super) fn refuse_text(replies: &mut Replies) {
    replies.error(
        "ERR",
        "this is qiang, which runs no Lua: it knows docs/redis/grab.lua and rollback.lua by their text, to the letter",
    );
}

/// `SCRIPT LOAD text`, `SCRIPT EXISTS sha [sha …]`
pub(super) fn script(args: &[&[u8]], replies: &mut Replies) {
    let subcommand = args[1].to_ascii_uppercase();
    match (&*subcommand, &args[2..]) {
        (b"LOAD", [text]) => match published(text) {
            Some(published) => replies.bulk(published.sha.as_bytes()),
            None => refuse_text(replies),
        },
        (b"EXISTS", shas @ [_, ..]) => {
            replies.array(shas.len());
            for sha in shas {
                replies.number(Script::of_sha(sha).is_some().into());
            }
        }
        _ => replies.error("ERR", "SCRIPT has LOAD text, and EXISTS sha"),
    }
}

/// What follows a script's name in a call: its promotion, and its arguments.
fn parse_call<'a, 'w>(args: &'a [&'w [u8]]) -> Result<(&'w str, &'a [&'w [u8]]), Problem> {
    let wrong = |what: &str| Problem::invalid("keys", what);
    let count = str::from_utf8(args[2]).ok();
    if count.and_then(|count| count.parse().ok()) != Some(KEYS) || args.len() < 3 + KEYS {
        return Err(wrong("must be the script's four"));
    }
    let (keys, arguments) = args[3..].split_at(KEYS);
    let named = |key: &'w [u8]| hash_tag(str::from_utf8(key).ok()?.strip_prefix("C_")?);
    let first = named(keys[0]);
    match first {
        Some(promotion) if keys.iter().all(|key| named(key) == first) => Ok((promotion, arguments)),
        _ => Err(wrong(
            "must be C_{promotion}_S, _P, _I and _R, with the same promotion between the braces",
        )),
    }
}

/// The grab that a call of `grab.lua` means.
///
/// # Errors
/// 400 `invalid_request` naming what is wrong.
pub(super) fn parse_grab(args: &[&[u8]]) -> Result<Grab, Problem> {
    let (promotion, arguments) = parse_call(args)?;
    let wanted = arguments.split_at_checked(GRAB_ARGUMENTS);
    let (about, channel) = match wanted {
        Some((about, [])) => (about, CHANNEL),
        Some((about, [channel] | [channel, TEXT])) => (about, *channel),
        _ => (&[][..], CHANNEL),
    };
    let [order_id, pin, ip, quantity, attempts, per_pin, per_ip] = about else {
        let what = "must be order id, pin, ip, quantity, attempts, units of a pin, units of an ip, and at most a channel and `text`";
        return Err(Problem::invalid("arguments", what));
    };
    let about = GrabFields {
        order_id,
        pin,
        ip,
        channel,
    };
    let item = (promotion.as_bytes(), *quantity);
    Ok(Grab {
        caller_limits: CallerLimits {
            attempts: parse_limit("attempts", attempts)?,
            per_pin: parse_limit("per_pin", per_pin)?,
            per_ip: parse_limit("per_ip", per_ip)?,
        },
        ..parse_grab_fields(&about, [item].into_iter())?
    })
}

/// A limit of the caller's; none where no promotion has as many units.
fn parse_limit(name: &str, arg: &[u8]) -> Result<Option<u32>, Problem> {
    let limit = str::from_utf8(arg).ok();
    let limit: Option<u64> = limit.and_then(|limit| limit.parse().ok());
    let limit = limit.ok_or_else(|| Problem::invalid(name, "must be a whole number"))?;
    Ok(u32::try_from(limit).ok())
}

/// Answers with a script's number, as the call wants it.
pub(super) fn write_number(number: i64, as_text: bool, replies: &mut Replies) {
    if as_text {
        replies.bulk(itoa::Buffer::new().format(number).as_bytes());
    } else {
        replies.number(number);
    }
}

/// Whether a call of `grab.lua` wants a text.
pub(super) fn wants_text(args: &[&[u8]]) -> bool {
    args.get(3 + KEYS + GRAB_ARGUMENTS + 1) == Some(&TEXT)
}

/// The script's number for a refused grab, if it has one for it.
pub(super) fn result_code(problem: &Problem) -> Option<i64> {
    Some(match problem.code() {
        "rate_limited" => -1,
        "pin_limit" | "order_limit" | "unpaid_limit" => -2,
        "ip_limit" => -3,
        "sold_out" => -4,
        "promotion_not_found"
        | "not_started"
        | "ended"
        | "stopped"
        | "deleted"
        | "channel_closed" => -5,
        "order_mismatch" => -6,
        "order_returned" => -7,
        "invalid_request" if problem.field() == "items[0].quantity" => -8,
        _ => return None,
    })
}

/// Answers a call of `rollback.lua`.
pub(super) async fn roll_back(
    args: &[&[u8]],
    session: &Session,
    context: &ServerContext,
    replies: &mut Replies,
) {
    let started = Instant::now();
    let route = Route::OrderCancel("");
    let given_back = async {
        session.check(context, route, &Method::POST)?;
        let (promotion, arguments) = parse_call(args)?;
        let ([order_id] | [order_id, TEXT]) = arguments else {
            let what = "must be the order id, and at most `text`";
            return Err(Problem::invalid("arguments", what));
        };
        let order_id = parse_id_arg("order_id", order_id)?;
        let promotion_id = parse_id_arg("promotion_id", promotion.as_bytes())?;
        cancel_order(order_id, promotion_id, context).await
    };
    let given_back: Result<bool, Problem> = given_back.await;
    let (status, code) = match &given_back {
        Ok(given_back) => {
            let as_text = args.last() == Some(&TEXT);
            write_number((*given_back).into(), as_text, replies);
            (200, "ok")
        }
        Err(problem) => {
            replies.problem(problem);
            (problem.status(), problem.code())
        }
    };
    let took = started.elapsed();
    context.metrics.on_request(route.name(), status, code, took);
}

/// Cancels an order, also in advance; whether it had units to give back.
async fn cancel_order(
    order_id: OrderId,
    promotion_id: PromotionId,
    context: &ServerContext,
) -> Result<bool, Problem> {
    // A cancel that is repeated is answered like the first.
    let known = context.service.get_order(&order_id, None).await;
    if known.is_ok_and(|order| matches!(order.state, OrderState::Returned { .. })) {
        return Ok(false);
    }
    let cancel = CancelOrder {
        order_id,
        reason: ReturnReason::User,
        refund: false,
        promotion_ids: vec![promotion_id],
        promotion_id: None,
    };
    match context
        .service
        .cancel_order(cancel)
        .await
        .map_err(Problem::from)
    {
        // One that was cancelled in advance has no buyer.
        Ok(order) => Ok(order.buyer.is_some()),
        Err(problem) if problem.code() == "promotion_not_found" => Ok(false),
        Err(problem) => Err(problem),
    }
}

#[cfg(test)]
#[path = "script_tests.rs"]
mod tests;
