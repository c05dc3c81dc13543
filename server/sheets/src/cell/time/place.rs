//! The time zones of the places that headings name, as in `开始时间（美东）` or `Start (London)`. A
//! place with several zones, such as `美国`, refuses the rows. So does an abbreviation such as `PST`,
//! unless it belongs to the zone that the user has chosen.

use jiff::tz::TimeZone;

use crate::cell::mentions;

/// Places that have one time zone.
#[rustfmt::skip]
const PLACES: [(&str, &str); 18] = [
    ("美东|美国东部|纽约|eastern|new york", "America/New_York"),
    ("美西|美国西部|太平洋|洛杉矶|pacific|los angeles", "America/Los_Angeles"),
    ("美国中部|芝加哥|chicago", "America/Chicago"),
    ("英国|伦敦|uk|london", "Europe/London"),
    ("德国|柏林|germany|berlin", "Europe/Berlin"),
    ("法国|巴黎|france|paris", "Europe/Paris"),
    ("莫斯科|moscow", "Europe/Moscow"),
    ("迪拜|dubai", "Asia/Dubai"),
    ("泰国|曼谷|越南|雅加达|thailand|bangkok|vietnam|jakarta", "Asia/Bangkok"),
    ("新加坡|马来西亚|菲律宾|singapore|malaysia|philippines|manila", "Asia/Singapore"),
    ("香港|澳门|hong kong|macau", "Asia/Hong_Kong"),
    ("台北|台湾|臺北|taipei|taiwan", "Asia/Taipei"),
    ("北京|上海|中国|beijing|shanghai|china", "Asia/Shanghai"),
    ("日本|东京|japan|tokyo", "Asia/Tokyo"),
    ("韩国|首尔|korea|seoul", "Asia/Seoul"),
    ("悉尼|墨尔本|sydney|melbourne", "Australia/Sydney"),
    ("新西兰|奥克兰|new zealand|auckland", "Pacific/Auckland"),
    ("india|delhi|mumbai", "Asia/Kolkata"),
];

/// Places with several time zones, and abbreviations that do not look like others.
const UNCLEAR: &str = "美国|美区|美中|加拿大|澳洲|澳大利亚|欧洲|欧盟|俄罗斯|巴西|墨西哥|印尼|印度|海外|\
    us|usa|eu|europe|european|central|mountain|australia|australian|canada|asia|ct|mt|hkt|sgt|msk|wib";

/// A place in a heading.
pub(crate) enum Place {
    In(TimeZone),
    /// The text names a place, but not a time zone that is known.
    Unclear,
}

/// The names of all places.
fn names() -> impl Iterator<Item = &'static str> {
    PLACES.into_iter().map(|(names, _)| names).chain([UNCLEAR]).flat_map(|names| names.split('|'))
}

impl Place {
    /// Whether a normalized text speaks of the time of a place, as `UK time` and `日本时间` do. In
    /// `UK launch` and `日本馆`, the place may be a section of the shop.
    pub(crate) fn is_time_in(text: &str) -> bool {
        let mut prefixes = ["时间", "时区", " time"]
            .into_iter()
            .flat_map(|word| text.match_indices(word))
            .map(|(at, _)| &text[..at]);
        mentions(text, "美东|美西")
            || prefixes.any(|prefix| names().any(|name| prefix.ends_with(name)))
    }

    /// Whether a normalized word of a remark may state a time zone by a place. Chinese has no
    /// spaces, so a longer word may only contain the name of a place.
    pub(crate) fn may_be(word: &str) -> bool {
        word.is_ascii() || names().any(|name| name == word) || Self::is_time_in(word)
    }

    /// The place that a normalized text names, if any.
    pub(crate) fn named_in(text: &str) -> Option<Self> {
        let mut places = PLACES.iter().filter(|(names, _)| mentions(text, names));
        // "Eastern Australia" is not in America, but "US Eastern" is.
        let is_elsewhere = mentions(text, "australia|australian|europe|european|asia");
        match (places.next(), places.next()) {
            (Some((_, zone)), None) if !is_elsewhere => {
                Some(TimeZone::get(zone).map_or(Place::Unclear, Place::In))
            }
            (None, _) => mentions(text, UNCLEAR).then_some(Place::Unclear),
            _ => Some(Place::Unclear),
        }
    }
}
