//! The Python and Java code in the guides is the code of the examples, and it runs.

use super::{ROOT, STARTS_WITHIN, blocks, python, read};
use qiang_tests::{
    DocExamples, Node, has_python_venv, rfc3339, run, run_within, skip_missing, succeeds,
};
use serde_json::json;
use std::fs;
use std::process::Command;

#[test]
fn the_guides_show_the_code_of_the_shop_and_explain_its_methods() {
    let code = ["checkout", "feed"].map(|file| read(&format!("examples/shop/shop/{file}.py")));
    let code = code.concat();
    for page in [
        "docs/guides/checkout.md",
        "docs/guides/checkout-refunds.md",
        "docs/guides/checkout-feed.md",
    ] {
        let (text, blocks) = (read(page), blocks(page, "python"));
        assert!(blocks.len() >= 2, "{page}");
        for block in blocks {
            assert!(
                code.contains(&block),
                "the shop lacks this of {page}:\n{block}"
            );
            for call in block.split("self.db.").skip(1) {
                let (method, _) = call.split_once('(').expect("a call");
                let name = format!("`db.{method}`");
                assert!(text.contains(&name), "{page} does not explain {name}");
            }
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
    let printed: Vec<&str> = comments
        .map(|line| line.split_once("  # ").expect("a comment").1)
        .collect();
    assert!(printed.len() >= 4, "{code}");
    // A shop would start without its prices on a busy machine. The test waits for them.
    let patient = code.replace("wait_until_fresh(2)", "wait_until_fresh(60)");
    let script = node.scratch("hooks.py");
    fs::write(&script, patient).expect("a file");
    let done = run_within(&mut python(&script), STARTS_WITHIN);
    assert_eq!(done.ok().lines().collect::<Vec<_>>(), printed);
}

#[test]
fn the_java_excerpts_of_the_chinese_guides_compile_and_run() {
    let example = "examples/java/FlashSale.java";
    for page in ["docs/zh-CN/checkout.md", "docs/zh-CN/checkout-refunds.md"] {
        let blocks = blocks(page, "java");
        assert!(blocks.len() >= 2, "{page}");
        for block in blocks {
            let is_there = read(example).contains(&block);
            assert!(is_there, "{example} lacks this of {page}:\n{block}");
        }
    }
    if !succeeds("javac", &["--release", "17", "--version"]) {
        return skip_missing("javac");
    }
    let node = Node::start();
    let sale = |id: &str| node.promotion(id).quantity(9).with("sku_ids", json!([id]));
    let kettle = sale("kettle").price(499, 399);
    let two_per_card = json!({"per_key": {"card": 2}});
    kettle.with("limits", two_per_card).create();
    sale("sneakers").create();
    sale("lost").create();
    let tomorrow = rfc3339(86_400_000);
    sale("boots").with("starts_at", tomorrow).create();
    let margin_ms = json!(120_000);
    sale("brief").with("payment_timeout_ms", margin_ms).create();

    let classes = node.scratch("classes");
    let library = fs::read_dir(format!("{ROOT}/clients/java/src/main/java/qiang/client"));
    let mut javac = Command::new("javac");
    javac
        .args(["-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC"])
        .args(["--release", "17", "-encoding", "UTF-8"])
        .args(["-Xlint:all", "-Werror", "-d"])
        .arg(&classes)
        .args(library.expect("the client").flatten().map(|it| it.path()))
        .args([example, "tests/tests/black_box/shop/Purchases.java"]);
    run_within(javac.current_dir(ROOT), STARTS_WITHIN).ok();
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp"])
        .arg(&classes)
        .args(["Purchases", &format!("http://{}", node.http_address())]);
    run(&mut java).ok();
}
