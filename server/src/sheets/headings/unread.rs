//! Decides whether a column that is not read could change money, time or stock.
//!
//! A column matters if its heading or its values suggest a term of the sale, and the columns that
//! are read do not already state that term unambiguously. The word lists only refine this rule: a
//! column of numbers, times or terms in words under an unknown heading matters too.

use super::field::{Field, Topic};
use super::locate::Heading;
use super::notes::NoteChecker;
use super::{Column, Table, attributes, prose};
use crate::sheets::cell::time::shape;
use crate::sheets::cell::{is_error, is_one_of, mentions, money, normalized, number, trimmed};

/// The counters of `promo list -o csv`, and other whole headings that are not terms.
const REPORTS: &str = "added|remaining|held|confirmed|returned|追加数|剩余数|待支付|\
    已支付|已退回|available|waiting|当前可抢数|候补中|#|序|行";

/// Words for facts about a product or a plan that are not terms of the sale.
const UNRELATED: &str = "序号|排序|排名|备注|说明|描述|名称|标题|品牌|类目|分类|规格|负责|电话|手机|\
    链接|图|成本|进价|进货|采购|供货|结算|毛利|利润|佣金|运费|销量|销售额|货值|预估|预计|目标|重量|\
    评分|保质|预热|发货|生产|note|remark|comment|description|name|title|\
    brand|category|owner|phone|url|link|image|cost|margin|profit|commission|sold|revenue|gmv|\
    forecast|target|weight|length|width|height|size|rating|rank|position|index|row|shipping|\
    barcode|ean|upc|gtin";

/// Words for the history of a record. 更新时间 is not a term of the sale, but 更新后价格 is.
const HISTORY: &str = "创建|更新|修改时间|提交|审核|created|updated|modified";

/// Words that make a time the start or the end of the sale.
const BOUNDARIES: &str = "开始|结束|截止|开抢|开售|start|end";

/// Words that outweigh the [`UNRELATED`] ones, as in 手机专享价 or "Limit per ID".
const TERMS: &str = "限购|限購|专享|秒杀价|活动价|促销价|活动库存|秒杀库存|limit|max|sale price";

/// Words that suggest each topic. The first match counts.
const TOPICS: [(Topic, &str); 4] = [
    (
        Topic::Money,
        "价|價|折|优惠|立减|直降|金额|补贴|price|discount|off|amount|msrp|rrp",
    ),
    (
        Topic::Limit,
        "限购|限購|限量|上限|限额|起购|每人|每单|每日|每天|limit|max|maximum|min|minimum|per|cap",
    ),
    (
        Topic::Time,
        "时|時|日期|天数|场次|开始|结束|截止|开抢|开售|下架|停售|when|date|time|\
        start|end|until|from|slot|period|duration|expiry|expire",
    ),
    (
        Topic::Stock,
        "库存|庫存|量|数|數|名额|配额|stock|inventory|qty|quantity|unit|quota|allocation",
    ),
];

/// Words that tie a heading to the sale.
const SALE: &str =
    "活动|活動|秒杀|促销|抢|投放|报名|特价|限时|promo|promotion|sale|flash|deal|campaign";

/// Words for figures that follow from a start and an end.
const DERIVED: &str = "时长|天数|duration";

/// Words that mark a heading as a correction of another column.
const REVISED: &str = "新|最终|调整|修改|改后|实际|审核|new|final|revised|adjusted|actual|updated|\
    modified|approved";

/// Words for a column that switches rows on and off, and the values that mean "off".
const SWITCHES: &str = "参加|参与|启用|上架|上线|生效|enabled|active|include|participate";
const OFF: &str = "否|不|不参加|不参与|×|no|n|false|0";

/// A number with at least this many digits is a code, such as a barcode or a phone number.
const CODE_DIGITS_MIN: usize = 9;

/// Whether the import must stop until the user maps or ignores this column.
pub(super) fn matters(heading: &Heading, table: &Table<'_>, notes: &NoteChecker<'_>) -> bool {
    let values: Vec<&str> = table.values(heading.at).collect();
    if values.is_empty() {
        return false;
    }
    let text = normalized(&heading.text);
    let name = text
        .split(['(', '[', '【'])
        .next()
        .unwrap_or_default()
        .trim();
    let known = heading.meaning.as_ref().map(|meaning| meaning.field);
    if known.is_none()
        && let Some(contradicts) = attributes::contradicts(name, heading.at, table, notes)
    {
        return contradicts;
    }
    let topic = match known {
        Some(field) if table.column(field).is_some_and(|read| read.is_assigned) => return false,
        Some(field) if field.topic().is_none() => return field.measure().is_some(),
        Some(field) => field.topic(),
        None if is_unrelated(name) || is_history(name, &text) => return false,
        None if values.iter().any(|value| notes.is_other_unit(value)) => {
            return true;
        }
        None if mentions(name, SWITCHES)
            && values
                .iter()
                .any(|v| is_error(v) || is_one_of(&normalized(v), OFF)) =>
        {
            return true;
        }
        None => topic_of(&text),
    };
    let Some(topic) = topic else {
        return values_matter(&values, table) || table.is_under_merged_heading(heading.at);
    };
    // An error value, such as a formula that was never calculated, may stand for any figure.
    let has_figure = |value: &&str| value.contains(number::is_numeral) || is_error(value);
    let is_repeated = table
        .columns
        .iter()
        .any(|read| table.repeats(read, topic, heading.at));
    if is_repeated {
        return false;
    }
    if !values.iter().any(has_figure) {
        // Words such as "Black Friday" can state a term that the table lacks.
        let is_stated = match topic {
            Topic::Limit | Topic::Stock => table.about(topic).next().is_some(),
            Topic::Time if known.is_some_and(|field| field.without_date() == Field::Start) => {
                has_exact_start(table)
            }
            Topic::Money | Topic::Time => is_settled(topic, heading, table),
        };
        return !is_stated && !values.iter().all(|v| is_one_of(&normalized(v), OFF));
    }
    if topic == Topic::Time && known.is_some_and(|field| field.without_date() == Field::Start) {
        // A label such as 20点场 next to a full start adds nothing. A period may add the end.
        let is_label = |value: &&str| !may_be_period(value) && !shape::mentions_date(value);
        if has_exact_start(table) && values.iter().all(is_label) {
            return false;
        }
    }
    let claims_the_sale =
        mentions(&text, SALE) && !mentions(&text, DERIVED) && !table.is_assigned(topic)
            || mentions(&text, REVISED);
    claims_the_sale || !is_settled(topic, heading, table)
}

fn is_unrelated(name: &str) -> bool {
    let last_word = name
        .rsplit(|c: char| !c.is_ascii_alphabetic())
        .find(|word| !word.is_empty());
    let is_code = name.ends_with(['号', '码'])
        || last_word.is_some_and(|word| is_one_of(word, "id|no|code|sku|spu"));
    let is_unrelated = is_code || is_one_of(name, REPORTS) || mentions(name, UNRELATED);
    is_unrelated && !mentions(name, TERMS)
}

/// Whether the column says when or by whom a record was changed, rather than what was changed.
fn is_history(name: &str, heading: &str) -> bool {
    let mut terms = TOPICS.iter().filter(|(topic, _)| *topic != Topic::Time);
    let names_term = terms.any(|(_, words)| mentions(heading, words))
        || mentions(heading, TERMS)
        || mentions(heading, BOUNDARIES);
    mentions(name, HISTORY) && !names_term
}

fn may_be_period(value: &str) -> bool {
    is_error(value) || shape::period(value).is_some()
}

fn topic_of(heading: &str) -> Option<Topic> {
    let found = TOPICS.iter().find(|(_, words)| mentions(heading, words));
    found.map(|(topic, _)| *topic)
}

/// Whether the columns that are read state the topic so clearly that `other` cannot be meant.
fn is_settled(topic: Topic, other: &Heading, table: &Table<'_>) -> bool {
    match topic {
        Topic::Money => has_exact_prices(table),
        Topic::Stock => table.column(Field::Quantity).is_some_and(|read| {
            let is_warehouse = mentions(&normalized(&other.text), "库存|庫存|stock|inventory");
            let is_for_sale = read.is_assigned || mentions(&normalized(&read.heading), SALE);
            is_for_sale || is_warehouse && read.is_specific()
        }),
        Topic::Time => {
            let is_listing_time = other.meaning.as_ref().is_some_and(|meaning| {
                meaning.is_generic() && table.values(other.at).all(|v| !may_be_period(v))
            });
            has_exact_start(table) && (has_end(table) || is_listing_time)
        }
        // A promotion can have several limits, so one never rules out another.
        Topic::Limit => false,
    }
}

/// Whether the values under a heading that suggests nothing could be a term that is not settled.
fn values_matter(values: &[&str], table: &Table<'_>) -> bool {
    let are_most = |test: &dyn Fn(&str) -> bool| {
        values.iter().filter(|value| test(value)).count() * 2 >= values.len()
    };
    let is_time = |value: &str| shape::mentions_date(value) || shape::mentions_clock(value);
    // An error value may stand for a time or for a number.
    if are_most(&|v| is_time(v) || is_error(v)) && !(has_exact_start(table) && has_end(table)) {
        return true;
    }
    if are_most(&is_time) {
        return false;
    }
    if are_most(&|v| prose::states_term(v) || prose::names_currency_or_time(v)) {
        return true;
    }
    let is_row_number = values.len() > 1
        && (1_u32..)
            .zip(values)
            .all(|(number, value)| trimmed(value).parse() == Ok(number));
    let is_code = |value: &str| {
        let value = trimmed(value);
        value.len() >= CODE_DIGITS_MIN && value.bytes().all(|byte| byte.is_ascii_digit())
    };
    let are_numbers =
        are_most(&|v| number::is_numeric(v) && !is_code(v) || money::is_amount(v) || is_error(v));
    let is_complete = has_exact_prices(table)
        && table
            .column(Field::Quantity)
            .is_some_and(Column::is_specific)
        && table.column(Field::PerPin).is_some();
    are_numbers && !is_row_number && !is_complete
}

fn has_exact_prices(table: &Table<'_>) -> bool {
    table.column(Field::OriginalPrice).is_some()
        && table.column(Field::Price).is_some_and(Column::is_specific)
}

/// Whether a column that is clearly the start is read, and it has a time of day.
fn has_exact_start(table: &Table<'_>) -> bool {
    let has_date = table.column(Field::StartDay).is_some();
    let start = table.column(Field::Start).or(table.column(Field::StartDay));
    start.is_some_and(|start| {
        let has_clock = table
            .values(start.at)
            .any(|value| !shape::is_date_only(value));
        has_clock && (start.is_specific() || has_date && start.meaning.field == Field::Start)
    })
}

fn has_end(table: &Table<'_>) -> bool {
    let end = table.column(Field::End).or(table.column(Field::EndDay));
    end.is_some_and(Column::is_specific) || table.has_period()
}

/// Whether free text in a column that is not read seems to change or cancel its row.
pub(in crate::sheets) fn is_remark_on_terms(cell: &str) -> bool {
    let text = normalized(cell);
    let terms = "限购|限量|开抢|开售|开始|结束|改|价|库存|limit|price|start|end|stock|change";
    mentions(
        &text,
        "取消|作废|不参加|不上|暂停|cancelled|canceled|withdrawn",
    ) || mentions(&text, terms) && text.contains(|c: char| c.is_ascii_digit())
        || prose::states_term(cell)
}
