//! The flags of `qiang promo create` and `update`, and the request bodies built from them.
//!
//! Invariant: a body contains only the given flags, plus the terms copied by `--like`.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Command, Id};
use jiff::Timestamp;
use qiang_api::fields::Field;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::print_stderr;
use qiang_engine::PromotionId;
use qiang_engine::limits::SKUS_MAX;
use qiang_sheets::cell::time::time_of;
use qiang_sheets::cell::{COMMAS, currency, ids, money};
use qiang_sheets::warnings::{DURATIONS, PLAUSIBLE_MS_MIN};
use serde_json::{Value, json};

use super::field_flags::FieldFlags;
use crate::cli::values::read_json;

/// The flags that `create` and `update` share, apart from the generated `FieldFlags`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("prices").multiple(true)
    .args(["price", "original_price"]))]
#[command(group = ArgGroup::new("rates").multiple(true)
    .args(["rate_attempts", "rate_per_pin", "rate_per_ip"]))]
pub(super) struct TermsArgs {
    /// Several SKUs, separated by commas or semicolons, ASCII or Chinese
    #[arg(long, value_name = "SKU_IDS", conflicts_with = "sku_ids")]
    skus: Option<String>,
    /// Remove all SKUs
    #[arg(long, conflicts_with_all = ["sku_ids", "skus"])]
    no_skus: bool,
    /// Remove all pools
    #[arg(long, conflicts_with = "pools")]
    no_pools: bool,
    /// Price while the promotion is active, such as 39.90
    #[arg(long, value_name = "AMOUNT")]
    price: Option<String>,
    /// Price outside the promotion; without it, the promotion has one price
    #[arg(long, value_name = "AMOUNT")]
    original_price: Option<String>,
    /// ISO 4217 currency code; needed unless the price names one, or the promotion has one
    #[arg(long, value_name = "CODE", requires = "prices", value_parser = currency::code)]
    currency: Option<String>,
}

/// The arguments that conflict with `--file`: all other arguments of `promo create`. clap's
/// `exclusive` is not used, because it also rejects the common options, even from the environment.
fn in_the_file() -> Vec<Id> {
    let command = FieldFlags::<true>::augment_args(Command::new("create"));
    let command = TermsArgs::augment_args(command);
    command
        .get_arguments()
        .map(|arg| arg.get_id().clone())
        .chain(["promotion", "like"].map(Id::from))
        .collect()
}

/// A new promotion.
#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// The promotion
    #[arg(value_name = "PROMOTION_ID", required_unless_present = "file")]
    promotion: Option<PromotionId>,
    /// Duplicate this promotion, except where other flags override its terms; the end and the draw
    /// move with the start
    #[arg(long, value_name = "PROMOTION_ID")]
    pub(super) like: Option<PromotionId>,
    #[command(flatten)]
    fields: FieldFlags<true>,
    #[command(flatten)]
    terms: TermsArgs,
    /// Read the promotion from this JSON file, in the format of `POST /v1/promotions`; - for stdin
    #[arg(long, value_name = "FILE", conflicts_with_all = in_the_file())]
    file: Option<PathBuf>,
}

/// A change of a promotion.
#[derive(Debug, Args)]
pub(crate) struct UpdateArgs {
    /// The promotion
    #[arg(value_name = "PROMOTION_ID")]
    pub(super) promotion: PromotionId,
    /// Adjust the stock by this many units; a negative number removes at most those that remain
    ///
    /// Set added units aside in your shop first.
    #[arg(long, value_name = "UNITS", allow_negative_numbers = true)]
    add_quantity: Option<i64>,
    #[command(flatten)]
    fields: FieldFlags<false>,
    /// Remove the end time
    #[arg(long, conflicts_with = "ends_at")]
    no_end: bool,
    /// Apply the change only if the promotion has this version, so a retry cannot apply it twice
    ///
    /// Without it, --add-quantity uses the current version.
    #[arg(long, value_name = "VERSION")]
    expected_version: Option<u64>,
    #[command(flatten)]
    pub(super) terms: TermsArgs,
}

impl TermsArgs {
    /// Whether the current price may be needed to fill in an omitted price or currency.
    pub(super) fn needs_current_price(&self) -> bool {
        self.price.is_some() || self.original_price.is_some()
    }

    /// Builds the price fields from the flags. An omitted price keeps its value from `before`.
    /// However, if both prices were equal, an omitted original price is set to the new sale price.
    pub(super) fn price(&self, before: &Value) -> Result<Option<Value>, Failure> {
        if !self.needs_current_price() {
            return Ok(None);
        }

        let current = before["currency"].as_str();
        let named = [&self.price, &self.original_price]
            .into_iter()
            .find_map(|amount| money::currency_in(amount.as_deref()?, current));
        let Some(currency) = self.currency.as_deref().or(named).or(current) else {
            let reason = "the price has no currency: add --currency with a code such as USD";
            return Err(Failure::Usage(reason.to_owned()));
        };

        if current != Some(currency) {
            currency::check_new(currency)
                .map_err(|fault| Failure::Usage(format!("--currency: {fault}")))?;
        }

        let cents = |flag: &str, amount: Option<&str>| {
            let wrong = |text, fault| Failure::Usage(format!("{flag} {text}: {fault}"));
            let parse = |text| money::cents(text, currency).map_err(|why| wrong(text, why));
            amount.map(parse).transpose()
        };
        let amounts = [
            cents("--price", self.price.as_deref())?,
            cents("--original-price", self.original_price.as_deref())?,
        ];

        let is_same_currency = before["currency"] == currency;
        let had_one_price = before["original_cents"] == before["promotion_cents"];
        let missing = match amounts {
            [None, _] if !is_same_currency => Some(("sale", "--price")),
            [_, None] if !is_same_currency && !had_one_price => {
                Some(("original", "--original-price"))
            }
            _ => None,
        };
        if let Some((kind, flag)) = missing {
            let reason = format!("the promotion has no {kind} price in this currency: add {flag}");
            return Err(Failure::Usage(reason));
        }

        let [sale, original] = amounts;
        let mut price = json!({"currency": currency});
        if let Some(cents) = sale {
            price["promotion_cents"] = json!(cents);
        }
        let original = if had_one_price { original.or(sale) } else { original };
        if let Some(cents) = original {
            price["original_cents"] = json!(cents);
        }
        Ok(Some(price))
    }

    /// Builds a request body from these flags and `fields`, the values of the `FieldFlags`.
    /// `before` is the promotion that is changed or copied, or null.
    fn body(&self, fields: &Value, before: &Value) -> Result<Value, Failure> {
        warn_of_slips(fields);
        let mut body = fields.clone();

        let skus = ids(self.skus.as_deref().unwrap_or_default(), SKUS_MAX)
            .map_err(|fault| Failure::Usage(format!("--skus: {fault}")))?;
        if self.no_skus || !skus.is_empty() {
            body["sku_ids"] = skus.into();
        }
        if self.no_pools {
            body["pools"] = json!([]);
        }

        if let Some(price) = self.price(&before["price"])? {
            body["price"] = price;
        }
        Ok(body)
    }
}

/// Warns of values that are valid, but probably not what the user meant.
fn warn_of_slips(fields: &Value) {
    let skus = Field::Skus.get(fields).as_array().into_iter().flatten();
    for sku in skus.filter_map(Value::as_str).filter(|sku| sku.contains(COMMAS)) {
        print_stderr(format_args!("warning: --sku {sku:?} is one SKU; --skus takes several"));
    }

    for field in DURATIONS {
        let ms = field.get(fields).as_u64().filter(|ms| *ms < PLAUSIBLE_MS_MIN);
        if let (Some(ms), Some(flag)) = (ms, field.spec().flag) {
            print_stderr(format_args!(
                "warning: --{} is only {ms} milliseconds; if you mean minutes, write {ms}m",
                flag.long
            ));
        }
    }
}

impl CreateArgs {
    /// Builds the request body. `model` is the promotion named by `--like`, or null.
    pub(super) fn body(&self, model: &Value) -> Result<Value, Failure> {
        if let Some(file) = &self.file {
            return read_json(file);
        }
        let mut body = self.terms.body(&self.fields.0, model)?;
        body["promotion_id"] = json!(self.promotion);
        Ok(merged(duplicate(model, &body["starts_at"]), &body))
    }
}

/// Copies the terms of `model`. If `start` is set, the end and the draw move with the start.
fn duplicate(model: &Value, start: &Value) -> Value {
    let mut copy: Value = Field::ALL
        .iter()
        .map(|field| field.spec().path)
        .filter_map(|path| path.split('.').next())
        .filter_map(|name| Some((name, model.get(name)?.clone())))
        .collect();

    let began = time_of(&model["starts_at"]).or_else(|| time_of(&model["created_at"]));
    let moved = |time: &Value| {
        let after_start = time_of(time)?.duration_since(began?);
        let moved = time_of(start)?.checked_add(after_start).ok()?;
        Some(json!(format!("{moved:.3}")))
    };

    if let Some(end) = moved(&model["ends_at"]) {
        copy["ends_at"] = end;
    }

    // Copy only the draw's time, so that the new promotion gets its own seed.
    if let Some(at) = model["draw"].get("at") {
        copy["draw"] = json!({"at": moved(at).unwrap_or_else(|| at.clone())});
    }
    copy
}

/// Merges the fields of `change` into `base`, recursively.
pub(super) fn merged(mut base: Value, change: &Value) -> Value {
    let (true, Some(members)) = (base.is_object(), change.as_object()) else {
        return change.clone();
    };
    for (name, value) in members {
        base[name] = merged(base[name].take(), value);
    }
    base
}

impl UpdateArgs {
    pub(super) fn ends_in_the_past(&self) -> bool {
        time_of(Field::End.get(&self.fields.0)).is_some_and(|end| end <= Timestamp::now())
    }

    /// Builds a merge patch with only the given fields, so that the other limits keep their values.
    pub(super) fn body(&self, before: &Value) -> Result<Value, Failure> {
        let mut body = self.terms.body(&self.fields.0, before)?;
        if let Some(units) = self.add_quantity {
            body["add_quantity"] = units.into();
        }
        if self.no_end {
            body["ends_at"] = Value::Null;
        }

        if body == json!({}) {
            let help = "nothing to change: name at least one of the flags that `qiang promo update --help` lists";
            return Err(Failure::Usage(help.to_owned()));
        }

        if let Some(version) = self.expected_version {
            body["expected_version"] = json!(version);
        }
        Ok(body)
    }
}

#[cfg(test)]
mod tests;
