//! Human-readable output of a promotion: formatted prices, local and relative times, and the
//! confirmation prompt for likely mistakes.
//!
//! Invariant: nothing here changes what `-o json` prints.

use std::fmt::Display;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use qiang_api::reply::money_json::{RevenueJson, TotalJson};
use qiang_api::reply::pool_warning::PoolWarning;
use qiang_api::reply::promotion_view::{ObstacleJson, PromotionJson};
use qiang_api::reply::time::Time;
use qiang_consumers::client::Received;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{cell, print_stderr, printable};
use qiang_sheets::cell::time::{time_of, written};
use qiang_sheets::changes::Effect;
use qiang_sheets::warnings::Warning;
use serde::Deserialize;
use serde_json::{Value, json};

use super::terms::merged;
use crate::cli::cells::{money_cell, shown};
use crate::cli::output::Output;
use crate::cli::values::Prompt;

/// The fields of a promotion in display order.
const MEMBERS: [&str; 36] = [
    "promotion_id",
    "title",
    "state",
    "buyable",
    "reason",
    "original",
    "remaining",
    "available",
    "waiting",
    "granted",
    "confirmed",
    "returned",
    "revenue",
    "attempts",
    "starts_at",
    "ends_at",
    "called_off_at",
    "waiting_list",
    "draw",
    "pools",
    "limits",
    "rate",
    "payment_timeout_ms",
    "channels",
    "price",
    "price_state",
    "current_price",
    "kind",
    "sku_ids",
    "quantity",
    "imported_quantity",
    "added",
    "held",
    "created_at",
    "shard",
    "version",
];

/// Prints a promotion, one field per line.
pub(super) fn print(
    Received { view, mut json }: Received<PromotionJson<'_>>,
    out: &mut Output,
) -> Result<(), Failure> {
    let terms = &view.terms;
    json["starts_at"] = when(terms.starts_at.map(Time::timestamp)).into();
    json["ends_at"] = when(terms.ends_at.map(Time::timestamp)).into();
    json["created_at"] = when(Some(view.created_at.timestamp())).into();
    if let Some(draw) = &terms.draw {
        json["draw"]["at"] = when(Some(draw.at.timestamp())).into();
    }

    if let Some(at) = view.called_off_at {
        json["called_off_at"] = when(Some(at.timestamp())).into();
    }
    if let Some(buying) = view.buying.as_ref().filter(|buying| !buying.buyable) {
        let obstacles: Vec<String> = buying.obstacles.iter().map(obstacle).collect();
        json["reason"] = obstacles.join(", ").into();
    }

    json["revenue"] = revenue(&view.revenue, paid_and_refunded).into();
    json["current_price"] = Value::Null;
    if let Some(price) = &terms.price {
        let money = |cents| money_cell(cents, &price.currency);
        json["current_price"] = view.current_price_cents.map(money).into();
        json["price"] = json!({"original": money(price.original_cents), "promotion": money(price.promotion_cents)});
    }

    if let Some(fields) = json.as_object_mut() {
        fields.remove("revenue_incomplete");
        fields.remove("current_price_cents");
        fields.remove("obstacles");
        fields.remove("warnings");
        fields.remove("pool_warnings");
    }

    out.members(&json, &MEMBERS)
}

/// Formats an obstacle, such as `stopped (pool hall)`.
fn obstacle(ObstacleJson { code, pool, .. }: &ObstacleJson<'_>) -> String {
    match pool {
        Some(pool) => format!("{code} (pool {pool})"),
        None => code.to_string(),
    }
}

/// The text of a code in `warnings`.
pub(super) fn warning_text(code: &Value) -> String {
    match serde_json::from_value::<Warning>(code.clone()) {
        Ok(warning) => warning.to_string(),
        // A newer node may know more codes.
        Err(_) => format!("has the warning {}", cell(code)),
    }
}

/// Prints the node's warnings about a promotion that was just written, on stderr. A promotion
/// without an end is valid for programs, so only the command line warns of it, if it `sets_end`.
pub(super) fn print_warnings(written: &Value, sets_end: bool) {
    let codes = written["warnings"].as_array().into_iter().flatten();

    let has_no_end = sets_end && written["ends_at"].is_null();
    let no_end = has_no_end.then(|| "has no end: set one with --ends-at".to_owned());
    let id = cell(&written["promotion_id"]);
    for text in codes.map(warning_text).chain(no_end) {
        print_warning(&id, text);
    }

    for warning in Vec::<PoolWarning>::deserialize(&written["pool_warnings"]).unwrap_or_default() {
        print_warning(&id, warning);
    }
}

/// Prints a warning about the promotion `id`, on stderr.
pub(super) fn print_warning(id: &str, warning: impl Display) {
    print_stderr(printable(&format!("warning: promotion {id} {warning}")));
}

/// Formats minor units in the currency of a request's `price`.
pub(super) fn money(cents: &Value, price: &Value) -> String {
    let text = |cents| money_cell(cents, &cell(&price["currency"]));
    cents.as_u64().map_or_else(|| cell(cents), text)
}

/// Formats the revenue in each currency with `format`, and says whether payments may be missing.
pub(super) fn revenue(json: &RevenueJson<'_>, format: fn(&TotalJson<'_>) -> String) -> String {
    let totals: Vec<String> = json.revenue.iter().map(format).collect();
    let note = if json.revenue_incomplete { " (incomplete)" } else { "" };
    shown(totals.join(" + ")) + note
}

/// Formats the payments minus the refunds in one currency.
pub(super) fn net(total: &TotalJson<'_>) -> String {
    let cents = total.paid_cents.saturating_sub(total.refunded_cents);
    money_cell(cents, &total.currency)
}

/// Formats one currency, such as `500.00 CNY (600.00 CNY paid, 100.00 CNY refunded)`.
fn paid_and_refunded(total: &TotalJson<'_>) -> String {
    let [paid, refunded] =
        [total.paid_cents, total.refunded_cents].map(|cents| money_cell(cents, &total.currency));
    format!("{} ({paid} paid, {refunded} refunded)", net(total))
}

/// Formats a time, such as `2027-11-11T00:00:00+08:00 (in 3 d 4 h)`.
pub(super) fn when(time: Option<Timestamp>) -> String {
    shown(time.map(|at| format!("{} ({})", written(at, &TimeZone::system()), how_far(at))))
}

/// The start and end in short form for a table row, such as `2027-11-11 20:00 (in 3 d 4 h)` and
/// `22:00`.
pub(super) fn start_and_end(promotion: &Value, zone: &TimeZone) -> [String; 2] {
    let [start, end] = ["starts_at", "ends_at"].map(|member| time_of(&promotion[member]));
    let day = |at| zone.to_datetime(at).date();
    let clock = |at| {
        let clock = zone.to_datetime(at).time().to_string();
        clock.trim_suffix(":00").to_owned()
    };

    let end = end.map(|end| match start {
        Some(start) if day(start) == day(end) => clock(end),
        _ => format!("{} {}", day(end), clock(end)),
    });
    let start = start.map(|at| format!("{} {} ({})", day(at), clock(at), how_far(at)));
    [start, end].map(|text| cell(&json!(text)))
}

fn how_far(at: Timestamp) -> String {
    distance(at.as_second() - Timestamp::now().as_second())
}

fn distance(seconds: i64) -> String {
    let length = match seconds.unsigned_abs() {
        0 => return "now".to_owned(),
        total @ ..60 => format!("{total} s"),
        total @ ..3600 => format!("{} min", total / 60),
        total @ ..86_400 => format!("{} h {} min", total / 3600, total / 60 % 60),
        total => format!("{} d {} h", total / 86_400, total / 3600 % 24),
    };
    if seconds > 0 { format!("in {length}") } else { format!("{length} ago") }
}

/// Reminds the user that the shop's own stock limits what the promotions `ids` can deliver.
pub(super) fn print_added_units(ids: &str) {
    print_stderr(printable(&format!(
        "note: this adds units to {ids}. Set them aside in your shop first, unless they already \
         are. Otherwise buyers pay for units that the shop does not have"
    )));
}

/// Reminds the user that the shop's closing job may have released the units of the ended sale `id`.
pub(super) fn print_reopened_units(id: &str) {
    print_stderr(printable(&format!(
        "note: this reopens {id}. If your shop has taken back the unsold units, set them aside \
         again first"
    )));
}

/// Asks before a later end puts a `promotion` that was called off on sale again.
pub(super) fn ask_about_reopening(promotion: &Value, prompt: Prompt) -> Result<(), Failure> {
    let Some(at) = time_of(&promotion["called_off_at"]) else {
        return Ok(());
    };

    let id = cell(&promotion["promotion_id"]);
    prompt.confirm(&format!("Promotion {id} was called off at {}. Reopen it?", when(Some(at))))
}

/// Asks a person to confirm the likely mistakes in a request `body`, and a script only the costly
/// ones. For an update, `before` is the old promotion, and warnings that already applied to it are
/// skipped.
pub(super) fn ask_about(
    id: &str,
    body: &Value,
    before: Option<&Value>,
    prompt: Prompt,
) -> Result<(), Failure> {
    let promotion = &merged(before.cloned().unwrap_or_default(), body);
    let now = Timestamp::now();
    let mut warnings = Warning::all_of(promotion, now);
    let mut is_dearer = false;
    if let Some(before) = before {
        let cents = |promotion: &Value| promotion["price"]["promotion_cents"].as_u64();
        let mut known = Warning::all_of(before, now);
        // A price of 0 is another mistake than a low one.
        if cents(promotion) == Some(0) && cents(before) != Some(0) {
            known.retain(|warning| *warning != Warning::PriceNearZero);
        }

        // A change that ends a sale has its own prompt.
        warnings.retain(|warning| !known.contains(warning) && *warning != Warning::AlreadyOver);
        warnings.extend(Warning::of_keys(before, promotion));
        is_dearer = cents(before).is_some() && cents(promotion) > cents(before);
    }

    if !prompt.has_person() {
        warnings.retain(|warning| warning.is_about_price());
    }
    let mut doubts: Vec<String> = warnings.iter().map(Warning::to_string).collect();
    doubts.extend(Warning::of_durations(body, Effect::Create).as_ref().map(Warning::to_string));
    if is_dearer && prompt.has_person() {
        doubts.push("costs more than before".to_owned());
    }
    if doubts.is_empty() || prompt.yes {
        return Ok(());
    }

    let start = &promotion["starts_at"];
    let price = &promotion["price"];
    if !start.is_null() {
        print_stderr(format_args!("start: {}", when(time_of(start))));
    }
    if !price.is_null() {
        print_stderr(format_args!("price: {}", prices(price)));
    }

    let id = printable(id);
    prompt.confirm(&format!("Promotion {id} {}. Go ahead?", doubts.join(", and ")))
}

/// Formats the sale price and the regular price, such as `4499.00 CNY, else 4999.00 CNY`.
fn prices(price: &Value) -> String {
    if price.is_null() {
        return cell(price);
    }
    let [sale, original] =
        ["promotion_cents", "original_cents"].map(|name| money(&price[name], price));
    if sale == original {
        return sale;
    }
    format!("{sale}, else {original}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_distance_has_its_two_largest_units() {
        let told = [0, 59, -60, 3660, -97_200].map(distance);
        assert_eq!(told, ["now", "in 59 s", "1 min ago", "in 1 h 1 min", "1 d 3 h ago"]);
    }
}
