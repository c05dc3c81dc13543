//! The Python code in the guides is the code of the examples, and it runs. So do the
//! checkout's requests with a shop's token, and the remedies for the night of a sale.

use super::{STARTS_WITHIN, blocks, python, read};
use qiang_tests::{DocExamples, Node, binary, has_python_venv, run, run_within, skip_missing};
use serde_json::json;
use std::fs;
use std::iter;
use std::process::Command;
use tempfile::TempDir;

/// A node with the tokens of `qiang init`.
pub(super) struct NodeWithTokens {
    pub(super) node: Node,
    pub(super) admin_token: String,
    pub(super) shop_token: String,
    _home: TempDir,
}

impl NodeWithTokens {
    pub(super) fn start() -> Self {
        let home = tempfile::tempdir().expect("a temporary directory");
        let cluster = format!("{}/cluster", home.path().display());
        run(Command::new(binary()).args(["init", &cluster, "--node=a=127.0.0.1"])).ok();
        let token = |name: &str| {
            let token = fs::read_to_string(format!("{cluster}/{name}.token"));
            token.expect("a token").trim().to_owned()
        };
        let tokens = format!("@{cluster}/tokens");
        Self {
            node: Node::builder().env("QIANG_HTTP__TOKENS", &tokens).start(),
            admin_token: token("admin"),
            shop_token: token("shop"),
            _home: home,
        }
    }
}

#[test]
fn the_requests_of_the_checkout_guide_need_only_the_shop_token() {
    let secured = NodeWithTokens::start();
    let blocks = blocks("docs/guides/checkout.md", "sh");
    // The first block is the staff's, who create the promotion.
    let tokens = iter::once(&secured.admin_token).chain(iter::repeat(&secured.shop_token));
    for (block, token) in blocks.iter().zip(tokens) {
        let curl =
            r#"curl() { command curl --fail-with-body -H "Authorization: Bearer $TOKEN" "$@"; }"#;
        let block = block.replace("127.0.0.1:7400", &secured.node.http_address());
        let mut shell = Command::new("bash");
        shell.args(["-ec", &format!("{curl}\n{block}")]);
        run(shell.env("TOKEN", token).env("no_proxy", "*")).ok();
    }
    let admin = secured.node.with_token(&secured.admin_token);
    let counters = ["confirmed", "remaining"].map(|it| admin.promotion_by_id("watch").number(it));
    assert_eq!(counters, [2, 98]);
}

/// The `qiang` commands in the row of a problem in `sale-night.md`, for the promotion `A`.
fn remedy(problem: &str) -> Vec<String> {
    let page = read("docs/operations/sale-night.md");
    let start = format!("| {problem}");
    let row = page.lines().find(|line| line.starts_with(&start));
    let commands = row.expect("the row").split('`');
    let commands = commands.filter_map(|text| text.strip_prefix("qiang "));
    commands.map(|it| it.replace(" ID", " A")).collect()
}

/// Runs a command of [`remedy`], and returns its output.
#[track_caller]
fn apply(node: &Node, command: &str) -> String {
    let words: Vec<&str> = command.split(' ').chain(["--yes"]).collect();
    node.cli(&words).ok().to_owned()
}

#[test]
fn the_remedy_for_a_wrong_price_releases_the_unpaid_orders_and_keeps_the_paid_ones() {
    let node = Node::start();
    let sale = node.promotion("A").quantity(3).price(5900, 399);
    let sale = sale.waiting_list(9).payment_timeout_ms(1000).create();
    let reserve = |id: &str| node.grab(id, id).of("A", 1).replace(1).granted();
    reserve("expired");
    node.order("expired").wait_for_expiry();
    let patient = json!({"payment_timeout_ms": 600_000});
    sale.patch(&patient).expect(200);
    reserve("paid");
    reserve("unpaid");
    node.grab("waiting", "waiting").of("A", 2).waits();
    let sold = |id: &str| {
        let line =
            json!({"promotion_id": "A", "quantity": 1, "total_cents": 399, "currency": "CNY"});
        node.order(id).settle(&json!({"items": [line]})).expect(200)["sold"] == json!([line])
    };
    assert!(sold("paid"));

    let correction = remedy("A price or a limit is wrong");
    let (_resume, before) = correction.split_last().expect("commands");
    let release = remedy("Unpaid orders have the wrong price");
    for command in before.iter().chain(&release) {
        apply(&node, command);
    }
    let replacement = &remedy("You replace a sale")[0];
    apply(&node, &replacement.replace("REST", &sale.remaining().to_string()));

    assert_eq!(["paid", "unpaid", "expired"].map(sold), [true, false, false]);
    assert_eq!(node.order("waiting").state(), "returned");
    let next = node.grab("next", "next").of("NEW", 2).replace(1).granted();
    assert_eq!(next["items"][0]["price_cents"], 3990);
    assert_eq!(node.promotion_by_id("NEW").remaining(), 0);
}

#[test]
fn the_remedy_for_a_short_warehouse_reduces_the_quantity() {
    let node = Node::start();
    let sale = node.promotion("A").quantity(5).create();
    apply(&node, &remedy("The warehouse has fewer units")[0]);
    assert_eq!(sale.remaining(), 3);
}

#[test]
fn the_remedy_against_bots_first_shows_the_buyers_addresses() {
    let node = Node::start();
    node.promotion("A").create();
    let grab = |id: &str| node.grab(id, id).of("A", 1).ip("10.0.3.17");
    grab("ann").granted();
    grab("bob").granted();
    let commands = remedy("Bots are taking");
    assert_eq!(apply(&node, &commands[0]).matches("10.0.3.17").count(), 2);
    apply(&node, &commands[1]);
    grab("cai").refused(409, "ip_limit");
}

#[test]
fn the_checkout_guide_shows_the_sql_of_the_minimal_shop() {
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let blocks = blocks("docs/guides/checkout.md", "sql");
    assert_eq!(blocks.len(), 1);
    let program = read("examples/minimal/minimal_shop.py");
    assert!(words(&program).contains(&words(&blocks[0])), "it lacks {}", blocks[0]);
}

#[test]
fn the_guide_to_the_feed_shows_the_code_of_the_shop_and_explains_its_methods() {
    let code = read("examples/shop/shop/feed.py");
    let page = "docs/guides/checkout-feed.md";
    let text = read(page);
    let blocks = blocks(page, "python");
    assert_eq!(blocks.len(), 2, "{page}");

    for block in blocks {
        assert!(code.contains(&block), "the shop lacks this of {page}:\n{block}");
        for call in block.split("self.db.").skip(1) {
            let (method, _) = call.split_once('(').expect("a call");
            let name = format!("`db.{method}`");
            assert!(text.contains(&name), "{page} does not explain {name}");
        }
    }
}

#[test]
fn the_price_hooks_print_what_their_comments_say() {
    if !has_python_venv() {
        return skip_missing("python3-venv");
    }
    let page = "docs/guides/product-pages.md";
    let node = Node::start();
    let on_my_node = |text: &str| {
        let text = text.replace("127.0.0.1:7400", &node.http_address());
        text.replace("127.0.0.1:7401", &node.http_address())
    };
    for block in DocExamples::parse(&read(page)).blocks {
        for step in block.steps {
            let mut shell = Command::new("bash");
            shell.args(["-c", &on_my_node(&step.command)]);
            run(shell.env("no_proxy", "*")).ok();
        }
    }
    let code = on_my_node(&blocks(page, "python").concat());
    let comments = code.lines().filter(|line| line.starts_with("print("));
    let printed: Vec<&str> =
        comments.map(|line| line.split_once("  # ").expect("a comment").1).collect();
    assert!(printed.len() >= 4, "{code}");
    // A shop would start without its prices on a busy machine. The test waits for them.
    let patient = code.replace("wait_until_fresh(2)", "wait_until_fresh(60)");
    let script = node.scratch("hooks.py");
    fs::write(&script, patient).expect("a file");
    let done = run_within(&mut python(&script), STARTS_WITHIN);
    assert_eq!(done.ok().lines().collect::<Vec<_>>(), printed);
}
