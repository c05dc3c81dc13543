//! Viewing and editing promotions and orders in a browser.

use qiang_tests::{Browser, Node};
use serde_json::json;

const CONFIRMATION: &str = "I have reviewed these warnings";

#[test]
fn a_browser_shows_every_view_in_the_language_that_was_chosen() {
    let Some(page) = Browser::with_language("de,en") else {
        return;
    };
    let node = Node::start();
    node.promotion("phone").quantity(50).with("title", "<b>Phone</b>").create();
    node.grab("o-1", "alice").of("phone", 2).granted();
    let views = [
        ("promotions", "<b>Phone</b> phone On sale", "<b>Phone</b> phone 抢购中"),
        ("promotion?id=phone", "Remaining 48 of 50", "剩余数 48 / 50"),
        ("day?date=2099-11-11", "plus 1 already running", "另有 1 场此前已开始"),
        (
            "orders?pin=alice",
            "Awaiting payment alice <b>Phone</b> × 2 phone",
            "待支付 alice <b>Phone</b> × 2 phone",
        ),
        ("orders?order=o-1", "Customer ID alice", "用户账号（pin） alice"),
        ("orders?order=o-2", "Order not found. order_not_found", "订单不存在。"),
        ("cluster", "no archiver has reported a backup", "没有归档程序上报过备份"),
        ("cluster", "Tokens Not applicable", "令牌 不适用"),
        ("cluster", "Start qiang archive, or", "启动 qiang archive 或"),
        ("cluster", "GiB free", "剩余"),
        ("config", "per node 20,000", "流水保留 90 天"),
    ];
    for (view, english, _) in views {
        page.open(&node, view).sees(english);
    }
    page.open(&node, "orders?order=o-1").sees("Customer ID alice").press("Confirm payment");
    page.sees("it never learns of this sale").press("Close");
    page.press("中文").reload();
    for (view, _, chinese) in views {
        page.open(&node, view).sees(chinese);
    }
}

#[test]
fn the_form_of_a_promotion_catches_mistakes_before_they_sell() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    page.open(&node, "promotions").press("Create promotion");
    page.fill("Promotion ID", "tea").fill("Quantity", "5").fill("SKUs", "红色-XL，2, 3");
    page.fill("Original price", "9.999")
        .press("Create")
        .sees("Currency: Enter a three-letter code");
    page.fill("Currency", "CNY").press("Create").sees("Sale price: Enter a sale price");
    page.fill("Sale price", "19.99").press("Create").sees("CNY allows 2 decimal places");
    // A double click does not confirm the warnings.
    page.fill("Original price", "9.9").press("Create").press("Create");
    page.sees("There is no start date").sees("There is no end date").sees("no limit per customer");
    page.sees("(CN¥19.99) is higher than the original price (CN¥9.90)");
    // A confirmation does not carry over to changed values.
    page.press(CONFIRMATION)
        .fill("Starts", "2020-11-11T00:00")
        .press("Create")
        .sees("The start date, 2020-11-11 00:00:00, has passed");
    node.promotion_by_id("tea").response().refused(404, "promotion_not_found");

    // The node's import rules apply to the form too.
    page.fill("Starts", "2099-11-11T20:00")
        .fill("Sale price", "0")
        .fill("Original price", "4999")
        .fill("Limit per customer", "6")
        .press("Create");
    page.sees("(CN¥0.00) is zero, or less than 5% of the original price (CN¥4,999.00)")
        .sees("A purchase limit is higher than the quantity");

    page.fill("Sale price", "19.99")
        .fill("Original price", "29")
        .fill("Ends", "2099-11-12T20:00")
        .fill("Limit per customer", "1");
    page.press("Create").sees("Sale price CN¥19.99");
    let tea = node.promotion_by_id("tea").view();
    assert_eq!(tea["starts_at"], "2099-11-11T12:00:00.000Z");
    assert_eq!(tea["sku_ids"], json!(["红色-XL", "2", "3"]));
    assert_eq!(tea["price"]["promotion_cents"], 1999);
    assert_eq!(tea["limits"]["ipv6_prefix"], 64);

    page.press("Duplicate").fill("Starts", "2099-11-11T00:00").fill("Promotion ID", "tea");
    page.press("Create").sees("Choose another ID");
    page.fill("Promotion ID", "tea-2")
        .press("Create")
        .sees(
            "tea-2 would sell a SKU at the same time as tea, from separate stock. I have reviewed",
        )
        .does_not_see("beside another sale")
        .press(CONFIRMATION)
        .press("Create")
        .sees("Starts 2099-11-11 00:00:00");
    let copy = node.promotion_by_id("tea-2").view();
    for field in ["quantity", "sku_ids", "price", "limits", "channels"] {
        assert_eq!(copy[field], tea[field], "{field}");
    }
    page.press("Edit")
        .fill("Sale price", "0.25")
        .press("Save")
        .sees("(CN¥0.25) is zero, or less than 5%");
    page.fill("Sale price", "25")
        .fill("SKUs", "2, 4")
        .press("Save")
        .sees("increase from CN¥19.99 to CN¥25.00");
    page.press(CONFIRMATION)
        .press("Save")
        .sees("Sale price CN¥25.00")
        .sees("SKUs 2, 4")
        .sees("SKUs: 红色-XL, 2, 3 → 2, 4");

    // A node that is too busy for a preview does not block a change.
    page.until(
        "const real = fetch; return window.fetch = (url, options) =>
            url.pathname.endsWith('/preview') ? new Response('', {status: 429}) : real(url, options)",
    );
    page.press("Edit").fill("Sale price", "24").press("Save");
    page.sees("could not check these values").press(CONFIRMATION).press("Save");
    page.sees("Sale price CN¥24.00");

    page.press("Promotions").sees("Starts tea-2 Scheduled");
    page.fill("Sort by", "id").sees("Starts tea Scheduled");
    page.fill("Sort by", "earliest").sees("Starts tea-2 Scheduled");
    page.press("Calendar")
        .fill("Calendar", "2099-11-11")
        .sees("2 promotions start")
        .sees("Ends tea-2 Scheduled Overlaps another sale of this SKU 00:00:00");
    page.press("‹ Previous day").sees("No promotions on this day");
}

#[test]
fn orders_and_sales_are_corrected_without_undoing_what_others_did() {
    const ORDER: &str = "gid://shop/Order/#1?a=+";
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let sale = node.promotion("红色/XL").quantity(10).per_pin(3).create();
    node.grab(ORDER, "+8613800138000").of("红色/XL", 3).granted();
    node.grab("o-2", "bob").of("红色/XL", 3).granted();
    node.order("o-2").confirm().expect(200);

    page.open(&node, "orders?due=2020-01-01T00:00").sees("No orders found");
    page.fill("Payment due before", "2099-01-01T00:00")
        .fill("Customer ID", "+8613800138000")
        .press("Search");
    page.press(ORDER).press("Edit").fill("红色/XL", "1").press("Restock removed items");
    let transfer =
        |pin| page.fill("Customer ID", pin).press("Save").press(CONFIRMATION).press("Save");
    transfer("bob").sees("exceeds the limit per customer");
    transfer("李雷").sees("Customer ID 李雷");
    assert_eq!((sale.number("added"), sale.remaining()), (-2, 4));

    page.press("红色/XL").press("Adjust stock").fill("Adjust by", "5");
    sale.patch(&json!({"add_quantity": 5})).expect(200);
    page.press("Adjust").sees("Someone else has just adjusted the stock by +5").press("Close");
    assert_eq!(sale.remaining(), 9);

    page.press("Edit").fill("Limit per IP address", "7");
    sale.merge(&json!({"limits": {"per_pin": 4}})).expect(200);
    page.press("Save").sees("Limit per customer 4 Limit per order No limit Limit per IP address 7");

    a_price_that_a_colleague_corrects_meanwhile_stays(&page, &node);
    an_original_price_outlasts_an_equal_sale_price(&page, &node);
    the_history_has_each_price_in_its_currency(&page, &node);

    page.open(&node, "promotion?id=红色/XL")
        .sees("Limit per IP address 7")
        .press("Call off")
        .sees("qiang moves no money and stops no shipment")
        .press("Also cancel paid orders");
    page.press("Call off sale").sees("Remaining 13 of 13");
    page.press("Remove units").fill("Units to remove", "3").press("Remove");
    page.sees("Remaining 10 of 10");
    assert_eq!(sale.state(), "ended");
    page.press("Reopen").press("Reopen").sees("There is no end date");
    page.press(CONFIRMATION).press("Reopen").sees("Delete On sale");
}

fn a_price_that_a_colleague_corrects_meanwhile_stays(page: &Browser, node: &Node) {
    let tea = node.promotion("tea").price(2900, 99).create();
    let correct = |cents: u64| tea.merge(&json!({"price": {"promotion_cents": cents}})).expect(200);
    page.open(node, "promotion?id=tea")
        .sees("Sale price CN¥0.99")
        .press("Edit")
        .fill("Original price", "25");
    correct(990);
    page.press("Save")
        .sees("original price will change from CN¥29.00 to CN¥25.00")
        .does_not_see("sale price will")
        .press(CONFIRMATION)
        .press("Save")
        .sees("Sale price CN¥9.90 Original price CN¥25.00");

    page.press("Edit").fill("Original price", "");
    correct(890);
    page.press("Save").press(CONFIRMATION).press("Save").sees("Sale price CN¥8.90 Current price");
    assert_eq!(tea.view()["price"]["original_cents"], 890);

    page.press("Edit").fill("Sale price", "5");
    correct(790);
    page.press("Save")
        .sees("someone else has just changed this: Sale price: 8.90 → 7.90")
        .press("Close")
        .sees("Sale price CN¥7.90");
    page.press("Edit").fill("Original price", "7").press("Save");
    page.press(CONFIRMATION)
        .press("Save")
        .sees("Changes to tea saved. Please check: Sale price is higher");
}

fn an_original_price_outlasts_an_equal_sale_price(page: &Browser, node: &Node) {
    for (id, original, after) in [("listed", 1000, 1000), ("single", 800, 700)] {
        let sale = node.promotion(id).price(original, 800).create();
        page.open(node, &format!("promotion?id={id}")).sees("Sale price CN¥8.00");

        for price in ["10.00", "7.00"] {
            page.press("Edit").fill("Sale price", price).press("Save");
            page.press(CONFIRMATION).press("Save").sees(&format!("Sale price CN¥{price}"));
        }
        assert_eq!(sale.view()["price"]["original_cents"], after, "{id}");
    }
}

fn the_history_has_each_price_in_its_currency(page: &Browser, node: &Node) {
    let in_yen =
        json!({"price": {"promotion_cents": 150, "original_cents": 150, "currency": "JPY"}});
    node.promotion_by_id("single").merge(&in_yen).expect(200);
    page.sees("Sale price: 7.00 → 150").sees("Sale price: 10.00 → 7.00");
}

#[test]
fn a_duplicate_keeps_the_duration_of_the_original_and_rejects_truncated_skus() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    node.promotion("noon")
        .per_pin(1)
        .with("starts_at", "2099-11-11T04:00:00Z")
        .with("ends_at", "2099-11-11T05:00:00Z")
        .create();
    page.open(&node, "promotion?id=noon").press("Duplicate");
    page.fill("Promotion ID", "morning")
        .fill("Starts", "2099-11-10T09:00")
        .fill("Starts", "2099-11-11T09:00")
        .fill("SKUs", "7，1.00012E+11");
    page.press("Create").sees("SKUs: The spreadsheet shortened");
    page.fill("SKUs", "7").press("Create").sees("Ends 2099-11-11 10:00:00");
    page.press("Duplicate")
        .fill("Promotion ID", "long")
        .fill("Ends", "2099-11-12T00:00")
        .fill("Starts", "2099-11-11T08:00");
    page.press("Create")
        .sees("long would sell a SKU at the same time as morning")
        .press(CONFIRMATION)
        .press("Create")
        .sees("Ends 2099-11-12 00:00:00");
}
