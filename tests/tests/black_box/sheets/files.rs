//! Encodings, separators and JSON layouts, and files of unsupported types.

use std::process::Command;

use qiang_tests::{Node, binary, run};
use serde_json::json;

use super::{MIDNIGHT, gb18030, preview, rows, saved};

fn encodings(text: &str) -> [Vec<u8>; 4] {
    let marked = format!("\u{feff}{text}");
    [
        text.into(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        marked.into(),
    ]
}

#[test]
fn every_encoding_separator_and_line_end_gives_the_same_rows() {
    let node = Node::start();
    let table = "[双11] 秒杀, 第一场; 终稿\n\n序号|活动编号|标题|数量|开始时间\n\
        1|phone|\"手机; 🔥\n半价\"|\"1,200\"|2127/11/11 0:00\n\n||||\n2|壳||5|\n3||||\n合计|||1205|\n";
    let expected = json!([
        [4, {"promotion_id": "phone", "title": "手机; 🔥\n半价", "quantity": 1200, "starts_at": MIDNIGHT}],
        [7, {"promotion_id": "壳", "quantity": 5}]
    ]);
    let path = "/v1/sheets/preview?time_zone=Asia/Shanghai&decimal_mark=point";
    for separator in [",", ";", "\t"] {
        for end in ["\n", "\r\n", "\r"] {
            let text = table.replace('|', separator).replace('\n', end);
            for file in encodings(&text).into_iter().chain([gb18030(&text)]) {
                assert_eq!(rows(&node.post_bytes(path, &file)), expected, "{file:?}");
            }
        }
    }
}

#[test]
fn a_sku_outside_ascii_is_imported_only_in_a_stated_encoding() {
    let node = Node::start();
    let bytes = encoding_rs::SHIFT_JIS.encode("SKU,Title,Qty\nTS-黒,炊飯器,5\n").0;
    let file = saved(&node, &bytes);
    let advice = ["encoding was guessed to be", "CSV UTF-8", "--encoding"];
    node.cli(&["promo", "import", &file, "--yes"]).fails_naming(1, &advice);

    let stated = node.post_bytes("/v1/sheets/preview?encoding=shift_jis", &bytes);
    assert_eq!(rows(&stated)[0][1]["sku_ids"], json!(["TS-黒"]));
    node.post_bytes("/v1/sheets/preview?encoding=morse", &bytes).invalid_field("encoding");

    node.cli(&["promo", "import", &file, "--encoding", "shift_jis"]).ok();
    assert_eq!(node.get("/v1/promotions").json()["promotions"][0]["promotion_id"], "TS-黒");
}

#[test]
fn millions_of_empty_cells_are_imported_in_little_memory() {
    let node = Node::start();
    let file = saved(&node, format!("ID,Quantity\n{}\nA,5\n", ",".repeat(20 << 20)));
    let mut import = Command::new("sh");
    import.args(["-c", r#"ulimit -d 300000 && exec "$0" "$@""#]);
    import.arg(binary()).args(["promo", "import", &file]);
    run(import.args(["--server", &node.http_address()])).ok();
    assert_eq!(node.promotion_by_id("A").remaining(), 5);
}

#[test]
fn headings_are_known_by_many_names_and_the_others_are_named() {
    let node = Node::start();
    let expected =
        json!({"promotion_id": "A", "quantity": 9, "limits": {"per_pin": 2, "per_order": 1}});
    for (headings, ignored) in [
        ("promotion_id,quantity,limits.per_pin,per_order", "notes"),
        ("Promotion ID ,QTY,Limit per person,Max per order", "ID"),
        ("*活动ＩＤ,活动库存（件）,限购,限购（每单）", "库存"),
        ("活动编号 Promotion ID,数量/件,单人限购,单笔限购", "备注"),
    ] {
        let response = preview(&node, format!("{ignored},{headings}\n7,A,9,2,1"));
        assert_eq!(rows(&response)[0][1], expected, "{headings}");
        assert_eq!(response.json()["ignored"], json!([{"cell": "A1", "heading": ignored}]));
    }
}

#[test]
fn json_is_read_as_lines_as_an_array_and_indented() {
    let node = Node::start();
    let [a, b] = ["手机", "B"].map(|id| json!({"promotion_id": id, "quantity": 1}));
    for (text, first, second) in [
        (format!("{a}\r\n\r\n{b}"), 1, 3),
        (format!("[{a},{b}]"), 1, 2),
        (format!("{:#}", json!([a, b])), 2, 6),
        (format!("{a:#}\n{b:#}"), 1, 5),
    ] {
        for file in encodings(&text) {
            assert_eq!(rows(&preview(&node, file)), json!([[first, a], [second, b]]), "{text}");
        }
    }
    let one_wrong = rows(&preview(&node, format!("oops\n{a}")));
    assert_eq!(one_wrong, json!([[1, "- invalid_request"], [2, a]]));
    let marked = node.post_text("/v1/promotions/import", &format!("\u{feff}{a}"));
    assert_eq!(marked.json()["outcome"], "created");
}

#[test]
fn a_file_that_cannot_be_read_is_named_as_what_it_is() {
    let node = Node::start();
    let long = "id,qty\n".to_owned() + &"A,1\n".repeat(8193);
    let cases: [(&[u8], &str, &str); 16] = [
        (b"", "file_empty", "nothing in it"),
        (b"\xEF\xBB\xBF\r\n", "file_empty", "nothing in it"),
        (b"[]", "file_empty", "nothing in it"),
        (b"id,qty\n,\n", "file_empty", "only headings"),
        (b"%PDF-1.7\n", "file_of_other_kind", "PDF"),
        (b"\xD0\xCF\x11\xE0\xA1\xB1", "file_of_other_kind", ".xls"),
        (b"<html><table>", "file_of_other_kind", "HTML"),
        (b"\0\0\0\0\x01\x02", "file_of_other_kind", "binary"),
        (b"id,Gr\xF6\xDFe\nM\xFCnchen,1", "headings_missing", "guessed to be windows-1252"),
        (b"PK\x03\x04cut", "file_damaged", "XLSX"),
        (b"[\n{},\n{}\n", "file_damaged", "line 4"),
        (b"id,qty,notes\nA,1,\"so\nB,1,\n", "file_damaged", "row 2"),
        (b"Sale\nid,amount\nA,1", "headings_missing", "id, amount"),
        (b"id,qty,Qty\nA,1,2", "heading_twice", "B1 and C1"),
        (b"id,qty,start\nA,1,2127-11-11", "time_zone_needed", "C2"),
        (long.as_bytes(), "file_too_large", "8192 rows"),
    ];
    for (file, code, named) in cases {
        let response = node.post_bytes("/v1/sheets/preview", file);
        response.refused(400, code);
        assert!(response.text.contains(named), "{response}");
    }
    node.post_text("/v1/sheets/preview?time_zone=Mars", "").invalid_field("time_zone");
}

#[test]
fn a_preview_names_every_problem_and_likely_mistake_and_changes_nothing() {
    let node = Node::start();
    node.promotion("same").quantity(5).create();
    node.promotion("other").quantity(5).create();
    let file = "活动编号,数量,开始时间,结束时间,每人限购,原价,活动价\n\
        good,1,2127-11-11,,1,2,1\nhasty,1,,,,1,2\nlate,1,2020-01-01,2020-01-02,1\nsame,5\n\
        other,6\ngood,x,2127-11-11,2127-11-10\n,1\nslipped,1,,,1,4,999,\n小计,3";
    let response = preview(&node, file);
    let refused = json!([
        [6, "- promotion_exists"],
        [7, "A7 duplicate_id, B7 not_a_number, D7 ends_before_start"],
        [8, "A8 missing"],
        [9, "- extra_cells"],
        [10, "A10 not_an_id"]
    ]);
    assert_eq!(json!(rows(&response).as_array().expect("rows")[4..]), refused);
    assert!(!response.text.contains("PATCH"), "{response}");
    let rows = &response.json()["rows"];
    let results = [0, 1, 2, 3].map(|at| json!([rows[at]["outcome"], rows[at]["warnings"]]));
    let hasty = [
        "starts_at_once",
        "price_above_original",
        "no_limit_per_pin",
        "no_start",
        "no_sku",
        "no_end",
    ];
    let expected = [
        json!(["valid", ["no_sku", "no_end"]]),
        json!(["valid", hasty]),
        json!([
            "valid",
            ["started_in_the_past", "already_over", "no_price", "started_long_ago", "no_sku"]
        ]),
        json!(["exists", []]),
    ];
    assert_eq!(results, expected);
    node.promotion_by_id("good").response().refused(404, "promotion_not_found");
}
