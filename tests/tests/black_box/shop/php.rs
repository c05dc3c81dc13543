//! The functions of `examples/php/checkout.php`. `page.php` calls them.

use super::{WITHIN, ports, read};
use qiang_tests::{
    ClusterPermit, DATABASE_PASSWORD, Database, DatabaseKind, Node, assert_no_panic_in_logs,
    binary, free_port, rfc3339, run, skip_missing, succeeds, wait_until,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use tempfile::TempDir;

const HOSTS: [&str; 4] = ["127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4"];

/// Marks the test as skipped if PHP lacks an extension that the program needs.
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

/// Returns a new database with its DSN. Marks the test as skipped if PDO lacks the driver.
fn start_database(kind: DatabaseKind) -> Option<(Database, String)> {
    let (driver, password) = match kind {
        DatabaseKind::Postgres => ("pgsql", format!("'{DATABASE_PASSWORD}'")),
        DatabaseKind::MariaDb | DatabaseKind::MySql => ("mysql", DATABASE_PASSWORD.to_owned()),
    };
    if !succeeds("php", &["--ri", &format!("pdo_{driver}")]) {
        skip_missing(&format!("php-{driver}"));
        return None;
    }

    let database = ports::start_database(kind)?;
    let port = database.address().port();
    let dsn =
        format!("{driver}:host=127.0.0.1;port={port};dbname=shop;user=shop;password={password}");
    Some((database, dsn))
}

/// Writes the program and `page.php` to one file in `folder`.
fn write_script(folder: &Path) -> PathBuf {
    let strict = "declare(strict_types=1);";
    let classes = "PDOException, PDOStatement, RuntimeException, Throwable";
    let program = read("examples/php/checkout.php");
    let code = program.replace(strict, &format!("{strict} namespace Shop; use {classes};"));

    let script = folder.join("shop.php");
    fs::write(&script, code + &read("tests/tests/black_box/shop/page.php")).expect("a file");
    script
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

/// The program, behind a web server and as a cron job.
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
        let script = write_script(home.path());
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

    /// Repeats a web request until its output is as wanted. The program's timeouts are short, so
    /// a busy machine may need that.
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

    /// Waits until a product's sales have these ids, prices and values of `buyable`.
    #[track_caller]
    fn shows(&self, sku: &str, sales: &Value) {
        self.until(&call("product", &json!([sku])), |output| output["result"] == *sales);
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
fn the_php_program_survives_a_frozen_node_and_an_outage_of_the_cluster_of_init() {
    if !has_php() {
        return;
    }
    let Some((database, dsn)) = start_database(DatabaseKind::Postgres) else {
        return;
    };
    let set_aside = "INSERT INTO sales VALUES ('A', 'kettle', 9)";
    database.query(&format!("SET ROLE shop; {} {set_aside}", read("examples/java/schema.sql")));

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
        ("SHOP_DATABASE", dsn),
        ("SHOP_SECRET", "secret".to_owned()),
    ]);
    let on_sale = json!([["A", 500, true]]);
    php.shows("kettle", &on_sale);
    let click = |pin: &str| call("buy", &json!([pin, "203.0.113.9", "A", "kettle", 1, 500]));

    cluster.nodes[0].signal(Signal::STOP);
    let attempts_on_first = |output: &Value| output.to_string().matches(&cluster.urls[0]).count();
    for pin in ["ann", "bob", "cai"] {
        let bought = php.until(&click(pin), |output| output["result"]["order_id"].is_string());
        let pay = call("pay", &json!([pin, "203.0.113.9", bought["result"]["order_id"]]));
        php.until(&pay, |output| {
            output["result"]["cents"] == 500 && attempts_on_first(output) == 0
        });
    }
    wait_until(WITHIN, "the worker waits for the frozen node only once", || {
        database.query("UPDATE orders SET state = 'paid', payment_id = pin, kept = 0");
        database.query("UPDATE sales SET units = 9");
        let output = php.cron(&call("settle_payments", &json!([])));
        let is_sold = database.query("SELECT sum(kept) FROM orders")[0][0] == "3";
        (is_sold && attempts_on_first(&output) == 1).then_some(()).ok_or(output.to_string())
    });

    for node in &cluster.nodes {
        node.signal(Signal::STOP);
    }
    let failed = php.request(&click("dan"));
    assert!(failed["error"].is_string(), "{failed}");
    let page = |function: &str, sku: &str, later_s: i64| {
        let mut input = call(function, &json!([sku]));
        input["later_s"] = json!(later_s);
        input["rival"] = json!(true);
        input
    };
    // One request tries to refresh the list, and a concurrent one does not wait for qiang.
    let refresh =
        php.until(&page("product", "kettle", 5), |output| output["attempts"] != json!([]));
    assert_eq!(refresh["rival_attempts"], 0);
    assert_eq!(refresh["result"], json!([["A", 500, false]]));
    assert_eq!(php.request(&page("buttons", "kettle", 5))["result"], json!([]));
    assert_eq!(php.request(&page("product", "toaster", 5))["result"], json!([]));
    assert_eq!(php.request(&page("product", "kettle", 2 * day_s))["result"], json!([]));
    php.result("restart", &json!([]));
    assert_eq!(php.request(&page("product", "kettle", 0)).get("result"), Some(&Value::Null));

    for node in &cluster.nodes {
        node.signal(Signal::CONT);
    }
    php.shows("kettle", &on_sale);
}

fn php_for(node: &Node) -> Php {
    let url = format!("http://{}", node.http_address());
    Php::start(vec![("SHOP_QIANG_NODES", url)])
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
    php.shows("SKU-99-00099", &json!([["p99", 599, true]]));
    // Only the cache can answer now.
    node.kill();
    php.shows("SKU-7-00042", &json!([["p7", 507, false]]));
    php.shows("toaster", &json!([]));
    let bytes = php.result("cache_bytes", &json!([]));
    assert!(bytes.as_u64().expect("a size") < 1_000_000, "{bytes}");
}

#[test]
fn the_php_program_reports_a_cache_that_is_full_or_off() {
    if !has_php() {
        return;
    }
    let node = Node::start();
    let php = php_for(&node);
    let mut page = call("product", &json!(["mug"]));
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
    let on_sale = json!([["A", 500, true]]);
    php.shows("mug", &on_sale);
    php.until(&call("product_after_start", &json!(["mug"])), |output| output["result"] == on_sale);
}

#[test]
#[ignore = "repeats a slow test on another database; run ./dev nightly shops"]
fn the_php_program_keeps_its_books_on_postgres() {
    play(DatabaseKind::Postgres);
}

#[test]
fn the_php_program_keeps_its_books_on_mysql() {
    play(DatabaseKind::MySql);
}

fn play(kind: DatabaseKind) {
    if !has_php() {
        return;
    }
    let Some((_database, dsn)) = start_database(kind) else {
        return;
    };
    let home = tempfile::tempdir().expect("a temporary directory");
    let script = write_script(home.path()).display().to_string();

    // Racing requests need processes of their own.
    let workers = "PHP_CLI_SERVER_WORKERS=8";
    let port = free_port();
    let address = format!("127.0.0.1:{port}");
    let server = ["env", workers, "php", "-q", "-d", "display_errors=1", "-S", &address, &script];
    ports::play("php", &dsn, port, &server);
}
