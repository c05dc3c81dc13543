//! A reload that removes a token, or one of its roles, ends all its access at once.

use super::roles::{RoleNode, token};
use qiang_tests::{Node, RawConnection, RawRead, wait_until};
use std::fs;
use std::time::Duration;
use tempfile::NamedTempFile;

/// Long enough for a busy machine, and shorter than the long polls below.
const WITHIN: Duration = Duration::from_secs(20);

/// Sends SIGHUP and waits until the node has logged the reload.
fn reload(node: &Node) {
    let reloads = || node.log().matches("reloaded the tokens").count();
    let before = reloads();
    node.send_sighup();
    wait_until(WITHIN, "the tokens are reloaded", || {
        (reloads() > before).then_some(()).ok_or(node.log())
    });
}

/// The head of a request with the token of `role`.
fn head(request: &str, role: &str, length: usize) -> String {
    format!(
        "{request} HTTP/1.1\r\nhost: node\r\nauthorization: Bearer {}\r\ncontent-length: {length}\r\n\r\n",
        token(role)
    )
}

fn open(node: &Node, request: &str, role: &str) -> RawConnection {
    let mut connection = RawConnection::connect(&node.http_address());
    connection.send(head(request, role, 0));
    connection
}

#[test]
fn emptying_a_token_file_revokes_its_last_token_and_opens_nothing() {
    let file = NamedTempFile::new().expect("a temporary file");
    fs::write(&file, token("leaked")).expect("written");
    let setting = format!("@{}", file.path().display());
    let builder = Node::builder().env("QIANG_HTTP__ADMIN_TOKENS", &setting);
    let mut node = builder.start();
    let leaked = node.with_token(&token("leaked"));
    leaked.get("/v1/orders").expect(200);
    fs::write(&file, format!("# {}\n", token("leaked"))).expect("written");
    let admits_nobody = |node: &Node| {
        node.get("/v1/orders").refused(401, "unauthorised");
        let leaked = node.with_token(&token("leaked"));
        leaked.get("/v1/orders").refused(401, "unauthorised");
    };
    reload(&node);
    assert!(node.log().contains("http.admin_tokens contain no token"));
    admits_nobody(&node);
    node.kill();
    node.restart();
    admits_nobody(&node);
}

#[test]
fn long_polls_and_streams_end_when_their_token_loses_its_role() {
    let RoleNode { node, file, .. } = RoleNode::start(Node::builder());
    let poll = "GET /v1/flows?promotion_id=A&order_id=o-1&wait_ms=60000";
    let mut polls = ["feed", "admin", "unnamed-admin"].map(|role| open(&node, poll, role));
    let mut changes = open(&node, "GET /v1/changes?after=now&wait_ms=60000", "feed");
    let mut streams = ["monitor", "support"].map(|role| open(&node, "GET /v1/events", role));
    for stream in &mut streams {
        assert_eq!(stream.read(WITHIN).response().status, 200);
    }
    // `feed` and `monitor` are removed, `admin` gets another role, and the others stay.
    let (admin, support) = (token("admin"), token("support"));
    let lines = format!("admin monitor {admin}\nsupport support {support}");
    fs::write(&file, lines).expect("written");
    reload(&node);

    let [removed, demoted, kept] = &mut polls;
    removed.read(WITHIN).response().refused(401, "unauthorised");
    changes.read(WITHIN).response().refused(401, "unauthorised");
    demoted.read(WITHIN).response().refused(403, "forbidden");
    let ended = streams[0].read(WITHIN);
    std::assert_matches!(ended, RawRead::Closed(_));

    let admin = node.with_token(&token("unnamed-admin"));
    admin.grab("o-1", "alice").of("A", 100).granted();
    let flows = kept.read(WITHIN).response();
    assert!(flows.text.contains("alice"), "{flows}");
    wait_until(WITHIN, "the other stream continues", || {
        match streams[1].read(Duration::from_millis(20)) {
            RawRead::Silent(text) if text.contains("sold_out") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
fn an_open_connection_does_not_keep_a_revoked_token_alive() {
    let RoleNode { node, file, .. } = RoleNode::start(Node::builder());
    let grab = |order: &str| node.grab(order, "alice").of("A", 1).body().to_string();
    let send_grab = |connection: &mut RawConnection, role: &str, order: &str| {
        let body = grab(order);
        connection.send(head("POST /v1/grabs", role, body.len()) + &body);
        connection.read(WITHIN).response().status
    };
    let mut fast = RawConnection::connect(&node.http_address());
    // This request moves its connection from the fast path to hyper.
    let mut by_hyper = open(&node, "GET /v1/token", "checkout");
    by_hyper.read(WITHIN).response().expect(200);
    for connection in [&mut fast, &mut by_hyper] {
        // A gateway sends the tokens of several clients on one connection.
        for (role, status) in [("checkout", 200), ("monitor", 403), ("checkout", 200)] {
            assert_eq!(send_grab(connection, role, "o-1"), status, "{role}");
        }
    }
    // The node asks for the body once it has authorised the head.
    let mut late = RawConnection::connect(&node.http_address());
    let body = grab("o-2");
    let late_head = head("POST /v1/grabs", "checkout", body.len());
    late.send(late_head.replace("host:", "expect: 100-continue\r\nhost:"));
    assert_eq!(late.read(WITHIN).response().status, 100);

    fs::write(&file, "").expect("written");
    reload(&node);
    late.send(body).read(WITHIN).response().refused(401, "unauthorised");
    for connection in [&mut fast, &mut by_hyper] {
        assert_eq!(send_grab(connection, "checkout", "o-3"), 401);
    }
    let admin = node.with_token(&token("unnamed-admin"));
    assert_eq!(admin.promotion_by_id("A").remaining(), 99);
}

#[test]
fn a_redis_connection_is_closed_with_its_token_and_follows_its_roles() {
    let roles_node = RoleNode::start(Node::builder());
    let [mut idle, mut in_transaction, mut demoted, mut kept] =
        ["monitor", "checkout", "admin", "unnamed-admin"].map(|role| roles_node.redis_client(role));
    let grab = "GRAB o-1 alice 203.0.113.9 app A 1";
    assert_eq!(in_transaction.pipeline(&["MULTI", grab]), ["OK", "QUEUED"]);
    // A failed attempt leaves the present token in effect.
    let failed = kept.call(&format!("AUTH {}", token("unknown")));
    assert!(failed.starts_with("-WRONGPASS "), "{failed}");
    fs::write(&roles_node.file, format!("admin monitor {}", token("admin"))).expect("written");
    reload(&roles_node.node);

    let executed = in_transaction.call("EXEC");
    assert!(executed == "closed" || executed.starts_with("[-NOAUTH "), "{executed}");
    assert_eq!(idle.read(), "closed");
    assert_eq!(in_transaction.read(), "closed");
    let refused = demoted.call(grab);
    assert!(refused.starts_with("-NOPERM "), "{refused}");
    for redis in [&mut demoted, &mut kept] {
        assert_eq!(redis.call("HGET C_A_0 b"), "100");
    }
}
