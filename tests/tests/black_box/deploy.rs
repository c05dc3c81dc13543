//! The files of `deploy/` work with a real Prometheus and a real node.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use qiang_tests::{Node, free_port, run, run_within, skip_missing, url_encode, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

const WITHIN: Duration = Duration::from_mins(1);

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name)
}

fn read(name: &str) -> String {
    fs::read_to_string(path(name)).expect(name)
}

/// Whether this program of the `prometheus` package exists. If not, marks the test as skipped.
fn is_installed(program: &str) -> bool {
    let output = Command::new(program).arg("--version").output();
    output.inspect_err(|_| skip_missing("prometheus")).is_ok()
}

/// The identifiers in `text` that begin with `start`.
fn names<'a>(text: &'a str, start: &'a str) -> impl Iterator<Item = &'a str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(move |word| word.starts_with(start))
}

/// A Prometheus server with the configuration from `deploy/`, except for its targets and intervals.
struct Prometheus {
    process: Child,
    address: String,
    _home: TempDir,
}

impl Prometheus {
    fn scraping(node: &Node) -> Self {
        let home = tempfile::tempdir().expect("a temporary directory");
        let write = |name, text: String| {
            let text = text.replace("interval: 5s", "interval: 200ms");
            fs::write(home.path().join(name), text).expect("a scratch file");
        };
        let settings = read("deploy/prometheus/prometheus.yml");
        let (settings, _) = settings.split_once("targets:").expect("targets");
        let target = node.http_address();
        write("prometheus.yml", format!("{settings}targets: [{target:?}]"));
        write("alerts.yml", read("deploy/prometheus/alerts.yml"));
        let address = format!("127.0.0.1:{}", free_port());
        let process = Command::new("prometheus")
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"])
            .arg("--scrape.discovery-reload-interval=100ms")
            .arg(format!("--web.listen-address={address}"))
            .current_dir(home.path())
            .stderr(File::create(home.path().join("log")).expect("a file for its log"))
            .spawn()
            .expect("it was tried before");
        Self { process, address, _home: home }
    }

    fn data(&self, path: &str) -> Result<Value, String> {
        let request = ureq::get(format!("http://{}/api/v1/{path}", self.address));
        let response = request.config().proxy(None).build().call();
        let text = response.and_then(|mut response| response.body_mut().read_to_string());
        let text = text.map_err(|error| error.to_string())?;
        Ok(serde_json::from_str::<Value>(&text).expect("JSON")["data"].take())
    }

    /// Waits until `query` returns a series whose value satisfies `fits`.
    #[track_caller]
    fn wait_for_series(&self, query: &str, fits: impl Fn(f64) -> bool) {
        wait_until(WITHIN, query, || {
            let data = self.data(&format!("query?query={}", url_encode(query)))?;
            let series = data["result"].as_array().into_iter().flatten();
            let mut values = series.filter_map(|one| one["value"][1].as_str()?.parse().ok());
            values.any(&fits).then_some(()).ok_or(data.to_string())
        });
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Each panel's title with each of its queries. Variables are substituted as Grafana does for "all
/// promotions".
fn queries(dashboard: &Value) -> Vec<(&str, String)> {
    let mut queries = Vec::new();
    for panel in dashboard["panels"].as_array().expect("panels") {
        for target in panel["targets"].as_array().expect("queries") {
            let query = target["expr"].as_str().expect("a query");
            let query = query.replace("$job", "qiang").replace("$promotion", ".*");
            queries.push((panel["title"].as_str().expect("a title"), query));
        }
    }
    queries
}

#[test]
fn promtool_accepts_the_rules_and_their_test_cases_pass() {
    if !is_installed("promtool") {
        return;
    }
    for arguments in ["check config prometheus.yml", "test rules alerts_test.yml"] {
        let mut promtool = Command::new("promtool");
        promtool.current_dir(path("deploy/prometheus"));
        // It evaluates every rule for hours of samples, and would spend most of that collecting
        // garbage.
        promtool.env("GOGC", "1000").args(arguments.split(' '));
        run_within(&mut promtool, Duration::from_mins(10)).ok();
    }
}

/// Asserts that a panel shows `expected` after these series, which have a sample every 5 s.
#[track_caller]
fn assert_panel(title: &str, series: &[(&str, &str)], labels: &str, expected: u8) {
    let dashboard = serde_json::from_str(&read("deploy/grafana/dashboard.json")).expect("JSON");
    let mut queries = queries(&dashboard).into_iter();
    let (_, query) = queries.find(|(it, _)| *it == title).expect(title);
    let series = series.iter();
    let series = series.map(|(name, values)| json!({"series": name, "values": values}));
    let samples = json!([{"labels": labels, "value": expected}]);
    let test = json!({
        "interval": "5s",
        "input_series": series.collect::<Vec<_>>(),
        "promql_expr_test": [{"expr": query, "eval_time": "30s", "exp_samples": samples}],
    });
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let tests = json!({"evaluation_interval": "5s", "tests": [test]});
    fs::write(&file, tests.to_string()).expect("a scratch file");
    let mut promtool = Command::new("promtool");
    run(promtool.args(["test", "rules"]).arg(file.path())).ok();
}

#[test]
fn the_dashboard_does_not_say_selling_while_the_leader_refuses_every_grab() {
    if !is_installed("promtool") {
        return;
    }
    for (is_full, is_selling) in [("0x6", 1), ("1x6", 0)] {
        let series = [
            (r#"qiang_shard_deciding{job="qiang",shard="0"}"#, "1x6"),
            (r#"qiang_shard_has_quorum{job="qiang",shard="0"}"#, "1x6"),
            (r#"qiang_not_selling{job="qiang",cause="memory_full"}"#, is_full),
        ];
        assert_panel("Selling", &series, "{}", is_selling);
    }
}

#[test]
fn the_dashboard_keeps_the_refusals_of_a_node_that_dies_restarts_or_misses_a_scrape() {
    if !is_installed("promtool") {
        return;
    }
    let name = r#"qiang_promotion_refusals_total{job="qiang",reason="sold_out"}"#;
    for (values, total) in [("7 9 stale", 9), ("7 9 stale _ 2 3", 12), ("7 9 stale 10", 10)] {
        assert_panel(
            "Refused in the last 30 minutes",
            &[(name, values)],
            r#"{reason="sold_out"}"#,
            total,
        );
    }
}

#[test]
fn no_panel_reads_more_than_half_an_hour_for_each_point() {
    // Prometheus reads each range again at every refresh, which is every 5 s.
    let dashboard = serde_json::from_str(&read("deploy/grafana/dashboard.json")).expect("JSON");
    for (title, query) in queries(&dashboard) {
        for rest in query.split('[').skip(1) {
            let range = rest.split([':', ']']).next().expect("a range");
            let (count, unit) = range.split_at(range.len() - 1);
            let is_short =
                matches!((count.parse::<u32>(), unit), (Ok(..=1_800), "s") | (Ok(..=30), "m"));
            assert!(is_short, "{title} reads {range}");
        }
    }
}

#[test]
fn a_clone_on_windows_has_the_same_line_ends_as_the_sources() {
    if Command::new("git").arg("--version").output().is_err() {
        skip_missing("git");
        return;
    }
    // The image's build and the Compose project run the scripts. The spreadsheet has CRLF.
    let files = [
        ".gitattributes",
        "dev",
        "deploy/compose/secrets.sh",
        "tests/tests/black_box/console/sale.gbk.csv",
    ];
    let home = tempfile::tempdir().expect("a temporary directory");
    let (origin, clone) = (home.path().join("origin"), home.path().join("clone"));
    fs::create_dir(&origin).expect("a scratch directory");
    let mut copy = Command::new("cp");
    copy.current_dir(path("")).arg("--parents");
    run(copy.args(files).arg(&origin)).ok();
    for arguments in [
        "init",
        "add .",
        "-c user.name=test -c user.email=test@example.com commit --message test",
        "clone . ../clone",
    ] {
        let mut git = Command::new("git");
        // Ignore the user's settings, and the repository of a hook that runs this test.
        git.env_clear().current_dir(&origin);
        git.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        // This is the default of Git for Windows.
        git.args(["-c", "core.autocrlf=true"]);
        run(git.args(arguments.split(' '))).ok();
    }
    for file in files {
        let [source, cloned] = [path(file), clone.join(file)].map(|at| fs::read(at).expect(file));
        assert!(source == cloned, "Git has changed {file}");
    }
}

#[test]
fn every_alert_has_a_test_case_and_a_runbook_entry() {
    let rules = read("deploy/prometheus/alerts.yml");
    for file in ["deploy/prometheus/alerts_test.yml", "docs/operations/alerts.md"] {
        let text = read(file);
        let [alerts, named] =
            [&rules, &text].map(|text| names(text, "Qiang").collect::<BTreeSet<_>>());
        assert_eq!(alerts, named, "{file}");
    }
}

#[test]
fn dashboard_and_rules_show_a_real_sale_and_the_death_of_its_node() {
    if !is_installed("prometheus") {
        return;
    }
    let mut node = Node::start();
    node.batch_sales();
    node.promotion("phone").quantity(10).per_pin(3).create();
    let prometheus = Prometheus::scraping(&node);
    node.grab("o-1", "alice").of("phone", 3).granted();
    // A rate needs a sample from before the change, so wait for the first scrape.
    prometheus.wait_for_series("qiang_promotion_held", |units| units > 0.0);
    node.grab("o-2", "bob").of("phone", 2).granted();
    node.grab("o-3", "alice").of("phone", 1).refused(409, "pin_limit");
    let excess = serde_json::json!({"items": [{"promotion_id": "phone", "quantity": 3}]});
    node.order("o-2").settle(&excess).expect(200);

    let dashboard = serde_json::from_str(&read("deploy/grafana/dashboard.json")).expect("JSON");
    let queries = queries(&dashboard);
    let panel_shows = |panel, expected: u8| {
        let (_, query) = queries.iter().find(|(title, _)| *title == panel).expect(panel);
        prometheus.wait_for_series(query, |value| value.total_cmp(&expected.into()).is_eq());
    };
    for (_, query) in &queries {
        prometheus.wait_for_series(query, f64::is_finite);
    }
    for (panel, expected) in [
        ("Selling", 1),
        ("Nodes down", 0),
        ("Open promotions", 1),
        ("Orders in memory", 2),
        ("Remaining", 5),
        ("Reserved and paid", 3),
        ("Refused in the last 30 minutes", 1),
    ] {
        panel_shows(panel, expected);
    }
    // A rule on a nonexistent metric never fires, and promtool cannot detect that.
    let (rules, variables) =
        (read("deploy/prometheus/alerts.yml"), dashboard["templating"].to_string());
    let metrics = names(&rules, "qiang_").chain(names(&variables, "qiang_"));
    // This node has no archiver, sink, certificate or kept units. Their own tests check these.
    let elsewhere = ["qiang_archive_", "qiang_sink_", "qiang_certificate_", "qiang_promotion_kept"];
    for metric in metrics.filter(|metric| !elsewhere.iter().any(|it| metric.starts_with(it))) {
        prometheus.wait_for_series(metric, f64::is_finite);
    }
    // A scrape times out after one interval, which is only 200 ms here. `QiangNotSelling` is then
    // pending until a scrape succeeds. Any other critical alert fails the test at once.
    wait_until(WITHIN, "no critical alert is active", || {
        let data = prometheus.data("alerts")?;
        for alert in data["alerts"].as_array().expect("alerts") {
            if alert["labels"]["severity"] == "critical" {
                assert_eq!(alert["labels"]["alertname"], "QiangNotSelling", "{data}");
                assert_eq!(alert["state"], "pending", "{data}");
            }
        }
        let alerts = data.to_string();
        (!alerts.contains("critical")).then_some(()).ok_or(alerts)
    });

    node.kill();
    panel_shows("Selling", 0);
    panel_shows("Nodes down", 1);
    for alert in ["QiangNodeDown", "QiangNotSelling"] {
        prometheus.wait_for_series(&format!("ALERTS{{alertname={alert:?}}}"), f64::is_finite);
    }
}
