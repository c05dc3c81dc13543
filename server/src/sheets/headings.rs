//! Which row has the headings, and what each column means.
//!
//! Invariant: every heading is either read or named as ignored.

use std::collections::HashMap;
use std::sync::LazyLock;

use serde::Serialize;

use super::cell::{is_among, plain, shortened};
use super::error::Error;
use super::file::{Cells, Grid, cell_name};

/// Rows that are searched for the headings: a title and notes may stand above them.
const ROWS_SEARCHED: usize = 50;

/// Cells of such a row that may be headings: ten times as many as mean something.
const HEADINGS_MAX: usize = 256;

/// What stands between the words of a heading, behind its name.
const BETWEEN_WORDS: [char; 10] = [' ', '(', ')', '[', ']', '【', '】', ',', ';', '、'];

/// What a column holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    Id,
    Title,
    Quantity,
    Start,
    StartDay,
    End,
    EndDay,
    Zone,
    PerPin,
    PerOrder,
    PerIp,
    UnpaidPerPin,
    Ipv6Prefix,
    OriginalPrice,
    Price,
    Currency,
    Skus,
    Channels,
    PaymentTimeout,
    RateAttempts,
    RateWindow,
    Kind,
}

/// What people call each, in small letters and without blanks and marks. Of two columns for the
/// same, the one whose name comes first here is read: 活动库存 beside the warehouse's 库存.
const NAMES: [(Field, &str); 22] = [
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
];

const LIMIT: &str = "限购|限购数量|限购件数|限购数|limit|purchase limit";

/// Names that are wide enough for the note after them to say what is meant: `限购数量（每单）`.
const BY_NOTE: [(&str, &str, Field); 4] = [
    (
        LIMIT,
        "每单|单笔|单次|每次|单|件/单|order|per order",
        Field::PerOrder,
    ),
    (LIMIT, "ip|每ip|件/ip|per ip", Field::PerIp),
    (
        "活动时间|秒杀时间|抢购时间|时间|time",
        "结束|截止|止|end",
        Field::End,
    ),
    (
        "价格|price",
        "原价|日常|original|regular|list",
        Field::OriginalPrice,
    ),
];

/// A column that is read.
#[derive(Debug)]
pub(super) struct Column {
    field: Field,
    /// The place of its name among those of its field.
    rank: usize,
    /// Which column it is, from 0.
    pub(super) at: u32,
    pub(super) heading: String,
    /// The words of the heading beside its name, with blanks between them. They may say the unit,
    /// currency or zone: `元 必填` of `原价（单位：元，必填）`.
    pub(super) note: String,
}

/// A column that is not read.
#[derive(Debug, Serialize)]
pub(crate) struct Ignored {
    pub(crate) cell: String,
    pub(crate) heading: String,
}

/// The headings of a table.
#[derive(Debug)]
pub(super) struct Headings {
    pub(super) row: u32,
    /// As [`Cells::fields`].
    pub(super) fields: usize,
    pub(super) columns: Vec<Column>,
    pub(super) ignored: Vec<Ignored>,
}

impl Headings {
    /// Whether it is a table of promotions.
    pub(super) fn are_in(grid: &Grid) -> bool {
        row_of_headings(grid).is_some()
    }

    pub(super) fn find(grid: &Grid) -> Result<Self, Error> {
        let (&row, cells) = row_of_headings(grid).ok_or_else(|| missing(grid))?;
        if cells.filled.len() > HEADINGS_MAX {
            return Err(Error::TooLarge(format!("more than {HEADINGS_MAX} columns")));
        }
        // It has a promotion and a quantity in each row, too.
        if cells
            .filled
            .iter()
            .any(|(_, heading)| is_among(heading, "order_id|订单号"))
        {
            return Err(Error::OtherKind("a list of orders"));
        }
        let mut known = known_columns(cells);
        known.sort_by_key(|column| column.rank);
        let mut columns: Vec<Column> = Vec::new();
        for column in known {
            match columns.iter().find(|read| read.field == column.field) {
                None => columns.push(column),
                Some(read) if read.rank < column.rank => {}
                Some(read) => {
                    return Err(Error::HeadingTwice {
                        first: cell_name(read.at, row),
                        second: cell_name(column.at, row),
                        heading: column.heading,
                    });
                }
            }
        }
        let unread = cells
            .filled
            .iter()
            .filter(|(at, _)| columns.iter().all(|column| column.at != *at));
        let ignored = unread.map(|(at, heading)| Ignored {
            cell: cell_name(*at, row),
            heading: shortened(heading),
        });
        Ok(Headings {
            row,
            fields: cells.fields,
            ignored: ignored.collect(),
            columns,
        })
    }

    pub(super) fn column(&self, field: Field) -> Option<&Column> {
        self.columns.iter().find(|column| column.field == field)
    }
}

/// Of headings that are merged over several rows, the last row has all.
fn row_of_headings(grid: &Grid) -> Option<(&u32, &Cells)> {
    let suffices = |(_, cells): &(&u32, &Cells)| {
        let columns = known_columns(cells);
        let has = |field| columns.iter().any(|column| column.field == field);
        has(Field::Id) && has(Field::Quantity)
    };
    let rows = grid.rows.iter().take(ROWS_SEARCHED);
    rows.skip_while(|row| !suffices(row))
        .take_while(suffices)
        .last()
}

/// Names the row that is most like one of headings.
fn missing(grid: &Grid) -> Error {
    let rows = grid.rows.iter().take(ROWS_SEARCHED).rev();
    let Some((&row, cells)) = rows.max_by_key(|(_, cells)| known_columns(cells).len()) else {
        return Error::Empty;
    };
    let texts: Vec<&str> = cells.filled.iter().map(|(_, text)| text.as_str()).collect();
    Error::HeadingsMissing {
        row,
        found: shortened(&texts.join(", ")),
    }
}

fn known_columns(cells: &Cells) -> Vec<Column> {
    let cells = cells.filled.iter().take(HEADINGS_MAX);
    cells
        .filter_map(|(at, heading)| column(*at, shortened(heading)))
        .collect()
}

fn column(at: u32, heading: String) -> Option<Column> {
    let text = plain(&heading);
    let (name, note) = text
        .split_once(['(', '[', '【', '/'])
        .unwrap_or((&text, ""));
    // A heading may be in both languages: 数量 Quantity.
    let mut names = [&text, name]
        .into_iter()
        .chain(name.split(' ').filter(|word| !word.is_ascii()).take(1));
    let (field, rank) = names.find_map(field_named)?;
    let unit = name
        .split([' ', '_'])
        .find(|word| ["ms", "minutes"].contains(word));
    let unit = unit.or(text.contains("cents").then_some("cents"));
    let note = note
        .trim_start_matches("单位")
        .trim_matches([')', ']', '】', ':', '*', ' ']);
    let meant = BY_NOTE
        .iter()
        .find(|(names, notes, _)| is_among(name.trim(), names) && is_among(note, notes));
    let field = meant.map_or(field, |(_, _, field)| *field);
    // The name in another language says nothing of units.
    let note = if field_named(note).is_some() {
        ""
    } else {
        note
    };
    // 活动价 USD
    let is_short = |word: &&str| !word.is_ascii() || word.len() <= 3 || word.contains('+');
    let words = name
        .split(' ')
        .filter(is_short)
        .chain(note.split(BETWEEN_WORDS));
    let words = words.map(|word| word.trim_start_matches("单位").trim_matches([':', '*']));
    let words = words.filter(|word| !word.is_empty() && field_named(word).is_none());
    let note = words.chain(unit).collect::<Vec<_>>().join(" ");
    Some(Column {
        field,
        rank,
        at,
        heading,
        note,
    })
}

fn field_named(name: &str) -> Option<(Field, usize)> {
    static BY_NAME: LazyLock<HashMap<&str, (Field, usize)>> = LazyLock::new(|| {
        let ranked = |(field, names): (Field, &'static str)| {
            names
                .split(' ')
                .enumerate()
                .map(move |(rank, name)| (name, (field, rank)))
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
