//! Generates the manual's list of headings, and fails if the committed page is outdated.

use std::collections::HashSet;
use std::fs;

use qiang_api::fields::{Field, Form};

use super::meaning::Meaning;
use super::shop_headings::{CURRENT_STOCK, SHOP_HEADINGS};
use super::suggest::key;

const PATH: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/spreadsheet-formats.md");

const COMMAND: &str = "QIANG_REGENERATE=1 cargo test -p qiang-sheets reference";

const KNOWN: &str = "
## Headings that are read

Case, spaces and punctuation do not matter: `saleprice` also stands for `Sale price` and `sale_price`. If two columns name
the same field, the import prefers the heading that is listed first. For any other heading,
[map the column](../guides/spreadsheets.md#map-the-columns).

| Field | Example value | Headings |
|---|---|---|
";

const SUGGESTED: &str = "
A limit is also known with `limit` or `max` around it, as in `Max per order`, and with `数量` after it, as in `每人限购数量`.

## Headings that are suggested

Shop systems have their own headings, such as `Seller SKU` and `Special price`. The import suggests a field for
[each that it knows](../../server/sheets/src/headings/shop_headings.rs), and reads the column once you confirm that or pass
`--accept-suggestions`. A specific heading then wins over a general one such as `Price` or `Stock`.
";

fn example(field: Field) -> &'static str {
    match field.spec().form {
        Form::Id => "phone-1111",
        Form::Title => "Phone, 128 GB",
        Form::Time if field.spec().path.is_empty() => "2027-11-11",
        Form::Time => "2027-11-11 20:00",
        Form::Zone => "Asia/Shanghai",
        Form::Money => "4,999.00",
        Form::Currency => "USD",
        Form::Channels => "app, web",
        Form::Limit(_) => "2",
        Form::Count(..) => "1,200",
        Form::Code(..) => "64",
        Form::Duration(_) => "15 min",
        Form::Ids(_) => "A-1, A-2",
        Form::KeyLimits => "card=1, device=2",
        Form::YesOrNo => "yes",
    }
}

fn known_row(field: Field) -> String {
    let spec = field.spec();
    let others: Vec<&str> = spec.other_headings.split_whitespace().collect();
    let mut headings = vec![spec.name, spec.chinese_heading];
    headings.retain(|heading| !others.contains(heading));
    headings.extend(others);
    format!("| `{}` | `{}` | {} |\n", spec.name, example(field), headings.join(", "))
}

fn headings() -> String {
    let mut parts = vec![KNOWN.to_owned()];
    parts.extend(Field::ALL.iter().copied().map(known_row));
    parts.push(SUGGESTED.to_owned());
    parts.push(format!(
        "\nAn accepted quantity counts as the [current stock](#current-stock) under \
         these headings:\n{}.\n",
        CURRENT_STOCK.replace('|', ", ")
    ));
    parts.concat()
}

#[test]
fn the_manual_has_the_current_headings() {
    let marker = format!("<!-- The rest of this page is generated with `{COMMAND}`. -->\n");
    let committed = fs::read_to_string(PATH).unwrap();
    let (by_hand, _) = committed.split_once(&marker).expect("the marker");
    qiang_testkit::assert_generated(PATH, &[by_hand, &marker, &headings()].concat());
}

#[test]
fn a_suggested_heading_is_listed_once_and_is_not_read_anyway() {
    let lists = SHOP_HEADINGS.iter().flat_map(|own| [own.specific, own.general]);
    let mut keys = HashSet::new();
    let headings = lists.flat_map(|list| list.split_terminator('|'));
    let is_wrong = |name: &&str| !keys.insert(key(name)) || Meaning::parse(name).is_some();
    assert_eq!(headings.filter(is_wrong).collect::<Vec<_>>(), [""; 0]);
    assert!(CURRENT_STOCK.split('|').all(|name| keys.contains(&key(name))));
}
