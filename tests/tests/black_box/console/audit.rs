//! The audit trail on a promotion's page.

use crate::http::roles::{RoleNode, token};
use qiang_tests::{Browser, Node};
use serde_json::json;

#[test]
fn a_promotion_shows_who_changed_it_in_both_languages() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let RoleNode { node, .. } = RoleNode::start(Node::builder());
    let [admin, planner] = ["admin", "merchandiser"].map(|role| node.with_token(&token(role)));
    let promotion = planner.promotion("B").price(900, 500).create();
    let cheaper = json!({"price": {"promotion_cents": 450}});
    promotion.merge(&cheaper).expect(200);
    admin.grab("o-1", "alice").of("B", 2).granted();
    admin.order("o-1").confirm().expect(200);
    let refund = json!({"reason": "user", "refund": true});
    admin.order("o-1").cancel_with(&refund).expect(200);

    page.open(&node, "promotion?id=B");
    page.fill("Access token", &token("admin")).press("Sign in");
    page.sees("History").sees("merchandiser");
    page.sees("Sale price: 5.00 → 4.50");
    page.sees("Order refunded o-1").sees("Quantity of B: 2 → 0");
    promotion.stop().expect(200);
    page.sees("Stopped").press("中文");
    page.sees("操作记录").sees("活动价：5.00 → 4.50");
    page.sees("订单退款 o-1");

    page.press("English").press("admin (admin)");
    page.fill("Access token", &token("merchandiser")).press("Sign in");
    page.sees("merchandiser (merchandiser)").reload();
    page.sees("Sale price: 5.00 → 4.50").does_not_see("o-1");
}
