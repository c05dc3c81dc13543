//! A complete sale as a merchandiser runs it, in the Chinese interface.

use qiang_tests::{Browser, Client, Node, parse_rfc3339_ms, wait_until};
use serde_json::{Value, json};
use std::time::Duration;

/// A CSV file as Excel saves it on Chinese Windows (view it with `iconv -f gbk`). `phone` has 1,200
/// units, limited to one per account, and starts immediately. `tea` starts in 2099. Excel has
/// truncated the SKU of `case`.
const SPREADSHEET: &[u8] = include_bytes!("sale.gbk.csv");

#[test]
fn a_sale_is_imported_from_a_spreadsheet_and_the_page_shows_when_it_sold_out() {
    let Some(page) = Browser::with_language("zh-CN") else {
        return;
    };
    let node = Node::start();
    page.open(&node, "promotions").press("导入表格");
    page.upload("双11.pdf", b"%PDF-1.7\n").sees("请另存为 XLSX 或 CSV");
    page.upload("双11.csv", SPREADSHEET).fill("币种", "CNY").press("使用 Asia/Shanghai");
    page.press("确认并预览").sees("2 个待创建 · 1 行有误");
    page.sees("H6 SKU 1.00012E+11 数字已被表格软件截断").sees("以下列不会导入：备注");
    page.sees("旗舰手机").sees("1,200 ¥3,999.00 ¥4,999.00");
    let question = "1 个活动：这一行没有开始时间，所以会立即或在 0:00 开抢";
    page.sees(question).press("创建 2 个活动").sees(question);
    page.press("跳过有误的 1 行").press("创建");
    page.until("return !front.querySelector('form').checkValidity()");
    assert_eq!(node.get("/v1/promotions").json()["promotions"], json!([]));
    page.press("我已核对，确认无误").press("创建").sees("2 个已创建 · 1 行有误");
    assert_eq!(node.promotion_by_id("tea").view()["starts_at"], "2099-11-10T16:00:00.000Z");

    page.press("旗舰手机").sees("剩余数 1,200 / 1,200");
    node.grab("first", "=李雷").of("phone", 1).granted();
    node.grab("second", "=李雷").of("phone", 1).refused(409, "pin_limit");
    node.order("first").confirm().expect(200);
    rush(&node, 8, 250);
    let last = last_grant(&node);

    page.sees("剩余数 0 / 1,200").reload();
    let seconds = parse_rfc3339_ms(&last) / 1000;
    let (hour, minute, second) = ((seconds / 3600 + 8) % 24, seconds / 60 % 60, seconds % 60);
    page.sees(&format!("抢光时间 {hour:02}:{minute:02}:{second:02}"));
    page.sees("抢出件数 1,200").sees("来晚了 801").sees("超每人限购 1").sees("已支付 1 超时未付 0");
    page.until("return front.querySelector('figure .line').getBBox().height === 1200");

    page.open(&node, "orders?promotion=phone").press("导出表格").press("导出");
    let orders = page.downloaded();
    assert_eq!(orders.lines().count(), 1 + 1200);
    assert!(orders.starts_with("\u{feff}订单"), "{orders}");
    assert!(orders.contains("=李雷") && !orders.contains(",=李雷"), "{orders}");

    page.press("活动").sees("旗舰手机").press("导出表格").press("导出");
    let promotions = page.downloaded();
    page.press("导入表格").upload("活动.csv", promotions.as_bytes()).sees("2 个已存在");
}

#[test]
fn every_column_of_the_template_is_read_in_both_languages() {
    const ROW: &str = "tea,Tea,5,2099-11-11 00:00,2099-11-12 00:00,1,1,29,19,100\n";
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    page.open(&node, "sheet");
    for (download, other_language) in [("Download template", "中文"), ("下载模板", "English")]
    {
        let filled = page.press(download).downloaded() + ROW;
        let preview =
            node.post_text("/v1/sheets/preview?time_zone=UTC&currency=EUR", &filled).expect(200);
        assert_eq!(preview["ignored"], json!([]), "{filled}");
        assert_eq!(preview["rows"][0]["outcome"], "valid", "{preview}");
        assert_eq!(preview["rows"][0]["warnings"], json!([]), "{preview}");
        page.press(other_language);
    }
}

#[test]
fn the_preview_has_times_and_money_as_the_file_means_them() {
    const FILE: &[u8] =
        b"id,quantity,start,original price,sale price\ntea,5,2099-11-11 00:00,29,19\n";
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    page.open(&node, "sheet").upload("tea.csv", FILE).fill("Currency", "CNY");
    page.press("Use Asia/Shanghai").sees("2099-11-11 00:00:00");
    page.fill("Time zone of the file", "UTC").sees("2099-11-11 08:00:00");
    for (currency, shown) in [("JPY", "¥19 ¥29"), ("IQD", "IQD 19.000"), ("IDR", "IDR 19.00")] {
        page.fill("Currency", currency).sees(shown);
    }
    page.upload("tea.csv", b"id,quantity,per order,list price\ntea,5,2,\nrice,5,,19\n")
        .sees("Limit per order: 2")
        .sees("A column is missing. An original price requires a sale price");
    page.fill("Time zone of the file", "Peking").sees("Time zone: Unknown time zone");
}

/// Runs `callers` concurrent clients. Each grabs one phone for each of `buyers` buyers.
fn rush(node: &Client, callers: usize, buyers: usize) {
    std::thread::scope(|scope| {
        for caller in 0..callers {
            let client = Client::new(node.address());
            scope.spawn(move || {
                let ids: Vec<_> = (0..buyers).map(|buyer| format!("o-{caller}-{buyer}")).collect();
                for ids in ids.chunks(25) {
                    let grabs: Vec<_> =
                        ids.iter().map(|id| client.grab(id, id).of("phone", 1).body()).collect();
                    client.grab_batch(&grabs).expect(200);
                }
            });
        }
    });
}

/// The time of the last grant, according to the flows.
fn last_grant(node: &Client) -> String {
    wait_until(Duration::from_mins(1), "all grants are flows", || {
        let lines = node.get("/v1/flows?promotion_id=phone&limit=10000").text;
        let flows = lines.lines().flat_map(serde_json::from_str::<Value>);
        let last = flows.filter(|flow| flow["type"] == "granted").nth(1199).ok_or("fewer")?;
        Ok(last["at"].as_str().expect("a time").to_owned())
    })
}
