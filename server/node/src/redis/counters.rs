//! Serves a promotion's counters as the hash `C_<promotion>_<kind>`: `o` is the units offered, `b`
//! the units remaining, and `c` the attempts in the current rate limit window.
//!
//! The published script's key `C_{<promotion>}_S` names the same hash. Many clients put a prefix in
//! front of every key. The prefix is ignored.

use qiang_api::Problem;
use qiang_engine::command::{Code, CommandResult};
use qiang_engine::promotion::{PromotionState, PromotionView};
use qiang_engine::{Answer, Command, PromotionId, Rejection, UnixMs};
use smallvec::SmallVec;

use super::reply::Replies;

/// The fields of the hash.
const FIELDS: [u8; 3] = *b"obc";

/// Maximum number of occurrences of `C_` that are tried as the start of the key. A client's key
/// prefix may itself contain `C_`, so the first is not always right. Each try costs one read.
const KEY_STARTS_MAX: usize = 4;

/// A promotion that a key may name, with its kind if the key has one.
type KeyTarget = (PromotionId, Option<u32>);

/// A read of a counter hash. It holds the promotions that the key may name.
pub(super) struct CounterRead(SmallVec<KeyTarget, 1>);

impl CounterRead {
    pub(super) fn parse(key: &[u8]) -> Result<Self, Problem> {
        // The script's per-pin, per-IP and per-order hashes do not exist in qiang. Return an error,
        // because an empty hash would wrongly suggest that no buyer holds any units.
        let ends = [b"}_P", b"}_I", b"}_R"];
        if ends.iter().any(|end| key.ends_with(*end)) {
            let detail =
                "qiang has no hashes of pins, ips or orders: use GRAB.ORDER or GET /v1/orders";
            return Err(Problem::invalid("key", detail));
        }

        Ok(CounterRead(promotions_of_key(key)))
    }

    /// One read for each promotion that the key may name.
    pub(super) fn commands(&self) -> impl Iterator<Item = Command> {
        self.0.iter().map(|(id, _)| Command::GetPromotion { promotion_id: id.clone() })
    }

    /// The read and the required kind, if the key can name only one promotion.
    pub(super) fn only_command(&self) -> Option<(Command, Option<u32>)> {
        let [(_, kind)] = &self.0[..] else {
            return None;
        };
        Some((self.commands().next()?, *kind))
    }

    /// Takes the results of [`CounterRead::commands`], and returns the first that is not an empty
    /// hash.
    pub(super) fn select(
        &self,
        results: &mut impl Iterator<Item = CommandResult>,
        now: UnixMs,
    ) -> Result<Answer, Problem> {
        let mut selected = None;
        for ((_, kind), result) in self.0.iter().zip(results) {
            let outcome = result.map_err(Problem::from);
            if !matches!(hash_of(outcome.as_ref(), *kind, now), Ok(None)) {
                selected.get_or_insert(outcome);
            }
        }
        selected.unwrap_or_else(|| Err(Rejection::new(Code::PromotionNotFound, None).into()))
    }
}

/// The promotion to show as a hash. Returns `None`, which means an empty hash, if the promotion
/// does not exist, is deleted or does not have the requested `kind`.
pub(super) fn hash_of<'a>(
    outcome: Result<&'a Answer, &Problem>,
    kind: Option<u32>,
    now: UnixMs,
) -> Result<Option<&'a PromotionView>, Problem> {
    match outcome {
        Ok(Answer::Promotion { view, .. }) => {
            let promotion = &view.promotion;
            let is_deleted = promotion.state(now) == PromotionState::Deleted;
            let is_meant = kind.is_none_or(|kind| kind == promotion.terms.kind);
            Ok((is_meant && !is_deleted).then_some(view))
        }
        Ok(_) => Err(Problem::unavailable()),
        Err(problem) if problem.code() == "promotion_not_found" => Ok(None),
        Err(problem) => Err(problem.clone()),
    }
}

/// The fields that a command requests. `None` is a field that the hash does not have.
#[derive(Debug)]
pub(super) enum Fields {
    /// `HGETALL key`
    All,
    /// `HGET key field`
    One(Option<u8>),
    /// `HMGET key field [field …]`
    List(Box<[Option<u8>]>),
}

impl Fields {
    pub(super) fn one(name: &[u8]) -> Self {
        Fields::One(field_of(name))
    }

    pub(super) fn list(names: &[&[u8]]) -> Self {
        Fields::List(names.iter().map(|name| field_of(name)).collect())
    }

    pub(super) fn write(&self, hash: Option<&PromotionView>, replies: &mut Replies) {
        match self {
            Fields::All if hash.is_none() => replies.map(0),
            Fields::All => {
                replies.map(FIELDS.len());
                for field in FIELDS {
                    replies.bulk(&[field]);
                    write_value(hash, Some(field), replies);
                }
            }
            Fields::One(field) => write_value(hash, *field, replies),
            Fields::List(fields) => {
                replies.array(fields.len());
                for field in fields {
                    write_value(hash, *field, replies);
                }
            }
        }
    }
}

fn field_of(name: &[u8]) -> Option<u8> {
    FIELDS.into_iter().find(|field| name == [*field])
}

fn write_value(hash: Option<&PromotionView>, field: Option<u8>, replies: &mut Replies) {
    let number = hash.zip(field).map(|(view, field)| {
        let counters = &view.promotion.counters;
        match field {
            b'o' => counters.original.saturating_add_signed(counters.added),
            b'b' => counters.remaining,
            _ => view.attempts,
        }
    });

    match number {
        Some(number) => replies.bulk(itoa::Buffer::new().format(number).as_bytes()),
        None => replies.null(),
    }
}

/// The promotions that a key may name. There can be several, because a client's prefix may itself
/// contain `C_`.
fn promotions_of_key(key: &[u8]) -> SmallVec<KeyTarget, 1> {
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
    let starts = if key.starts_with("C_") { 1 } else { KEY_STARTS_MAX };
    key.match_indices("C_").take(starts).filter_map(parse).collect()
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
            ("B2C_C_A_0", vec![named("C_A", Some(0)), named("A", Some(0))]),
        ] {
            assert_eq!(promotions_of_key(key.as_bytes())[..], expected, "{key}");
        }
        for other in ["phone", "C_phone", "C_phone_x", "C__0", "C_{}_S", "D_phone_0"] {
            assert_eq!(promotions_of_key(other.as_bytes())[..], [], "{other}");
        }
    }
}
