//! Order search: pagination returns each matching order once, newest first or by payment deadline.

use qiang_tests::{Client, Cluster, Node, id_on_another_shard, rfc3339, url_encode};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread};

/// Returns the ids of all matching orders, and the number of pages.
fn found(node: &Client, query: &str) -> (Vec<String>, usize) {
    let (mut ids, mut after, mut pages) = (Vec::new(), String::new(), 0);
    loop {
        let page = node.get(&format!("/v1/orders?{query}{after}")).expect(200);
        ids.extend(ids_of(&page));
        pages += 1;
        match page["next"].as_str() {
            Some(next) => after = format!("&after={}", url_encode(next)),
            None => return (ids, pages),
        }
    }
}

#[test]
fn held_orders_are_sorted_by_payment_deadline() {
    let node = Node::start();
    let other = id_on_another_shard("fast", &["slow"]);
    for (promotion, ms) in [("slow", 600_000), (other.as_str(), 500_000)] {
        node.promotion(promotion).payment_timeout_ms(ms).create();
    }
    let mut expected = Vec::new();
    for (promotion, first) in [(other.as_str(), 0), ("slow", 5)] {
        for number in first..first + 5 {
            let order = format!("o-{number}");
            node.grab(&order, "alice").of(promotion, 1).granted();
            expected.push(order);
        }
    }
    assert_eq!(found(&node, "sort=pay_by&state=held"), (expected.clone(), 1));
    let (paged, pages) = found(&node, "sort=pay_by&state=held&limit=3");
    assert_eq!(paged, expected);
    assert!(pages >= 4, "{pages} pages");
    let before = url_encode(&rfc3339(550_000));
    let (soon, _) = found(&node, &format!("pay_before={before}"));
    assert_eq!(soon, expected[..5]);
}

#[test]
fn the_newest_orders_come_first_on_all_shards_and_with_every_filter() {
    let node = Node::builder().patient().start();
    let other = id_on_another_shard("B", &["A"]);
    for id in ["A", &other] {
        node.promotion(id).quantity(10_000).create();
    }
    // One promotion has more orders than one step of the search scans.
    for batch in 0..5 {
        let grab = |number: usize| {
            let (id, pin) = (format!("o-{}", number * 5 + batch), format!("p-{}", number % 7));
            let grab = node.grab(&id, &pin);
            match number % 10 {
                0 => grab.of(&other, 1),
                1 => grab.of(&other, 1).of("A", 1),
                _ => grab.of("A", 1),
            }
            .body()
        };
        let grabs: Vec<Value> = (0..300).map(grab).collect();
        node.grab_batch(&grabs).expect(200);
    }
    for number in [3, 700, 1499] {
        node.order(&format!("o-{number}")).confirm().expect(200);
    }
    let exchange = json!({"take": [{"promotion_id": other, "quantity": 1}]});
    node.order("o-10").change(&exchange).expect(200);
    let small = format!("promotion_id={other}");
    for (filter, count) in [
        ("", 1500),
        ("promotion_id=A", 1350),
        (small.as_str(), 301),
        ("pin=p-3", 215),
        ("state=confirmed", 3),
    ] {
        let mut keys: Vec<(String, String)> = Vec::new();
        let mut after = Some(String::new());
        while let Some(cursor) = after {
            let page =
                node.get(&format!("/v1/orders?sort=newest&limit=290&{filter}{cursor}")).expect(200);
            let orders = page["orders"].as_array().expect("a list").iter();
            let times = orders.map(|order| order["granted_at"].to_string());
            keys.extend(times.zip(ids_of(&page)));
            after = page["next"].as_str().map(|next| format!("&after={}", url_encode(next)));
        }
        assert_eq!(keys.len(), count, "{filter}");
        assert!(keys.is_sorted_by(|one, next| one > next), "{filter}: {keys:?}");
    }
}

#[test]
fn orders_are_found_by_promotion_account_and_state() {
    let node = Node::start();
    let other = id_on_another_shard("B", &["A"]);
    node.promotion("A").create();
    node.promotion(&other).create();
    node.grab("one", "alice").of("A", 1).granted();
    node.grab("both", "李雷").of(&other, 1).of("A", 2).granted();
    node.grab("paid", "alice").of(&other, 1).granted();
    node.order("paid").confirm().expect(200);
    node.grab("back", "alice").of("A", 1).granted();
    node.order("back").cancel("user").expect(200);
    for (query, expected) in [
        (String::new(), vec!["back", "both", "one", "paid"]),
        ("promotion_id=A".to_owned(), vec!["back", "both", "one"]),
        (format!("promotion_id={other}"), vec!["both", "paid"]),
        (format!("pin={}", url_encode("李雷")), vec!["both"]),
        ("pin=alice&state=confirmed".to_owned(), vec!["paid"]),
        ("promotion_id=A&state=held".to_owned(), vec!["both", "one"]),
        ("state=returned".to_owned(), vec!["back"]),
        ("pin=nobody".to_owned(), vec![]),
    ] {
        for options in ["", "limit=1", "sort=pay_by", "sort=pay_by&limit=1"] {
            let (mut ids, _) = found(&node, &format!("{query}&{options}"));
            ids.sort();
            assert_eq!(ids, expected, "{query}&{options}");
        }
    }
    let whole = node.get("/v1/orders?pin=%E6%9D%8E%E9%9B%B7").expect(200);
    assert_eq!(whole["orders"][0], node.order("both").view());
    // Shards are numbered from 0 to 15.
    node.get("/v1/orders?after=a-~0.16.0").invalid_field("after");
}

/// Creates promotion `A` with the held orders `o-00000` and so on, and returns their ids.
fn sale(node: &Client, orders: usize) -> Vec<String> {
    node.promotion("A").quantity(orders as u64).create();
    let ids: Vec<String> = (0..orders).map(|number| format!("o-{number:05}")).collect();
    let grab = |id: &String| node.grab(id, id).of("A", 1).body();
    let grabs: Vec<Value> = ids.iter().map(grab).collect();
    node.grab_batch(&grabs).expect(200);
    ids
}

/// The page after `previous`.
fn next_page(node: &Client, query: &str, previous: &Value) -> Value {
    let after = url_encode(previous["next"].as_str().expect("a next page"));
    node.get(&format!("/v1/orders?{query}&after={after}")).expect(200)
}

fn ids_of(page: &Value) -> Vec<String> {
    let orders = page["orders"].as_array().expect("a list");
    let id = |order: &Value| order["order_id"].as_str().expect("an id").to_owned();
    orders.iter().map(id).collect()
}

/// The sorted ids of `page` and of all pages after it.
fn ids_from(node: &Client, query: &str, mut page: Value) -> Vec<String> {
    let mut ids = ids_of(&page);
    while !page["next"].is_null() {
        page = next_page(node, query, &page);
        ids.extend(ids_of(&page));
    }
    ids.sort();
    ids
}

#[test]
fn by_default_pages_from_different_nodes_list_each_order_once() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "a");
    cluster.settle();
    let (one, other) = (cluster.node(1), cluster.node(2));
    let ids = sale(one, 6);
    let queries = ["limit=3", "limit=3&state=held"];
    let [all, held] = queries.map(|query| one.get(&format!("/v1/orders?{query}")).expect(200));
    let listed = ids_of(&all);

    one.order(&listed[0]).confirm().expect(200);
    one.order(&listed[1]).change(&json!({"pay_by": rfc3339(7_200_000)})).expect(200);
    assert_eq!(ids_from(other, queries[0], all), ids);
    assert_eq!(ids_from(other, queries[1], held), ids);
}

#[test]
fn an_order_that_changes_between_pages_is_listed_once() {
    let node = Node::start();
    let ids = sale(&node, 2_000);
    let move_deadline = |id: &str, ms: i64| {
        let change = json!({"pay_by": rfc3339(ms)});
        node.order(id).change(&change).expect(200);
    };
    // The first page does not reach these deadlines.
    for (number, id) in (0..).zip(&ids[1_000..1_400]) {
        move_deadline(id, 3_600_000 + number * 1_000);
    }
    let queries = ["sort=pay_by&limit=300", "sort=pay_by&limit=300&state=held"];
    let [all, held] = queries.map(|query| node.get(&format!("/v1/orders?{query}")).expect(200));
    let listed = ids_of(&all);
    let closed = [&listed[0], &listed[1], &ids[1_399], &ids[1_999]];
    node.order(closed[0]).confirm().expect(200);
    node.order(closed[1]).cancel("user").expect(200);
    node.order(closed[2]).confirm().expect(200);
    node.order(closed[3]).cancel("user").expect(200);
    move_deadline(&listed[2], 7_200_000);
    move_deadline(&ids[1_398], 600_000);

    assert_eq!(ids_from(&node, queries[0], all), ids);
    let mut still_held = ids.clone();
    still_held.retain(|id| !closed[2..].contains(&id));
    assert_eq!(ids_from(&node, queries[1], held), still_held);
}

#[test]
fn a_download_has_each_order_once_while_orders_are_paid() {
    let node = Node::start();
    let ids = sale(&node, 8_000);
    let is_downloading = AtomicBool::new(true);
    let csv = thread::scope(|scope| {
        scope.spawn(|| {
            let while_downloading = |_: &&String| is_downloading.load(Ordering::Relaxed);
            for id in ids.iter().take_while(while_downloading) {
                node.order(id).confirm().expect(200);
            }
        });
        let csv = node.get("/v1/orders.csv?promotion_id=A");
        is_downloading.store(false, Ordering::Relaxed);
        csv
    });
    assert_eq!(csv.text.lines().count(), 1 + ids.len());
}

#[test]
fn a_page_can_be_retried_and_an_earlier_cursor_still_works() {
    let node = Node::start();
    let ids = sale(&node, 8);
    let first = node.get("/v1/orders?sort=pay_by&limit=2").expect(200);
    let second = next_page(&node, "sort=pay_by&limit=2", &first);
    assert_eq!(ids_of(&second), ids[2..4]);
    assert_eq!(next_page(&node, "sort=pay_by&limit=2", &first), second);
    assert_eq!(second.get("may_repeat"), None);
    next_page(&node, "sort=pay_by&limit=2", &second);
    assert_eq!(ids_from(&node, "sort=pay_by&limit=2", first), ids);
}

#[test]
fn a_node_that_lacks_the_earlier_pages_continues_the_list_and_reports_it() {
    let mut node = Node::start();
    let ids = sale(&node, 6);
    let first = node.get("/v1/orders?sort=pay_by&limit=2").expect(200);
    node.kill();
    node.restart();

    assert_eq!(next_page(&node, "sort=pay_by&limit=2", &first)["may_repeat"], true);
    assert_eq!(ids_from(&node, "sort=pay_by&limit=2", first), ids);
}

#[test]
fn two_lists_with_the_same_filter_each_have_every_order_once() {
    let node = Node::start();
    let ids = sale(&node, 8);
    let mut pages = [(); 2].map(|()| node.get("/v1/orders?sort=pay_by&limit=2").expect(200));
    let mut lists = pages.each_ref().map(ids_of);
    for id in [&ids[0], &ids[7]] {
        node.order(id).confirm().expect(200);
    }
    for (page, listed) in pages.iter_mut().zip(&mut lists) {
        while !page["next"].is_null() {
            *page = next_page(&node, "sort=pay_by&limit=2", page);
            assert_eq!(page.get("may_repeat"), None);
            listed.extend(ids_of(page));
        }
        listed.sort();
        assert_eq!(*listed, ids);
    }
}

#[test]
fn later_pages_do_not_scan_the_orders_of_one_deadline_again() {
    let node = Node::start();
    let ids = sale(&node, 8_000);
    let processor_ns = || -> u64 {
        let threads = fs::read_dir(format!("/proc/{}/task", node.pid())).expect("the threads");
        let time = |thread: fs::DirEntry| {
            let times = fs::read_to_string(thread.path().join("schedstat")).ok()?;
            times.split(' ').next()?.parse::<u64>().ok()
        };
        threads.flatten().filter_map(time).sum()
    };
    let cost = |query: &str| {
        let before = processor_ns();
        assert_eq!(found(&node, query).0.len(), ids.len());
        processor_ns().saturating_sub(before)
    };
    // The orders of a batch share a deadline bucket. Scanning it for every page would make the
    // small pages about ten times as expensive.
    let (large, small) = (cost("sort=pay_by&limit=1000"), cost("sort=pay_by&limit=40"));
    assert!(small < 5 * large, "{small} ns against {large} ns");
}
