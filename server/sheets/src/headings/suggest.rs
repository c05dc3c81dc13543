//! Suggests fields for the columns that are not read, from [`SHOP_HEADINGS`] and from the values.
//!
//! Invariant: a suggestion changes nothing until the user accepts it. A price that is suggested
//! only by its values always needs a review, because the column may hold the shop's cost.

// Headings of other shop systems are suggested and not read at once, because reading a new heading
// would change what an existing script imports.

use std::collections::HashSet;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use qiang_api::fields::Field;

use super::meaning::{BRACKETS, GENERIC, Meaning, PRODUCT_FACTS};
use super::shop_headings::{CURRENT_STOCK, SHOP_HEADINGS, ShopHeadings};
use super::{Heading, Table};
use crate::cell::money::cents_in_any_currency as amount;
use crate::cell::time::{DateOrder, DateOrders};
use crate::cell::{Written, mentions, money, normalized, number};

/// The number of rows whose values are examined.
const SAMPLE_ROWS: usize = 200;

/// Headings that identify a product and not one of its variants.
const PRODUCT_IDS: &str = "productid|商品id|商品编号";

/// Words in the headings of dates that are not those of a sale.
const OTHER_DATES: &str = "expiry|expiration|expire|best before|delivery|ship|shipping|arrival|eta|\
    created|updated|modified|event|restock|availability|保质|有效期|到期|过期|发货|到货|送达|创建|更新|修改|\
    生产|演出|出发|入住|结算";

const END_WORDS: &str = "end|ending|until|till|close|deadline|bis|fin|结束|截止|下架|下线|停";

const PRICE_WORDS: &str = "price|preis|prix|precio|价|価格";

/// Words in the headings of what the goods cost the shop.
const COSTS: &str = "cost|unitcost|landedcost|costprice|wholesale|supply|supplier|vendor|buying|\
    purchase|purchaseprice|purchasing|ek|ekpreis|preisek|eknetto|nettoek|letzterek|einstand|\
    einstandspreis|achat|compra|costo|coste|成本|进价|进货|拿货|采购|供货|结算|批发|仕入|原価";

/// Words in the headings of other amounts that no buyer pays for the goods.
const OTHER_AMOUNTS: &str = "commission|shipping|tax|fee|margin|weight|length|width|height|佣金|运费|\
    税|毛利|重量";

/// A field for a column.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Suggestion {
    pub at: u32,
    pub field: Field,
    /// Only a person may accept it.
    pub needs_review: bool,
}

impl Table<'_> {
    /// Makes the suggestions that need no review the meanings of their headings.
    pub(super) fn accept_suggestions(&mut self) {
        for heading in &mut self.headings {
            let accepted = self
                .suggestions
                .iter()
                .filter(|suggestion| !suggestion.needs_review)
                .find(|suggestion| suggestion.at == heading.at);
            if let Some(Suggestion { field, .. }) = accepted {
                heading.meaning = Some(Meaning::suggested(*field, &heading.text));
                self.is_current_stock |=
                    CURRENT_STOCK.split('|').any(|name| key(name) == key(&heading.text));
            }
        }
    }

    /// Whether a column of prices has only 0, which a shop's export has for "no special price".
    pub(super) fn has_only_zero_prices(&self, heading: &Heading) -> bool {
        has_price_word(&normalized(&heading.text))
            && self.values(heading.at).all(|cell| amount(cell) == Some(0))
    }

    /// Whether a field's column has the heading of a shop system, however it was chosen.
    pub(crate) fn has_shop_heading(&self, field: Field) -> bool {
        let heading = self.column(field).map(|column| self.heading(column.at));
        heading.is_some_and(|heading| is_shop_heading(&heading.text, Some(field)))
    }
}

/// Whether shop systems use a heading for `field`, or for any field.
pub(super) fn is_shop_heading(heading: &str, field: Option<Field>) -> bool {
    let heading_key = key(heading);
    SHOP_HEADINGS
        .iter()
        .filter(|list| field.is_none_or(|field| field == list.field))
        .flat_map(|list| [list.specific, list.general])
        .flat_map(|names| names.split_terminator('|'))
        .any(|name| key(name) == heading_key)
}

/// The suggestions for a table whose known headings have been assigned.
pub(super) fn suggestions(table: &Table<'_>) -> Vec<Suggestion> {
    let filled = table
        .headings
        .iter()
        .filter(|heading| table.is_unread(heading.at) && heading.meaning.is_none())
        .filter(|heading| table.values(heading.at).next().is_some());
    let mut search = Search {
        table,
        free: filled.map(|heading| (heading, key(&heading.text))).collect(),
        found: Vec::new(),
    };

    for headings in &SHOP_HEADINGS {
        search.by_heading(headings);
    }
    search.by_dates();
    search.by_prices();
    search.found
}

/// The part of a heading that is looked up.
pub(super) fn key(heading: &str) -> String {
    let text = normalized(heading);
    let name = text.split(BRACKETS).next().unwrap_or_default();
    name.chars().filter(|c| c.is_alphanumeric()).collect()
}

struct Search<'a> {
    table: &'a Table<'a>,
    /// The columns without a field or a suggestion, each with the key of its heading.
    free: Vec<(&'a Heading, String)>,
    found: Vec<Suggestion>,
}

impl<'a> Search<'a> {
    fn by_heading(&mut self, headings: &ShopHeadings) {
        for (names, is_specific) in [(headings.specific, true), (headings.general, false)] {
            for name in names.split_terminator('|').map(key) {
                let Some((heading, _)) =
                    self.free.iter().find(|(_, heading_key)| *heading_key == name)
                else {
                    continue;
                };
                let at = heading.at;
                let Some(field) = self.fitting_field(headings.field, at) else {
                    continue;
                };

                if self.column(field).is_none() || is_specific && self.is_general(field) {
                    self.suggest(at, field, false);
                }
            }
        }
    }

    /// The field that a column can have, given its values and the other columns. A column of dates
    /// without times is the date of the start or the end.
    fn fitting_field(&self, field: Field, at: u32) -> Option<Field> {
        let is_amount = |cell: &str| amount(cell).is_some();
        let fits = match field {
            Field::Start | Field::End if self.mostly(at, is_slots) => true,

            Field::Start | Field::End => {
                // A general column such as 上架时间 gives way only to a column of its own kind.
                let is_day = self.mostly(at, |cell| Written::days(cell).is_some());
                let column_field = if is_day { field.day() } else { field };
                let other =
                    self.date_column(field).filter(|at| Some(*at) != self.column(column_field));
                return other.is_none().then_some(column_field);
            }

            Field::Id => {
                let mut seen = HashSet::new();
                self.column(Field::Skus).is_none() && self.sample(at).all(|id| seen.insert(id))
            }

            Field::Quantity => self.sample(at).any(number::is_numeric),
            Field::Price => self.may_be_price(at),
            Field::OriginalPrice => {
                self.column(Field::Price).is_some() && self.sample(at).any(is_amount)
            }
            _ => true,
        };
        fits.then_some(field)
    }

    /// Future dates suggest the start, and later ones the end.
    fn by_dates(&mut self) {
        let mut dates: Vec<(Timestamp, &Heading)> = self
            .free
            .iter()
            .map(|(heading, _)| *heading)
            .filter(|heading| !mentions(&normalized(&heading.text), OTHER_DATES))
            .filter_map(|heading| Some((self.latest_time(heading.at)?, heading)))
            .filter(|(time, _)| *time > self.table.options.now)
            .collect();
        dates.sort_by_key(|(time, _)| *time);

        // A third column of dates leaves open which two belong to the sale.
        let open_roles = [Field::Start, Field::End]
            .into_iter()
            .filter(|role| self.date_column(*role).is_none())
            .count();
        let needs_review = dates.len() > open_roles;

        for (time, heading) in dates {
            let [start, end] = [Field::Start, Field::End].map(|role| self.date_column(role));
            let [start_time, end_time] = [start, end].map(|at| self.latest_time(at?));
            let is_end = mentions(&normalized(&heading.text), END_WORDS);
            let has_period = start.is_some_and(|at| self.mostly(at, is_period));
            let role = match (start, end) {
                (None, _) if !is_end && end_time.is_none_or(|end| time < end) => Field::Start,
                (_, None) if !has_period && start_time < Some(time) => Field::End,
                _ => continue,
            };

            let field = self.fitting_field(role, heading.at);
            if let Some(field) = field.filter(|field| self.column(*field).is_none()) {
                self.suggest(heading.at, field, needs_review);
            }
        }
    }

    /// The lower of two prices is the sale price, and the higher one is the original price.
    fn by_prices(&mut self) {
        let prices: Vec<u32> = self
            .free
            .iter()
            .filter(|(heading, _)| self.is_price(heading))
            .map(|(heading, _)| heading.at)
            .collect();

        for &at in &prices {
            let original = self.column(Field::OriginalPrice);
            let is_sale_price = match self.column(Field::Price) {
                None => !prices.iter().chain(&original).any(|other| self.is_lower(*other, at)),
                Some(price) => self.is_general(Field::Price) && self.is_lower(at, price),
            };
            if is_sale_price {
                self.suggest(at, Field::Price, true);
                break;
            }
        }

        let price = self.column(Field::Price);
        let is_higher = |at: &u32| price.is_some_and(|price| self.is_lower(price, *at));
        let higher = prices.into_iter().find(is_higher);
        if let Some(at) = higher
            && self.column(Field::OriginalPrice).is_none()
        {
            self.suggest(at, Field::OriginalPrice, true);
        }
    }

    fn is_price(&self, heading: &Heading) -> bool {
        let name = normalized(&heading.text);
        let has_sign = |cell: &str| money::signs_in(cell).iter().any(|sign| sign.can_set);

        !mentions(&name, OTHER_AMOUNTS)
            && self.may_be_price(heading.at)
            && self.mostly(heading.at, |cell| amount(cell).is_some())
            && (has_price_word(&name) || self.mostly(heading.at, has_sign))
    }

    /// Rules out a cost, and a column of zeros.
    fn may_be_price(&self, at: u32) -> bool {
        let name = normalized(&split_camel_case(&self.table.heading(at).text));
        let is_cost = mentions(&name, COSTS) || name.contains("einkauf");
        !is_cost && self.table.values(at).any(|cell| amount(cell) != Some(0))
    }

    /// Whether column `at` has a lower amount than `other` in some row, and a higher one in none.
    fn is_lower(&self, at: u32, other: u32) -> bool {
        let amount_in = |row: &u32, at| amount(self.table.grid.at(*row, at));
        let mut different = self
            .table
            .rows
            .iter()
            .take(SAMPLE_ROWS)
            .filter_map(|row| amount_in(row, at).zip(amount_in(row, other)))
            .filter(|(amount, other)| amount != other)
            .peekable();
        different.peek().is_some() && different.all(|(amount, other)| amount < other)
    }

    /// The latest time in a column of dates. The zone does not matter for a comparison of columns.
    fn latest_time(&self, at: u32) -> Option<Timestamp> {
        // Eight digits alone are more likely a code than a date.
        let parse = |cell: &str| match Written::time_or_period(cell) {
            Ok((from, _)) if from.day.is_some() && !number::is_numeric(cell) => Some(from),
            _ => None,
        };
        if !self.mostly(at, |cell| parse(cell).is_some()) {
            return None;
        }

        let options = self.table.options;
        // An ambiguous date may be a future start in either order. The import itself refuses it.
        let known = DateOrders::of(options.date_order(), self.sample(at)).known();
        let orders = [DateOrder::MonthFirst, DateOrder::DayFirst]
            .map(|order| DateOrders::of(known.or(Some(order)), std::iter::empty()));

        let zone = options.time_zone.clone().unwrap_or(TimeZone::UTC);
        let today = zone.to_datetime(options.now).date();
        let readings = |time| orders.iter().filter_map(move |order| order.resolve(time).ok());
        self.sample(at)
            .filter_map(parse)
            .flat_map(readings)
            .filter_map(|time| time.instant(&zone, Some(today)).ok())
            .map(|time| time.timestamp())
            .max()
    }

    fn suggest(&mut self, at: u32, field: Field, needs_review: bool) {
        self.free.retain(|(heading, _)| heading.at != at);
        self.found.push(Suggestion { at, field, needs_review });
    }

    /// The column that is suggested for a field, or else the one that is read.
    fn column(&self, field: Field) -> Option<u32> {
        let read = || Some(self.table.column(field)?.at);
        self.found
            .iter()
            .find(|suggestion| suggestion.field == field)
            .map(|suggestion| suggestion.at)
            .or_else(read)
    }

    /// The column that has the date of the start or the end.
    fn date_column(&self, role: Field) -> Option<u32> {
        let with_date = self.column(role).filter(|at| !self.mostly(*at, is_slots));
        self.column(role.day()).or(with_date)
    }

    /// Whether a field is read only because of a heading that may also mean something else.
    fn is_general(&self, field: Field) -> bool {
        let read = self.table.column(field).map(|column| &column.meaning);
        let is_general = |meaning: &Meaning| {
            meaning.assigned.is_none()
                && [GENERIC, PRODUCT_FACTS, PRODUCT_IDS]
                    .into_iter()
                    .any(|names| meaning.is_among(names))
        };
        self.found.iter().all(|suggestion| suggestion.field != field)
            && read.is_some_and(is_general)
    }

    fn sample(&self, at: u32) -> impl Iterator<Item = &'a str> {
        self.table.values(at).take(SAMPLE_ROWS)
    }

    /// Whether more than half of a column's values pass a test. The others may be notes or totals.
    fn mostly(&self, at: u32, test: impl Fn(&str) -> bool) -> bool {
        2 * self.sample(at).filter(|cell| test(cell)).count() > self.sample(at).count()
    }
}

fn is_slots(cell: &str) -> bool {
    Written::slots(cell).is_some()
}

fn is_period(cell: &str) -> bool {
    Written::period(cell).is_some()
}

/// The word may be part of a longer one, as in `Aktionspreis`.
fn has_price_word(name: &str) -> bool {
    PRICE_WORDS.split('|').any(|word| name.contains(word))
}

/// Turns `UnitCost` into `Unit Cost`.
fn split_camel_case(heading: &str) -> String {
    let mut words = String::new();
    for c in heading.chars() {
        if c.is_uppercase() && words.ends_with(char::is_lowercase) {
            words.push(' ');
        }
        words.push(c);
    }
    words
}
