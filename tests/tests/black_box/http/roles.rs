//! Named tokens: every route and every Redis command, with every role.
//!
//! Invariant: [`TABLE`] has a row for each operation of `openapi.json`, and [`COMMANDS`] for each
//! command of `COMMAND LIST`.

use super::proxies::send;
use qiang_tests::{Node, NodeBuilder, RedisClient, binary, free_port, run};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tempfile::NamedTempFile;

/// Long enough for a busy machine.
const RESPONSE_WITHIN: Duration = Duration::from_secs(20);

const NAMED_ROLES: [&str; 7] =
    ["monitor", "checkout", "support", "merchandiser", "events", "feed", "admin"];

/// Needs no token.
const PUBLIC: &str = "public";

const EVERY_ROLE: &str = "monitor checkout support merchandiser events feed";

/// Each operation, and the roles that may use it besides `admin`.
#[rustfmt::skip]
const TABLE: &[(&str, &str)] = &[
    ("POST /v1/grabs", "checkout"),
    ("POST /v1/batch", "checkout support"),
    ("GET /v1/orders", "support"),
    ("GET /v1/orders.csv", "support"),
    ("GET /v1/orders/{}", "checkout support events feed"),
    ("PATCH /v1/orders/{}", "support"),
    ("POST /v1/orders/{}/confirm", "checkout"),
    ("POST /v1/orders/{}/settle", "checkout"),
    ("POST /v1/orders/{}/cancel", "checkout support"),
    ("POST /v1/paid-orders", ""),
    ("POST /v1/pins/{}/erase", "support"),
    ("GET /v1/promotions", EVERY_ROLE),
    ("GET /v1/promotions.csv", EVERY_ROLE),
    ("GET /v1/promotions/{}", EVERY_ROLE),
    ("GET /v1/availability", EVERY_ROLE),
    ("OPTIONS /v1/availability", PUBLIC),
    ("GET /v1/availability/list", EVERY_ROLE),
    ("OPTIONS /v1/availability/list", PUBLIC),
    ("GET /v1/events", EVERY_ROLE),
    ("POST /v1/promotions", "merchandiser"),
    ("POST /v1/promotions/import", "merchandiser"),
    ("POST /v1/sheets/preview", "merchandiser"),
    ("GET /v1/plans/{}", EVERY_ROLE),
    ("POST /v1/plans/{}", "merchandiser"),
    ("PATCH /v1/promotions/{}", "merchandiser"),
    ("POST /v1/promotions/{}/stop", "merchandiser"),
    ("POST /v1/promotions/{}/resume", "merchandiser"),
    ("POST /v1/promotions/{}/discard", "merchandiser"),
    ("POST /v1/promotions/{}/call-off", ""),
    ("DELETE /v1/promotions/{}", ""),
    ("GET /v1/timeline", "monitor merchandiser"),
    ("GET /v1/changes", "events feed"),
    ("GET /v1/changes/snapshot", "events feed"),
    ("GET /v1/flows", "events feed"),
    ("GET /v1/config", "monitor events feed"),
    ("GET /v1/config/history", "monitor events feed"),
    ("PUT /v1/config", ""),
    ("POST /v1/config/rollback", ""),
    ("GET /v1/cluster", "monitor events feed"),
    ("GET /v1/cluster/checks", "monitor events feed"),
    ("GET /v1/cluster/moves", "monitor events feed"),
    ("POST /v1/cluster/nodes", ""),
    ("DELETE /v1/cluster/nodes/{}", ""),
    ("POST /v1/cluster/nodes/{}/drain", ""),
    ("POST /v1/cluster/preferred-dc", ""),
    ("POST /v1/cluster/primary", ""),
    ("POST /v1/cluster/primary/continue-alone", ""),
    ("POST /v1/cluster/shards/{}/leader", ""),
    ("POST /v1/cluster/rebalance", ""),
    ("POST /v1/cluster/take-over", ""),
    ("POST /v1/cluster/finalize-upgrade", ""),
    ("POST /v1/cluster/recover", ""),
    ("POST /v1/cluster/sinks", "events feed"),
    ("POST /v1/cluster/archivers", "feed"),
    ("POST /v1/cluster/snapshot", "feed"),
    ("GET /v1/cluster/log", "feed"),
    ("GET /v1/audit", "events feed"),
    ("GET /v1/token", EVERY_ROLE),
    ("GET /metrics", "monitor"),
    ("GET /livez", PUBLIC),
    ("GET /readyz", PUBLIC),
    ("GET /openapi.json", PUBLIC),
];

/// Each Redis command, and the roles that may use it besides `admin`. `{grab}` and `{rollback}`
/// stand for a published script and its keys.
#[rustfmt::skip]
const COMMANDS: &[(&str, &str)] = &[
    ("GRAB o-1 alice 203.0.113.9 app A 1", "checkout"),
    ("EVALSHA {grab} o-2", "checkout"),
    ("EVAL {grab} o-2", "checkout"),
    ("EVALSHA {rollback} o-3", "checkout support"),
    ("EVAL {rollback} o-3", "checkout support"),
    ("GRAB.ORDER o-1", "checkout support events feed"),
    ("GRAB.CONFIRM o-1", "checkout"),
    ("GRAB.CANCEL o-1 user", "checkout support"),
    ("GRAB.CANCEL o-1 user REFUND", "support"),
    ("GRAB.TAKE o-1 A 2", "checkout support"),
    ("GRAB.TAKE o-1 A 2 REFUND", "support"),
    ("HGETALL C_A_0", EVERY_ROLE),
    ("HGET C_A_0 b", EVERY_ROLE),
    ("HMGET C_A_0 o b", EVERY_ROLE),
    ("MULTI", EVERY_ROLE),
    ("CLUSTER SLOTS", EVERY_ROLE),
    ("SENTINEL MASTERS", EVERY_ROLE),
    ("ROLE", EVERY_ROLE),
    ("READONLY", EVERY_ROLE),
    ("READWRITE", EVERY_ROLE),
    ("SUBSCRIBE +switch-master", EVERY_ROLE),
    ("PSUBSCRIBE *", EVERY_ROLE),
    ("UNSUBSCRIBE", EVERY_ROLE),
    ("PUNSUBSCRIBE", EVERY_ROLE),
    ("EXEC", PUBLIC),
    ("DISCARD", PUBLIC),
    ("SCRIPT EXISTS 0", PUBLIC),
    ("PING", PUBLIC),
    ("ECHO x", PUBLIC),
    ("HELLO 2", PUBLIC),
    ("AUTH wrong", PUBLIC),
    ("SELECT 0", PUBLIC),
    ("INFO", PUBLIC),
    ("COMMAND COUNT", PUBLIC),
    ("CLIENT ID", PUBLIC),
    ("CONFIG GET save", PUBLIC),
    ("QUIT", PUBLIC),
];

/// The keys of promotion `A` in a call of a published script.
const KEYS: &str = "4 C_{A}_S C_{A}_P C_{A}_I C_{A}_R";

/// The text of a published script.
fn script(name: &str) -> String {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../docs/redis/{name}.lua"));
    fs::read_to_string(file).expect("a published script")
}

/// The token that [`RoleNode`] gives to `name`.
pub(crate) fn token(name: &str) -> String {
    format!("{name}-0123456789abcdef0123456789abcdef")
}

/// A node with one token for each role, named after the role, and the unnamed token
/// `unnamed-admin`. It has the promotion `A`.
pub(crate) struct RoleNode {
    pub(crate) node: Node,
    pub(super) redis: String,
    pub(super) file: NamedTempFile,
}

impl RoleNode {
    pub(crate) fn start(builder: NodeBuilder) -> Self {
        let file = NamedTempFile::new().expect("a temporary file");
        let lines = NAMED_ROLES.map(|role| format!("{role} {role} {}\n", token(role)));
        fs::write(&file, lines.concat()).expect("written");
        let redis = format!("127.0.0.1:{}", free_port());
        let node = builder
            .env("QIANG_HTTP__TOKENS", &format!("@{}", file.path().display()))
            .env("QIANG_HTTP__ADMIN_TOKENS", &token("unnamed-admin"))
            .env("QIANG_REDIS__LISTEN", &redis)
            .start();
        node.with_token(&token("admin")).promotion("A").create();
        RoleNode { node, redis, file }
    }

    pub(super) fn client(&self, role: &str) -> qiang_tests::Client {
        self.node.with_token(&token(role))
    }

    pub(super) fn redis_client(&self, role: &str) -> RedisClient {
        let mut redis = RedisClient::connect(&self.redis);
        redis.call(&format!("AUTH {}", token(role)));
        redis
    }
}

/// All kinds of caller. `none` sends no token, and the token of `unknown` is not configured.
fn callers() -> impl Iterator<Item = &'static str> {
    let others = ["unnamed-admin", "none", "unknown"];
    NAMED_ROLES.into_iter().chain(others)
}

/// The status with which `caller` is refused, or `None` if it is admitted.
fn expected_refusal(roles: &str, caller: &str) -> Option<u16> {
    match caller {
        _ if roles == PUBLIC => None,
        "admin" | "unnamed-admin" => None,
        "none" | "unknown" => Some(401),
        _ => (!roles.split(' ').any(|role| role == caller)).then_some(403),
    }
}

/// Sends a request on a new connection and returns its status. A write gets an invalid body, so
/// that it has no effect even if it is authorised.
fn status_of(node: &Node, method: &str, path: &str, headers: &str) -> u16 {
    let mut stream = TcpStream::connect(node.http_address()).expect("a connection");
    let timeout = stream.set_read_timeout(Some(RESPONSE_WITHIN));
    timeout.expect("a TCP option");
    let end = match method {
        "GET" | "HEAD" | "OPTIONS" => "\r\n",
        _ => "content-length: 1\r\n\r\nx",
    };
    let request = format!("{method} {path} HTTP/1.1\r\nhost: node\r\n{headers}{end}");
    stream.write_all(request.as_bytes()).expect("sent");
    let mut start = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut start).expect("a response");
    let status = String::from_utf8_lossy(&start[9..]).parse();
    status.expect("a status")
}

#[test]
fn every_route_admits_exactly_its_roles() {
    let RoleNode { node, .. } = RoleNode::start(Node::builder());
    let document = node.get("/openapi.json").expect(200);
    let mut operations = BTreeSet::new();
    for (template, item) in document["paths"].as_object().expect("paths") {
        let parts = template.split('/');
        let parts = parts.map(|part| if part.starts_with('{') { "{}" } else { part });
        let path = parts.collect::<Vec<_>>().join("/");
        let methods = item.as_object().expect("operations").keys();
        operations.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    let rows: BTreeSet<String> = TABLE.iter().map(|(row, _)| (*row).to_owned()).collect();
    let differing: Vec<_> = rows.symmetric_difference(&operations).collect();
    assert!(differing.is_empty(), "update TABLE for {differing:?}");

    for (row, roles) in TABLE {
        let (method, path) = row.split_once(' ').expect("a method and a path");
        let path = path.replace("{}", "7");
        // The fast path leaves a request with `Connection: close` to hyper.
        let mut forms = vec![(method, ""), (method, "connection: close\r\n")];
        forms.extend((method == "GET").then_some(("HEAD", "")));
        for caller in callers() {
            let authorization = match caller {
                "none" => String::new(),
                _ => format!("authorization: Bearer {}\r\n", token(caller)),
            };
            for (method, header) in &forms {
                let status = status_of(&node, method, &path, &format!("{authorization}{header}"));
                let refusal = Some(status).filter(|status| [401, 403, 405].contains(status));
                let expected = expected_refusal(roles, caller);
                assert_eq!(refusal, expected, "{caller}: {method} {path} {header}");
            }
        }
    }
}

#[test]
fn every_redis_command_admits_exactly_its_roles() {
    let roles_node = RoleNode::start(Node::builder());
    let mut redis = roles_node.redis_client("admin");
    let listed = redis.call("COMMAND LIST").to_uppercase();
    let listed: BTreeSet<&str> = listed.trim_matches(['[', ']']).split(", ").collect();
    let rows = COMMANDS.iter().filter_map(|(row, _)| row.split(' ').next());
    assert_eq!(rows.collect::<BTreeSet<_>>(), listed, "update COMMANDS");

    for (row, roles) in COMMANDS {
        let mut args: Vec<String> = row.split(' ').map(str::to_owned).collect();
        if let Some(name) = args.get(1).and_then(|arg| arg.strip_prefix('{')) {
            let mut script = script(name.trim_end_matches('}'));
            if args[0] == "EVALSHA" {
                script = redis.call_args(&["SCRIPT", "LOAD", &script]);
            }
            let keys = KEYS.split(' ').map(str::to_owned);
            args.splice(1..2, [script].into_iter().chain(keys));
        }
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        for caller in callers() {
            let reply = roles_node.redis_client(caller).call_args(&args);
            let refusal = match reply.split(' ').next() {
                Some("-NOAUTH") => Some(401),
                Some("-NOPERM") => Some(403),
                _ => None,
            };
            let expected = expected_refusal(roles, caller);
            assert_eq!(refusal, expected, "{caller}: {row}: {reply}");
        }
    }
}

#[test]
fn each_element_of_a_batch_needs_the_role_of_its_route() {
    let roles_node = RoleNode::start(Node::builder());
    let admin = roles_node.client("admin");
    for (role, expected) in [
        ("checkout", [200, 200, 200, 409, 403]),
        ("support", [403, 403, 200, 409, 200]),
        ("admin", [200, 200, 200, 409, 200]),
    ] {
        let [new, held, other, paid] = [1, 2, 3, 4].map(|number| format!("{role}-{number}"));
        for order in [&held, &other, &paid] {
            admin.grab(order, "alice").of("A", 1).granted();
        }
        admin.order(&paid).confirm().expect(200);
        let batch = json!({"requests": [
            {"grab": admin.grab(&new, "alice").of("A", 1).body()},
            {"confirm": {"order_id": held}},
            {"cancel": {"order_id": other, "reason": "user"}},
            {"cancel": {"order_id": paid, "reason": "user"}},
            {"cancel": {"order_id": paid, "reason": "user", "refund": true}},
        ]});
        let response = roles_node.client(role).post("/v1/batch", &batch).expect(200);
        let results = response["results"].as_array().expect("results");
        let statuses: Vec<&Value> = results.iter().map(|result| &result["status"]).collect();
        assert_eq!(json!(statuses), json!(expected), "{role}: {response}");
        let took_effect = [
            admin.order(&new).response().status == 200,
            admin.order(&held).state() == "confirmed",
            admin.order(&paid).state() == "returned",
        ];
        assert_eq!(took_effect, [0, 1, 4].map(|at| expected[at] == 200));
    }
}

#[test]
fn checkout_cancels_no_paid_order_by_any_protocol() {
    let roles_node = RoleNode::start(Node::builder());
    let (node, checkout) = (&roles_node.node, roles_node.client("checkout"));
    for order in ["paid", "unpaid"] {
        checkout.grab(order, "alice").of("A", 1).granted();
    }
    checkout.order("paid").confirm().expect(200);
    let cancel = |role: &str, connection: &str, order: &str, refund: bool| {
        let headers = format!("connection: {connection}\r\nauthorization: Bearer {}", token(role));
        let body = json!({"reason": "user", "refund": refund}).to_string();
        send(node, &format!("POST /v1/orders/{order}/cancel"), &headers, &body)
    };
    for connection in ["keep-alive", "close"] {
        cancel("checkout", connection, "paid", false).refused(409, "order_confirmed");
        cancel("checkout", connection, "paid", true).refused(403, "forbidden");
    }
    let mut redis = roles_node.redis_client("checkout");
    let rollback = redis.call_args(&["SCRIPT", "LOAD", &script("rollback")]);
    let refund = "GRAB.CANCEL paid user REFUND";
    for (command, reply) in [
        ("GRAB.CANCEL paid user", "-ORDER_CONFIRMED "),
        (&format!("EVALSHA {rollback} {KEYS} paid"), "-ORDER_CONFIRMED "),
        (refund, "-NOPERM "),
        ("MULTI", "OK"),
        (refund, "-NOPERM "),
        ("EXEC", "-EXECABORT "),
    ] {
        let found = redis.call(command);
        assert!(found.starts_with(reply), "{command}: {found}");
    }
    assert_eq!(checkout.order("paid").state(), "confirmed");
    cancel("checkout", "keep-alive", "unpaid", false).expect(200);
    cancel("support", "keep-alive", "paid", true).expect(200);
    assert_eq!(checkout.promotion_by_id("A").remaining(), 100);
}

#[test]
fn the_roles_are_enough_for_their_commands() {
    let RoleNode { node, .. } = RoleNode::start(Node::builder());
    let backup = node.scratch("backup");
    let save = format!("backup {}", backup.display());

    let paid = node.scratch("paid.csv");
    let rows = "order_id,pin,ip,channel,promotion_id,quantity,total_cents,currency\n\
                o-1,alice,::1,web,B,1,,\n";
    fs::write(&paid, rows).expect("a file");
    let compare = format!("order recover {}", paid.display());

    for (role, command) in [
        ("merchandiser", "promo create B --quantity 3"),
        ("checkout", "grab --order o-1 --pin alice --ip ::1 B:1"),
        ("checkout", "order confirm o-1"),
        ("support", "order list --pin alice"),
        ("support", &compare),
        ("support", "order cancel o-1 --refund --yes"),
        ("merchandiser", "timeline B"),
        ("merchandiser", "promo stop B"),
        ("monitor", "status"),
        ("events", "flows verify"),
        ("events", "changes"),
        ("feed", &save),
    ] {
        let arguments: Vec<&str> = command.split(' ').collect();
        node.cli_with_token(&token(role), &arguments).ok();
    }
    node.cli_with_token(&token("events"), &["backup", "-"])
        .fails_naming(4, &["`feed` or `admin`", "has `events`"]);
    node.cli_with_token(&token("monitor"), &["order", "list"])
        .fails_naming(4, &["`support` or `admin`", "has `monitor`"]);

    fs::write(&paid, rows.replace("o-1", "lost")).expect("a file");
    let repair: Vec<&str> = compare.split(' ').chain(["--repair", "--yes"]).collect();
    for role in NAMED_ROLES.into_iter().filter(|role| *role != "admin") {
        node.cli_with_token(&token(role), &repair).fails_naming(4, &["needs the role `admin`"]);
    }
    node.cli_with_token(&token("admin"), &repair).ok();
}

#[test]
fn a_generated_token_has_its_name_and_roles_and_is_stored_only_as_a_hash() {
    let file = NamedTempFile::new().expect("a temporary file");
    let path = file.path().to_str().expect("a UTF-8 path");
    let new =
        |arguments: &[&str]| run(Command::new(binary()).args(["token", "new"]).args(arguments));
    let printed = new(&["shop", "--role", "checkout"]);
    let (shop, line) = printed.ok().trim().split_once('\n').expect("two lines");
    // The file ends without a line break.
    fs::write(&file, line).expect("written");
    let appended = new(&["alice", "--role", "support,monitor", "--append-to", path]);
    let alice = appended.ok().trim();
    let stored = fs::read_to_string(&file).expect("the file");
    assert!(!stored.contains(shop) && !stored.contains(alice), "{stored}");
    new(&["alice", "--role", "root"]).fails_naming(2, &["unknown role", "merchandiser"]);
    new(&["a b", "--role", "admin"]).fails_naming(2, &["name must have"]);

    let builder = Node::builder().env("QIANG_HTTP__TOKENS", &format!("@{path}"));
    let node = builder.start();
    let shown = node.cli_with_token(alice, &["token", "show", "-o", "json"]);
    assert_eq!(shown.json()["name"], "alice");
    assert_eq!(shown.json()["roles"], json!(["monitor", "support"]));
    let permissions =
        ["grab", "confirm_orders", "cancel_orders", "read_order", "read_promotions", "read_token"];
    assert_eq!(
        node.with_token(shop).get("/v1/token").expect(200),
        json!({"name": "shop", "roles": ["checkout"], "permissions": permissions})
    );
    let hash = line.rsplit(' ').next().expect("a hash");
    let refused = node.with_token(hash).get("/v1/token");
    refused.refused(401, "unauthorised");
}

#[test]
fn an_invalid_line_stops_the_start_and_is_named_but_not_printed() {
    let file = NamedTempFile::new().expect("a temporary file");
    let secret = token("secret");
    fs::write(&file, format!("# tokens\nshop {secret} checkout\n")).expect("written");
    for (setting, cause) in [
        (format!("@{}", file.path().display()), "line 2: unknown role"),
        (secret.clone(), "write @ and the path"),
    ] {
        let builder = Node::builder().env("QIANG_HTTP__TOKENS", &setting);
        let run = builder.prepare().serve_and_fail(true);
        run.fails_naming(2, &["http.tokens", cause]);
        assert!(!run.stderr.contains(&secret), "{run}");
    }
}
