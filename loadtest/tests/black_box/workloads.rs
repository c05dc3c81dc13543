//! Runs every workload against a real node. Each test requires a clean audit and checks that the
//! workload had its intended effect.

use super::node::{TestNode, load_at};

#[test]
fn spread_is_granted_and_audited() {
    let run = TestNode::start().load("spread", &["--count", "3000", "--promotions", "50"]).clean();
    assert_eq!(run.number("/orders/begun"), 3_000);
    assert_eq!(run.number("/orders/granted"), 3_000);
    // There is one flow per grant and one per promotion.
    assert_eq!(run.number("/audit/flows"), 3_050);
    assert_eq!(run.responses("granted"), 3_000);
}

#[test]
fn hot_with_pipelining_and_two_threads_is_clean() {
    let arguments = ["--count", "4001", "--connections", "8", "--pipeline", "16", "--threads", "2"];
    let run = TestNode::start().load("hot", &arguments).clean();
    assert_eq!(run.number("/orders/granted"), 4_001);
}

#[test]
fn a_stampede_is_granted_exactly_what_there_is() {
    let run = TestNode::start().load("stampede", &["--count", "5000", "--pipeline", "4"]).clean();
    assert_eq!(run.number("/orders/granted"), 100);
    assert_eq!(run.number("/orders/refused"), 4_900);
    assert_eq!(run.responses("sold_out"), 4_900);
}

#[test]
fn a_rush_reads_three_times_for_each_grab_in_both_protocols() {
    let node = TestNode::start();
    for protocol in [&[][..], &["--redis", &node.redis]] {
        let arguments = [&["--count", "200", "--quantity", "30"][..], protocol].concat();
        let run = node.load("rush", &arguments).clean();
        let responses = ["ok", "granted", "sold_out"].map(|code| run.responses(code));
        assert_eq!(responses, [600, 30, 170]);
    }
    let arguments = ["--count", "250", "--batch", "100", "--promotions", "3"];
    let run = node.load("library", &arguments).clean();
    assert_eq!(run.number("/orders/granted"), 250);
    assert_eq!(run.number("/kinds/0/requests"), 3);
}

#[test]
fn a_buyer_who_has_only_read_when_a_rush_ends_has_begun_no_order() {
    let arguments = ["--rate", "50", "--connections", "8", "--duration-s", "1"];
    let run = TestNode::start().load("rush", &arguments).clean();
    let count = |name| run.number(&format!("/orders/{name}"));
    assert_eq!(count("begun"), count("granted") + count("refused") + count("unknown"));
}

#[test]
fn every_granted_reserve_is_settled_alone_and_in_batches() {
    let node = TestNode::start();
    for (batch, requests) in [(&[][..], 200), (&["--batch", "16"], 14)] {
        let sale = ["--count", "200", "--quantity", "150", "--threads", "2"];
        let run = node.load("purchase", &[&sale, batch].concat()).clean();
        let responses = ["granted", "sold_out", "ok"].map(|code| run.responses(code));
        assert_eq!(responses, [150, 50, 150]);
        assert_eq!(run.number("/kinds/0/requests"), requests);
        assert_eq!(run.number("/orders/confirmed"), 150);
        assert_eq!(run.number("/audit/flows"), 1 + 2 * 150);
    }
    assert_eq!(node.load("purchase", &["--redis", &node.redis]).code, Some(2));
}

#[test]
fn a_run_that_cleans_up_leaves_nothing_of_its_own_and_all_of_others() {
    let node = TestNode::start();
    node.load("stampede", &["--count", "7"]).clean();
    let arguments = ["--count", "2000", "--promotions", "5", "--clean-up"];
    let run = node.load("mixed", &arguments).clean();
    assert!(run.number("/orders/confirmed") > 0, "{}", run.summary);
    node.load("cart", &arguments).clean();
    let count = |path: &str, part: &str| node.get(path).expect("an answer").matches(part).count();
    assert_eq!(count("/v1/promotions?state=deleted", "promotion_id"), 10);
    assert_eq!(count("/v1/promotions?state=active", "promotion_id"), 1);
    assert_eq!(count("/v1/orders?state=held", "order_id"), 7);
    assert_eq!(count("/v1/orders?state=confirmed", "order_id"), 0);
}

#[test]
fn retries_are_replayed_and_never_granted_twice() {
    let run = TestNode::start().load("retry", &["--count", "4000", "--quantity", "40"]).clean();
    assert!(run.responses("replayed") > 0, "{}", run.summary);
    assert!(run.responses("no_answer") > 0, "{}", run.summary);
    let rate = |name: &str| run.summary[name].as_f64().expect("a rate");
    assert!(rate("answers_per_second") < rate("requests_per_second"));
    assert!(run.responses("sold_out") > 0, "{}", run.summary);
    assert!(run.number("/orders/granted") <= 64 * 40);
}

#[test]
fn mixed_confirms_cancels_expires_and_reads() {
    let run =
        TestNode::start().load("mixed", &["--duration-s", "3", "--connections", "16"]).clean();
    assert!(run.number("/orders/confirmed") > 0, "{}", run.summary);
    assert!(run.number("/orders/cancelled") > 0, "{}", run.summary);
    // These orders were cancelled before their grab, or expired.
    assert!(run.responses("order_returned") > 0, "{}", run.summary);
    let kinds = run.summary["kinds"].as_array().unwrap();
    let names: Vec<_> = kinds.iter().map(|kind| kind["kind"].as_str().unwrap()).collect();
    assert_eq!(names, ["grab", "confirm", "cancel", "read"]);
}

#[test]
fn the_workloads_of_a_sale_run_pipelined_in_both_protocols() {
    let node = TestNode::start();
    for protocol in [&[][..], &["--redis", &node.redis]] {
        let load = |workload, further: &[&str]| {
            let arguments = ["--count", "200", "--promotions", "2", "--pipeline", "16"];
            let arguments = [&arguments, &["--connections", "2"][..], protocol, further].concat();
            node.load(workload, &arguments).clean()
        };
        assert_eq!(load("confirm", &[]).number("/orders/confirmed"), 200);
        assert_eq!(load("read", &[]).responses("ok"), 200);
        // The stock runs out, so some confirms, cancels and lookups find no order.
        let run = load("checkout", &["--quantity", "50"]);
        let orders = |count: &str| run.number(&format!("/orders/{count}"));
        assert_eq!(orders("confirmed"), 100);
        assert!(orders("cancelled") > 0 && orders("refused") > 0, "{}", run.summary);
        assert_eq!(orders("granted"), 100 + orders("cancelled"));
        assert_eq!(run.responses("order_not_found"), 2 * orders("refused"));
    }
}

#[test]
fn carts_and_early_cancels_work_in_the_redis_protocol() {
    let node = TestNode::start();
    let arguments = ["--count", "300", "--promotions", "6", "--redis", &node.redis];
    assert_eq!(node.load("cart", &arguments).clean().responses("granted"), 300);
    let run = node.load("mixed", &arguments).clean();
    assert!(run.responses("order_returned") > 0, "{}", run.summary);
}

#[test]
fn carts_are_all_or_nothing() {
    let run = TestNode::start().load("cart", &["--count", "1500", "--quantity", "60"]).clean();
    assert!(run.number("/orders/granted") > 0);
    assert!(run.responses("sold_out") > 0, "{}", run.summary);
}

#[test]
fn every_grab_of_a_batch_is_audited() {
    let run = TestNode::start().load("batch", &["--count", "10500", "--promotions", "20"]).clean();
    assert_eq!(run.number("/orders/granted"), 10_500);
    assert_eq!(run.number("/kinds/0/requests"), 11);
}

#[test]
fn a_preload_stores_orders_and_carts_outside_the_measurement() {
    let node = TestNode::start();
    let arguments = ["--count", "7", "--preload", "300"];
    assert_eq!(node.load("hot", &arguments).clean().responses("granted"), 7);
    let orders = node.get("/v1/orders?limit=1000").expect("a response");
    assert_eq!(orders.matches("\"order_id\"").count(), 307);
    assert!(orders.matches("\"promotion_id\"").count() > 330);
}

#[test]
fn an_opening_sells_out_after_its_start_time_while_orders_are_confirmed() {
    let arguments = "--connections 8 --quantity 20 --promotions 3 --warm-up-s 1 --duration-s 2";
    let arguments: Vec<&str> = arguments.split(' ').collect();
    let run = TestNode::start().load("opening", &arguments).clean();
    // The figure is null unless all 20 grants arrived within the measurement.
    for figure in ["sold_out_after", "grant_p99", "refusal_p99", "confirm_p99"] {
        let ms = run.summary["opening"][format!("{figure}_ms")].as_f64();
        assert!(ms > Some(0.0), "{figure}: {}", run.summary);
    }
}

#[test]
fn an_open_loop_sends_what_is_due() {
    let arguments =
        ["--rate", "500", "--duration-s", "2", "--warm-up-s", "1", "--promotions", "10"];
    let run = TestNode::start().load("spread", &arguments).clean();
    assert_eq!(run.number("/orders/begun"), 1_500);
    let seconds = run.summary["seconds"].as_array().unwrap();
    assert!((1..=2).contains(&seconds.len()), "{seconds:?}");
}

#[test]
fn consecutive_runs_do_not_interfere() {
    let node = TestNode::start();
    let first = node.load("stampede", &["--count", "300"]).clean();
    let second = node.load("stampede", &["--count", "300"]).clean();
    assert_ne!(first.summary["run"], second.summary["run"]);
    assert_eq!(second.number("/orders/granted"), 100);
}

#[test]
fn a_killed_node_affects_only_its_own_connections() {
    let (stays, mut leaves) = (TestNode::start(), TestNode::start());
    // The promotions exist only on the first node. The second node refuses every grab until it is
    // killed.
    let address = stays.address.clone();
    let second = leaves.address.clone();
    let load = std::thread::spawn(move || {
        let arguments = ["--target", &second, "--duration-s", "4", "--connections", "4"];
        load_at(&address, "hot", &arguments)
    });
    leaves.kill_after_first_grab();
    let run = load.join().unwrap();
    assert_eq!(run.code, Some(0), "{}", run.errors);
    // The dying node may accept one more connection, so the count can be higher.
    assert!(run.number("/connections_lost") >= 2, "{}", run.summary);
    assert!(run.responses("promotion_not_found") > 0 && run.responses("granted") > 0);
}
