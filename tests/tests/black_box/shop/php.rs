//! The functions of `docs/guides/checkout-php.md`, as printed. `page.php` calls them.

use super::{WITHIN, blocks, read};
use qiang_tests::{
    ClusterPermit, Node, assert_no_panic_in_logs, binary, free_port, rfc3339, run, skip_missing,
    succeeds, wait_until,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use tempfile::TempDir;

const HOSTS: [&str; 4] = ["127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4"];

/// Marks the test as skipped if PHP lacks an extension that the page needs.
fn has_php() -> bool {
    [("curl_init", "php-curl"), ("apcu_enabled", "php-apcu")].into_iter().all(
        |(function, package)| {
            let works = succeeds("php", &["-r", &format!("{function}();")]);
            if !works {
                skip_missing(package);
            }
            works
        },
    )
}

/// A server that is killed on drop.
struct Process(Child);

impl Process {
    fn start(command: &mut Command, log: &Path) -> Self {
        let log = File::create(log).expect("a log file");
        command.stdout(log.try_clone().expect("a second handle"));
        Self(command.stderr(log).spawn().expect("the server starts"))
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).expect("a signal reaches the server");
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The page's code, behind a web server and as a cron job.
struct Php {
    _server: Process,
    address: String,
    script: PathBuf,
    environment: Vec<(&'static str, String)>,
    _home: TempDir,
}

impl Php {
    fn start(mut environment: Vec<(&'static str, String)>) -> Self {
        let home = tempfile::tempdir().expect("a temporary directory");
        let script = home.path().join("shop.php");
        let strict = "declare(strict_types=1);";
        let namespace = format!("{strict} namespace Shop; use RuntimeException;");
        let code = blocks("docs/guides/checkout-php.md", "php").concat();
        let code = code.replace(strict, &namespace) + &read("tests/tests/black_box/shop/page.php");
        fs::write(&script, code).expect("a file");
        environment.push(("no_proxy", "*".to_owned()));
        let address = format!("127.0.0.1:{}", free_port());
        let mut php = Command::new("php");
        php.args(["-d", "display_errors=1", "-S", &address]);
        php.arg(&script).envs(environment.clone());
        let server = Process::start(&mut php, &home.path().join("php.log"));
        wait_until(WITHIN, "PHP listens", || {
            std::net::TcpStream::connect(&address).map_err(|error| error.to_string())
        });
        Self { _server: server, address, script, environment, _home: home }
    }

    /// One web request. Returns the `result` or the `error`, and the URLs of the `attempts`.
    fn request(&self, input: &Value) -> Value {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", &self.address]);
        run(curl.args(["-d", &input.to_string()])).json()
    }

    /// Like [`Self::request`], in a process of its own and without the shared cache.
    fn cron(&self, input: &Value) -> Value {
        let mut php = Command::new("php");
        php.args(["-d", "apc.enable_cli=0"]).arg(&self.script);
        run(php.arg(input.to_string()).envs(self.environment.clone())).json()
    }

    /// Repeats a web request until its output is as wanted. The page's timeouts are short, so a
    /// busy machine may need that.
    #[track_caller]
    fn until(&self, input: &Value, is_wanted: impl Fn(&Value) -> bool) -> Value {
        wait_until(WITHIN, &input.to_string(), || {
            let output = self.request(input);
            let text = output.to_string();
            is_wanted(&output).then_some(output).ok_or(text)
        })
    }

    #[track_caller]
    fn result(&self, function: &str, arguments: &Value) -> Value {
        let has_result = |output: &Value| output["error"].is_null();
        self.until(&call(function, arguments), has_result)["result"].take()
    }

    /// Waits until a product has this promotion, price, `has_sale_price` and `buyable`.
    #[track_caller]
    fn shows(&self, sku: &str, is_sale_only: bool, offer: &Value) {
        let page = call("product", &json!([sku, is_sale_only]));
        self.until(&page, |output| output["result"] == *offer);
    }
}

fn call(function: &str, arguments: &Value) -> Value {
    json!({"function": function, "arguments": arguments})
}

/// The cluster that `qiang init` describes, on free ports of four loopback addresses.
struct InitCluster {
    nodes: Vec<Process>,
    urls: [String; 4],
    home: TempDir,
    _permit: ClusterPermit,
}

impl InitCluster {
    fn start() -> Self {
        let permit = ClusterPermit::acquire();
        let home = tempfile::tempdir().expect("a temporary directory");
        let mut init = Command::new(binary());
        init.arg("init").arg(home.path().join("cluster"));
        for (dc, host) in ["a", "a", "b", "b"].into_iter().zip(HOSTS) {
            init.arg(format!("--node={dc}={host}"));
        }
        run(&mut init).ok();
        let (http, peer) = (free_port(), free_port());
        let start = |host: &str| {
            let folder = format!("{}/cluster/{host}", home.path().display());
            let file = format!("{folder}/node.toml");
            let settings = (fs::read_to_string(&file).expect("the settings"))
                .replace(":7400", &format!(":{http}"))
                .replace(":7500", &format!(":{peer}"))
                .replace("0.0.0.0", host)
                .replace("/etc/qiang", &folder)
                .replace("/var/lib/qiang", &format!("{folder}/data"));
            fs::write(&file, settings).expect("a file");
            let mut serve = Command::new(binary());
            serve.args(["serve", "--config", &file]);
            serve.env("QIANG_STORAGE__WAL_WARM_BYTES", "1048576");
            Process::start(&mut serve, &home.path().join(format!("{host}.log")))
        };
        Self {
            nodes: HOSTS.map(start).into(),
            urls: HOSTS.map(|host| format!("https://{host}:{http}")),
            home,
            _permit: permit,
        }
    }

    fn file(&self, name: &str) -> String {
        format!("{}/cluster/{name}", self.home.path().display())
    }

    fn token(&self, name: &str) -> String {
        let token = fs::read_to_string(self.file(name)).expect("a token");
        token.trim().to_owned()
    }

    fn create_promotion(&self, promotion: &Value) {
        let admin = format!("Authorization: Bearer {}", self.token("admin.token"));
        wait_until(WITHIN, "the promotion is created", || {
            let mut curl = Command::new("curl");
            curl.args(["-sS", "--fail-with-body", "--noproxy", "*", "-H", &admin]);
            curl.args(["--cacert", &self.file("authority.pem")]);
            curl.arg(format!("{}/v1/promotions", self.urls[0]));
            run(curl.args(["-d", &promotion.to_string()])).if_ok()
        });
    }
}

impl Drop for InitCluster {
    fn drop(&mut self) {
        self.nodes.clear();
        assert_no_panic_in_logs(self.home.path());
    }
}

#[test]
fn the_php_page_survives_a_frozen_node_and_an_outage_of_the_cluster_of_init() {
    if !has_php() {
        return;
    }
    let cluster = InitCluster::start();
    let day_s = 86_400;
    let tomorrow = rfc3339(day_s * 1000);
    cluster.create_promotion(&json!({
        "promotion_id": "A", "quantity": 9, "sku_ids": ["kettle"], "ends_at": tomorrow,
        "price": {"original_cents": 900, "promotion_cents": 500, "currency": "CNY"}}));
    let php = Php::start(vec![
        ("SHOP_QIANG_NODES", cluster.urls.join(",")),
        ("QIANG_TOKEN", cluster.token("shop.token")),
        ("QIANG_CA", cluster.file("authority.pem")),
    ]);
    let on_sale = json!(["A", 500, true, true]);
    php.shows("kettle", false, &on_sale);
    let items = json!([{"promotion_id": "A", "quantity": 1}]);
    let checkout = |id: &str| json!([id, id, "203.0.113.9", {"kettle": items[0]}, []]);

    cluster.nodes[0].signal(Signal::STOP);
    let attempts_on_first = |output: &Value| output.to_string().matches(&cluster.urls[0]).count();
    let buyers = ["ann", "bob", "cai"];
    for id in buyers {
        php.until(&call("reserve", &checkout(id)), |output| {
            output["result"]["outcome"] == "granted" && attempts_on_first(output) == 0
        });
    }
    wait_until(WITHIN, "cron waits for the frozen node only once", || {
        let output = php.cron(&call("settle_all", &json!([buyers, items])));
        let is_sold = output["result"] == json!([items, items, items]);
        (is_sold && attempts_on_first(&output) == 1).then_some(()).ok_or(output.to_string())
    });

    for node in &cluster.nodes {
        node.signal(Signal::STOP);
    }
    let failed = php.request(&call("reserve", &checkout("dan")));
    assert!(failed["error"].is_string(), "{failed}");
    let page = |sku: &str, later_s: i64| {
        let mut input = call("product", &json!([sku, false]));
        input["later_s"] = json!(later_s);
        input["rival"] = json!(true);
        input
    };
    // One request tries to refresh the list, and a concurrent one does not wait for qiang.
    let refresh = php.until(&page("kettle", 5), |output| output["attempts"] != json!([]));
    assert_eq!(refresh["rival_attempts"], 0);
    assert_eq!(refresh["result"], json!(["A", 500, true, false]));
    let usual = json!([null, 900, false, true]);
    assert_eq!(php.request(&page("toaster", 5))["result"], usual);
    assert_eq!(php.request(&page("kettle", 2 * day_s))["result"], usual);
    php.result("restart", &json!([]));
    let unknown = json!([null, 900, false, false]);
    assert_eq!(php.request(&page("kettle", 0))["result"], unknown);

    for node in &cluster.nodes {
        node.signal(Signal::CONT);
    }
    php.shows("kettle", false, &on_sale);
}

fn php_for(node: &Node) -> Php {
    let url = format!("http://{}", node.http_address());
    Php::start(vec![("SHOP_QIANG_NODES", url)])
}

#[test]
fn the_php_page_chooses_prices_as_the_guide_to_product_pages_says() {
    if !has_php() {
        return;
    }
    let node = Node::start();
    let sale = |id: &str, sku: &str| node.promotion(id).with("sku_ids", json!([sku]));
    sale("dear", "kettle").price(1200, 1000).create();
    sale("equal", "lamp").price(900, 900).create();
    sale("unpriced", "sneakers").create();
    let later = sale("later", "boots").price(900, 900);
    later.with("starts_at", rfc3339(86_400_000)).create();
    sale("good", "mug").price(900, 600).create();
    sale("lowest", "mug").price(900, 500).create();
    let php = php_for(&node);
    php.shows("mug", false, &json!(["lowest", 500, true, true]));
    php.shows("lamp", false, &json!(["equal", 900, true, true]));
    php.shows("sneakers", true, &json!(["unpriced", 900, false, true]));
    for sku in ["kettle", "sneakers", "boots", "toaster"] {
        php.shows(sku, false, &json!([null, 900, false, true]));
    }
    for sku in ["boots", "toaster"] {
        php.shows(sku, true, &json!([null, 900, false, false]));
    }
}

#[test]
fn the_php_cache_holds_100_sales_of_100_skus() {
    if !has_php() {
        return;
    }
    let mut node = Node::start();
    for sale in 0..100 {
        let skus: Value = (0..100).map(|sku| format!("SKU-{sale}-{sku:05}")).collect();
        let promotion = node.promotion(&format!("p{sale}")).price(900, 500 + sale);
        promotion.with("sku_ids", skus).create();
    }
    let php = php_for(&node);
    php.shows("SKU-99-00099", false, &json!(["p99", 599, true, true]));
    // Only the cache can answer now.
    node.kill();
    php.shows("SKU-7-00042", false, &json!(["p7", 507, true, false]));
    php.shows("toaster", false, &json!([null, 900, false, true]));
    let bytes = php.result("cache_bytes", &json!([]));
    assert!(bytes.as_u64().expect("a size") < 1_000_000, "{bytes}");
}

#[test]
fn the_php_page_reports_a_cache_that_is_full_or_off() {
    if !has_php() {
        return;
    }
    let node = Node::start();
    let php = php_for(&node);
    let mut page = call("product", &json!(["mug", false]));
    let error = php.cron(&page)["error"].to_string();
    assert!(error.contains("apc.enable_cli"), "{error}");
    page["is_cache_full"] = json!(true);
    php.until(&page, |output| output["logged"].to_string().contains("apc.shm_size"));
}

#[test]
fn the_first_php_pages_after_a_start_wait_for_the_list() {
    if !has_php() {
        return;
    }
    let node = Node::start();
    let sale = node.promotion("A").price(900, 500);
    sale.with("sku_ids", json!(["mug"])).create();
    let php = php_for(&node);
    let on_sale = json!(["A", 500, true, true]);
    php.shows("mug", false, &on_sale);
    php.until(&call("product_after_start", &json!(["mug"])), |output| output["result"] == on_sale);
}

#[test]
fn the_php_page_cancels_with_restocking() {
    if !has_php() {
        return;
    }
    let node = Node::start();
    let sale = node.promotion("A").quantity(5).create();
    node.grab("ann", "ann").of("A", 2).granted();
    let cancel = call("cancel_for_stock", &json!(["ann"]));
    php_for(&node).until(&cancel, |_| sale.remaining() == 5);
    assert_eq!(node.order("ann").view()["reason"], "stock");
}

#[test]
fn the_php_page_takes_a_removed_sku_out_of_its_sale() {
    if !has_php() {
        return;
    }
    let node = Node::start();
    // PHP reads the key `1001` as an integer.
    let sale = node.promotion("A").quantity(9).with("sku_ids", json!(["cable", "1001"])).create();
    let php = php_for(&node);
    let reserve =
        |id: &str, cart: &Value| php.result("reserve", &json!([id, id, "203.0.113.9", cart, []]));
    let line = json!({"promotion_id": "A", "quantity": 1});
    let cart = json!({"cable": line, "1001": line});
    for id in ["holder", "payer"] {
        assert_eq!(reserve(id, &cart)["outcome"], "granted");
    }
    sale.patch(&json!({"sku_ids": ["cable"]})).expect(200);

    let kept_after_refusal = |id: &str| {
        let refusal = reserve(id, &cart);
        assert_eq!(refusal["code"], "sku_mismatch");
        php.result("kept_lines", &json!([cart, refusal]))
    };
    assert_eq!(kept_after_refusal("new"), json!([]));
    let kept = kept_after_refusal("holder");
    assert_eq!(kept, json!({"cable": line}));
    assert_eq!(reserve("holder", &kept)["outcome"], "granted");

    let settled = php.result("settle", &json!(["payer", cart, []]));
    assert_eq!(settled["sold"], json!([{"promotion_id": "A", "quantity": 2}]));
}

#[test]
fn the_php_page_refunds_what_was_paid_for_an_unsold_line() {
    if !has_php() {
        return;
    }
    let node = Node::start();
    node.promotion("priced").price(900, 500).create();
    node.promotion("unpriced").create();
    for (id, sale) in [("ann", "priced"), ("bob", "unpriced"), ("cai", "priced")] {
        node.grab(id, id).of(sale, 2).granted();
    }
    for id in ["ann", "bob"] {
        node.order(id).cancel("user").expect(200);
    }

    let php = php_for(&node);
    let refunds = |id: &str, line: Value| php.result("refunds", &json!([id, [line]]));
    let priced = |cents: u32| json!({"promotion_id": "priced", "quantity": 2, "total_cents": cents, "currency": "CNY"});
    assert_eq!(refunds("ann", priced(1000)), json!([900]));
    assert_eq!(refunds("bob", json!({"promotion_id": "unpriced", "quantity": 2})), json!([1620]));
    // Both units are sold, and she has paid 100 too much.
    assert_eq!(refunds("cai", priced(1100)), json!([90]));
}

#[test]
fn the_php_page_reserves_and_settles() {
    if !has_php() {
        return;
    }
    let node = Node::start();
    let php = php_for(&node);
    let reserve = |id: &str, items: &Value, keys: Value| {
        php.result("reserve", &json!([id, id, "203.0.113.9", items, keys]))
    };
    let settle = |id: &str, items: &Value, keys: Value| {
        let result = php.result("settle", &json!([id, items, keys]));
        json!([result["sold"], result["unsold"]])
    };
    let line = |id: &str, units: u32| json!({"promotion_id": id, "quantity": units, "total_cents": 500 * units, "currency": "CNY"});
    node.promotion("pool").quantity(2).create();
    let sale = |id: &str, skus: &[&str]| node.promotion(id).with("sku_ids", json!(skus));
    sale("A", &["M", "L"]).quantity(5).price(900, 500).create();
    let member = sale("7", &["mug"]).pools(&["pool"]).price(900, 500);
    member.with("payment_timeout_ms", json!(1000)).create();
    let limited = sale("B", &["lamp"]).price(900, 500);
    limited.with("limits", json!({"per_key": {"card": 1}})).create();

    let refusal = reserve("ann", &json!({"M": line("A", 6)}), json!([]));
    assert_eq!(refusal["code"], "sold_out");
    // A saved cart may outlive its sale. After an error, the buyer would try again for ever.
    let refusal = reserve("ann", &json!({"M": line("purged", 1)}), json!([]));
    assert_eq!(refusal["code"], "promotion_not_found");
    // Two lines of a cart may share a promotion.
    let anns = json!({"M": line("A", 1), "mug": line("7", 1), "L": line("A", 1)});
    assert!(reserve("ann", &anns, json!([]))["pay_by"].is_string());
    wait_until(WITHIN, "the order expires", || {
        let state = node.order("ann").state();
        (state == "returned").then_some(()).ok_or(state)
    });

    // She pays late, after a rival has emptied the pool. A repeat has the same result.
    node.grab("cai", "cai").of("pool", 2).granted();
    let result = json!([[line("A", 2)], [line("7", 1)]]);
    assert_eq!(settle("ann", &anns, json!([])), result);
    node.order("cai").cancel("user").expect(200);
    assert_eq!(settle("ann", &anns, json!([])), result);

    let one = json!([line("B", 1)]);
    for (id, result) in [("dan", json!([one, []])), ("eve", json!([[], one]))] {
        assert_eq!(
            reserve(id, &json!({"lamp": one[0]}), json!({"card": id}))["outcome"],
            "granted"
        );
        assert_eq!(settle(id, &one, json!({"card": "shared"})), result);
    }
    php.until(&call("settle", &json!(["lost", one, []])), |output| {
        output["error"].to_string().contains("order_not_found")
    });

    // No retry can cure these two, so they are refusals and not errors.
    let large: Value = (0..33).map(|n| line(&format!("p{n}"), 1)).collect();
    assert_eq!(reserve("fay", &large, json!([]))["field"], "items");
    let rate = json!({"window_ms": 3_600_000, "attempts": 1});
    sale("C", &["cup"]).quantity(1).with("rate", rate).create();
    node.grab("gus", "gus").of("C", 1).granted();
    wait_until(WITHIN, "the window is used up", || {
        let refusal = reserve("fay", &json!({"cup": line("C", 1)}), json!([]));
        (refusal["code"] == "rate_limited" && refusal["sold_out"] == true)
            .then_some(())
            .ok_or(refusal.to_string())
    });
}
