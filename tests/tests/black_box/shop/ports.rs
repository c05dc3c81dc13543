//! Plays the scenarios of `tests/shops/ports.py` against the checkout in PHP or in Java. The shop
//! has only the `shop.token` of `qiang init`.

use super::guides::NodeWithTokens;
use super::{STARTS_WITHIN, python};
use qiang_tests::{Database, DatabaseKind, has_python_venv, run_within, skip_missing};

/// Starts an empty database that compares ids by case, as `examples/java/schema.sql` requires.
pub(super) fn start_database(kind: DatabaseKind) -> Option<Database> {
    let database = Database::start(kind)?;
    if kind != DatabaseKind::Postgres {
        database.query("ALTER DATABASE COLLATE utf8mb4_bin");
    }
    Some(database)
}

/// `server` is the command that serves the shop's functions on `port`.
pub(super) fn play(language: &str, database_url: &str, port: u16, server: &[&str]) {
    if !has_python_venv() {
        return skip_missing("python3-venv");
    }
    let secured = NodeWithTokens::start();
    let node = format!("http://{}", secured.node.http_address());

    let mut command = python("tests/shops/ports.py");
    command.args([language, &node, &port.to_string()]).args(server);
    command.env("ADMIN_TOKEN", &secured.admin_token).env("QIANG_TOKEN", &secured.shop_token);
    command.env("SHOP_DATABASE", database_url).env("SHOP_SECRET", "secret").env("no_proxy", "*");

    let run = run_within(&mut command, STARTS_WITHIN);
    assert_eq!(run.code, Some(0), "{}\n{}", run.stdout, run.stderr);
}
