//! Decides whether free text is a plain title or signature, or speaks of the terms of a sale.
//!
//! The parts that are known to be harmless are removed, such as a festival or `第一场`. The text is
//! plain only if the rest has no figure and no word for money, quantity, limit or time. A phrase
//! that is missing from the harmless lists therefore stops an import, and never changes one.
//!
//! The patterns in this file match the outline of a text, in which each figure is a `#`.

use super::statements::states_discount;
use crate::sheets::cell::number::{is_numeral, is_numeric};
use crate::sheets::cell::{is_one_of, mentions, money, normalized, unguarded};

/// Only the start of a very long text is checked, to limit the time that one file can take.
const TEXT_BYTES_MAX: usize = 4096;

/// Festivals, kinds of sale and other phrases that only look like a figure or a term.
const NAMES: &str = "双十一|双十二|双11|双12|雙11|雙12|11.11|12.12|6.18|618|818|五一|十一黄金周|三八|\
    七夕|元旦|元宵|万圣|黑五|double 11|double 12|black friday|cyber monday|prime day|singles day|\
    singles' day|year-end|year end|kick-off|折扣活动|折扣专场|限时秒杀|限时抢购|限时特卖|特价|售完为止|\
    售完即止|每行一个|一览|统一|百货|零食|零售|三星|三折叠|价格表|价目表|时间表|价格信息|时间信息|\
    库存信息|限购信息|价格设置|时间设置|库存设置|限购设置|price list";

/// Figures that count something other than money, stock or time. `@` is a year.
const LABELS: &str = "第#场|第#期|第#批|第#轮|第#波|第#版|第#页|第#季度|#季度|#周年|part #|round #|\
    wave #|page #|version #.#|version #|# offices|# stores|目标#元|目标#|电话:#-#|电话:#|tel: #|\
    phone: #";

/// Dates and times of day, longest first. `3日` alone may be a duration.
const MOMENTS: &str = "#月#日|#月#号|@-#-#|@/#/#|@.#.#|#/#/@|#.#.@|# #月|#月 #|\
    -#日|~#日|至#日|到#日|#:#:#|#:# am|#:# pm|#:#|#点#分|#点#|#点|#时|# am|# pm|#am|#pm";

/// Labels that are followed by the name of a person or an organisation.
const SIGNATURES: &str = "制表人|制表|填表人|填报人|审核人|审核|审批人|审批|负责人|联系人|经办人|部门|\
    填报单位|制表单位|编制单位|申报单位|报送单位|主办单位|business unit";

const NUMBER_WORDS: &str = "zero|one|two|three|four|five|six|seven|eight|nine|ten|eleven|twelve|\
    thirteen|fourteen|fifteen|sixteen|seventeen|eighteen|nineteen|twenty|thirty|forty|fifty|sixty|\
    seventy|eighty|ninety|hundred|thousand|million|dozen|half|single|double|once|twice";

const MONTHS: &str = "january|february|march|april|may|june|july|august|september|october|november|\
    december|jan|feb|mar|apr|jun|jul|aug|sep|sept|oct|nov|dec";

const CURRENCIES: &str = "美元|美金|欧元|日元|港币|英镑|dollar|euro|pence|penny|sterling|yen|cent|usd|\
    eur|gbp";

/// Words for money, units, quantities, limits and durations.
const TERMS: &str = "价|價|金额|币|幣|元|折|税|免费|免单|赠|单位|單位|数量|數量|库存|庫存|名额|件|箱|限|每|\
    小时|小時|分钟|持续|有效|全天|推迟|延期|延长|提前|改为|改到|取消|作废|暂停|¥|$|€|£|%|price|priced|\
    pricing|amount|currency|currencies|yuan|rmb|cny|pound|discount|free|tax|vat|unit|quantity|\
    quantities|qty|stock|piece|pcs|pack|carton|limit|limited|max|maximum|minimum|per|each|hour|\
    minute|day|week|duration|valid|postponed|delayed|cancelled|canceled";

/// Words for a time without a figure.
const RELATIVE_TIMES: &str = "今天|明天|后天|当天|今日|明日|次日|即日|今晚|明晚|当晚|上午|中午|下午|晚上|\
    凌晨|午夜|整点|周末|下周|本周|星期|周#|月底|today|tomorrow|tonight|noon|midnight|morning|afternoon|\
    evening|weekend|monday|tuesday|wednesday|thursday|friday|saturday|sunday";

const TIME_LABELS: &str = "时间|時間|日期|时区|time|date|zone|timezone";
const STARTS: &str = "开始|開始|开抢|开售|开卖|上架|生效|start|starting|begin|open";
const ENDS: &str = "结束|結束|截止|下架|停售|end|ending|until|till|close|deadline|expire";

/// What makes a date or a time of day in a note harmless.
#[derive(Debug, Clone, Copy)]
pub(super) struct KnownTimes {
    /// The table has its own start.
    pub(super) start: bool,
    /// The table has its own end.
    pub(super) end: bool,
    /// The note gives the date of the document.
    pub(super) document: bool,
}

/// The part of a text that is checked.
pub(super) fn checked_part(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

/// Whether a normalized text is a title or a signature that states no term of the sale.
pub(super) fn is_plain(text: &str, known: KnownTimes) -> bool {
    let text = without(outline(&without_names(text)), LABELS);
    let rest = if known.start || known.document {
        without(text.clone(), MOMENTS)
    } else {
        text.clone()
    };
    // A word such as 开抢 or "ends" is harmless only next to a time that the table also has.
    let has_moment = rest != text;
    let time_words = [
        (TIME_LABELS, true),
        (RELATIVE_TIMES, known.start),
        (STARTS, known.start),
        (ENDS, known.end),
    ];
    let states_time = |(words, is_known)| !(has_moment && is_known) && mentions(&rest, words);
    !rest.replace("#月", "").contains('#')
        && !mentions(&rest, TERMS)
        && !mentions(&rest, CURRENCIES)
        && !time_words.into_iter().any(states_time)
}

/// Whether a cell states a term in words: `每人一件`, `one per customer`, `8折`, `晚八点开抢`.
pub(super) fn states_term(cell: &str) -> bool {
    let cell = checked_part(cell);
    if !cell.contains(char::is_alphabetic) || is_numeric(cell) || money::is_amount(cell) {
        return false;
    }
    let text = normalized(cell);
    let rest = outline(&without_names(&text));
    let mut terms = [TERMS, CURRENCIES, STARTS, ENDS].into_iter();
    states_discount(&text) || rest.contains('#') && terms.any(|words| mentions(&rest, words))
}

/// Whether a cell names a currency, or a time in words: `euro`, `当晚十点`, `Black Friday`.
pub(super) fn names_currency_or_time(cell: &str) -> bool {
    let text = outline(&normalized(checked_part(cell)));
    mentions(&text, CURRENCIES) || mentions(&text, RELATIVE_TIMES) || text.contains("#点")
}

/// Whether a cell reads as a sentence or a label, rather than as an id.
pub(super) fn is_sentence(cell: &str) -> bool {
    let text = normalized(checked_part(cell));
    if text.is_ascii() && !text.contains(' ') && !text.ends_with(':') || unguarded(cell).is_some() {
        return false;
    }
    let mut terms = [TERMS, CURRENCIES, RELATIVE_TIMES, STARTS, ENDS].into_iter();
    text.contains([':', ',', ';', '!', '。', '※', '*'])
        || text.split_whitespace().count() > 2
        || states_discount(&text)
        // An id often ends with a figure.
        || outline(&text).trim_end_matches('#').contains('#')
        || terms.any(|words| mentions(&text, words))
}

fn without(mut text: String, phrases: &str) -> String {
    for phrase in phrases.split('|') {
        if text.contains(phrase) {
            text = text.replace(phrase, " ");
        }
    }
    text
}

/// Removes the [`NAMES`], and the labels of signatures with the numerals in a name such as 张三.
fn without_names(text: &str) -> String {
    let text = without(text.to_owned(), NAMES);
    let mut kept = String::new();
    let mut is_name = false;
    for part in text.split_inclusive([':', ',', ';', '。', '(', ')']) {
        let mut part = part.to_owned();
        if is_name {
            let (name, rest) = part.trim_start().split_once(' ').unwrap_or((&part, ""));
            let name = name.replace(|c: char| is_numeral(c) && !c.is_numeric(), "");
            part = [name.trim(), rest].join(if rest.is_empty() { "" } else { " " });
        }
        let label = part.strip_suffix(':').and_then(|before| {
            let mut labels = SIGNATURES.split('|');
            labels.find_map(|label| before.trim_end().strip_suffix(label))
        });
        is_name = label.is_some();
        kept.push_str(label.unwrap_or(&part));
        if is_name {
            kept.push(' ');
        }
    }
    kept
}

/// Replaces each year with `@`, each other figure with `#`, and each English month with `#月`.
fn outline(text: &str) -> String {
    #[derive(PartialEq)]
    enum Kind {
        Figure,
        Latin,
        Other,
    }
    let kind = |c: char| match c {
        _ if is_numeral(c) || "零〇千万萬亿兩俩壹贰叁肆伍".contains(c) => Kind::Figure,
        _ if c.is_ascii_alphabetic() => Kind::Latin,
        _ => Kind::Other,
    };
    let chars: Vec<char> = text.chars().collect();
    let mut outline = String::new();
    let mut follows_name = false;
    for run in chars.chunk_by(|a, b| kind(*a) == kind(*b)) {
        let word: String = run.iter().collect();
        let kind = kind(run[0]);
        outline.push_str(match kind {
            // iPhone15, Q4, v2
            Kind::Figure if follows_name && word.is_ascii() => " ",
            Kind::Figure if matches!(word.parse(), Ok(2020..2200)) => "@",
            Kind::Figure => "#",
            Kind::Latin if mentions(&word, NUMBER_WORDS) => "#",
            Kind::Latin if is_one_of(&word, MONTHS) => "#月",
            Kind::Latin | Kind::Other => &word,
        });
        follows_name = kind == Kind::Latin && (word.len() > 2 || is_one_of(&word, "q|v"));
    }
    outline
}
