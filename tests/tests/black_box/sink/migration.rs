//! Tables that the sink of commit b78fc2d wrote. Their shards may be at different points of the
//! log.

use super::database::{Sink, has_everything, wait_for_all};
use super::recovery::{assert_rebuilds_exactly, rebuild};
use qiang_tests::{Database, DatabaseKind, Node, id_on_shard, run};
use serde_json::json;

const TABLES: [&str; 5] = ["flows", "orders", "order_lines", "promotions", "cursors"];

/// Moves the rows into tables that the output of that commit's `--print-schema` creates.
fn use_released_tables(database: &Database, kind: DatabaseKind) {
    let schema = match kind {
        DatabaseKind::Postgres => concat!("SET ROLE shop;", include_str!("b78fc2d-postgres.sql")),
        _ => include_str!("b78fc2d-mysql.sql"),
    };
    let copy =
        |table| format!("CREATE TABLE copy_{table} AS SELECT * FROM {table}; DROP TABLE {table};");
    database.query(&format!(
        "{} DROP TABLE sink_state, buyer_index; {schema}",
        TABLES.map(copy).concat()
    ));
    let fill = |table| {
        let (_, rest) = schema.split_once(&format!("EXISTS {table} (\n")).expect("the table");
        let lines = rest.lines().take_while(|line| !line.contains("PRIMARY KEY"));
        let columns: Vec<&str> = lines.filter_map(|line| line.split_whitespace().next()).collect();
        format!("INSERT INTO {table} SELECT {} FROM copy_{table};", columns.join(", "))
    };
    database.query(&TABLES.map(fill).concat());
}

/// Writes what that commit wrote when it had read two more flows from one shard only: the payment
/// of the order `paid`, and the grant of `half`.
fn advance_one_shard(database: &Database, node: &Node, shard: u64, promotion: &str) {
    let stored = database.query(&format!("SELECT flow_cursor FROM cursors WHERE shard = {shard}"));
    let lines = node.get(&format!("/v1/flows?shard={shard}&after={}", stored[0][0])).text;
    let mut sql = Vec::new();
    for line in lines.lines() {
        let flow: serde_json::Value = serde_json::from_str(line).expect("JSON");
        let text = |name: &str| flow[name].as_str().expect("a string").to_owned();
        let (cursor, kind, order, index) =
            (text("cursor"), text("type"), text("order_id"), &flow["index"]);
        let at = text("at").replace('T', " ").replace('Z', "");
        sql.push(format!(
            "INSERT INTO flows VALUES ({shard}, {cursor}, '{at}', '{kind}', '{order}', NULL, '{line}'); \
             UPDATE cursors SET flow_cursor = {cursor} WHERE shard = {shard}"
        ));
        sql.push(match kind.as_str() {
            "confirmed" => format!(
                "UPDATE orders SET state = 'confirmed', confirmed_at = '{at}', log_index = {index} \
                 WHERE order_id = '{order}'; \
                 UPDATE promotions SET held = held - 1, confirmed = confirmed + 1 WHERE promotion_id = '{promotion}'"
            ),
            "granted" => format!(
                "INSERT INTO orders (order_id, state, pin, ip, channel, granted_at, pay_by, log_index) \
                 VALUES ('{order}', 'held', 'bob', '{}', 'app', '{at}', '{at}', {index}); \
                 INSERT INTO order_lines VALUES ('{order}', '{promotion}', 1, '{at}'); \
                 UPDATE promotions SET remaining = remaining - 1, held = held + 1, granted = granted + 1 \
                 WHERE promotion_id = '{promotion}'",
                text("ip")
            ),
            _ => continue,
        });
    }
    database.query(&sql.join("; "));
}

fn migrates(kind: DatabaseKind) {
    let flags: &[&str] = if kind == DatabaseKind::Postgres { &["-c", "timezone=UTC"] } else { &[] };
    let Some(database) = Database::start_with(kind, flags) else {
        return;
    };
    let node = Node::start();
    let ids = [id_on_shard("Z", 9), id_on_shard("A", 2)];
    let [ahead, behind] = &ids;
    for id in &ids {
        node.promotion(id).quantity(10).price(900, 100).create();
    }
    let cart = |node: &Node, order, pin| {
        node.grab(order, pin).of(ahead, 1).of(behind, 2).response().expect(200)
    };
    let granted = cart(&node, "paid", "alice");
    let change = json!({"items": [{"promotion_id": behind, "quantity": 1}], "pin": "erin"});
    node.order("paid").change(&change).expect(200);
    let dearer =
        json!({"price": {"original_cents": 900, "promotion_cents": 500, "currency": "CNY"}});
    node.promotion_by_id(behind).patch(&dearer).expect(200);
    let sink = Sink::start(&database, &node);
    wait_for_all(&database, &node);
    drop(sink);
    use_released_tables(&database, kind);
    node.order("paid").confirm().expect(200);
    cart(&node, "half", "bob");
    advance_one_shard(&database, &node, 9, ahead);

    // The cluster is lost before any newer sink has run.
    let rebuilt = rebuild(&database);
    for part in ["not at one point", "configuration", "no payment and only some of the items: half"]
    {
        assert!(rebuilt.report.contains(part), "{}", rebuilt.report);
    }
    assert_eq!(rebuilt.node.order("paid").view(), node.order("paid").view());
    assert_eq!(cart(&rebuilt.node, "paid", "alice")["items"], granted["items"]);
    rebuilt.node.get("/v1/orders/half").refused(404, "order_not_found");
    for (id, version) in [(ahead, 1), (behind, 2)] {
        let shown = rebuilt.node.promotion_by_id(id);
        let shown = ["remaining", "held", "confirmed", "version"].map(|name| shown.number(name));
        assert_eq!(shown, [9, 0, 1, version], "{id}");
    }

    if kind == DatabaseKind::MariaDb {
        database.query("REVOKE ALTER ON shop.* FROM shop");
        let mut refused = database.sink(&node.http_address(), &[]);
        run(&mut refused).fails_naming(4, &["ALTER TABLE order_lines ADD COLUMN unit_price_cents"]);
        database.query("GRANT ALTER ON shop.* TO shop");
    }
    let _sink = Sink::of(database.sink(&node.http_address(), &[]));
    assert_rebuilds_exactly(&database, &node);
    has_everything(&database, &node, &ids);
    // A query for the released tables names `price_cents` without its table.
    let prices = format!(
        "SELECT order_id, price_cents, currency, unit_price_cents FROM order_lines \
         JOIN promotions USING (promotion_id) WHERE promotion_id = '{behind}' ORDER BY 1"
    );
    assert_eq!(
        database.query(&prices),
        [["half", "500", "CNY", "500"], ["paid", "500", "CNY", "100"]]
    );
}

#[test]
fn released_tables_in_mariadb_are_rebuilt_and_migrated() {
    migrates(DatabaseKind::MariaDb);
}

#[test]
fn released_tables_in_postgresql_are_rebuilt_and_migrated() {
    migrates(DatabaseKind::Postgres);
}
