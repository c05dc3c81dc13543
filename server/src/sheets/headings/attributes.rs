//! Checks unread columns that qualify each row: a status, a currency or unit, or a discount.
//!
//! Such a column stops the import unless every value is known to agree with what is imported.

use super::Table;
use super::field::Field;
use super::notes::NoteChecker;
use crate::sheets::cell::{is_none, is_one_of, mentions, normalized, trimmed};
use crate::sheets::file::Cells;

const STATUSES: &str = "状态|狀態|status";

/// The statuses of a row that is meant to be sold.
const LIVE: &str = "正常|有效|启用|已启用|上架|已上架|待上架|上线|已上线|在售|销售中|进行中|未开始|待开始|\
    已发布|通过|已通过|审核通过|已审核|已确认|是|active|enabled|live|published|approved|confirmed|ready|\
    scheduled|upcoming|open|on|on sale|in stock|ok|yes|true";

const UNITS: &str = "货币|貨幣|币种|幣種|币别|currency";
const DISCOUNTS: &str = "折扣|折率|力度|discount";

/// How far a stated discount may be from the ratio of the prices, because it is rounded.
const RATIO_TOLERANCE: f64 = 0.01;

/// Whether the column `at` contradicts the import. `None` if its `name` is not such an attribute.
pub(super) fn contradicts(
    name: &str,
    at: u32,
    table: &Table<'_>,
    notes: &NoteChecker<'_>,
) -> Option<bool> {
    let mut values = table.values(at).map(normalized);
    if mentions(name, STATUSES) || name == "state" {
        Some(!is_export(table) && values.any(|value| !is_one_of(&value, LIVE)))
    } else if mentions(name, UNITS) || is_one_of(name, "单位|计量单位|unit|uom") {
        Some(values.any(|value| !notes.is_own_unit(&value)))
    } else if mentions(name, DISCOUNTS) && !mentions(name, "码|code|id") {
        let mut rows = table.rows().map(|(_, cells)| cells);
        Some(!rows.all(|cells| follows_from_prices(cells, at, table)))
    } else {
        None
    }
}

/// Whether the table has the counters of `promo list -o csv`, whose state is only a report.
fn is_export(table: &Table<'_>) -> bool {
    let headings = &table.grid.rows[&table.heading_row].filled;
    ["added|追加数", "remaining|剩余数"]
        .iter()
        .all(|names| headings.iter().any(|(_, text)| is_one_of(text, names)))
}

/// Whether the discount in a row is empty, or restates its prices: `8折`, `0.8` or `20%` for a
/// price that falls from 10 to 8.
fn follows_from_prices(cells: &Cells, at: u32, table: &Table<'_>) -> bool {
    let figure = |at: u32| {
        let text = normalized(cells.at(at)).replace(',', "");
        let digits = text.trim_matches(|c: char| !c.is_ascii_digit());
        digits.parse::<f64>().ok()
    };
    let price = |field| figure(table.column(field)?.at);
    let prices = price(Field::OriginalPrice).zip(price(Field::Price));
    let (Some(stated), Some((original, price))) = (figure(at), prices) else {
        return trimmed(cells.at(at)).is_empty() || is_none(cells.at(at));
    };
    let paid = [stated, stated / 10.0, stated / 100.0];
    let saved = [stated, stated / 100.0, stated / original];
    // 8折 is always the share that is paid.
    let may_be_saved = !cells.at(at).contains('折');
    let saved = saved.into_iter().filter(|_| may_be_saved);
    let mut ratios = paid.into_iter().chain(saved.map(|share| 1.0 - share));
    ratios.any(|ratio| (ratio - price / original).abs() <= RATIO_TOLERANCE)
}
