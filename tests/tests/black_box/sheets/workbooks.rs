//! XLSX dates, numbers, formulas, merged cells and sheets, and small files that expand to a huge
//! size.

use std::io::{Cursor, Write};

use qiang_tests::Node;
use serde_json::json;
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use super::{MIDNIGHT, preview, rows};

const RELATIONS: &str = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";

/// The headings, as shared strings.
const HEAD: &str = r#"<row><c t="s"><v>0</v></c><c t="s"><v>1</v></c><c t="s"><v>3</v></c></row>"#;

fn archive(parts: &[(&str, &str)]) -> Vec<u8> {
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in parts {
        let options = SimpleFileOptions::default().compression_level(Some(1));
        archive.start_file(*name, options).expect("a part");
        archive.write_all(content.as_bytes()).expect("memory");
    }
    archive.finish().expect("an archive").into_inner()
}

/// A workbook with one sheet. Its shared string 2 is `text`.
fn workbook(rows: &str, text: &str, styles: &str) -> Vec<u8> {
    let relation = |kind: &str, target: &str| {
        let attributes = format!(r#"Id="r" Type="{RELATIONS}/{kind}" Target="{target}""#);
        format!("<Relationships><Relationship {attributes}/></Relationships>")
    };
    let sheets = r#"<sheets><sheet name="S" sheetId="1" r:id="r"/></sheets>"#;
    let texts = ["id", "qty", text, "sku"].map(|text| format!("<si><t>{text}</t></si>"));
    archive(&[
        ("_rels/.rels", &relation("officeDocument", "xl/workbook.xml")),
        ("xl/_rels/workbook.xml.rels", &relation("worksheet", "worksheets/s.xml")),
        ("xl/workbook.xml", &format!(r#"<workbook xmlns:r="{RELATIONS}">{sheets}</workbook>"#)),
        ("xl/sharedStrings.xml", &format!("<sst>{}</sst>", texts.concat())),
        ("xl/styles.xml", &format!("<styleSheet>{styles}</styleSheet>")),
        (
            "xl/worksheets/s.xml",
            &format!("<worksheet><sheetData>{HEAD}{rows}</sheetData></worksheet>"),
        ),
    ])
}

/// The file has a sheet of notes, 双11, 双12 and a hidden draft. 双11 has a title, headings in two
/// rows, one start merged over two rows, and a formula for a price.
#[test]
fn a_workbook_is_read_as_it_is_seen() {
    let node = Node::start();
    let file = include_bytes!("../../../data/sale.xlsx");
    let unchosen = preview(&node, file).refused(400, "sheet_needed");
    assert_eq!(unchosen["sheets"], json!(["双11", "双12"]));
    let path = "/v1/sheets/preview?time_zone=+08:00&currency=CNY&sheet=%E5%8F%8C11";
    let response = node.post_bytes(path, file);
    let phone = json!({
        "promotion_id": "phone", "quantity": 1200, "sku_ids": ["100012043978"],
        "starts_at": MIDNIGHT, "ends_at": "2127-11-11T15:59:59.000Z",
        "price": {"original_cents": 1990, "promotion_cents": 1393, "currency": "CNY"}
    });
    let case = json!({"promotion_id": "1002", "quantity": 5, "starts_at": MIDNIGHT});
    let expected = json!([[5, phone], [6, case], [8, "C8 error_cell, H8 mangled_number"]]);
    assert_eq!(rows(&response), expected);
}

#[test]
fn an_end_typed_as_24_o_clock_is_that_of_the_day() {
    let node = Node::start();
    let texts = |texts: &[&str]| -> String {
        let cell = |text| format!(r#"<c t="inlineStr"><is><t>{text}</t></is></c>"#);
        texts.iter().map(cell).collect()
    };
    let headings = texts(&["id", "qty", "活动日期", "开始时间", "结束时间"]);
    let cells =
        texts(&["A", "1", "2127/11/10"]) + r#"<c s="0"><v>0.5</v></c><c s="1"><v>1</v></c>"#;
    // h:mm and [h]:mm:ss
    let styles = r#"<cellXfs><xf numFmtId="20"/><xf numFmtId="46"/></cellXfs>"#;
    let file = workbook(&format!("<row>{headings}</row><row>{cells}</row>"), "", styles);
    let read = &rows(&preview(&node, file))[0][1];
    assert_eq!(read["starts_at"], "2127-11-10T04:00:00.000Z", "{read}");
    assert_eq!(read["ends_at"], MIDNIGHT);
}

#[test]
fn a_small_file_cannot_exhaust_the_memory_of_a_node() {
    let node = Node::start();
    let row = r#"<row><c t="s"><v>2</v></c><c><v>1</v></c></row>"#;
    let corner = format!(r#"{row}<row><c r="XFD1048576"><v>1</v></c></row>"#);
    let read = rows(&preview(&node, workbook(&corner, "A", "")));
    assert_eq!(read, json!([[2, {"promotion_id": "A", "quantity": 1}]]));

    let long = "x".repeat(100_000);
    let styles = format!("<cellXfs>{}</cellXfs>", "<xf/>".repeat(400_000));
    let outside = r#"<row><c r="A4294967295"><v>1</v></c></row>"#;
    let skus = r#"<row><c/><c/><c t="s"><v>2</v></c></row>"#.repeat(200);
    for (file, code, named) in [
        (workbook(&skus, &"a,".repeat(1000), ""), "file_too_large", "SKUs"),
        (workbook(row, &long.repeat(170), ""), "file_too_large", "unpacked"),
        (workbook(&row.repeat(200), &long, ""), "file_too_large", "in its cells"),
        (workbook(row, "A", &styles), "file_too_large", "16 MiB"),
        (workbook(outside, "A", ""), "file_damaged", "XLSX"),
        (archive(&[("content.xml", "")]), "file_of_other_kind", ".ods"),
        (archive(&[("sale.csv", "")]), "file_of_other_kind", "zip archive"),
    ] {
        let response = preview(&node, file);
        response.refused(400, code);
        assert!(response.text.contains(named), "{response}");
    }
}

#[test]
fn a_formula_that_was_never_calculated_is_no_empty_cell() {
    let row = r#"<row><c t="s"><v>2</v></c><c><f>1+1</f><v/></c></row>"#;
    let read = rows(&preview(&Node::start(), workbook(row, "A", "")));
    assert_eq!(read, json!([[2, "B2 error_cell"]]));
}

#[test]
fn an_end_includes_its_day_unless_the_cell_shows_midnight() {
    let node = Node::start();
    let styles = r#"<cellXfs><xf/><xf numFmtId="14"/><xf numFmtId="22"/></cellXfs>"#;
    let row = |style| {
        format!(r#"<row><c><v>{style}</v></c><c><v>5</v></c><c s="{style}"><v>73051</v></c></row>"#)
    };
    let file = workbook(&[1, 2].map(row).concat(), "", styles);
    let path = "/v1/sheets/preview?time_zone=UTC&column=ends_at=C";
    let rows = rows(&node.post_bytes(path, &file));
    assert_eq!(rows[0][1]["ends_at"], "2100-01-02T00:00:00.000Z");
    assert_eq!(rows[1][1]["ends_at"], "2100-01-01T00:00:00.000Z");
}
