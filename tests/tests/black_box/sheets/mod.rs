//! Spreadsheet import and CSV export.

mod command;
mod corrections;
mod current_stock;
mod downloads;
mod files;
mod mapping;
mod moved_sales;
mod outdated;
mod plan_model;
mod plans;
mod previews;
mod questions;
mod unasked;
mod unasked_fields;
mod weekly;
mod workbooks;

use qiang_tests::{Node, Response};
use serde_json::{Value, json};

/// Midnight of 2127-11-11 in Shanghai.
const MIDNIGHT: &str = "2127-11-10T16:00:00.000Z";

#[track_caller]
fn preview(node: &Node, file: impl AsRef<[u8]>) -> Response {
    node.post_bytes("/v1/sheets/preview?time_zone=Asia/Shanghai&currency=CNY", file.as_ref())
}

/// For each row, its number and either its promotion or `"CELL code"` for each problem.
#[track_caller]
fn rows(response: &Response) -> Value {
    let text = |value: &Value| value.as_str().unwrap_or("-").to_owned();
    let describe =
        |problem: &Value| format!("{} {}", text(&problem["cell"]), text(&problem["code"]));
    let row = |row: &Value| match row["problems"].as_array().expect("problems").as_slice() {
        [] => json!([row["row"], row["promotion"]]),
        problems => {
            json!([row["row"], problems.iter().map(describe).collect::<Vec<_>>().join(", ")])
        }
    };
    response.expect(200)["rows"].as_array().expect("rows").iter().map(row).collect()
}

/// Writes a scratch file and returns its path.
fn saved(node: &Node, content: impl AsRef<[u8]>) -> String {
    let file = node.scratch("双11 (2).csv");
    std::fs::write(&file, content).expect("a scratch file");
    file.to_str().expect("a path that is text").to_owned()
}

fn gb18030(text: &str) -> Vec<u8> {
    encoding_rs::GB18030.encode(text).0.into_owned()
}
