//! Parsers for structured argument values (items, keys, times), and the confirmation prompt.
//!
//! Invariant: a value whose syntax the node would reject is rejected here first. Invalid ids get
//! the same message as on the node.

use std::io::{BufRead, IsTerminal, Read, Write};
use std::str::FromStr;

use jiff::fmt::temporal::Pieces;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use qiang_api::units::with_units;
use qiang_consumers::program::Failure;
use qiang_engine::{PromotionId, SkuId, UnixMs};
use qiang_sheets::cell::time::{moment, written};
use qiang_sheets::file::decode;
use serde_json::{Value, json};

/// Units of a promotion, written `A:2`, or `A` for one unit. Ids may contain colons, so the last
/// colon is the separator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ItemArg {
    promotion_id: PromotionId,
    quantity: u64,
}

impl ItemArg {
    /// The item in the API's JSON format.
    pub(crate) fn to_json(&self) -> Value {
        json!({"promotion_id": self.promotion_id.as_str(), "quantity": self.quantity})
    }
}

impl FromStr for ItemArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (id, quantity) = match text.rsplit_once(':') {
            Some((id, quantity)) => {
                let quantity = quantity.parse().map_err(|_| {
                    format!("{quantity:?} is not a valid quantity: write PROMOTION:QUANTITY, such as A:2")
                })?;
                (id, quantity)
            }
            None => (text, 1),
        };

        let promotion_id =
            PromotionId::new(id).map_err(|error| format!("the promotion id {error}"))?;
        if quantity == 0 {
            return Err("the quantity must be at least 1".to_owned());
        }
        Ok(Self { promotion_id, quantity })
    }
}

/// What the buyer was shown for an item, written `A:39800:CNY`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TotalArg {
    promotion_id: PromotionId,
    cents: u64,
    currency: String,
}

impl TotalArg {
    /// The items in the API's JSON format, with their totals.
    pub(crate) fn with_items(totals: &[Self], items: &[ItemArg]) -> Result<Value, Failure> {
        let mut items: Vec<Value> = items.iter().map(ItemArg::to_json).collect();
        for total in totals {
            let id = total.promotion_id.as_str();
            let is_open =
                |item: &&mut Value| item["promotion_id"] == id && item["currency"].is_null();
            let item = items.iter_mut().find(is_open).ok_or_else(|| {
                Failure::Usage(format!("--total {id}: there is no item for this total"))
            })?;
            item["total_cents"] = json!(total.cents);
            item["currency"] = json!(total.currency);
        }
        Ok(items.into())
    }
}

impl FromStr for TotalArg {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut parts = text.rsplitn(3, ':');
        let mut read = || {
            Some(TotalArg {
                currency: parts.next()?.to_owned(),
                cents: parts.next()?.parse().ok()?,
                promotion_id: parts.next()?.parse().ok()?,
            })
        };
        read().ok_or("write PROMOTION:CENTS:CURRENCY, such as A:39800:CNY")
    }
}

/// A SKU of an item, written `A:red-shirt`. Both ids may contain colons, so only the items show
/// where the promotion's id ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SkuArg(String);

impl SkuArg {
    /// Adds the SKU to its item among `items`, which are in the API's JSON format. If several
    /// promotions fit, the longest id wins.
    pub(crate) fn add_to(&self, items: &mut Value) -> Result<(), Failure> {
        let text = &self.0;
        let invalid = |why: &str| Failure::Usage(format!("--sku {text}: {why}"));

        let fitting = items.as_array_mut().into_iter().flatten().filter_map(|item| {
            let sku = text.strip_prefix(item["promotion_id"].as_str()?)?.strip_prefix(':')?;
            Some((item, sku))
        });
        let (item, sku) = fitting
            .min_by_key(|(_, sku)| sku.len())
            .ok_or_else(|| invalid("there is no item for this SKU"))?;
        SkuId::new(sku).map_err(|error| invalid(&format!("the SKU {error}")))?;

        match item["sku_ids"].as_array_mut() {
            Some(skus) => skus.push(json!(sku)),
            None => item["sku_ids"] = json!([sku]),
        }
        Ok(())
    }
}

impl FromStr for SkuArg {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if !text.contains(':') {
            return Err("write PROMOTION:SKU, such as A:red-shirt");
        }
        Ok(Self(text.to_owned()))
    }
}

/// Units that an order keeps of a promotion, written `A:1`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KeptArg(pub(crate) PromotionId, pub(crate) u32);

impl FromStr for KeptArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (id, units) = text
            .rsplit_once(':')
            .and_then(|(id, units)| Some((id, units.parse().ok()?)))
            .ok_or("write PROMOTION:UNITS, such as A:0 to keep none of it")?;
        let id = PromotionId::new(id).map_err(|error| format!("the promotion id {error}"))?;
        Ok(Self(id, units))
    }
}

impl KeptArg {
    /// The item in the API's JSON format.
    pub(crate) fn to_json(&self) -> Value {
        json!({"promotion_id": self.0.as_str(), "quantity": self.1})
    }
}

/// A key of a buyer, written `card=4111…`. The value may contain `=`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KeyArg(String, String);

impl KeyArg {
    /// The keys in the API's JSON format, or `None` if there are none.
    pub(crate) fn to_json(keys: &[KeyArg]) -> Result<Option<Value>, Failure> {
        let mut object = serde_json::Map::new();
        for KeyArg(name, value) in keys {
            if object.insert(name.clone(), json!(value)).is_some() {
                return Err(Failure::Usage(format!("--key {name} is given twice")));
            }
        }
        Ok((!object.is_empty()).then_some(Value::Object(object)))
    }
}

impl FromStr for KeyArg {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, value) = text.split_once('=').ok_or("write NAME=VALUE, such as device=d-17")?;
        Ok(Self(name.to_owned(), value.to_owned()))
    }
}

/// A time: RFC 3339, or `+10m` for that long from now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimeArg(Timestamp);

impl TimeArg {
    /// The time in the API's JSON format.
    pub(crate) fn to_json(self) -> Value {
        Value::String(format!("{:.3}", self.0))
    }

    /// The time in milliseconds. A time before 1970 counts as 0.
    pub(crate) fn unix_ms(self) -> UnixMs {
        UnixMs(u64::try_from(self.0.as_millisecond()).unwrap_or_default())
    }

    fn parse(text: &str, now: Timestamp) -> Result<Self, String> {
        let parsed = match text.strip_prefix('+') {
            Some(later) => with_units(later).and_then(|later| now.checked_add(later)),
            None => text.parse(),
        };

        // jiff accepts offsets of up to 26 hours, so check the range here.
        let offset = Pieces::parse(text).ok().and_then(|pieces| pieces.to_numeric_offset());
        let exists = offset.is_none_or(|offset| offset.seconds().abs() < 24 * 3600);
        match parsed {
            Ok(time) if exists => Ok(Self(time)),
            _ => Err(Self::advice(text)),
        }
    }

    /// The error message for an invalid time. It suggests a valid one with the local UTC offset.
    fn advice(text: &str) -> String {
        let zone = TimeZone::system();
        let Ok(meant) = moment(text, &zone) else {
            let example = ZonedDateTime::now().strftime("%FT20:00:00%:z").to_string();
            return format!("write a time such as {example}, or +10m for ten minutes from now");
        };
        let meant = written(meant, &zone);
        format!(
            "a time needs the offset of its time zone, as in RFC 3339: for the local time zone, write {meant}"
        )
    }
}

impl FromStr for TimeArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text, Timestamp::now())
    }
}

/// Asks for confirmation before irreversible actions.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Prompt {
    /// `--yes`: skip all prompts.
    pub yes: bool,
}

impl Prompt {
    /// Whether the session is interactive: stdin, stdout and stderr are terminals, and `--yes` was
    /// not given.
    pub(crate) fn has_person(self) -> bool {
        !self.yes
            && std::io::stdin().is_terminal()
            && std::io::stdout().is_terminal()
            && std::io::stderr().is_terminal()
    }

    /// Asks for confirmation unless `--yes` was given. Fails if stdin is not a terminal.
    pub(crate) fn confirm(self, question: &str) -> Result<(), Failure> {
        if self.yes {
            return Ok(());
        }

        if !std::io::stdin().is_terminal() {
            return Err(Failure::Usage(format!(
                "{question} Cannot prompt without a terminal: add --yes to confirm"
            )));
        }

        let mut stderr = std::io::stderr();
        // Ignore write errors on stderr; the answer is still read from stdin and defaults to no.
        let _ = write!(stderr, "{question} [y/N] ");
        let _ = stderr.flush();

        let mut response = String::new();
        std::io::stdin().lock().read_line(&mut response)?;
        match response.trim() {
            "y" | "Y" | "yes" => Ok(()),
            _ => Err(Failure::Usage("not done: the answer was not yes".to_owned())),
        }
    }
}

/// Reads a JSON document from a file, or from stdin for `-`.
pub(crate) fn read_json(path: &std::path::Path) -> Result<Value, Failure> {
    let (name, bytes) = if path.as_os_str() == "-" {
        let mut bytes = Vec::new();
        let read = std::io::stdin().read_to_end(&mut bytes);
        ("stdin".to_owned(), read.map(|_| bytes))
    } else {
        (path.display().to_string(), std::fs::read(path))
    };

    let bytes = bytes.map_err(|error| Failure::Usage(format!("cannot read {name}: {error}")))?;
    let text = decode(&bytes)
        .map_err(|_| Failure::Usage(format!("{name} is not JSON: it is not text in UTF-8")))?;
    serde_json::from_str(&text)
        .map_err(|error| Failure::Usage(format!("{name} is not JSON: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_is_a_promotion_and_a_quantity() {
        let item = |text: &str| text.parse::<ItemArg>().map(|item| item.to_json());
        assert_eq!(item("A:2"), Ok(json!({"promotion_id": "A", "quantity": 2})));
        assert_eq!(item("A"), Ok(json!({"promotion_id": "A", "quantity": 1})));
        assert_eq!(item("shop:A:3"), Ok(json!({"promotion_id": "shop:A", "quantity": 3})));
        for wrong in ["", ":1", "A:", "A:x", "A:-1", "A:0", " A:1", "A:1.5"] {
            assert!(item(wrong).is_err(), "{wrong:?} was accepted");
        }
    }

    #[test]
    fn a_sku_joins_its_item_although_both_ids_have_colons() {
        let mut items = json!([{"promotion_id": "shop"}, {"promotion_id": "shop:A"}]);
        for text in ["shop:A:red:M", "shop:AB", "shop:A:blue"] {
            text.parse::<SkuArg>().unwrap().add_to(&mut items).unwrap();
        }

        let expected = json!([
            {"promotion_id": "shop", "sku_ids": ["AB"]},
            {"promotion_id": "shop:A", "sku_ids": ["red:M", "blue"]}
        ]);
        assert_eq!(items, expected);
    }

    #[test]
    fn an_order_may_keep_nothing_of_an_item() {
        let kept = |text: &str| text.parse::<KeptArg>().map(|kept| (kept.0.to_string(), kept.1));
        assert_eq!(kept("shop:A:0"), Ok(("shop:A".to_owned(), 0)));
        for wrong in ["A", "A:", ":0", "A:-1", "A:all"] {
            assert!(kept(wrong).is_err(), "{wrong:?} was accepted");
        }
    }

    #[test]
    fn a_time_is_absolute_or_counted_from_now() {
        let now: Timestamp = "2026-06-18T00:00:00Z".parse().unwrap();
        let time = |text: &str| TimeArg::parse(text, now).map(TimeArg::to_json);
        assert_eq!(time("2026-06-18T08:00:00+08:00"), Ok(json!("2026-06-18T00:00:00.000Z")));
        assert_eq!(time("+10m"), Ok(json!("2026-06-18T00:10:00.000Z")));
        assert_eq!(time("+1d"), Ok(json!("2026-06-19T00:00:00.000Z")));
        assert_eq!(time("+1h30m"), Ok(json!("2026-06-18T01:30:00.000Z")));
        for wrong in [
            "",
            "+",
            "+ten",
            "soon",
            "2026-06-18",
            "2026-13-01T00:00:00Z",
            "2026-06-18T00:00:00+25:00",
        ] {
            assert!(time(wrong).is_err(), "{wrong:?} was accepted");
        }
    }
}
