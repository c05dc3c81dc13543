//! The names that people give to columns, and the parser for one heading.

use std::collections::HashMap;
use std::sync::LazyLock;

use super::field::Field;
use crate::sheets::cell::unit::Unit;
use crate::sheets::cell::{is_one_of, normalized};

/// The characters that separate the phrases of a heading.
const PUNCTUATION: [char; 10] = ['(', ')', '[', ']', '【', '】', ',', ';', '、', '。'];

/// The names of each field, in lower case and without spaces or punctuation. If two columns name
/// the same field, the name that comes first here is read: 活动库存 rather than the warehouse's 库存.
const NAMES: [(Field, &str); 30] = [
    (
        Field::Id,
        "promotionid 活动编号 活动id 活动编码 活动号 活动代码 活動編號 促销编号 促销id 秒杀编号 \
      秒杀id 抢购编号 promoid saleid campaignid activityid promotionno promotioncode 编号 id \
      promotion promo 活动",
    ),
    (
        Field::Title,
        "title 标题 活动标题 活动名称 活动名 促销名称 標題 活動名稱 promotionname \
      promotiontitle 名称 name 商品名称 商品标题 商品名 品名 productname 商品 product",
    ),
    (
        Field::Quantity,
        "活动数量 活动库存 秒杀数量 秒杀库存 抢购数量 促销数量 投放数量 quantity 数量 數量 \
      qty units 总数量 总量 总数 商品数量 件数 限量 库存 库存数量 库存数 总库存 庫存 stock inventory",
    ),
    (
        Field::Start,
        "startsat 开始时间 活动开始时间 秒杀开始时间 开抢时间 开售时间 起始时间 生效时间 \
      開始時間 开始 活动开始 starttime startat starts start begins begin begintime from \
      开卖时间 上架时间 活动时间 秒杀时间 抢购时间 起止时间 活动时段 活动周期 场次时间 秒杀场次 \
      活动场次 场次 时间段 时段 时间 period time",
    ),
    (
        Field::StartDay,
        "startdate 开始日期 活动开始日期 起始日期 開始日期 活动日期 秒杀日期 抢购日期 日期 date",
    ),
    (
        Field::End,
        "endsat 结束时间 活动结束时间 秒杀结束时间 截止时间 终止时间 失效时间 結束時間 结束 \
      活动结束 截止 endtime endat ends end until to 下架时间",
    ),
    (
        Field::EndDay,
        "enddate 结束日期 活动结束日期 截止日期 結束日期",
    ),
    (Field::Zone, "timezone 时区"),
    (
        Field::PerPin,
        "perpin 每人限购 每人限量 单人限购 每id限购 单id限购 每账号限购 账号限购 每用户限购 \
      单用户限购 用户限购 每人限購 限购每人 每人 peraccount perperson percustomer peruser perbuyer \
      限购 purchaselimit limit",
    ),
    (
        Field::PerOrder,
        "perorder 每单限购 单笔限购 单次限购 每次限购 订单限购 \
      每單限購 限购每单 每单 orderlimit",
    ),
    (
        Field::PerIp,
        "perip 每ip限购 单ip限购 ip限购 限购每ip 每ip iplimit",
    ),
    (
        Field::UnpaidPerPin,
        "unpaidperpin 未支付次数上限 unpaidperaccount",
    ),
    (Field::Ipv6Prefix, "ipv6prefix ipv6前缀"),
    (
        Field::OriginalPrice,
        "originalprice 原价 商品原价 原價 日常价 划线价 市场价 吊牌价 零售价 日常售价 原售价 \
      regularprice listprice normalprice originalcents originalpricecents priceoriginalcents",
    ),
    (
        Field::Price,
        "promotionprice 活动价 活动价格 秒杀价 秒杀价格 抢购价 促销价 活動價 优惠价 折扣价 \
      特价 现价 saleprice promoprice flashprice discountprice promotioncents promotionpricecents \
      pricepromotioncents 售价 价格 price",
    ),
    (Field::Currency, "currency 币种 货币 pricecurrency"),
    (
        Field::Skus,
        "skuids sku skus skuid sku编号 sku编码 商品sku 商品编号 商品编码 商品id 货号 productid",
    ),
    (
        Field::Channels,
        "channels 渠道 销售渠道 活动渠道 投放渠道 channel",
    ),
    (
        Field::PaymentTimeout,
        "paymenttimeout 支付时限 付款时限 支付超时 支付超时时间 paymenttimeoutms \
      timetopay minutestopay",
    ),
    (Field::RateAttempts, "rateattempts 限流次数"),
    (Field::RateWindow, "ratewindow 限流窗口 ratewindowms"),
    (Field::Kind, "kind 类型编号"),
    (
        Field::WaitingList,
        "waitinglist waitinglistmax 候补人数上限 候补上限",
    ),
    (Field::DrawAt, "drawat drawtime 抽签时间 开奖时间"),
    (Field::Pools, "pools 库存池 共享库存池"),
    (Field::PerKey, "perkey 按标识限购"),
    (
        Field::LimitPeriod,
        "limitperiod 限购周期 limitperiodms periodms",
    ),
    (
        Field::UnpaidCountsCancels,
        "unpaidcountscancels 取消计入未支付",
    ),
    (Field::RatePerPin, "rateperpin 每人限流次数"),
    (Field::RatePerIp, "rateperip 每ip限流次数"),
];

/// Names that shops also use for things other than the sale, such as warehouse stock.
const GENERIC: &str = "库存|库存数量|库存数|总库存|庫存|stock|inventory|售价|价格|price|上架时间|\
    下架时间|时间|time|日期|date";

/// Names of the start that do not say "start", so their cells may hold a whole period.
const PERIODS: &str = "活动时间|秒杀时间|抢购时间|起止时间|活动时段|活动周期|场次时间|秒杀场次|\
    活动场次|场次|时间段|时段|时间|period|time";

/// Units that can be part of a name: `original_cents`, `payment_timeout_ms`, `Minutes to pay`.
const NAMED_UNITS: [&str; 3] = ["cents", "ms", "minutes"];

/// Names for a price that are too vague to be a heading, but that can explain one.
const PRICE_SYNONYMS: &str = "到手价|成交价|折后价|实付价|含税价|销售价|标价|单件价";

const LIMITS: &str = "限购|purchaselimit|limit";

/// Names that a word in the rest of the heading can narrow to a field: `限购数量（每单）`.
const QUALIFIERS: [(&str, &str, Field); 6] = [
    (
        LIMITS,
        "每单|单笔|单次|每次|每笔|单|笔|次|order",
        Field::PerOrder,
    ),
    (LIMITS, "ip|每ip", Field::PerIp),
    (
        LIMITS,
        "每人|人|账号|用户|id|person|customer|account|user|buyer",
        Field::PerPin,
    ),
    (PERIODS, "结束|截止|止|end", Field::End),
    (PERIODS, "开始|起|start", Field::Start),
    (
        "价格|price",
        "原价|日常|original|regular|list",
        Field::OriginalPrice,
    ),
];

/// One of the [`NAMES`].
#[derive(Debug, Clone, Copy)]
struct HeadingEntry {
    field: Field,
    rank: usize,
    name: &'static str,
}

/// What a heading means.
#[derive(Debug, Clone)]
pub(in crate::sheets) struct Meaning {
    pub(in crate::sheets) field: Field,
    /// The position of the name among the names of its field. The lowest is read.
    pub(super) rank: usize,
    name: &'static str,
    pub(in crate::sheets) unit: Unit,
    /// The phrases that are not understood.
    pub(super) unknown: Vec<String>,
}

impl Meaning {
    /// Parses a heading. Returns `None` if it does not start with a known name.
    pub(super) fn parse(heading: &str) -> Option<Self> {
        let text = normalized(heading);
        let (name, note) = text
            .split_once(['(', '[', '【', '/'])
            .unwrap_or((&text, ""));
        let (entry, rest) = if let Some(entry) = look_up(&text) {
            (entry, symbols(&text))
        } else if let Some(entry) = look_up(name) {
            (entry, format!("{},{note}", symbols(name)))
        } else {
            // A heading may be bilingual (数量 Quantity), or have a unit without brackets.
            let word = name.split(' ').find(|word| !word.is_ascii())?;
            let others = name.replacen(word, ",", 1);
            (look_up(word)?, format!("{},{others},{note}", symbols(word)))
        };
        let mut meaning = Meaning {
            field: entry.field,
            rank: entry.rank,
            name: entry.name,
            unit: Unit::default(),
            unknown: Vec::new(),
        };
        let units = NAMED_UNITS.into_iter();
        let implied =
            units.filter(|unit| entry.name.ends_with(unit) || entry.name.starts_with(unit));
        implied.for_each(|unit| meaning.add_phrase(unit));
        meaning.add(&rest);
        Some(meaning)
    }

    /// Adds a note, or the text of a heading cell above or below.
    pub(super) fn add(&mut self, note: &str) {
        for phrase in normalized(note).split(PUNCTUATION).map(str::trim) {
            self.add_phrase(phrase);
        }
    }

    fn add_phrase(&mut self, phrase: &str) {
        if phrase.contains(char::is_alphanumeric) && self.add_name(phrase) {
            return;
        }
        let Some(measure) = self.field.measure() else {
            return;
        };
        // 活动价（到手价） only gives the price a second name.
        if self.name.contains('价') && !self.is_generic() && is_one_of(phrase, PRICE_SYNONYMS) {
            return;
        }
        // 件/单, per order
        let is_qualifier = |word: &&str| self.qualify(word);
        let qualifiers: Vec<&str> = phrase.split([' ', '/']).filter(is_qualifier).collect();
        let rest =
            (qualifiers.iter()).fold(phrase.to_owned(), |rest, word| rest.replacen(word, "", 1));
        if !self.unit.add_phrase(measure, &rest) {
            self.unknown.push(phrase.to_owned());
        }
    }

    /// Handles a phrase that completes the name, as in `时间（结束）`, or that repeats it.
    fn add_name(&mut self, phrase: &str) -> bool {
        let joined = [[phrase, self.name], [self.name, phrase]].map(|parts| parts.concat());
        let completed = joined.iter().find_map(|name| look_up(name));
        if let Some(entry) = completed.filter(|_| !NAMED_UNITS.contains(&phrase)) {
            (self.field, self.rank, self.name) = (entry.field, entry.rank, entry.name);
            self.add(&symbols(phrase));
            return true;
        }
        let Some(entry) = look_up(phrase) else {
            return false;
        };
        let is_wide = is_one_of(entry.name, GENERIC)
            || is_one_of(entry.name, PERIODS)
            || is_one_of(entry.name, LIMITS)
            || is_one_of(entry.name, "活动日期|秒杀日期|抢购日期");
        let repeats = entry.field.without_date() == self.field.without_date()
            || is_wide && entry.field.topic() == self.field.topic();
        if repeats {
            self.add(&symbols(phrase));
        }
        repeats
    }

    /// Applies one of the [`QUALIFIERS`], or accepts one that agrees with the field.
    fn qualify(&mut self, word: &str) -> bool {
        let found = QUALIFIERS.iter().find(|(names, words, field)| {
            is_one_of(word, words) && (is_one_of(self.name, names) || *field == self.field)
        });
        if let Some((.., field)) = found {
            self.field = *field;
        }
        found.is_some()
    }

    /// The meaning that the user has given to a column. If `self` states no unit, the unit comes
    /// from the words of `heading` that are understood.
    pub(super) fn assigned_to(&self, heading: &str) -> Meaning {
        let mut meaning = self.clone();
        if let Some(measure) = self.field.measure().filter(|_| self.unit.is_empty()) {
            let text = normalized(heading);
            for phrase in text.split(PUNCTUATION) {
                meaning.unit.add_phrase(measure, phrase.trim());
            }
            meaning.unit.unknown_name = None;
        }
        meaning
    }

    pub(super) fn is_understood(&self) -> bool {
        self.unknown.is_empty() && self.unit.unknown_name.is_none()
    }

    pub(super) fn is_generic(&self) -> bool {
        is_one_of(self.name, GENERIC)
    }

    pub(in crate::sheets) fn may_be_period(&self) -> bool {
        is_one_of(self.name, PERIODS)
    }
}

/// The currency and percent signs in a name, which [`look_up`] ignores.
fn symbols(name: &str) -> String {
    let is_symbol = |c: &char| "$¥£%฿".contains(*c) || ('₠'..='₿').contains(c);
    name.chars().filter(is_symbol).collect()
}

/// Looks a name up, ignoring spaces and punctuation.
fn look_up(name: &str) -> Option<HeadingEntry> {
    static BY_NAME: LazyLock<HashMap<&str, HeadingEntry>> = LazyLock::new(|| {
        let ranked = |(field, names): (Field, &'static str)| {
            names
                .split(' ')
                .enumerate()
                .map(move |(rank, name)| (name, HeadingEntry { field, rank, name }))
        };
        NAMES.into_iter().flat_map(ranked).collect()
    });
    let name: String = name.chars().filter(|c| c.is_alphanumeric()).collect();
    // limits.per_pin, limit per person, max per order, per person limit
    let limits =
        ["limits", "limit", "max"].map(|word| name.strip_prefix(word).or(name.strip_suffix(word)));
    let limits = limits
        .into_iter()
        .flatten()
        .filter(|rest| rest.contains("per") || rest.starts_with("ipv6"));
    // 每人限购数量
    let counted = ["数量", "件数", "数"]
        .into_iter()
        .find_map(|word| name.strip_suffix(word));
    [name.as_str()]
        .into_iter()
        .chain(limits)
        .chain(counted.filter(|rest| rest.ends_with("限购")))
        .find_map(|name| BY_NAME.get(name).copied())
}
