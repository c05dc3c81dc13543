//! What a workbook shows counts: number formats, hidden and struck-out cells, merges, other sheets.

use std::io::{Cursor, Write};

use serde_json::{Value, json};
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use super::{rows, sheet, unread, warnings};
use crate::SheetError;
use crate::warnings::Warning;

const RELATIONS: &str = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";

/// Style 1 is a percentage, 2 has a dollar sign, 3 adds 万, 4 is struck out, 5 shows no decimals,
/// 6 shows 4900 as 49.00, and 7 is a date.
const STYLES: &str = r#"<styleSheet><numFmts><numFmt numFmtId="164" formatCode="&quot;$&quot;0.00"/>
    <numFmt numFmtId="165" formatCode="0&quot;万&quot;"/><numFmt numFmtId="166" formatCode="0\.00"/>
    </numFmts><fonts><font><strike val="0"/></font><font><strike/></font></fonts><cellXfs><xf/>
    <xf numFmtId="9"/><xf numFmtId="164"/><xf numFmtId="165"/><xf fontId="1"/><xf numFmtId="1"/>
    <xf numFmtId="166"/><xf numFmtId="14"/></cellXfs></styleSheet>"#;

/// Shared string 0 is a struck-out 1 followed by a 5.
const STRINGS: &str = "<sst><si><r><rPr><strike/></rPr><t>1</t></r><r><t>5</t></r></si></sst>";

/// The XML of rows whose cells are separated by `|`. `49@2` is the number 49 in style 2, a cell
/// that starts with `<` is XML, and a row that starts with `~` is hidden.
fn data(table: &str) -> String {
    let cell = |text: &str| {
        let (value, style) = text.split_once('@').unwrap_or((text, "0"));
        match value.parse::<f64>() {
            _ if text.starts_with('<') => text.to_owned(),
            Ok(_) => format!(r#"<c s="{style}"><v>{value}</v></c>"#),
            Err(_) => format!(r#"<c s="{style}" t="inlineStr"><is><t>{value}</t></is></c>"#),
        }
    };
    let row = |line: &str| {
        let cells: String = line.trim_start_matches('~').split('|').map(cell).collect();
        format!(r#"<row hidden="{}">{cells}</row>"#, line.starts_with('~'))
    };
    format!("<sheetData>{}</sheetData>", table.lines().map(row).collect::<String>())
}

fn merged(table: &str, ranges: &[&str]) -> String {
    let ranges = ranges.iter().map(|range| format!(r#"<mergeCell ref="{range}"/>"#));
    format!("{}<mergeCells>{}</mergeCells>", data(table), ranges.collect::<Vec<_>>().concat())
}

fn archive(parts: &[(&str, &str)]) -> Vec<u8> {
    let fields: Vec<&str> = parts.iter().flat_map(|it| [it.0, it.1]).collect();
    let unpacked = [crate::fuzz_tests::PARTS, &fields.join("\0")].concat();
    qiang_testkit::keep_for_fuzzer("sheet", unpacked.as_bytes());
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in parts {
        archive.start_file(*name, SimpleFileOptions::default()).unwrap();
        archive.write_all(content.as_bytes()).unwrap();
    }
    archive.finish().unwrap().into_inner()
}

/// A workbook as a library writes it, with the sheets `one` and `two`, and `comments` on the first.
fn workbook(one: &str, two: &str, comments: &[(&str, &str)]) -> Vec<u8> {
    let comment = |(cell, text): &(&str, &str)| {
        format!(r#"<comment ref="{cell}"><text><r><t>{text}</t></r></text></comment>"#)
    };
    let comments = comments.iter().map(comment).collect::<Vec<_>>().concat();
    let comments = format!("<comments><commentList>{comments}</commentList></comments>");
    let relation = |id: &str, kind: &str, target: &str| {
        format!(r#"<Relationship Id="{id}" Type="{RELATIONS}/{kind}" Target="{target}"/>"#)
    };
    let list = |relations: String| format!("<Relationships>{relations}</Relationships>");
    let sheets = relation("a", "worksheet", "/xl/a.xml") + &relation("b", "worksheet", "b.xml");
    let book = format!(
        r#"<workbook xmlns:r="{RELATIONS}"><sheets><sheet name="one" sheetId="1" r:id="a"/>
        <sheet name="two" sheetId="2" r:id="b"/></sheets><calcPr fullCalcOnLoad="1"/></workbook>"#
    );
    archive(&[
        ("_rels/.rels", &list(relation("r", "officeDocument", "xl/workbook.xml"))),
        ("xl/_rels/workbook.xml.rels", &list(sheets)),
        ("xl/workbook.xml", &book),
        ("xl/_rels/a.xml.rels", &list(relation("c", "comments", "comments1.xml"))),
        ("xl/comments1.xml", &comments),
        ("xl/styles.xml", STYLES),
        ("xl/sharedStrings.xml", STRINGS),
        ("xl/a.xml", &format!("<worksheet>{one}</worksheet>")),
        ("xl/b.xml", &format!("<worksheet>{two}</worksheet>")),
    ])
}

fn alone(sheet: &str) -> Vec<u8> {
    workbook(sheet, "<sheetData/>", &[])
}

/// The quantity and sale price of the first row, or its problems.
#[track_caller]
fn first(sheet: &str) -> Value {
    match rows(alone(sheet))[0][1].take() {
        Value::String(problems) => json!(problems),
        read => json!([read["quantity"], read["price"]["promotion_cents"]]),
    }
}

#[test]
fn a_cell_is_read_as_it_is_shown_or_is_refused() {
    for (row, expected) in [
        ("a|2@3|99|49", json!([20_000, 4900])),
        ("a|2|99@4|49", json!([2, 4900])),
        ("a|2|99|<c><f>C2/2</f><v>49.5</v></c>", json!([2, 4950])),
        ("a|2|99|<c><f>C2/2</f><v>0</v></c>", json!("D2 error_cell")),
        ("a|2|99|0.85@1", json!("D2 not_money")),
        ("a|2|99|49@2", json!("D2 unclear_currency")),
        ("a|2|99|4900@6", json!("D2 unclear_format")),
        ("a@4|2@4|99|49", json!("A2 struck_out, B2 struck_out")),
        (r#"a|<c t="s"><v>0</v></c>|99|49"#, json!("B2 struck_out")),
        ("~a|2|99|49", json!("- hidden_row")),
    ] {
        let sheet = data(&format!("id|qty|原价|活动价\n{row}"));
        assert_eq!(first(&sheet), expected, "{row}");
    }
    let cents = data("id|qty|原价（美元分）|活动价（美元分）\na|2|9900|4900@2");
    assert_eq!(first(&cents), "D2 unclear_format");
}

#[test]
fn a_numeric_cell_needs_no_decimal_mark_and_proves_none() {
    let text = |text| format!(r#"<c t="inlineStr"><is><t>{text}</t></is></c>"#);
    let table = |quantity: &str, price: &str| data(&format!("id|qty|price\na|{quantity}|{price}"));
    assert_eq!(first(&table("1.125@3", "9,90")), json!([11_250, 990]));
    assert_eq!(first(&table(&text("12.000"), "9.9")), "B2 unclear_number");

    let mut options = super::options(&[]);
    options.mapping.decimal_mark = Some(super::DecimalMark::Comma);
    let read = super::sheet_with(alone(&table(&text("12.000"), "9.9")), &options).unwrap();
    assert_eq!(read.rows[0].term("quantity"), 12_000);
    assert_eq!(read.rows[0].term("price")["promotion_cents"], 990);
}

#[test]
fn hidden_decimals_and_a_date_marked_as_utc_get_a_warning() {
    let date = r#"<c t="d"><v>2127-11-11T20:00:00.000Z</v></c>"#;
    let sheet = data(&format!("id|qty|limit|start|原价|活动价\na|2|1|{date}|99|49.4@5"));
    let file = alone(&sheet);
    assert_eq!(rows(&file)[0][1]["starts_at"], "2127-11-11T12:00:00.000Z");
    let expected = [Warning::UtcMarkIgnored, Warning::RoundedByFormat];
    assert_eq!(warnings(&file), expected);

    let options = super::options(&[]);
    for (field, is_asked) in [("quantity", false), ("price.promotion_cents", true)] {
        let mut row = super::sheet_with(&file, &options).unwrap().rows.remove(0);
        row.record(crate::Outcome::Changed, vec![super::change(field, 1, 2)], options.now);
        assert_eq!(row.warnings.contains(&Warning::RoundedByFormat), is_asked, "{field}");
    }
}

#[test]
fn an_end_in_a_date_cell_includes_its_day() {
    let file = alone(&data("id|qty|Start|End\na|2|83226@7|83228@7"));
    assert_eq!(rows(&file)[0][1]["ends_at"], "2127-11-13T16:00:00.000Z");
    assert_eq!(warnings(file), []);
}

#[test]
fn a_comment_is_listed_and_stops_the_import_only_with_a_unit() {
    let table = data("id|qty|活动价\na|2|4900\nb|2|4900");
    let file = workbook(&table, "", &[("B3", "Ann: R&amp;D approved 1")]);
    assert_eq!(unread(&file, &[]), ["", "B3 Ann: R&D approved 1"]);
    assert_eq!(warnings(&file), [Warning::UnreadComment]);
    assert_eq!(unread(&file, &["!B3"]), ["", ""]);
    let cents = sheet(workbook(&table, "", &[("C1", "Ann:\n单位：分")]), &[]);
    assert!(matches!(cents, Err(SheetError::MappingNeeded(_))));
}

#[test]
fn merged_headings_apply_to_their_columns_and_a_merged_quantity_is_refused() {
    let cents = "id|qty|价格（分）\n||原价|活动价\na|2|9900|4900";
    let cents = merged(cents, &["A1:A2", "B1:B2", "C1:D1"]);
    assert_eq!(first(&cents), json!([2, 4900]));
    let pool = merged("id|qty\na|100\nb", &["B2:B3"]);
    assert_eq!(first(&pool), "B2 merged_cell");
    let limits = merged("id|qty|per pin|per order\na|9|2", &["C2:D2"]);
    assert_eq!(first(&limits), "C2 merged_cell");
}

#[test]
fn a_hidden_column_must_be_mapped_or_ignored() {
    let hidden = r#"<cols><col min="3" max="3" hidden="1"/></cols>"#.to_owned();
    let file = alone(&(hidden + &data("id|qty|limit\na|9|2")));
    let error = sheet(&file, &[]).unwrap_err();
    assert_eq!(json!(error.layout().unwrap().columns[2].problem), "hidden");
    for (flag, limit) in [("per_pin=C", json!(2)), ("-C", Value::Null)] {
        let read = json!(sheet(&file, &[flag]).unwrap());
        assert_eq!(read["rows"][0]["promotion"]["limits"]["per_pin"], limit);
    }
}

#[test]
fn another_sheet_gets_a_warning_and_stops_the_import_if_it_fits_as_well() {
    let sale = data("活动编号|数量\na|9");
    let second_day = workbook(&sale, &data("活动编号|秒杀总量\nz|1"), &[]);
    let both = SheetError::SeveralSheets(vec!["one".to_owned(), "two".to_owned()]);
    assert_eq!(sheet(&second_day, &[]).err(), Some(both));
    assert_eq!(sheet(&second_day, &["@one"]).unwrap().ignored_sheets, ["two"]);
    assert_eq!(unread(&second_day, &["@one"]), [""]);
    let products = workbook(&data("商品ID|库存|售价\n1001|900|5"), &sale, &[]);
    assert_eq!(sheet(&products, &[]).unwrap().ignored_sheets, ["one"]);
    assert_eq!(warnings(products), [Warning::UnreadSheet]);
}
