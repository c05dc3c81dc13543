//! The unit of a column, as its heading states it: `原价（分）`, `数量（万件）`, `Start (UTC)`.
//!
//! Invariant: a word is either understood or reported as unknown. No word is dropped silently.

use jiff::tz::TimeZone;
use qiang_api::fields::Measure;

use super::currency::Sign;
use super::time::Place;
use super::{is_one_of, mentions, number, time};

/// Words that say nothing about the unit.
const FILLERS: &str = "|per|in|of|each|total|net|gross|vat|tax|incl|incl.|excl|excl.|with|\
    含税|不含税|未税|税后|含运费|包邮|总|共|合计|单价|数字|最多|上限|max|必填|选填|required|optional";

/// Weights and volumes, which are counted like pieces. The 千 in 千克 (kg) is not a multiplier.
const WEIGHTS: &str = "千克|公斤|克|斤|吨|升|米|kg|g|lb|l";

/// Units that qiang knows but cannot apply.
pub(crate) const OTHER_UNITS: &str = "打|角|亿|美分|欧分|韩元|dozen|dozens|hundreds|\
    million|millions|pence|gbx|¢|￠";

/// Letters that may mean pence or cents if they stand alone in the heading of a price.
const MINOR_LETTERS: &str = "p|c|ct";

/// Words in a heading that scale its numbers.
const OTHER_SCALES: &str = "%|折|折扣|倍|百分比|percent|hundred|m|mn";

/// Heading words that make a quantity or a limit apply per person or per period.
const OTHER_SCOPES: &str = "人|天|日|周|月|per|daily|weekly";

/// Words of other languages that scale a number, or make it an amount in minor units.
const MAGNITUDES: &str = "k|000|000s|thousand|thousands|hundred|hundreds|million|millions|mn|mln|\
    mio|billion|lakh|lakhs|crore|crores|tsd|tausend|teur|tkr|tusen|duizend|tys|tis|ezer|mii|mil|\
    miles|mille|milliers|milhares|mila|migliaia|millones|milhões|bin|milyon|ribu|ribuan|rb|juta|\
    jt|nghìn|ngàn|triệu|тыс|тис|хил|млн|млрд|коп|cent|cents|centimes|centavos|céntimos|pence|\
    ألف|آلاف|مليون|هزار";

/// The same for words that have many endings, or are written without a space.
const MAGNITUDE_STEMS: &str = "тысяч|тисяч|миллион|мільйон|копе|копій|tysi|tisíc|millionen|\
    พันบาท|ล้าน";

/// The characters that scale the unit after them, as in 万元 and 천원.
const MAGNITUDE_CHARACTERS: [char; 9] = ['百', '千', '万', '萬', '亿', '億', '백', '천', '만'];

/// Words that introduce a unit, as in `金额单位：分`.
const INTRODUCTIONS: &str = "单位|币种|货币|时区|填写|请填|为|是|按|以|in |:|金额|价格|数量|时间|均|\
    unit:|currency:";

/// The unit of a column. The default means that the heading states none.
#[derive(Debug, Clone, Default)]
pub struct Unit {
    /// The multiplier for bare numbers: 10,000 for `万`.
    pub(crate) factor: Option<u64>,
    /// Bare amounts are in minor units, such as cents.
    pub(crate) is_minor: bool,
    /// The currency signs in the heading.
    pub(crate) currencies: Vec<&'static Sign>,
    /// The `currencies` come from the user's mapping, and not from the heading.
    pub(crate) has_mapped_currency: bool,
    pub duration_ms: Option<u64>,
    pub zone: Option<TimeZone>,
    /// The name of an unknown currency or time zone in the heading. Every cell that needs this
    /// currency or zone is refused.
    pub(crate) unknown_name: Option<String>,
}

impl Unit {
    /// Updates the unit from a normalized phrase, in which a currency's code has its capitals.
    /// Returns false if any word is not understood.
    pub(crate) fn add_phrase(&mut self, measure: Measure, phrase: &str) -> bool {
        let phrase = phrase.trim_prefix("w/ ");
        let joined = phrase.replace(" +", "+").replace(" -", "-");
        let mut trial = self.clone();
        if trial.add_word(measure, &joined) {
            *self = trial;
            return true;
        }

        joined.split([' ', '/', '_']).filter(|word| !self.add_word(measure, word)).count() == 0
    }

    /// Updates the unit from one normalized word. Returns false if the word is not understood.
    pub(crate) fn add_word(&mut self, measure: Measure, word: &str) -> bool {
        // WST is a currency, but also a time zone.
        let lower_case = word.to_ascii_lowercase();
        let word = if measure == Measure::Money { word } else { &lower_case };

        // Try a time zone first. Otherwise the colon in +08:00 would be mistaken for the colon in a
        // label such as "unit:".
        if measure == Measure::Time && self.add_zone(word) {
            return true;
        }

        let is_bound = word.starts_with(['>', '<', '≥', '≤']) && word.ends_with(char::is_numeric);
        let is_filler = is_bound || is_one_of(word, FILLERS);
        let word = without_introduction(word);
        match measure {
            _ if is_filler || word.is_empty() => true,
            Measure::Count => is_piece(word) || self.add_factor(word, is_piece),
            Measure::Money => self.add_money(word),
            Measure::Time => self.add_time(word),
            Measure::Duration => {
                self.duration_ms = self.duration_ms.or(number::duration_unit(word));
                number::duration_unit(word).is_some()
            }
        }
    }

    fn add_factor(&mut self, word: &str, is_unit: impl Fn(&str) -> bool) -> bool {
        let (factor, rest) = match word.trim_start_matches('\'') {
            "000" | "000s" | "thousand" | "thousands" => (1000, ""),
            // The w and k of a heading are more often words, as in `Ilość w magazynie`.
            word if word.starts_with(|c: char| c.is_ascii_alphabetic()) => return false,
            word => number::split_factor(word),
        };
        factor > 1 && is_unit(rest) && *self.factor.get_or_insert(factor) == factor
    }

    fn add_money(&mut self, word: &str) -> bool {
        let is_cents = is_one_of(word, "分|fen|cent|cents");
        if is_cents || is_piece(word.trim_start_matches('每')) {
            self.is_minor |= is_cents;
            return true;
        }

        let is_sign = Sign::among_words(word).is_some();
        let text = if is_sign { word } else { number::split_factor(word).1 };
        if let Some(sign) = Sign::among_words(text.trim_end_matches('分')) {
            self.is_minor |= text.ends_with('分');
            self.currencies.push(sign);
            return text == word || self.add_factor(word, |_| true);
        }

        if word.ends_with(['元', '币', '角']) && !word.contains(char::is_numeric) {
            self.unknown_name = Some(word.to_owned());
            return true;
        }
        self.add_factor(word, str::is_empty)
    }

    fn add_zone(&mut self, word: &str) -> bool {
        let zone = time::zone(word).ok();
        self.zone = self.zone.take().or(zone.clone());
        zone.is_some()
    }

    /// Updates the unit from the name of an unknown column, which is its heading without remarks.
    pub(crate) fn add_name(&mut self, measure: Measure, name: &str) {
        if measure == Measure::Time && Place::named_in(name).is_some() {
            for word in name.split(' ') {
                self.add_zone(word);
            }
            self.add_zone_of_name(name);
        } else {
            self.add_phrase(measure, name);
            // A name such as 上链接时间 only resembles the name of a time zone.
            self.unknown_name = None;
        }
    }

    /// Applies the time zone that the name of a column states, as `美东上线` does.
    pub(crate) fn add_zone_of_name(&mut self, name: &str) {
        if Place::is_time_in(name) {
            self.add_place(name);
        }
    }

    /// Forgets an unknown name, unless it is a place or an abbreviation such as PST. A remark such
    /// as `launch time` only resembles the name of a time zone.
    pub(crate) fn keep_only_zone_name(&mut self) {
        self.unknown_name = self.unknown_name.take().filter(|name| {
            let is_letters = name.bytes().all(|byte| byte.is_ascii_alphabetic());
            is_letters && name.len() <= 4 || Place::named_in(name).is_some()
        });
    }

    /// Applies the time zone of a place in a normalized text. Returns whether it names a place.
    fn add_place(&mut self, text: &str) -> bool {
        match Place::named_in(text) {
            Some(Place::In(zone)) => _ = self.zone.get_or_insert(zone),
            Some(Place::Unclear) => self.unknown_name = Some(text.to_owned()),
            None => return false,
        }
        true
    }

    fn add_time(&mut self, word: &str) -> bool {
        let is_pattern = word.chars().all(|c| "ymdhs-:./ 年月日时分秒".contains(c));
        let is_local = is_one_of(word, "本地时间|当地时间|local|local time|time|24h|24小时制");
        if is_pattern || is_local || self.add_zone(word) {
            return true;
        }
        if Place::may_be(word) && self.add_place(word) {
            return true;
        }

        // Detect the names of unsupported zones, such as PST, JST or 站点时间.
        let endings = ["st", "dt", "pt", "et"];
        let is_abbreviation = word.len() <= 4 && endings.iter().any(|end| word.ends_with(end));
        let is_zone = is_abbreviation || word.ends_with("时间") || word.ends_with(" time");
        if is_zone {
            self.unknown_name = Some(word.to_owned());
        }
        is_zone
    }

    pub fn is_empty(&self) -> bool {
        let is_duration_or_zone = self.duration_ms.is_some() || self.zone.is_some();
        !self.scales() && self.currencies.is_empty() && !is_duration_or_zone
    }

    /// Whether this unit scales a bare number, as `万` and cents do.
    pub(crate) fn scales(&self) -> bool {
        self.factor.is_some() || self.is_minor
    }
}

/// Whether a phrase that was not understood looks like a unit. If not, it is only a remark.
pub(crate) fn states_other_unit(measure: Measure, phrase: &str) -> bool {
    let is_unit = |word: &str| {
        let is_scope = word.starts_with('每') || is_one_of(word, OTHER_SCOPES);
        let is_symbol = word.chars().all(is_sign) && !word.is_empty();
        let is_scale = is_one_of(word, OTHER_SCALES) || word.starts_with(['百', '千', '万']);
        is_one_of(word, OTHER_UNITS)
            || is_symbol
            || is_scale
            || is_scope && measure == Measure::Count
    };

    let mut words = phrase.split([' ', '/']).map(without_introduction);
    match measure {
        Measure::Time => mentions(phrase, "时区|utc|gmt|zone"),
        _ => {
            words.any(is_unit)
                || mentions(phrase, "单位|cent|thousand|¢|￠")
                || measure == Measure::Money
                    && is_one_of(without_introduction(phrase), MINOR_LETTERS)
                || with_letter_as_factor(phrase).is_some()
        }
    }
}

/// The words of a heading that may scale its numbers, such as тыс in `Цена в тыс. руб.`.
pub(crate) fn magnitudes_in(text: &str) -> Vec<String> {
    let scales_its_unit = |word: &str| {
        word.rsplit_once(MAGNITUDE_CHARACTERS).is_some_and(|(_, unit)| {
            is_one_of(unit, number::PIECES)
                || unit.ends_with(['元', '円', '圓', '块', '币', '幣', '盾', '원', '개'])
                || Sign::among_words(unit).is_some()
        })
    };
    let is_magnitude = |word: &&str| {
        is_one_of(word, MAGNITUDES)
            || MAGNITUDE_STEMS.split('|').any(|stem| word.contains(stem))
            || scales_its_unit(word)
    };

    let text = text.to_lowercase();
    text.split(|c: char| !c.is_alphanumeric()).filter(is_magnitude).map(str::to_owned).collect()
}

/// Spells out a letter that may be a factor, because it stands alone or before a unit: `k`,
/// `w件`, `in k€`. Only the user can decide that it is one. `None` for any other phrase.
pub(crate) fn with_letter_as_factor(phrase: &str) -> Option<String> {
    let phrase = without_introduction(phrase);
    let factor = match phrase.chars().next()? {
        'k' => '千',
        'w' => '万',
        _ => return None,
    };

    let (multiplier, rest) = number::split_factor(phrase);
    let unit = rest.trim_prefix('/');
    let is_unit = is_piece(unit) || Sign::among_words(unit).is_some();
    (multiplier > 1 && is_unit).then(|| format!("{factor}{unit}"))
}

/// Whether a character is a currency or percent sign.
pub(crate) fn is_sign(c: char) -> bool {
    "$¥£%฿¢￠".contains(c) || ('₠'..='₿').contains(&c)
}

fn is_piece(word: &str) -> bool {
    is_one_of(word, number::PIECES) || is_one_of(word, WEIGHTS)
}

/// Strips the words around a unit: `in cents` becomes `cents`, and `单位为分` and `以分为单位`
/// become `分`.
pub(crate) fn without_introduction(phrase: &str) -> &str {
    let endings = ["为单位", "为准", "计价", "計價", "结算", "计算", "計算", "填写", "计"];
    let phrase = phrase.trim_matches([':', '*', ' ']);
    let mut rest = endings.iter().find_map(|end| phrase.strip_suffix(end)).unwrap_or(phrase);

    while let Some(shorter) = INTRODUCTIONS.split('|').find_map(|word| rest.strip_prefix(word)) {
        rest = shorter.trim_start();
    }
    rest
}
