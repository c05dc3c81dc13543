//! Exports promotions and orders as CSV, from the JSON that the API returns.
//!
//! Invariant: no cell is a formula, whichever separator a program assumes, and importing exported
//! promotions restores all their terms.

use std::collections::BTreeSet;

use csv::{Terminator, WriterBuilder};
use jiff::tz::TimeZone;
use qiang_api::fields::{Field, Form, Measure};
use serde_json::{Value, json};

use super::cell::time::{time_of, written};
use super::cell::{guarded, ids, looks_like_two_skus, money, protected_sku};
use super::file::BYTE_ORDER_MARK;

use Source::{Item, ItemMoney, Missing, Own, Term, Time, Totals};

/// The source of a cell's value. By default, the JSON field has the same name as the column's
/// English heading. Some variants name a different field.
#[derive(Debug, Clone, Copy)]
enum Source {
    Term(Field),
    /// A field of the promotion or the order.
    Own,
    Time,
    /// A field of the order's item.
    Item,
    ItemMoney(&'static str),
    /// `true` if the order's field `missing` lists the item.
    Missing,
    /// The named field of a promotion's `revenue`, which has one entry per currency. The values are
    /// joined with ` | `.
    Totals(&'static str),
}

/// The English heading, the Chinese heading, and the source of the cells.
type ExportColumn = (&'static str, &'static str, Source);

/// The report columns, which are not terms of a promotion. Each group is placed after the column of
/// the given field. So adding a new field moves no existing column.
const REPORTS: [(Field, &[ExportColumn]); 3] =
    [(Field::Kind, COUNTERS), (Field::RatePerIp, SALES), (Field::CountWaiting, VERSION)];

const COUNTERS: &[ExportColumn] = &[
    ("state", "状态", Own),
    ("added", "追加数", Own),
    ("remaining", "剩余数", Own),
    ("held", "待支付", Own),
    ("confirmed", "已支付", Own),
    ("returned", "已退回", Own),
];

const SALES: &[ExportColumn] = &[
    ("available", "当前可抢数", Own),
    ("waiting", "候补中", Own),
    ("revenue_currency", "销售额币种", Totals("currency")),
    ("revenue_paid", "实收金额", Totals("paid_cents")),
    ("revenue_refunded", "已退金额", Totals("refunded_cents")),
    ("revenue_incomplete", "销售额不完整", Own),
];

/// An update compares it with the promotion, so that an old export undoes no later edit unasked.
const VERSION: &[ExportColumn] = &[("version", "版本", Own)];

const ORDERS: &[ExportColumn] = &[
    ("order_id", "订单号", Own),
    ("state", "状态", Own),
    ("pin", "账号", Own),
    ("promotion_id", "活动编号", Item),
    ("quantity", "购买数量", Item),
    ("price", "单价", ItemMoney("price_cents")),
    ("currency", "币种", Item),
    ("ip", "IP", Own),
    ("channel", "渠道", Own),
    ("granted_at", "抢到时间", Time),
    ("pay_by", "支付截止时间", Time),
    ("closed_at", "完成时间", Time),
    ("reason", "退回原因", Own),
    ("confirmed_at", "支付时间", Time),
    ("refunded", "已退金额", ItemMoney("refunded_cents")),
    ("position", "候补位次", Own),
    ("joined_at", "加入候补时间", Time),
    ("missing", "缺货下架", Missing),
];

/// Whether this is the heading of an exported column that is not a term.
pub(super) fn is_report(text: &str) -> bool {
    let mut columns = REPORTS.iter().flat_map(|(_, columns)| *columns);
    columns.any(|(english, chinese, _)| [*english, *chinese].contains(&text))
}

/// The language of headings.
#[derive(Debug, Clone, Copy)]
pub enum Language {
    English,
    Chinese,
}

/// What a table lists.
#[derive(Debug)]
pub enum CsvTable {
    Promotions,
    /// One row per purchase: the grab of an item, or units that an exchange added to it. If ids are
    /// given, only the items and refunds of those promotions are listed. With a pool's id, also
    /// give those of its members.
    Orders(Option<BTreeSet<String>>),
}

impl CsvTable {
    /// The start of the file: the byte-order mark and the headings.
    pub fn head(&self, language: Language) -> Vec<u8> {
        let heading = |(english, chinese, source): ExportColumn| {
            let is_ms = matches!(source, Term(field) if field.measure() == Some(Measure::Duration));
            let (name, unit) = match language {
                Language::English => (english, "_ms"),
                Language::Chinese => (chinese, "（毫秒）"),
            };
            [name, if is_ms { unit } else { "" }].concat()
        };

        let headings = self.columns().into_iter().map(heading).collect();
        [BYTE_ORDER_MARK, &lines([headings])].concat()
    }

    /// The rows for one page of promotions or orders.
    pub fn rows(&self, listed: &[Value], zone: &TimeZone) -> Vec<u8> {
        let columns = self.columns();
        let row = |object: &Value, item: &Value| -> Vec<String> {
            columns
                .iter()
                .map(|column| cell(object, item, column, zone))
                .map(Option::unwrap_or_default)
                .collect()
        };

        lines(listed.iter().flat_map(|object| match self {
            CsvTable::Promotions => vec![row(&as_imported(object), &Value::Null)],
            CsvTable::Orders(only) => {
                let items = purchases(object, only.as_ref());
                items.iter().map(|item| row(object, item)).collect()
            }
        }))
    }

    fn columns(&self) -> Vec<ExportColumn> {
        if let CsvTable::Orders(_) = self {
            return ORDERS.to_vec();
        }

        let mut columns = Vec::new();
        for &field in Field::ALL.iter().filter(|field| !field.spec().path.is_empty()) {
            columns.push((field.name(), field.spec().chinese_heading, Term(field)));
            let reports = REPORTS.iter().filter(|(term, _)| *term == field);
            columns.extend(reports.flat_map(|(_, reports)| reports.iter()));
        }
        columns
    }
}

/// Prepares a promotion for export. If an import has changed the quantity since creation, the
/// difference is stored in `added`. This moves it to `quantity`, so that importing the exported
/// file changes nothing.
fn as_imported(promotion: &Value) -> Value {
    let mut promotion = promotion.clone();
    let units = ["imported_quantity", "quantity", "added"].map(|name| promotion[name].as_i64());
    if let [Some(imported), Some(created), Some(added)] = units {
        promotion["quantity"] = imported.into();
        promotion["added"] = (created + added - imported).into();
    }
    promotion
}

/// One item for each CSV row of an order. An order without items gets one row, with a null item.
fn purchases(order: &Value, only: Option<&BTreeSet<String>>) -> Vec<Value> {
    let is_wanted = |entry: &&Value| {
        only.is_none_or(|ids| entry["promotion_id"].as_str().is_some_and(|id| ids.contains(id)))
    };
    let wanted = |field: &str| order[field].as_array().into_iter().flatten().filter(is_wanted);

    let mut purchases: Vec<Value> = wanted("items").flat_map(by_purchase).collect();
    for refund in wanted("refunds") {
        add_refund(&mut purchases, refund);
    }

    purchases.resize(purchases.len().max(1), Value::Null);
    purchases
}

/// Shows each refund once, so that the column can be summed. A refund goes on the first purchase
/// with the same promotion and currency. If there is none, it gets its own row with no units.
fn add_refund(purchases: &mut Vec<Value>, refund: &Value) {
    let is_same = |row: &Value| {
        row["promotion_id"] == refund["promotion_id"] && row["currency"] == refund["currency"]
    };

    if let Some(position) = purchases.iter().position(is_same) {
        purchases[position]["refunded_cents"] = refund["refunded_cents"].clone();
    } else {
        let mut row = refund.clone();
        row["quantity"] = json!(0);
        purchases.push(row);
    }
}

/// Splits an item into its purchases: the original grab, and each addition by an exchange. They
/// need separate rows because their prices may differ.
fn by_purchase(item: &Value) -> Vec<Value> {
    let quantity = |part: &Value| part["quantity"].as_u64().unwrap_or_default();
    let mut parts = item["added"].as_array().cloned().unwrap_or_default();
    let granted = quantity(item).saturating_sub(parts.iter().map(quantity).sum());
    if granted > 0 {
        parts.insert(0, item.clone());
        parts[0]["quantity"] = granted.into();
    }

    for part in &mut parts {
        part["promotion_id"] = item["promotion_id"].clone();
        part["refunded_cents"] = json!(0);
    }
    parts
}

fn cell(row: &Value, item: &Value, column: &ExportColumn, zone: &TimeZone) -> Option<String> {
    let &(heading, _, source) = column;
    let time = |value| time_of(value).map(|at| written(at, zone));

    match source {
        Own => text(&row[heading]),
        Time => time(&row[heading]),
        Item => text(&item[heading]),
        ItemMoney(name) => amount(&item[name], item),
        Missing => {
            let is_missing = row["missing"].as_array()?.contains(&item["promotion_id"]);
            is_missing.then(|| "true".to_owned())
        }

        Term(field) if field.spec().form == Form::Time => time(field.get(row)),
        Term(field) if field.spec().form == Form::Money => amount(field.get(row), &row["price"]),
        Term(field) => text(field.get(row)),

        Totals(name) => {
            let total_text =
                |total: &Value| amount(&total[name], total).or_else(|| text(&total[name]));
            let totals: Vec<String> =
                row["revenue"].as_array()?.iter().filter_map(total_text).collect();
            Some(totals.join(" | "))
        }
    }
}

/// Formats minor units in the currency of `price`.
fn amount(cents: &Value, price: &Value) -> Option<String> {
    let currency = price["currency"].as_str()?;
    Some(money::amount(cents.as_u64()?, currency))
}

/// Formats a value so that an import reads it back. An object becomes `card=1, device=2`.
fn text(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::String(text) => Some(guarded(text)),

        Value::Object(pairs) => {
            let pairs = pairs.iter().map(|(name, units)| format!("{name}={units}"));
            Some(guarded(&pairs.collect::<Vec<_>>().join(", ")))
        }

        Value::Array(items) => {
            let items: Vec<&str> = items.iter().filter_map(Value::as_str).collect();
            let is_plain = |id: &&str| protected_sku(id).is_none() && !looks_like_two_skus(id);
            if items.iter().all(is_plain) {
                let list = guarded(&items.join(", "));
                if ids(&list, items.len()).is_ok_and(|read| read == items) {
                    return Some(list);
                }
            }
            Some(guarded(&value.to_string()))
        }
    }
}

fn lines(rows: impl IntoIterator<Item = Vec<String>>) -> Vec<u8> {
    let mut writer = WriterBuilder::new().terminator(Terminator::CRLF).from_writer(Vec::new());
    for row in rows {
        let written = writer.write_record(row);
        written.expect("writing to memory cannot fail, and all rows have the same length");
    }
    writer.into_inner().expect("writing to memory cannot fail")
}
