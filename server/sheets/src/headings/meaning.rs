//! Parses one heading into a field, a unit and the words that are not understood.

use qiang_api::fields::{Field, Measure};

use super::name::Name;
use crate::cell::currency::normalized_with_codes;
use crate::cell::is_one_of;
use crate::cell::unit::{Unit, is_sign, magnitudes_in, with_letter_as_factor};

/// The characters that separate the phrases of a heading.
pub(super) const PUNCTUATION: [char; 10] = ['(', ')', '[', ']', '【', '】', ',', ';', '、', '。'];

/// The characters that start a remark in a heading.
pub(super) const BRACKETS: [char; 3] = ['(', '[', '【'];

/// Names that shops also use for things other than the sale, such as warehouse stock.
pub(super) const GENERIC: &str = "库存|库存数量|库存数|总库存|庫存|stock|inventory|售价|价格|price|销售价|\
    销售价格|sellingprice|上架时间|下架时间|时间|time|日期|date";

/// Headings that describe the product and not the sale, such as its recommended price. Whether such
/// a column is read depends on the other columns; see `Table::detect`.
pub(super) const PRODUCT_FACTS: &str = "建议零售价|rrp|msrp|retailprice|compareatprice|releasedate|\
    launchdate|发售时间|发售日期";

/// General time headings, which say neither "start" nor "end". They are read as the start time, but
/// their cells may also hold a period with a start and an end.
pub(crate) const PERIODS: &str = "活动时间|秒杀时间|抢购时间|起止时间|活动时段|活动周期|场次时间|秒杀场次|\
    活动场次|场次|时间段|时段|时间|period|time|活动日期|秒杀日期|抢购日期";

/// Units that can be part of a name: `original_cents`, `payment_timeout_ms`, `Minutes to pay`.
const NAMED_UNITS: [&str; 3] = ["cents", "ms", "minutes"];

const LIMITS: &str = "限购|purchaselimit|limit";

/// Words that narrow a general heading to one field. Each entry has the general names, the
/// qualifying words and the resulting field. For example, 每单 ("per order") in `限购数量（每单）`
/// selects `PerOrder`.
#[rustfmt::skip]
const QUALIFIERS: [(&str, &str, Field); 6] = [
    (LIMITS, "每单|单笔|单次|每次|每笔|单|笔|次|order", Field::PerOrder),
    (LIMITS, "ip|每ip", Field::PerIp),
    (LIMITS, "每人|每人最多|人|账号|用户|id|person|customer|account|user|buyer", Field::PerPin),
    (PERIODS, "结束|截止|止|end", Field::End),
    (PERIODS, "开始|起|start", Field::Start),
    ("价格|price", "原价|日常|original|regular|list", Field::OriginalPrice),
];

/// What a heading means.
#[derive(Debug, Clone)]
pub(crate) struct Meaning {
    pub field: Field,
    pub(super) name: Name,
    pub unit: Unit,
    /// The phrases that are not understood.
    pub(super) unknown: Vec<String>,
    /// If the user assigned this column: the field and unit from that assignment, as written.
    pub(super) assigned: Option<String>,
}

impl Meaning {
    /// Parses a heading. Returns `None` if it does not start with a known name.
    pub(super) fn parse(heading: &str) -> Option<Self> {
        let text = normalized_with_codes(heading);
        let (start, note) = text.split_once(['(', '[', '【', '/']).unwrap_or((&text, ""));
        let (name, rest) = if let Some(name) = Name::find(&text) {
            (name, symbols(&text))
        } else if let Some(name) = Name::find(start) {
            (name, format!("{},{note}", symbols(start)))
        } else {
            // A heading may be bilingual (数量 Quantity), or have a unit without brackets.
            let word = start.split(' ').find(|word| !word.is_ascii())?;
            let rest = format!("{},{},{note}", symbols(word), start.replacen(word, ",", 1));
            (Name::find(word)?, rest)
        };

        let mut meaning = Meaning::named(name);
        let is_named = |unit: &&str| name.text.ends_with(unit) || name.text.starts_with(unit);
        for note in NAMED_UNITS.into_iter().filter(is_named).chain([&*rest]) {
            meaning.add(note);
        }
        Some(meaning)
    }

    /// The meaning of a heading that is not known, if its column is read as `field`. The remarks in
    /// the heading count as they do in a known heading.
    pub(super) fn suggested(field: Field, heading: &str) -> Self {
        let text = normalized_with_codes(heading);
        let (start, note) = text.split_once(BRACKETS).unwrap_or((&text, ""));

        let name = Name { text: field.name(), field, rank: 0 };
        let mut meaning = Meaning::named(name);
        meaning.add(&format!("{},{note}", symbols(start)));
        if field.measure() == Some(Measure::Time) {
            meaning.unit.add_zone_of_name(start);
        } else if field.measure().is_some() {
            meaning.unknown.extend(magnitudes_in(start));
        }
        meaning
    }

    /// What the words in a heading's brackets or after its comma mean for a column of `field`. Of
    /// the words before them, only a magnitude counts, unless the column's `unit` has applied it.
    pub(super) fn of_remarks(field: Field, heading: &str, unit: &Unit) -> Self {
        let text = normalized_with_codes(heading);
        let (name, remarks) = text.split_once(PUNCTUATION).unwrap_or((&text, ""));

        let mut meaning = Meaning::named(Name { text: field.name(), field, rank: 0 });
        meaning.add(remarks);
        if !unit.scales() {
            meaning.unknown.extend(magnitudes_in(name));
        }
        meaning
    }

    /// Whether the user has written a unit in brackets. That may be `(each)`, which has no effect.
    pub(super) fn has_assigned_unit(&self) -> bool {
        self.assigned.as_ref().is_some_and(|field| field.contains(BRACKETS))
    }

    /// Applies a letter such as the k in `quantity(k)`. The user's own words leave no doubt.
    pub(super) fn with_letters_as_factors(mut self) -> Self {
        if let Some(measure) = self.field.measure() {
            self.unknown.retain(|phrase| {
                !with_letter_as_factor(phrase)
                    .is_some_and(|unit| self.unit.add_word(measure, &unit))
            });
        }
        self
    }

    fn named(name: Name) -> Self {
        Meaning {
            field: name.field,
            name,
            unit: Unit::default(),
            unknown: Vec::new(),
            assigned: None,
        }
    }

    /// Refines the meaning with more text: a note in the heading, or a heading cell above or below.
    pub(super) fn add(&mut self, note: &str) {
        for phrase in normalized_with_codes(note).split(PUNCTUATION).map(str::trim) {
            let is_name = phrase.contains(char::is_alphanumeric) && self.add_name(phrase);
            if is_name {
                continue;
            }
            let Some(measure) = self.field.measure() else {
                continue;
            };

            // Apply and remove qualifiers, such as 单 in `件/单` or "order" in "per order".
            let qualifiers = phrase.split([' ', '/']).filter(|word| self.qualify(word));
            let rest = qualifiers.fold(phrase.to_owned(), |rest, word| rest.replacen(word, "", 1));
            if !self.unit.add_phrase(measure, &rest) {
                self.unknown.push(phrase.to_owned());
            }
        }
    }

    /// Handles a phrase that completes or repeats the heading's name, such as 结束 ("end") in
    /// `时间（结束）`. Returns false for any other phrase.
    fn add_name(&mut self, phrase: &str) -> bool {
        let joined = [[phrase, self.name.text], [self.name.text, phrase]];
        let completed = if NAMED_UNITS.contains(&phrase) {
            None
        } else {
            joined.iter().find_map(|parts| Name::find(&parts.concat()))
        };
        if let Some(name) = completed {
            self.field = name.field;
            self.name = name;
        }

        let repeats = |other: Name| {
            let is_wide = [GENERIC, PERIODS, LIMITS].map(|names| is_one_of(other.text, names));
            let topic = |field: Field| (field.measure(), field == Field::Quantity);
            other.field.day() == self.field.day()
                || is_wide.contains(&true) && topic(other.field) == topic(self.field)
        };

        let is_name = completed.is_some() || Name::find(phrase).is_some_and(repeats);
        if is_name {
            self.add(&symbols(phrase));
        }
        is_name
    }

    /// If `word` is one of the [`QUALIFIERS`], sets the field that it selects and returns true. It
    /// also returns true if the qualifier selects the field that is already set.
    fn qualify(&mut self, word: &str) -> bool {
        let qualifier = QUALIFIERS.iter().find(|(names, words, field)| {
            is_one_of(word, words) && (self.is_among(names) || *field == self.field)
        });
        if let Some((.., field)) = qualifier {
            self.field = *field;
        }
        qualifier.is_some()
    }

    pub(super) fn is_understood(&self) -> bool {
        self.unknown.is_empty() && self.unit.unknown_name.is_none()
    }

    /// Whether the heading starts with one of `names`, such as the [`PERIODS`].
    pub(crate) fn is_among(&self, names: &str) -> bool {
        is_one_of(self.name.text, names)
    }
}

/// The remark of a heading that may be a factor, such as the k in `Qty (k)`.
pub(super) fn doubtful_factor(heading: &str) -> Option<String> {
    let text = normalized_with_codes(heading);
    let mut remarks = text.split(PUNCTUATION).skip(1).map(str::trim);
    remarks.find(|remark| with_letter_as_factor(remark).is_some()).map(str::to_owned)
}

/// Extracts the currency and percent signs from a name, because [`Name::find`] ignores them.
fn symbols(name: &str) -> String {
    name.matches(is_sign).collect()
}
