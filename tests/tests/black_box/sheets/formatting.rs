//! What a workbook shows counts: number formats, hidden and struck-out cells, merges, other sheets.

use qiang_tests::Node;
use serde_json::{Value, json};

use super::workbooks::{RELATIONS, archive};
use super::{preview, rows};

/// Style 1 is a percentage, 2 has a dollar sign, 3 adds 万, 4 is struck out, 5 shows no decimals,
/// and 6 shows 4900 as 49.00.
const STYLES: &str = r#"<styleSheet><numFmts><numFmt numFmtId="164" formatCode="&quot;$&quot;0.00"/>
    <numFmt numFmtId="165" formatCode="0&quot;万&quot;"/><numFmt numFmtId="166" formatCode="0\.00"/>
    </numFmts><fonts><font><strike val="0"/></font><font><strike/></font></fonts><cellXfs><xf/>
    <xf numFmtId="9"/><xf numFmtId="164"/><xf numFmtId="165"/><xf fontId="1"/><xf numFmtId="1"/>
    <xf numFmtId="166"/></cellXfs></styleSheet>"#;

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
    format!(
        "<sheetData>{}</sheetData>",
        table.lines().map(row).collect::<String>()
    )
}

fn merged(table: &str, ranges: &[&str]) -> String {
    let ranges = ranges
        .iter()
        .map(|range| format!(r#"<mergeCell ref="{range}"/>"#));
    format!(
        "{}<mergeCells>{}</mergeCells>",
        data(table),
        ranges.collect::<Vec<_>>().concat()
    )
}

/// A workbook as a library writes it, with the sheets `one` and `two`.
fn workbook(one: &str, two: &str) -> Vec<u8> {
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
        (
            "_rels/.rels",
            &list(relation("r", "officeDocument", "xl/workbook.xml")),
        ),
        ("xl/_rels/workbook.xml.rels", &list(sheets)),
        ("xl/workbook.xml", &book),
        ("xl/styles.xml", STYLES),
        ("xl/sharedStrings.xml", STRINGS),
        ("xl/a.xml", &format!("<worksheet>{one}</worksheet>")),
        ("xl/b.xml", &format!("<worksheet>{two}</worksheet>")),
    ])
}

fn alone(sheet: &str) -> Vec<u8> {
    workbook(sheet, "<sheetData/>")
}

/// The quantity and sale price of the first row, or its problems.
#[track_caller]
fn first(node: &Node, sheet: &str) -> Value {
    match rows(&preview(node, alone(sheet)))[0][1].take() {
        Value::String(problems) => json!(problems),
        read => json!([read["quantity"], read["price"]["promotion_cents"]]),
    }
}

#[test]
fn a_cell_is_read_as_it_is_shown_or_is_refused() {
    let node = Node::start();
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
        assert_eq!(first(&node, &sheet), expected, "{row}");
    }
    let cents = data("id|qty|原价（美元分）|活动价（美元分）\na|2|9900|4900@2");
    assert_eq!(first(&node, &cents), "D2 unclear_format");
}

#[test]
fn hidden_decimals_and_a_date_marked_as_utc_get_a_warning() {
    let date = r#"<c t="d"><v>2127-11-11T20:00:00.000Z</v></c>"#;
    let sheet = data(&format!(
        "id|qty|limit|start|原价|活动价\na|2|1|{date}|99|49.4@5"
    ));
    let read = preview(&Node::start(), alone(&sheet)).expect(200);
    let row = &read["rows"][0];
    assert_eq!(row["promotion"]["starts_at"], "2127-11-11T12:00:00.000Z");
    assert_eq!(
        row["warnings"],
        json!(["utc_mark_ignored", "rounded_by_format"])
    );
}

#[test]
fn merged_headings_apply_to_their_columns_and_a_merged_quantity_is_refused() {
    let node = Node::start();
    let cents = "id|qty|价格（分）\n||原价|活动价\na|2|9900|4900";
    let cents = merged(cents, &["A1:A2", "B1:B2", "C1:D1"]);
    assert_eq!(first(&node, &cents), json!([2, 4900]));
    let pool = merged("id|qty\na|100\nb", &["B2:B3"]);
    assert_eq!(first(&node, &pool), "B2 merged_cell");
    let limits = merged("id|qty|per pin|per order\na|9|2", &["C2:D2"]);
    assert_eq!(first(&node, &limits), "C2 merged_cell");
}

#[test]
fn a_hidden_column_must_be_mapped_or_ignored() {
    let node = Node::start();
    let hidden = r#"<cols><col min="3" max="3" hidden="1"/></cols>"#.to_owned();
    let file = alone(&(hidden + &data("id|qty|limit\na|9|2")));
    let refusal = preview(&node, &file).refused(400, "mapping_needed");
    assert_eq!(refusal["columns"][2]["problem"], "hidden");
    for (query, limit) in [
        ("column=per_pin=C", json!(2)),
        ("ignore_column=C", Value::Null),
    ] {
        let response = node.post_bytes(&format!("/v1/sheets/preview?{query}"), &file);
        assert_eq!(rows(&response)[0][1]["limits"]["per_pin"], limit);
    }
}

#[test]
fn another_sheet_is_named_and_stops_the_import_if_it_may_have_promotions() {
    let node = Node::start();
    let sale = data("活动编号|数量\na|9");
    let second_day = workbook(&sale, &data("活动编号|秒杀总量\nz|1"));
    let refusal = preview(&node, &second_day).refused(400, "sheet_needed");
    assert_eq!(refusal["sheets"], json!(["one", "two"]));
    let chosen = node.post_bytes("/v1/sheets/preview?sheet=one", &second_day);
    assert_eq!(chosen.expect(200)["ignored_sheets"], json!(["two"]));
    let products = workbook(&data("商品ID|库存|售价\n1001|900|5"), &sale);
    assert_eq!(
        preview(&node, products).expect(200)["ignored_sheets"],
        json!(["one"])
    );
}
