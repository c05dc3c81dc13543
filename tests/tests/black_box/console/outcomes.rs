//! A message reports what the node has done, not what the console asked for.

use qiang_tests::{Browser, Node};
use serde_json::json;

/// All steps share one browser, because starting it takes longer than they do.
#[test]
fn a_message_reports_the_outcome_on_the_node() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();

    a_repeat_counts_only_new_slots(&page, &node);
    an_order_that_has_moved_on_is_left_alone(&page, &node);
    added_units_go_to_waiting_orders(&page, &node);
    a_refused_field_is_explained_in_chinese(&page, &node);
}

fn a_repeat_counts_only_new_slots(page: &Browser, node: &Node) {
    node.promotion("tea")
        .per_pin(1)
        .with("starts_at", "2099-11-11T02:00:00Z")
        .with("ends_at", "2099-11-11T04:00:00Z")
        .create();
    let repeat_until = |day: &str| {
        page.open(node, "promotion?id=tea").press("Duplicate").fill("Promotion ID", "t");
        page.fill("Every day until", day).press("Create")
    };
    let confirm =
        |size: &str| page.sees(size).press("I have reviewed these warnings").press("Create");

    repeat_until("2099-11-12");
    confirm("This creates 2 sales").sees("2 promotions created.");
    repeat_until("2099-11-13");
    confirm("This creates 1 sale,").sees("1 promotion created. 2 already existed.");
    repeat_until("2099-11-13").sees("All of these slots already exist").press("Close");

    page.press("Duplicate").fill("Promotion ID", "t").fill("Title", "Another");
    page.fill("Every day until", "2099-11-12").press("Create");
    page.sees("A different promotion already uses the ID t-20991111-1000").press("Close");

    let later = json!({"starts_at": "2099-11-20T02:00:00Z", "ends_at": "2099-11-20T04:00:00Z"});
    node.promotion_by_id("t-20991111-1000").merge(&later).expect(200);
    repeat_until("2099-11-14").sees("was moved or called off, such as t-20991111-1000");
    assert_eq!(node.promotion_by_id("t-20991114-1000").response().status, 404);

    page.press("Close").press("Duplicate").fill("Promotion ID", "once").press("Create");
    page.sees("Promotion once created").sees("once Orders");
    page.press("Duplicate").fill("Promotion ID", "once").press("Create");
    page.sees("once already exists, so nothing was created").press("Close");
}

fn an_order_that_has_moved_on_is_left_alone(page: &Browser, node: &Node) {
    node.promotion("cup").quantity(1).with("waiting_list", json!({"max": 10})).create();
    node.grab("o-1", "ann").of("cup", 1).granted();
    assert_eq!(node.grab("o-2", "bob").of("cup", 1).waits(), Some(1));

    page.open(node, "orders?order=o-1").sees("Customer ID ann");
    page.press("Edit").fill("Payment due", "2099-01-01T00:00");
    node.order("o-1").confirm().expect(200);
    page.press("Save").sees("o-1 now has the status “Paid”. Nothing was done.").press("Close");

    page.open(node, "orders?order=o-2").sees("Position 1").press("Cancel order");
    node.promotion_by_id("cup").merge(&json!({"add_quantity": 1})).expect(200);
    page.until("return document.querySelector('main .badge.held')");
    page.press("Cancel order").sees("o-2 now has the status “Awaiting payment”").press("Close");
    assert_eq!(node.order("o-2").view()["state"], "held");

    page.open(node, "orders?order=o-1").press("Refund");
    node.order("o-1").cancel_with(&json!({"reason": "user", "refund": true})).expect(200);
    page.press("Refund and restock").sees("o-1 now has the status “Refunded”").press("Close");
}

fn added_units_go_to_waiting_orders(page: &Browser, node: &Node) {
    assert_eq!(node.grab("o-3", "cy").of("cup", 2).waits(), Some(1));

    page.open(node, "promotion?id=cup").press("Adjust stock").fill("Adjust by", "1");
    node.promotion_by_id("cup").merge(&json!({"title": "Cup"})).expect(200);
    page.sees("Before you add units, set them aside").press("Adjust");
    page.sees("1 unit added to cup. Waiting orders are served first.").sees("Remaining 0 of 3");

    // Nobody gets the units of a stopped sale. Once it is resumed, the waiting order comes first.
    assert_eq!(node.grab("o-4", "di").of("cup", 1).waits(), Some(1));
    node.promotion_by_id("cup").stop().expect(200);
    page.sees("The sale is stopped").press("Adjust stock").fill("Adjust by", "1").press("Adjust");
    page.sees("1 unit added to cup. The sale is stopped").sees("Remaining 1 of 4");
    page.press("Resume").sees("Waiting orders are served first").press("Resume sale");
    page.sees("cup resumed. Waiting orders are served first.");
}

fn a_refused_field_is_explained_in_chinese(page: &Browser, node: &Node) {
    page.press("中文").open(node, "promotion?id=tea").sees("未开始").press("修改");
    page.fill("库存池", "hal").press("保存").sees("库存池：编号为 hal 的活动不存在");
    page.fill("库存池", "").fill("标题", &"茶".repeat(200)).press("保存");
    page.sees("标题：最长 512 字节").does_not_see("bytes").press("关闭");

    page.press("配置").press("暂停超时取消").fill("暂停超时取消至", "2099-01-01T00:00");
    page.press("暂停超时取消").sees("请填写未来 24 小时内的时间").does_not_see("hold");
}
