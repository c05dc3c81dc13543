//! Recognises the published scripts, `docs/redis/grab.lua` and `rollback.lua`, and parses their
//! calls. No Lua runs here: the node implements both natively, with the same replies as Redis.
//!
//! Invariant: a published script never changes, because clients call it by its SHA-1. A new version
//! is added as another script.

use std::sync::LazyLock;

use qiang_api::Problem;
use qiang_api::request::channels::DeclaredChannels;
use qiang_api::request::grab_body::{GrabFields, parse_grab_fields};
use qiang_api::request::keys::KeysBody;
use qiang_engine::command::{CallerLimits, Grab};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::counters::tagged_promotion;
use super::reply::Replies;

/// The number of Redis keys that each script takes. One key holds the sale's counters. The other
/// three hold the units per pin (buyer account), per IP address and per order.
const KEYS: usize = 4;

/// The default channel. Clients that were written for Redis pass none.
const CHANNEL: &[u8] = b"app";

/// An optional last argument that requests the result as a string.
pub(super) const TEXT: &[u8] = b"text";

/// The number of required arguments of `grab.lua`.
const GRAB_ARGUMENTS: usize = 7;

/// One of the two published scripts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Script {
    Grab,
    Rollback,
}

/// One form of a script's source, and its SHA-1.
struct PublishedScript {
    script: Script,
    text: String,
    sha: String,
}

/// Every accepted variant of the two scripts. Editors, Git and shells can alter a file, which
/// changes its SHA-1. The variants differ in the byte-order mark, in LF or CRLF line ends, and in
/// the final line end. The unmodified form comes first.
static PUBLISHED: LazyLock<Vec<PublishedScript>> = LazyLock::new(|| {
    let files = [
        (Script::Grab, include_str!("../../../../docs/redis/grab.lua")),
        (Script::Rollback, include_str!("../../../../docs/redis/rollback.lua")),
    ];
    // A shell strips only the LF of a final CRLF.
    let line_ends = [("\n", "\n"), ("\n", ""), ("\r\n", "\r\n"), ("\r\n", "\r"), ("\r\n", "")];

    let mut published = Vec::new();
    for mark in ["", "\u{feff}"] {
        for (line_end, last) in line_ends {
            published.extend(files.map(|(script, file)| {
                let text = [mark, &file.trim_end().replace('\n', line_end), last].concat();
                let sha = sha_of(&text);
                PublishedScript { script, text, sha }
            }));
        }
    }
    published
});

fn sha_of(text: &str) -> String {
    hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, text.as_bytes()))
}

impl Script {
    /// The script with this SHA-1, as passed to `EVALSHA`.
    pub(super) fn of_sha(sha: &[u8]) -> Option<Script> {
        let has_sha =
            |published: &&PublishedScript| published.sha.as_bytes().eq_ignore_ascii_case(sha);
        PUBLISHED.iter().find(has_sha).map(|published| published.script)
    }

    /// The script with this source, as passed to `EVAL`.
    pub(super) fn of_text(text: &[u8]) -> Option<Script> {
        published(text).map(|published| published.script)
    }
}

fn published(text: &[u8]) -> Option<&'static PublishedScript> {
    PUBLISHED.iter().find(|published| published.text.as_bytes() == text)
}

/// Rejects an unknown SHA-1. Clients then send the script's source.
pub(super) fn refuse_sha(replies: &mut Replies) {
    replies.error("NOSCRIPT", "No matching script. Please use EVAL.");
}

/// Rejects a script that is not one of the published ones.
pub(super) fn refuse_text(replies: &mut Replies) {
    replies.error(
        "ERR",
        "this is qiang, which has no Lua interpreter: it accepts only unmodified copies of docs/redis/grab.lua and rollback.lua",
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
        _ => replies.error("ERR", "SCRIPT supports only LOAD script and EXISTS sha"),
    }
}

/// Parses a script call. Returns the promotion that its keys name, and the script's arguments.
pub(super) fn parse_call<'a, 'w>(
    args: &'a [&'w [u8]],
) -> Result<(&'w str, &'a [&'w [u8]]), Problem> {
    let invalid_keys = |detail: &str| Problem::invalid("keys", detail);
    let count = str::from_utf8(args[2]).ok();
    if count.and_then(|count| count.parse().ok()) != Some(KEYS) || args.len() < 3 + KEYS {
        return Err(invalid_keys("the script takes exactly four keys"));
    }

    let (keys, arguments) = args[3..].split_at(KEYS);
    let promotion_of = |key: &'w [u8]| tagged_promotion(str::from_utf8(key).ok()?);
    let first = promotion_of(keys[0]);
    match first {
        Some(promotion) if keys.iter().all(|key| promotion_of(key) == first) => {
            Ok((promotion, arguments))
        }
        _ => Err(invalid_keys(
            "must be C_{promotion}_S, _P, _I and _R, with the same promotion between the braces",
        )),
    }
}

/// Parses a call of `grab.lua`.
///
/// # Errors
/// `invalid_request`, naming the invalid argument.
pub(super) fn parse_grab(args: &[&[u8]], declared: &dyn DeclaredChannels) -> Result<Grab, Problem> {
    let (promotion, arguments) = parse_call(args)?;

    let (required, channel) = match arguments.split_at_checked(GRAB_ARGUMENTS) {
        Some((required, [])) => (required, CHANNEL),
        Some((required, [channel] | [channel, TEXT])) => (required, *channel),
        _ => (&[][..], CHANNEL),
    };
    let [order_id, pin, ip, quantity, attempts, per_pin, per_ip] = required else {
        let detail = "must be order id, pin, ip, quantity, attempts, units per pin and units per ip, optionally followed by a channel and `text`";
        return Err(Problem::invalid("arguments", detail));
    };

    let fields = GrabFields { order_id, pin, ip, channel, wait: false, keys: KeysBody::default() };
    let item = (promotion.as_bytes(), *quantity);
    Ok(Grab {
        caller_limits: CallerLimits {
            attempts: parse_limit("attempts", attempts)?,
            per_pin: parse_limit("per_pin", per_pin)?,
            per_ip: parse_limit("per_ip", per_ip)?,
        },
        ..parse_grab_fields(fields, [item].into_iter(), declared)?
    })
}

/// Parses a limit. A value above any possible quantity means no limit.
fn parse_limit(name: &str, arg: &[u8]) -> Result<Option<u32>, Problem> {
    let limit: u64 = str::from_utf8(arg)
        .ok()
        .and_then(|limit| limit.parse().ok())
        .ok_or_else(|| Problem::invalid(name, "must be a whole number"))?;
    Ok(u32::try_from(limit).ok())
}

/// Writes a script's result as an integer or as a string.
pub(super) fn write_number(number: i64, as_text: bool, replies: &mut Replies) {
    if as_text {
        replies.bulk(itoa::Buffer::new().format(number).as_bytes());
    } else {
        replies.number(number);
    }
}

/// Whether a call of `grab.lua` requests its result as a string.
pub(super) fn wants_text(args: &[&[u8]]) -> bool {
    args.get(3 + KEYS + GRAB_ARGUMENTS + 1) == Some(&TEXT)
}

/// The number that `grab.lua` returns for this rejection. `None` if the script has no number for
/// it.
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
        | "channel_closed"
        | "draw_pending" => -5,
        "order_mismatch" => -6,
        "order_returned" => -7,
        "invalid_request" if problem.field() == "items[0].quantity" => -8,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(call: &str) -> Result<Grab, Problem> {
        let args: Vec<&[u8]> = call.split(' ').map(str::as_bytes).collect();
        parse_grab(&args, &Vec::new())
    }

    #[test]
    fn a_published_text_is_never_changed() {
        let shas = [
            "7e05b9600d104d9d52aaf65071004c1ab8e0b92f",
            "04bf56755da7d49abfa6261a437c2b3295ad0170",
        ];
        let published: Vec<&str> = PUBLISHED.iter().map(|found| &*found.sha).collect();
        assert_eq!(published[..2], shas);
        for published in &*PUBLISHED {
            assert_eq!(Script::of_text(published.text.as_bytes()), Some(published.script));
        }
        assert_eq!(Script::of_text(b"return 1"), None);
    }

    #[test]
    fn a_call_names_its_promotion_in_every_key() {
        let keys = "C_{red}_S C_{red}_P C_{red}_I C_{red}_R";
        let call = format!("EVALSHA x 4 {keys} o-1 alice 203.0.113.9 2 100 3 9999999999");
        let grab = parsed(&call).unwrap();
        let item = &grab.items[0];
        assert_eq!((item.promotion_id.as_str(), item.quantity), ("red", 2));
        let caller_limits = CallerLimits { attempts: Some(100), per_pin: Some(3), per_ip: None };
        assert_eq!(grab.caller_limits, caller_limits);
        assert_eq!(grab.channel.as_str(), "app");
        for more in ["qq", "qq text"] {
            let grab = parsed(&format!("{call} {more}")).unwrap();
            assert_eq!(grab.channel.as_str(), "qq");
        }
        for (field, wrong) in [
            ("keys", call.replace("C_{red}_I", "C_{blue}_I")),
            ("keys", call.replace(" 4 ", " 3 ")),
            ("keys", "EVALSHA x 4 C_{red}_S".to_owned()),
            ("arguments", call.replace(" 9999999999", "")),
            ("per_pin", call.replace(" 3 ", " many ")),
            ("arguments", format!("{call} app json")),
            ("channel", format!("{call} fax")),
        ] {
            assert_eq!(parsed(&wrong).unwrap_err().field(), field, "{wrong}");
        }
        let none = parsed(&call.replace("9 2 ", "9 0 ")).unwrap_err();
        assert_eq!(result_code(&none), Some(-8));
    }
}
