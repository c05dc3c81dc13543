//! The console's layout on a laptop and on a phone.

use qiang_tests::{Browser, Node, rfc3339};
use serde_json::json;

const LAPTOP_PX: u32 = 1366;
const PHONE_PX: u32 = 390;

/// A script for the number of tiles in each row of the first tiles, such as `4,3`.
const TILES_PER_ROW: &str = "const tiles = front.querySelector('.tiles').children;
    return [...Map.groupBy(tiles, (tile) => tile.offsetTop).values()].map((row) => row.length)";

#[test]
fn no_tile_of_a_promotion_stands_alone_in_a_row() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let end = rfc3339(30 * 86_400_000);
    node.promotion("tv").price(49_999_900, 39_999_900).with("ends_at", end.as_str()).create();
    node.promotion("mug").with("waiting_list", json!({"max": 10})).create();
    node.grab("o-1", "alice").of("tv", 50).granted();
    node.order("o-1").confirm().expect(200);

    page.set_width(LAPTOP_PX).open(&node, "promotion?id=tv").sees("Ends in 29 days");
    assert_eq!(page.until(TILES_PER_ROW), "6");
    assert_eq!(page.set_width(1024).until(TILES_PER_ROW), "3,3");

    page.set_width(LAPTOP_PX).open(&node, "promotion?id=mug").sees("Ends No end date");
    assert_eq!(page.until(TILES_PER_ROW), "4,3");

    a_long_customer_id_wraps(&page, &node);
}

fn a_long_customer_id_wraps(page: &Browser, node: &Node) {
    node.grab("o-2", &"b".repeat(128)).of("mug", 1).granted();

    page.open(node, "orders").sees("o-2 Awaiting payment");
    let width: u32 = page.until("return find('th', 'Customer ID').offsetWidth").parse().unwrap();
    assert!(width < LAPTOP_PX / 5, "the column is {width} px wide");
}

#[test]
fn a_phone_shows_every_order_once_on_short_pages() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    node.promotion("tea").price(900, 500).create();
    let orders: Vec<String> = (10..55).map(|number| format!("o-{number}")).collect();
    for order in &orders {
        node.grab(order, "alice").of("tea", 1).granted();
    }

    // The node sorts the first list, and the page sorts the second.
    for view in ["orders", "orders?sort=amount"] {
        page.set_width(PHONE_PX).open(&node, view).sees("Orders").reload();

        let mut listed = Vec::new();
        let mut previous = String::new();
        for expected in [20, 20, 5] {
            previous = page.until(&format!(
                "const ids = [...front.querySelectorAll('tbody a')].map((link) => link.text).join();
                return ids !== '{previous}' && ids"
            ));
            assert_eq!(previous.split(',').count(), expected, "{view}");
            listed.extend(previous.split(',').map(str::to_owned));

            let height: u32 = page.until("return front.scrollHeight").parse().unwrap();
            assert!(height < 4500, "{view} is {height} px long");
            if expected == 20 {
                page.until("scrollTo(0, front.scrollHeight); return true");
                page.press("Next page").until("return scrollY < 100");
            }
        }

        page.does_not_see("Next page");
        listed.sort();
        assert_eq!(listed, orders, "{view}");
    }
}
