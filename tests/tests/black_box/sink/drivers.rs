//! The database sink behind proxies and poolers, during outages, and with each TLS mode.

use super::database::{Sink, WITHIN, has_everything, wait_for_all};
use qiang_tests::{
    Client, Database, DatabaseKind, Node, Run, TcpProxy, TestCa, free_port, run, wait_until,
};
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;

/// A sink, and the file with its messages.
struct LoggedSink {
    _sink: Sink,
    log: PathBuf,
}

impl LoggedSink {
    fn start(url: &str, node: &Node, arguments: &[&str]) -> Self {
        let log = node.scratch("sink.log");
        let mut sink = Database::sink_to(url, &node.http_address(), arguments);
        sink.arg("--create-tables").stderr(File::create(&log).expect("a log"));
        LoggedSink { _sink: Sink::of(sink), log }
    }

    #[track_caller]
    fn wait_for(&self, message: &str) {
        wait_until(WITHIN, message, || {
            let log = fs::read_to_string(&self.log).expect("a log");
            log.contains(message).then_some(()).ok_or(log)
        });
    }
}

/// The database's URL, with the address of a proxy.
fn url_through(database: &Database, proxy: SocketAddr) -> String {
    database.url().replace(&database.address().to_string(), &proxy.to_string())
}

#[track_caller]
fn wait_for_lag(metrics: &str, flows: u64) {
    wait_until(WITHIN, &format!("the lag is {flows} flows"), || {
        let page = Client::new(metrics).try_get("/metrics");
        let page = page.map_err(|error| error.to_string())?.text;
        let has_no_age = page.contains("qiang_sink_lag_seconds 0.000\n");
        let is_right = page.contains(&format!("qiang_sink_lag_flows {flows}\n"));
        (is_right && has_no_age == (flows == 0)).then_some(()).ok_or(page)
    });
}

/// The database stops responding, and is then read-only for a while, as in a failover. The cut
/// also proves that the sink has not left the proxy for the server's local socket.
fn waits_for_a_failover(kind: DatabaseKind) {
    let Some(database) = Database::start(kind) else {
        return;
    };
    let set_read_only = |is_on: bool| {
        database.query(&match kind {
            DatabaseKind::Postgres => {
                format!("ALTER ROLE shop SET default_transaction_read_only = {is_on}")
            }
            _ => format!("SET GLOBAL read_only = {is_on}"),
        })
    };
    let node = Node::start();
    node.promotion("A").quantity(10).create();
    let (proxy, metrics) =
        (TcpProxy::start(database.address()), format!("127.0.0.1:{}", free_port()));
    set_read_only(true);
    let arguments = ["--database-timeout", "3", "--metrics", &metrics];
    let sink = LoggedSink::start(&url_through(&database, proxy.address()), &node, &arguments);
    sink.wait_for("read-only");
    set_read_only(false);
    wait_for_all(&database, &node);
    // If the cut dropped the response to the commit, that flow would count towards the lag too.
    wait_until(WITHIN, "the sink has counted the first flow", || {
        let page = Client::new(&metrics).try_get("/metrics");
        let page = page.map_err(|error| error.to_string())?.text;
        // The alert `QiangSinkStalled` reads this metric.
        assert!(page.contains("\nqiang_sink_stalled_seconds "), "{page}");
        let is_counted = page.contains("qiang_sink_flows_total 1\n");
        is_counted.then_some(()).ok_or(page)
    });
    proxy.cut();
    for order in ["o-1", "o-2", "o-3"] {
        node.grab(order, "alice").of("A", 1).granted();
    }
    sink.wait_for("did not respond within 3 s");
    wait_for_lag(&metrics, 3);
    proxy.heal();
    wait_for_all(&database, &node);
    wait_for_lag(&metrics, 0);
    has_everything(&database, &node, &["A".to_owned()]);
}

#[test]
fn the_sink_waits_for_a_failover_of_mariadb() {
    waits_for_a_failover(DatabaseKind::MariaDb);
}

#[test]
fn the_sink_waits_for_a_failover_of_postgresql() {
    waits_for_a_failover(DatabaseKind::Postgres);
}

#[test]
fn two_sinks_behind_pgbouncer_in_transaction_mode_apply_each_flow_once() {
    let Some(database) = Database::start(DatabaseKind::Postgres) else {
        return;
    };
    let Some(pooler) = database.start_pooler() else {
        return;
    };
    let node = Node::start();
    node.promotion("A").quantity(100).create();
    let url = url_through(&database, pooler.address);
    let start = || Sink::of(Database::sink_to(&url, &node.http_address(), &["--create-tables"]));
    let first = start();
    wait_for_all(&database, &node);
    drop(first);
    let _sinks = [start(), start()];
    for number in 0..20 {
        node.grab(&format!("o-{number}"), "alice").of("A", 1).granted();
        if number % 5 == 4 {
            wait_for_all(&database, &node);
        }
    }
    has_everything(&database, &node, &["A".to_owned()]);
}

#[test]
fn each_sslmode_means_what_it_means_to_libpq() {
    let Some(database) = Database::start(DatabaseKind::Postgres) else {
        return;
    };
    let node = Node::start();
    let other = TestCa::new();
    let (ours, others) = (database.authority(), other.file("authority.pem"));
    // The certificate is not for this host name. `hostaddr` avoids looking it up.
    let misnamed = database.url().replace("127.0.0.1", "db.invalid") + "?hostaddr=127.0.0.1&";
    let named = database.url() + "?";
    for url in [
        format!("{misnamed}sslmode=verify-full&sslrootcert={ours}"),
        format!("{named}sslmode=verify-ca&sslrootcert={others}"),
        format!("{named}sslmode=require&sslrootcert={others}"),
    ] {
        run(&mut Database::sink_to(&url, &node.http_address(), &[]))
            .fails_naming(3, &["certificate"]);
    }
    let wait_for_sessions = |expected: &[[&str; 1]], url: &str| {
        wait_until(WITHIN, url, || {
            let rows = database.query(
                "SELECT ssl FROM pg_stat_ssl JOIN pg_locks USING (pid) WHERE locktype = 'advisory'",
            );
            (rows == expected).then_some(()).ok_or(format!("{rows:?}"))
        });
    };
    for (url, uses_tls) in [
        (database.url(), "t"),
        (format!("{named}sslmode=disable"), "f"),
        (format!("{named}sslmode=allow"), "f"),
        (format!("{named}sslmode=prefer"), "t"),
        (format!("{misnamed}sslmode=require"), "t"),
        (format!("{misnamed}sslmode=verify-ca&sslrootcert={ours}"), "t"),
        (format!("{named}sslmode=verify-full&sslrootcert={ours}"), "t"),
    ] {
        let sink = LoggedSink::start(&url, &node, &[]);
        wait_for_sessions(&[[uses_tls]], &url);
        drop(sink);
        wait_for_sessions(&[], &url);
    }
}

/// Runs a sink with these URL parameters until it has copied a new promotion.
fn copies_with(parameters: &str, database: &Database, node: &Node) -> LoggedSink {
    let mode = parameters.split('&').next().unwrap_or_default();
    node.promotion(&mode.replace('=', "-")).create();
    let sink = LoggedSink::start(&format!("{}?{parameters}", database.url()), node, &[]);
    wait_for_all(database, node);
    sink
}

fn sink_with(parameters: &str, database: &Database, node: &Node) -> Run {
    let url = format!("{}?{parameters}", database.url());
    run(&mut Database::sink_to(&url, &node.http_address(), &[]))
}

fn each_ssl_mode_encrypts_and_verifies_as_it_says(kind: DatabaseKind) {
    let Some(database) = Database::start(kind) else {
        return;
    };
    database.query("ALTER USER shop REQUIRE SSL");
    let node = Node::start();
    let other = TestCa::new();
    let (ours, others) = (database.authority(), other.file("authority.pem"));

    let refused = |parameters: &str| sink_with(parameters, &database, &node);
    refused("ssl-mode=DISABLED").fails_naming(4, &["denied"]);
    refused("ssl-mode=VERIFY_CA").fails_naming(3, &["certificate"]);
    refused("ssl-mode=VERIFY_IDENTITY").fails_naming(3, &["certificate"]);
    refused(&format!("ssl-mode=REQUIRED&root_cert_path={others}"))
        .fails_naming(3, &["certificate"]);
    refused("ssl-ca=ca.pem").fails_naming(2, &["unknown parameter ssl-ca", "root_cert_path"]);

    copies_with("ssl-mode=REQUIRED", &database, &node).wait_for("does not verify");
    copies_with("ssl-mode=PREFERRED", &database, &node);
    copies_with(&format!("ssl-mode=VERIFY_CA&root_cert_path={ours}"), &database, &node);
}

#[test]
fn each_ssl_mode_works_with_mariadb() {
    each_ssl_mode_encrypts_and_verifies_as_it_says(DatabaseKind::MariaDb);
}

#[test]
fn each_ssl_mode_works_with_mysql() {
    each_ssl_mode_encrypts_and_verifies_as_it_says(DatabaseKind::MySql);
}

#[test]
fn only_a_preferred_ssl_mode_falls_back_to_plain_text() {
    let Some(database) = Database::start_with(DatabaseKind::MariaDb, &["--skip-ssl"]) else {
        return;
    };
    let node = Node::start();

    sink_with("ssl-mode=REQUIRED", &database, &node).fails_naming(3, &["secure connection"]);
    copies_with("ssl-mode=PREFERRED", &database, &node);
}

#[test]
fn the_sink_works_in_any_sql_mode_and_retries_a_statement_that_timed_out() {
    let flags = ["--sql-mode=ORACLE,EMPTY_STRING_IS_NULL,NO_BACKSLASH_ESCAPES,ANSI"];
    let Some(database) = Database::start_with(DatabaseKind::MariaDb, &flags) else {
        return;
    };
    let node = Node::start();
    node.promotion("A").quantity(10).create();
    let sink = LoggedSink::start(&database.url(), &node, &[]);
    wait_for_all(&database, &node);
    database.query(
        "CREATE TRIGGER slow BEFORE INSERT ON orders FOR EACH ROW \
         SIGNAL SQLSTATE '70100' SET MYSQL_ERRNO = 1969",
    );
    node.grab("o-1", "alice").of("A", 1).granted();
    sink.wait_for("(1969); trying again");
    database.query("DROP TRIGGER slow");
    wait_for_all(&database, &node);
    has_everything(&database, &node, &["A".to_owned()]);
}

#[test]
fn an_encoding_that_lacks_a_character_is_named() {
    let Some(database) = Database::start(DatabaseKind::Postgres) else {
        return;
    };
    database
        .query("CREATE DATABASE latin OWNER shop ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0");
    let node = Node::start();
    node.promotion("A").quantity(10).create();
    node.grab("o-1", "张三").of("A", 1).granted();
    let url = format!("postgres://shop@{}/latin", database.address());
    run(&mut Database::sink_to(&url, &node.http_address(), &["--create-tables"]))
        .fails_naming(2, &["has the encoding LATIN1", "ENCODING 'UTF8'"]);
}

#[test]
fn a_new_connection_uses_the_rotated_password() {
    let Some(database) = Database::start(DatabaseKind::Postgres) else {
        return;
    };
    let node = Node::start();
    node.promotion("A").create();
    let file = node.scratch("password");
    fs::write(&file, qiang_tests::DATABASE_PASSWORD).expect("a file");
    let flags = ["--create-tables", "--password-file", file.to_str().expect("UTF-8")];
    let _sink = Sink::of(database.sink(&node.http_address(), &flags));
    wait_for_all(&database, &node);

    fs::write(&file, "rotated").expect("a file");
    database.query("ALTER ROLE shop PASSWORD 'rotated'");
    database.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'shop'");
    node.grab("o-1", "alice").of("A", 1).granted();
    wait_for_all(&database, &node);
}
